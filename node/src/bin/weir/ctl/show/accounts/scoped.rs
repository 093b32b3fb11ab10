//! What `target` and `targets` show of scoped limits, accounts and the ledger.

use super::{amount, balances, scope};
use crate::ctl::show::{lines, span, table, word};
use crate::shell::quoted;
use weir_node::admin::targets::summary::{booked_pico_usd, reversed_pico_usd};
use weir_node::plural::counted;
use weir_policy::first_day;
use weir_proto::{money, v1 as wire};

/// Values of a limit's `only` that a table names.
const VALUES_SHOWN: usize = 3;

/// Each scoped limit with its use.
fn limits(target: &wire::Target) -> impl Iterator<Item = (&wire::ScopedLimit, &wire::ScopedUse)> {
    let limits = target.policy.iter().flat_map(|it| &it.scoped_limits);
    limits.zip(target.accounts.iter().flat_map(|it| &it.limits))
}

/// `name: used/cap` of the limits with one account, and `name: cap each tenant` of the others.
pub(in crate::ctl::show) fn used(target: &wire::Target) -> impl Iterator<Item = String> {
    limits(target).map(|(limit, seen)| {
        let (name, cap) = (&limit.name, amount(&limit.dimension, seen.cap));
        match seen.used {
            Some(used) => format!("{name}: {}/{cap}", amount(&limit.dimension, used)),
            None => format!("{name}: {cap} each {}", limit.each()),
        }
    })
}

/// Lines about accounts and the ledger; empty if the target has neither.
pub(in crate::ctl::show) fn summary(target: &wire::Target) -> String {
    let Some(all) = &target.accounts else {
        return String::new();
    };
    let mut text = format!(
        "{} blocked, {}, {} with terms, {} shed\n",
        all.blocked,
        counted(all.accounts, "account"),
        counted(all.tenants_with_terms, "tenant"),
        all.shed
    );
    let booked = booked_pico_usd(all);
    if booked > 0 || target.policy.iter().any(weir_policy::has_prices) {
        let (booked, rows) = (money::pico_usd(booked), counted(all.ledger_rows, "row"));
        text += &format!("{booked} booked in all; the ledger has {rows}");
        if all.ledger_overflow_calls > 0 {
            let calls = counted(all.ledger_overflow_calls, "call");
            text +=
                &format!(", and {calls} that found it full; take it with `weir ctl ledger --take`");
        }
        text.push('\n');
    }
    let reversed = reversed_pico_usd(all);
    if reversed > 0 || all.open_bookings > 0 {
        let (reversed, open) = (
            money::pico_usd(reversed),
            counted(all.open_bookings, "booking"),
        );
        text += &format!("{reversed} of estimates reversed; {open} can still be corrected\n");
    }
    if all.adjustments > 0 {
        let adjustments = counted(all.adjustments, "adjustment");
        text += &format!("{adjustments} in the last 35 days\n");
    }
    text
}

/// The table of scoped limits, and notes on single ones; empty if there are none.
pub(in crate::ctl::show) fn limits_table(target: &wire::Target) -> String {
    if limits(target).next().is_none() {
        return String::new();
    }
    let mut table = table(&[
        "SCOPED LIMIT",
        "DIMENSION",
        "USED",
        "CAP",
        "PER",
        "KIND",
        "RESETS IN",
        "HELD",
        "WOULD HOLD",
        "SCOPE",
    ]);
    for (limit, seen) in limits(target) {
        let amount = |units| amount(&limit.dimension, units);
        let would_hold = (limit.enforce == Some(false)).then(|| seen.would_hold.to_string());
        table.add_row([
            limit.name.clone(),
            limit.dimension.clone(),
            seen.used.map_or("-".into(), amount),
            amount(seen.cap),
            period(limit),
            word(limit.kind().as_str_name(), "SCOPED_KIND_"),
            seen.resets_in_us.map_or("-".into(), span),
            seen.held.to_string(),
            would_hold.unwrap_or("-".into()),
            scope(limit.each.as_deref(), only(limit)),
        ]);
    }
    let notes = String::from_iter(limits(target).map(|it| notes(&target.name, it)));
    format!("{}{notes}\n", lines(&table))
}

