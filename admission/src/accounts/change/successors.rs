//! Copies the use of old limits into the quotas that succeed them.
//!
//! An account does not record which part of its use was for which value of `only`. So each successor counts all of it, and
//! a successor with several predecessors counts as much as the fullest of them. A sum would double every tenant's use when
//! a split is rolled back.

use super::claims::Unclaimed;
use crate::accounts::Accounts;
use crate::accounts::records::{
    AccountKey, AccountTerms, Mark, Scope, Shape, Tracked, Whose, shared_account,
};
use crate::accounts::table::{Account, Holder, Names};
use crate::lean::LeanSort as _;
use crate::limits::ACCOUNTS_COPIED_MAX;
use crate::policy::Inheritance;
use crate::types::time::Time;
use crate::{Policy, ScopedKind, ScopedLimit};
use std::collections::BTreeMap;

/// The counters that a limit goes on with, and when they had left the policy, if they had.
type Continued = (Option<Time>, Tracked);

/// A limit of the old policy whose use a new limit inherits.
pub(super) struct Predecessor {
    limit: u64,
    scope: u64,
    spent_until: Time,
}

/// The use of each tenant or label value that the limits of a new policy inherit as copies.
pub(super) struct Succession {
    /// For each of the new policy's `scoped_limits`, at the same index, the removed limits whose use it inherits.
    predecessors: Vec<Vec<Predecessor>>,
    used: UseByOwner,
}

/// By the id of each limit, what each of its accounts has.
pub(super) type UseByOwner = BTreeMap<u64, Vec<Inherited>>;

/// What one account of an old limit leaves to a successor.
pub(super) struct Inherited {
    /// The hash of its tenant or label value, which is its key without the part for the scope.
    pub(super) owner: AccountKey,
    names: Option<Names>,
    pub(super) used: u64,
    /// The top-ups of its window, which were paid for.
    pub(super) added: i64,
    /// See [`Kept::began_with`](crate::accounts::table::Kept::began_with).
    pub(super) began_with: u64,
    /// Its notices, which must not be sent again.
    marks: Vec<Mark>,
}

impl Inherited {
    fn of(now: Time, limit: &Tracked, owner: AccountKey, account: Option<&Account>) -> Inherited {
        let gauge = limit.balance(now, AccountTerms::with_cap(0), account).gauge;
        let kept = account.and_then(|it| it.kept(limit.id));
        Inherited {
            owner,
            names: account.and_then(Account::names).cloned(),
            used: limit.used(now, account),
            added: gauge.added,
            began_with: kept.map_or(0, |it| it.began_with()),
            marks: kept
                .map(|it| it.marks(limit, &gauge).to_vec())
                .unwrap_or_default(),
        }
    }
}

impl Predecessor {
    fn of(old: &Tracked) -> Predecessor {
        Predecessor {
            limit: old.id,
            scope: old.scope,
            spent_until: old.spent_until,
        }
    }
}

impl Accounts {
    /// For each of a new policy's `scoped_limits`, the limits in force whose use it takes.
    pub(super) fn predecessors(
        &self,
        inheritances: &[Option<Inheritance>],
    ) -> Vec<Vec<Predecessor>> {
        let each = inheritances.iter().map(|inheritance| {
            let taken = inheritance.iter().filter(|it| it.takes_use);
            let positions = taken.flat_map(|it| &it.predecessors);
            let old = positions.filter_map(|position| self.setup.limits.get(*position));
            let old = old.filter(|it| it.shape.kind != ScopedKind::Slots);
            old.map(Predecessor::of).collect()
        });
        each.collect()
    }

