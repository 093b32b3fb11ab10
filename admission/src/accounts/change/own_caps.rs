//! Passes the caps that operators have set for single tenants on to the limits of a new policy.
//!
//! A cap moves to the successors of its limit. One that none of them takes becomes *dormant*, and holds again when a limit
//! of the same name, dimension and period returns, as in a rollback.
//!
//! A successor of several limits has only the lowest of their caps. So a tenant's record also has what each limit had that
//! left in the last change, for the case that the next change brings it back.

use crate::accounts::Accounts;
use crate::accounts::records::{OwnCaps, PastCap, PastCaps};
use crate::limits::SCOPED_LIMITS_MAX;
use crate::policy::Inheritance;
use crate::{LimitName, Policy, ScopedLimit};

/// A limit of a new policy, with its predecessors.
pub(super) struct Heir<'a> {
    pub(super) limit: &'a ScopedLimit,
    pub(super) predecessors: Vec<&'a ScopedLimit>,
    /// The old limit with `each` that has its name, if any.
    namesake: Option<&'a ScopedLimit>,
}

impl<'a> Heir<'a> {
    pub(super) fn new(former: &'a Policy, limit: &'a ScopedLimit, of: &Inheritance) -> Heir<'a> {
        let old = (of.predecessors.iter()).filter_map(|at| former.scoped_limits.get(*at));
        let mut all = former.scoped_limits.iter();
        Heir {
            limit,
            predecessors: old.collect(),
            namesake: all.find(|it| it.name == limit.name && it.each.is_some()),
        }
    }

    /// Those of a tenant's own `caps` that pass to this limit, each with the name of its predecessor.
    fn passed(&self, caps: &OwnCaps) -> impl Iterator<Item = (&'a LimitName, u64)> {
        self.predecessors.iter().filter_map(|old| {
            let cap = *caps.get(&old.name)?;
            self.limit.takes_cap(old, cap).then_some((&old.name, cap))
        })
    }

    fn succeeds(&self, name: &LimitName) -> bool {
        self.predecessors.iter().any(|it| it.name == *name)
    }

    /// True if a dormant cap holds again in this limit. It may have the name of a predecessor, if the limit was renamed
    /// before its period changed.
    fn wakes(&self, dormant: &PastCap) -> bool {
        dormant.is_for(self.limit) || (self.succeeds(&dormant.limit) && dormant.fits(self.limit))
    }

    /// The cap that a tenant will have in this limit, which has these own `caps` and `past` ones so far.
    pub(super) fn cap(&self, caps: &OwnCaps, past: &PastCaps) -> Option<u64> {
        let is_its = |it: &&PastCap| it.is_for(self.limit);
        // A limit that stays as it is does not return, although an earlier cap of 0 would fit it in any period.
        if let Some(before) = past.before_change.iter().find(is_its)
            && !self.keeps_caps()
        {
            return before.cap;
        }
        let lowest = self.passed(caps).map(|(_, cap)| cap).min();
        // Older rules, and the deletion of a target, leave a cap under the name of a limit that has gone.
        let is_kept = |_: &&u64| (self.namesake).is_none_or(|it| is_its(&&PastCap::of(it, caps)));
        let by_name = || caps.get(&self.limit.name).filter(is_kept);
        lowest
            .or_else(|| past.dormant.iter().rfind(|it| self.wakes(it))?.cap)
            .or_else(|| by_name().copied())
    }

    /// True if it has only the predecessor of its own name, all of whose caps it takes.
    fn keeps_caps(&self) -> bool {
        matches!(self.predecessors[..], [old] if old.name == self.limit.name && self.limit.takes_cap(old, 1))
    }
}

impl Accounts {
    /// Moves each tenant's own caps from the limits of the `former` policy to their successors. Linear in the tenants that have
    /// terms, unless all limits with `each` keep their caps.
    pub(super) fn pass_own_caps(
        &mut self,
        (former, policy): (&Policy, &Policy),
        inheritances: &[Option<Inheritance>],
    ) {
        let limits = policy.scoped_limits.iter().zip(inheritances);
        let limits = limits.filter(|(limit, _)| limit.each.is_some());
        let heirs = limits.filter_map(|(limit, it)| Some(Heir::new(former, limit, it.as_ref()?)));
        let heirs = Vec::from_iter(heirs);
        let old = Vec::from_iter(former.scoped_limits.iter().filter(|it| it.each.is_some()));
        if old.len() == heirs.len() && heirs.iter().all(Heir::keeps_caps) {
            return;
        }
        let stays = |old: &ScopedLimit| {
            let mut new = heirs.iter().map(|it| it.limit);
            new.any(|it| it.name == old.name && it.may_succeed(old) && it.takes_cap(old, 1))
        };
        let leaving = Vec::from_iter(old.iter().filter(|it| !stays(it)));
        let successions = heirs
            .iter()
            .flat_map(|heir| heir.predecessors.iter().map(|old| (heir.limit, *old)));
        let successions = Vec::from_iter(successions);
        self.terms.change_each(|tenant| {
            tenant.value_caps.pass_on(&successions);
            let (caps, past) = (&mut tenant.terms.caps, &mut tenant.past);
            let new = heirs
                .iter()
                .filter_map(|it| Some((it.limit.name.clone(), it.cap(caps, past)?)));
            let new = OwnCaps::from_iter(new);
            let passed = heirs.iter().flat_map(|heir| heir.passed(caps));
            let passed = Vec::from_iter(passed.map(|(from, _)| from));
            let left = leaving.iter().filter(|_| !caps.is_empty());
            past.before_change = left.map(|it| PastCap::of(it, caps)).collect();
            let is_dormant =
                |it: &&&ScopedLimit| caps.contains_key(&it.name) && !passed.contains(&&it.name);
            let dormant = &mut past.dormant;
            let has_gone = |name: &LimitName| heirs.iter().all(|it| it.limit.name != *name);
            for cap in dormant.iter_mut().filter(|it| has_gone(&it.limit)) {
                if let Some(heir) = heirs.iter().find(|it| it.succeeds(&cap.limit)) {
                    cap.limit = heir.limit.name.clone();
                }
            }
            dormant.extend(
                old.iter()
                    .filter(is_dormant)
                    .map(|it| PastCap::of(it, caps)),
            );
            dormant.retain(|it| !heirs.iter().any(|heir| heir.wakes(it)));
            dormant.drain(..dormant.len().saturating_sub(SCOPED_LIMITS_MAX));
            let named = old.iter().copied().chain(heirs.iter().map(|it| it.limit));
            named.for_each(|it| _ = caps.remove(&it.name));
            caps.extend(new);
        });
    }
}
