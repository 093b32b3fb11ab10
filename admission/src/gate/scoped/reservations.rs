//! In which dimensions a call is charged more than its estimate, and how much.
//!
//! A dimension is reserved if a limit of the call in it says so: by `estimate = "reserve"` or `overdraft`, or because its provider counts
//! reservations. SDKs send a model's largest output as their maximum, so a hard budget must not reserve tokens too. Money is a
//! dimension of its own, which lets the provider's limits count an estimate meanwhile.
//!
//! A profile may be out of date. So a reservation that only a profile asks for is waived if the call would be rejected for it.

use super::Scoped;
use crate::accounts::AccountRoute;
use crate::estimate::Bounds;
use crate::gate::Planner;
use crate::queue::QueueKey;
use crate::types::units::at;
use crate::{DimensionName, Estimate, ProviderCounts, TenantName};
use std::cell::LazyCell;

impl Planner<'_> {
    /// The bounds by which a call is charged, whose caller has given those that are `stated`. Both are the reservation in a
    /// dimension that has one.
    pub(crate) fn reserve(
        &self,
        (queue, tenant): (QueueKey, &TenantName),
        scoped: &Scoped,
        stated: &Bounds,
    ) -> Bounds {
        let (policy, route) = (self.policy, &scoped.route);
        let mut bounds = *stated;
        if stated.lower == stated.upper {
            return bounds;
        }
        bounds.lower = self.meters.with_reservations(&stated.lower, &stated.upper);
        self.accounts.reserve(policy, route, &mut bounds);
        if !self.rules.tells_estimates_apart() {
            if policy.estimate == Estimate::Reserve {
                bounds.lower = stated.upper;
            }
            return bounds;
        }
        let forecast = LazyCell::new(|| self.forecast(queue, stated));
        for (index, dimension) in self.dimensions.iter() {
            let (least, most) = (at(&stated.lower, index), at(&stated.upper, index));
            let pair = bounds.lower.get_mut(index).zip(bounds.upper.get_mut(index));
            let Some((lower, upper)) = pair.filter(|_| least < most) else {
                continue;
            };
            if *lower > least && self.is_waived(route, tenant, (index, dimension), *lower) {
                *lower = least;
            }
            let Some(mut reserved) = self.reserve_max(route, (index, dimension)) else {
                continue;
            };
            if reserved < most {
                let estimate = match (forecast.get(dimension), &scoped.bill) {
                    (Some(expected), _) => expected.estimate,
                    (None, Some(bill)) => bill.expected(&forecast).micro_usd(),
                    (None, None) => 0,
                };
                reserved = reserved.max(estimate);
            }
            *lower = reserved.min(most).max(*lower);
            *upper = *lower;
        }
        bounds
    }

    /// The most that the limits of a route in one dimension want reserved; `None` if none has `estimate = "reserve"`.
    fn reserve_max(
        &self,
        route: &AccountRoute,
        (index, dimension): (usize, &DimensionName),
    ) -> Option<u64> {
        let policy = self.policy;
        let plain = policy.limits.iter().filter(|it| it.dimension == *dimension);
        let scoped = self.accounts.limits_in(policy, route, index);
        let has_cap = policy.estimate == Estimate::Reserve
            && (self.accounts).has_followed_limit(route, index, |has_cap, _| has_cap);
        let all = (plain.map(|it| (it.estimate, it.reserve_max)))
            .chain(scoped.map(|it| {
                (
                    it.overdraft.then_some(Estimate::Reserve).or(it.estimate),
                    it.reserve_max,
                )
            }))
            .chain(has_cap.then_some((None, None)));
        all.filter(|(estimate, _)| estimate.unwrap_or(policy.estimate) == Estimate::Reserve)
            .map(|(_, most)| most.unwrap_or(u64::MAX))
            .max()
    }

    /// True if this many units could never fit, and no limit of the policy counts reservations in their dimension.
    fn is_waived(
        &self,
        route: &AccountRoute,
        tenant: &TenantName,
        (index, dimension): (usize, &DimensionName),
        units: u64,
    ) -> bool {
        let policy = self.policy;
        let of_accounts =
            (self.accounts).largest_fitting(route.caller(policy, tenant), route, index);
        let reserves = |counts: ProviderCounts| counts == ProviderCounts::Reservation;
        let mut plain = policy.limits.iter().filter(|it| it.dimension == *dimension);
        let mut scoped = self.accounts.limits_in(policy, route, index);
        self.rules.waives_reservations()
            && units > self.meters.largest_fitting(index).min(of_accounts)
            && !plain.any(|it| reserves(it.provider_counts))
            && !scoped.any(|it| reserves(it.provider_counts))
            && !(self.accounts).has_followed_limit(route, index, |_, counts| reserves(counts))
    }
}
