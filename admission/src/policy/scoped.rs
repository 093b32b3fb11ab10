//! The keys of a limit that counts in accounts, and their checks.
//!
//! The rows have the parts that `keys.rs` describes.

use super::credit;
use super::table::KeyRange::{Choice, Flag, Map, Name, Number, Time, TimeUpTo, UniqueName, Units};
use super::table::{choices, keys};
use crate::limits::{
    BILLING_DAY_MAX, BLOCKED_MAX, PERIOD_MAX, PERIOD_MIN, PROVIDER_WINDOW_MIN, TTL_MAX, TTL_MIN,
    UNITS_MAX,
};
use crate::{
    DimensionName, EnforcedBy, Estimate, InitialUse, LabelName, LabelValue, LimitName, Micros,
    ProviderCounts, TierName, ZoneName,
};
use std::collections::{BTreeMap, BTreeSet};

keys! {
    /// At most `cap` units of `dimension` in each account. Which calls share an account is the limit's *scope*: `each`
    /// and `only`. Without either, there is one account for the whole target.
    pub struct ScopedLimit;

    required {
        /// Name of the limit in answers, tables and metrics.
        name: LimitName {
            range: UniqueName { in_files: Some("the dimension") },
        }
        /// What is counted, as named in the cost of calls. Calls without a cost in it are not limited.
        dimension: DimensionName {
            range: Name,
        }
        /// Units per period, or held at once. With 0, calls that may have a cost in the dimension are rejected.
        cap: u64 {
            range: Units(0..=UNITS_MAX),
        }
    }

    optional {
        /// `sliding`: at most the cap in any window of one period. `bucket`: a token bucket that is refilled with the
        /// cap per period. `fixed`: at most the cap between two resets, by the wall clock. `slots`: at most the cap in
        /// calls that are running.
        kind: ScopedKind {
            since: V4,
            range: Choice(ScopedKind::WORDS),
            default: ScopedKind::Sliding,
        }
        /// The period. Fixed windows of such a length are counted from the Unix epoch.
        per: Option<Micros> {
            since: V4,
            range: Time(PERIOD_MIN..=PERIOD_MAX),
            default: None,
            also: has_one_period,
        }
        /// The period of a fixed window that follows the calendar. A policy file gives it as `per`.
        calendar: Option<CalendarUnit> {
            since: V4,
            range: Choice(CalendarUnit::WORDS),
            default: None,
            also: credit::check_unit,
        }
        /// The time zone in which a period of the calendar begins, such as `America/Los_Angeles`.
        zone: Option<ZoneName> {
            since: V4,
            range: Name,
            default: None => "UTC",
            also: follows_the_calendar,
        }
        /// For slots, instead of `per`: how long a slot stays held after its worker's last heartbeat. Clients send
        /// heartbeats by themselves.
        ttl: Option<Micros> {
            since: V4,
            range: Time(TTL_MIN..=TTL_MAX),
            default: None,
            also: is_for_slots,
        }
        /// `tenant` gives each tenant the cap. The name of a label gives it to each value of that label within each
        /// tenant; a missing label counts as one more value.
        each: Option<LabelName> {
            since: V4,
            range: Name,
            default: None => "all calls share the cap",
            also: is_enforced_by_us,
        }
        /// Counts only the calls with one of these values of a label, or of `priority`. A label's value also matches with
        /// a date at its end, and one that ends in `*` matches all that begin with the rest.
        only: BTreeMap<LabelName, BTreeSet<LabelValue>> {
            since: V4,
            range: Map("one label with a list of values"),
            default: BTreeMap::new() => "all calls are counted",
            also: selects_something,
        }
        /// With `each`: other caps for some tenants or values, and for the tenants of a tier as `"tier:NAME"`.
        caps: BTreeMap<LabelValue, u64> {
            since: V4,
            range: Map("up to 10000 caps in all limits"),
            default: BTreeMap::new() => "{}",
            also: check_caps,
        }
        /// Other caps for the tenants of some tiers. A policy file gives them in `caps`.
        tier_caps: BTreeMap<TierName, u64> {
            since: V4,
            range: Map("a cap for tiers of the policy"),
            default: BTreeMap::new() => "{}",
            also: check_tier_caps,
        }
        /// The most calls that may wait for one account of this limit. With 0, a call over the limit is rejected, and
        /// told when it would fit.
        queue_max: Option<u32> {
            since: V4,
            range: Number(0..=BLOCKED_MAX as u32),
            default: None => "calls wait",
        }
        /// With `false`, the limit counts use and reports the calls that it would have held, but holds none.
        enforce: bool {
            since: V4,
            range: Flag,
            default: true,
        }
        /// `provider`: the provider enforces this limit too, so Weir keeps a margin for calls that reach it late
        /// (`reply_window` and `send_spread`).
        /// `us`: the limit is your own, so it needs no margin.
        enforced_by: EnforcedBy {
            since: V4,
            range: Choice(EnforcedBy::WORDS),
            default: EnforcedBy::Provider => "provider; us with each, and for credit",
        }
        /// For a bucket, its depth as a part of the period. For a sliding limit without `each`, how much may start at
        /// once after idle time.
        burst: Option<Micros> {
            since: V4,
            range: TimeUpTo("per"),
            default: None => "as for other limits",
            also: can_burst,
        }
        /// Use assumed of a new sliding limit or bucket without `each`, if earlier use is unknown. All others begin empty.
        initial_use: InitialUse {
            since: V4,
            range: Choice(InitialUse::WORDS),
            default: InitialUse::Full => "full if the provider enforces it, empty if we do",
        }
        /// `use`: a call counts for what it really used. `reservation`: it counts for its upper bound (`cost_max`), and
        /// using less frees nothing, unless it was not sent or its 429 does not count.
        provider_counts: ProviderCounts {
            since: V4,
            range: Choice(ProviderCounts::WORDS),
            default: ProviderCounts::Use,
        }
        /// What a running call counts for in this limit if its cost is a range: with `learned`, the average of earlier
        /// calls; with `reserve`, its `cost_max`. Other limits of the call in the same dimension then count the reservation
        /// too.
        estimate: Option<Estimate> {
            since: V5,
            range: Choice(Estimate::WORDS),
            default: None => "the target's",
        }
        /// With `reserve`, a call reserves no more than this, or than its estimate if that is higher. It can overdraw the
        /// limit by the rest.
        reserve_max: Option<u64> {
            since: V5,
            range: Units(1..=UNITS_MAX),
            default: None => "the whole upper bound",
        }
        /// When the policy changes, the name of the old limit whose use and tenants' own caps this one takes. With
        /// `false`, it begins empty. For limits with `each`, and fixed windows that we enforce.
        inherits: Option<LimitName> {
            since: V5,
            range: Name,
            default: None => "the limit of its own name, or else those that leave",
            also: can_inherit,
        }
        /// Whether the limit begins empty when it is added or changed. A policy file gives it as `inherits = false`.
        begins_empty: bool {
            since: V5,
            range: Flag,
            default: false,
        }
        /// The day on which a week (1 for Monday) or a month begins. A month that is too short uses its last day. A policy
        /// file names the weekday.
        starts: Option<u32> {
            since: V5,
            range: Number(1..=BILLING_DAY_MAX as u32),
            default: None => "Monday, or the first of the month",
            also: credit::check_start,
        }
        /// Whether each tenant's month begins on its own billing day. A policy file gives it as `starts = "billing_day"`.
        follows_billing_day: bool {
            since: V5,
            range: Flag,
            default: false,
            also: credit::check_billing_day,
        }
        /// With 402, proxies and transports give that status to a call which this limit rejects as spent, so that SDKs do
        /// not try it again.
        refuse_with: Option<u32> {
            since: V5,
            range: Number(0..=u32::MAX),
            default: None => "429",
            also: credit::check_status,
        }
        /// The percentages of an account's cap in a fixed window at which a notice is sent.
        notify_at: BTreeSet<u32> {
            since: V5,
            range: Map("up to 4 percentages from 1 to 100"),
            default: BTreeSet::new() => "[]",
            also: credit::check_percentages,
        }
        /// For credit, the balance below which a notice is sent.
        notify_below: Option<u64> {
            since: V5,
            range: Units(1..=UNITS_MAX),
            default: None => "no notice",
            also: credit::check_low_balance,
        }
        /// For a fixed window: each call reserves its whole upper bound, and starts if anything is left beside the reservations of
        /// the running calls. So the limit can be used up, and only one call that keeps its bound overdraws it.
        overdraft: bool {
            since: V6,
            range: Flag,
            default: false,
            also: credit::check_overdraft,
        }
    }
}

