//! Ends grants and places in the queue: release, cancel, extend, report, and undoing a start.

use super::{Journal, Scoped, Target};
use crate::calls::{AdmissionState, AskId, Cancelled, Reported};
use crate::estimate::Weights;
use crate::grants::{Grant, NotOwned};
use crate::invariant::Certain;
use crate::limits::{HOLD_MAX_DEFAULT, UNRELEASED_MEMORY_MIN};
use crate::meters::Pace;
use crate::queue::ticket::{Presence, Ticket};
use crate::queue::{Ending, Event, Member};
use crate::types::owner::Owner;
use crate::types::time::Time;
use crate::types::units::{Known, Units, is_zero};
use crate::{
    Amounts, CallOutcome, CancelOutcome, EnforcedBy, ExtendOutcome, GrantId, Micros, Refusal,
    ReleaseOutcome, Released, ReportOutcome, Response, ScopedLimit,
};

/// A call sent ungated, with its names resolved.
pub(crate) struct Ungated<'a> {
    /// The call's attempt, with an ask number above that of any real ask.
    pub(crate) id: AskId,
    pub(crate) member: Member<'a>,
    pub(crate) known: Known,
    /// The units in `known` by the names of their dimensions, as prices need them.
    pub(crate) actual: &'a Amounts,
    /// The call's accounts and prices; `None` under a policy without either.
    pub(crate) scoped: Option<&'a Scoped>,
    /// How long ago the call was sent.
    pub(crate) age: Micros,
}

/// How a granted call ended, with its names resolved.
#[derive(Clone, Copy)]
pub(crate) struct CallEnd<'a> {
    pub(crate) known: &'a Known,
    /// The units in `known` by the names of their dimensions, as prices need them.
    pub(crate) actual: &'a Amounts,
    pub(crate) outcome: CallOutcome,
    /// See [`crate::Release::sent_late`].
    pub(crate) sent_late: Option<Micros>,
    pub(crate) response: Option<&'a Response>,
}

impl Target {
    /// When a grant that is given or extended now ends, unless it is released.
    pub(super) fn grant_expiry(&self, now: Time) -> Time {
        now.after(self.meters.longest_period().max(UNRELEASED_MEMORY_MIN))
    }

    /// Settles a grant with the reported outcome.
    pub(crate) fn release(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
        end: CallEnd<'_>,
        journal: Journal<'_>,
    ) -> Result<Released, Refusal> {
        let mut grant = match self.grants.release(now, id, owner) {
            Ok(grant) => grant,
            Err(why) => return self.not_released(id, why),
        };
        if grant.prepaid.is_some() {
            return Ok(self.release_all(now, id, &mut grant, end, journal));
        }
        let is_partial = end.response.is_some_and(|it| it.is_partial);
        let beyond = is_partial.then(|| self.beyond_charge(&grant, &end));
        let (known, actual) = beyond
            .as_ref()
            .map_or((end.known, end.actual), |(known, actual)| (known, actual));
        let CallEnd {
            outcome, sent_late, ..
        } = end;
        self.follow_response(now, &mut grant, &end);
        if let CallOutcome::Throttled { retry_after } = outcome {
            self.hold_after_429(now, &grant, retry_after);
            self.fair_queue
                .count_calls(grant.queue, Event::Throttled, 1);
        }
        let price = self.book_release(id, &grant, outcome, actual);
        if let (CallOutcome::Ok, Some(uncertain)) = (outcome, &grant.charge.uncertain)
            && !is_partial
        {
            let known = self.use_to_learn(&grant, known, end.response);
            // An estimate teaches nothing.
            let known = price.map_or(known, |price| {
                self.with_money(&known, (!price.is_estimate).then(|| price.micro_usd()))
            });
            let weights = Weights::of(grant.start.at, now, |index| self.meters.period_of(index));
            self.fair_queue
                .learn(grant.queue, uncertain, &known, &weights);
        }
        let mut used = self.used(&grant, known, outcome);
        if let (Some(used), Some(price)) = (&mut used, price) {
            *used = self.with_money(used, price.micro_usd());
        }
        match used {
            Some(used) => self.settle(now, &mut grant, &used, sent_late, journal),
            None => self.refund(now, &mut grant, Ending::Over, journal),
        }
        Ok(Released {
            outcome: ReleaseOutcome::Applied,
            price: price.map(|price| price.pico_usd),
        })
    }

