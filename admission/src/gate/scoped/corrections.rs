//! Keeps the estimate of a call open, and replaces it when the truth comes late.
//!
//! The provider's limits see no correction, unless a reported call was never sent. The provider has counted any other call
//! by then, and may have said what is left.

use super::bookings::{Billed, unknown_end};
use super::{Ceiling, Claimed};
use crate::accounts::Caller;
use crate::estimate::{Counted, Counting};
use crate::gate::{CallEnd, Journal, Target};
use crate::grants::Grant;
use crate::ledger::{BookingKey, Entry, OpenBooking, Replaced};
use crate::limits::{BOOKING_MEMORY, HELD_BOOKINGS_MAX, SWEEP_PER_OPERATION_MAX};
use crate::types::owner::Owner;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{
    Amounts, Booked, CallOutcome, EstimateCause, GrantId, HeldUse, Labels, ProviderCounts, Quota,
    Refusal, ReleaseOutcome, Released, Settlement, TenantName,
};

impl Target {
    /// Keeps the booking of an ended grant open, for which the limits that follow the bill now count the `own` units, or
    /// the `shared` ones if they count all tenants.
    pub(in crate::gate) fn keep_open(
        &mut self,
        now: Time,
        id: GrantId,
        grant: &mut Grant,
        (billed, cause): (Billed, EstimateCause),
        (own, shared): (&Units, &Units),
    ) {
        let attempt = grant.basis().map(|it| it.attempt);
        let queue = self.fair_queue.tenant(grant.queue);
        let debits = grant.debits.take().and_then(|it| it.for_correction());
        let (Some(attempt), Some(queue), Some(debits)) = (attempt, queue, debits) else {
            return;
        };
        let booking = OpenBooking {
            attempt: BookingKey::of_attempt(grant.admission, attempt),
            owner: grant.owner,
            tenant: queue.tenant().clone(),
            priority: queue.priority().clone(),
            start: grant.start,
            booked_at: now,
            booked: Booked {
                estimated: Some(cause),
                ..billed.booked.unwrap_or_default()
            },
            row: billed.row,
            counted: self.dimensions.amounts(own),
            withheld: self.dimensions.withheld(own, shared),
            reserved: self.reservation_of(grant),
            debits,
            of_provider: Amounts::default(),
        };
        self.add_booking(now, BookingKey::of_grant(id), booking);
    }

    /// The charge of a grant if any limit counts reservations, and otherwise nothing, which takes no memory.
    fn reservation_of(&self, grant: &Grant) -> Amounts {
        let policy = self.policies.settings();
        let scoped = policy.scoped_limits.iter().map(|it| it.provider_counts);
        let mut all = (policy.limits.iter().map(|it| it.provider_counts)).chain(scoped);
        if all.any(|it| it == ProviderCounts::Reservation) {
            self.dimensions.amounts(&grant.charge.units)
        } else {
            Amounts::default()
        }
    }

    pub(in crate::gate) fn add_booking(&mut self, now: Time, key: BookingKey, open: OpenBooking) {
        self.books.bookings.insert(key, Box::new(open));
        self.close_next_booking(now);
    }

    /// The answer to the release of a grant that is not live, if its booking is open or a late release has corrected it.
    pub(in crate::gate) fn release_late(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
        end: &CallEnd<'_>,
        journal: Journal<'_>,
    ) -> Result<Option<Released>, Refusal> {
        let key = BookingKey::of_grant(id);
        if self.books.bookings.get(key).is_some() {
            return self.correct(now, key, owner, end, journal).map(Some);
        }
        let already = || Released::new(ReleaseOutcome::Already, self.books.bookings.booked(key));
        Ok(self.books.bookings.is_finished(key).then(already))
    }

