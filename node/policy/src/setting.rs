//! The values of a policy by key, for showing them.

use crate::key::{FileKey, TIME, Table};
use crate::keys::Target;
use crate::limit::period::{CALENDAR, first_day};
use crate::limit::{AMOUNTS, FileLimit, TIER};
use crate::priority::FilePriority;
use crate::upstream::{FileUpstream, has_prices};
use crate::write_span;
use serde_json::{Value, json};
use weir_admission::lean::LeanSort as _;
use weir_admission::{DimensionName, KeyRange, Policy};
use weir_proto::convert::policy::{Field, WireTable};
use weir_proto::money;
use weir_proto::v1 as wire;

/// A key with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Setting {
    /// The key in a file: `per`.
    pub key: &'static str,
    /// The field on the wire: `per_us`.
    pub field: String,
    /// The value as in a file, without quotes; `default` if it is unset.
    pub text: String,
    /// The value as on the wire, with enums in lower case.
    pub json: Value,
}

/// The settings of a policy besides its lists and tables: limits, priorities, upstreams, tenants, tiers and prices.
/// Those for following a provider are listed only if it has one, and those for prices and for upstreams likewise.
pub fn settings(policy: &wire::Policy) -> Vec<Setting> {
    let mut all = settings_of(Target::keys(), policy.clone());
    if policy.provider.is_none() {
        all.retain(|it| !["provider", "share", "slow_after"].contains(&it.key));
    }
    if policy.upstreams.is_empty() {
        all.retain(|it| it.key != "affinity_wait");
    }
    if !has_prices(policy) {
        all.retain(|it| !["use_stated_cost", "ledger_label"].contains(&it.key));
    }
    // Settings are shown in the order of the wire, from which that of the reference departs.
    all.lean_sort_by_key(|setting| Policy::KEYS.iter().position(|key| key.name == setting.key));
    all
}

/// The settings of a limit besides its name.
pub fn limit_settings(limit: &wire::Limit) -> Vec<Setting> {
    of_limit(limit.clone())
}

fn of_limit(limit: impl WireTable) -> Vec<Setting> {
    let mut all = settings_of(FileLimit::keys(), limit);
    let estimate = all.iter_mut().filter(|it| it.key == "estimate");
    for unset in estimate.filter(|it| it.text == "unspecified") {
        (unset.text, unset.json) = ("default".into(), Value::Null);
    }
    all
}

/// The settings of a scoped limit besides its name, `only` and its exceptions. A period of the calendar is the setting
/// `per` with the field `calendar`. `inherits = false` has the field `begins_empty`, and `starts = "billing_day"` the field
/// `follows_billing_day`.
pub fn scoped_limit_settings(limit: &wire::ScopedLimit) -> Vec<Setting> {
    let mut all = of_limit(limit.clone());
    for it in all
        .iter_mut()
        .filter(|it| it.key == "inherits" && limit.begins_empty)
    {
        (it.field, it.text, it.json) = ("begins_empty".into(), "false".into(), json!(true));
    }
    let starts = all.iter_mut().find(|it| it.key == "starts");
    if let Some((starts, day)) = starts.zip(first_day(limit)) {
        starts.text = day;
        if limit.follows_billing_day {
            (starts.field, starts.json) = ("follows_billing_day".into(), json!(true));
        }
    }
    let unit = CALENDAR.iter().find(|(_, unit)| *unit == limit.calendar());
    if let (Some(per), Some((word, _))) = (all.iter_mut().find(|it| it.key == "per"), unit) {
        (per.field, per.text, per.json) = ("calendar".into(), (*word).into(), json!(word));
    }
    all
}

/// The settings of a limit that follows the provider, besides its name and `only`. What is left to the provider is
/// unset.
pub fn provider_limit_settings(limit: &wire::ProviderLimit) -> Vec<Setting> {
    let mut all = settings_of(wire::ProviderLimit::keys(), limit.clone());
    let choices = all.iter_mut().filter(|it| it.key != "dimension");
    for choice in choices.filter(|it| it.text == "unspecified") {
        (choice.text, choice.json) = ("default".into(), Value::Null);
    }
    all
}

/// The settings of an upstream besides its name, its lists and its tables.
pub fn upstream_settings(upstream: &wire::Upstream) -> Vec<Setting> {
    let mut all = settings_of(FileUpstream::keys(), upstream.clone());
    for at_once in all.iter_mut().filter(|it| it.json.as_u64() == Some(0)) {
        at_once.text = "0s".into();
    }
    all
}

