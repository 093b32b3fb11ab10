//! Ends grants and places in the queue: release, cancel, extend, and undoing a start.

use super::scoped::Ceiling;
use super::{Journal, Target};
use crate::calls::{AskId, Cancelled};
use crate::estimate::{Counted, Recount, Weights};
use crate::grants::{Grant, NotOwned};
use crate::invariant::Certain;
use crate::limits::{HOLD_MAX_DEFAULT, HUGE_PROMPT_PART};
use crate::meters::{Dimensions, Passing};
use crate::queue::ticket::{Presence, Ticket};
use crate::queue::{Ending, Event, Member};
use crate::types::owner::Owner;
use crate::types::time::Time;
use crate::types::units::{Known, Units, at};
use crate::{
    Amounts, Billing, Booked, CallOutcome, CancelOutcome, DimensionName, EnforcedBy, EstimateCause,
    ExtendOutcome, GrantId, KnownEnd, Micros, Refusal, ReleaseOutcome, Released, Response,
    ScopedLimit,
};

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
    pub(crate) billing: Billing,
    /// True if the ledger has counted the call already, by a report that has been reversed.
    pub(crate) is_counted: bool,
}

impl<'a> CallEnd<'a> {
    pub(super) fn as_known(&self) -> KnownEnd<'a> {
        KnownEnd {
            outcome: self.outcome,
            actual: self.actual,
            billing: self.billing,
        }
    }

    /// The end of a grant or a booking that this call has not used.
    pub(super) fn unsent(&self) -> CallEnd<'a> {
        CallEnd {
            outcome: CallOutcome::NotSent,
            billing: Billing::default(),
            ..*self
        }
    }

    /// True if the call may have used more than `actual` says, even in the dimensions that this has.
    pub(super) fn is_incomplete(&self) -> bool {
        let is_cut = self.billing.estimated == Some(EstimateCause::Partial);
        (is_cut && !self.billing.is_whole) || self.open_cause().is_some()
    }

    /// Why the call's booking has to stay open; `None` if this end is final.
    pub(super) fn open_cause(&self) -> Option<EstimateCause> {
        let cause = self.billing.estimated.filter(|it| it.is_open());
        cause.filter(|_| self.as_known().is_billed())
    }

    /// The reported use of a call whose response broke off, in only those dimensions where it exceeds the charge.
    fn beyond_charge(&self, grant: &Grant, dimensions: &Dimensions) -> (Known, Amounts) {
        let mut known = *self.known;
        for (index, known) in known.iter_mut().enumerate() {
            *known = known.filter(|units| *units >= at(&grant.charge.units, index));
        }
        let actual = self.actual.iter().filter(|(dimension, units)| {
            *units >= dimensions.units_of(&grant.charge.units, dimension)
        });
        let actual = actual.map(|(dimension, units)| (dimension.clone(), units));
        (known, Amounts::from_sorted(actual.collect()))
    }
}

/// The use that a call is billed for.
struct OwnUse {
    of_tenant: Units,
    /// The part of it that shared limits take.
    shared: Units,
    /// See [`Recount::keeps_reservations`].
    keeps_reservations: bool,
    /// True if it may be corrected.
    is_open: bool,
}

/// What a provider keeps of a call's charge, whatever the call has used.
#[derive(Clone, Copy)]
pub(super) struct Kept {
    pub(super) units: Units,
    /// True if the request has failed by its own fault. Its tenant's rates then keep these units too, and not only its turns.
    pub(super) is_by_request: bool,
}

impl Target {
    /// Settles a grant with the reported outcome.
    pub(crate) fn release(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
        end: CallEnd<'_>,
        mut journal: Journal<'_>,
    ) -> Result<Released, Refusal> {
        let mut grant = match self.grants.release(now, id, owner) {
            Ok(grant) => grant,
            Err(NotOwned::Foreign) => return Err(Refusal::NotOwner),
            Err(why) => {
                let late = self.release_late(now, id, owner, &end, journal)?;
                return late.map_or_else(|| self.grants.not_released(id, why), Ok);
            }
        };
        if grant.prepaid.is_some() {
            return Ok(self.release_all(now, id, &mut grant, end, journal));
        }
        self.books.bookings.forget_replaced(id, &grant);
        let reversal = self.reverse_unheard(now, (&grant, owner), &end);
        let end = CallEnd {
            is_counted: reversal.is_some() && self.rules.forgets_unsent_reports(),
            ..end
        };
        let price = self.end_grant(now, id, &mut grant, end, journal.as_deref_mut());
        if let (Some(reversal), Some(Some(settlement))) = (reversal, journal) {
            settlement.include(reversal);
        }
        Ok(Released::new(ReleaseOutcome::Applied, price))
    }

