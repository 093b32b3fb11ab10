//! What the totals in a step mean for the charge, the bill and the estimates.

use super::step::total_of;
use crate::estimate::{Sums, Tab};
use crate::gate::Target;
use crate::grants::{ByName, Grant, Money, Step};
use crate::lean::IntoTree as _;
use crate::ledger::Bill;
use crate::limits::DIMENSIONS_MAX;
use crate::meters::Dimensions;
use crate::planted::Bug;
use crate::types::units::{Known, Units, at, part_of};
use crate::{Amounts, Booked, DimensionName, Policy, PrepaidBill, PrepaidCalls, PrepaidUse, Rules};

/// Converts amounts into a map from dimension to units.
pub(super) fn by_name(amounts: &Amounts) -> ByName {
    amounts
        .iter()
        .map(|(name, units)| (name.clone(), units))
        .into_tree()
}

/// The units that a grant was charged, in the dimensions that the policy or the grant's bill has.
pub(super) fn granted_by_name(dimensions: &Dimensions, grant: &Grant) -> ByName {
    let mut granted = by_name(&dimensions.amounts(&grant.charge.units));
    let priced = grant.bill().into_iter().flat_map(Bill::charged);
    granted.extend(priced.map(|(name, units)| (name.clone(), units)));
    granted
}

/// A step of a grant, by dimension.
pub(super) struct Totals<'a> {
    rules: Rules,
    policy: &'a Policy,
    dimensions: &'a Dimensions,
    grant: &'a Grant,
    told: &'a PrepaidUse,
    /// The use of the ended calls plus the charge of the others, in all dimensions of the grant.
    actual: ByName,
    running: ByName,
    granted: ByName,
    calls: PrepaidCalls,
}

