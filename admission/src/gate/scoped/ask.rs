//! How an ask is answered under a policy with accounts.

use super::places::Progress;
use super::{Scoped, ScopedCall};
use crate::accounts::{Basis, Granted};
use crate::calls::AdmissionKey;
use crate::gate::ask::earliest_start::{EarliestStart, Wait};
use crate::gate::ask::{Ask, Claim};
use crate::gate::waiting::{Appointment, Return};
use crate::gate::{Planner, Target};
use crate::limits::RETRY_IN_MIN;
use crate::meters::Start;
use crate::queue::Event;
use crate::queue::ticket::{Presence, Ticket};
use crate::types::time::Time;
use crate::{
    AdmitOutcome, Admitted, Deferred, DimensionName, Extent, GrantId, LimitAhead, Micros, Rejected,
};

/// The decision that an ask would get.
enum Plan {
    Grant(Start),
    Defer {
        answer: Deferred,
        /// See [`Return::is_early`].
        is_early: bool,
        /// Which of the call's accounts blocks it, as a position among them; `None` if it waits in the target's queue.
        blocked_at: Option<usize>,
        /// The call that is shed to make a place for this one.
        victim: Option<AdmissionKey>,
    },
    Reject(Rejected),
}

impl Target {
    /// Decides an ask that has no answer yet.
    #[inline(never)]
    pub(in crate::gate) fn decide_scoped(
        &mut self,
        now: Time,
        id: GrantId,
        ask: &Ask<'_>,
        scoped: &Scoped,
    ) -> Result<AdmitOutcome, Rejected> {
        let planner = self.planner();
        let claim = planner.claim(ask);
        let call = planner.call(ask, &scoped.route, &claim);
        let progress = planner.progress(now, &call);
        let plan = planner.plan(now, ask, &call, &progress);
        let caller = (call.route).caller(self.policies.settings(), ask.member.tenant);
        if !matches!(plan, Plan::Grant(_)) {
            self.accounts.name_route(caller, call.route);
        }
        if let Some(limit) = progress.longest.and_then(|wait| wait.longest.limit) {
            self.accounts.count_held(limit);
            if !ask.is_for_many {
                (self.accounts).note_refusal(now, caller, call.route, &claim.charge.units);
            }
        }
        match (self.calls.ticket(ask.id.key), &plan) {
            (_, Plan::Reject(_)) => {}
            // Only now, so that the plan is the one that a wake or a dry run has seen.
            (Some(ticket), _) => self.fair_queue.returns_mut().returned(now, ticket),
            (None, _) => self.calls.open(ask.id, ask.member.queue, ask.body),
        }
        match progress.blocked {
            Some((_, wait)) => {
                self.accounts
                    .note_blocked(now, &call.waiter(self.policies.settings()), wait.stop)
            }
            None => self
                .fair_queue
                .note_ask(now, ask.member.rank, &claim.charge.of_one()),
        }
        match plan {
            Plan::Grant(start) => {
                let admitted = self.grant_scoped(now, id, (ask, scoped), claim, start);
                Ok(AdmitOutcome::Admitted(admitted))
            }
            Plan::Defer {
                answer,
                is_early,
                blocked_at,
                victim,
            } => {
                self.note_new_queue();
                if let Some(victim) = victim {
                    self.shed(now, victim);
                }
                let back = Return {
                    due: now.after(answer.retry_in),
                    is_early,
                };
                let appointment = self
                    .planner()
                    .appointment_after(now, ask, &call, &progress, back);
                self.keep_places(now, &call, blocked_at, appointment);
                self.fair_queue.count(ask.member.rank, Event::Deferred);
                Ok(AdmitOutcome::Deferred(Deferred {
                    ticket: Some(claim.place.serial),
                    ..answer
                }))
            }
            Plan::Reject(rejected) => {
                self.drop_ticket(now, ask.id.key);
                Err(rejected)
            }
        }
    }

