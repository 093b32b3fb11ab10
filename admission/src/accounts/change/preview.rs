//! Tells an operator what a new policy would do to the tenants' quotas, before it is put.

use super::claims::claim_all;
use super::own_caps::Heir;
use super::successors::Inherited;
use crate::accounts::Accounts;
use crate::accounts::records::{AccountKey, Setup, Tracked};
use crate::lean::Tree as _;
use crate::policy::Inheritance;
use crate::types::time::Time;
use crate::{LabelName, LimitName, Policy, QuotaChange, ScopedKind, TenantName};
use std::collections::{BTreeMap, BTreeSet};

impl Accounts {
    /// See [`State::quota_changes`](crate::State::quota_changes).
    pub(crate) fn quota_changes(
        &self,
        now: Time,
        (former, policy): (&Policy, &Policy),
    ) -> Vec<QuotaChange> {
        let inheritances = policy.inheritances(former, self.rules);
        let revived = self.revived(now, (former, policy), &inheritances);
        let limits = policy.scoped_limits.iter().zip(inheritances).zip(revived);
        let changes = limits.filter_map(|((limit, inheritance), revived)| {
            let inheritance = inheritance?;
            let heir = Heir::new(former, limit, &inheritance);
            let is_same = matches!(heir.predecessors[..], [old] if old.name == limit.name && limit.renames(old));
            if is_same && inheritance.takes_use {
                return None;
            }
            let takes_use = inheritance.takes_use && limit.kind != ScopedKind::Slots;
            let taken = inheritance.predecessors.iter().filter(|_| takes_use);
            let taken = taken.filter_map(|at| self.setup.limits.get(*at));
            let used = self.use_by_owner(now, taken.chain(revived.filter(|_| takes_use)));
            let caps = self.caps_by_owner(policy, &heir);
            let is_full = |it: &&Inherited| {
                let cap = caps.get(&it.owner).copied().unwrap_or(limit.cap);
                let cap = cap.max(if limit.is_credit() { it.began_with } else { 0 });
                let added = if limit.kind == ScopedKind::Fixed { it.added } else { 0 };
                it.used > 0 && it.used >= cap.saturating_add_signed(added)
            };
            let full = used.values().flatten().filter(is_full);
            let full = BTreeSet::of(full.map(|it| it.owner));
            Some(QuotaChange {
                limit: limit.name.clone(),
                predecessors: heir.predecessors.iter().map(|it| it.name.clone()).collect(),
                takes_use: inheritance.takes_use && (revived.is_some() || !heir.predecessors.is_empty()),
                used_up: full.len() as u64,
                caps_lost: self.caps_lost(&heir),
            })
        });
        changes.collect()
    }

    /// For each of a new policy's `scoped_limits`, the limit that an earlier change has removed and whose counters it would
    /// continue, if any.
    fn revived(
        &self,
        now: Time,
        (former, policy): (&Policy, &Policy),
        inheritances: &[Option<Inheritance>],
    ) -> Vec<Option<&Tracked>> {
        let continued = self
            .continued(now, (former, policy), inheritances)
            .into_iter();
        let each = continued.map(|it| it.and_then(|(until, limit)| until.map(|_| limit)));
        each.collect()
    }

    /// The limits of credit in the `former` policy whose accounts no limit of the new one would go on with.
    pub(crate) fn lost_credit(
        &self,
        now: Time,
        (former, policy): (&Policy, &Policy),
    ) -> Vec<LimitName> {
        if !former.scoped_limits.iter().any(|it| it.is_credit()) {
            return Vec::new();
        }
        let inheritances = policy.inheritances(former, self.rules);
        let continued = self.continued(now, (former, policy), &inheritances);
        let is_kept = |id| continued.iter().flatten().any(|(_, it)| it.id == id);
        let limits = self.setup.limits.iter().zip(&former.scoped_limits);
        let lost = limits.filter(|(tracked, limit)| limit.is_credit() && !is_kept(tracked.id));
        lost.map(|(_, limit)| limit.name.clone()).collect()
    }

    /// For each of a new policy's `scoped_limits`, the limit whose counters it would continue, with the time until which that
    /// is kept if an earlier change has removed it.
    fn continued(
        &self,
        now: Time,
        (former, policy): (&Policy, &Policy),
        inheritances: &[Option<Inheritance>],
    ) -> Vec<Option<(Option<Time>, &Tracked)>> {
        let mut setup = Setup {
            scopes: self.setup.scopes.clone(),
            next_id: self.setup.next_id,
            ..Setup::default()
        };
        let retired = self.setup.retired.iter().filter(|(until, _)| *until > now);
        let in_force = self.setup.limits.iter().map(|it| (None, it));
        let mut old = Vec::from_iter(in_force.chain(retired.map(|(until, it)| (Some(*until), it))));
        claim_all(
            &mut old,
            (former, policy),
            &setup.put_scopes(policy),
            inheritances,
        )
    }

    /// The tenants that will have another cap than the limit's own, by their digests. The account of a label's value does not
    /// tell its tenant, so such a limit has none.
    fn caps_by_owner(&self, policy: &Policy, heir: &Heir<'_>) -> BTreeMap<AccountKey, u64> {
        let (limit, mut caps) = (heir.limit, BTreeMap::new());
        if limit.each.as_ref().map(LabelName::as_str) != Some(LabelName::TENANT) {
            return caps;
        }
        for (tier, cap) in &limit.tier_caps {
            let tenants = policy.tiers.get(tier).into_iter().flatten();
            caps.extend(tenants.map(|tenant| (self.digest_of(tenant), *cap)));
        }
        let tiered = self.terms.records.sorted().filter_map(|(digest, it)| {
            let tier = (it.terms.tier.as_ref()).filter(|it| policy.tiers.contains_key(*it))?;
            Some((digest, *limit.tier_caps.get(tier).unwrap_or(&limit.cap)))
        });
        caps.extend(tiered);
        let named = limit.caps.iter().filter_map(|(tenant, cap)| {
            Some((
                self.digest_of(&TenantName::new(tenant.as_str()).ok()?),
                *cap,
            ))
        });
        caps.extend(named);
        let own = self.terms.records.sorted();
        caps.extend(
            own.filter_map(|(digest, it)| Some((digest, heir.cap(&it.terms.caps, &it.past)?))),
        );
        caps
    }

    /// The number of tenants that have their own cap in a predecessor, and will have none of those caps in its heir.
    fn caps_lost(&self, heir: &Heir<'_>) -> u64 {
        let mut lost = 0u64;
        self.terms.records.visit_each(|tenant| {
            let caps = &tenant.terms.caps;
            let old = || heir.predecessors.iter().filter_map(|it| caps.get(&it.name));
            let new = heir.cap(caps, &tenant.past);
            let is_lost = old().next().is_some() && old().all(|cap| Some(*cap) != new);
            lost = lost.saturating_add(is_lost.into());
        });
        lost
    }
}
