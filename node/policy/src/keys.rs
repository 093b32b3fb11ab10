//! The keys of policy files: the single source for `weir ctl policy-keys`, the tables in `deploy/policy.md`, and error
//! messages.

#[cfg(test)]
mod tests;

use crate::span::write_span;
use weir_admission::Violation;

/// One key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// The table it belongs to, as written in a file: `[[target]]`.
    pub table: &'static str,
    /// Its name.
    pub name: &'static str,
    /// The type of its value.
    pub kind: &'static str,
    /// The allowed values.
    pub range: &'static str,
    /// The default; empty if the key is required.
    pub default: &'static str,
    /// What it does.
    pub what: &'static str,
}

impl Key {
    /// The key for a path in the wire's policy, such as `limits[1].per_us`.
    fn of_path(path: &str) -> Option<&'static Key> {
        let (table, field) = match path.rsplit_once("].") {
            Some((list, field)) if list.starts_with("limits[") => (LIMIT, field),
            Some((list, field)) if list.starts_with("priorities[") => (PRIORITY, field),
            Some(_) => return None,
            None => (TARGET, path.split_once('[').map_or(path, |(list, _)| list)),
        };
        let name = match field {
            "limits" => "limit",
            "priorities" => "priority",
            field => field.strip_suffix("_us").unwrap_or(field),
        };
        Key::find(table, name)
    }

    /// The key with this name in a table such as `[[target]]`.
    pub(crate) fn find(table: &str, name: &str) -> Option<&'static Key> {
        let mut keys = KEYS.iter();
        keys.find(|key| key.table == table && key.name == name)
    }
}

/// A violation, worded with the keys and units of a policy file.
pub fn in_file_terms(violation: &Violation) -> String {
    let path = violation.field.strip_prefix("policy.");
    let path = path.unwrap_or(&violation.field);
    let lists = [
        ("target", "name"),
        ("limits", "limit"),
        ("priorities", "priority"),
    ];
    let renamed = lists.iter().find_map(|(list, table)| {
        let rest = path.strip_prefix(list)?;
        Some(format!("{table}{rest}"))
    });
    let words = renamed.unwrap_or_else(|| path.to_owned());
    let words = words.strip_suffix("_us").unwrap_or(&words);
    match Key::of_path(path) {
        // A lower bound that depends on other keys.
        Some(key) if key.kind == TIME && violation.description.starts_with("must be at least") => {
            format!("{words}: {}", with_units(&violation.description))
        }
        // The original description gives the range in microseconds.
        Some(key) if key.kind == TIME => format!("{words}: must be {}", key.range),
        Some(_) | None => format!("{words}: {}", violation.description),
    }
}

/// A text with each `N microseconds` written as in a policy file.
fn with_units(text: &str) -> String {
    const UNIT: &str = " microseconds";
    let rewritten = |part: &str| {
        let (words, number) = part.strip_suffix(UNIT)?.rsplit_once(' ')?;
        Some(format!("{words} {}", write_span(number.parse().ok()?)))
    };
    text.split_inclusive(UNIT)
        .map(|part| rewritten(part).unwrap_or_else(|| part.to_owned()))
        .collect()
}

/// The type of durations.
pub(crate) const TIME: &str = "time";

pub(crate) const TARGET: &str = "[[target]]";
const LIMIT: &str = "[[target.limit]]";
const PRIORITY: &str = "[[target.priority]]";

const fn key(table: &'static str, [name, kind, range, default, what]: [&'static str; 5]) -> Key {
    Key {
        table,
        name,
        kind,
        range,
        default,
        what,
    }
}

