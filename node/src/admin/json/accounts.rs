//! Quotas, terms, ledgers, and what a target has of them.
//!
//! A sum of money is a string of US dollars with every decimal that it has (`_usd`), since doubles would round it. Units of
//! the dimension `micro_usd` are numbers like those of any other.

use crate::admin::targets::summary::{
    booked_pico_usd, net_pico_usd, reversed_pico_usd, signed_usd,
};
use serde_json::{Value, json};
use weir_client::{Ledger, LimitLeft, Quota, Terms};
use weir_proto::{money, v1 as wire};

/// A tenant's quota as JSON.
pub fn quota(target: &str, tenant: &str, quota: &Quota) -> Value {
    json!({
        "target": target,
        "tenant": tenant,
        "tier": quota.tier,
        "terms": own_terms(&quota.terms),
        "policy_version": quota.policy_version,
        "limits": limits_left(&quota.limits),
    })
}

/// What is left in each of some accounts. Only credit has a `balance`, which is negative in debt.
pub(super) fn limits_left(limits: &[LimitLeft]) -> Value {
    Value::from_iter(limits.iter().map(|limit| {
        let resets_in = limit.resets_in.map(|it| it.as_micros());
        let balance = i64::try_from(limit.balance()).ok();
        let held = limit.held.map(|it| {
            let returns_in_us = u64::try_from(it.returns_in.as_micros()).ok();
            json!({"units": it.units, "returns_in_us": returns_in_us, "partial": it.is_partial})
        });
        json!({
            "name": limit.name,
            "dimension": limit.dimension,
            "kind": limit.kind,
            "each": limit.each,
            "value": limit.value,
            "only": limit.only,
            "enforce": limit.enforce,
            "cap": limit.cap,
            "used": limit.used,
            "remaining": limit.remaining,
            "resets_in_us": resets_in.and_then(|us| u64::try_from(us).ok()),
            "added": limit.added,
            "credit": limit.is_credit,
            "balance": balance.filter(|_| limit.is_credit),
            "restored": limit.is_restored,
            "reserved": limit.reserved,
            "held": held,
        })
    }))
}

/// A tenant after a command that may have changed it.
#[derive(Clone, Copy, Debug)]
pub struct TenantTerms<'a> {
    /// The target's name.
    pub target: &'a str,
    /// The tenant's name.
    pub tenant: &'a str,
    /// What is set for the tenant outside the policy.
    pub terms: &'a Terms,
    /// True if the policy no longer has the tier in its terms.
    pub is_tier_gone: bool,
    /// The limits that can count its calls.
    pub limits: &'a [LimitLeft],
    /// The limits whose use the command has reset; `*` stands for all.
    pub reset: &'a [String],
    /// True if that reset was for all its members.
    pub all_values: bool,
    /// The caps that are set for single members.
    pub value_caps: &'a [wire::ValueCap],
    /// The accounts of its members, if they were asked for.
    pub members: Option<&'a [LimitLeft]>,
}

/// A tenant's terms, with what it and its members have left.
pub fn terms(shown: &TenantTerms<'_>) -> Value {
    let value_caps = shown.value_caps.iter();
    let value_caps =
        value_caps.map(|it| json!({ "limit": it.limit, "value": it.value, "cap": it.cap }));
    json!({
        "target": shown.target,
        "tenant": shown.tenant,
        "terms": own_terms(shown.terms),
        "tier_is_gone": shown.is_tier_gone,
        "reset": shown.reset,
        "all_values": shown.all_values,
        "value_caps": Value::from_iter(value_caps),
        "limits": limits_left(shown.limits),
        "members": shown.members.map(limits_left),
    })
}

pub(super) fn own_terms(terms: &Terms) -> Value {
    json!({ "tier": terms.tier, "caps": terms.caps, "billing_day": terms.billing_day })
}

/// The rows of a ledger. The overflow row has no tenant.
pub fn ledger(ledger: &Ledger) -> Value {
    let rows = ledger.rows().iter().map(|row| {
        json!({
            "tenant": row.tenant,
            "value": row.value,
            "label": row.label,
            "calls": row.calls,
            "settled_usd": usd(row.settled_pico_usd),
            "estimated_usd": usd(row.estimated_pico_usd),
            "total_usd": signed_usd(row.net_pico_usd()),
            "refund_usd": usd(row.refund_pico_usd),
        })
    });
    json!({
        "target": ledger.target(),
        "takes": ledger.takes(),
        "total_usd": signed_usd(net_pico_usd(ledger.rows())),
        "rows": rows.collect::<Vec<_>>(),
    })
}

/// The scoped limits, accounts and ledger of a target.
pub(super) fn accounts(all: &wire::Accounts) -> Value {
    let limits = all.limits.iter().map(|limit| {
        let tenants = limit.would_hold_tenants.iter();
        let tenants = tenants.map(|it| json!({ "tenant": it.tenant, "calls": it.calls }));
        json!({
            "name": limit.name,
            "cap": limit.cap,
            "used": limit.used,
            "resets_in_us": limit.resets_in_us,
            "held_for_us": limit.held_for_us,
            "held": limit.held,
            "would_hold": limit.would_hold,
            "would_hold_tenants": tenants.collect::<Vec<_>>(),
        })
    });
    json!({
        "accounts": all.accounts,
        "blocked": all.blocked,
        "tenants_with_terms": all.tenants_with_terms,
        "shed": all.shed,
        "ledger_rows": all.ledger_rows,
        "ledger_overflow_calls": all.ledger_overflow_calls,
        "booked_usd": usd(booked_pico_usd(all)),
        "reversed_usd": usd(reversed_pico_usd(all)),
        "open_bookings": all.open_bookings,
        "adjustments": all.adjustments,
        "limits": limits.collect::<Vec<_>>(),
    })
}

pub(super) fn usd(pico_usd: u128) -> String {
    money::decimal(pico_usd, money::PICO)
}