    /// The answer to the release of a grant that its caller does not have.
    pub(super) fn not_released(&self, id: GrantId, why: NotOwned) -> Result<Released, Refusal> {
        let outcome = match why {
            NotOwned::Released => ReleaseOutcome::Already,
            NotOwned::Expired => ReleaseOutcome::Expired,
            NotOwned::Unknown => ReleaseOutcome::Unknown,
            NotOwned::Foreign => return Err(Refusal::NotOwner),
        };
        let price = self.grants.price(id);
        Ok(Released { outcome, price })
    }

    /// Holds the target after a 429, or only those of the provider's limits that count the call among some others.
    pub(super) fn hold_after_429(&mut self, now: Time, grant: &Grant, retry_after: Micros) {
        let policy = self.policies.settings();
        let scoped = policy
            .scoped_limits
            .iter()
            .filter(|limit| limit.enforced_by == EnforcedBy::Provider);
        let periods = policy
            .limits
            .iter()
            .map(|limit| limit.per)
            .chain(scoped.filter_map(ScopedLimit::nominal_period));
        let hold_max = if self.rules.bounds_holds() {
            policy
                .hold_max
                .unwrap_or(periods.fold(HOLD_MAX_DEFAULT, Micros::max))
        } else {
            Micros::MAX
        };
        let until = now.after(retry_after.min(hold_max));
        if !grant
            .debits
            .as_ref()
            .is_some_and(|debits| self.accounts.hold(now, policy, debits, until))
        {
            self.traffic.hold(until);
        }
    }

    /// The units that a call has used; `None` if the provider has not counted the call.
    fn used(&self, grant: &Grant, known: &Known, outcome: CallOutcome) -> Option<Units> {
        let mut used = grant.charge.units;
        let policy = self.policies.settings();
        match outcome {
            CallOutcome::NotSent => return None,
            CallOutcome::Throttled { .. } if !policy.rejected_counts => return None,
            CallOutcome::Throttled { .. } if policy.provider.is_none() => return Some(used),
            // What a refused call costs at its provider is in the provider account. Its tenant has used no tokens.
            CallOutcome::Ok | CallOutcome::Failed | CallOutcome::Throttled { .. } => {}
        }
        for (used, known) in used.iter_mut().zip(known) {
            *used = known.unwrap_or(*used);
        }
        Some(used)
    }

    /// Replaces the charge of an ended grant by what was used, in the meters and in the tags.
    fn settle(
        &mut self,
        now: Time,
        grant: &mut Grant,
        used: &Units,
        sent_late: Option<Micros>,
        journal: Journal<'_>,
    ) {
        self.record(journal, grant, used);
        self.settle_accounts(now, grant, Some(used), sent_late, Ending::Over);
        self.meters
            .settle(now, grant.start, &grant.charge, used, sent_late);
        let counted = self.meters.with_reservations(used, &grant.charge.units);
        if counted != grant.charge.units {
            self.fair_queue.returns_mut().starts_changed();
        }
        // Both shares are computed with the current caps, so a changed cap alone does not move the tags.
        let change = if is_zero(&counted) {
            grant.share.refunded()
        } else {
            self.meters
                .share(&counted)
                .minus(self.meters.share(&grant.charge.units))
        };
        self.fair_queue
            .end_grant(now, grant.queue, change, Ending::Over);
    }

    /// Takes back the whole charge of an ended grant.
    fn refund(&mut self, now: Time, grant: &mut Grant, ending: Ending, journal: Journal<'_>) {
        self.record(journal, grant, &Units::default());
        self.settle_accounts(now, grant, None, None, ending);
        self.meters.refund(now, grant.start, &grant.charge);
        self.fair_queue.returns_mut().starts_changed();
        self.fair_queue
            .end_grant(now, grant.queue, grant.share.refunded(), ending);
    }

    /// Undoes a start that was not used. The call waits again at its old place.
    pub(super) fn undo(
        &mut self,
        now: Time,
        id: GrantId,
        member: Member<'_>,
        journal: Journal<'_>,
    ) {
        let Some(mut grant) = self
            .grants
            .revoke(id)
            .certain("only live grants are undone")
        else {
            return;
        };
        self.refund(now, &mut grant, Ending::Undone, journal);
        // The ask that undid the start decides about this ticket in the same operation.
        let ticket = Ticket {
            place: grant.place,
            units: grant.charge.units,
            share: grant.share,
            due: now,
            check_at: now,
            active_from: now,
            presence: Presence::Lapsed,
            positions: self.positions_after_undo(member, &grant),
        };
        self.add_ticket(now, grant.admission, grant.queue, ticket);
    }

