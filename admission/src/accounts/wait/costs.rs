//! What the limits on a call's route say about its cost: what is reserved, how large it may be, and what its tenant pays for.

use crate::accounts::records::Tracked;
use crate::accounts::{AccountRoute, Accounts, Caller};
use crate::estimate::Bounds;
use crate::limits::UNITS_MAX;
use crate::types::time::Time;
use crate::types::units::{DimensionSet, Proportion, Units, at};
use crate::{Policy, ProviderCounts, Rejected, ScopedKind, ScopedLimit};

impl Accounts {
    /// The enforced limits in all accounts of a route.
    fn enforced_on<'a>(
        &'a self,
        policy: &'a Policy,
        route: &'a AccountRoute,
    ) -> impl Iterator<Item = (&'a Tracked, &'a ScopedLimit)> {
        let limits = route
            .stops
            .iter()
            .flat_map(|stop| self.enforced(policy, *stop));
        limits.map(|(_, tracked, limit)| (tracked, limit))
    }

    /// Raises a call's lower cost bound to its upper bound in each dimension in which an enforced limit on its `route`
    /// counts the most that a call may use (its reservation), and not what it really uses.
    pub(crate) fn reserve(&self, policy: &Policy, route: &AccountRoute, bounds: &mut Bounds) {
        self.ask_provider(route, |account| account.reserve(bounds));
        for (tracked, limit) in self.enforced_on(policy, route) {
            if limit.provider_counts == ProviderCounts::Reservation
                && let Some(lower) = bounds.lower.get_mut(tracked.index)
            {
                *lower = at(&bounds.upper, tracked.index);
            }
        }
    }

    /// The enforced scoped limits on the `route` whose dimension has this `index`.
    pub(crate) fn limits_in<'a>(
        &'a self,
        policy: &'a Policy,
        route: &'a AccountRoute,
        index: usize,
    ) -> impl Iterator<Item = &'a ScopedLimit> {
        let limits = self.enforced_on(policy, route);
        limits.filter_map(move |(tracked, limit)| (tracked.index == index).then_some(limit))
    }

    /// True if a followed limit on the `route`, in the dimension at `index`, passes a `test` of what the policy says of it:
    /// whether it has a cap, and what the provider counts.
    pub(crate) fn has_followed_limit(
        &self,
        route: &AccountRoute,
        index: usize,
        test: impl Fn(bool, ProviderCounts) -> bool,
    ) -> bool {
        self.ask_provider(route, |it| it.has_limit(index, &test)) == Some(true)
    }

    /// The largest cost that every enforced limit in the accounts of `route` can ever admit, in the dimension at
    /// `index` in the arrays of costs. It is at most [`UNITS_MAX`], which is also the result if no limit counts that
    /// dimension.
    pub(crate) fn largest_fitting(
        &self,
        caller: Caller<'_>,
        route: &AccountRoute,
        index: usize,
    ) -> u64 {
        let limits = self
            .in_accounts(caller, route)
            .filter(|it| it.0.index == index);
        limits
            .map(|(tracked, _, terms, account)| tracked.largest_fitting(terms, account))
            .chain(self.ask_provider(route, |account| account.largest_fitting(index)))
            .fold(UNITS_MAX, u64::min)
    }

    /// The present cap of the provider account of `route` in the dimension at `index`; `None` without such an account.
    pub(crate) fn provider_cap(&self, route: &AccountRoute, index: usize) -> Option<u64> {
        self.ask_provider(route, |account| account.present_cap(index))
    }

    /// The proportion of these `units` that fits into the tightest of a tenant's own limits on its route, other than slots.
    /// Those have already `counted` some of them.
    pub(crate) fn fitting_part(
        &self,
        now: Time,
        (caller, route): (Caller<'_>, &AccountRoute),
        counted: &Units,
        units: &Units,
    ) -> Proportion {
        let limits = self.in_accounts(caller, route);
        let own = limits.filter(|(_, it, ..)| it.each.is_some() && it.kind != ScopedKind::Slots);
        own.fold(Proportion::WHOLE, |part, (tracked, _, terms, account)| {
            let others = (tracked.used(now, account)).saturating_sub(at(counted, tracked.index));
            let left = tracked.capacity(now, terms, account).saturating_sub(others);
            part.at_most(left, at(units, tracked.index))
        })
    }

    /// The dimensions in which a limit of the tenant itself bounds the size of a call.
    pub(crate) fn limited_for_tenant(&self, policy: &Policy, route: &AccountRoute) -> DimensionSet {
        let mut dimensions = DimensionSet::default();
        for (tracked, limit) in self.enforced_on(policy, route) {
            if !tracked.is_shared && limit.member_label().is_none() && !limit.overdraft {
                dimensions.insert(tracked.index);
            }
        }
        dimensions
    }

    /// The rejection of a call whose lower bound exceeds a limit on its `route` that all tenants share.
    pub(crate) fn exceeds_shared(
        &self,
        now: Time,
        (caller, route): (Caller<'_>, &AccountRoute),
        bounds: &Bounds,
        policy_version: u64,
    ) -> Option<Rejected> {
        let mut shared = self.in_accounts(caller, route).filter(|it| it.0.is_shared);
        let too_large = shared.find_map(|(tracked, limit, terms, account)| {
            let (cap, cost) = (
                tracked.capacity(now, terms, account),
                at(&bounds.lower, tracked.index),
            );
            (cost > cap).then(|| Rejected::NeverFits {
                limit: limit.name.clone(),
                cap,
                cost,
                policy_version,
            })
        });
        too_large
            .or_else(|| self.ask_provider(route, |it| it.never_fits(bounds, policy_version))?)
    }

    /// The dimensions in which a call with this `start` uses up a limit of its tenant, whatever members the caller invents.
    pub(crate) fn paying_dimensions(
        &self,
        now: Time,
        (caller, route): (Caller<'_>, &AccountRoute),
        start: Time,
    ) -> DimensionSet {
        let mut dimensions = DimensionSet::default();
        for (tracked, limit, terms, _) in self.in_accounts(caller, route) {
            let counts = match limit.kind {
                ScopedKind::Fixed => tracked.still_counts(now, start, terms.billing_day),
                // A caller chooses the age of a call, and a rate would soon forget an old one.
                ScopedKind::Sliding | ScopedKind::Bucket => {
                    now.since(start) <= tracked.shape.per / 2
                }
                ScopedKind::Slots => false,
            };
            if counts && limit.each.is_some() && limit.member_label().is_none() {
                dimensions.insert(tracked.index);
            }
        }
        dimensions
    }
}