choices! {
    /// How capacity returns to an account.
    pub enum ScopedKind {
        /// A sliding window: at most `cap` in any window of `per`.
        Sliding = 0, "sliding", since V4;
        /// A token bucket that refills `cap` per `per`. Its depth is the burst.
        Bucket = 1, "bucket", since V4;
        /// All of it at once, at times of the wall clock.
        Fixed = 2, "fixed", since V4;
        /// When a call ends, or its heartbeats stop.
        Slots = 3, "slots", since V4;
    }

    /// A period that begins with the first instant of a date.
    pub enum CalendarUnit {
        /// Every date.
        Day = 0, "day", since V4;
        /// The first of each month.
        Month = 1, "month", since V4;
        /// Every Monday.
        Week = 2, "week", since V5;
        /// The first of January, April, July and October.
        Quarter = 3, "quarter", since V5;
        /// The first of January.
        Year = 4, "year", since V5;
        /// No date. Such a window is *credit*: each account begins with the cap, and then only top-ups add to it.
        Never = 5, "never", since V5;
    }
}

impl ScopedLimit {
    /// The label of `only` with its values; `None` if all calls are counted.
    pub fn selector(&self) -> Option<(&LabelName, &BTreeSet<LabelValue>)> {
        self.only.first_key_value()
    }