    /// Gives up what an attempt has, unless a newer ask was seen.
    pub(crate) fn cancel(
        &mut self,
        now: Time,
        id: AskId,
        journal: Journal<'_>,
    ) -> Result<CancelOutcome, Refusal> {
        match self.calls.cancel(id)? {
            Cancelled::Stale => return Ok(CancelOutcome::Stale),
            Cancelled::Place => {
                self.drop_ticket(now, id.key);
                return Ok(CancelOutcome::PlaceDropped);
            }
            Cancelled::Grant(grant) => {
                let is_used = self.grants.live(grant).and_then(Grant::last_step).is_some();
                if !is_used && let Ok(mut grant) = self.grants.release(now, grant, id.owner) {
                    self.refund(now, &mut grant, Ending::Over, journal);
                    self.deactivate(now, id.key);
                    return Ok(CancelOutcome::GrantRefunded);
                }
            }
            Cancelled::Unknown => {
                self.deactivate(now, id.key);
                self.enforce_id_bound(now);
            }
            // Extends the memory: the cancelled ask may still arrive.
            Cancelled::Inactive => self.deactivate(now, id.key),
            Cancelled::Nothing => {}
        }
        Ok(CancelOutcome::Nothing)
    }

    /// Extends the lifetime of a live grant and its slots, whose call may have been sent by now.
    pub(crate) fn extend(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
        sent_late: Option<Micros>,
    ) -> Result<ExtendOutcome, Refusal> {
        let (grant, start) = match self
            .grants
            .extend(id, owner, self.grant_expiry(now), sent_late)
        {
            Ok(extended) => extended,
            Err(NotOwned::Released | NotOwned::Expired) => return Ok(ExtendOutcome::Ended),
            Err(NotOwned::Unknown) => return Ok(ExtendOutcome::Unknown),
            Err(NotOwned::Foreign) => return Err(Refusal::NotOwner),
        };
        let sent_late = sent_late.filter(|_| grant.start != start);
        self.meters.confirm(now, start, &grant.charge, sent_late);
        if let Some(debits) = &mut grant.debits {
            self.accounts
                .confirm(now, debits, start, &grant.charge, sent_late);
            self.accounts.heartbeat(now, debits);
        }
        let expires_in = grant.expires.since(now);
        Ok(ExtendOutcome::Extended { expires_in })
    }

    /// Charges an ungated call, unless a grant of its attempt was charged already.
    pub(crate) fn report(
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
                let end = CallEnd {
                    known: &call.known,
                    actual: call.actual,
                    outcome: CallOutcome::Ok,
                    sent_late: None,
                    response: None,
                };
                let released = self.release(now, id, call.id.owner, end, journal);
                let settled = released.is_ok_and(|it| it.outcome == ReleaseOutcome::Applied);
                return Ok(if settled {
                    ReportOutcome::Settled
                } else {
                    ReportOutcome::Already
                });
            }
            Reported::Newest => {
                self.charge_ungated(now, call);
                self.drop_ticket(now, key);
                self.calls.mark_reported(call.id, call.member.queue);
            }
            Reported::Other => self.charge_ungated(now, call),
        }
        // The call has to be remembered as long as this report may be repeated.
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

    fn charge_ungated(&mut self, now: Time, call: &Ungated<'_>) {
        let mut units = call.known.map(Option::unwrap_or_default);
        if let Some(scoped) = call.scoped {
            self.count_request(&mut units);
            units = self.charge_ungated_scoped(now, call, scoped, units);
        }
        self.count_ungated(now, now.before(call.age), &units, self.busy());
        self.fair_queue
            .serve_ungated(call.member, self.meters.share(&units));
    }

    /// Counts a start without a grant against the limits. `busy` is the horizon if other calls wait.
    pub(super) fn count_ungated(
        &mut self,
        now: Time,
        start: Time,
        units: &Units,
        busy: Option<Micros>,
    ) {
        self.traffic.record_cost(units);
        let pace = Pace {
            largest: self.traffic.largest(),
            busy,
            rules: self.rules,
        };
        self.meters.charge_ungated(now, start, units, pace);
    }
}
