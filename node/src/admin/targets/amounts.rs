//! Checks that the amounts in a request are meant in the units of their limits.

use crate::error::malformed;
use std::collections::BTreeSet;
use weir_admission::lean::Tree as _;
use weir_admission::{DimensionName, LimitName, Policy};
use weir_proto::error::WireError;
use weir_proto::money;
use weir_proto::spelling::composed;

/// A number of units that a request names for a limit.
pub(super) struct Amount<'a> {
    /// The request's field.
    pub(super) field: &'static str,
    /// What the amount is, such as `cap`.
    pub(super) noun: &'static str,
    pub(super) limit: &'a LimitName,
    pub(super) units: i128,
}

/// True if two texts are spellings of one name.
pub(super) fn is_same_name(one: &str, other: &str) -> bool {
    composed(one) == composed(other)
}

/// At most one warning for each limit whose amounts were probably meant in dollars. Those of the limits in `budgets` were
/// given in dollars.
///
/// # Errors
/// `MALFORMED` if one of the `budgets` counts something else than money.
pub(super) fn check_amounts<'a>(
    policy: &Policy,
    amounts: impl Iterator<Item = Amount<'a>>,
    budgets: &[String],
) -> Result<Vec<String>, WireError> {
    let budgets = BTreeSet::of(budgets.iter().map(|it| composed(it)));
    let (mut warnings, mut warned_of) = (Vec::new(), BTreeSet::new());
    for amount in amounts {
        let (name, units) = (amount.limit, amount.units);
        // The rules refuse a limit that the policy lacks.
        let Some(limit) = policy.scoped_limits.iter().find(|it| it.name == *name) else {
            continue;
        };
        let dimension = &limit.dimension;
        let is_money = dimension.as_str() == DimensionName::MICRO_USD;
        let in_dollars = budgets.contains(&composed(name.as_str()));
        if in_dollars && !is_money {
            let rule = format!(
                "must have a whole number for {name:?}: that limit counts {dimension:?}, not dollars"
            );
            return Err(malformed(amount.field, rule));
        }
        let is_budget = is_money && (limit.is_credit() || policy.has_prices());
        let size = u64::try_from(units.unsigned_abs()).unwrap_or(u64::MAX);
        if is_budget && !in_dollars && money::is_below_a_cent(size) && warned_of.insert(name) {
            let (noun, sign) = (amount.noun, if units < 0 { "-" } else { "" });
            warnings.push(format!(
                "the {noun} of {units} in {name:?} is only {sign}{}, since a budget counts millionths of a dollar; for \
                 dollars, send \"{sign}${size}\" over HTTP, or {}",
                money::micro_usd(size),
                units * 1_000_000
            ));
        }
    }
    Ok(warnings)
}
