//! How an ask is answered.
//!
//! 1. The call is recognised (`duplicate.rs`). A repeated ask gets its earlier answer and a stale one is rejected. A
//!    new ask of a call that has a grant proves that the grant was not used, so it is given again or undone.
//! 2. A call that is larger than a cap is rejected, since no wait would help.
//! 3. The call makes its [`Claim`]: a charge, estimated if its cost is open, and the place in the queue that it has or
//!    now takes.
//! 4. The queue sums the costs ahead of that place, and the meters say when the charge fits behind them
//!    (`earliest_start.rs`).
//! 5. If that is within reach, usually the policy's horizon, the call is granted and charged. If it is after the call's
//!    deadline, the call is rejected. Otherwise it is deferred, and told when to return (`answer.rs`).
//!
//! A grant cannot be overtaken, which is why starts are granted only a short time ahead: until then, a call of a higher
//! priority can still go first. A granted call does not wait for those ahead of it to ask, because step 4 has already
//! left room for them.

pub(super) mod answer;
pub(super) mod duplicate;
pub(super) mod earliest_start;

use super::ask::duplicate::Recognised;
use super::ask::earliest_start::{EarliestStart, Wait};
use super::waiting::Return;
use super::{Journal, Planner, Scoped, Target};
use crate::accounts::Debits;
use crate::calls::{AdmissionState, AskId};
use crate::collections::by_tenant::Capacity;
use crate::estimate::{Bounds, Charge, Experience};
use crate::grants::Grant;
use crate::limits::{TICKETS_PER_TARGET_MAX, TICKETS_PER_TENANT_MAX};
use crate::meters::{Pace, Passing, Spacing, Start};
use crate::queue::ticket::{QueuePlace, Ticket};
use crate::queue::{Event, Member, TenantQueue};
use crate::types::time::Time;
use crate::types::units::Share;
use crate::{AdmitOutcome, Admitted, Amounts, Deferred, DimensionName, GrantId, Micros, Rejected};

/// An ask with its names resolved against the policy.
pub(crate) struct Ask<'a> {
    pub(crate) id: AskId,
    pub(crate) member: Member<'a>,
    /// Digest of everything that the admission id stands for; never 0.
    pub(crate) body: u64,
    /// Equal in dimensions in which the upper bound is reserved.
    pub(crate) bounds: Bounds,
    /// True if the bounds leave a cost open, and too few calls have reported their use to estimate it.
    pub(crate) is_guess: bool,
    /// True if the ask is for several calls, whether or not they can be prepaid.
    pub(crate) is_for_many: bool,
    /// Reject the ask if it cannot start within this time from now.
    pub(crate) deadline: Option<Micros>,
    /// The caller will be woken when its earliest start is near.
    pub(crate) wake: bool,
    /// The reply window of the call's grant; `None` for the policy's.
    pub(crate) window: Option<Micros>,
    /// The number of calls to prepay, each within `bounds`; 0 for an ordinary grant.
    pub(crate) calls: u32,
    /// The call's accounts and prices; `None` under a policy without either.
    pub(crate) scoped: Option<&'a Scoped>,
    pub(crate) sends_heartbeats: bool,
    /// The lower bound that its caller has stated; `None` unless that is confined.
    pub(crate) confined_cost: Option<&'a Amounts>,
    /// False on replicas that apply the ask but build no reply, such as followers. No decision depends on this.
    pub(crate) needs_answer: bool,
}

/// A call's charge and its place in the queue.
pub(super) struct Claim {
    pub(super) place: QueuePlace,
    pub(super) charge: Charge,
    /// Dominant share of the charge.
    pub(super) share: Share,
    /// False if the call got its place with this ask.
    pub(super) waited: bool,
}

impl Target {
    /// Answers an ask. A grant gets the id `id`.
    pub(crate) fn ask(
        &mut self,
        now: Time,
        id: GrantId,
        ask: &Ask<'_>,
        journal: Journal<'_>,
    ) -> AdmitOutcome {
        let recognised = self.recognise(now, ask, journal);
        self.answer(now, id, ask, recognised)
    }