/// The keys that may have thousands of entries, with only their sizes. JSON has the entries.
pub(in crate::ctl::show) fn sizes(policy: &wire::Policy) -> Vec<(&'static str, String)> {
    let tiers = (policy.tiers.iter())
        .map(|(tier, tenants)| format!("{tier}: {}", counted(tenants.names.len(), "tenant")));
    let caps = policy.scoped_limits.iter().filter_map(|limit| {
        let count = limit.caps.len() + limit.tier_caps.len();
        (count > 0).then(|| format!("{}: {}", limit.name, counted(count, "exception")))
    });
    let prices = (policy.prices.iter())
        .map(|(label, it)| format!("{label}: {}", counted(it.values.len(), "value")));
    let aliases = Some(policy.price_aliases.len()).filter(|count| *count > 0);
    let prices = prices.chain(aliases.map(|count| format!("aliases: {count}")));
    let keys: [(_, Vec<String>); 3] = [
        ("tiers", tiers.collect()),
        ("caps", caps.collect()),
        ("prices", prices.collect()),
    ];
    let set = keys.into_iter().filter(|(_, parts)| !parts.is_empty());
    set.map(|(key, parts)| (key, parts.join(", "))).collect()
}

fn period(limit: &wire::ScopedLimit) -> String {
    match (limit.per_us, limit.ttl_us) {
        (Some(per), _) => span(per),
        (None, Some(ttl)) => format!("ttl {}", span(ttl)),
        (None, None) if limit.calendar() == wire::CalendarUnit::Never => "never".into(),
        (None, None) => {
            let from = first_day(limit).map(|day| format!(" from {day}"));
            let from = from.unwrap_or_default();
            let unit = word(limit.calendar().as_str_name(), "CALENDAR_UNIT_");
            format!("{unit}{from} in {}", limit.zone.as_deref().unwrap_or("UTC"))
        }
    }
}

fn only(limit: &wire::ScopedLimit) -> Option<String> {
    let (label, values) = limit.only.first_key_value()?;
    let shown = values.names.iter().take(VALUES_SHOWN).map(String::as_str);
    let shown = format!("{label}={}", Vec::from_iter(shown).join(","));
    Some(match values.names.len().saturating_sub(VALUES_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    })
}

fn notes(target: &str, (limit, seen): (&wire::ScopedLimit, &wire::ScopedUse)) -> String {
    let (name, mut text) = (&seen.name, String::new());
    let left = span(seen.held_for_us);
    // No Retry-After holds a limit with each.
    if seen.held_for_us > 0 && limit.each.is_some() {
        let (target, word) = (quoted(target), quoted(name));
        text += &format!(
            "limit {name} is closed by a restore for {left}; to open it for all tenants {}: weir ctl reset {target} {word}\n",
            balances::AFTER_UPGRADE
        );
    } else if seen.held_for_us > 0 {
        text += &format!("limit {name} is held for {left} after a Retry-After or a restore\n");
    }
    if let (wire::CalendarUnit::Never, Some(used)) = (limit.calendar(), seen.used) {
        let balance = i128::from(seen.cap) - i128::from(used);
        text += &format!(
            "limit {name} {}\n",
            balances::credit(&limit.dimension, balance)
        );
    }
    if !seen.would_hold_tenants.is_empty() {
        let tenants = seen.would_hold_tenants.iter();
        let tenants = Vec::from_iter(tenants.map(|it| format!("{:?}: {}", it.tenant, it.calls)));
        text += &format!(
            "limit {name} would lately have held {}\n",
            tenants.join(", ")
        );
    }
    text
}
