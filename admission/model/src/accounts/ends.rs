//! Follows single calls to their ends: releases, reports, expiries and late corrections.

use super::charges::Counts;
use super::ledger::Sums;
use super::money::MICRO_USD;
use super::{Auditor, CallName, Caller, Grant, Verdict, holds, same};
use crate::billed::{End, TWO_DAYS};
use crate::ends::may_act;
use weir_admission::{
    Amounts, Billing, CallOutcome, DimensionName, EstimateCause, GrantId, Release, ReleaseOutcome,
    Released, Report, ReportOutcome,
};

/// How long a call that is booked as running is taken to run: ten minutes.
const RUNS_FOR: u64 = 600 * crate::SECOND;

/// A booking that can be corrected.
#[derive(Clone, Copy)]
pub(super) struct Open {
    pub(super) until: u64,
    /// See [`End::stage`].
    stage: usize,
}

fn never_released(nothing: &Amounts) -> End<'_> {
    End {
        outcome: CallOutcome::Ok,
        actual: nothing,
        billing: Billing {
            estimated: Some(EstimateCause::Expired),
            ..Billing::default()
        },
    }
}

impl Grant {
    /// What a limit that follows the bill counts, once the call is booked.
    fn billed(&self, end: &End<'_>, dimension: &DimensionName) -> u64 {
        match self.booked.filter(|_| dimension.as_str() == MICRO_USD) {
            Some(booked) => booked.pico_usd.div_ceil(1_000_000),
            None => end.billed(&self.ranges, dimension),
        }
    }
}

impl Auditor {
    /// Books a call, in place of its estimate if it has one, and keeps the booking open unless this end is final.
    fn book_call(&mut self, id: GrantId, end: &End<'_>) -> Grant {
        let grant = self.grants.get_mut(&id).unwrap();
        let (replaced, was_open) = (grant.booked, grant.open.take());
        grant.booked = (grant.prices.as_ref()).map(|it| it.booked(&grant.ranges, end));
        (grant.expires, grant.lapses) = (None, None);
        grant.open = Some(Open {
            until: was_open.map_or(self.now + TWO_DAYS, |it| it.until),
            stage: end.stage(),
        })
        .filter(|it| it.stage > 0 && (grant.has_accounts || grant.prices.is_some()));
        let grant = grant.clone();
        if let Some((prices, booked)) = grant.prices.as_ref().zip(grant.booked)
            && (end.is_billed() || replaced.is_some())
        {
            let (price, is_estimate) = (u128::from(booked.pico_usd), booked.estimated.is_some());
            let sums = Sums {
                calls: (replaced.is_none() && !grant.is_counted).into(),
                settled: price * u128::from(!is_estimate),
                estimated: price * u128::from(is_estimate),
                reversed: replaced.map_or(0, |it| it.pico_usd.into()),
            };
            self.book(&grant.caller.tenant, prices.value.clone(), sums);
        }
        grant
    }

    /// Ends a live grant.
    fn finish(&mut self, id: GrantId, end: &End<'_>) {
        if self.grants[&id].calls > 0 {
            return self.end_all(id, end.outcome, end.actual);
        }
        let grant = self.book_call(id, end);
        let is_lower_bound = grant.has_forecast && end.may_grow();
        if end.outcome == CallOutcome::Ok && !is_lower_bound {
            for dimension in &grant.teaches {
                if let Some(used) = end.actual.get(dimension) {
                    let above = i128::from(used) - i128::from(grant.ranges.get(dimension).lower);
                    self.learn(&grant.caller, dimension, |it| it.learn(above, 1_000));
                }
            }
        }
        let is_counted =
            end.is_billed() || (end.outcome != CallOutcome::NotSent && self.policy.rejected_counts);
        self.correct(id, |it| {
            let least = it.charged * u64::from(it.reserves || (is_lower_bound && !it.follows_bill));
            Some(
                match end.actual.get(it.dimension).filter(|_| end.is_billed()) {
                    _ if !is_counted => 0,
                    _ if it.follows_bill => grant.billed(end, it.dimension).max(least),
                    told => told.unwrap_or(it.charged).max(least),
                },
            )
        });
    }

