//! Follows the steps of prepaid grants into their accounts and the ledger.

use super::charges::Counts as LimitCounts;
use super::ledger::Sums;
use super::money::MICRO_USD;
use super::{Auditor, Grant, Verdict};
use crate::totals::{Counts, Totals, part, units};
use crate::{SECOND, Units, of};
use weir_admission::{
    Amounts, Booked, CallOutcome, DimensionName, GrantId, PrepaidUse, Release, ReleaseOutcome,
    Released,
};

/// What the steps of a grant have said. Money is in pico-USD.
#[derive(Clone, Default)]
pub(super) struct Steps {
    counts: Counts,
    /// The use of the ended calls and the charge of the others.
    units: Units,
    /// The use that the ended calls are billed for.
    billed: Units,
    settled: u64,
}

impl Grant {
    fn price(&self, units: impl Fn(&DimensionName) -> u64) -> u64 {
        (self.prices.as_ref()).map_or(0, |it| it.of(|name| Some(units(name))))
    }

    /// The price of all ended calls, and the part of it that is no estimate.
    fn price_of_ended(&self, totals: &Totals) -> (u64, u64) {
        if let Some(bill) = &totals.told.bill {
            return (bill.settled + bill.estimated, bill.settled);
        }
        let summed = |it: &DimensionName| totals.told.used.get(it).unwrap_or(0);
        let settled = self.price(|it| summed(it).min(totals.used(it, false)));
        let is_rough = self.prices.as_ref().is_some_and(|it| it.is_rough);
        (
            self.price(|it| totals.used(it, false)),
            settled * u64::from(!is_rough),
        )
    }

    /// What a limit of money counts after a step. Running calls keep what they have reserved.
    fn money(&self, totals: &Totals, limit: &LimitCounts<'_>, with_refused: bool) -> u64 {
        let (dimension, micro) = (limit.dimension, |pico_usd: u64| {
            pico_usd.div_ceil(1_000_000)
        });
        let is_reserved = !self.teaches.is_empty() && !self.guessed.contains(dimension);
        let runs = totals.told.started - totals.told.ended;
        let reserved = part(limit.charged, runs, self.calls) * u64::from(is_reserved);
        let running = micro(self.price(|it| totals.running(it))).max(reserved);
        if !limit.reserves {
            return micro(self.booked.unwrap().pico_usd)
                + running * u64::from(!self.is_unsure(limit));
        }
        let ended = micro(self.price_of_ended(totals).0);
        let upper = micro(self.price(|it| totals.sums(it).1));
        let summed = self.price(|it| totals.sums(it).2.unwrap_or(0));
        let is_known = totals.reported() > 0
            && summed == self.price(|it| totals.sums(it).2.unwrap_or(of(&totals.granted, it)));
        let theirs = ended.saturating_sub(micro(summed)) * u64::from(is_known);
        let least = totals.reserved_of(dimension, with_refused, [upper, theirs, running]);
        (ended + running).max(least)
    }

    /// True if the limit counts a running cost for the calls that run, which may be less than their charge.
    fn is_unsure(&self, limit: &LimitCounts<'_>) -> bool {
        limit.is_paced && self.guessed.contains(limit.dimension)
    }
}

impl Auditor {
    /// Judges the answer to a step of a live grant.
    pub(super) fn step(&mut self, release: &Release, step: &PrepaidUse, told: Released) -> Verdict {
        let grant = &self.grants[&release.grant];
        if grant
            .steps
            .as_ref()
            .is_some_and(|it| it.counts.step >= step.step)
        {
            return self.judge_receipt(release.grant, told, ReleaseOutcome::Already);
        }
        let totals = Totals::of_step(release, step, (grant.calls, units(&grant.charged)));
        self.follow(release.grant, &totals);
        self.judge_receipt(release.grant, told, ReleaseOutcome::Applied)
    }

    /// Ends a prepaid grant by a release that has no step.
    pub(super) fn end_all(&mut self, id: GrantId, outcome: CallOutcome, actual: &Amounts) {
        let grant = &self.grants[&id];
        let so_far = grant.steps.clone().map(|it| (it.counts, it.units));
        let totals = Totals::of_release(
            (outcome, actual),
            (grant.calls, units(&grant.charged)),
            so_far,
        );
        self.follow(id, &totals);
    }

