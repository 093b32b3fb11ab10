//! What each quota of a new policy inherits from the old one. The rules and the plan of a change both ask this.
//!
//! A [quota](ScopedLimit::is_quota) has as its *predecessors* the first of these that there are:
//!
//! 1. the old limit that its `inherits` names, or else the one of its own name;
//! 2. the limits that leave and count exactly as it does, so that it has only renamed them;
//! 3. the limits that leave without any successor so far, and count some of the same calls.
//!
//! A predecessor always has the same dimension and the same `each`. If a policy [only renames](Policy::only_renames) limits, each
//! succeeds just the one in its place, also where several count alike.

use crate::lean::Tree as _;
use crate::types::pattern::have_common_match;
use crate::{LimitName, Policy, Rules, ScopedKind, ScopedLimit};
use std::collections::BTreeSet;

/// What one scoped limit of a new policy takes from the old one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Inheritance {
    /// The positions of its predecessors among the old `scoped_limits`.
    pub(crate) predecessors: Vec<usize>,
    /// False if it begins empty. Otherwise each account begins with the use of its fullest predecessor.
    pub(crate) takes_use: bool,
}

impl Policy {
    /// What each of its scoped limits inherits from the `old` policy; `None` for those that are no quotas.
    pub(crate) fn inheritances(&self, old: &Policy, rules: Rules) -> Vec<Option<Inheritance>> {
        let mut inheritances = self.inheritances_by_keys(old);
        if rules.keeps_turns_through_renaming() && self.only_renames(old) {
            for (at, inheritance) in inheritances.iter_mut().enumerate() {
                (inheritance.iter_mut()).for_each(|it| it.predecessors = vec![at]);
            }
        }
        inheritances
    }

    /// The inheritances that follow from the keys of the limits, whatever their order.
    fn inheritances_by_keys(&self, old: &Policy) -> Vec<Option<Inheritance>> {
        let (old, new) = (&old.scoped_limits, &self.scoped_limits);
        let named = new
            .iter()
            .map(|it| Vec::from_iter(it.named_predecessor(old)));
        let mut found = Vec::from_iter(named);
        for succeeds in [ScopedLimit::renames, ScopedLimit::overlaps] {
            let taken = BTreeSet::of(found.iter().flatten().copied());
            let is_open = |(limit, found): &(&ScopedLimit, &mut Vec<usize>)| {
                limit.is_quota() && found.is_empty()
            };
            for (limit, found) in new.iter().zip(&mut found).filter(is_open) {
                let leaving = old.iter().enumerate().filter(|(at, _)| !taken.contains(at));
                let related =
                    leaving.filter(|(_, it)| limit.may_succeed(it) && succeeds(limit, it));
                found.extend(related.map(|(at, _)| at));
            }
        }
        let inheritances = new.iter().zip(found).map(|(limit, predecessors)| {
            // The key stays in a file after the change for which it was written.
            let has_begun =
                |it: &ScopedLimit| it.begins_empty && it.name == limit.name && limit.renames(it);
            limit.is_quota().then(|| Inheritance {
                takes_use: !limit.begins_empty || old.iter().any(has_begun),
                predecessors,
            })
        });
        inheritances.collect()
    }

    /// True if it differs from the `old` policy only in the names of its limits, each of which succeeds the one in its place.
    pub(crate) fn only_renames(&self, old: &Policy) -> bool {
        let mut named_as_before = self.clone();
        for (limit, old) in named_as_before.limits.iter_mut().zip(&old.limits) {
            limit.name.clone_from(&old.name);
        }
        for (limit, old) in named_as_before
            .scoped_limits
            .iter_mut()
            .zip(&old.scoped_limits)
        {
            limit.name.clone_from(&old.name);
            limit.inherits.clone_from(&old.inherits);
        }
        let succeeds_itself = |(at, it): (usize, Option<Inheritance>)| {
            it.is_none_or(|it| it.takes_use && it.predecessors.contains(&at))
        };
        named_as_before == *old
            && self
                .inheritances_by_keys(old)
                .into_iter()
                .enumerate()
                .all(succeeds_itself)
    }
}

impl ScopedLimit {
    fn named_predecessor(&self, old: &[ScopedLimit]) -> Option<usize> {
        let find =
            |name: &LimitName| (old.iter()).position(|it| it.name == *name && self.may_succeed(it));
        let own = find(&self.name);
        // The key stays in a file after the change for which it was written.
        let has_inherited =
            (own.and_then(|at| old.get(at))).is_some_and(|it| it.inherits == self.inherits);
        let named = self.inherits.as_ref().filter(|_| !has_inherited);
        named.and_then(find).or(own)
    }

    /// True if both count the same dimension for the same accounts.
    pub(crate) fn may_succeed(&self, old: &ScopedLimit) -> bool {
        self.dimension == old.dimension
            && self.each == old.each
            && (self.kind == ScopedKind::Slots) == (old.kind == ScopedKind::Slots)
    }

    /// True if both count the same calls in the same windows.
    pub(crate) fn renames(&self, old: &ScopedLimit) -> bool {
        self.may_succeed(old)
            && self.only == old.only
            && (self.kind, self.per, self.calendar) == (old.kind, old.per, old.calendar)
            && (&self.zone, self.starts) == (&old.zone, old.starts)
            && self.follows_billing_day == old.follows_billing_day
    }

    /// True if both count some of the same calls, as far as their `only` tells. Filters on different labels tell nothing.
    fn overlaps(&self, old: &ScopedLimit) -> bool {
        let (Some((label, names)), Some((other, others))) = (self.selector(), old.selector())
        else {
            return true;
        };
        label == other && have_common_match(names, others)
    }

    /// True if a tenant's own `cap` in a predecessor holds in this limit too. An amount for a month means something else for
    /// a day, but a suspension does not.
    pub(crate) fn takes_cap(&self, predecessor: &ScopedLimit, cap: u64) -> bool {
        cap == 0 || self.nominal_period() == predecessor.nominal_period()
    }
}