/// The settings of a priority besides its name. A strict one has no weight.
pub(crate) fn priority_settings(priority: &FilePriority) -> Vec<Setting> {
    let mut all = settings_of(FilePriority::keys(), priority.clone());
    all.retain(|it| (it.key == "weight") != priority.strict);
    all
}

/// Like [`scoped_limit_settings`], with a budget in dollars.
pub(crate) fn file_limit_settings(
    limit: &wire::ScopedLimit,
    policy: &wire::Policy,
) -> Vec<Setting> {
    let mut all = scoped_limit_settings(limit);
    for setting in all.iter_mut().filter(|it| AMOUNTS.contains(&it.key)) {
        if let Some(units) = setting.json.as_u64() {
            setting.text = cap_text(units, limit, policy);
        }
    }
    all
}

/// True if a limit counts money. Without prices, `micro_usd` is a dimension like any other.
pub(crate) fn is_budget(limit: &wire::ScopedLimit, policy: &wire::Policy) -> bool {
    limit.dimension == DimensionName::MICRO_USD && has_prices(policy)
}

/// A cap of this limit, in dollars if it is a budget.
pub(crate) fn cap_text(cap: u64, limit: &wire::ScopedLimit, policy: &wire::Policy) -> String {
    if is_budget(limit, policy) {
        money::micro_usd(cap)
    } else {
        cap.to_string()
    }
}

/// The entries of a limit's `caps` as a file names them, tiers first.
pub(crate) fn exceptions(limit: &wire::ScopedLimit) -> impl Iterator<Item = (String, u64)> {
    let tiers = limit.tier_caps.iter();
    let tiers = tiers.map(|(tier, cap)| (format!("{TIER}{tier}"), *cap));
    tiers.chain(limit.caps.iter().map(|(name, cap)| (name.clone(), *cap)))
}

fn settings_of(keys: &[FileKey], mut table: impl WireTable) -> Vec<Setting> {
    let keys = keys.iter().filter(|key| key.name != "name");
    keys.filter_map(|key| setting(key, table.field(key.row.name)?))
        .collect()
}

fn setting(key: &FileKey, field: Field<'_>) -> Option<Setting> {
    let shown = |it: u64| {
        if key.kind == TIME {
            write_span(it)
        } else {
            it.to_string()
        }
    };
    let number = |it: Option<u64>| (it.map(shown), json!(it));
    let text = |it: &str| (Some(it.to_owned()), json!(it));
    let word = |number: i32| {
        // A node that is older than a key leaves it unset.
        let is_default = |word| number == 0 && key.default.as_deref() == Some(word);
        let mut choices = key.choices.iter().copied();
        let found = choices.find(|&(word, its)| its == number || is_default(word));
        found.map_or("unspecified", |(word, _)| word)
    };
    let (text, json) = match field {
        Field::Text(it) => text(it),
        Field::OptionalText(it) => (it.clone(), json!(it)),
        Field::U32(it) => number(Some(u64::from(*it))),
        Field::OptionalU32(it) => number(it.map(u64::from)),
        Field::Numbers(it) => (Some(format!("{it:?}")), json!(it)),
        Field::U64(it) => number(Some(*it)),
        Field::OptionalU64(it) => number(*it),
        Field::Enum(it) if key.row.range == KeyRange::Flag => {
            let on = word(*it) == "true";
            (Some(on.to_string()), json!(if on { "yes" } else { "no" }))
        }
        Field::Enum(it) => text(word(*it)),
        Field::Bool(it) => (Some(it.to_string()), json!(it)),
        Field::OptionalBool(it) => (it.map(|it| it.to_string()), json!(it)),
        Field::Weights(_)
        | Field::Limits(_)
        | Field::ScopedLimits(_)
        | Field::ProviderLimits(_)
        | Field::Upstreams(_)
        | Field::Names(_)
        | Field::Priorities(_)
        | Field::NameLists(_)
        | Field::Caps(_)
        | Field::Prices(_)
        | Field::PriceDetails(_)
        | Field::Aliases(_) => return None,
    };
    Some(Setting {
        key: key.name,
        field: key.row.field.to_owned(),
        text: text.unwrap_or_else(|| "default".into()),
        json,
    })
}
