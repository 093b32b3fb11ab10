//! The keys of a limit that follows the provider, and the checks of a policy with a `provider`.
//!
//! The rows have the parts that `keys.rs` describes.

use super::Prices;
use super::check::Report;
use super::table::KeyRange::{Choice, Map, Name, Time, UniqueName, Units};
use super::table::{choices, keys};
use crate::limits::{PERIOD_MAX, PERIOD_MIN, PROVIDER_ACCOUNT_LIMITS_MAX, SHARE_MAX, UNITS_MAX};
use crate::{
    DimensionName, EnforcedBy, Kind, LabelName, LabelValue, LimitName, Micros, Policy,
    ProviderCounts, ScopedKind,
};
use std::collections::{BTreeMap, BTreeSet};

keys! {
    /// What is known in advance of one of the provider's limits. It holds for each model, and its responses correct it.
    pub struct ProviderLimit;

    required {
        /// Name of the limit in answers, tables and metrics.
        name: LimitName {
            range: UniqueName { in_files: Some("the dimension") },
        }
        /// What is counted, as named in the cost of calls. Calls without a cost in it are not limited.
        dimension: DimensionName {
            range: Name,
        }
        /// The period.
        per: Micros {
            range: Time(PERIOD_MIN..=PERIOD_MAX),
        }
    }

    optional {
        /// Units per period that are never exceeded, whatever the provider reports.
        cap: Option<u64> {
            since: V4,
            range: Units(1..=UNITS_MAX),
            default: None => "what the provider allows",
        }
        /// The cap that Weir assumes until it learns the real one from the provider's responses.
        start_cap: Option<u64> {
            since: V4,
            range: Units(1..=UNITS_MAX),
            default: None => "cap, or else 1 request or 1000 other units a second",
            also: starts_in_range,
        }
        /// No response lowers the cap below this.
        min_cap: Option<u64> {
            since: V4,
            range: Units(1..=UNITS_MAX),
            default: None => "1",
            also: is_below_cap,
        }
        /// How the provider counts use, so that Weir can tell when used capacity comes back: in a `sliding` window, in a
        /// token `bucket`,
        /// or in `fixed` windows.
        window: Option<ProviderWindow> {
            since: V4,
            range: Choice(ProviderWindow::WORDS),
            default: None => "as the provider's profile says",
        }
        /// Holds only for these values of the label `model`, which then share the provider's limits.
        only: BTreeMap<LabelName, BTreeSet<LabelValue>> {
            since: V4,
            range: Map("the label model with a list of values"),
            default: BTreeMap::new() => "each model has this limit",
            also: selects_models,
        }
        /// `use`: a call counts for what it really used. `reservation`: it counts for its upper bound (`cost_max`), and
        /// using less frees nothing.
        provider_counts: Option<ProviderCounts> {
            since: V4,
            range: Choice(ProviderCounts::WORDS),
            default: None => "as the provider's profile says",
        }
    }
}

choices! {
    /// How capacity returns at a provider.
    pub enum ProviderWindow {
        /// One period after it was used.
        Sliding = 0, "sliding", since V4;
        /// Evenly, into a token bucket that holds the limit.
        Bucket = 1, "bucket", since V4;
        /// All at once, at the end of each period.
        Fixed = 2, "fixed", since V4;
    }
}

impl ProviderLimit {
    /// The models that it holds for; `None` if it does for each.
    pub fn models(&self) -> Option<&BTreeSet<LabelValue>> {
        self.only.values().next()
    }
}

impl Policy {
    /// All that it says of the provider's limits: its `provider_limits`, and its other limits that the provider enforces
    /// on all calls or on some models. The latter keep counting as they do without a `provider`.
    pub(crate) fn known_limits(&self) -> Vec<ProviderLimit> {
        let typed = |name: &LimitName, dimension: &DimensionName, (cap, per), is_bucket, counts| {
            ProviderLimit {
                cap: Some(u64::max(cap, 1)),
                window: bool::then_some(is_bucket, ProviderWindow::Bucket),
                provider_counts: Some(counts).filter(|it| *it != ProviderCounts::Use),
                ..ProviderLimit::new(name.clone(), dimension.clone(), per)
            }
        };
        let plain = self.limits.iter();
        let plain = plain
            .filter(|it| it.enforced_by == EnforcedBy::Provider)
            .map(|it| {
                let (size, is_bucket) = ((it.cap, it.per), it.kind == Kind::Bucket);
                typed(&it.name, &it.dimension, size, is_bucket, it.provider_counts)
            });
        let scoped = self.scoped_limits.iter().filter_map(|it| {
            let is_for_models = it.only.keys().all(|it| it.as_str() == LabelName::MODEL);
            let is_providers = it.enforced_by == EnforcedBy::Provider && it.enforce;
            let size = (it.cap, it.per.filter(|_| is_for_models && is_providers)?);
            let is_bucket = it.kind == ScopedKind::Bucket;
            (it.kind != ScopedKind::Fixed).then(|| ProviderLimit {
                only: it.only.clone(),
                ..typed(&it.name, &it.dimension, size, is_bucket, it.provider_counts)
            })
        });
        let own = self.provider_limits.iter().cloned();
        // Money follows from prices, of which responses say nothing.
        let typed = plain
            .chain(scoped)
            .filter(|it| it.dimension.as_str() != DimensionName::MICRO_USD);
        own.chain(typed).collect()
    }
}

