//! The keys of policy files. Parser, error messages, diffs, JSON, `weir ctl policy-keys` and the tables in
//! `docs/reference/policy.md` all follow from this list.

#[cfg(test)]
mod tests;

use crate::key::{Description, Field, Key, Table};
use weir_proto::v1 as wire;

/// Every key, in the order of the reference.
pub fn reference() -> Vec<Description> {
    let keys = Target::described().chain(wire::Limit::described());
    keys.chain(wire::Priority::described()).collect()
}

/// What a `[[target]]` holds.
#[derive(Default)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) policy: wire::Policy,
}

impl Table for Target {
    const HEADER: &'static str = "[[target]]";
    const KEYS: &'static [Key<Self>] = TARGET;
}

const TARGET: &[Key<Target>] = &[
    Key {
        name: "name",
        field: Field::Text(|it| &mut it.name),
        range: "1 to 128 bytes",
        default: None,
        what: "The target's name. The part before the first `/` is its pool; targets of one pool belong to one \
               shard.",
    },
    Key {
        name: "limit",
        field: Field::Limits(|it| &mut it.policy.limits),
        range: "1 to 32, over at most 8 dimensions",
        default: None,
        what: "The limits. A call is admitted only when all of them have room for it.",
    },
    Key {
        name: "priority",
        field: Field::Priorities(|it| &mut it.policy.priorities),
        range: "1 to 8, highest first",
        default: None,
        what: "The priorities. Each call names one of them, unless there is only one.",
    },
    Key {
        name: "tenant_weights",
        field: Field::Weights(|it| &mut it.policy.tenant_weights),
        range: "1 to 10000 each, at most 10000 tenants",
        default: Some("{}"),
        what: "Within a priority, tenants share capacity in proportion to these weights.",
    },
    Key {
        name: "default_tenant_weight",
        field: Field::Number(|it| &mut it.policy.default_tenant_weight),
        range: "1 to 10000",
        default: Some("100"),
        what: "Weight of tenants that are not listed in `tenant_weights`.",
    },
    Key {
        name: "reply_window",
        field: Field::OptionalTime(|it| &mut it.policy.reply_window_us),
        range: "up to 10s",
        default: Some("per/600 of each limit, 12ms to 250ms"),
        what: "Only for callers that name no reply window of their own: a grant whose answer takes longer than this \
               is discarded, and the client asks again. Each of their starts counts for that much longer.",
    },
    Key {
        name: "send_spread",
        field: Field::OptionalTime(|it| &mut it.policy.send_spread_us),
        range: "up to 10s",
        default: Some("per/600 of each limit, 10ms to 100ms"),
        what: "How much the time from start to arrival at the provider varies across the fleet. If it is too small, \
               the provider may see more than the cap in one period; larger values cost capacity, as with \
               `reply_window`.",
    },
    Key {
        name: "horizon",
        field: Field::Time(|it| &mut it.policy.horizon_us),
        range: "1ms to 1s",
        default: Some("30ms"),
        what: "A call that may start within this time is granted at once, and the client delays it until then.",
    },
    Key {
        name: "headroom",
        field: Field::Choice(|it| &mut it.policy.headroom),
        range: "auto, on, off",
        default: Some("auto"),
        what: "Whether to reserve room for one call of a higher priority that rarely asks: `auto` if that costs at \
               most 1/200 of the cap, `on` always (up to a quarter of the cap), `off` never.",
    },
    Key {
        name: "estimate",
        field: Field::Choice(|it| &mut it.policy.estimate),
        range: "learned, reserve",
        default: Some("learned"),
        what: "What a call with a lower and an upper bound is charged until its release: `learned` charges a learned \
               mean plus a margin, `reserve` the upper bound.",
    },
    Key {
        name: "estimate_sigmas_milli",
        field: Field::OptionalNumber(|it| &mut it.policy.estimate_sigmas_milli),
        range: "0 to 10000",
        default: Some("2500"),
        what: "Margin of learned estimates, in thousandths of a standard deviation.",
    },
    Key {
        name: "rejected_counts",
        field: Field::Flag(|it| &mut it.policy.rejected_counts),
        range: "true, false",
        default: Some("true"),
        what: "Whether the provider counts calls that it answers with 429. If not, their charge is refunded.",
    },
    Key {
        name: "hold_max",
        field: Field::OptionalTime(|it| &mut it.policy.hold_max_us),
        range: "up to 31d",
        default: Some("the longest per, at least 1h"),
        what: "The longest that one Retry-After holds the target; with 0s it holds nothing. `weir ctl resume` ends a \
               hold early.",
    },
    Key {
        name: "blocks",
        field: Field::Choice(|it| &mut it.policy.blocks),
        range: "on, off",
        default: Some("on"),
        what: "Whether workers in other regions may start a few calls before their grants arrive. While they do and \
               calls wait, 1.2 % of each cap stays unused. Dimensions with a bucket get no blocks.",
    },
    Key {
        name: "alone_for",
        field: Field::OptionalTime(|it| &mut it.policy.alone_for_us),
        range: "up to 1h",
        default: Some("0s"),
        what: "How long a region that is cut off goes on with what it used before. If it has died instead, that part \
               of the cap lies idle this long and one period more. Needs blocks, and only sliding limits over 10s to 10m.",
    },
    Key {
        name: "home",
        field: Field::OptionalText(|it| &mut it.policy.home),
        range: "1 to 128 bytes",
        default: Some("the cluster chooses"),
        what: "The region or zone in which the target's shard should be led.",
    },
];

