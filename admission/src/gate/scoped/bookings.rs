//! Books the price of a call when its grant ends.
//!
//! | the call | is booked at | the limits that follow the bill count |
//! |---|---|---|
//! | is released | what is known, plus the [`Forecast`] of the rest | the same |
//! | is never released | its forecast, when the grant expires | the same, or a reservation until the booking closes |
//! | has lost its heartbeats | its input and the output of its time, after [`HEARTBEAT_TTL`](crate::limits::HEARTBEAT_TTL) | the same |
//! | is released or reported while its booking is open | the same as if it came in time, with a reversal | the same, in the window that was charged |

use crate::accounts::Basis;
use crate::estimate::{Bounds, Counted, Counting, Recount};
use crate::gate::{CallEnd, Planner, Target};
use crate::grants::Grant;
use crate::invariant::Certain;
use crate::ledger::{BookingKey, Detail, Entry};
use crate::limits::{OUTPUT_GUESS_MAX, OUTPUT_PER_SECOND};
use crate::meters::Start;
use crate::queue::QueueKey;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{
    Amounts, Billing, Booked, CallOutcome, EstimateCause, Expected, Forecast, GrantId, KnownEnd,
    Micros, PricingBasis, Stamp,
};

/// What the end of a grant has entered in the ledger.
#[derive(Clone, Copy, Default)]
pub(in crate::gate) struct Billed {
    /// `None` if the call has no price.
    pub(in crate::gate) booked: Option<Booked>,
    pub(super) row: Detail,
}

const SECOND: Micros = 1_000_000;

impl Planner<'_> {
    /// What a call of this queue is expected to use within the `bounds` that its caller has given.
    pub(in crate::gate) fn forecast(&self, queue: QueueKey, bounds: &Bounds) -> Forecast {
        let policy = self.policy;
        let of_tenant = self.fair_queue.usage(queue).map(|it| it.usage);
        let follows_prices = self.dimensions.billed().money;
        let is_alone = self.rules.bills_cut_answers_alone();
        let mut each = Vec::new();
        for (index, dimension) in self.dimensions.iter() {
            let (lower, upper) = (at(&bounds.lower, index), at(&bounds.upper, index));
            if upper == 0 || (follows_prices.contains(index) && policy.has_prices()) {
                continue;
            }
            let span = upper.saturating_sub(lower);
            let mean = (self.fair_queue.usage_of_all()).mean_above(of_tenant, index, span);
            let guess = || match span {
                0 => 0,
                _ if dimension.counts_output() => policy.guess(span.min(OUTPUT_GUESS_MAX)),
                _ => policy.guess(span),
            };
            each.push(Expected {
                dimension: dimension.clone(),
                lower,
                estimate: lower.saturating_add(mean.unwrap_or_else(guess)),
                is_open: span > 0,
                is_learned: mean.is_some() && !is_alone,
                upper: if is_alone { upper } else { 0 },
            });
        }
        Forecast(each)
    }
}

impl Target {
    /// The use that a call is billed for; `None` if the limits that follow the bill count the same as the others.
    pub(in crate::gate) fn own_use(
        &self,
        basis: Option<&Basis>,
        end: &KnownEnd<'_>,
        booked: Option<Booked>,
    ) -> Option<Units> {
        let Some(Basis { forecast, .. }) = basis else {
            let is_refunded = !end.is_billed() && self.rules.tells_estimates_apart();
            return is_refunded.then(Units::default);
        };
        let own = self.dimensions.each(|it| forecast.own_use(it, end));
        Some(booked.map_or(own, |it| self.dimensions.with_money(&own, it.micro_usd())))
    }

