//! Charges calls that were sent ungated. A report ends such a call as a release ends a granted one.

use super::scoped::{Ceiling, Claimed};
use super::{CallEnd, Journal, Scoped, Target};
use crate::accounts::{Basis, Debits};
use crate::calls::{AdmissionState, AskId, Reported};
use crate::estimate::{Bounds, Uses};
use crate::grants::Grant;
use crate::ledger::{BookingKey, Detail, Entry, OpenBooking};
use crate::meters::{Pace, Passing, Spacing, Start};
use crate::queue::Member;
use crate::types::owner::Owner;
use crate::types::time::Time;
use crate::types::units::Units;
use crate::{
    Amounts, Booked, CallOutcome, EstimateCause, Forecast, GrantId, Labels, Limit, Micros, Policy,
    PrepaidCalls, Refusal, ReleaseOutcome, Report, ReportOutcome, Settlement,
};

/// A call sent ungated, with its names resolved.
pub(crate) struct Ungated<'a> {
    /// The call's attempt, with an ask number above that of any real ask.
    pub(crate) id: AskId,
    pub(crate) member: Member<'a>,
    pub(crate) end: CallEnd<'a>,
    /// The bounds that its caller has given; zeros without any.
    pub(crate) bounds: Bounds,
    /// The call's accounts and prices; `None` under a policy without either.
    pub(crate) scoped: Option<&'a Scoped>,
    /// How long ago the call was sent.
    pub(crate) age: Micros,
}

impl Ungated<'_> {
    /// True if the call was sent to another upstream than the one that the rules chose for the grant with these `debits`.
    /// Its caller has then never heard of that grant, whose prices and limits are not the call's.
    fn went_elsewhere(&self, policy: &Policy, debits: &Debits) -> bool {
        let named = self
            .scoped
            .and_then(|it| policy.upstream_of(&it.route.labels));
        let both = named.zip(debits.upstream());
        self.end.outcome != CallOutcome::NotSent
            && both.is_some_and(|(named, granted)| named.name != *granted)
    }
}

/// What has just been undone for an unused grant of a reported call's attempt. The default is for an attempt without one.
#[derive(Clone, Copy, Default)]
struct Instead {
    /// The units that were refunded. The call's settlement is net of them.
    refunded: Units,
    /// True if the grant had expired, so that the ledger has counted a call already.
    is_counted: bool,
}

impl Target {
    /// Reverses the booking of a running call whose attempt has asked again, got this grant, and was sent with it. Its caller has
    /// then never heard that it was let through. The ask alone does not prove that, since it may have been held up on its way.
    pub(super) fn reverse_unheard(
        &mut self,
        now: Time,
        (grant, owner): (&Grant, Owner),
        end: &CallEnd<'_>,
    ) -> Option<Settlement> {
        if self.books.bookings.open_count() == 0 || end.outcome == CallOutcome::NotSent {
            return None;
        }
        let key =
            self.books
                .bookings
                .running(grant.start.at, grant.admission, grant.basis()?.attempt)?;
        let mut reversal = None;
        // The booking of another principal is of another call, and stays.
        (self.correct(now, key, owner, &end.unsent(), Some(&mut reversal))).ok()?;
        reversal
    }

    /// See [`State::policy_of_report`](crate::State::policy_of_report).
    pub(crate) fn policy_of_report(&self, admission: u128, report: &Report) -> Option<&Policy> {
        // The grant of a call that went elsewhere is refunded, and its policy may not know the other upstream.
        let named = self.policies.settings().upstream_of(&report.labels);
        let is_its = |it: &&Debits| named.zip(it.upstream()).is_none_or(|(a, b)| a.name == *b);
        let debits = self.debits_of_attempt(admission, report.attempt);
        match debits.filter(is_its).and_then(|it| it.basis.as_ref()) {
            Some(basis) => self.policies.at_version(basis.policy_version),
            None => self.policies.in_force(),
        }
    }

