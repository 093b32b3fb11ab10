//! Releases a prepaid grant in steps, and ends it in the other ways.

use super::totals::{Totals, by_name, granted_by_name};
use crate::estimate::{Revision, Tab, Weights};
use crate::gate::{CallEnd, Journal, Target};
use crate::grants::{ByName, Grant, Money, Step};
use crate::invariant::Certain;
use crate::ledger::{Bill, Entry};
use crate::planted::Bug;
use crate::queue::{Ending, Event};
use crate::types::owner::Owner;
use crate::types::time::Time;
use crate::types::units::{Share, Units, is_zero};
use crate::{
    Booked, CallOutcome, EstimateCause, GrantId, Micros, PrepaidCalls, PrepaidUse, Refusal,
    ReleaseOutcome, Released, Settlement, Verdict,
};

impl Target {
    /// Applies a step. The grant ends if no call still runs, and is extended otherwise.
    #[inline(never)]
    pub(crate) fn step(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
        (end, told): (CallEnd<'_>, &PrepaidUse),
        journal: Journal<'_>,
    ) -> Result<Released, Refusal> {
        let expiry = self.timing().grant_expiry(now);
        let live = match self.grants.owned(id, owner) {
            Ok(live) => live,
            Err(why) => return self.grants.not_released(id, why),
        };
        if live.prepaid.is_none() {
            let (field, rule) = ("prepaid", "must be unset for a grant whose calls were 0");
            return Err(Refusal::Malformed { field, rule });
        }
        let last = live.last_step();
        if last.is_some_and(|last| last.number >= told.step) {
            return Ok(answer(ReleaseOutcome::Already, live));
        }
        let ended = last.map_or(0, |last| last.calls.ended);
        if let Some((field, rule)) = told.contradiction(end.actual, live.charge.calls, ended) {
            return Err(Refusal::Malformed { field, rule });
        }
        let mut grant = live.take_parts();
        self.apply_step(now, &mut grant, (end, told, by_name(end.actual)), journal);
        let applied = answer(ReleaseOutcome::Applied, &grant);
        if told.is_last() {
            self.grants
                .release(now, id, owner)
                .ok()
                .certain("it was live");
            self.note_price(id, applied.price);
        } else if let Some(live) = self.grants.live_mut(id) {
            grant.expires = grant.expires.max(expiry);
            *live = grant;
        }
        Ok(applied)
    }

    /// Ends a prepaid grant by a release without a step, whose outcome is that of all calls that have not ended.
    #[inline(never)]
    pub(in crate::gate) fn release_all(
        &mut self,
        now: Time,
        id: GrantId,
        grant: &mut Grant,
        end: CallEnd<'_>,
        journal: Journal<'_>,
    ) -> Released {
        let (calls, running, mut units) = match grant.last_step() {
            Some(step) => (step.calls, step.running, step.units.clone()),
            None if end.outcome == CallOutcome::NotSent => Default::default(),
            None => (
                PrepaidCalls::default(),
                grant.charge.calls,
                granted_by_name(&self.dimensions, grant),
            ),
        };
        let all = calls.ended.saturating_add(running);
        let mut told = PrepaidUse {
            step: u32::MAX,
            started: all,
            ended: all,
            throttled: calls.throttled,
            failed: calls.failed,
            ..PrepaidUse::default()
        };
        match end.outcome {
            CallOutcome::Throttled { .. } => {
                told.throttled = told.throttled.saturating_add(running)
            }
            CallOutcome::Failed => told.failed = told.failed.saturating_add(running),
            CallOutcome::Ok | CallOutcome::NotSent => {}
        }
        if let CallOutcome::Ok | CallOutcome::Failed = end.outcome {
            told.used = end.actual.clone();
            units.extend(by_name(end.actual));
        }
        self.apply_step(now, grant, (end, &told, units), journal);
        let applied = answer(ReleaseOutcome::Applied, grant);
        self.note_price(id, applied.price);
        applied
    }

    /// Ends a prepaid grant that has expired. The calls that no step has ended are booked at their estimates.
    pub(in crate::gate) fn abandon_prepaid(&mut self, now: Time, id: GrantId, grant: &mut Grant) {
        if let Some(debits) = &mut grant.debits {
            self.accounts.end(now, debits);
        }
        let (calls, Money { booked, owed, .. }) = match grant.last_step() {
            Some(step) => (step.running, step.money),
            None => {
                self.fair_queue
                    .count_calls(grant.queue, Event::Admitted, grant.charge.calls);
                let charged = grant.bill().map_or(0, |bill| bill.price(|_| None).pico_usd);
                let owed = grant.expected_price(grant.charge.calls).unwrap_or(charged);
                (
                    grant.charge.calls,
                    Money {
                        owed,
                        ..Money::default()
                    },
                )
            }
        };
        self.book_calls(
            now,
            grant,
            calls,
            (0, owed),
            (EstimateCause::Expired, calls),
        );
        let total = grant.bill().map(|_| booked.saturating_add(owed));
        self.count_estimates(now, grant, calls, total);
        self.note_price(id, total);
    }

    /// Lets the limits that follow the bill count the forecast for the `calls` of an expired grant that no step has ended.
    /// `total` is the price of all its calls, in pico-USD.
    fn count_estimates(&mut self, now: Time, grant: &mut Grant, calls: u32, total: Option<u64>) {
        let Some(basis) = grant.basis() else {
            return;
        };
        let old = grant.last_step().map(|step| step.tab.clone());
        let ended = old.as_ref().and_then(|tab| tab.own).unwrap_or_default();
        let mut own = self.dimensions.each(|dimension| {
            let each = basis.forecast.get(dimension).map_or(0, |it| it.estimate);
            let ended = self.dimensions.units_of(&ended, dimension);
            each.saturating_mul(calls.into()).saturating_add(ended)
        });
        if let Some(pico_usd) = total {
            own = self
                .dimensions
                .with_money(&own, total_of(pico_usd).micro_usd());
        }
        let new = Tab {
            own: Some(own),
            running: Units::default(),
            ..old.clone().unwrap_or_default()
        };
        let charge = grant.charge.clone();
        let revision = Revision {
            charge: &charge,
            old: old.as_ref(),
            new: &new,
        };
        self.recount_grant(now, grant, |counting| {
            (!counting.reserves).then(|| revision.change(counting))
        });
    }

    fn note_price(&mut self, id: GrantId, price: Option<u64>) {
        if let Some(price) = price {
            self.grants.note_booked(id, total_of(price));
        }
    }

    /// Changes all parts of the target but its grants. `actual` stands for that of the `end`.
    fn apply_step(
        &mut self,
        now: Time,
        grant: &mut Grant,
        (end, told, actual): (CallEnd<'_>, &PrepaidUse, ByName),
        journal: Journal<'_>,
    ) {
        let last = grant.prepaid.as_mut().and_then(|it| it.last.take());
        let none = Step::default();
        let old_tab = last.as_ref().map(|it| &it.tab);
        let old = (last.as_ref())
            .filter(|_| !Bug::StepCountedTwice.is_planted())
            .unwrap_or(&none);
        let (step, sums) = Totals::new(self, grant, told, actual).after(old);
        let new = step.calls.zip(old.calls, u32::saturating_sub);
        if let Some(settlement) = journal {
            let charged = old_tab.map_or(grant.charge.units, Tab::units);
            *settlement = self
                .settlement(grant, &charged, &step.tab.units())
                .map(|it| Settlement {
                    prepaid: Some(new),
                    ..it
                });
        }
        let late = Bug::ValidityNotCounted.is_planted().then_some(0);
        let late = late.or(end.sent_late);
        self.revise(now, grant, (old_tab, &step.tab), late, new.started);
        self.fair_queue
            .count_calls(grant.queue, Event::Admitted, new.started);
        self.fair_queue
            .count_calls(grant.queue, Event::Throttled, new.throttled);
        let settled = step.money.settled.saturating_sub(old.money.settled);
        let booked = step.money.booked.saturating_sub(old.money.booked);
        let estimated_calls = (step.estimated_calls).saturating_sub(old.estimated_calls);
        let cause = if grant.bill().is_some_and(Bill::is_approximate) && told.bill.is_none() {
            EstimateCause::DefaultPrice
        } else {
            EstimateCause::NoUsage
        };
        let amounts = (settled, booked.saturating_sub(settled));
        self.book_calls(now, grant, new.billed(), amounts, (cause, estimated_calls));
        let reserved = grant.reserved_part(&self.dimensions);
        for uncertain in (grant.charge.uncertain.as_deref().into_iter()).chain(&reserved) {
            let weights = Weights::of(grant.start.at, now, |index| self.meters.period_of(index));
            self.fair_queue.learn_with(grant.queue, |usage| {
                usage.learn_sums(uncertain, &sums, &weights, told.is_last());
            });
        }
        // Otherwise the sample is that of an earlier step.
        if new.ended > 0 {
            self.follow_sample(now, grant, &end, new);
        }
        if told.is_last() {
            if let Some(debits) = &mut grant.debits {
                self.accounts.end(now, debits);
            }
            self.fair_queue
                .end_grant(now, grant.queue, Share::NONE, Ending::Over);
        }
        if let Some(prepaid) = &mut grant.prepaid {
            prepaid.last = Some(step);
        }
    }

    /// Replaces the `old` charge of a grant by the `new` one, in the limits and in the tags.
    fn revise(
        &mut self,
        now: Time,
        grant: &mut Grant,
        (old, new): (Option<&Tab>, &Tab),
        late: Option<Micros>,
        started: u32,
    ) {
        let (charge, sent) = (&grant.charge, (grant.start, late));
        let revision = Revision { charge, old, new };
        let billed = self.dimensions.billed();
        self.meters.revise(now, sent, |limit, index| {
            Some(revision.change(billed.of_rate(limit, index)))
        });
        if let Some(mut debits) = grant.debits.take() {
            let units = new.units();
            let used = Some(&units).filter(|units| !is_zero(units));
            self.end_turns(now, grant, &mut debits, used, Ending::Over);
            self.as_caller(grant.queue, &mut debits, |accounts, caller, debits| {
                accounts.revise(now, (caller, debits), sent, revision, started);
            });
            grant.debits = Some(debits);
        }
        let counted = |tab: &Tab| self.meters.with_reservations(&tab.units(), &tab.reserved);
        let (before, after) = (old.map_or(charge.units, counted), counted(new));
        let change = grant.share_change(&self.meters, &before, &after);
        if after != before {
            self.fair_queue.returns_mut().starts_changed();
        }
        self.fair_queue.correct(grant.queue, change, Ending::Over);
        grant.share = grant.share.minus(change.refunded());
        grant.start = grant.start.sent(late);
    }

    /// Books some `calls` of a grant that has prices, with the pico-USD that are settled and those that are estimated. `why`
    /// has the cause of the estimate, and the number of its calls.
    fn book_calls(
        &mut self,
        now: Time,
        grant: &Grant,
        mut calls: u32,
        (settled, estimated): (u64, u64),
        (cause, of_calls): (EstimateCause, u32),
    ) {
        let Some((bill, record)) = grant.bill().zip(self.fair_queue.tenant(grant.queue)) else {
            return;
        };
        let is_free = estimated == 0;
        for (pico_usd, estimated) in [(settled, None), (estimated, Some(cause))] {
            // The calls are counted with the first amount that there is.
            if pico_usd > 0 || (calls > 0 && (estimated.is_some() || is_free)) {
                let booked = Booked {
                    pico_usd,
                    estimated,
                };
                let entry = Entry {
                    calls: std::mem::take(&mut calls),
                    of_calls,
                    ..Entry::of_call(record.tenant(), bill, booked)
                };
                self.books.ledger.book(
                    now,
                    (self.accounts.secret(), grant.basis().is_some()),
                    entry,
                );
            }
        }
    }

    /// Follows the one call that a step describes, among the `new` ones that have ended.
    fn follow_sample(&mut self, now: Time, grant: &Grant, end: &CallEnd<'_>, new: PrepaidCalls) {
        // Callers prefer errors as samples, so an error stands only for the calls that had one.
        let stands_for = match end.response.map(|it| it.verdict) {
            None | Some(Verdict::Ok) => new.ended,
            Some(_) => new.throttled.saturating_add(new.failed).max(1),
        };
        let debits = grant.debits.as_ref();
        if let Some(sent) = debits.and_then(|it| it.sample(grant.start, &grant.charge, stands_for))
        {
            self.respond(now, (sent, grant.owner), end);
        }
        if let CallOutcome::Throttled { retry_after } = end.outcome {
            self.hold_after_429(now, grant, retry_after);
        }
    }
}

/// The answer to a step, with the price booked for the grant's calls so far, if they have prices.
fn answer(outcome: ReleaseOutcome, grant: &Grant) -> Released {
    let step = grant.bill().and(grant.last_step());
    Released::new(outcome, step.map(|step| total_of(step.money.booked)))
}

/// The total of a grant's calls, which has no one cause even if some are estimates.
pub(super) fn total_of(pico_usd: u64) -> Booked {
    Booked {
        pico_usd,
        estimated: None,
    }
}
