//! Bounds what a caller that is confined to one tenant can claim of the limits that all tenants share.
//!
//! Nobody can check what a caller says that a call has used, and what costs its tenant nothing could be claimed without end. So
//! its use beyond the grant reaches a shared limit only as far as one of the tenant's own limits *pays* for it:
//!
//! | the tenant has a limit on | which pays for |
//! |---|---|
//! | some units | those, and their plain price |
//! | money | money, and the units that have a price for the call, as far as the call is billed that price |
//!
//! All tokens are paid for by their kinds, and a kind by all tokens. Of the paid use beyond the grant, shared limits take the
//! proportion that fits the tenant's tightest limit. The tenant's own accounts and the ledger get all that is claimed.

use crate::estimate::Bounds;
use crate::gate::{Ask, CallEnd, Planner, Target};
use crate::grants::Grant;
use crate::ledger::Bill;
use crate::limits::UNITS_MAX;
use crate::meters::Dimensions;
use crate::types::time::Time;
use crate::types::units::{DimensionSet, Proportion, Units, at};
use crate::{
    Amounts, Booked, CallOutcome, DimensionName, Labels, PriorityName, Rejected, Response,
    TenantName, Verdict,
};

/// What a confined caller says that a call has used.
pub(in crate::gate) struct Claimed<'a> {
    pub(in crate::gate) names: (&'a TenantName, &'a PriorityName, &'a Labels),
    pub(in crate::gate) start: Time,
    pub(in crate::gate) bill: Option<(&'a Bill, Booked)>,
    /// What shared limits count for the call so far.
    pub(in crate::gate) shared: &'a Units,
    /// What the tenant's own limits count beyond that.
    pub(in crate::gate) withheld: &'a Units,
    /// The use that the call is now billed for.
    pub(in crate::gate) used: &'a Units,
}

impl Claimed<'_> {
    /// The claimed units of a dimension that a tenant with limits in the `limited` ones pays for; `None` if it would pay for
    /// none, whatever the call had used. Those that were `granted` need not be billed their whole price.
    fn paid(
        &self,
        dimensions: &Dimensions,
        limited: DimensionSet,
        (dimension, granted): (&DimensionName, u64),
    ) -> Option<u64> {
        let is_limited = |it: &DimensionName| {
            dimensions
                .index_of(it)
                .is_some_and(|it| limited.contains(it))
        };
        let used = |it: &DimensionName| dimensions.units_of(self.used, it);
        let by_limits = self.covered(dimensions, dimension, is_limited);
        let Some((bill, booked)) = self.bill else {
            return by_limits;
        };
        let by_prices = if dimension.as_str() == DimensionName::MICRO_USD {
            let of_limited = |it: &DimensionName| self.covered(dimensions, it, is_limited);
            let price = bill.price(|it| Some(of_limited(it).unwrap_or(0)));
            Some(price.micro_usd().min(used(dimension))).filter(|it| *it > 0)
        } else {
            let has_budget = dimensions.money().is_some_and(|it| limited.contains(it));
            let plain = bill.price(|it| Some(used(it)));
            let billed = Proportion::WHOLE.at_most(booked.pico_usd, plain.pico_usd);
            self.covered(dimensions, dimension, |it| has_budget && bill.has_price(it))
                .map(|units| billed.beyond(granted, units))
        };
        by_limits.max(by_prices)
    }

    /// The used units of a dimension that are also counted in one that `pays`; `None` if none of those can count them.
    fn covered(
        &self,
        dimensions: &Dimensions,
        dimension: &DimensionName,
        pays: impl Fn(&DimensionName) -> bool,
    ) -> Option<u64> {
        let own = dimensions.units_of(self.used, dimension);
        if pays(dimension) {
            return Some(own);
        }
        let is_total = |it: &DimensionName| it.as_str() == DimensionName::TOKENS;
        let overlapping = dimensions.iter().filter(|(_, it)| {
            dimension.counts_tokens() && it.counts_tokens() && is_total(it) != is_total(dimension)
        });
        let paying = overlapping.filter(|(_, it)| pays(it));
        let sum = (paying.map(|(index, _)| at(self.used, index))).reduce(u64::saturating_add);
        sum.map(|sum| sum.min(own))
    }
}

/// The most that shared limits count for a confined caller's call.
#[derive(Clone, Copy)]
pub(in crate::gate) struct Ceiling {
    most: Units,
    /// True if that is less than they have counted so far, in some dimension. They then keep no reservation either.
    pub(in crate::gate) refunds: bool,
}

impl Ceiling {
    /// The ceiling of a call for which shared limits take no more than they have.
    fn at(shared: &Units) -> Ceiling {
        Ceiling {
            most: *shared,
            refunds: false,
        }
    }

    /// What is left of some `units` under a `ceiling`, if there is one.
    #[inline]
    pub(in crate::gate) fn bound(ceiling: Option<Ceiling>, units: &Units) -> Units {
        ceiling.map_or(*units, |it| {
            std::array::from_fn(|index| at(units, index).min(at(&it.most, index)))
        })
    }

    /// An end by which the provider's account counts no more than this ceiling, whatever usage its response names.
    pub(in crate::gate) fn believed(
        self,
        dimensions: &Dimensions,
        grant: &Grant,
        end: &CallEnd<'_>,
    ) -> Believed {
        let bounded = |amounts: &Amounts| {
            let each = dimensions.iter().filter_map(|(index, dimension)| {
                let most = at(&self.most, index);
                // Where no number is named, the charge would stand.
                let refunded = (most < at(&grant.charge.units, index)).then_some(most);
                let units = amounts.get(dimension).or(refunded)?;
                Some((dimension.clone(), units.min(most)))
            });
            let mut each = Vec::from_iter(each);
            each.sort();
            Amounts::from_sorted(each)
        };
        let response = end.response.map(|it| Response {
            counted: bounded(&it.counted),
            // Either would make the account keep the charge.
            is_partial: it.is_partial && !self.refunds,
            verdict: if it.verdict == Verdict::Ok && self.refunds {
                Verdict::Failed
            } else {
                it.verdict
            },
            ..it.clone()
        });
        Believed {
            actual: bounded(end.actual),
            response,
        }
    }
}