/// All keys, in the order of the reference.
pub const KEYS: &[Key] = &[
    key(
        TARGET,
        [
            "name",
            "text",
            "1 to 128 bytes",
            "",
            "The target's name. The part before the first `/` is its pool; targets of one pool belong to one shard.",
        ],
    ),
    key(
        TARGET,
        [
            "limit",
            "tables",
            "1 to 32, over at most 8 dimensions",
            "",
            "The limits. A call is admitted only when all of them have room for it.",
        ],
    ),
    key(
        TARGET,
        [
            "priority",
            "tables",
            "1 to 8, highest first",
            "",
            "The priorities. Each call names one of them.",
        ],
    ),
    key(
        TARGET,
        [
            "tenant_weights",
            "table of tenant = weight",
            "1 to 10000 each, at most 10000 tenants",
            "{}",
            "Within a priority, tenants share capacity in proportion to these weights.",
        ],
    ),
    key(
        TARGET,
        [
            "default_tenant_weight",
            "number",
            "1 to 10000",
            "100",
            "Weight of tenants that are not listed in `tenant_weights`.",
        ],
    ),
    key(
        TARGET,
        [
            "reply_window",
            TIME,
            "up to 10s",
            "per/600 of each limit, 12ms to 250ms",
            "Only for callers that name no reply window of their own: a grant whose answer takes longer than this is \
             discarded, and the client asks again. Each of their starts counts for that much longer.",
        ],
    ),
    key(
        TARGET,
        [
            "send_spread",
            TIME,
            "up to 10s",
            "per/600 of each limit, 10ms to 100ms",
            "How much the time from start to arrival at the provider varies across the fleet. If it is too small, the \
             provider may see more than the cap in one period; larger values cost capacity, as with `reply_window`.",
        ],
    ),
    key(
        TARGET,
        [
            "horizon",
            TIME,
            "1ms to 1s",
            "30ms",
            "A call that may start within this time is granted at once, and the client delays it until then.",
        ],
    ),
    key(
        TARGET,
        [
            "headroom",
            "choice",
            "auto, on, off",
            "auto",
            "Whether to reserve room for one call of a higher priority that rarely asks: `auto` if that costs at most \
             1/200 of the cap, `on` always (up to a quarter of the cap), `off` never.",
        ],
    ),
    key(
        TARGET,
        [
            "estimate",
            "choice",
            "learned, reserve",
            "learned",
            "What a call with a lower and an upper bound is charged until its release: `learned` charges a learned mean \
             plus a margin, `reserve` the upper bound.",
        ],
    ),
    key(
        TARGET,
        [
            "estimate_sigmas_milli",
            "number",
            "0 to 10000",
            "2500",
            "Margin of learned estimates, in thousandths of a standard deviation.",
        ],
    ),
    key(
        TARGET,
        [
            "rejected_counts",
            "flag",
            "true, false",
            "true",
            "Whether the provider counts calls that it answers with 429. If not, their charge is refunded.",
        ],
    ),
    key(
        TARGET,
        [
            "hold_max",
            TIME,
            "up to 31d",
            "the longest per, at least 1h",
            "The longest that one Retry-After holds the target; with 0s it holds nothing. `weir ctl resume` ends a hold \
             early.",
        ],
    ),
    key(
        LIMIT,
        [
            "name",
            "text",
            "1 to 128 bytes, unique in the target",
            "the dimension",
            "Name of the limit in answers, tables and metrics.",
        ],
    ),
    key(
        LIMIT,
        [
            "dimension",
            "text",
            "1 to 128 bytes",
            "",
            "What is counted, as named in the cost of calls. Calls without a cost in it are not limited.",
        ],
    ),
    key(
        LIMIT,
        [
            "cap",
            "number of units",
            "0 to 70368744177664",
            "",
            "Units per period. With 0, calls that may have a cost in the dimension are rejected.",
        ],
    ),
    key(LIMIT, ["per", TIME, "1s to 31d", "", "The period."]),
    key(
        LIMIT,
        [
            "kind",
            "choice",
            "sliding, bucket",
            "sliding",
            "`sliding`: at most the cap in any window of one period. `bucket`: a token bucket that is refilled with the \
             cap per period.",
        ],
    ),
    key(
        LIMIT,
        [
            "enforced_by",
            "choice",
            "provider, us",
            "provider",
            "`provider`: the provider counts arrivals, so Weir holds back capacity for `reply_window` and `send_spread`. \
             `us`: only Weir counts, and it counts starts.",
        ],
    ),
    key(
        LIMIT,
        [
            "burst",
            TIME,
            "up to per",
            "sliding: per/10, or ten times the largest call; bucket, or over an hour: per",
            "How much may start at once after idle time, given as a part of the period: 10s of 60s is a sixth of the cap. \
             The rest is paced evenly. For a bucket, its depth: at least per/cap, which is one unit.",
        ],
    ),
    key(
        LIMIT,
        [
            "initial_use",
            "choice",
            "full, empty",
            "full if the provider enforces it, empty if we do",
            "Use assumed if the target has served calls within this limit's period, but their use is unknown: their \
             dimension was not counted, or only by limits of less than half that period. No effect on a new target.",
        ],
    ),
    key(
        LIMIT,
        [
            "provider_counts",
            "choice",
            "use, reservation",
            "use",
            "`use`: a call counts for what it really used. `reservation`: it counts for its upper bound (`cost_max`), \
             and using less frees nothing, unless it was not sent or its 429 does not count.",
        ],
    ),
    key(
        PRIORITY,
        [
            "name",
            "text",
            "1 to 128 bytes, unique in the target",
            "",
            "The name by which calls refer to it.",
        ],
    ),
    key(
        PRIORITY,
        [
            "weight",
            "number",
            "1 to 10000",
            "",
            "Its share of capacity, relative to the other priorities with demand.",
        ],
    ),
];