    /// The charges of the open booking or the live grant that a report of this attempt would settle.
    fn debits_of_attempt(&self, admission: u128, attempt: u64) -> Option<&Debits> {
        let of_attempt = BookingKey::of_attempt(admission, attempt);
        if let Some(key) = self.books.bookings.key_of(of_attempt) {
            return Some(&self.books.bookings.get(key)?.debits);
        }
        let newest = || match self.calls.get(admission)?.state {
            AdmissionState::Granted(id) => Some(id),
            AdmissionState::Inactive | AdmissionState::Waiting(_) | AdmissionState::Reported => {
                None
            }
        };
        let id = self.books.bookings.replaced(of_attempt).or_else(newest)?;
        let grant = self.grants.live(id)?;
        let is_its = grant.basis()?.attempt == attempt && !self.is_unheard_prepaid(grant);
        is_its.then_some(grant.debits.as_deref()?)
    }

    /// True if a report of this grant's attempt shows that none of its prepaid calls has started. A holder tells of them in steps.
    fn is_unheard_prepaid(&self, grant: &Grant) -> bool {
        self.rules.refunds_unheard_prepaid_grants()
            && grant.prepaid.is_some()
            && grant.last_step().is_none()
    }

    /// Charges an ungated call once, or corrects what an earlier report or a grant of its attempt was booked at.
    pub(crate) fn report(
        &mut self,
        now: Time,
        call: &Ungated<'_>,
        journal: Journal<'_>,
    ) -> Result<ReportOutcome, Refusal> {
        if !self.rules.corrects_bookings() {
            return self.report_recent(now, call, journal);
        }
        let attempt = BookingKey::of_attempt(call.id.key, call.id.attempt);
        let outcome = if let Some(key) = self.books.bookings.key_of(attempt) {
            match self.correct_reported(now, key, call, journal)? {
                ReleaseOutcome::Applied => ReportOutcome::Settled,
                ReleaseOutcome::Already | ReleaseOutcome::Expired | ReleaseOutcome::Unknown => {
                    ReportOutcome::Already
                }
            }
        } else if self.books.bookings.is_finished(attempt) {
            ReportOutcome::Already
        } else if let Some(id) = self.books.bookings.replaced(attempt) {
            self.release_reported(now, id, call, journal)?;
            ReportOutcome::Settled
        } else {
            self.report_recent(now, call, journal)?
        };
        self.books
            .bookings
            .finish(now, (call.member.tenant, attempt), None);
        Ok(outcome)
    }

    /// Charges an ungated call, unless the record of its id shows that its attempt was charged already.
    fn report_recent(
        &mut self,
        now: Time,
        call: &Ungated<'_>,
        journal: Journal<'_>,
    ) -> Result<ReportOutcome, Refusal> {
        let key = call.id.key;
        match self.calls.report(call.id)? {
            Reported::Settled => return Ok(ReportOutcome::Settled),
            Reported::Already => return Ok(ReportOutcome::Already),
            Reported::Granted(id) => {
                let released = self.release_reported(now, id, call, journal);
                let settled = released.is_ok_and(|it| it == ReleaseOutcome::Applied);
                return Ok(if settled {
                    ReportOutcome::Settled
                } else {
                    ReportOutcome::Already
                });
            }
            Reported::Newest => {
                self.charge_ungated(now, call, Instead::default(), journal);
                self.drop_ticket(now, key);
                self.calls.mark_reported(call.id, call.member.queue);
            }
            Reported::Other => self.charge_ungated(now, call, Instead::default(), journal),
        }
        // An ask of this attempt may still arrive, and has to be stale.
        match self.calls.get(key).map(|admission| &admission.state) {
            Some(AdmissionState::Inactive) => self.deactivate(now, key),
            Some(AdmissionState::Reported) => {
                self.calls.forget_later(now, key);
            }
            Some(AdmissionState::Waiting(_) | AdmissionState::Granted(_)) | None => {}
        }
        self.enforce_id_bound(now);
        Ok(ReportOutcome::Charged)
    }