    /// Replaces the estimate of an open booking by what a release or a report says.
    pub(in crate::gate) fn correct(
        &mut self,
        now: Time,
        key: BookingKey,
        owner: Owner,
        end: &CallEnd<'_>,
        journal: Journal<'_>,
    ) -> Result<Released, Refusal> {
        let Some(open) = self.books.bookings.get(key) else {
            return Ok(ReleaseOutcome::Unknown.into());
        };
        if !owner.may_act_for(open.owner) {
            return Err(Refusal::NotOwner);
        }
        // An end that is itself open tells more only if it comes later in a call's life.
        let cause = end.open_cause();
        if cause.is_some() && cause <= open.booked.estimated {
            let booked = open.debits.bill.as_ref().map(|_| open.booked);
            return Ok(Released::new(ReleaseOutcome::Already, booked));
        }
        let Some(mut open) = self.books.bookings.remove(key) else {
            return Ok(ReleaseOutcome::Unknown.into());
        };
        let known = end.as_known();
        let priced = open.debits.bill.as_ref().zip(open.debits.basis.as_ref());
        let booked = priced.map(|(bill, basis)| {
            let booked = bill.booked(&basis.forecast, &known);
            let replaces = Some(Replaced {
                pico_usd: open.booked.pico_usd,
                row: Some(open.row),
                age: now.since(open.booked_at),
            });
            let entry = Entry {
                calls: 0,
                replaces,
                ..Entry::of_call(&open.tenant, bill, booked)
            };
            self.book(now, entry);
            booked
        });
        self.recount_booking(now, &mut open, (end, booked), journal);
        if cause.is_some() {
            open.booked = Booked {
                estimated: cause,
                ..booked.unwrap_or_default()
            };
            self.books.bookings.insert(key, open);
        } else {
            self.books.bookings.finish(now, (&open.tenant, key), booked);
        }
        Ok(Released::new(ReleaseOutcome::Applied, booked))
    }

