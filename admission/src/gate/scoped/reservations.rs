//! Waives a reservation for which a call would be rejected, although its provider may serve it.
//!
//! SDKs send a model's largest output as their maximum, which can exceed a whole limit. Two things reserve that bound without
//! proof that the provider counts it: a profile, which may be out of date, and `estimate = "reserve"`, which is meant for the
//! policy's own limits and prices. Such a call is charged an estimate in that dimension instead. Money is a dimension of
//! its own, and stays reserved.

use crate::accounts::AccountRoute;
use crate::estimate::Bounds;
use crate::gate::Target;
use crate::types::units::{Units, at};
use crate::{Estimate, ProviderCounts, TenantName};

impl Target {
    /// Takes the lower bound of a call back to the one that its caller has `stated`, in each dimension in which a
    /// reservation has raised it beyond what a limit can ever admit, and the policy does not need that.
    pub(crate) fn waive_reservations(
        &self,
        route: &AccountRoute,
        tenant: &TenantName,
        stated: &Units,
        bounds: &mut Bounds,
    ) {
        let policy = self.policies.settings();
        if policy.provider.is_none() || !self.rules.waives_reservations() {
            return;
        }
        let caller = route.caller(policy, tenant);
        for (index, dimension) in self.dimensions.iter() {
            let stated = at(stated, index);
            let Some(lower) = bounds.lower.get_mut(index).filter(|it| **it > stated) else {
                continue;
            };
            let of_accounts = self.accounts.largest_fitting(caller, route, index);
            if *lower <= self.meters.largest_fitting(index).min(of_accounts) {
                continue;
            }
            let reserves_all = policy.estimate == Estimate::Reserve;
            let is_needed_by = |has_cap: bool, counts: ProviderCounts| {
                counts == ProviderCounts::Reservation || (has_cap && reserves_all)
            };
            let mut plain = policy.limits.iter().filter(|it| it.dimension == *dimension);
            let is_needed = plain.any(|it| is_needed_by(true, it.provider_counts))
                || (self.accounts).has_limit(policy, route, index, is_needed_by);
            if !is_needed {
                *lower = stated;
            }
        }
    }

    /// True if a call with these bounds has had a reservation of `estimate = "reserve"` waived. Its bill is then still for
    /// the upper bounds, and it gets no prepaid grant, whose bill follows its charge.
    pub(in crate::gate) fn reserves_price_only(&self, bounds: &Bounds) -> bool {
        self.policies.settings().estimate == Estimate::Reserve && bounds.lower != bounds.upper
    }
}
