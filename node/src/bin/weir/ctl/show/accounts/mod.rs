//! Scoped limits and money.
//!
//! `quota` has the answers about one tenant, `tenants` its adjustments and the list of all, `ledger` what all have spent, and
//! `scoped` the part of `target` about accounts. `balances` has the notes on credit and additions that they share.
//!
//! Here is how they all write amounts: the dimension `micro_usd` is shown in dollars, with every decimal that it has.

pub(super) mod balances;
mod ledger;
mod quota;
pub(super) mod scoped;
mod spend;
mod tenants;

pub(in crate::ctl) use self::ledger::{ledger, ledger_csv, taken};
pub(in crate::ctl) use self::quota::{quota, terms};
pub(in crate::ctl) use self::spend::{gateway_refusals, spend};
pub(in crate::ctl) use self::tenants::{
    adjusted, adjustments, limit_reset, tenant_deleted, tenants,
};

use weir_admission::DimensionName;
use weir_proto::money;

/// Units of a dimension.
pub(super) fn amount(dimension: &str, units: u64) -> String {
    if dimension == DimensionName::MICRO_USD {
        money::micro_usd(units)
    } else {
        units.to_string()
    }
}

/// Units of a dimension, with a minus sign if they are negative.
fn signed_amount(dimension: &str, units: i128) -> String {
    let sign = if units < 0 { "-" } else { "" };
    let size = u64::try_from(units.unsigned_abs()).unwrap_or(u64::MAX);
    format!("{sign}{}", amount(dimension, size))
}

/// Whose calls share an account: `each tenant, only model=a,b`.
fn scope(each: Option<&str>, only: Option<String>) -> String {
    let each = each.map(|each| format!("each {each}"));
    let parts = Vec::from_iter(each.into_iter().chain(only.map(|it| format!("only {it}"))));
    if parts.is_empty() {
        "all calls".into()
    } else {
        parts.join(", ")
    }
}
