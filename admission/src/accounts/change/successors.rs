//! Carries the use of a limit with `each` over to the new limits that count its calls under another `only`.
//!
//! A scope's accounts can continue in only one new scope, so a limit that is split, or joined with another, needs
//! copies of them. An account does not record which part of its use was for which value of `only`. So each successor
//! counts all of it, and a successor with several predecessors counts as much as the fullest of them. A sum would
//! double every tenant's use when a split is rolled back.
//!
//! A limit that stays in the policy has no successors: a small cap for one model that is added beside a tenant's quota
//! must not begin with the use of all models.

use crate::accounts::Accounts;
use crate::accounts::limit::{Shape, Tracked};
use crate::accounts::scope::{AccountKey, Scope, shared_account};
use crate::limits::ACCOUNTS_COPIED_MAX;
use crate::types::time::Time;
use crate::{Policy, ScopedLimit};
use std::collections::BTreeMap;

/// A limit for each tenant or label value that a policy change removes, and whose use a new limit inherits because it
/// counts some of the same calls.
pub(super) struct Predecessor {
    limit: u64,
    scope: u64,
    spent_until: Time,
}

/// The use of each tenant or label value that the limits of a new policy inherit from removed limits in other scopes.
pub(super) struct Succession {
    /// For each of the new policy's `scoped_limits`, at the same index, the removed limits whose use it inherits.
    predecessors: Vec<Vec<Predecessor>>,
    /// By the id of each removed limit, the units used in each of its accounts. An account is given by the hash of its
    /// tenant or label value, which is its key without the part for the scope.
    used: BTreeMap<u64, Vec<(AccountKey, u64)>>,
}

impl Accounts {
    /// For each of a new policy's `scoped_limits`, the removed limits with `each` whose use it inherits: at most one
    /// from each old scope that counted some of the same calls. An unchanged limit has none. Call it before the scopes
    /// change.
    pub(super) fn predecessors(&self, policy: &Policy) -> Vec<Vec<Predecessor>> {
        let scopes = self.setup.scopes.iter().filter(|it| it.each.is_some());
        let in_force = scopes.flat_map(|scope| {
            let limits = scope.limits.iter();
            limits.filter_map(move |position| Some((scope, self.setup.limits.get(*position)?)))
        });
        let mut leaving: Vec<(&Scope, &Tracked)> = in_force.collect();
        let mut are_new = Vec::new();
        for limit in &policy.scoped_limits {
            let shape = Shape::of(limit);
            let same = leaving
                .iter()
                .position(|(scope, old)| scope.is_that_of(limit) && old.shape.counts_like(&shape));
            are_new.push(same.map(|index| leaving.remove(index)).is_none());
        }
        let limits = policy.scoped_limits.iter().zip(are_new);
        limits
            .map(|(limit, is_new)| {
                if is_new {
                    nearest_of_each_scope(&leaving, limit)
                } else {
                    Vec::new()
                }
            })
            .collect()
    }

    /// In a policy change, reads each account's use of the `predecessors`, the removed limits from which each new limit
    /// inherits. `scopes` has each new limit's scope id; a predecessor in the same scope needs no copy and is dropped.
    /// Call it before the limits are replaced. If anything has to be copied, it sorts all accounts, which is slow.
    pub(super) fn succession(
        &self,
        now: Time,
        mut predecessors: Vec<Vec<Predecessor>>,
        scopes: &[u64],
    ) -> Succession {
        let mut used: BTreeMap<u64, Vec<(AccountKey, u64)>> = BTreeMap::new();
        for (list, scope) in predecessors.iter_mut().zip(scopes) {
            list.retain(|old| old.scope != *scope);
            used.extend(list.iter().map(|old| (old.limit, Vec::new())));
        }
        if !used.is_empty() {
            for (key, limit, counter) in self.table.counters() {
                if let Some(owners) = used.get_mut(&limit)
                    && let Some(old) = self.setup.limit(limit)
                {
                    let owner = key ^ shared_account(old.scope);
                    owners.push((owner, counter.used(&old.gauge(now, 0))));
                }
            }
        }
        Succession { predecessors, used }
    }

    /// Raises the use in each account of the new limit `policy.scoped_limits[position]` to that of the fullest removed
    /// limit from which it inherits. The missing units count as if they had started now. No account is created once the
    /// table has [`ACCOUNTS_COPIED_MAX`].
    pub(super) fn succeed(
        &mut self,
        now: Time,
        (tracked, cap): (&mut Tracked, u64),
        succession: &Succession,
        position: usize,
    ) {
        for old in succession.predecessors.get(position).into_iter().flatten() {
            self.keep_closed(now, tracked, old.spent_until);
            for (owner, used) in succession.used.get(&old.limit).into_iter().flatten() {
                let key = *owner ^ shared_account(tracked.scope);
                let account = self.table.get(key);
                if account.is_some() || self.table.len() < ACCOUNTS_COPIED_MAX {
                    let lacking = used.saturating_sub(tracked.used(now, account));
                    self.table
                        .assume(now, (&mut *tracked, cap), key, now, lacking);
                }
            }
        }
    }
}

/// Chooses the limits whose use a new `limit` inherits, among those that are `leaving` the policy. From each
/// overlapping scope it takes the limit in the same dimension with the nearest period, and in a tie one of the same
/// kind.
fn nearest_of_each_scope(leaving: &[(&Scope, &Tracked)], limit: &ScopedLimit) -> Vec<Predecessor> {
    let (new, shape) = (Scope::of(0, limit), Shape::of(limit));
    let mut related: Vec<&Tracked> = leaving
        .iter()
        .filter(|(scope, old)| scope.overlaps(&new) && old.shape.is_related_to(&shape))
        .map(|(_, old)| *old)
        .collect();
    related.sort_by_key(|old| {
        let is_of_other_kind = old.shape.kind != shape.kind;
        (
            old.scope,
            old.shape.per.abs_diff(shape.per),
            is_of_other_kind,
        )
    });
    related.dedup_by_key(|old| old.scope);
    let predecessors = related.into_iter().map(|old| Predecessor {
        limit: old.id,
        scope: old.scope,
        spent_until: old.spent_until,
    });
    predecessors.collect()
}
