//! Follows the steps of prepaid grants into their accounts and the ledger.

use super::money::MICRO_USD;
use super::{Auditor, Verdict, same};
use crate::totals::{Counts, Totals, units};
use crate::{SECOND, Units, of};
use weir_admission::{
    Amounts, CallOutcome, DimensionName, GrantId, LedgerRow, PrepaidUse, Release, ReleaseOutcome,
    Released,
};

/// What the steps of a grant have said. Money is in pico-USD.
#[derive(Clone, Default)]
pub(super) struct Steps {
    counts: Counts,
    /// The use of the ended calls and the charge of the others.
    units: Units,
    settled: u64,
    owed: u64,
}

impl Auditor {
    /// Judges the answer to a step of a live grant.
    pub(super) fn step(&mut self, release: &Release, step: &PrepaidUse, told: Released) -> Verdict {
        let grant = &self.grants[&release.grant];
        let is_new = grant
            .steps
            .as_ref()
            .is_none_or(|it| it.counts.step < step.step);
        same(
            "that it is new",
            told.outcome == ReleaseOutcome::Applied,
            is_new,
        )?;
        if is_new {
            let totals = Totals::of_step(release, step, (grant.calls, units(&grant.charged)));
            self.follow(release.grant, &totals);
        }
        same("the price", told.price, self.grants[&release.grant].price)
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

    /// Books the calls that still ran when a grant expired after a step.
    pub(super) fn expire_rest(&mut self, id: GrantId, steps: &Steps) {
        self.book_calls(id, steps.counts.running, 0, steps.owed);
        self.grants.get_mut(&id).unwrap().expires = None;
    }

    fn book_calls(&mut self, id: GrantId, calls: u32, settled: u64, estimated: u64) {
        let grant = self.grants.get_mut(&id).unwrap();
        let Some(prices) = &grant.prices else { return };
        grant.price = Some(grant.price.unwrap_or(0) + settled + estimated);
        self.booked.push(LedgerRow {
            tenant: Some(grant.caller.tenant.clone()),
            value: prices.value.clone(),
            calls: calls.into(),
            settled: settled.into(),
            estimated: estimated.into(),
        });
    }

    fn follow(&mut self, id: GrantId, totals: &Totals) {
        let grant = &self.grants[&id];
        let (old, prices) = (
            grant.steps.clone().unwrap_or_default(),
            grant.prices.clone(),
        );
        let price = |units: &dyn Fn(&DimensionName) -> u64| {
            prices
                .as_ref()
                .map_or(0, |it| it.of(|name| Some(units(name))))
        };
        let (billed, owed) = (
            price(&|it| totals.used(it, false)),
            price(&|it| totals.running(it)),
        );
        let settled = price(&|it| {
            totals
                .told
                .used
                .get(it)
                .unwrap_or(0)
                .min(totals.used(it, false))
        });
        let more = billed.saturating_sub(grant.price.unwrap_or(0));
        let more_settled = settled.saturating_sub(old.settled).min(more);
        let counts = totals.counts(old.counts);
        let calls = (counts.ended - old.counts.ended)
            .saturating_sub(counts.throttled - old.counts.throttled);
        self.book_calls(id, calls, more_settled, more - more_settled);
        let with_refused = self.policy.rejected_counts;
        self.correct(id, |dimension, reserves, _| {
            if dimension.as_str() == MICRO_USD && prices.is_some() {
                let [billed, owed] = [billed, owed].map(|it| it.div_ceil(1_000_000));
                let upper = price(&|it| totals.sums(it).1).div_ceil(1_000_000);
                let summed = price(&|it| totals.sums(it).2.unwrap_or(0));
                let is_known = totals.reported() > 0
                    && summed == price(&|it| totals.sums(it).2.unwrap_or(of(&totals.granted, it)));
                let theirs =
                    billed.saturating_sub(summed.div_ceil(1_000_000)) * u64::from(is_known);
                let least = totals.reserved_of(dimension, with_refused, [upper, theirs, owed]);
                return (billed + owed).max(least * u64::from(reserves));
            }
            let least = totals.reserved(dimension, with_refused) * u64::from(reserves);
            least.max(totals.used(dimension, with_refused) + totals.running(dimension))
        });
        let memory = self
            .policy
            .limits
            .iter()
            .map(|it| it.per)
            .fold(600 * SECOND, u64::max);
        let grant = self.grants.get_mut(&id).unwrap();
        let runs = totals.told.ended < totals.told.started;
        grant.expires = grant.expires.max(Some(self.now + memory)).filter(|_| runs);
        grant.steps = Some(Steps {
            counts,
            units: totals.all(),
            settled: old.settled + more_settled,
            owed,
        });
    }
}