    /// Books the calls of an expired grant that no step has ended, each at its estimate.
    pub(super) fn expire_rest(&mut self, id: GrantId) {
        let grant = &self.grants[&id];
        let calls = grant
            .steps
            .as_ref()
            .map_or(grant.calls, |it| it.counts.running);
        let each = grant
            .prices
            .as_ref()
            .map_or(0, |it| it.expected(&grant.ranges));
        self.book_calls(id, calls, 0, each * u64::from(calls));
        self.grants.get_mut(&id).unwrap().expires = None;
        let grant = self.grants[&id].clone();
        let ended = grant.steps.clone().unwrap_or_default().billed;
        self.correct_late(id, |it| {
            let rest = grant.ranges.get(it.dimension).estimate * u64::from(calls);
            let money = grant.booked.filter(|_| it.dimension.as_str() == MICRO_USD);
            let money = money.map(|it| it.pico_usd.div_ceil(1_000_000));
            (!it.reserves).then(|| money.unwrap_or(of(&ended, it.dimension) + rest))
        });
    }

    fn book_calls(&mut self, id: GrantId, calls: u32, settled: u64, estimated: u64) {
        let grant = self.grants.get_mut(&id).unwrap();
        let Some(prices) = &grant.prices else { return };
        grant.booked = Some(Booked {
            pico_usd: grant.booked.unwrap_or_default().pico_usd + settled + estimated,
            estimated: None,
        });
        let sums = Sums {
            calls: calls.into(),
            settled: settled.into(),
            estimated: estimated.into(),
            reversed: 0,
        };
        let (tenant, value) = (grant.caller.tenant.clone(), prices.value.clone());
        if sums != Sums::default() {
            self.book(&tenant, value, sums);
        }
    }

    fn learn_step(&mut self, grant: &Grant, totals: &Totals, fresh: u32) {
        let is_last = totals.told.ended == totals.told.started;
        for dimension in &grant.teaches {
            if let (lower, upper, Some(used)) = totals.sums(dimension) {
                let above = i128::from(used) - i128::from(lower);
                let all = (totals.reported(), above, upper.saturating_sub(lower));
                self.learn(&grant.caller, dimension, |it| {
                    it.learn_sums(all, (fresh, 0), 1_000, is_last)
                });
            }
        }
    }

    fn follow(&mut self, id: GrantId, totals: &Totals) {
        let grant = &self.grants[&id];
        let old = grant.steps.clone().unwrap_or_default();
        let (price, settled) = grant.price_of_ended(totals);
        let more = price.saturating_sub(grant.booked.unwrap_or_default().pico_usd);
        let more_settled = settled.saturating_sub(old.settled).min(more);
        let counts = totals.counts(old.counts);
        let calls = (counts.ended - old.counts.ended)
            .saturating_sub(counts.throttled - old.counts.throttled);
        self.book_calls(id, calls, more_settled, more - more_settled);
        let (grant, with_refused) = (self.grants[&id].clone(), self.policy.rejected_counts);
        self.learn_step(&grant, totals, counts.reported - old.counts.reported);
        let billed = |it: &DimensionName| {
            let told = totals.told.bill.as_ref().and_then(|bill| bill.own.get(it));
            told.unwrap_or(totals.used(it, false))
        };
        self.correct(id, |it| {
            let dimension = it.dimension;
            let running = totals.running(dimension) * u64::from(!grant.is_unsure(it));
            Some(
                if dimension.as_str() == MICRO_USD && grant.prices.is_some() {
                    grant.money(totals, it, with_refused)
                } else if it.follows_bill && !it.reserves {
                    billed(dimension) + running
                } else {
                    let least = totals.reserved(dimension, with_refused) * u64::from(it.reserves);
                    least.max(totals.used(dimension, with_refused) + running)
                },
            )
        });
        let periods = self.policy.limits.iter().map(|it| it.per);
        let memory = periods.fold(600 * SECOND, u64::max);
        let named = self.policy.dimensions().into_iter();
        let grant = self.grants.get_mut(&id).unwrap();
        let runs = totals.told.ended < totals.told.started;
        grant.expires = grant.expires.max(Some(self.now + memory)).filter(|_| runs);
        grant.steps = Some(Steps {
            counts,
            units: totals.all(),
            billed: named.map(|it| (it.clone(), billed(&it))).collect(),
            settled: old.settled + more_settled,
        });
    }
}
