//! The answers to `adjust`, `adjustments`, `tenants` and `reset`, and to the deletion of a tenant.

use super::quota::quota;
use super::{amount, balances, signed_amount};
use crate::ctl::show::{json, json_text, lines, span, table, units, word};
use crate::ctl::{Form, when};
use weir_client::{LimitLeft, Quota, Terms};
use weir_node::admin::json::ListedTenant;
use weir_proto::{money, v1 as wire};

/// The answer to an adjustment, which `is_new` unless it was applied before, and what the tenant has `left` after it.
pub(in crate::ctl) fn adjusted(
    request: &wire::AdjustTenantRequest,
    is_new: bool,
    left: &Quota,
    warnings: &[String],
    form: Form,
) -> String {
    if form == Form::Json {
        return json_text(&json::adjusted(request, is_new, left, warnings));
    }
    let status = if is_new {
        "applied"
    } else {
        "already applied, nothing changed"
    };
    let left = quota(&request.target, &request.tenant, left, form);
    format!("adjustment {:?} {status}\n{left}", request.id)
}

/// A tenant's adjustments, newest first. Its `quota` tells which additions are money.
pub(in crate::ctl) fn adjustments(
    target: &str,
    tenant: &str,
    all: &[wire::Adjustment],
    quota: &Quota,
    form: Form,
) -> String {
    if form == Form::Json {
        return json_text(&json::adjustments(target, tenant, all));
    }
    if all.is_empty() {
        return format!("tenant {tenant} at {target} has no adjustments of the last 35 days\n");
    }
    let added = |name: &str, units: i64| match quota.limit(name) {
        Some(limit) => signed_amount(&limit.dimension, units.into()),
        None => format!("{units} units"),
    };
    let dollars = |micro_usd: u64| match micro_usd {
        0 => "-".to_owned(),
        _ => money::micro_usd(micro_usd),
    };
    let mut table = table(&[
        "TIME (UTC)",
        "ID",
        "BY",
        "ADD",
        "CHARGE",
        "REFUND",
        "LABELS",
    ]);
    for it in all {
        table.add_row([
            when::minute(it.at_unix_ms / 1_000),
            it.id.clone(),
            it.principal.clone(),
            units(it.add.iter().map(|(name, by)| (name, added(name, *by)))),
            dollars(it.charge),
            dollars(it.refund),
            units(&it.labels),
        ]);
    }
    lines(&table)
}

/// One line for each of the tenants that a `request` has found.
pub(in crate::ctl) fn tenants(
    request: &wire::ListTenantsRequest,
    all: &[ListedTenant],
    form: Form,
) -> String {
    if form == Form::Json {
        return json_text(&json::tenants(&request.target, all));
    }
    if all.is_empty() {
        let which = match request.prefix.as_str() {
            "" => String::new(),
            prefix => format!(" whose name begins with {prefix:?}"),
        };
        let what = if request.refused {
            "was refused since its shard's leader took over"
        } else {
            "has terms or accounts"
        };
        return format!("no tenant{which} at {} {what}\n", request.target);
    }
    let mut table = table(&["TENANT", "TIER", "LEFT", "LAST REFUSAL"]);
    for tenant in all {
        let Quota { terms, limits, .. } = &tenant.quota;
        let left = Vec::from_iter(limits.iter().map(|it| left(terms, it))).join(", ");
        table.add_row([
            tenant.name.clone(),
            tenant.quota.tier.clone().unwrap_or("-".into()),
            if left.is_empty() { "-".into() } else { left },
            tenant.last_refusal.as_ref().map_or("-".into(), refusal),
        ]);
    }
    lines(&table)
}

/// `credit: -$0.20` for credit, before running calls, and `plan: $41.50/$200.00` for other limits.
fn left(terms: &Terms, limit: &LimitLeft) -> String {
    let left = if balances::is_suspended(terms, limit) {
        "suspended".to_owned()
    } else if limit.is_restored {
        "closed by a restore".to_owned()
    } else if limit.is_credit {
        signed_amount(
            &limit.dimension,
            limit.balance() + i128::from(limit.reserved),
        )
    } else {
        let [left, cap] = [limit.remaining, limit.cap].map(|it| amount(&limit.dimension, it));
        format!("{left}/{cap}")
    };
    format!("{}: {left}", limit.name)
}

fn refusal(last: &wire::LastRefusal) -> String {
    let reason = word(last.reason().as_str_name(), "REJECT_REASON_");
    let why = match (last.limit.as_str(), last.spent) {
        ("", _) => reason,
        (limit, true) => format!("{limit} is spent"),
        (limit, false) => format!("{reason} in {limit}"),
    };
    let since = if last.admitted_since {
        ", admitted since"
    } else {
        ""
    };
    let (age, count) = (span(last.age_us), last.count);
    format!("{why}, {age} ago, {count} in all{since}")
}

/// The answer to the deletion of a tenant, which has `existed` if it had terms or accounts.
pub(in crate::ctl) fn tenant_deleted(
    target: &str,
    tenant: &str,
    existed: bool,
    form: Form,
) -> String {
    match form {
        Form::Json => json_text(&json::tenant_deleted(target, tenant, existed)),
        Form::Table if existed => format!(
            "tenant {tenant:?} deleted at {target}; the name can call again as a new tenant, so revoke its keys\n"
        ),
        Form::Table => format!(
            "tenant {tenant:?} has neither terms nor accounts at {target}, nothing changed\n"
        ),
    }
}

/// The answer to `reset`.
pub(in crate::ctl) fn limit_reset(target: &str, limit: &str, form: Form) -> String {
    match form {
        Form::Json => json_text(&json::limit_reset(target, limit)),
        Form::Table => format!("limit {limit:?} at {target} reset for all tenants\n"),
    }
}