    /// Lets the limits that follow the bill count what a call with an open booking is billed for after this `end`.
    fn recount_booking(
        &mut self,
        now: Time,
        open: &mut OpenBooking,
        (end, booked): (&CallEnd<'_>, Option<Booked>),
        journal: Journal<'_>,
    ) {
        let Some(own) = self.own_use(open.debits.basis.as_ref(), &end.as_known(), booked) else {
            return;
        };
        let counted = self.dimensions.indexed(&open.counted);
        if let Some(settlement) = journal {
            let (names, bill) = ((&open.tenant, &open.priority), open.debits.bill.as_ref());
            let recounted = Settlement::of(&self.dimensions, names, bill, &counted, &own);
            *settlement = Some(recounted);
        }
        let reserved = self.dimensions.indexed(&open.reserved);
        let (age, labels) = (now.since(open.start.at), open.debits.labels.clone());
        let withheld = self.dimensions.indexed(&open.withheld);
        let was_shared: Units =
            std::array::from_fn(|it| at(&counted, it).saturating_sub(at(&withheld, it)));
        let claimed = Claimed {
            names: (&open.tenant, &open.priority, &labels),
            start: open.start.at,
            bill: open.debits.bill.as_ref().zip(booked),
            shared: &was_shared,
            withheld: &withheld,
            used: &own,
        };
        let shared = match self.ceiling(now, end, &claimed) {
            // What was withheld stays so when the booking closes, or a trusted caller corrects it.
            None => std::array::from_fn(|it| {
                let more = at(&own, it).saturating_sub(at(&counted, it));
                at(&own, it).min(at(&was_shared, it).saturating_add(more))
            }),
            ceiling => Ceiling::bound(ceiling, &own),
        };
        let of_provider = std::mem::take(&mut open.of_provider);
        let unsent = (end.outcome == CallOutcome::NotSent && !of_provider.is_empty())
            .then(|| self.dimensions.indexed(&of_provider));
        if let Some(units) = &unsent {
            let route = self.accounts.route(&open.tenant, &open.priority, &labels);
            self.accounts
                .refund_ungated(now, &route, open.start.at, units);
        }
        let change = |it: Counting| {
            if let Some(units) = unsent.as_ref().filter(|_| !it.is_own) {
                let old = Counted::exact(at(units, it.index));
                return it.counts_after(age).then_some((old, Counted::NONE));
            }
            let least = it.least(&reserved);
            let of = |units: &Units| Counted::exact(at(units, it.index).max(least));
            let (old, new) = if it.is_of_tenant {
                (&counted, &own)
            } else {
                (&was_shared, &shared)
            };
            let new = if end.outcome == CallOutcome::NotSent {
                Counted::NONE
            } else {
                of(new)
            };
            it.follows_after(age).then(|| (of(old), new))
        };
        let caller = Caller {
            policy: self.policies.settings(),
            tenant: &open.tenant,
            digest: open.debits.digest,
            labels: &labels,
        };
        let sent = (open.start, None);
        (self.accounts).recount(now, (caller, &mut open.debits), sent, change);
        self.recount_rates(now, sent, change);
        open.counted = self.dimensions.amounts(&own);
        open.withheld = self.dimensions.withheld(&own, &shared);
    }

    /// Makes the oldest open booking final if that is due, which frees what it had reserved. False if none is due.
    fn close_next_booking(&mut self, now: Time) -> bool {
        let Some(mut open) = self.books.bookings.close_next(now) else {
            return false;
        };
        if open.booked.estimated == Some(EstimateCause::Expired) {
            let booked = open.debits.bill.as_ref().map(|_| open.booked);
            let nothing = Amounts::default();
            let unknown = unknown_end(&nothing);
            let end = CallEnd {
                known: &Default::default(),
                actual: unknown.actual,
                outcome: unknown.outcome,
                sent_late: None,
                response: None,
                billing: unknown.billing,
                is_counted: false,
            };
            self.recount_booking(now, &mut open, (&end, booked), None);
        }
        true
    }

    /// Enters in the `quota` of a tenant and its `labels` what the closing of its bookings will free.
    pub(crate) fn tell_held(
        &self,
        now: Time,
        (tenant, labels): (&TenantName, &Labels),
        quota: &mut Quota,
    ) {
        let caller = self
            .accounts
            .caller(self.policies.settings(), tenant, labels);
        let nothing = Amounts::default();
        let units = |amounts: &Amounts| self.dimensions.indexed(amounts);
        let (count, newest) = self.books.bookings.of_tenant(tenant);
        let expired = (newest.take(HELD_BOOKINGS_MAX))
            .filter(|it| it.booked.estimated == Some(EstimateCause::Expired));
        let expired = Vec::from_iter(expired.filter_map(|open| {
            let booked = open.debits.bill.as_ref().map(|_| open.booked);
            let own = self.own_use(open.debits.basis.as_ref(), &unknown_end(&nothing), booked)?;
            Some((open, [units(&open.counted), own, units(&open.reserved)]))
        }));
        for limit in &mut quota.limits {
            let calls = expired.iter().map(|(open, [counted, own, reserved])| {
                let change = move |it: Counting| {
                    let least = it.least(reserved);
                    (
                        at(counted, it.index).max(least),
                        at(own, it.index).max(least),
                    )
                };
                (&open.debits, open.start.at, change)
            });
            let found = (self.accounts).refundable_in(now, (caller, &limit.name), calls);
            let resets_in = limit.resets_in;
            limit.held = found.and_then(|(units, newest)| {
                let (open, _) = expired.get(newest)?;
                let closes_in = open.booked_at.after(BOOKING_MEMORY).since(now);
                Some(HeldUse {
                    units,
                    returns_in: resets_in.map_or(closes_in, |it| it.min(closes_in)),
                    is_partial: count > HELD_BOOKINGS_MAX,
                })
            });
        }
    }

    /// The part of the sweep that concerns bookings. True if nothing more is due.
    #[inline]
    pub(in crate::gate) fn sweep_bookings(&mut self, now: Time) -> bool {
        self.books.bookings.len() == 0
            || (0..SWEEP_PER_OPERATION_MAX).any(|_| {
                [
                    self.close_next_booking(now),
                    self.books.bookings.forget_next(now),
                ] == [false; 2]
            })
    }

    /// When the sweep may next book an expired grant, close a booking, or compare accounts with new thresholds.
    pub(crate) fn next_booking_at(&self) -> Option<Time> {
        let may_bill = (self.policies.in_force()).is_none_or(|policy| policy.has_accounts());
        let expiry = self.grants.next_expiry_at().filter(|_| may_bill);
        expiry
            .into_iter()
            .chain(self.books.bookings.next_close_at())
            .chain(self.accounts.is_reviewing().then_some(Time::ZERO))
            .min()
    }
}