impl<'a> Totals<'a> {
    pub(super) fn new(
        target: &'a Target,
        grant: &'a Grant,
        told: &'a PrepaidUse,
        actual: ByName,
    ) -> Totals<'a> {
        let served = told
            .ended
            .saturating_sub(told.throttled)
            .saturating_sub(told.failed);
        let calls = PrepaidCalls {
            started: told.started,
            ended: told.ended,
            throttled: told.throttled,
            failed: told.failed,
            reported: match told.reported {
                // Every call has a cost, so these are no sums of any.
                _ if told.cost.is_zero() => 0,
                0 => served,
                reported => reported,
            },
        };
        let mut totals = Totals {
            rules: target.rules,
            policy: target.policies.settings(),
            dimensions: &target.dimensions,
            grant,
            told,
            actual,
            running: by_name(&told.running),
            granted: granted_by_name(&target.dimensions, grant),
            calls,
        };
        totals.fill_up();
        if Bug::RunningCallsRefunded.is_planted() {
            totals.running.clear();
        }
        totals
    }

    /// Where a step says nothing of some calls, they keep their part of the charge, as a single call keeps its estimate.
    fn fill_up(&mut self) {
        let (told, calls) = (self.told, self.calls);
        for (dimension, &granted) in &self.granted {
            let (mut known, mut others) = (0u64, calls.ended);
            for (sums, among) in [
                (&told.used, calls.reported),
                (&told.refused, calls.throttled),
            ] {
                if let Some(units) = sums.get(dimension).filter(|_| among > 0) {
                    (known, others) = (known.saturating_add(units), others.saturating_sub(among));
                }
            }
            let ended = known.saturating_add(self.granted_to(others, granted));
            let running = self.granted_to(calls.started.saturating_sub(calls.ended), granted);
            self.actual.entry(dimension.clone()).or_insert(ended);
            self.running.entry(dimension.clone()).or_insert(running);
        }
    }

    /// The record of the grant after this step, and what its estimates can learn.
    pub(super) fn after(&self, old: &Step) -> (Step, [Option<Sums>; DIMENSIONS_MAX]) {
        let (told, calls) = (self.told, self.calls.zip(old.calls, u32::max));
        let used = self.known(|it| told.used.get(it));
        let lower = self.units(|it| told.cost.get(it));
        let upper = self.units(|it| told.cost_max.get(it).or(told.cost.get(it)));
        let (mut above, mut sums) = (old.above, [None; DIMENSIONS_MAX]);
        for (index, (above, sums)) in above.iter_mut().zip(&mut sums).enumerate() {
            let used = used.get(index).copied().flatten();
            let Some(used) = used.filter(|_| self.calls.reported > 0) else {
                continue;
            };
            let (lower, signed) = (at(&lower, index), |it| {
                i64::try_from(it).unwrap_or(i64::MAX)
            });
            let before = std::mem::replace(above, used.saturating_sub(lower));
            *sums = Some(Sums {
                calls: self.calls.reported.into(),
                above: signed(used).saturating_sub(signed(lower)),
                span: at(&upper, index).saturating_sub(lower),
                new_calls: calls.reported.saturating_sub(old.calls.reported).into(),
                new_above: above.saturating_sub(before),
            });
        }
        let mut tab = self.tab();
        let unsummed = |index: usize| {
            let summed = used
                .get(index)
                .copied()
                .flatten()
                .filter(|_| self.calls.reported > 0);
            summed.map(|summed| tab.used(index).saturating_sub(summed))
        };
        let late = std::array::from_fn(|index| {
            let rest = unsummed(index).unwrap_or(tab.used(index));
            self.late(index, at(&above, index), rest)
                .min(tab.used(index))
                .max(at(&old.tab.late, index))
        });
        let reserved = std::array::from_fn(|index| {
            self.reserved(index, &tab, at(&upper, index), unsummed(index).unwrap_or(0))
        });
        (tab.late, tab.reserved) = (late, reserved);
        self.leave_out_uncounted(&mut sums, &old.tab, &tab);
        let money = self.money(old.money);
        // A budget counts what the ledger has, which no later step takes back.
        if let Some(own) = tab.own.as_mut().filter(|_| self.grant.bill().is_some()) {
            *own = self
                .dimensions
                .with_money(own, total_of(money.booked).micro_usd());
        }
        let mut units = self.actual.clone();
        for (dimension, running) in &self.running {
            let sum = units.entry(dimension.clone()).or_default();
            *sum = sum.saturating_add(*running);
        }
        let running = told.started.saturating_sub(told.ended);
        (
            Step {
                number: told.step,
                calls,
                running,
                units,
                tab,
                above,
                money,
                estimated_calls: self.estimated_calls().max(old.estimated_calls),
            },
            sums,
        )
    }

    /// Lets estimates learn the provider's lower count wherever they do from a single call.
    fn leave_out_uncounted(&self, sums: &mut [Option<Sums>], old: &Tab, new: &Tab) {
        for (index, dimension) in self.dimensions.iter() {
            let uncounted =
                |tab: &Tab| at(&tab.ended, index).saturating_sub(at(&tab.counted, index));
            if let Some(Some(sums)) = sums.get_mut(index)
                && !self.grant.learns_full_use(self.policy, dimension)
            {
                let more = uncounted(new).saturating_sub(uncounted(old));
                sums.above = sums.above.saturating_sub_unsigned(uncounted(new));
                sums.new_above = sums.new_above.saturating_sub(more);
            }
        }
    }

    /// The price of a use, in which a missing dimension is 0.
    fn price(&self, units: impl Fn(&DimensionName) -> Option<u64>) -> Option<Booked> {
        Some(self.grant.bill()?.price(|it| units(it).or(Some(0))))
    }

    /// Units by index. Money follows from the prices, if there are any and all that is priced is known.
    fn known(&self, units: impl Fn(&DimensionName) -> Option<u64>) -> Known {
        let mut known = [None; DIMENSIONS_MAX];
        for (index, dimension) in self.dimensions.iter() {
            if let Some(known) = known.get_mut(index) {
                *known = units(dimension);
            }
        }
        self.grant.bill().map_or(known, |bill| {
            let price = bill.price(units);
            self.dimensions
                .with_money(&known, price.estimated.is_none().then(|| price.micro_usd()))
        })
    }

    /// Like `known`, but a dimension for which `units` gives nothing is 0.
    fn units(&self, units: impl Fn(&DimensionName) -> Option<u64>) -> Units {
        self.known(|it| units(it).or(Some(0)))
            .map(Option::unwrap_or_default)
    }

    /// The part of the `granted` units that falls to this many of the grant's calls.
    fn granted_to(&self, calls: u32, granted: u64) -> u64 {
        part_of(granted, calls.into(), self.grant.charge.calls.into())
    }

    /// The part of `actual` that falls to calls which the provider has refused. Unless the step names it, it is
    /// their share of what was granted, or of the calls outside the sums if that is less.
    fn refused(&self, dimension: &DimensionName) -> u64 {
        let PrepaidCalls {
            ended,
            throttled,
            reported,
            ..
        } = self.calls;
        let total = self.actual.get(dimension).copied().unwrap_or(0);
        if let Some(refused) = self.told.refused.get(dimension) {
            return refused.min(total);
        }
        let (rest, among) = match self.told.used.get(dimension) {
            Some(used) => (total.saturating_sub(used), ended.saturating_sub(reported)),
            None => (total, ended),
        };
        let granted = self.granted.get(dimension).copied().unwrap_or(0);
        part_of(rest, throttled.into(), among.into()).min(self.granted_to(throttled, granted))
    }

    /// The units that the provider bills for the ended calls: their use without that of the refused ones.
    fn billed(&self, dimension: &DimensionName) -> Option<u64> {
        Some(
            self.actual
                .get(dimension)?
                .saturating_sub(self.refused(dimension)),
        )
    }

    /// The grant's charge after this step, without its `late` and `reserved` parts.
    fn tab(&self) -> Tab {
        let mut ended = self.units(|it| self.actual.get(it).copied());
        let mut refused = self.units(|it| Some(self.refused(it)));
        let own = self.units(|it| {
            self.told_bill()
                .and_then(|bill| bill.own.get(it))
                .or(self.billed(it))
        });
        if let Some(price) = self.ended_price() {
            ended = self.dimensions.with_money(&ended, price.micro_usd());
            refused = self.dimensions.with_money(&refused, 0);
        }
        let mut counted = ended;
        for (index, dimension) in self.dimensions.iter() {
            if let Some((counted, told)) =
                counted.get_mut(index).zip(self.told.counted.get(dimension))
            {
                *counted = told;
            }
        }
        Tab {
            ended,
            counted,
            refused,
            refused_counts: self.policy.rejected_counts,
            running: self.running_charge(),
            own: self.rules.tells_estimates_apart().then_some(own),
            ..Tab::default()
        }
    }

    /// The charge of the calls that still run. They keep their part of the money that was reserved, which is more than the
    /// price of their other units.
    fn running_charge(&self) -> Units {
        let running = self.units(|it| self.running.get(it).copied());
        let (charge, money) = (&self.grant.charge, self.dimensions.money());
        let forecast = self.grant.basis().map(|it| &it.forecast);
        let is_open = forecast.is_some_and(|it| it.0.iter().any(|it| it.is_open));
        let Some(index) = money.filter(|index| is_open && !charge.is_open(*index)) else {
            return running;
        };
        let calls = self.told.started.saturating_sub(self.told.ended);
        let reserved = self.granted_to(calls, at(&charge.units, index));
        self.dimensions
            .with_money(&running, reserved.max(at(&running, index)))
    }

    /// What the holder has billed, if the grant is one of rules that ask for that.
    fn told_bill(&self) -> Option<&PrepaidBill> {
        self.grant.basis().and(self.told.bill.as_ref())
    }

    /// The price of all ended calls.
    fn ended_price(&self) -> Option<Booked> {
        let of_sums = self.price(|it| self.billed(it))?;
        let told = |bill: &PrepaidBill| total_of(bill.settled.saturating_add(bill.estimated));
        Some(self.told_bill().map_or(of_sums, told))
    }

    fn estimated_calls(&self) -> u32 {
        let billed = self.calls.billed();
        match (self.told_bill(), self.grant.basis().and(self.grant.bill())) {
            (Some(told), _) => told.estimated_calls.min(billed),
            (None, Some(bill)) if bill.is_approximate() => billed,
            (None, Some(_)) => billed.saturating_sub(self.calls.reported),
            (None, None) => 0,
        }
    }

    /// The use above the lower bounds: as reported, and for the `rest` as it was estimated.
    fn late(&self, index: usize, above: u64, rest: u64) -> u64 {
        let charge = &self.grant.charge;
        if !charge.is_open(index) {
            return 0;
        }
        let granted = at(&charge.units, index);
        let estimated = granted.saturating_sub(at(charge.certain(), index));
        above.saturating_add(part_of(rest, estimated, granted))
    }

    /// The units that the started calls have reserved: the sum of the `upper` bounds that is known, and the mean for
    /// the others, unless they have used more than that (`unsummed`).
    fn reserved(&self, index: usize, tab: &Tab, upper: u64, unsummed: u64) -> u64 {
        let granted = at(&self.grant.charge.units, index);
        let refunded = if tab.refused_counts {
            0
        } else {
            self.calls.throttled
        };
        let others = self
            .calls
            .ended
            .saturating_sub(self.calls.reported)
            .saturating_sub(refunded);
        let ended = upper.saturating_add(self.granted_to(others, granted).max(unsummed));
        ended.saturating_add(at(&tab.running, index)).min(granted)
    }

    /// The grant's money after this step. Nothing that was booked before, in `old`, is taken back.
    fn money(&self, old: Money) -> Money {
        let pico_usd = |price: Option<Booked>| price.map_or(0, |it| it.pico_usd);
        let booked = pico_usd(self.ended_price()).max(old.booked);
        let settled = match self.told_bill() {
            Some(told) => told.settled,
            // No sum tells which of the entry's other prices apply.
            None if self.grant.bill().is_some_and(Bill::is_approximate) => 0,
            None => pico_usd(self.price(|it| self.told.used.get(it).min(self.billed(it)))),
        };
        let running = self.told.started.saturating_sub(self.told.ended);
        let charged = || pico_usd(self.price(|it| self.running.get(it).copied()));
        let most = old
            .settled
            .saturating_add(booked.saturating_sub(old.booked));
        Money {
            booked,
            settled: settled.min(most).max(old.settled),
            owed: self.grant.expected_price(running).unwrap_or_else(charged),
        }
    }
}