    /// Books and settles the released grant of one call. Returns its price, if it has one.
    fn end_grant(
        &mut self,
        now: Time,
        id: GrantId,
        grant: &mut Grant,
        end: CallEnd<'_>,
        journal: Journal<'_>,
    ) -> Option<Booked> {
        let ceiling = self.ceiling_of(now, grant, &end);
        let kept = self.kept_by_provider(grant, &end);
        let is_huge = self.has_huge_prompt(grant, end.known);
        let believed = ceiling.map(|it| it.believed(&self.dimensions, grant, &end));
        self.follow_response(
            now,
            grant,
            &believed.as_ref().map_or(end, |it| it.end(&end)),
        );
        if let CallOutcome::Throttled { retry_after } = end.outcome {
            self.hold_after_429(now, grant, retry_after);
            self.fair_queue
                .count_calls(grant.queue, Event::Throttled, 1);
        }
        // What is known of a call that broke off or goes on is only a lower bound for the provider's limits.
        let is_partial = end.response.is_some_and(|it| it.is_partial)
            || (grant.basis().is_some() && end.is_incomplete());
        let beyond = is_partial.then(|| end.beyond_charge(grant, &self.dimensions));
        let (known, actual) = beyond
            .as_ref()
            .map_or((end.known, end.actual), |(known, actual)| (known, actual));
        let billed = self.book_release(now, id, grant, &end, actual);
        let price = billed.booked.map(|it| self.as_answered(it));
        if end.outcome == CallOutcome::Ok && !is_partial {
            self.learn_use(now, grant, &end, (billed.booked, ceiling, is_huge));
        }
        let Some(mut used) = self.used(grant, known, end.outcome) else {
            self.refund(now, grant, Ending::Over, journal);
            return price;
        };
        if let Some(price) = price {
            used = self.dimensions.with_money(&used, price.micro_usd());
        }
        let used = Ceiling::bound(ceiling, &used);
        let own = self.own_use(grant.basis(), &end.as_known(), price);
        let cause = end.open_cause().filter(|_| grant.basis().is_some());
        let own = own.map(|of_tenant| OwnUse {
            shared: Ceiling::bound(ceiling, &of_tenant),
            keeps_reservations: ceiling.is_none_or(|it| !it.refunds),
            of_tenant,
            is_open: cause.is_some(),
        });
        self.settle(
            now,
            grant,
            (&used, own.as_ref(), kept),
            end.sent_late,
            journal,
        );
        if let Some((cause, own)) = cause.zip(own) {
            self.keep_open(
                now,
                id,
                grant,
                (billed, cause),
                (&own.of_tenant, &own.shared),
            );
        }
        price
    }

    /// True if a call's `known` input is huge for a cap that it shares with other tenants. Its excess over its lower bound is then
    /// huge too, and in the estimates of all tenants would make their small calls look too large for the rest of that cap.
    fn has_huge_prompt(&self, grant: &Grant, known: &Known) -> bool {
        let has_several_tenants = self.fair_queue.tenant_count() > 1;
        if Passing::of(self.rules, self.policies.settings(), has_several_tenants)
            != Passing::PausesWithRoom
        {
            return false;
        }
        let dimensions = [DimensionName::INPUT_TOKENS, DimensionName::TOKENS];
        let [input, sum] = dimensions.map(|it| self.dimensions.named(it));
        let prompt = input.and_then(|it| *known.get(it)?).unwrap_or(0);
        input.into_iter().chain(sum).any(|index| {
            let debits = grant.debits.as_deref();
            let found = debits.and_then(|it| self.accounts.cap_at_provider(it, index));
            let cap = found
                .unwrap_or(u64::MAX)
                .min(self.meters.largest_fitting(index));
            prompt > cap / HUGE_PROMPT_PART
        })
    }

