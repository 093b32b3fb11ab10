//! Moves tickets along their routes.

use super::{ScopedCall, listed};
use crate::accounts::wait::{AccountWait, QueueMax};
use crate::accounts::{
    AccountPlace, AccountPositions, Caller, Head, QueueId, Routed, Standing, Stop, Waiter,
};
use crate::calls::{AdmissionKey, AdmissionState};
use crate::gate::ask::Claim;
use crate::gate::waiting::Appointment;
use crate::gate::{Planner, Target};
use crate::grants::Grant;
use crate::invariant::{Certain, Checked, ensure};
use crate::limits::{OVERTAKING_CHECKED_MAX, SWEEP_PER_OPERATION_MAX};
use crate::queue::Member;
use crate::queue::ticket::{Presence, Ticket};
use crate::types::time::Time;
use crate::{Labels, Micros};

/// How far a call gets on its route.
pub(super) struct Progress {
    /// The first account that blocks the call, with its position among the call's accounts.
    pub(super) blocked: Option<(usize, AccountWait)>,
    /// The account that would block the call longest.
    pub(super) longest: Option<AccountWait>,
    /// The time until the `longest` account has room with nobody ahead.
    pub(super) room_in: Micros,
    /// The tightest `queue_max` that is reached in any of the call's accounts, and the time until that account has room with
    /// nobody ahead.
    pub(super) full: Option<(QueueMax, Micros)>,
    /// The call's first possible start, if no account blocks it.
    pub(super) start: Time,
}

/// What the check of an account queue has found to do with a call.
enum Move {
    /// It has come to fit into the account, or no longer fits.
    Reroute(AdmissionKey),
    /// It has become too large for the rest of a budget.
    StandAside(AdmissionKey),
}

impl Planner<'_> {
    /// Finds the wait at each stop, at the place that the call has there or would get.
    pub(super) fn progress(&self, now: Time, call: &ScopedCall<'_>) -> Progress {
        let waiter = call.waiter(self.policy);
        let ticket = self.calls.ticket(call.key);
        let mut progress = Progress {
            blocked: None,
            longest: None,
            room_in: 0,
            full: None,
            start: now,
        };
        let positions = ticket.and_then(|it| it.positions.as_deref());
        let wait_at = |stop: Stop| {
            let wait = self.accounts.wait(now, &waiter, stop, positions);
            (wait, wait.passes(self.trusts_sleepers(ticket, stop.queue)))
        };
        // A call that stands aside would lose its place there if the calls that pass it sent it back to an earlier account.
        let aside_at = (self.calls.aside_at(call.key))
            .and_then(|aside| call.route.stops.iter().position(|it| *it == aside))
            .filter(|position| {
                call.route
                    .stops
                    .get(*position)
                    .is_some_and(|it| !wait_at(*it).1)
            });
        for (position, stop) in call
            .route
            .stops
            .iter()
            .enumerate()
            .skip(aside_at.unwrap_or(0))
        {
            let (wait, passes) = wait_at(*stop);
            if passes {
                progress.start = progress.start.max(self.accounts.start(
                    now,
                    waiter.caller,
                    &wait,
                    waiter.charge,
                ));
                continue;
            }
            progress.blocked = progress.blocked.or(Some((position, wait)));
            if progress
                .longest
                .is_none_or(|known| known.longest.time < wait.longest.time)
            {
                progress.longest = Some(wait);
                progress.room_in = self
                    .accounts
                    .room_in(now, waiter.caller, &wait, waiter.charge);
            }
            let full = wait
                .longest
                .queue_max
                .filter(|max| self.accounts.queues().blocked_at(*stop) >= u64::from(max.calls));
            let room_in = || (self.accounts).room_in(now, waiter.caller, &wait, waiter.charge);
            let full = full.map(|max| (max, room_in()));
            progress.full = progress.full.into_iter().chain(full).min();
        }
        progress
    }

    /// True if a call has to leave room for the sleepers ahead in a queue. One that is eligible stays so without,
    /// or it would go back and forth with the callers' punctuality.
    fn trusts_sleepers(&self, ticket: Option<&Ticket>, queue: QueueId) -> bool {
        let positions = ticket
            .filter(|it| it.presence != Presence::Lapsed)
            .and_then(|it| it.positions.as_deref());
        let is_eligible = positions.is_some_and(|it| it.is_eligible_in(queue));
        !is_eligible && self.fair_queue.returns().are_punctual()
    }
}

