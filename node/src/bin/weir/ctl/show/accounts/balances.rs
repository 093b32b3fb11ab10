//! What the columns of an account do not tell: its credit or debt, what was added to its cap, what is only held, and why it is closed.

use super::{amount, signed_amount};
use crate::ctl::commands::direct::micros;
use crate::ctl::show::span;
use crate::shell::quoted;
use weir_admission::LabelName;
use weir_client::{LimitLeft, Terms};

/// What must precede a reset that is to open a limit. The answers about limits do not tell the feature level.
pub(super) const AFTER_UPGRADE: &str = "(below feature level 5, run `weir ctl upgrade` first)";

/// A line for each such fact about the `limits` of a tenant with these `terms`; empty if there is none.
pub(in crate::ctl::show) fn notes(
    (target, tenant): (&str, &str),
    terms: &Terms,
    limits: &[LimitLeft],
) -> String {
    let mut text = String::new();
    for limit in limits {
        let closed = limit.is_restored.then(|| closed(target, tenant, limit));
        let member = limit.value.as_ref().map(|value| format!(" for {value}"));
        let (name, member) = (&limit.name, member.unwrap_or_default());
        for note in balance(terms, limit)
            .into_iter()
            .chain(held(limit))
            .chain(closed)
        {
            text += &format!("limit {name}{member} {note}\n");
        }
    }
    text
}

/// True if the tenant's own cap of 0 rejects its calls, whatever it has left.
pub(super) fn is_suspended(terms: &Terms, limit: &LimitLeft) -> bool {
    terms.caps.get(&limit.name) == Some(&0)
}

/// The credit of a shared limit or an account, to follow the limit's name.
pub(super) fn credit(dimension: &str, balance: i128) -> String {
    let size = signed_amount(dimension, balance.saturating_abs());
    if balance < 0 {
        format!("has a debt of {size}, which the next top-up pays first")
    } else {
        format!("has a balance of {size}")
    }
}

fn balance(terms: &Terms, limit: &LimitLeft) -> Option<String> {
    let added = amount(&limit.dimension, limit.added.unsigned_abs());
    match limit.added {
        _ if is_suspended(terms, limit) => {
            Some("suspends the tenant by its own cap of 0, whatever was added".into())
        }
        _ if limit.is_credit && limit.reserved > 0 => Some(format!(
            "{}, before running calls, which reserve {}",
            credit(
                &limit.dimension,
                limit.balance() + i128::from(limit.reserved)
            ),
            amount(&limit.dimension, limit.reserved)
        )),
        _ if limit.is_credit => Some(credit(&limit.dimension, limit.balance())),
        1.. => Some(format!("has {added} added to its cap until it resets")),
        ..0 => Some(format!("has {added} taken off its cap until it resets")),
        0 => None,
    }
}

fn held(limit: &LimitLeft) -> Option<String> {
    let held = limit.held?;
    let bound = if held.is_partial { "at least " } else { "" };
    let (units, wait) = (
        amount(&limit.dimension, held.units),
        span(micros(held.returns_in)),
    );
    Some(format!(
        "has {bound}{units} of its use only held for calls whose end is unknown; that returns within {wait}"
    ))
}

/// Ends with a command that can be pasted into a shell.
fn closed(target: &str, tenant: &str, limit: &LimitLeft) -> String {
    let [target, tenant, name] = [target, tenant, limit.name.as_str()].map(quoted);
    let remedy = match limit.each.as_deref() {
        None => format!(", if we enforce it: weir ctl reset {target} {name}"),
        Some(LabelName::TENANT) => format!(": weir ctl tenant {target} {tenant} --reset {name}"),
        Some(_) => format!(": weir ctl tenant {target} {tenant} --reset {name} --all-values"),
    };
    format!("is closed by a restore; to open it {AFTER_UPGRADE}{remedy}")
}