    /// Takes the call out of all queues, charges it, and records its grant.
    fn grant_scoped(
        &mut self,
        now: Time,
        id: GrantId,
        (ask, scoped): (&Ask<'_>, &Scoped),
        claim: Claim,
        start: Start,
    ) -> Admitted {
        let call = self.planner().call(ask, &scoped.route, &claim);
        let old = self.leave_places(now, &call, true);
        let (granted, waiter) = (
            Granted {
                id,
                start,
                window: self.timing().window_of(start),
                least: scoped.least.as_ref(),
                passing: self.planner().passing(),
            },
            call.waiter(self.policies.settings()),
        );
        // Where nobody waits, there is no order to keep.
        let contended = call
            .route
            .stops
            .iter()
            .filter(|stop| self.accounts.queues().order(stop.queue).is_some());
        let contended: Vec<_> = contended.copied().collect();
        let places = self.accounts.take_places(now, &waiter, &contended, &old);
        let mut debits = self
            .accounts
            .charge(now, &waiter, call.route, granted, places);
        debits.bill.clone_from(&scoped.bill);
        if let Some(bill) = &mut debits.bill {
            bill.charge(|dimension| self.dimensions.units_of(&claim.charge.units, dimension));
        }
        if ask.sends_heartbeats && ask.calls == 0 && debits.bill.is_some() {
            self.accounts.watch(id, start.at, &mut debits);
        }
        debits.basis = self.rules.tells_estimates_apart().then(|| Basis {
            policy_version: self.policies.version(),
            attempt: ask.id.attempt,
            forecast: self.planner().forecast(ask.member.queue, &scoped.stated),
        });
        self.grant(now, id, ask, claim, start, Some(Box::new(debits)))
    }
}

impl Planner<'_> {
    /// The appointment of a call that has made this `progress`, and whose caller is told to come `back`.
    fn appointment_after(
        &self,
        now: Time,
        ask: &Ask<'_>,
        call: &ScopedCall<'_>,
        progress: &Progress,
        back: Return,
    ) -> Appointment {
        let building = || match progress.blocked {
            Some((_, wait)) => self.awaited_for(now, call, &wait),
            None => self.meters.time_to_free(call.claim.charge.certain()),
        };
        let appointment = self
            .timing()
            .appointment_of(now, ask, call.claim, back, building);
        if progress.blocked.is_some() && !ask.wake && self.rules.holds_back_blocked_sleepers() {
            return appointment.of_blocked_sleeper(now);
        }
        appointment
    }

    /// The answer to a dry run.
    pub(in crate::gate) fn ask_dry_scoped(
        &self,
        now: Time,
        ask: &Ask<'_>,
        scoped: &Scoped,
    ) -> AdmitOutcome {
        let claim = self.claim(ask);
        let call = self.call(ask, &scoped.route, &claim);
        let ask = Ask {
            wake: false,
            ..*ask
        };
        match self.plan(now, &ask, &call, &self.progress(now, &call)) {
            Plan::Grant(start) => {
                AdmitOutcome::Admitted(self.admitted(now, start, None, &claim.charge))
            }
            Plan::Defer { answer, .. } => AdmitOutcome::Deferred(answer),
            Plan::Reject(rejected) => AdmitOutcome::Rejected(rejected),
        }
    }

    /// The last answer again to a call that is blocked or was shed; `None` if it waits in the target's queue.
    pub(in crate::gate) fn repeat_scoped(
        &self,
        now: Time,
        ask: &Ask<'_>,
        scoped: &Scoped,
        ticket: &Ticket,
    ) -> Option<AdmitOutcome> {
        ticket
            .positions
            .as_ref()
            .filter(|positions| positions.is_blocked || positions.is_shed)?;
        let claim = self.claim(ask);
        let call = self.call(ask, &scoped.route, &claim);
        let target_wait = self.timing().wait_for(now, ask, &claim);
        let retry_in = match ticket.presence {
            Presence::Lapsed => RETRY_IN_MIN,
            Presence::Active | Presence::Sleeping | Presence::Awaited => {
                ticket.due.since(now).max(RETRY_IN_MIN)
            }
        };
        let answer = self.deferred_by(now, ask, &self.progress(now, &call), &target_wait, retry_in);
        Some(AdmitOutcome::Deferred(Deferred {
            ticket: Some(ticket.place.serial),
            ..answer
        }))
    }

    /// The effect of each scoped limit on an ask.
    pub(in crate::gate) fn explain_scoped(
        &self,
        now: Time,
        ask: &Ask<'_>,
        scoped: &Scoped,
        claim: &Claim,
    ) -> Vec<LimitAhead> {
        let call = self.call(ask, &scoped.route, claim);
        let positions = self.calls.positions(call.key);
        self.accounts
            .explain(now, &call.waiter(self.policy), call.route, positions)
    }

    fn plan(&self, now: Time, ask: &Ask<'_>, call: &ScopedCall<'_>, progress: &Progress) -> Plan {
        if let Some(rejected) = self.impossible(now, ask) {
            return Plan::Reject(rejected);
        }
        let timing = self.timing();
        let (answer, is_early) = match progress.blocked {
            Some((_, wait)) => {
                let target_wait = timing.wait_for(now, ask, call.claim);
                let later = progress
                    .longest
                    .map_or(0, |it| it.shortest.time)
                    .max(target_wait.expected);
                let backoff_max = self.backoff_max(now, call, &wait, later);
                let (mut retry_in, is_early) = self.retry_blocked(&wait, later, backoff_max, ask);
                if !ask.wake && call.claim.waited {
                    retry_in = self.shorten_if_awaited(now, call, &wait, retry_in);
                }
                (
                    self.deferred_by(now, ask, progress, &target_wait, retry_in),
                    is_early,
                )
            }
            None => match timing.earliest_start(now, ask, call.claim) {
                EarliestStart::WithinReach(start) => {
                    return Plan::Grant(Start {
                        at: start.at.max(progress.start),
                        ..start
                    });
                }
                EarliestStart::AfterDeadline(rejected) => return Plan::Reject(rejected),
                EarliestStart::Later(wait) => {
                    let retry_in = timing.retry_in(&wait, ask.wake);
                    (timing.deferred(&wait, retry_in, None), wait.is_cut_short())
                }
            },
        };
        let reject = |rejected| Plan::Reject(self.naming_unpaid(now, (ask, call), rejected));
        match self.place_for(now, (ask, call), progress, &answer) {
            Err(rejected) => reject(rejected),
            // A blocked call takes its later places only when it gets there, so it may yet miss a deadline that it is
            // accepted with.
            Ok(_)
                if ask
                    .deadline
                    .is_some_and(|deadline| answer.earliest_in > deadline) =>
            {
                reject(Rejected::Deadline {
                    of_provider: progress
                        .longest
                        .and_then(|it| self.accounts.obstacle_name(now, &it)),
                    own_limit: answer
                        .limit
                        .zip(answer.own_limit)
                        .filter(|(_, extent)| extent.room_in.is_some()),
                    earliest_in: answer.earliest_in,
                })
            }
            Ok(victim) => Plan::Defer {
                answer,
                is_early,
                blocked_at: progress.blocked.map(|(at, _)| at),
                victim,
            },
        }
    }