    /// See [`State::pricing_basis`](crate::State::pricing_basis).
    pub(crate) fn pricing_basis(&self, id: GrantId) -> Option<PricingBasis<'_>> {
        let (debits, start, end) = match self.grants.live(id) {
            Some(grant) => (grant.debits.as_deref()?, grant.start, grant.expires),
            None => {
                let booking = self.books.bookings.get(BookingKey::of_grant(id))?;
                (&booking.debits, booking.start, booking.booked_at)
            }
        };
        let basis = debits.basis.as_ref();
        let version = basis.map_or(self.policies.version(), |it| it.policy_version);
        Some(PricingBasis {
            policy: self.policies.at_version(version)?,
            labels: &debits.labels,
            started: Stamp::from_micros(start.at.since(Time::ZERO)),
            ended_by: Stamp::from_micros(debits.silent_at().unwrap_or(end).since(Time::ZERO)),
            forecast: basis.map(|it| &it.forecast),
        })
    }

    /// Enters an amount in the ledger, and returns in which row.
    pub(in crate::gate) fn book(&mut self, now: Time, entry: Entry<'_>) -> Detail {
        let is_published = self.rules.corrects_bookings();
        self.books
            .ledger
            .book(now, (self.accounts.secret(), is_published), entry)
    }

    /// Books a call that was released, if it has prices. Providers bill nothing for a call that they refuse. A grant without
    /// a forecast is billed for its charge, except where `beyond_charge` has another use.
    pub(in crate::gate) fn book_release(
        &mut self,
        now: Time,
        id: GrantId,
        grant: &Grant,
        end: &CallEnd<'_>,
        beyond_charge: &Amounts,
    ) -> Billed {
        let (Some(bill), known) = (grant.bill(), end.as_known()) else {
            return Billed::default();
        };
        if !known.is_billed() {
            self.grants.note_booked(id, Booked::default());
            return Billed {
                booked: Some(Booked::default()),
                row: Detail::default(),
            };
        }
        let booked = match grant.basis() {
            Some(basis) => bill.booked(&basis.forecast, &known),
            None => bill.price(|dimension| beyond_charge.get(dimension)),
        };
        self.book_grant(now, id, grant, (booked, end.is_counted))
    }

    fn book_grant(
        &mut self,
        now: Time,
        id: GrantId,
        grant: &Grant,
        (booked, is_counted): (Booked, bool),
    ) -> Billed {
        let queue = self.fair_queue.tenant(grant.queue);
        let Some((bill, queue)) = grant.bill().zip(queue.certain("grants have a queue")) else {
            return Billed::default();
        };
        let mut entry = Entry::of_call(queue.tenant(), bill, booked);
        entry.calls = u32::from(!is_counted);
        let row = self.books.ledger.book(
            now,
            (self.accounts.secret(), grant.basis().is_some()),
            entry,
        );
        self.grants.note_booked(id, self.as_answered(booked));
        Billed {
            booked: Some(booked),
            row,
        }
    }

    /// A booking as answers give it. Older rules neither name nor store the cause of an estimate.
    pub(in crate::gate) fn as_answered(&self, booked: Booked) -> Booked {
        let estimated = (booked.estimated).filter(|_| self.rules.tells_estimates_apart());
        Booked {
            estimated,
            ..booked
        }
    }

    /// Ends a grant that was never released. Its call may have been sent, so it is booked and its charges stay.
    pub(in crate::gate) fn abandon(&mut self, now: Time, id: GrantId, grant: &mut Grant) {
        if grant.prepaid.is_some() {
            return self.abandon_prepaid(now, id, grant);
        }
        self.books.bookings.forget_replaced(id, grant);
        let Some(debits) = &mut grant.debits else {
            return;
        };
        // Without heartbeats, nothing tells whether the call still runs, so a hard limit keeps what it has reserved.
        let keeps_reservation = !debits.is_watched();
        let heard_for = debits.heard_for(grant.start.at);
        self.accounts.end(now, debits);
        let nothing = Amounts::default();
        let mut end = unknown_end(&nothing);
        // The mean of other calls would let their tenants set this one's bill.
        let most = grant.basis().and_then(|it| it.forecast.output_max());
        end.billing.output = heard_for
            .zip(most)
            .map(|(time, most)| (time.saturating_mul(OUTPUT_PER_SECOND) / SECOND).min(most));
        // A booking that closes without a correction counts its forecast.
        if let Some(basis) = grant.debits.as_mut().and_then(|it| it.basis.as_mut()) {
            basis.forecast.adopt(&end);
        }
        let booked = grant.bill().map(|bill| match grant.basis() {
            Some(basis) => bill.booked(&basis.forecast, &end),
            None => Booked {
                estimated: Some(EstimateCause::Expired),
                ..bill.price(|_| None)
            },
        });
        let billed = booked.map_or_else(Billed::default, |it| {
            self.book_grant(now, id, grant, (it, false))
        });
        let Some(estimate) = self.own_use(grant.basis(), &end, booked) else {
            return;
        };
        let own = std::array::from_fn(|index| {
            let is_reserved = keeps_reservation && !grant.charge.is_open(index);
            let least = if is_reserved {
                at(&grant.charge.units, index)
            } else {
                0
            };
            at(&estimate, index).max(least)
        });
        let charge = grant.charge.clone();
        let recount = Recount {
            charge: &charge,
            of_provider: None,
            own: Some(&own),
            of_tenant: None,
            in_own_rates: None,
            is_open: true,
            keeps_reservations: true,
        };
        self.recount_grant(now, grant, |it| recount.change(it));
        self.keep_open(
            now,
            id,
            grant,
            (billed, EstimateCause::Expired),
            (&own, &own),
        );
    }

    /// Replaces what the limits that follow the bill count for a grant that has expired.
    pub(in crate::gate) fn recount_grant(
        &mut self,
        now: Time,
        grant: &mut Grant,
        change: impl Fn(Counting) -> Option<(Counted, Counted)>,
    ) {
        let (sent, age) = ((grant.start, None), now.since(grant.start.at));
        let change = |it: Counting| change(it).filter(|_| it.follows_after(age));
        if let Some(debits) = &mut grant.debits {
            self.as_caller(grant.queue, debits, |accounts, caller, debits| {
                accounts.recount(now, (caller, debits), sent, change);
            });
        }
        self.recount_rates(now, sent, change);
    }

    /// Replaces what the limits of the whole target count for a call that was `sent` then.
    pub(in crate::gate) fn recount_rates(
        &mut self,
        now: Time,
        sent: (Start, Option<Micros>),
        change: impl Fn(Counting) -> Option<(Counted, Counted)>,
    ) {
        let billed = self.dimensions.billed();
        (self.meters).revise(now, sent, |limit, index| {
            change(billed.of_rate(limit, index))
        });
        self.fair_queue.returns_mut().starts_changed();
    }
}

/// The end of a call that was never released, and has used `nothing` as far as anybody knows.
pub(super) fn unknown_end(nothing: &Amounts) -> KnownEnd<'_> {
    KnownEnd {
        outcome: CallOutcome::Ok,
        actual: nothing,
        billing: Billing {
            estimated: Some(EstimateCause::Expired),
            ..Billing::default()
        },
    }
}
