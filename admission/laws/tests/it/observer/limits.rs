//! Follows each limit through the changes of the policy, with what operators set, add and reset in its accounts.

use super::{Caller, Moment, Observer};
use crate::units::{MINUTE, MONEY, index_of, stands_for};
use std::collections::BTreeMap;
use weir_admission::{
    AdjustTenant, Clearing, Kind, LabelName, LabelValue, Labels, Limit, LimitName, Micros, Policy,
    ScopedKind, ScopedLimit, TenantName, Transfer, UpdateTenant, WalkTenant,
};

/// The tenant and the member that an account is for, as far as its limit tells them apart.
pub(super) type Holder = (Option<TenantName>, Option<LabelValue>);

/// A limit of the policy in force. A plain one has the form of a scoped one for all calls.
pub(crate) struct Watched {
    pub(crate) keys: ScopedLimit,
    /// When the limit came, unless the first policy had it. The observer does not know what it has inherited.
    pub(super) added_at: Option<Moment>,
    /// The time before which it may count more than the observer sees.
    pub(super) unknown_until: Micros,
    /// The highest cap that it has ever named, if its caps have changed.
    pub(super) highest_former_cap: u64,
    /// Operators' caps for tenants, and for their members.
    pub(super) own_caps: BTreeMap<Holder, u64>,
    pub(super) events: Vec<(Moment, Concerns, Change)>,
}

/// The accounts of a limit that an event concerns.
pub(super) enum Concerns {
    All,
    Tenant(TenantName),
    Account(Holder),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Reset,
    /// The account was deleted with all its additions.
    Deleted,
    Added(i64),
    /// A charge, or if it is negative a refund.
    Transferred(i64),
    /// Its credit was used while the policy gave it this cap.
    ChargedUnder(u64),
    BillingDay,
}

fn as_scoped(limit: &Limit) -> ScopedLimit {
    ScopedLimit {
        kind: match limit.kind {
            Kind::Sliding => ScopedKind::Sliding,
            Kind::Bucket => ScopedKind::Bucket,
        },
        per: Some(limit.per),
        burst: limit.burst,
        enforced_by: limit.enforced_by,
        provider_counts: limit.provider_counts,
        estimate: limit.estimate,
        reserve_max: limit.reserve_max,
        ..ScopedLimit::new(limit.name.clone(), limit.dimension.clone(), limit.cap)
    }
}

/// True if two limits differ in nothing but their caps and the ends of their names.
fn is_same(old: &ScopedLimit, new: &ScopedLimit) -> bool {
    let like_new = ScopedLimit {
        name: new.name.clone(),
        cap: new.cap,
        inherits: new.inherits.clone(),
        begins_empty: new.begins_empty,
        ..old.clone()
    };
    let follows_it = new.inherits.as_ref().is_none_or(|it| *it == old.name) && !new.begins_empty;
    let is_unchanged = (&old.name, &old.inherits) == (&new.name, &new.inherits);
    old.name.as_str()[..2] == new.name.as_str()[..2]
        && like_new == *new
        && (follows_it || is_unchanged)
}

impl Watched {
    pub(crate) fn index(&self) -> usize {
        index_of(&self.keys.dimension)
    }

    /// True if the limit counts a call. A call without a priority is an operator's charge.
    fn selects(&self, priority: Option<&str>, labels: &Labels) -> bool {
        self.keys.only.iter().all(|(label, names)| {
            let value = match label.as_str() {
                LabelName::PRIORITY => priority,
                _ => labels.get(label).map(LabelValue::as_str),
            };
            value.is_some_and(|value| names.iter().any(|name| stands_for(name, value)))
        })
    }

    pub(crate) fn counts(&self, caller: &Caller) -> bool {
        self.selects(Some(caller.priority.as_str()), &caller.labels)
    }

    /// True if the limit counts an `other` call in the account of this `caller`.
    pub(crate) fn counts_with(&self, caller: &Caller, other: &Caller) -> bool {
        let member = |it: &'_ Caller| {
            (self.keys.member_label()).and_then(|label| it.labels.get(label).cloned())
        };
        (self.keys.each.is_none()
            || (caller.tenant == other.tenant && member(caller) == member(other)))
            && self.counts(other)
    }

    pub(super) fn holder(&self, tenant: &TenantName, labels: &Labels) -> Holder {
        let member = self.keys.member_label().and_then(|it| labels.get(it));
        let tenant = self.keys.each.as_ref().map(|_| tenant.clone());
        (tenant, member.cloned())
    }

    /// A bucket refills at its old rate for a while after its cap has changed, and a pacer keeps its old pace.
    fn note_new_cap(&mut self, now: Moment) {
        let caps = self.keys.caps.values().chain(self.keys.tier_caps.values());
        self.highest_former_cap =
            caps.fold(self.highest_former_cap.max(self.keys.cap), |a, b| a.max(*b));
        if self.keys.kind == ScopedKind::Bucket || self.is_paced() {
            self.forget_for(now, 4 * self.keys.per.unwrap());
        }
    }

    fn forget_for(&mut self, now: Moment, time: Micros) {
        self.unknown_until = self.unknown_until.max(now.time + time);
    }

    /// True if the limit spreads starts over its period, and counts them for a margin more.
    pub(crate) fn is_paced(&self) -> bool {
        self.keys.each.is_none()
            && matches!(self.keys.kind, ScopedKind::Sliding | ScopedKind::Bucket)
    }
}