    /// Lets the estimates learn from a call that was served, and whose response was whole. A use above its `ceiling`, or with a
    /// prompt that `is_huge`, teaches only those of its own tenant.
    fn learn_use(
        &mut self,
        now: Time,
        grant: &Grant,
        end: &CallEnd<'_>,
        (price, ceiling, is_huge): (Option<Booked>, Option<Ceiling>, bool),
    ) {
        let reserved = grant.reserved_part(&self.dimensions);
        let uncertain = grant.charge.uncertain.as_deref();
        if uncertain.is_none() && reserved.is_none() {
            return;
        }
        let known = self.use_to_learn(grant, end.known, end.response);
        // An estimate teaches nothing.
        let known = price.map_or(known, |price| {
            let is_known = matches!(price.estimated, None | Some(EstimateCause::DefaultPrice));
            self.dimensions
                .with_money(&known, is_known.then(|| price.micro_usd()))
        });
        let weights = Weights::of(grant.start.at, now, |index| self.meters.period_of(index));
        let used = known.map(|units| units.unwrap_or(0));
        let teaches_all = !is_huge && Ceiling::bound(ceiling, &used) == used;
        for uncertain in uncertain.into_iter().chain(&reserved) {
            self.fair_queue
                .learn((grant.queue, teaches_all), uncertain, &known, &weights);
        }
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

    /// Replaces the charge of an ended grant by what was `used`, in the limits and in the tags. Those that count the bill
    /// get the `own` use if that is told apart.
    fn settle(
        &mut self,
        now: Time,
        grant: &mut Grant,
        (used, own, kept): (&Units, Option<&OwnUse>, Option<Kept>),
        sent_late: Option<Micros>,
        journal: Journal<'_>,
    ) {
        let corrected_later = own.filter(|it| it.is_open);
        self.record(
            journal,
            grant,
            corrected_later.map_or(used, |it| &it.of_tenant),
        );
        let mut debits = grant.debits.take();
        let recount = Recount {
            charge: &grant.charge,
            of_provider: Some(used),
            own: own.map(|it| &it.shared),
            of_tenant: own.map(|it| &it.of_tenant),
            in_own_rates: kept
                .as_ref()
                .filter(|it| it.is_by_request)
                .map(|it| &it.units),
            is_open: corrected_later.is_some(),
            keeps_reservations: own.is_none_or(|it| it.keeps_reservations),
        };
        if let Some(debits) = &mut debits {
            let in_turns = kept.map_or(*used, |it| {
                std::array::from_fn(|index| at(used, index).max(at(&it.units, index)))
            });
            self.end_accounts(now, grant, debits, Some(&in_turns), Ending::Over);
            self.as_caller(grant.queue, debits, |accounts, caller, debits| {
                let sent = (grant.start, sent_late);
                accounts.recount(now, (caller, debits), sent, |it| recount.change(it));
            });
        }
        if own.is_some() {
            self.recount_rates(now, (grant.start, sent_late), |it| recount.change(it));
        } else {
            self.meters
                .settle(now, grant.start, &grant.charge, used, sent_late);
        }
        grant.debits = debits;
        let counted = self.meters.with_reservations(used, &grant.charge.units);
        if counted != grant.charge.units {
            self.fair_queue.returns_mut().starts_changed();
        }
        let change = grant.share_change(&self.meters, &grant.charge.units, &counted);
        self.fair_queue
            .end_grant(now, grant.queue, change, Ending::Over);
    }

    /// Takes back the whole charge of an ended grant.
    fn refund(&mut self, now: Time, grant: &mut Grant, ending: Ending, journal: Journal<'_>) {
        self.record(journal, grant, &Units::default());
        if let Some(mut debits) = grant.debits.take() {
            self.end_accounts(now, grant, &mut debits, None, ending);
            self.as_caller(grant.queue, &mut debits, |accounts, caller, debits| {
                accounts.recount(now, (caller, debits), (grant.start, None), |it| {
                    Some((grant.charge.at(it.index), Counted::NONE))
                });
            });
            grant.debits = Some(debits);
        }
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

    /// Gives up what an attempt has, unless a newer ask of it was seen.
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
                if self.refund_unused(now, grant, id.owner, journal) {
                    self.deactivate(now, id.key);
                    return Ok(CancelOutcome::GrantRefunded);
                }
            }
            Cancelled::Replaced(grant) => {
                if self.refund_unused(now, grant, id.owner, journal) {
                    self.calls.mark_refunded(id);
                    return Ok(CancelOutcome::GrantRefunded);
                }
                return Ok(CancelOutcome::Stale);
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

    /// Ends and refunds a live grant, unless one of its prepaid calls has started. True if it has done so.
    fn refund_unused(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
        journal: Journal<'_>,
    ) -> bool {
        if self.grants.live(id).and_then(Grant::last_step).is_some() {
            return false;
        }
        let Ok(mut grant) = self.grants.release(now, id, owner) else {
            return false;
        };
        self.books.bookings.forget_replaced(id, &grant);
        self.refund(now, &mut grant, Ending::Over, journal);
        true
    }

    /// Extends the lifetime of a live grant and its slots, whose call may have been sent by now.
    pub(crate) fn extend(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
        sent_late: Option<Micros>,
    ) -> Result<ExtendOutcome, Refusal> {
        let (grant, start) =
            match self
                .grants
                .extend(id, owner, self.timing().grant_expiry(now), sent_late)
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
}
