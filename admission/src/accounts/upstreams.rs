//! The routes of calls that may go to several upstreams, and what those routes tell of each upstream.
//!
//! A stop is *an upstream's* if its account depends on the label `provider`. A routed call's other stops are the same wherever it
//! goes, and so are their queues, so that a move keeps its places there.

use super::records::{Scope, chain, shared_account};
use super::{AccountRoute, Accounts, Stop, Waiter};
use crate::estimate::{Bounds, Charge};
use crate::planted::Bug;
use crate::providers::{Circuit, Fullness, Party, ProviderAccountState, Sent};
use crate::queue::order::Sums;
use crate::types::pattern::matches_any;
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{
    DimensionName, LabelValue, Labels, Policy, PriorityName, ScopedKind, ScopedLimit, TenantName,
    UpstreamUse,
};

/// Routes.
impl Accounts {
    /// The value of [`AccountRoute::shared`] for a call to any upstream. A tenant thus has one queue key and one learned estimate
    /// for a model, and gets no second share by also naming an upstream in its label.
    pub(super) fn shared_by_model(&self, priority: &PriorityName, labels: &Labels) -> u128 {
        let scopes = self.setup.scopes.iter().filter(|it| {
            let is_for_some = it.each.is_none() && it.only.is_some() && !it.limits.is_empty();
            is_for_some
                && !it.depends_on_upstream()
                && it.selects(Some(priority), labels, self.rules) == Some(true)
        });
        let accounts = scopes.map(|it| shared_account(it.id));
        chain(accounts.fold(0, chain), self.providers.model_key(labels))
    }

    /// The *stem* of a routed call's routes, which has what all of them share, and no stops.
    pub(crate) fn stem(
        &self,
        tenant: &TenantName,
        priority: &PriorityName,
        labels: &Labels,
    ) -> AccountRoute {
        AccountRoute {
            labels: labels.clone(),
            digest: self.digest_of(tenant),
            stops: Vec::new(),
            shared: self.shared_by_model(priority, labels),
            routed: None,
        }
    }

    /// The route of a routed call whose `labels` name one upstream, at which it has the provider account `key`. `candidates` has
    /// a bit for each upstream of the policy that matches the call.
    pub(crate) fn route_via(
        &self,
        stem: &AccountRoute,
        names: (&TenantName, &PriorityName),
        (labels, key): (Labels, u128),
        candidates: u32,
    ) -> AccountRoute {
        let provider = (!Bug::RoutedCallNotCounted.is_planted()).then_some(key);
        let (mut stops, _) = self.stops(names, stem.digest, &labels, provider);
        // An upstream's queues are those of all calls that go there, routed or not.
        let (mut later, mut later_anywhere) = (0, 0);
        for stop in stops.iter_mut().rev() {
            later = chain(later, stop.account);
            stop.queue = later;
            if stop.is_providers() {
                later_anywhere = chain(chain(later_anywhere, stem.shared), candidates.into());
            } else if !self.is_upstreams(*stop) {
                later_anywhere = chain(later_anywhere, stop.account);
                stop.queue = later_anywhere;
            }
        }
        AccountRoute {
            labels,
            digest: stem.digest,
            stops,
            shared: stem.shared,
            routed: None,
        }
    }

    /// True if a call would have another account in place of this one at another upstream.
    pub(crate) fn is_upstreams(&self, stop: Stop) -> bool {
        let scope = self.setup.scopes.get(stop.scope);
        stop.is_providers() || scope.is_some_and(Scope::depends_on_upstream)
    }
}

/// What an upstream offers a call.
impl Accounts {
    /// The key of an upstream's provider account for the model in these labels.
    pub(crate) fn upstream_key(&self, upstream: &LabelValue, labels: &Labels) -> u128 {
        self.providers.upstream_key(upstream, labels)
    }

    /// Whether the provider account with this key takes the routed calls of this party.
    pub(crate) fn circuit(&self, now: Time, key: u128, party: Party) -> Circuit {
        let account = self.providers.get(key);
        account.map_or(Circuit::Closed, |it| it.circuit(now, party))
    }

    /// True if the provider account of calls with these labels is held, or down for some tenant.
    pub(crate) fn is_stalled(&self, now: Time, labels: &Labels) -> bool {
        let account = (self.providers.key_of(labels)).and_then(|key| self.providers.get(key));
        account.is_some_and(|it| it.is_stalled(now))
    }

    /// True if no call waits for room at the upstream of this route.
    pub(crate) fn is_queue_empty(&self, route: &AccountRoute) -> bool {
        let mut own = route.stops.iter().filter(|it| self.is_upstreams(**it));
        own.all(|stop| self.queues.blocked_at(*stop) == 0)
    }

    /// How full the upstream of a route would be with a call, and the call's dominant share there. Money and fixed windows are
    /// left out, since a budget says how much an upstream may serve, and not how fast.
    pub(crate) fn load(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        route: &AccountRoute,
    ) -> (Fullness, Share) {
        let (caller, units) = (waiter.caller, &waiter.charge.units);
        let (mut fullness, mut share) = (Fullness::default(), Share::LEAST);
        for stop in route.stops.iter().filter(|it| self.is_upstreams(**it)) {
            if let Some(account) = self.provider_at(*stop) {
                fullness = fullness.max(account.fullness(now, units));
                share = share.max(account.share(units));
            }
            for (_, tracked, limit) in self.enforced(caller.policy, *stop) {
                let is_money = limit.dimension.as_str() == DimensionName::MICRO_USD;
                if is_money || limit.kind == ScopedKind::Fixed {
                    continue;
                }
                let cap = self.terms((tracked, limit), caller).cap;
                let cost = at(units, tracked.index);
                let used = tracked.used(now, self.table.get(stop.account));
                fullness = fullness.max(Fullness::of(used.saturating_add(cost), cap));
                let time = tracked.cap_time_ns(cost, cap, waiter.holding);
                share = share.max(Share::from_nanos(time));
            }
        }
        (fullness, share)
    }