impl Observer {
    pub(super) fn put(&mut self, policy: &Policy) {
        let (now, is_first) = (self.now, self.policy.priorities.is_empty());
        let mut old = std::mem::take(&mut self.limits);
        let plain = policy.limits.iter().map(as_scoped);
        for keys in plain.chain(policy.scoped_limits.iter().cloned()) {
            let same = old.iter().position(|it| is_same(&it.keys, &keys));
            let mut limit = same.map(|at| old.swap_remove(at)).unwrap_or_else(|| {
                // What it inherits may be as much as overdraws a bucket for four periods.
                let lasts = keys.nominal_period().map_or(0, |per| 4 * per + MINUTE);
                Watched {
                    keys: keys.clone(),
                    added_at: (!is_first).then_some(now),
                    unknown_until: if is_first { 0 } else { now.time + lasts },
                    highest_former_cap: 0,
                    own_caps: BTreeMap::new(),
                    events: Vec::new(),
                }
            });
            if !is_first {
                limit.note_new_cap(now);
            }
            limit.keys = keys;
            self.limits.push(limit);
        }
        (self.policy, self.last_put) = (policy.clone(), now.time);
    }

    /// A branch may use a part of each cap for as long as its loan and its time alone last.
    pub(super) fn note_loan(&mut self) {
        (self.limits.iter_mut()).for_each(|it| it.forget_for(self.now, 3 * MINUTE));
    }

    pub(super) fn note_charged(&mut self, caller: &Caller) {
        for at in 0..self.limits.len() {
            if self.limits[at].counts(caller) {
                self.note_cap_in_use(at, &caller.tenant, &caller.labels);
            }
        }
    }

    fn note_cap_in_use(&mut self, at: usize, tenant: &TenantName, labels: &Labels) {
        let limit = &self.limits[at];
        let holder = limit.holder(tenant, labels);
        if limit.keys.is_credit() && limit.own_caps.is_empty() {
            let change = Change::ChargedUnder(self.cap_by_policy(limit, &holder));
            (self.limits[at].events).push((self.now, Concerns::Account(holder), change));
        }
    }

    pub(super) fn update(&mut self, update: &UpdateTenant) {
        let (now, tenant) = (self.now, &update.tenant);
        match &update.tier {
            Some(Some(tier)) => _ = self.tiers.insert(tenant.clone(), tier.clone()),
            Some(None) => _ = self.tiers.remove(tenant),
            None => {}
        }
        self.has_own_caps |= !update.caps.is_empty() || !update.value_caps.is_empty();
        for limit in self.limits.iter_mut().filter(|it| it.keys.each.is_some()) {
            limit.note_new_cap(now);
            let name = limit.keys.name.clone();
            let of_tenant = update.caps.get(&name).map(|cap| (None, cap));
            let of_members = update.value_caps.iter().filter(|((of, _), _)| *of == name);
            let of_members = of_members.map(|((_, member), cap)| (Some(member.clone()), cap));
            for (member, cap) in of_members.chain(of_tenant) {
                let holder = (Some(tenant.clone()), member);
                limit.own_caps.remove(&holder);
                limit.own_caps.extend(cap.map(|cap| (holder, cap)));
            }
            if update.reset.contains(&name) || (update.reset_all && limit.keys.is_resettable()) {
                let account = Concerns::Account(limit.holder(tenant, &update.labels));
                limit.events.push((now, account, Change::Reset));
            }
            if update.billing_day.is_some() && limit.keys.follows_billing_day {
                (limit.events).push((now, Concerns::Tenant(tenant.clone()), Change::BillingDay));
            }
        }
    }

    pub(super) fn adjust(&mut self, adjust: &AdjustTenant) {
        let transferred = adjust.transfer.map(|it| match it {
            Transfer::Charge(units) => Change::Transferred(units as i64),
            Transfer::Refund(units) => Change::Transferred(-(units as i64)),
        });
        for at in 0..self.limits.len() {
            let limit = &self.limits[at];
            let is_budget = limit.keys.kind == ScopedKind::Fixed
                && limit.index() == MONEY
                && limit.selects(None, &adjust.labels);
            let added = adjust
                .add
                .get(&limit.keys.name)
                .map(|it| Change::Added(*it));
            let holder = limit.holder(&adjust.tenant, &adjust.labels);
            for change in added.into_iter().chain(transferred.filter(|_| is_budget)) {
                self.note_cap_in_use(at, &adjust.tenant, &adjust.labels);
                let account = Concerns::Account(holder.clone());
                self.limits[at].events.push((self.now, account, change));
            }
        }
    }

    pub(super) fn walk(&mut self, walk: &WalkTenant) {
        let (now, tenant) = (self.now, &walk.tenant);
        for limit in self.limits.iter_mut().filter(|it| it.keys.each.is_some()) {
            let change = match &walk.clearing {
                Some(Clearing::Reset { .. }) if limit.keys.is_resettable() => Change::Reset,
                Some(Clearing::Delete { .. }) => {
                    limit.note_new_cap(now);
                    (limit.own_caps).retain(|(of, _), _| of.as_ref() != Some(tenant));
                    Change::Deleted
                }
                _ => continue,
            };
            (limit.events).push((now, Concerns::Tenant(tenant.clone()), change));
        }
        if let Some(Clearing::Delete { .. }) = walk.clearing {
            self.tiers.remove(tenant);
        }
    }

    pub(super) fn reset_limit(&mut self, name: &LimitName) {
        let limit = self.limits.iter_mut().find(|it| it.keys.name == *name);
        (limit.unwrap().events).push((self.now, Concerns::All, Change::Reset));
    }
}