// The checks of one limit. Each returns the rule that is broken.

fn starts_in_range(limit: &ProviderLimit) -> Option<String> {
    let range = limit.min_cap.unwrap_or(1)..=limit.cap.unwrap_or(UNITS_MAX);
    (!range.contains(&limit.start_cap?)).then(|| "must be between min_cap and cap".into())
}

fn is_below_cap(limit: &ProviderLimit) -> Option<String> {
    (limit.min_cap? > limit.cap?).then(|| "must be at most cap".into())
}

fn selects_models(limit: &ProviderLimit) -> Option<String> {
    let is_sound = |(label, values): (&LabelName, &BTreeSet<LabelValue>)| {
        label.as_str() == LabelName::MODEL && !values.is_empty()
    };
    (!limit.only.iter().all(is_sound)).then(|| {
        "must list values of model, since providers count by model; for another label give the limit a cap, \
         and no start_cap, min_cap or window"
            .into()
    })
}

/// Checks that the keys for following a provider agree with each other and with the rest of the policy.
pub(super) fn check_together(policy: &Policy, report: &mut Report<'_>) {
    if policy.provider.is_none() {
        let set = [
            ("share", policy.share != SHARE_MAX),
            ("slow_after_us", policy.slow_after.is_some()),
            ("provider_limits", !policy.provider_limits.is_empty()),
        ];
        for (key, _) in set.into_iter().filter(|(_, is_set)| *is_set) {
            report.refuse(key, "needs a provider, such as \"any\"".into());
        }
        return;
    }
    check_followed(
        policy,
        "",
        (&policy.provider_limits, &policy.prices),
        report,
    );
}

/// Checks the followed limits and the prices of a target with a provider, or of its upstream at this `path`.
pub(super) fn check_followed(
    policy: &Policy,
    path: &str,
    (limits, prices): (&[ProviderLimit], &Prices),
    report: &mut Report<'_>,
) {
    check_prices(prices, path, report);
    let others = || {
        let plain = policy.limits.iter().map(|it| &it.name);
        plain.chain(policy.scoped_limits.iter().map(|it| &it.name))
    };
    for (i, limit) in limits.iter().enumerate() {
        let mut refuse =
            |key, rule| report.refuse(format_args!("{path}provider_limits[{i}].{key}"), rule);
        if others().any(|name| *name == limit.name) {
            let name = &limit.name;
            refuse(
                "name",
                format!("must be unique, {name:?} appears twice (the default is the dimension)"),
            );
        }
        if limit.dimension.as_str() == DimensionName::MICRO_USD {
            refuse("dimension", "cannot follow the provider; give the limit a cap, and no start_cap, min_cap or window".into());
        }
        if let Some((key, rule)) = conflict(limit, limits.iter().take(i)) {
            refuse(key, rule);
        }
    }
}

/// Why a limit cannot stand beside the `earlier` ones, with the key at fault.
fn conflict<'a>(
    limit: &ProviderLimit,
    earlier: impl Iterator<Item = &'a ProviderLimit>,
) -> Option<(&'static str, String)> {
    let mut beside = 0usize;
    for other in earlier {
        let name = &other.name;
        match (limit.models(), other.models()) {
            (Some(models), Some(others)) if models.is_disjoint(others) => continue,
            (Some(models), Some(others)) if models != others => {
                let rule = format!("must list the same models as {name:?}, or none of them");
                return Some(("only", rule));
            }
            (Some(_) | None, Some(_) | None) => {}
        }
        if (&limit.dimension, limit.per, &limit.only) == (&other.dimension, other.per, &other.only)
        {
            return Some(("per_us", format!("repeats that of {name:?}; keep one")));
        }
        beside = beside.saturating_add(usize::from(other.only == limit.only));
    }
    let most = PROVIDER_ACCOUNT_LIMITS_MAX / 4;
    (beside >= most).then(|| ("only", format!("must be the same in at most {most} limits")))
}

/// Calls to such a target name `input_tokens` and `output_tokens`. Under the other usual names they would be free.
fn check_prices(prices: &Prices, path: &str, report: &mut Report<'_>) {
    let priced = prices.values().flat_map(BTreeMap::values);
    let mut priced = priced.flat_map(BTreeMap::keys).map(DimensionName::as_str);
    if let Some(name) = priced.find(|name| ["input", "output"].contains(name)) {
        let rule = format!("must name {name}_tokens instead of {name} under a provider");
        report.refuse(format_args!("{path}prices"), rule);
    }
}