    /// True if the limit inherits from its predecessors when the policy changes: it has `each`, or is a fixed window that
    /// we enforce. The other limits stand for a rate of the whole target, whose use no change may free.
    pub fn is_quota(&self) -> bool {
        self.each.is_some()
            || (self.kind == ScopedKind::Fixed && self.enforced_by == EnforcedBy::Us)
    }

    /// The length of a period, or the usual one of its unit in the calendar; `None` for slots.
    pub fn nominal_period(&self) -> Option<Micros> {
        const DAY: Micros = 86_400 * 1_000_000;
        self.per.or(self.calendar.map(|unit| match unit {
            CalendarUnit::Day => DAY,
            CalendarUnit::Week => 7 * DAY,
            CalendarUnit::Month => 30 * DAY,
            CalendarUnit::Quarter => 91 * DAY,
            CalendarUnit::Year => 365 * DAY,
            // Longer than any other, and short enough to be counted in nanoseconds.
            CalendarUnit::Never => 3_650 * DAY,
        }))
    }
}

// The checks of one limit. Each returns the rules that are broken.

pub(super) fn refuse_if(is_broken: bool, rule: &str) -> Option<String> {
    is_broken.then(|| rule.to_owned())
}

fn has_one_period(limit: &ScopedLimit) -> Option<String> {
    let is_provided = limit.enforced_by == EnforcedBy::Provider;
    let rule = match (limit.kind, limit.per, limit.calendar) {
        (ScopedKind::Slots, None, None) | (ScopedKind::Fixed, None, Some(_)) => return None,
        (ScopedKind::Slots, ..) => "must not be set for slots, which have a ttl instead",
        (_, None, None) => "is required",
        (ScopedKind::Fixed, Some(_), Some(_)) => "must not be set together with calendar",
        (_, _, Some(_)) => "can be a period of the calendar only with kind = \"fixed\"",
        (ScopedKind::Fixed, Some(..PROVIDER_WINDOW_MIN), None) if is_provided => {
            "must be at least 10s for a fixed window of the provider, whose clock differs; use kind = \"sliding\" or enforced_by = \"us\""
        }
        (_, Some(_), None) => return None,
    };
    Some(rule.to_owned())
}

