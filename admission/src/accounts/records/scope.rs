//! Which calls a limit counts together, and the keys of their accounts.

use crate::encoding::codec::canonical;
use crate::types::pattern::{have_common_match, matches_any};
use crate::{Extent, LabelName, LabelValue, Labels, PriorityName, Rules, ScopedLimit};
use std::collections::BTreeSet;

/// Identifies an account, which holds the use of one scope's limits by one tenant, by one label value within a tenant, or
/// by all tenants together. A provider's account has such a key too.
/// It is made of hashes under a secret key, so callers cannot choose names that collide.
pub(crate) type AccountKey = u128;

/// An odd multiplier with evenly mixed bits, which spreads small ids over the whole range of account keys.
const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// The multiplier that undoes [`SPREAD`]. Each step of Newton's method doubles the number of bits that are right.
const GATHER: u128 = {
    let mut inverse = SPREAD;
    while SPREAD.wrapping_mul(inverse) != 1 {
        inverse = inverse.wrapping_mul(2u128.wrapping_sub(SPREAD.wrapping_mul(inverse)));
    }
    inverse
};

/// Which calls some limits count together. `only` selects the calls, and `each` divides them into one account for each
/// tenant or label value. Limits with equal settings have the same scope.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    /// The scope's id, which is part of the keys of its accounts. It survives a policy change that adds or removes some
    /// values of the `only` filter, so the accounts keep their use.
    pub(crate) id: u64,
    /// What the scope keeps separate accounts for: each tenant if this is `tenant`, and otherwise each value of this
    /// label within each tenant. `None` for one account that all tenants share.
    pub(crate) each: Option<LabelName>,
    /// A label, and the values of which a call must have one to be counted. The label `priority` stands for the call's
    /// priority. `None` if all calls are counted.
    pub(crate) only: Option<(LabelName, BTreeSet<LabelValue>)>,
    /// The indexes, in the policy's `scoped_limits`, of the limits that have this scope.
    pub(crate) limits: Vec<usize>,
}

canonical!(Scope {
    id,
    each,
    only,
    limits
});

impl Scope {
    /// Creates a scope with the `each` and `only` of a limit. Its list of limits is still empty.
    pub(crate) fn of(id: u64, limit: &ScopedLimit) -> Scope {
        let only = limit
            .selector()
            .map(|(label, values)| (label.clone(), values.clone()));
        Scope {
            id,
            each: limit.each.clone(),
            only,
            limits: Vec::new(),
        }
    }

    /// True if the limit belongs to this scope: it selects the same calls (`only`) and divides them into accounts in
    /// the same way (`each`).
    pub(crate) fn is_that_of(&self, limit: &ScopedLimit) -> bool {
        self.each == limit.each
            && self.only.as_ref().map(|(label, values)| (label, values)) == limit.selector()
    }

    /// True if both scopes divide calls into accounts in the same way (`each`), and their `only` filters overlap: one
    /// has no filter, or both name the same label and have a value in common. Filters on different labels do not
    /// overlap.
    pub(crate) fn overlaps(&self, other: &Scope) -> bool {
        self.each == other.each
            && match (&self.only, &other.only) {
                (Some((label, values)), Some((other, others))) => {
                    label == other && !values.is_disjoint(others)
                }
                (None, _) | (_, None) => true,
            }
    }

    /// Like [`Scope::overlaps`], but the filters may also have a value in common through a date or a pattern.
    pub(crate) fn shares_calls(&self, other: &Scope, rules: Rules) -> bool {
        let mut filters = self.only.iter().zip(&other.only);
        self.overlaps(other)
            || (rules.matches_patterns()
                && self.each == other.each
                && filters
                    .any(|(one, other)| one.0 == other.0 && have_common_match(&one.1, &other.1)))
    }

    /// How many calls share one of the scope's accounts: 0 for one label value, 1 for one tenant, 2 for all that `only`
    /// selects, 3 for all calls. A call waits for narrow accounts first, before it takes a place in one that others
    /// need.
    pub(crate) fn breadth(&self) -> u8 {
        match (&self.each, &self.only) {
            (Some(_), _) if self.label().is_some() => 0,
            (Some(_), _) => 1,
            (None, Some(_)) => 2,
            (None, None) => 3,
        }
    }

    /// True if the scope has separate accounts for tenants or label values (`each`), or counts only some calls
    /// (`only`). False if it has one account for all calls.
    pub(crate) fn is_narrow(&self) -> bool {
        self.each.is_some() || self.only.is_some()
    }

    /// The label for each of whose values the scope has an account. `None` if it has one account for each tenant, or a
    /// single one for all.
    pub(crate) fn label(&self) -> Option<&LabelName> {
        self.each
            .as_ref()
            .filter(|each| each.as_str() != LabelName::TENANT)
    }

    pub(crate) fn extent(&self) -> Extent {
        Extent {
            each: self.each.clone(),
            only: self.only.as_ref().map(|(label, _)| label.clone()),
            ..Extent::default()
        }
    }

    /// Whether the scope counts a call with this priority and these labels; always true if it has no `only` filter.
    /// `None` if the filter needs a label or a priority that is not given.
    pub(crate) fn selects(
        &self,
        priority: Option<&PriorityName>,
        labels: &Labels,
        rules: Rules,
    ) -> Option<bool> {
        let Some((label, values)) = &self.only else {
            return Some(true);
        };
        if label.as_str() == LabelName::PRIORITY {
            return Some(values.contains(priority?.as_str()));
        }
        let value = labels.get(label)?;
        Some(if rules.matches_patterns() {
            matches_any(values, value.as_str())
        } else {
            values.contains(value)
        })
    }

    pub(crate) fn depends_on_upstream(&self) -> bool {
        let mut labels = self.each.iter().chain(self.only.iter().map(|it| &it.0));
        labels.any(|it| it.as_str() == LabelName::PROVIDER)
    }

    /// The values of the label `provider` whose calls the scope counts for all tenants together, if it is such a scope.
    pub(crate) fn upstreams(&self) -> Option<&BTreeSet<LabelValue>> {
        let (label, values) = self.only.as_ref().filter(|_| self.each.is_none())?;
        (label.as_str() == LabelName::PROVIDER).then_some(values)
    }
}

/// The key of the single account that all tenants share in the scope with the id `scope`. In a scope with separate
/// accounts, each key is this value XOR the hash of the account's owner.
pub(crate) fn shared_account(scope: u64) -> AccountKey {
    u128::from(scope).wrapping_add(1).wrapping_mul(SPREAD)
}

/// True if this is the [`shared_account`] of some scope, even of one that is gone. Any other key is a keyed hash, which passes
/// with a chance of 2^-64.
pub(crate) fn is_shared_account(key: AccountKey) -> bool {
    u64::try_from(key.wrapping_mul(GATHER)).is_ok()
}

/// Adds `account` to `others`, the hash of a list of accounts, and returns the new hash. The hash of the empty list is
/// 0.
pub(crate) fn chain(others: u128, account: AccountKey) -> u128 {
    (others ^ account).wrapping_mul(SPREAD).rotate_left(61)
}