    /// Lets the limits that follow the bill count what is known of a call after its grant has ended. A rate does not go back
    /// further than its period.
    pub(super) fn correct_late(&mut self, id: GrantId, units: impl Fn(&Counts<'_>) -> Option<u64>) {
        let age = self.now.saturating_sub(self.grants[&id].start);
        self.correct(id, |it| {
            units(it).filter(|_| it.follows_bill && it.rate_per.is_none_or(|per| age < per))
        });
    }

    pub(super) fn expire(&mut self, id: GrantId) {
        if self.grants[&id].calls > 0 {
            return self.expire_rest(id);
        }
        let nothing = Amounts::default();
        let end = never_released(&nothing);
        let grant = self.book_call(id, &end);
        self.correct_late(id, |it| {
            let keeps = it.reserves || !grant.guessed.contains(it.dimension);
            let reserved = it.charged * u64::from(keeps);
            Some(grant.billed(&end, it.dimension).max(reserved))
        });
    }

    /// Makes a booking final, which frees the reservation of a call that was never released.
    pub(super) fn close(&mut self, id: GrantId) {
        let open = self.grants.get_mut(&id).unwrap().open.take();
        if open.is_some_and(|it| it.stage == 1) {
            self.recount(id, &never_released(&Amounts::default()));
        }
    }

    fn recount(&mut self, id: GrantId, end: &End<'_>) {
        let grant = self.grants[&id].clone();
        self.correct_late(id, |it| {
            let keeps = it.reserves && end.outcome != CallOutcome::NotSent;
            let reserved = grant.charged.get(it.dimension).unwrap_or(0) * u64::from(keeps);
            Some(grant.billed(end, it.dimension).max(reserved))
        });
    }

    /// Corrects an open booking. False if this end tells no more than the one before.
    fn correct_booking(&mut self, id: GrantId, end: &End<'_>) -> bool {
        let stage = self.grants[&id].open.unwrap().stage;
        let is_news = end.stage() == 0 || end.stage() > stage;
        if is_news {
            self.book_call(id, end);
            self.recount(id, end);
            // Not even a provider has counted a running call that was never sent.
            if stage == 2 && end.outcome == CallOutcome::NotSent {
                let age = self.now.saturating_sub(self.grants[&id].start);
                self.correct(id, |it| {
                    it.rate_per.is_none_or(|per| age < per).then_some(0)
                });
            }
            self.grants.get_mut(&id).unwrap().corrected_at = (end.stage() == 0).then_some(self.now);
        }
        is_news
    }

    /// The open booking of an attempt that has started last.
    fn open_booking(&self, call: &CallName, attempt: u64) -> Option<GrantId> {
        let open = self.grants.iter().filter(|(_, it)| it.open.is_some());
        let its = open.filter(|(_, it)| (&it.call, it.attempt) == (call, attempt));
        its.max_by_key(|(_, it)| it.start).map(|(id, _)| *id)
    }

    /// An attempt is sent once. So if that was with this grant, the running call that is booked for it was not.
    fn reverse_unheard(&mut self, release: &Release) {
        let grant = &self.grants[&release.grant];
        let is_sent = grant.calls == 0 && release.outcome != CallOutcome::NotSent;
        let unheard = self.open_booking(&grant.call, grant.attempt).filter(|id| {
            let booked = &self.grants[id];
            let is_own = (booked.principal.iter()).all(|it| may_act(&release.principal, it));
            let runs = booked.open.is_some_and(|it| it.stage == 2);
            is_sent && is_own && runs && grant.start < booked.start + RUNS_FOR
        });
        if let Some(id) = unheard {
            let unsent = End {
                outcome: CallOutcome::NotSent,
                actual: &Amounts::default(),
                billing: Billing::default(),
            };
            self.correct_booking(id, &unsent);
            self.grants.get_mut(&release.grant).unwrap().is_counted = true;
        }
    }

    fn hold(&mut self, outcome: CallOutcome) {
        if let CallOutcome::Throttled { retry_after } = outcome {
            self.held_until = self.held_until.max(self.now + retry_after);
        }
    }

    pub(super) fn release(&mut self, release: &Release, told: Released) -> Verdict {
        let id = release.grant;
        self.hold(release.outcome);
        let Some(grant) = self.grants.get(&id) else {
            return same("the answer", told, ReleaseOutcome::Unknown.into());
        };
        if let Some(step) = release.prepaid.as_ref().filter(|_| grant.expires.is_some()) {
            return self.step(release, step, told);
        }
        let end = End {
            outcome: release.outcome,
            actual: &release.actual,
            billing: release.billing,
        };
        let is_remembered = grant
            .corrected_at
            .is_some_and(|at| self.now < at + TWO_DAYS);
        let expected = match (grant.expires, grant.open) {
            (Some(_), _) => {
                self.reverse_unheard(release);
                self.finish(id, &end);
                ReleaseOutcome::Applied
            }
            // A step is for a prepaid grant, whose booking is never open.
            _ if release.prepaid.is_some() => {
                return holds(told.outcome != ReleaseOutcome::Applied, || {
                    "a step has ended it again".into()
                });
            }
            (None, Some(_)) if self.correct_booking(id, &end) => ReleaseOutcome::Applied,
            (None, Some(_)) => ReleaseOutcome::Already,
            (None, None) if is_remembered => ReleaseOutcome::Already,
            (None, None) if told.outcome == ReleaseOutcome::Unknown => {
                return same("the price", told.price, None);
            }
            (None, None) if told.outcome == ReleaseOutcome::Expired => ReleaseOutcome::Expired,
            (None, None) => ReleaseOutcome::Already,
        };
        self.judge_receipt(id, told, expected)
    }

    pub(super) fn judge_receipt(
        &self,
        id: GrantId,
        told: Released,
        outcome: ReleaseOutcome,
    ) -> Verdict {
        let booked = self.grants[&id].booked;
        let expected = Released {
            outcome,
            price: booked.map(|it| it.pico_usd),
            estimated: booked.and_then(|it| it.estimated),
        };
        same("the answer", told, expected)
    }

    pub(super) fn report(&mut self, report: &Report, told: ReportOutcome) -> Verdict {
        let attempt = (
            (report.tenant.clone(), report.admission_id.clone()),
            report.attempt,
        );
        let end = End {
            outcome: report.outcome,
            actual: &report.actual,
            billing: report.billing,
        };
        let its = self
            .grants
            .iter()
            .filter(|(_, it)| (&it.call, it.attempt) == (&attempt.0, attempt.1));
        let open = self.open_booking(&attempt.0, attempt.1);
        let is_found = |it: &Grant| !it.is_superseded || (it.has_forecast && it.calls == 0);
        let live = its
            .clone()
            .filter(|(_, it)| it.expires.is_some() && is_found(it));
        let live = live
            .max_by_key(|(_, it)| it.is_superseded)
            .map(|(id, _)| *id);
        let (had_grant, is_repeated) = (its.count() > 0, self.reported.contains_key(&attempt));
        self.reported.entry(attempt).or_insert(self.now + TWO_DAYS);
        let expected = match (open, live) {
            (Some(id), _) if self.correct_booking(id, &end) => ReportOutcome::Settled,
            (Some(_), _) => ReportOutcome::Already,
            (None, _) if is_repeated => ReportOutcome::Already,
            (None, Some(id)) if end.outcome != CallOutcome::NotSent && self.is_unheard(id) => {
                self.end_all(id, CallOutcome::NotSent, &Amounts::default());
                self.charge_ungated(report, &end);
                ReportOutcome::Settled
            }
            (None, Some(id)) => {
                self.hold(report.outcome);
                self.finish(id, &end);
                ReportOutcome::Settled
            }
            // How long the call of an ended grant is remembered is left to the model.
            (None, None) if had_grant && told != ReportOutcome::Charged => told,
            (None, None) => {
                self.charge_ungated(report, &end);
                ReportOutcome::Charged
            }
        };
        same("the answer", told, expected)
    }

    /// The holder of a prepaid grant reports no call singly, so one that does has never heard of the grant.
    fn is_unheard(&self, id: GrantId) -> bool {
        let grant = &self.grants[&id];
        grant.calls > 0 && grant.steps.is_none()
    }

    /// Such a call is kept like an ended grant, under an id that no grant has.
    fn charge_ungated(&mut self, report: &Report, end: &End<'_>) {
        let caller = Caller {
            tenant: report.tenant.clone(),
            priority: report.priority.clone(),
            labels: report.labels.clone(),
        };
        let id = GrantId {
            index: u64::MAX - self.grants.len() as u64,
            offset: 0,
        };
        let start = self.now.saturating_sub(report.age);
        let grant = Grant {
            call: (report.tenant.clone(), report.admission_id.clone()),
            attempt: report.attempt,
            principal: Some(report.principal.clone()),
            start,
            ranges: self.ranges(&caller, &report.cost, &report.cost_max),
            prices: self.prices_of_report(report),
            has_accounts: self.still_counts(&caller, start),
            ..Grant::of(&caller)
        };
        self.grants.insert(id, grant);
        let (grant, policy) = (self.book_call(id, end), self.policy.clone());
        self.count(id, true, |it| match it.follows_bill {
            true => grant.billed(end, it.dimension),
            false => end.ungated(&policy, &grant.ranges, it.dimension),
        });
    }
}