fn follows_the_calendar(limit: &ScopedLimit) -> Option<String> {
    refuse_if(
        limit.zone.is_some() && (limit.calendar.is_none() || limit.is_credit()),
        "needs per = \"day\", \"week\", \"month\", \"quarter\" or \"year\"",
    )
}

fn is_for_slots(limit: &ScopedLimit) -> Option<String> {
    let is_slots = limit.kind == ScopedKind::Slots;
    refuse_if(
        is_slots && limit.ttl.is_none(),
        "is required for slots, for example \"30s\"",
    )
    .or(refuse_if(
        !is_slots && limit.ttl.is_some(),
        "needs kind = \"slots\"",
    ))
}

fn is_enforced_by_us(limit: &ScopedLimit) -> Option<String> {
    let each = limit.each.as_ref()?;
    refuse_if(
        each.as_str() == LabelName::PRIORITY,
        "cannot be priority; use only = { priority = [...] }",
    )
    .or(refuse_if(
        limit.enforced_by != EnforcedBy::Us,
        "needs enforced_by = \"us\"",
    ))
}

fn selects_something(limit: &ScopedLimit) -> Option<String> {
    let (label, values) = limit.selector()?;
    refuse_if(limit.only.len() > 1, "must name one label")
        .or(refuse_if(values.is_empty(), "must list at least one value"))
        .or(refuse_if(
            label.as_str() == LabelName::TENANT,
            "cannot select tenants; use each = \"tenant\" with caps",
        ))
}

fn check_caps(limit: &ScopedLimit) -> Option<String> {
    are_exceptions(limit, limit.caps.values().max()?)
}

fn check_tier_caps(limit: &ScopedLimit) -> Option<String> {
    are_exceptions(limit, limit.tier_caps.values().max()?)
}

fn are_exceptions(limit: &ScopedLimit, largest: &u64) -> Option<String> {
    let too_large = (*largest > UNITS_MAX).then(|| format!("must be at most {UNITS_MAX} units"));
    refuse_if(limit.each.is_none(), "needs each").or(too_large)
}

fn can_inherit(limit: &ScopedLimit) -> Option<String> {
    let is_set = limit.inherits.is_some() || limit.begins_empty;
    refuse_if(
        is_set && !limit.is_quota(),
        "needs each, or kind = \"fixed\" with enforced_by = \"us\"",
    )
    .or(refuse_if(
        limit.inherits.is_some() && limit.begins_empty,
        "must be a name or false, not both",
    ))
}

fn can_burst(limit: &ScopedLimit) -> Option<String> {
    let burst = limit.burst?;
    let is_paced = match limit.kind {
        ScopedKind::Bucket => true,
        ScopedKind::Sliding => limit.each.is_none(),
        ScopedKind::Fixed | ScopedKind::Slots => false,
    };
    if !is_paced {
        return Some(
            "has no effect on this limit, which is not paced; use kind = \"bucket\"".into(),
        );
    }
    let per = limit.per?;
    let caps = limit.caps.values().chain(limit.tier_caps.values());
    let smallest = caps.chain([&limit.cap]).filter(|cap| **cap > 0).min();
    let least = smallest
        .filter(|_| limit.kind == ScopedKind::Bucket)
        .map_or(0, |cap| per.div_ceil(*cap));
    refuse_if(burst > per, "must be at most per_us").or((burst < least).then(|| {
        format!("must be at least {least} microseconds: with {burst} microseconds a bucket holds less than one unit")
    }))
}