    /// Answers an ask of which it is known how it relates to its call's earlier ones.
    #[inline]
    pub(super) fn answer(
        &mut self,
        now: Time,
        id: GrantId,
        ask: &Ask<'_>,
        recognised: Recognised,
    ) -> AdmitOutcome {
        let answer = match recognised {
            Recognised::Answered(answer) => Ok(answer),
            Recognised::Open if ask.calls == 0 => self.decide(now, id, ask),
            Recognised::Open => self.decide(now, id, &self.planner().sized(now, ask)),
            Recognised::Late { window } => {
                self.decide(now, id, &self.planner().sized(now, &Ask { window, ..*ask }))
            }
        };
        let answer = answer.unwrap_or_else(AdmitOutcome::Rejected);
        // The calls of an ask for many then ask singly, and are counted with their own answers.
        if matches!(answer, AdmitOutcome::Rejected(_)) && !(ask.is_for_many && self.rules.prepays())
        {
            self.fair_queue.count(ask.member.rank, Event::Rejected);
        }
        answer
    }

    /// Decides an ask that has no answer yet.
    fn decide(&mut self, now: Time, id: GrantId, ask: &Ask<'_>) -> Result<AdmitOutcome, Rejected> {
        if let Some(scoped) = ask.scoped {
            return self.decide_scoped(now, id, ask, scoped);
        }
        let planner = self.planner();
        if let Some(never) = planner.never_fits(now, ask) {
            self.drop_ticket(now, ask.id.key);
            return Err(never);
        }
        let claim = planner.claim(ask);
        if !claim.waited {
            planner.check_room(ask.member)?;
        }
        let priority_tag = (ask.deadline).and_then(|_| self.fair_queue.tag_of(ask.member.rank));
        self.enqueue(now, ask, &claim);
        let earliest_start = self.timing().earliest_start(now, ask, &claim);
        // Only now, so that the earliest start is the one that a wake or a dry run has seen.
        if claim.waited
            && let Some(ticket) = self.calls.ticket(ask.id.key)
        {
            self.fair_queue.returns_mut().returned(now, ticket);
            // An ask that gives up takes back what its ticket has.
            if ask.calls > 0 && !matches!(earliest_start, EarliestStart::AfterDeadline(_)) {
                self.fair_queue
                    .resize_place(ask.member.queue, ticket.share, claim.share);
            }
        }
        match earliest_start {
            EarliestStart::WithinReach(start) => Ok(AdmitOutcome::Admitted(
                self.grant(now, id, ask, claim, start, None),
            )),
            EarliestStart::Later(wait) => {
                Ok(AdmitOutcome::Deferred(self.defer(now, ask, &claim, &wait)))
            }
            EarliestStart::AfterDeadline(deadline) => {
                self.give_up(now, ask, &claim);
                if let Some(tag) = priority_tag
                    && self.rules.keeps_credit_through_rejections()
                {
                    self.fair_queue.restore_tag(ask.member.rank, tag);
                }
                Err(deadline)
            }
        }
    }

    /// Gives a call the place of its claim, if it has none yet.
    fn enqueue(&mut self, now: Time, ask: &Ask<'_>, claim: &Claim) {
        if !claim.waited {
            self.fair_queue.take_place(
                ask.member,
                claim.place,
                claim.share,
                (self.policies.settings(), self.rules),
            );
            self.calls.open(ask.id, ask.member.queue, ask.body);
        }
        self.fair_queue
            .note_ask(now, ask.member.rank, &claim.charge.of_one());
    }