    /// Releases the grant of a reported call's attempt. If the call went elsewhere, or the grant was for many calls, the grant is
    /// refunded and the call charged.
    fn release_reported(
        &mut self,
        now: Time,
        id: GrantId,
        call: &Ungated<'_>,
        mut journal: Journal<'_>,
    ) -> Result<ReleaseOutcome, Refusal> {
        let unused = self.grants.live(id).filter(|grant| {
            let debits = grant.debits.as_deref();
            debits.is_some_and(|it| call.went_elsewhere(self.policies.settings(), it))
                || (call.end.outcome != CallOutcome::NotSent && self.is_unheard_prepaid(grant))
        });
        let Some((refunded, is_prepaid)) = unused.map(|it| (it.charge.units, it.prepaid.is_some()))
        else {
            let released = self.release(now, id, call.id.owner, call.end, journal)?;
            return Ok(released.outcome);
        };
        self.release(now, id, call.id.owner, call.end.unsent(), None)?;
        let instead = Instead {
            refunded,
            is_counted: false,
        };
        self.charge_ungated(now, call, instead, journal.as_deref_mut());
        if let Some(Some(settlement)) = journal.filter(|_| is_prepaid) {
            // The calls of a prepaid grant are counted only when they are known to have started.
            settlement.prepaid = Some(PrepaidCalls {
                started: 1,
                ended: 1,
                ..PrepaidCalls::default()
            });
        }
        Ok(ReleaseOutcome::Applied)
    }

    /// Corrects the open booking of a reported call's attempt. If that is of an expired grant and the call went elsewhere, the
    /// booking is reversed and the call charged.
    fn correct_reported(
        &mut self,
        now: Time,
        key: BookingKey,
        call: &Ungated<'_>,
        journal: Journal<'_>,
    ) -> Result<ReleaseOutcome, Refusal> {
        let unused = self.books.bookings.get(key).filter(|open| {
            // A running call is booked under the key of its attempt, which an earlier call with the same id may still have.
            open.booked.estimated == Some(EstimateCause::Expired)
                && call.went_elsewhere(self.policies.settings(), &open.debits)
                && self.books.bookings.get(open.attempt).is_none()
        });
        let Some(open) = unused else {
            let corrected = self.correct(now, key, call.id.owner, &call.end, journal)?;
            return Ok(corrected.outcome);
        };
        let instead = Instead {
            refunded: self.dimensions.indexed(&open.counted),
            is_counted: open.debits.bill.is_some() && self.rules.counts_moved_calls_once(),
        };
        self.correct(now, key, call.id.owner, &call.end.unsent(), None)?;
        self.charge_ungated(now, call, instead, journal);
        Ok(ReleaseOutcome::Applied)
    }

    /// Charges and books an ungated call, which may have been sent `instead` of one with a grant.
    fn charge_ungated(
        &mut self,
        now: Time,
        call: &Ungated<'_>,
        instead: Instead,
        journal: Journal<'_>,
    ) {
        let forecast = self.planner().forecast(call.member.queue, &call.bounds);
        let known = call.end.as_known();
        let mut units = self.counted_by_provider(call, &forecast);
        let mut own = self.dimensions.each(|it| forecast.own_use(it, &known));
        if known.is_billed() && !known.billing.is_refused {
            self.count_request(&mut own);
        }
        let bill = call.scoped.and_then(|it| it.bill.as_ref());
        let booked = bill.map(|bill| bill.booked(&forecast, &known));
        let mut row = Detail::default();
        if let Some((bill, booked)) = bill.zip(booked) {
            if known.is_billed() {
                let mut entry = Entry::of_call(call.member.tenant, bill, booked);
                entry.calls = u32::from(!instead.is_counted);
                row = self.book(now, entry);
            }
            units = self.dimensions.with_money(&units, booked.micro_usd());
            own = self.dimensions.with_money(&own, booked.micro_usd());
        }
        let start = now.before(call.age);
        let unlabelled = Labels::NONE;
        let labels = call.scoped.map_or(&unlabelled, |it| &it.route.labels);
        let claimed = Claimed {
            names: (call.member.tenant, call.member.priority, labels),
            start,
            bill: bill.zip(booked),
            shared: &Units::default(),
            withheld: &Units::default(),
            used: &own,
        };
        let ceiling = self.ceiling(now, &call.end, &claimed);
        let (units, shared) = (
            Ceiling::bound(ceiling, &units),
            Ceiling::bound(ceiling, &own),
        );
        let uses = Uses {
            of_provider: &units,
            own: &shared,
            of_tenant: &own,
        };
        let debits = self.charge_accounts(now, call, forecast, uses);
        let billed = self.dimensions.billed();
        let of_limit = |limit: &Limit, index| uses.counted_by(billed.of_rate(limit, index));
        self.count_ungated(now, start, (&units, of_limit), self.timing().busy());
        self.fair_queue
            .serve_ungated(call.member, self.meters.share(&units));
        if let Some(settlement) = journal.filter(|_| self.rules.corrects_bookings()) {
            let names = (call.member.tenant, call.member.priority);
            let recorded = if debits.is_some() { &own } else { &units };
            *settlement = Some(Settlement::of(
                &self.dimensions,
                names,
                bill,
                &instead.refunded,
                recorded,
            ));
        }
        if let Some(debits) = debits {
            self.keep_report_open(now, call, debits, (booked, row), uses);
        }
    }