impl Table for wire::Limit {
    const HEADER: &'static str = "[[target.limit]]";
    const KEYS: &'static [Key<Self>] = LIMIT;

    fn omit(&mut self, key: &str) {
        match key {
            "name" => self.name.clone_from(&self.dimension),
            "kind" => self.set_kind(wire::LimitKind::Sliding),
            "enforced_by" => self.set_enforced_by(wire::EnforcedBy::Provider),
            _ => {}
        }
    }
}

const LIMIT: &[Key<wire::Limit>] = &[
    Key {
        name: "name",
        field: Field::Text(|it| &mut it.name),
        range: "1 to 128 bytes, unique in the target",
        default: Some("the dimension"),
        what: "Name of the limit in answers, tables and metrics.",
    },
    Key {
        name: "dimension",
        field: Field::Text(|it| &mut it.dimension),
        range: "1 to 128 bytes",
        default: None,
        what: "What is counted, as named in the cost of calls. Calls without a cost in it are not limited.",
    },
    Key {
        name: "cap",
        field: Field::Units(|it| &mut it.cap),
        range: "0 to 70368744177664",
        default: None,
        what: "Units per period. With 0, calls that may have a cost in the dimension are rejected.",
    },
    Key {
        name: "per",
        field: Field::Time(|it| &mut it.per_us),
        range: "1s to 31d",
        default: None,
        what: "The period.",
    },
    Key {
        name: "kind",
        field: Field::Choice(|it| &mut it.kind),
        range: "sliding, bucket",
        default: Some("sliding"),
        what: "`sliding`: at most the cap in any window of one period. `bucket`: a token bucket that is refilled \
               with the cap per period.",
    },
    Key {
        name: "enforced_by",
        field: Field::Choice(|it| &mut it.enforced_by),
        range: "provider, us",
        default: Some("provider"),
        what: "`provider`: the provider counts arrivals, so Weir holds back capacity for `reply_window` and \
               `send_spread`. `us`: only Weir counts, and it counts starts.",
    },
    Key {
        name: "burst",
        field: Field::OptionalTime(|it| &mut it.burst_us),
        range: "up to per",
        default: Some(
            "sliding: per/10, or ten times the largest call; bucket, or over an hour: per",
        ),
        what: "How much may start at once after idle time, given as a part of the period: 10s of 60s is a sixth of \
               the cap. The rest is paced evenly. For a bucket, its depth: at least per/cap, which is one unit.",
    },
    Key {
        name: "initial_use",
        field: Field::Choice(|it| &mut it.initial_use),
        range: "full, empty",
        default: Some("full if the provider enforces it, empty if we do"),
        what: "Use assumed if the target has served calls within this limit's period, but their use is unknown: \
               their dimension was not counted, or only by limits of less than half that period. No effect on a new \
               target.",
    },
    Key {
        name: "provider_counts",
        field: Field::Choice(|it| &mut it.provider_counts),
        range: "use, reservation",
        default: Some("use"),
        what: "`use`: a call counts for what it really used. `reservation`: it counts for its upper bound \
               (`cost_max`), and using less frees nothing, unless it was not sent or its 429 does not count.",
    },
];

impl Table for wire::Priority {
    const HEADER: &'static str = "[[target.priority]]";
    const KEYS: &'static [Key<Self>] = PRIORITY;
}

const PRIORITY: &[Key<wire::Priority>] = &[
    Key {
        name: "name",
        field: Field::Text(|it| &mut it.name),
        range: "1 to 128 bytes, unique in the target",
        default: None,
        what: "The name by which calls refer to it.",
    },
    Key {
        name: "weight",
        field: Field::Number(|it| &mut it.weight),
        range: "1 to 10000",
        default: None,
        what: "Its share of capacity, relative to the other priorities with demand.",
    },
];