/// The end of a call as its provider's account sees it.
pub(in crate::gate) struct Believed {
    actual: Amounts,
    response: Option<Response>,
}

impl Believed {
    pub(in crate::gate) fn end<'a>(&'a self, claimed: &CallEnd<'a>) -> CallEnd<'a> {
        CallEnd {
            actual: &self.actual,
            response: self.response.as_ref(),
            ..*claimed
        }
    }
}

impl Planner<'_> {
    /// The rejection of a confined caller's ask for more than half of a limit that other tenants use too. Any smaller share
    /// would reject honest prompts, and protect nobody from a caller that asks again.
    pub(in crate::gate) fn exceeds_half(
        &self,
        now: Time,
        ask: &Ask<'_>,
        cost: &Amounts,
    ) -> Option<Rejected> {
        if !self.fair_queue.has_other_than(ask.member.tenant) {
            return None;
        }
        let (policy, version) = (self.policy, self.version);
        let caller = (ask.scoped).map(|it| (it.route.caller(policy, ask.member.tenant), &it.route));
        let limited = caller.map(|(_, route)| self.accounts.limited_for_tenant(policy, route));
        // SDKs set a high maximum by themselves. Only in money does that stay reserved for as long as the call runs.
        let (stated, money) = (
            self.dimensions.indexed(cost),
            self.dimensions.billed().money,
        );
        let doubled: Units = std::array::from_fn(|index| {
            match at(
                if money.contains(index) {
                    &ask.bounds.lower
                } else {
                    &stated
                },
                index,
            ) {
                _ if limited.is_some_and(|it| it.contains(index)) => 0,
                units @ (0 | 1) => units,
                units => units.saturating_mul(2).min(UNITS_MAX),
            }
        });
        let bounds = Bounds {
            lower: doubled,
            upper: doubled,
        };
        let of_accounts = || self.accounts.exceeds_shared(now, caller?, &bounds, version);
        let mut rejected = self
            .meters
            .never_fits(&bounds, version)
            .or_else(of_accounts)?;
        if let Rejected::NeverFits { cap, cost, .. } = &mut rejected {
            (*cap, *cost) = (*cap / 2, *cost / 2);
        }
        Some(rejected)
    }
}

impl Target {
    /// The ceiling of a call with this `end`; `None` unless its caller is confined.
    pub(in crate::gate) fn ceiling(
        &self,
        now: Time,
        end: &CallEnd<'_>,
        claimed: &Claimed<'_>,
    ) -> Option<Ceiling> {
        if !end.billing.is_confined {
            return None;
        }
        let (policy, Claimed { shared, used, .. }) = (self.policies.settings(), claimed);
        // A correction could take back what an open booking has paid, after others have waited for it.
        if !policy.has_accounts() || end.open_cause().is_some() {
            return Some(Ceiling::at(shared));
        }
        let (tenant, priority, labels) = claimed.names;
        let route = self.accounts.route(tenant, priority, labels);
        let caller = (route.caller(policy, tenant), &route);
        let excess = std::array::from_fn(|it| at(used, it).saturating_sub(at(shared, it)));
        let part = (self.accounts).fitting_part(now, caller, claimed.withheld, &excess);
        let limited = self.accounts.paying_dimensions(now, caller, claimed.start);
        // A call that is said to have failed costs less than its grant, so asking for much and failing would be free.
        let has_failed = end.outcome != CallOutcome::Ok || end.billing.is_refused;
        let mut ceiling = Ceiling::at(shared);
        for (index, dimension) in self.dimensions.iter() {
            let counted = at(shared, index);
            let granted = if has_failed { 0 } else { counted };
            let paid = claimed.paid(&self.dimensions, limited, (dimension, granted));
            if let Some((paid, most)) = paid.zip(ceiling.most.get_mut(index)) {
                // One unit stays, so that a caller cannot repeat failed calls faster than the limit allows.
                *most = part.beyond(counted, paid).max(granted).max(counted.min(1));
                ceiling.refunds |= *most < counted;
            }
        }
        Some(ceiling)
    }

    /// The same for the release of a grant.
    #[inline]
    pub(in crate::gate) fn ceiling_of(
        &self,
        now: Time,
        grant: &Grant,
        end: &CallEnd<'_>,
    ) -> Option<Ceiling> {
        let shared = &grant.charge.units;
        let by_accounts = || {
            let (basis, labels) = (grant.basis()?, &grant.debits.as_ref()?.labels);
            let (queue, known) = (self.fair_queue.tenant(grant.queue)?, end.as_known());
            let bill = (grant.bill()).map(|it| (it, it.booked(&basis.forecast, &known)));
            let claimed = Claimed {
                names: (queue.tenant(), queue.priority(), labels),
                start: grant.start.at,
                bill,
                shared,
                withheld: &Units::default(),
                used: &self.own_use(Some(basis), &known, bill.map(|(_, booked)| booked))?,
            };
            self.ceiling(now, end, &claimed)
        };
        (end.billing.is_confined).then(|| by_accounts().unwrap_or(Ceiling::at(shared)))
    }
}
