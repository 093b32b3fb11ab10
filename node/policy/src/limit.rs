//! A `[[target.limit]]`. Files have one list of limits, where a policy has three; the keys decide which it joins.

pub(crate) mod followed;
mod notices;
pub(crate) mod period;
pub(crate) mod short;

use self::followed::Followed;
use crate::key::{FileKey, Table};
use crate::read::{Entries, Item, Reader, typed};
use std::sync::LazyLock;
use weir_admission::limits::{CAP_EXCEPTIONS_MAX, UNITS_MAX};
use weir_admission::{DimensionName, KeyDefault, Limit, ProviderLimit, Rules, ScopedLimit};
use weir_proto::convert::policy::{Field, WireTable};
use weir_proto::money;
use weir_proto::v1 as wire;

/// The prefix of a tier's name in `caps`.
pub(crate) const TIER: &str = "tier:";
/// The [kind](FileKey::kind) of `starts`, which is a word or a number.
pub(crate) const DAY: &str = "day";

/// The keys that are one amount in the limit's dimension, and so are dollars in a budget.
pub(crate) const AMOUNTS: [&str; 3] = ["cap", "reserve_max", "notify_below"];

/// A limit as a file has it.
#[derive(Default)]
pub(crate) struct FileLimit {
    /// A scoped limit has all the fields of a plain one.
    pub(crate) keys: wire::ScopedLimit,
    /// The key and the line of its first amount in dollars.
    pub(crate) dollars: Option<(&'static str, usize)>,
    /// True if `per` is written as a few minutes that could be months, such as `1m`.
    may_mean_months: bool,
    /// Warnings about its amounts.
    pub(crate) slips: Vec<String>,
    /// The fields of [`followed::KEYS`].
    followed_keys: wire::ProviderLimit,
    /// Set if the limit follows the provider, and then used instead of `keys`.
    pub(crate) followed: Option<Followed>,
}

impl FileLimit {
    /// The limit for [`wire::Policy::limits`]; `None` if it needs a key or a kind of scoped limits.
    pub(crate) fn plain(&self) -> Option<wire::Limit> {
        let wire::ScopedLimit {
            name,
            dimension,
            cap,
            kind: _,
            per_us: Some(per_us),
            calendar: 0,
            zone: None,
            ttl_us: None,
            each: None,
            only,
            caps,
            tier_caps,
            queue_max: None,
            enforce: None | Some(true),
            enforced_by: _,
            burst_us,
            initial_use,
            provider_counts,
            estimate,
            reserve_max,
            inherits: None,
            begins_empty: false,
            starts: None,
            follows_billing_day: false,
            refuse_with: None,
            notify_at,
            notify_below: None,
            overdraft: false,
        } = &self.keys
        else {
            return None;
        };
        // A file may leave out these two, while a message may not.
        let kind = match self.keys.kind() {
            wire::ScopedKind::Unspecified | wire::ScopedKind::Sliding => wire::LimitKind::Sliding,
            wire::ScopedKind::Bucket => wire::LimitKind::Bucket,
            wire::ScopedKind::Fixed | wire::ScopedKind::Slots => return None,
        };
        let enforced_by = match self.keys.enforced_by() {
            wire::EnforcedBy::Unspecified => wire::EnforcedBy::Provider,
            set @ (wire::EnforcedBy::Provider | wire::EnforcedBy::Us) => set,
        };
        let has_exceptions = !caps.is_empty() || !tier_caps.is_empty();
        (only.is_empty() && !has_exceptions && notify_at.is_empty()).then(|| wire::Limit {
            name: name.clone(),
            dimension: dimension.clone(),
            cap: *cap,
            per_us: *per_us,
            kind: kind.into(),
            enforced_by: enforced_by.into(),
            burst_us: *burst_us,
            initial_use: *initial_use,
            provider_counts: *provider_counts,
            estimate: *estimate,
            reserve_max: *reserve_max,
        })
    }