impl Target {
    /// Gives a call a ticket with places up to the stop at which it is blocked, or else up to the target's queue.
    pub(super) fn keep_places(
        &mut self,
        now: Time,
        call: &ScopedCall<'_>,
        blocked_at: Option<usize>,
        appointment: Appointment,
    ) {
        let stops = blocked_at
            .and_then(|at| call.route.stops.get(..=at))
            .unwrap_or(&call.route.stops);
        let stands_aside = match stops {
            [_, .., last] if blocked_at.is_some() => {
                let Waiter { caller, charge, .. } = call.waiter(self.policies.settings());
                let until = (self.accounts).too_large_until(now, caller, *last, &charge.units);
                until.is_some() || self.calls.aside_at(call.key) == Some(*last)
            }
            _ => false,
        };
        let keeps_estimate = blocked_at.and(stops.last()).is_some_and(|it| it.is_shared)
            && self.rules.checks_with_estimates();
        let uncertain = (call.claim.charge.uncertain.as_ref()).filter(|_| keeps_estimate);
        let is_same = |positions: &AccountPositions| {
            positions.is_blocked == blocked_at.is_some()
                && positions.stands_aside == stands_aside
                && positions.uncertain.as_ref() == uncertain
                && positions.labels == call.route.labels
                && positions.routed == call.route.routed
                && positions.places.iter().map(|place| &place.stop).eq(stops)
        };
        let stays = |ticket: &Ticket| {
            ticket.presence != Presence::Lapsed
                && ticket.units == call.claim.charge.units
                && ticket.positions.as_deref().is_some_and(is_same)
        };
        if self.calls.ticket(call.key).is_some_and(stays) {
            return self.reschedule(now, call.key, appointment);
        }
        let old = self.leave_places(now, call, blocked_at.is_none());
        let positions = AccountPositions {
            labels: call.route.labels.clone(),
            digest: call.route.digest,
            places: self.accounts.take_places(
                now,
                &call.waiter(self.policies.settings()),
                stops,
                &old,
            ),
            is_blocked: blocked_at.is_some(),
            is_shed: false,
            routed: call.route.routed.clone(),
            stands_aside,
            uncertain: uncertain.cloned(),
        };
        self.add_ticket(
            now,
            call.key,
            call.member.queue,
            appointment.ticket(call.claim, Some(Box::new(positions))),
        );
    }

    /// Takes a call's ticket out of all queues, if it has one, and returns its places. Afterwards the call has the place
    /// of its claim in the target's queue if it is `in_queue`, and otherwise none.
    pub(super) fn leave_places(
        &mut self,
        now: Time,
        call: &ScopedCall<'_>,
        in_queue: bool,
    ) -> Vec<AccountPlace> {
        let old = call
            .claim
            .waited
            .then(|| self.set_state(now, call.key, AdmissionState::Inactive))
            .flatten();
        let mut share = old
            .as_ref()
            .filter(|ticket| !ticket.is_blocked())
            .map(|ticket| ticket.share);
        if let Some(share) = share.filter(|_| in_queue && call.claim.charge.calls > 0) {
            self.fair_queue
                .resize_place(call.member.queue, share, call.claim.share);
        }
        // A new call that is blocked takes a place too, for its serial number and its tenant's record.
        if share.is_none() && (in_queue || old.is_none()) {
            self.fair_queue.take_place(
                call.member,
                call.claim.place,
                call.claim.share,
                (self.policies.settings(), self.rules),
            );
            share = Some(call.claim.share);
        }
        if let Some(share) = share.filter(|_| !in_queue) {
            self.fair_queue.give_up_place(call.member.queue, share);
        }
        old.and_then(|ticket| ticket.positions)
            .map(|positions| positions.places)
            .unwrap_or_default()
    }