    /// How full the provider account with this key would be with these units.
    pub(crate) fn provider_fullness(&self, now: Time, key: u128, units: &Units) -> Fullness {
        let account = self.providers.get(key);
        account.map_or_else(Fullness::default, |it| it.fullness(now, units))
    }

    /// True if a scoped limit that depends on the upstream counts a dimension which these bounds leave open. It may then make
    /// the call's charge differ between upstreams.
    pub(crate) fn has_upstream_limit_within(&self, stated: &Bounds) -> bool {
        let scopes = self
            .setup
            .scopes
            .iter()
            .filter(|it| it.depends_on_upstream());
        let positions = scopes.flat_map(|it| &it.limits);
        let mut limits = positions.filter_map(|it| self.setup.limits.get(*it));
        limits.any(|it| at(&stated.lower, it.index) != at(&stated.upper, it.index))
    }

    /// How full the provider account `key` would be with a call that has the `stated` bounds, and this `charge` at the account
    /// `other`. `None` unless it is certain that the call would not wait for the account.
    pub(crate) fn fullness_with_room(
        &self,
        now: Time,
        policy: &Policy,
        (key, other): (u128, u128),
        (stated, charge): (&Bounds, &Charge),
    ) -> Option<Fullness> {
        let Some(account) = self.providers.get(key) else {
            return Some(Fullness::default());
        };
        if self.queues.has_any_of(key) || !account.charges_like(self.providers.get(other)?, stated)
        {
            return None;
        }
        let (start, _) = account.earliest(now, policy, charge, &Sums::default());
        (start.since(now) <= policy.horizon).then(|| account.fullness(now, &charge.units))
    }

    /// The named cap on tokens in a minute of the provider account with this key. `labels` makes those of a call to it, which
    /// are needed only if the account does not exist yet.
    pub(crate) fn named_tokens_cap(
        &self,
        key: u128,
        labels: impl FnOnce() -> Labels,
    ) -> Option<u64> {
        match self.providers.get(key) {
            Some(account) => account.named_tokens_cap(),
            None => (self.providers).ask(
                key,
                &labels(),
                self.rules,
                ProviderAccountState::named_tokens_cap,
            )?,
        }
    }

    /// The smallest cap of the limits of slots that select this upstream for all tenants together.
    pub(crate) fn slots_of(&self, policy: &Policy, upstream: &LabelValue) -> Option<u64> {
        let is_own =
            |it: &&Scope| (it.upstreams()).is_some_and(|it| matches_any(it, upstream.as_str()));
        let positions = self.setup.scopes.iter().filter(is_own);
        let positions = positions.flat_map(|it| &it.limits);
        let limits = positions.filter_map(|it| policy.scoped_limits.get(*it));
        let is_slots = |it: &&ScopedLimit| it.enforce && it.kind == ScopedKind::Slots;
        limits.filter(is_slots).map(|it| it.cap).min()
    }

    /// Each upstream of the policy, in its order.
    pub(crate) fn upstreams_view(&self, now: Time, policy: &Policy) -> Vec<UpstreamUse> {
        let blocked_on = |key| self.queues.blocked_on(key);
        let each = policy.upstreams.iter().map(|upstream| {
            let name = &upstream.name;
            // The queue of a limit for several upstreams belongs to none of them.
            let is_own = |it: &&Scope| it.upstreams().is_some_and(|it| it.iter().eq([name]));
            let scopes = self.setup.scopes.iter().filter(is_own);
            let blocked = scopes.map(|it| blocked_on(shared_account(it.id)));
            let of_accounts = self.providers.upstream_use(now, name, blocked_on);
            UpstreamUse {
                waiting: blocked.fold(of_accounts.waiting, u64::saturating_add),
                slots: self.slots_of(policy, name),
                ..of_accounts
            }
        });
        let mut upstreams = Vec::from_iter(each);
        let total = (upstreams.iter().map(|it| it.requests)).fold(0, u64::saturating_add);
        for upstream in &mut upstreams {
            let share = upstream.requests.saturating_mul(1_000).checked_div(total);
            upstream.share_permille = share.and_then(|it| it.try_into().ok()).unwrap_or(0);
        }
        upstreams
    }
}

/// Methods that change the circuit breakers.
impl Accounts {
    /// Records that a call on this route was granted as a probe, with this `start`.
    pub(crate) fn note_probe(&mut self, now: Time, route: &AccountRoute, start: Time) {
        let key = route.provider_stop().map(|stop| stop.account);
        if let Some(account) = key.and_then(|key| self.providers.get_mut(key)) {
            account.note_probe(now, Party::of(route.digest, &route.labels), start);
        }
    }

    /// Counts a call that could not connect, which this worker has reported. Its charge stays as it is.
    pub(crate) fn note_unreachable(&mut self, now: Time, sent: Sent<'_>, reporter: u64) {
        if let Some(key) = self.providers.note_unreachable(now, sent, reporter) {
            self.queues.account_changed(now, key);
        }
    }
}