    /// Reads a cap: units as a number, or dollars as text that names them, such as `$5`.
    fn amount(
        &mut self,
        reader: &Reader<'_>,
        (key, path): (&'static str, &str),
        item: &Item<'_>,
    ) -> Result<u64, String> {
        let text = item.get_ref().as_str();
        if key == "cap_usd" || text.is_some_and(money::names_dollars) {
            self.dollars.get_or_insert((key, reader.line(item)));
            let slip = text.and_then(money::thousands_slip);
            (self.slips)
                .extend(slip.map(|it| format!("line {}: {path} = {it}", reader.line(item))));
            return reader.dollars(path, item, UNITS_MAX);
        }
        // The rules would name only the table of an exception that is too large.
        let units = typed(item).filter(|units| key != "caps" || *units <= UNITS_MAX);
        units.ok_or_else(|| {
            let expected = format!("a number of units (0 to {UNITS_MAX}) without quotes");
            let is_not_whole = |text: &str| text.parse::<u64>().is_err();
            let may_be_money = item.get_ref().is_float() || text.is_some_and(is_not_whole);
            let hint = may_be_money.then_some("; dollars are written as \"$49.99\"");
            reader.wrong_type(path, &expected, item) + hint.unwrap_or_default()
        })
    }

    fn read_inherits(&mut self, reader: &Reader<'_>, item: &Item<'_>) -> Result<(), String> {
        match (item.get_ref().as_str(), item.get_ref().as_bool()) {
            (Some(name), _) if name != "false" => self.keys.inherits = Some(name.to_owned()),
            (_, Some(false)) => self.keys.begins_empty = true,
            _ => {
                let expected = "the name of a limit in quotes, or false without quotes";
                return Err(reader.wrong_type("inherits", expected, item));
            }
        }
        Ok(())
    }

    fn read_caps(&mut self, reader: &Reader<'_>, item: &Item<'_>) -> Result<(), String> {
        let expected = "a table such as { acme = 200, \"tier:premium\" = 2000 }";
        for (name, item) in reader.entries("caps", expected, item)? {
            reader.undotted("caps", (name, item), 0)?;
            let cap = self.amount(reader, ("caps", &format!("caps[{name:?}]")), item)?;
            match name.strip_prefix(TIER) {
                Some(tier) => self.keys.tier_caps.insert(tier.to_owned(), cap),
                None => self.keys.caps.insert(name.to_owned(), cap),
            };
        }
        Ok(())
    }

    /// Beside a cap in dollars, `acme = 100` looks like $100 and would be a hundredth of a cent.
    fn check_one_unit(reader: &Reader<'_>, given: &Entries<'_, '_>) -> Result<(), String> {
        let caps = given.get("caps").and_then(|it| it.get_ref().as_table());
        let caps = caps.into_iter().flatten();
        let caps = caps.map(|(name, item)| (format!("caps[{:?}]", name.get_ref()), item));
        let single = AMOUNTS.into_iter();
        let single = single.filter_map(|key| Some((key.to_owned(), given.get(key)?)));
        for (path, item) in single.chain(caps) {
            if let Some(units @ 1..) = typed::<u64>(item) {
                let message = format!(
                    "{path} has no $, but another cap of this limit is in dollars; write \"${units}\" for dollars, or \
                     \"{}\" for that many micro_usd",
                    money::micro_usd(units)
                );
                return Err(reader.error(item, message));
            }
        }
        Ok(())
    }
}

/// True for a fixed window that never resets.
pub(crate) fn is_credit(limit: &wire::ScopedLimit) -> bool {
    limit.calendar() == wire::CalendarUnit::Never
}

/// True if we enforce a valid limit, whether it says so or that is its default.
pub(crate) fn is_ours(limit: &wire::ScopedLimit) -> bool {
    limit.enforced_by() == wire::EnforcedBy::Us || limit.each.is_some() || is_credit(limit)
}

/// All limits of a policy that do not follow the provider, in one form, the plain ones first.
pub(crate) fn limits_of(policy: &wire::Policy) -> Vec<wire::ScopedLimit> {
    let plain = policy.limits.iter().map(|limit| wire::ScopedLimit {
        name: limit.name.clone(),
        dimension: limit.dimension.clone(),
        cap: limit.cap,
        // The two enums give their common kinds the same numbers.
        kind: limit.kind,
        per_us: Some(limit.per_us),
        enforce: Some(true),
        enforced_by: limit.enforced_by,
        burst_us: limit.burst_us,
        initial_use: limit.initial_use,
        provider_counts: limit.provider_counts,
        estimate: limit.estimate,
        reserve_max: limit.reserve_max,
        ..wire::ScopedLimit::default()
    });
    Vec::from_iter(plain.chain(policy.scoped_limits.iter().cloned()))
}

impl WireTable for FileLimit {
    fn field(&mut self, name: &str) -> Option<Field<'_>> {
        let followed = self.followed_keys.field(name);
        self.keys.field(name).or(followed)
    }
}

impl Table for FileLimit {
    const HEADER: &'static str = "[[target.limit]]";