    /// Lets a rejection name a spent limit that asks for payment, since waiting for any other limit would not help the caller.
    fn naming_unpaid(
        &self,
        now: Time,
        (ask, call): (&Ask<'_>, &ScopedCall<'_>),
        mut rejected: Rejected,
    ) -> Rejected {
        let caller = call.route.caller(self.policy, ask.member.tenant);
        let unpaid = (self.accounts).unpaid(now, (caller, call.route), &call.claim.charge.units);
        let unpaid = unpaid.and_then(|(position, room_in)| {
            let name = self.policy.scoped_limits.get(position)?.name.clone();
            Some((name, self.own_extent(now, ask, position, room_in)?))
        });
        let Some((name, extent)) = unpaid else {
            return rejected;
        };
        if let Rejected::QueueMax {
            limit: limit @ Some(_),
            own_limit,
            earliest_in,
        } = &mut rejected
        {
            *earliest_in = extent.room_in.unwrap_or(0).max(*earliest_in);
            (*limit, *own_limit) = (Some(name), Some(extent));
        } else if let Rejected::Deadline {
            own_limit,
            of_provider,
            earliest_in,
        } = &mut rejected
        {
            *earliest_in = extent.room_in.unwrap_or(0).max(*earliest_in);
            (*own_limit, *of_provider) = (Some((name, extent)), None);
        }
        rejected
    }

    /// The answer to a call that waits for the longest of its accounts, or for the target's queue (`target_wait`) after them.
    fn deferred_by(
        &self,
        now: Time,
        ask: &Ask<'_>,
        progress: &Progress,
        target_wait: &Wait,
        retry_in: Micros,
    ) -> Deferred {
        let by_queue = self.timing().deferred(target_wait, retry_in, None);
        let Some(wait) = progress
            .longest
            .filter(|wait| wait.longest.time >= target_wait.longest)
        else {
            return by_queue;
        };
        let limit = wait
            .longest
            .limit
            .and_then(|position| self.policy.scoped_limits.get(position));
        Deferred {
            // A cap that doubles gets to the call far sooner than its present pace would.
            earliest_in: self
                .accounts
                .sleep_while_rising(&wait)
                .map_or(wait.longest.time, |soon| {
                    soon.min(wait.longest.time).max(target_wait.longest)
                }),
            place: wait.ahead,
            limit: limit
                .map(|limit| limit.name.clone())
                .or_else(|| self.accounts.obstacle_name(now, &wait)),
            own_limit: (wait.longest.limit)
                .and_then(|position| self.own_extent(now, ask, position, progress.room_in)),
            ..by_queue
        }
    }

    /// Describes the scoped limit at this position to a caller that it keeps out; `None` unless we enforce it.
    pub(super) fn own_extent(
        &self,
        now: Time,
        ask: &Ask<'_>,
        position: usize,
        room_in: Micros,
    ) -> Option<Extent> {
        let caller = (ask.scoped?.route).caller(self.policy, ask.member.tenant);
        let extent = self.accounts.own_limit(now, caller, position, room_in)?;
        let reservation = (extent.dimension.as_ref()).and_then(|it| self.reservation_in(ask, it));
        Some(Extent {
            reservation,
            ..extent
        })
    }

    /// The units that each call of an ask reserves in a dimension, if they are more than it is certain to use.
    fn reservation_in(&self, ask: &Ask<'_>, dimension: &DimensionName) -> Option<u64> {
        let least = (self.dimensions).units_of(&ask.scoped?.stated.lower, dimension);
        let reserved = self.dimensions.units_of(&ask.bounds.lower, dimension);
        (reserved > least && self.rules.tells_estimates_apart()).then_some(reserved)
    }

    /// The rejection of a call that no wait would help.
    pub(super) fn impossible(&self, now: Time, ask: &Ask<'_>) -> Option<Rejected> {
        match self.calls.positions(ask.id.key) {
            Some(positions) if positions.is_shed => Some(Rejected::Shed),
            Some(_) | None => self.never_fits(now, ask),
        }
    }
}