    /// Keeps the booking of a reported call open, for which the limits that follow the bill count these `uses`.
    fn keep_report_open(
        &mut self,
        now: Time,
        call: &Ungated<'_>,
        debits: Debits,
        (booked, row): (Option<Booked>, Detail),
        uses: Uses<'_>,
    ) {
        let attempt = BookingKey::of_attempt(call.id.key, call.id.attempt);
        let booking = OpenBooking {
            attempt,
            owner: call.id.owner.digest,
            tenant: call.member.tenant.clone(),
            priority: call.member.priority.clone(),
            start: Start {
                at: now.before(call.age),
                within: None,
            },
            booked_at: now,
            booked: Booked {
                estimated: call.end.open_cause(),
                ..booked.unwrap_or_default()
            },
            row,
            counted: self.dimensions.amounts(uses.of_tenant),
            withheld: self.dimensions.withheld(uses.of_tenant, uses.own),
            reserved: Amounts::default(),
            debits,
            of_provider: match call.end.open_cause() {
                Some(EstimateCause::Running) if self.rules.forgets_unsent_reports() => {
                    self.dimensions.amounts(uses.of_provider)
                }
                _ => Amounts::default(),
            },
        };
        self.add_booking(now, attempt, booking);
    }

    /// The units that the provider is taken to have counted for an ungated call.
    fn counted_by_provider(&self, call: &Ungated<'_>, forecast: &Forecast) -> Units {
        let (end, policy) = (call.end, self.policies.settings());
        match end.outcome {
            CallOutcome::NotSent => return Units::default(),
            CallOutcome::Throttled { .. } if !policy.rejected_counts => return Units::default(),
            CallOutcome::Ok | CallOutcome::Failed | CallOutcome::Throttled { .. } => {}
        }
        let mut units = if end.open_cause() == Some(EstimateCause::Running) {
            call.bounds.upper
        } else {
            (self.dimensions).each(|it| forecast.get(it).map_or(0, |it| it.estimate))
        };
        for (units, known) in units.iter_mut().zip(end.known) {
            let least = if end.is_incomplete() { *units } else { 0 };
            *units = known.map_or(*units, |known| known.max(least));
        }
        self.count_request(&mut units);
        units
    }

    /// Charges an ungated call to its accounts. Returns the record of that if its booking stays open.
    fn charge_accounts(
        &mut self,
        now: Time,
        call: &Ungated<'_>,
        forecast: Forecast,
        units: Uses<'_>,
    ) -> Option<Debits> {
        let Scoped { route, bill, .. } = call.scoped?;
        let basis = Basis {
            policy_version: self.policies.version(),
            attempt: call.id.attempt,
            forecast,
        };
        let cause = call.end.open_cause();
        let mut debits = cause.map(|_| Debits::of_ungated(route, bill.clone(), basis));
        let caller = route.caller(self.policies.settings(), call.member.tenant);
        let start = now.before(call.age);
        (self.accounts).charge_ungated(now, (caller, route), start, units, debits.as_mut());
        debits?.for_correction()
    }

    /// Counts a start without a grant against the limits. `of_limit` gives the units for each limit and the index of its
    /// dimension, and `busy` is the horizon if other calls wait.
    pub(super) fn count_ungated(
        &mut self,
        now: Time,
        start: Time,
        (units, of_limit): (&Units, impl Fn(&Limit, usize) -> u64),
        busy: Option<Micros>,
    ) {
        self.traffic.record_cost(units);
        let pace = Pace {
            largest: self.traffic.largest(),
            busy,
            rules: self.rules,
            spacing: Spacing::of(self.rules),
            passing: Passing::Never,
        };
        self.meters.charge_ungated(now, start, of_limit, pace);
    }
}