    fn keys() -> &'static [FileKey] {
        static KEYS: LazyLock<Vec<FileKey>> = LazyLock::new(|| {
            // A file gives these as part of `per`, `caps`, `inherits` and `starts`.
            let parts = [
                "calendar",
                "tier_caps",
                "begins_empty",
                "follows_billing_day",
            ];
            let is_own_key = |name| !parts.contains(&name);
            let is_new = |name| Limit::KEYS.iter().all(|row| row.name != name);
            let scoped = ScopedLimit::KEYS.iter();
            let scoped = scoped.filter(|row| is_own_key(row.name) && is_new(row.name));
            let followed = ProviderLimit::KEYS.iter();
            let followed = followed.filter(|row| followed::KEYS.contains(&row.name));
            let rows = Limit::KEYS.iter().chain(scoped).chain(followed);
            let mut keys = Vec::from_iter(rows.map(in_files));
            let after_cap = keys.iter().position(|key| key.name == "per");
            keys.insert(after_cap.unwrap_or_default(), cap_usd());
            keys
        });
        &KEYS
    }

    fn read_own(
        &mut self,
        reader: &Reader<'_>,
        key: &'static str,
        item: &Item<'_>,
    ) -> Result<bool, String> {
        match key {
            "cap" | "cap_usd" => self.keys.cap = self.amount(reader, (key, key), item)?,
            "reserve_max" => self.keys.reserve_max = Some(self.amount(reader, (key, key), item)?),
            "notify_below" => {
                self.keys.notify_below = Some(self.amount(reader, (key, key), item)?)
            }
            "notify_at" => self.keys.notify_at = notices::percentages(reader, item)?,
            "inherits" => self.read_inherits(reader, item)?,
            "starts" => self.read_starts(reader, item)?,
            "per" => self.read_per(reader, item)?,
            "caps" => self.read_caps(reader, item)?,
            "only" => {
                self.keys.only = reader.lists(key, "{ model = [\"large\"] }", item)?;
                if self.keys.only.is_empty() {
                    let message = "only must name one label; remove it to count all calls";
                    return Err(reader.error(item, message));
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn can_omit(&self, key: &str) -> bool {
        match key {
            "dimension" => self.dollars.is_some(),
            "per" => self.keys.kind() == wire::ScopedKind::Slots || self.keys.ttl_us.is_some(),
            _ => false,
        }
    }

    fn finish(&mut self, reader: &Reader<'_>, given: &Entries<'_, '_>) -> Result<(), String> {
        if let (Some(_), Some(item)) = (given.get("cap"), given.get("cap_usd")) {
            return Err(reader.error(item, "cap_usd replaces cap; remove one of the two"));
        }
        self.check_starts(reader, given)?;
        if let Some((key, line)) = self.dollars {
            let (dimension, money) = (&self.keys.dimension, DimensionName::MICRO_USD);
            if given.get("dimension").is_some() && dimension != money {
                return Err(format!(
                    "line {line}: {key} is in dollars, but the dimension is {dimension:?}; remove `dimension` for a \
                     budget, or give a number of units"
                ));
            }
            Self::check_one_unit(reader, given)?;
            money.clone_into(&mut self.keys.dimension);
        }
        if given.get("name").is_none() {
            self.keys.name.clone_from(&self.keys.dimension);
        }
        self.followed = Followed::of(self, reader, given);
        Ok(())
    }

    fn hint_for_missing(&self, key: &str) -> Option<String> {
        let cap = self.keys.cap;
        (key == "dimension" && cap > 0).then(|| {
            format!("name what the cap counts, such as \"tokens\"; for a budget in dollars, write cap = \"${cap}\"")
        })
    }
}

/// A row of any sort of limit, described for all.
fn in_files(row: &weir_admission::PolicyKey) -> FileKey {
    let mut key = FileKey::new(row);
    let mut describe = |more: &str| key.what = format!("{} {more}", key.what);
    match row.name {
        "dimension" => {
            describe("`micro_usd` is a call's price under `prices`; a cap in dollars implies it.")
        }
        "cap" => {
            describe(
                "For slots, units held at once. A budget may be given in dollars, as in `\"$49.99\"`. Under a `provider` \
                 it is never exceeded, and a limit without it follows the provider.",
            );
            key.default = Some("what the provider allows, which needs a provider".into());
        }
        "start_cap" | "min_cap" | "window" => {
            describe("Makes the limit follow the target's `provider`, for each model.")
        }
        "provider_counts" => {
            describe("A limit that follows the provider takes the default from its profile.")
        }
        "per" => describe(
            "A fixed window may also have `\"day\"`, `\"week\"`, `\"month\"`, `\"quarter\"` or `\"year\"`, in `zone`, or \
             `\"never\"` for credit. Its other periods are counted from the Unix epoch. Slots have `ttl` instead.",
        ),
        "reserve_max" => describe("In a budget it is given in dollars, as in `\"$0.25\"`."),
        "notify_below" => describe("In a budget it is given in dollars, as in `\"$5\"`."),
        "notify_at" => key.kind = "list",
        "refuse_with" => {
            key.range = "402 or 429".into();
            // In words, so that a 429 which a policy spells out is written back.
            key.default = Some("429, as for any rejection".into());
        }
        "starts" => {
            (key.kind, key.range) = (DAY, "a weekday, 1 to 31, or billing_day".into());
            key.what = "The day on which a week or a month begins, as in `\"sunday\"` or `15`. A month that is too short uses its \
                        last day. With `\"billing_day\"`, each tenant's month begins on the day that `weir ctl tenant` has set."
                .into();
        }
        "inherits" => key.range = "a limit's name, or false".into(),
        "burst" => describe("Fixed windows, slots and sliding limits with `each` have none."),
        "initial_use" => describe("Fixed windows, slots and limits with `each` ignore it."),
        "kind" => key = FileKey::new(&ScopedLimit::kind),
        "enforced_by" => key = FileKey::new(&ScopedLimit::enforced_by),
        "only" => key.kind = "table of label = values",
        "caps" => {
            key.kind = "table of name = cap";
            key.range = format!("as cap, at most {CAP_EXCEPTIONS_MAX} in a target");
        }
        _ => {}
    }
    // Which keys a list of values has depends on it.
    key.row.since = row.since;
    key
}

fn cap_usd() -> FileKey {
    let mut row = Limit::cap;
    (row.name, row.since) = ("cap_usd", Rules::V4);
    row.default = || KeyDefault::Words("none");
    row.doc =
        "A budget in US dollars, instead of `cap`: `cap_usd = 49.99`. The target needs `prices`.";
    FileKey {
        kind: "dollars",
        range: format!("up to {}", money::micro_usd(UNITS_MAX)),
        ..FileKey::new(&row)
    }
}
