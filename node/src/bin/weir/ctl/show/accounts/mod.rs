//! Scoped limits and money.
//!
//! `quota` has the answers about one tenant, `ledger` what all have spent, and `scoped` the part of `target` about accounts.
//! Here is how they all write amounts: the dimension `micro_usd` is shown in dollars, with every decimal that it has.

mod ledger;
mod quota;
pub(super) mod scoped;

pub(in crate::ctl) use self::ledger::{ledger, ledger_csv, taken};
pub(in crate::ctl) use self::quota::{TenantTerms, quota, terms};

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