    /// Takes the call out of the queue, charges it, and records its grant.
    // Scoped limits call this too. Unless it stays inline, an ask without any takes more instructions.
    #[inline(always)]
    pub(super) fn grant(
        &mut self,
        now: Time,
        id: GrantId,
        ask: &Ask<'_>,
        claim: Claim,
        start: Start,
        debits: Option<Box<Debits>>,
    ) -> Admitted {
        self.set_state(now, ask.id.key, AdmissionState::Granted(id));
        let passing = self.planner().passing();
        self.charge(start, &claim.charge, passing);
        self.fair_queue.serve(
            ask.member,
            (claim.place, passing != Passing::Never),
            claim.share,
            self.rules,
        );
        // Prepaid calls are counted once a step says how many have started.
        let prepaid = (ask.calls > 0).then(|| self.planner().new_prepaid());
        if prepaid.is_none() {
            self.fair_queue.count(ask.member.rank, Event::Admitted);
        }
        let grant = Box::new(Grant {
            admission: ask.id.key,
            queue: ask.member.queue,
            owner: ask.id.owner.digest,
            start,
            charge: claim.charge,
            share: claim.share,
            place: claim.place,
            expires: self.timing().grant_expiry(now),
            debits,
            prepaid,
        });
        let answer = if ask.needs_answer {
            self.planner().granted(now, id, &grant)
        } else {
            Admitted::default()
        };
        self.grants.add(id, grant);
        if self.rules.compacts_expiries() {
            self.grants.compact_schedule();
        }
        self.enforce_id_bound(now);
        answer
    }

    /// Counts a granted start against the limits.
    #[inline(always)]
    fn charge(&mut self, start: Start, charge: &Charge, passing: Passing) {
        self.traffic.record_grant(start.at, &charge.of_one());
        let pace = Pace {
            largest: self.traffic.largest(),
            busy: self.timing().busy(),
            rules: self.rules,
            spacing: Spacing::of(self.rules),
            passing,
        };
        self.meters.charge(start, charge, pace);
    }

    /// Keeps the call's place until its caller is due back.
    fn defer(&mut self, now: Time, ask: &Ask<'_>, claim: &Claim, wait: &Wait) -> Deferred {
        let retry_in = self.timing().retry_in(wait, ask.wake);
        let back = Return {
            due: now.after(retry_in),
            is_early: wait.is_cut_short(),
        };
        self.keep_place(now, ask, claim, back);
        self.make_way(&claim.charge.units, back.due);
        self.fair_queue.count(ask.member.rank, Event::Deferred);
        self.timing().deferred(wait, retry_in, Some(claim.place))
    }

    /// Frees the place of a call that will not wait.
    fn give_up(&mut self, now: Time, ask: &Ask<'_>, claim: &Claim) {
        if claim.waited {
            self.drop_ticket(now, ask.id.key);
        } else {
            self.fair_queue.give_up_place(ask.member.queue, claim.share);
            self.deactivate(now, ask.id.key);
        }
    }
}