    /// The account positions of a call whose grant is undone, under a policy with accounts.
    pub(in crate::gate) fn positions_after_undo(
        &self,
        member: Member<'_>,
        grant: &Grant,
    ) -> Option<Box<AccountPositions>> {
        let debits = grant.debits.as_deref();
        self.policies.settings().has_accounts().then(|| {
            Box::new(AccountPositions {
                labels: debits.map(|it| it.labels.clone()).unwrap_or_default(),
                digest: self.accounts.digest_of(member.tenant),
                places: self
                    .accounts
                    .reclaim(member, debits.map_or(&[], |it| &it.places)),
                is_blocked: false,
                is_shed: false,
                routed: None,
                stands_aside: false,
                uncertain: None,
            })
        })
    }

    /// Runs a step for a waiting call, with the cost that it has in the queues.
    pub(super) fn with_waiting(
        &mut self,
        key: AdmissionKey,
        labels: &Labels,
        step: impl FnOnce(&mut Target, &ScopedCall<'_>, Appointment),
    ) -> Option<()> {
        let (queue, ticket) = self
            .calls
            .get(key)
            .and_then(|it| Some((it.queue, it.ticket()?)))?;
        let record = self
            .fair_queue
            .tenant(queue)
            .certain("tickets have a queue")?;
        let (tenant, priority) = (record.tenant().clone(), record.priority().clone());
        let member = Member {
            queue,
            rank: record.rank()?,
            tenant: &tenant,
            priority: &priority,
        };
        let route = self.accounts.route(&tenant, &priority, labels);
        let claim = Claim {
            place: self.planner().place_of(member, ticket.share, Some(ticket)),
            charge: ticket.charge(),
            share: ticket.share,
            waited: true,
        };
        let call = ScopedCall {
            key,
            member,
            route: &route,
            claim: &claim,
            holding: record.holding(),
        };
        let appointment = Appointment::of(ticket);
        step(self, &call, appointment);
        Some(())
    }

    /// Moves a waiting call as far as it gets now, forwards or back.
    pub(super) fn reroute(
        &mut self,
        now: Time,
        key: AdmissionKey,
        labels: &Labels,
        routed: Option<&Routed>,
    ) {
        if let Some(routed) = routed {
            return self.reroute_routed(now, key, (labels, routed));
        }
        self.with_waiting(key, labels, |target, call, appointment| {
            let blocked_at = target
                .planner()
                .progress(now, call)
                .blocked
                .map(|(position, _)| position);
            target.keep_places(now, call, blocked_at, appointment);
        });
    }

    /// Ends an operation: marks the thresholds that it has passed, and checks the queues that are due, in a bounded number
    /// of steps. True if none are left.
    #[inline]
    pub(crate) fn balance(&mut self, now: Time) -> bool {
        self.accounts.review_changed(now, self.policies.settings());
        self.accounts.queues().next_due(now).is_none() || self.balance_due(now)
    }

    #[inline(never)]
    fn balance_due(&mut self, now: Time) -> bool {
        (0..SWEEP_PER_OPERATION_MAX).any(|_| {
            let due = self.accounts.queues().next_due(now);
            due.map(|id| self.balance_queue(now, id)).is_none()
        })
    }

    /// See [`State::check_balance`](crate::State::check_balance).
    pub(crate) fn check_balance(&self, now: Time) -> Checked {
        let queues = self.accounts.queues();
        ensure(queues.next_due(now).is_none(), "no account queue is due")?;
        let all_positions = self
            .calls
            .tickets()
            .filter_map(|(_, ticket)| ticket.positions.as_deref());
        let mut places = all_positions.flat_map(|positions| &positions.places);
        ensure(
            places.all(|place| self.overdrawing(now, place.stop.queue).is_none()),
            "the last eligible calls fit",
        )
    }

    /// The last eligible call of a priority in a queue, if it no longer fits.
    fn overdrawing(&self, now: Time, id: QueueId) -> Option<AdmissionKey> {
        let mut last = self
            .accounts
            .queues()
            .ends(id, Standing::Eligible)
            .map(|[_, last]| last);
        last.find(|key| {
            self.wait_in(now, *key, id)
                .is_some_and(|wait| !wait.passes(false))
        })
    }

    /// Moves one call of a queue, which then stays due, or else says when to check it next.
    fn balance_queue(&mut self, now: Time, id: QueueId) {
        if self.rules.records_heads_before_moves() {
            // The queue's calls give way to the heads of its siblings, which may have changed since their last checks.
            for due in self.accounts.queues().due_with(now, id) {
                let head = self.head_of(due);
                self.accounts.queues_mut().set_head(now, due, head);
            }
        }
        match self.next_move(now, id) {
            Ok(Move::StandAside(key)) => self.stand_aside(now, key),
            Ok(Move::Reroute(key)) => {
                let positions = self.calls.positions(key);
                let labels = positions.map(|it| it.labels.clone()).unwrap_or_default();
                let routed = positions.and_then(|it| it.routed.clone());
                self.reroute(now, key, &labels, routed.as_deref());
            }
            Err(mut check_at) => {
                if self.accounts.queues().has_movable(id) {
                    let Err(look_at) = self.move_next(now, id) else {
                        return;
                    };
                    check_at = Some(check_at.map_or(look_at, |at| at.min(look_at)));
                }
                let head = self.head_of(id);
                self.accounts.queues_mut().checked(now, id, check_at, head);
            }
        }
    }

    /// Has a blocked call [stand aside](AccountPositions::stands_aside), and leaves it its places.
    fn stand_aside(&mut self, now: Time, key: AdmissionKey) {
        let ticket = self.set_state(now, key, AdmissionState::Inactive);
        if let Some((mut ticket, admission)) = ticket.zip(self.calls.get(key)) {
            let queue = admission.queue;
            (ticket.positions.iter_mut()).for_each(|it| it.stands_aside = true);
            self.add_ticket(now, key, queue, *ticket);
        }
    }

    /// The last eligible call of a priority if it no longer fits, or the first blocked one that is not too large if it does.
    /// Without either, the time at which a blocked one will; `None` if that takes a release.
    fn next_move(&self, now: Time, id: QueueId) -> Result<Move, Option<Time>> {
        let queues = self.accounts.queues();
        if let Some(last) = self.overdrawing(now, id) {
            return Ok(Move::Reroute(last));
        }
        let mut check_at = None;
        for blocked in queues.blocked_in(id) {
            for key in blocked.take(OVERTAKING_CHECKED_MAX) {
                let Some(wait) = self.wait_in(now, key, id) else {
                    break;
                };
                let delay = wait.until_passing(self.fair_queue.returns().are_punctual());
                if delay.until_grant == 0 {
                    return Ok(Move::Reroute(key));
                }
                let positions = self.calls.positions(key);
                let has_passed = positions.filter(|it| it.places.len() > 1);
                if wait.is_too_large && has_passed.is_some_and(|it| !it.stands_aside) {
                    return Ok(Move::StandAside(key));
                }
                let at = (!delay.is_for_slots).then(|| now.after(delay.until_grant));
                check_at = at.into_iter().chain(check_at).min();
                if !wait.is_too_large {
                    break;
                }
            }
        }
        Err(check_at)
    }

    /// The wait of a call in one of its queues.
    fn wait_in(&self, now: Time, key: AdmissionKey, id: QueueId) -> Option<AccountWait> {
        let admission = self.calls.get(key).certain("queues list waiting calls")?;
        let (ticket, record) = (
            admission.ticket()?,
            self.fair_queue.tenant(admission.queue)?,
        );
        let positions = ticket.positions.as_deref()?;
        let waiter = Waiter {
            caller: Caller {
                policy: self.policies.settings(),
                tenant: record.tenant(),
                digest: positions.digest,
                labels: &positions.labels,
            },
            member: Member {
                queue: admission.queue,
                rank: record.rank()?,
                tenant: record.tenant(),
                priority: record.priority(),
            },
            serial: ticket.place.serial,
            charge: &ticket.charge(),
            share: ticket.share,
            holding: record.holding(),
        };
        Some(
            self.accounts
                .wait(now, &waiter, positions.place_in(id)?.stop, Some(positions)),
        )
    }

    fn head_of(&self, id: QueueId) -> Option<Head> {
        let queues = self.accounts.queues();
        if !self.accounts.routes_fork() {
            return None;
        }
        let eligible = || queues.ends(id, Standing::Eligible).map(|[first, _]| first);
        let first = || {
            eligible()
                .chain(queues.first_blocked(id))
                .filter_map(|key| {
                    let admission = self.calls.get(key)?;
                    listed(&self.fair_queue, key, admission.queue, admission.ticket()?)
                })
        };
        Head::among(self.policies.settings(), self.rules, id, first)
    }
}