    /// The same under rules without inheritances: the removed limits with `each`, at most one from each old scope that counted
    /// some of the same calls. An unchanged limit has none. Call it before the scopes change.
    pub(super) fn leaving_predecessors(&self, policy: &Policy) -> Vec<Vec<Predecessor>> {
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

    /// In a policy change, reads each account's use of the `predecessors` of each new limit. `scopes` has each new limit's
    /// scope id, and the old limits are either `unclaimed` or `continued` by the new limit at that position. If anything has to
    /// be copied, it sorts all accounts, which is slow.
    pub(super) fn succession(
        &self,
        now: Time,
        mut predecessors: Vec<Vec<Predecessor>>,
        scopes: &[u64],
        (unclaimed, continued): (&Unclaimed, &[Option<Continued>]),
    ) -> Succession {
        for ((list, scope), own) in predecessors.iter_mut().zip(scopes).zip(continued) {
            // Credit that goes on keeps its balances exactly, whichever other limits leave.
            if own.as_ref().is_some_and(|(_, it)| it.shape.is_credit()) {
                list.clear();
            }
            let own = own.as_ref().map(|(_, it)| it.id);
            // Older rules carry the use within a scope over in another way.
            let copies_within = self.rules.inherits_from_predecessors();
            list.retain(|old| Some(old.limit) != own && (copies_within || old.scope != *scope));
        }
        let is_needed = |it: &&Tracked| predecessors.iter().flatten().any(|old| old.limit == it.id);
        let old = unclaimed.iter().chain(continued.iter().flatten());
        let used = self.use_by_owner(now, old.map(|(_, it)| it).filter(is_needed));
        Succession { predecessors, used }
    }

    /// The units that count in each account of these limits.
    pub(super) fn use_by_owner<'a>(
        &self,
        now: Time,
        limits: impl Iterator<Item = &'a Tracked>,
    ) -> UseByOwner {
        let (mut used, mut counted) = (UseByOwner::new(), BTreeMap::new());
        for limit in limits {
            if limit.is_shared {
                let account = self.table.get(shared_account(limit.scope));
                used.insert(limit.id, vec![Inherited::of(now, limit, 0, account)]);
            } else {
                counted.insert(limit.id, limit);
            }
        }
        if !counted.is_empty() {
            for (key, account, kept) in self.table.counters() {
                if let Some(limit) = counted.get(&kept.limit) {
                    let owner = key ^ shared_account(limit.scope);
                    let inherited = Inherited::of(now, limit, owner, Some(account));
                    used.entry(kept.limit).or_default().push(inherited);
                }
            }
        }
        used
    }

    /// Raises the use in each account of the new limit `policy.scoped_limits[position]` to that of the fullest removed
    /// limit from which it inherits. The missing units count as if they had started now. No account is created once the
    /// table has [`ACCOUNTS_COPIED_MAX`].
    pub(super) fn succeed(
        &mut self,
        now: Time,
        (tracked, limit): (&mut Tracked, &ScopedLimit),
        succession: &Succession,
        (policy, position): (&Policy, usize),
    ) {
        for old in succession.predecessors.get(position).into_iter().flatten() {
            if !limit.is_credit() {
                self.keep_closed(now, tracked, old.spent_until);
            }
            for inherited in succession.used.get(&old.limit).into_iter().flatten() {
                let key = inherited.owner ^ shared_account(tracked.scope);
                let account = self.table.get(key);
                if account.is_none()
                    && !tracked.is_shared
                    && self.table.len() >= ACCOUNTS_COPIED_MAX
                {
                    continue;
                }
                let mut holder = Holder::unnamed(key, limit.cap);
                if let Some(Names { tenant, value }) = &inherited.names {
                    let (digest, value) = (self.digest_of(tenant), value.as_ref());
                    let whose = Whose {
                        tenant,
                        digest,
                        value,
                    };
                    holder.terms.billing_day =
                        self.terms_of(policy, (tracked, limit), whose).billing_day;
                    holder.names = Some((tenant, value));
                }
                let lacking = inherited.used.saturating_sub(tracked.used(now, account));
                self.table
                    .assume(now, (&mut *tracked, holder), now, lacking);
                if limit.kind == ScopedKind::Fixed
                    && (inherited.added != 0 || !inherited.marks.is_empty())
                    && let Some((kept, gauge)) = self.table.open(now, tracked, holder)
                {
                    if gauge.added == 0 || inherited.added > gauge.added {
                        kept.add(&gauge, inherited.added.saturating_sub(gauge.added));
                    }
                    kept.marks_mut(&gauge).clone_from(&inherited.marks);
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
    related.lean_sort_by_key(|old| {
        let is_of_other_kind = old.shape.kind != shape.kind;
        (
            old.scope,
            old.shape.per.abs_diff(shape.per),
            is_of_other_kind,
        )
    });
    related.dedup_by_key(|old| old.scope);
    related.into_iter().map(Predecessor::of).collect()
}