impl Planner<'_> {
    /// The rejection of a call that one of its limits can never admit, or that a confined caller may not make.
    #[inline(always)]
    pub(super) fn never_fits(&self, now: Time, ask: &Ask<'_>) -> Option<Rejected> {
        if let Some(never) = self.meters.never_fits(&ask.bounds, self.version) {
            return Some(never);
        }
        if let Some(Scoped { route, .. }) = ask.scoped {
            let caller = route.caller(self.policy, ask.member.tenant);
            let never = (self.accounts).never_fits(now, (caller, route), &ask.bounds, self.version);
            if never.is_some() {
                return never;
            }
        }
        self.exceeds_half(now, ask, ask.confined_cost?)
    }

    /// The answer to a dry run.
    pub(crate) fn ask_dry(&self, now: Time, ask: &Ask<'_>) -> AdmitOutcome {
        if let Some(scoped) = ask.scoped {
            return self.ask_dry_scoped(now, ask, scoped);
        }
        if let Some(never) = self.never_fits(now, ask) {
            return AdmitOutcome::Rejected(never);
        }
        let claim = self.claim(ask);
        match self.timing().earliest_start(now, ask, &claim) {
            EarliestStart::WithinReach(start) => {
                AdmitOutcome::Admitted(self.admitted(now, start, None, &claim.charge))
            }
            EarliestStart::Later(wait) => AdmitOutcome::Deferred(self.timing().deferred(
                &wait,
                self.timing().sleep(&wait),
                None,
            )),
            EarliestStart::AfterDeadline(deadline) => AdmitOutcome::Rejected(deadline),
        }
    }

    /// The call's charge, at the place that it has or would get.
    pub(super) fn claim(&self, ask: &Ask<'_>) -> Claim {
        let mut charge = if ask.bounds.lower == ask.bounds.upper {
            Charge::exact(ask.bounds.upper)
        } else {
            self.estimate(ask)
        };
        if ask.calls > 0 {
            charge = charge.times(ask.calls);
        }
        let ticket = self.calls.ticket(ask.id.key);
        let share = self.meters.share(&charge.units);
        Claim {
            place: self.place_of(ask.member, share, ticket),
            share,
            charge,
            waited: ticket.is_some(),
        }
    }

    /// The charge for one call whose cost is open.
    fn estimate(&self, ask: &Ask<'_>) -> Charge {
        let largest = |index| self.largest_fitting(ask, index);
        let mut charge = Charge::estimate(
            &ask.bounds,
            Experience {
                usage: self.fair_queue.usage_of_all(),
                running: self.grants.live_count(),
            },
            self.fair_queue.usage(ask.member.queue),
            (self.rules, self.policy.estimate_sigmas_milli),
            largest,
        );
        if self.passing() == Passing::PausesWithRoom
            && let Some(input) = self.dimensions.named(DimensionName::INPUT_TOKENS)
        {
            let sum = self.dimensions.named(DimensionName::TOKENS);
            let cap = |index| {
                let found = ask
                    .scoped
                    .and_then(|it| self.accounts.provider_cap(&it.route, index));
                largest(index).min(found.unwrap_or(u64::MAX))
            };
            charge.cover_huge_prompt(&ask.bounds, (input, sum), cap);
        }
        charge
    }

    /// The place that a call has in the target's queue, or would get. A blocked one keeps only its serial number.
    pub(super) fn place_of(
        &self,
        member: Member<'_>,
        share: Share,
        ticket: Option<&Ticket>,
    ) -> QueuePlace {
        let by_end = (self.passing() != Passing::Never).then_some((share, self.policy));
        let next = || self.fair_queue.next_place(member, by_end, self.rules);
        match ticket {
            Some(ticket) if !ticket.is_blocked() => ticket.place,
            Some(ticket) => QueuePlace {
                serial: ticket.place.serial,
                ..next()
            },
            None => next(),
        }
    }

    /// What the target's limits do for small calls beside large ones.
    #[inline]
    pub(in crate::gate) fn passing(&self) -> Passing {
        Passing::of(self.rules, self.policy, self.fair_queue.tenant_count() > 1)
    }

    /// True if a tenant's call may join `waiting` others under a bound of `most`.
    pub(in crate::gate) fn has_room(&self, waiting: u64, most: u64, member: Member<'_>) -> bool {
        let held = |few| match self.rules.isolates_tenants() {
            true => self.fair_queue.tickets_of(member.tenant, few),
            false => few,
        };
        Capacity(most as usize).has_room(waiting as usize, held)
    }

    /// The largest cost in a dimension that all limits of an ask can admit.
    fn largest_fitting(&self, ask: &Ask<'_>, index: usize) -> u64 {
        let of_target = self.meters.largest_fitting(index);
        ask.scoped.map_or(of_target, |Scoped { route, .. }| {
            let caller = route.caller(self.policy, ask.member.tenant);
            of_target.min(self.accounts.largest_fitting(caller, route, index))
        })
    }

    /// Checks that neither a tenant nor the target has too many tickets for one more.
    #[inline]
    pub(super) fn check_room(&self, member: Member<'_>) -> Result<(), Rejected> {
        let own = self.fair_queue.tenant(member.queue);
        let tenant = own.map_or(0, TenantQueue::tickets) >= TICKETS_PER_TENANT_MAX;
        if tenant || !self.has_room(self.calls.waiting(), TICKETS_PER_TARGET_MAX, member) {
            return Err(Rejected::QueueFull { tenant });
        }
        Ok(())
    }
}
