//! Decides asks.

use super::estimate::Bounds;
use super::order::{Ahead, Outlook};
use super::{Call, CallName, Charge, Grant, Has, Queue, QueueName, Record, Target, Ticket, of};
use crate::ends::may_act;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Amounts, AskName, Deferred, EnforcedBy, Estimate, Extent,
    GrantId, Outcome, Policy, Refusal, Rejected, WorkerOutcome,
};

/// An ask with its names resolved.
pub(super) struct Ask<'a> {
    admit: &'a Admit,
    pub(super) call: CallName,
    pub(super) queue: QueueName,
    class: usize,
    pub(super) bounds: Bounds,
    pub(super) window: Option<u64>,
    /// 0 unless it is prepaid.
    pub(super) calls: u32,
}

type Answer = Result<Outcome, Refusal>;

impl Target {
    pub(super) fn policy(&self) -> &Policy {
        self.policy.as_ref().expect("asks need a policy")
    }

    pub(super) fn admit(&mut self, id: GrantId, admit: &Admit) -> Answer {
        let unknown = || Refusal::PriorityUnknown(admit.priority.clone());
        let wanted = admit.answer_within.min(self.longest_window());
        let mut ask = Ask {
            window: (wanted > 0).then_some(wanted),
            admit,
            call: (admit.tenant.clone(), admit.admission_id.clone()),
            queue: (admit.tenant.clone(), admit.priority.clone()),
            class: self.class(&admit.priority).ok_or_else(unknown)?,
            bounds: self.bounds(&admit.cost, &admit.cost_max)?,
            calls: 0,
        };
        ask.calls = self.most_calls(admit, ask.class);
        if let Some(call) = self.calls.get(&ask.call)
            && !may_act(&admit.principal, &call.owner)
        {
            return Err(Refusal::NotOwner);
        }
        let answer = if admit.dry_run {
            self.dry(&ask)
        } else {
            let answer = self.recognise(&mut ask);
            let answer = answer.unwrap_or_else(|| {
                self.size(&mut ask);
                self.decide(id, &ask)
            });
            let class = &mut self.classes[ask.class];
            class.rejected += u64::from(matches!(answer, AdmitOutcome::Rejected(_)));
            answer
        };
        Ok(Outcome::Worker(WorkerOutcome::Admit(answer)))
    }

    /// The answer, if the admission's id, attempt and ask number determine it.
    fn recognise(&mut self, ask: &mut Ask<'_>) -> Option<AdmitOutcome> {
        let call = self.calls.get_mut(&ask.call)?;
        let (attempt, number) = (ask.admit.attempt, ask.admit.ask);
        let body = body(ask.admit);
        let is_gone = |queue: &QueueName| {
            self.queues.contains_key(queue)
                && self.classes.iter().all(|class| class.name != queue.1)
        };
        let may_get_old_grant = matches!(call.has, Has::Grant(_))
            && (call.attempt == attempt || call.was_closed(attempt).is_some());
        if call.stands_for.is_none()
            || (call.queue.as_ref().is_some_and(is_gone) && !may_get_old_grant)
        {
            call.stands_for = Some(body.clone());
            call.queue = Some(ask.queue.clone());
        }
        if call.stands_for.as_ref() != Some(&body) {
            return Some(AdmitOutcome::Rejected(Rejected::IdConflict));
        }
        if call.attempt != attempt {
            if call.was_closed(attempt).is_some() {
                return stale();
            }
            // The earlier attempt may have used its grant. A place in the queue is inherited.
            if call.open(attempt, number) {
                self.deactivate(&ask.call);
            }
            return None;
        }
        if number < call.ask {
            return stale();
        }
        if number == call.ask {
            return Some(self.repeat(ask));
        }
        match call.has {
            Has::Report => return stale(),
            Has::Nothing | Has::Ticket(_) | Has::Grant(_) => call.ask = number,
        }
        let Has::Grant(id) = call.has else {
            return None;
        };
        match self.grants.get(&id) {
            Some(Record::Live(grant)) if grant.step.is_some() => stale(),
            Some(Record::Live(grant)) if grant.start >= self.now && self.suits(ask, grant) => {
                Some(AdmitOutcome::Admitted(self.admitted(id, grant)))
            }
            Some(Record::Live(grant)) => {
                let twice = self
                    .longest_window()
                    .min(2 * self.now.saturating_sub(grant.start));
                self.classes[ask.class].late.push(ask.window.is_some());
                if ask.window.is_none() && twice > self.reply_window() {
                    ask.window = Some(twice);
                }
                self.undo(id);
                None
            }
            Some(Record::Ended { .. }) | None => stale(),
        }
    }

    /// True if a grant is of the kind that an ask wants, with no more calls and no shorter window.
    fn suits(&self, ask: &Ask<'_>, grant: &Grant) -> bool {
        let (wanted, calls) = (
            ask.window.map_or(0, |it| self.with_validity(ask, it)),
            grant.charge.calls,
        );
        wanted <= self.window(grant) && calls <= ask.calls && (calls > 0) == (ask.calls > 0)
    }

    fn charge_of(&self, ask: &Ask<'_>) -> Charge {
        self.estimate(&ask.queue, &ask.bounds).times(ask.calls)
    }

    /// A duplicate gets the same answer as long as that can be used.
    fn repeat(&self, ask: &Ask<'_>) -> AdmitOutcome {
        match &self.calls[&ask.call].has {
            Has::Nothing | Has::Report => AdmitOutcome::Rejected(Rejected::Stale),
            Has::Ticket(ticket) => {
                let charge = Charge::exact(ticket.units.clone());
                let outlook = self.outlook(ask.class, ticket, &charge);
                let back_in = match ticket.lapsed {
                    Some(_) => self.sleep(&outlook, &charge),
                    None => ticket.due.saturating_sub(self.now).max(1_000),
                };
                AdmitOutcome::Deferred(self.deferred(outlook, back_in, Some(ticket.serial)))
            }
            Has::Grant(id) => match self.grants.get(id) {
                Some(Record::Live(grant))
                    if self.now <= grant.start + self.window(grant) && grant.step.is_none() =>
                {
                    AdmitOutcome::Admitted(self.admitted(*id, grant))
                }
                Some(_) | None => AdmitOutcome::Rejected(Rejected::Stale),
            },
        }
    }

    /// Makes the caller of an ask return by timer, not by wake.
    pub(super) fn unwake(&mut self, unwake: &AskName) {
        let name = (unwake.tenant.clone(), unwake.admission_id.clone());
        let Some(call) = self.calls.get(&name) else {
            return;
        };
        let is_its_ask = may_act(&unwake.principal, &call.owner)
            && (call.attempt, call.ask) == (unwake.attempt, unwake.ask);
        let (Some(ticket), Some(queue)) = (call.ticket(), call.queue.clone()) else {
            return;
        };
        let Some(class) = self.class(&queue.1) else {
            return;
        };
        if !is_its_ask || ticket.lapsed.is_some() {
            return;
        }
        let charge = Charge::exact(ticket.units.clone());
        let outlook = self.outlook(class, ticket, &charge);
        let due = self.now + self.sleep(&outlook, &charge);
        let unexpected = self.unexpected_for(&outlook, &charge);
        if let Some(call) = self.calls.get_mut(&name)
            && let Has::Ticket(ticket) = &mut call.has
        {
            ticket.due = ticket.due.min(due);
            ticket.sleeps_until = Some(ticket.due + unexpected).filter(|due| *due > self.now);
        }
    }

    fn never_fits(&self, ask: &Ask<'_>) -> Option<AdmitOutcome> {
        let reserve = self.policy().estimate == Estimate::Reserve;
        let cost = if reserve {
            &ask.bounds.upper
        } else {
            &ask.bounds.lower
        };
        // A cap of 0 stops every call that may have a cost.
        let cost = |meter: &super::Meter| match meter.largest() {
            0 => of(&ask.bounds.upper, meter.dimension()),
            _ => of(cost, meter.dimension()),
        };
        let too_small = |meter: &&super::Meter| cost(meter) > meter.largest();
        let meter = self.meters.iter().find(too_small)?;
        Some(AdmitOutcome::Rejected(Rejected::NeverFits {
            limit: meter.limit.name.clone(),
            cap: meter.largest(),
            cost: cost(meter),
            policy_version: self.version,
        }))
    }

    pub(super) fn dry(&self, ask: &Ask<'_>) -> AdmitOutcome {
        if let Some(refusal) = self.never_fits(ask) {
            return refusal;
        }
        let ticket = self.calls.get(&ask.call).and_then(Call::ticket).cloned();
        let ticket = ticket.unwrap_or_else(|| self.ticket_at_end(ask));
        let charge = self.charge_of(ask);
        let outlook = self.outlook(ask.class, &ticket, &charge);
        if self.starts(ask, &outlook) {
            let earliest = self.earliest(ask.class, &charge, &Ahead::default());
            return AdmitOutcome::Admitted(Admitted {
                grant: None,
                start_in: earliest.start - self.now,
                reply_window: ask.window.unwrap_or(self.reply_window()),
                charged: amounts(&charge),
                policy_version: self.version,
                confirm_after: self.confirm_after(ask.window),
                extend_every: 0,
                would_hold: None,
                calls: 0,
                validity: 0,
            });
        }
        match self.too_late(ask, &outlook) {
            Some(refusal) => refusal,
            None => {
                let sleep = self.sleep(&outlook, &charge);
                AdmitOutcome::Deferred(self.deferred(outlook, sleep, None))
            }
        }
    }

    /// In queue order within the horizon or the time that callers oversleep; or now, if sleepers are not to be relied
    /// on.
    fn starts(&self, ask: &Ask<'_>, outlook: &Outlook) -> bool {
        let wait = outlook.longest;
        wait <= self.policy().horizon
            || (wait <= outlook.reach && ask.admit.deadline.is_none_or(|most| wait <= most))
            || (outlook.shortest == 0 && self.punctual < 16)
    }

    /// How long before it is due a caller that has returned counts as active: the time of its certain cost, less a
    /// lapse.
    fn head_start(&self, charge: &Charge) -> u64 {
        let certain = charge
            .guess
            .as_ref()
            .map_or(&charge.units, |(lower, _)| lower);
        let times = self
            .meters
            .iter()
            .map(|meter| meter.cap_time(of(certain, meter.dimension())) / 1_000);
        (times.max().unwrap() as u64).saturating_sub(self.lapse())
    }

    fn too_late(&self, ask: &Ask<'_>, outlook: &Outlook) -> Option<AdmitOutcome> {
        let deadline = ask.admit.deadline?;
        let earliest_in = outlook.longest;
        let late = earliest_in > deadline;
        late.then_some(AdmitOutcome::Rejected(Rejected::Deadline {
            of_provider: None,
            earliest_in,
            own_limit: None,
        }))
    }

    /// A ticket behind the tenant's other ones.
    fn ticket_at_end(&self, ask: &Ask<'_>) -> Ticket {
        let units = self.charge_of(ask).units;
        let finish = self.queues.get(&ask.queue).map(|queue| queue.finish);
        Ticket {
            tag: self.next_tag(ask.class, finish, self.waits(&ask.queue)),
            serial: self.next_serial,
            share: self.share(&units),
            units,
            due: 0,
            sleeps_until: None,
            lapsed: None,
        }
    }

    fn new_ticket(&mut self, ask: &Ask<'_>) -> Ticket {
        let ticket = self.ticket_at_end(ask);
        self.next_serial += 1;
        self.classes[ask.class].tag = self.class_start(&self.classes[ask.class]);
        let waited = self.waits(&ask.queue);
        let weight = self.tenant_weight(&ask.admit.tenant);
        let finish = ticket.tag + self.tenant_step(weight, ticket.share);
        let queue = self.queues.entry(ask.queue.clone());
        let queue = queue.or_insert_with(|| Queue {
            weight,
            finish,
            tag: 0,
            grants: 0,
            learned: Default::default(),
            idle_since: 0,
            listed: false,
        });
        queue.finish = finish;
        if !waited {
            queue.tag = ticket.tag;
        }
        let (owner, attempt) = (&ask.admit.principal, ask.admit.attempt);
        let call = self.calls.entry(ask.call.clone());
        let call = call.or_insert_with(|| Call::new(owner, attempt, ask.admit.ask));
        call.queue = Some(ask.queue.clone());
        call.stands_for = Some(body(ask.admit));
        ticket
    }

    /// Grants, defers, or rejects for the deadline.
    fn decide(&mut self, id: GrantId, ask: &Ask<'_>) -> AdmitOutcome {
        if let Some(refusal) = self.never_fits(ask) {
            self.drop_ticket(&ask.call);
            return refusal;
        }
        let waiting = self.calls.get(&ask.call).and_then(Call::ticket).cloned();
        let fresh = waiting.is_none();
        let ticket = waiting.unwrap_or_else(|| self.new_ticket(ask));

        let charge = self.charge_of(ask);
        self.classes[ask.class].last_ask = Some((self.now, charge.of_one()));
        let outlook = self.outlook(ask.class, &ticket, &charge);
        let starts = self.starts(ask, &outlook);
        if !fresh {
            self.record_return(&ticket);
        }
        if !fresh && ask.calls > 0 && (starts || self.too_late(ask, &outlook).is_none()) {
            let step = self.tenant_step(
                self.queues[&ask.queue].weight,
                self.share(&charge.units) - ticket.share,
            );
            self.queue_mut(&ask.queue).finish += step;
        }
        if starts {
            self.remove_ticket(&ask.call);
            let earliest = self.earliest(ask.class, &charge, &Ahead::default());
            return AdmitOutcome::Admitted(self.grant(id, ask, &ticket, charge, earliest.start));
        }
        if let Some(refusal) = self.too_late(ask, &outlook) {
            self.remove_ticket(&ask.call);
            if !fresh {
                self.punctual = 0;
            }
            self.rewind_finish(&ask.queue, &ticket);
            self.deactivate(&ask.call);
            return refusal;
        }
        if (0..self.classes.len()).all(|class| self.queued(class).is_empty()) {
            self.doubt = self.doubt.max(8);
        }
        let unexpected = self.unexpected_for(&outlook, &charge);
        let patience = self.wake_patience(ask, &outlook, &charge);
        let back_in = patience.unwrap_or(self.sleep(&outlook, &charge));
        let answer = self.deferred(outlook, back_in, Some(ticket.serial));
        self.recall_for(&charge.units, self.now + back_in);
        let active_in = match (ask.admit.wake, fresh) {
            (true, _) => 0,
            (false, true) => back_in + unexpected,
            (false, false) => back_in.saturating_sub(self.head_start(&charge)),
        };
        let ticket = Ticket {
            share: self.share(&charge.units),
            units: charge.units,
            due: self.now + answer.retry_in,
            sleeps_until: (active_in > 0).then_some(self.now + active_in),
            lapsed: None,
            ..ticket
        };
        self.set_state(&ask.call, Has::Ticket(ticket));
        self.classes[ask.class].deferred += 1;
        AdmitOutcome::Deferred(answer)
    }

    fn grant(
        &mut self,
        id: GrantId,
        ask: &Ask<'_>,
        ticket: &Ticket,
        charge: Charge,
        start: u64,
    ) -> Admitted {
        let share = self.share(&charge.units);
        self.charge(start, ask.window, &charge);
        self.serve(ask.class, share);
        let queue = &self.queues[&ask.queue];
        let tag = self.next_tag(ask.class, Some(queue.tag), true);
        self.queue_mut(&ask.queue).tag = tag + self.tenant_step(queue.weight, share);
        let class = &mut self.classes[ask.class];
        class.virtual_time = class.virtual_time.max(tag);
        class.admitted += u64::from(ask.calls == 0);
        self.last_start = self.last_start.max(start);
        self.queue_mut(&ask.queue).grants += 1;
        let grant = Grant {
            call: ask.call.clone(),
            queue: ask.queue.clone(),
            owner: self.calls[&ask.call].owner.clone(),
            start,
            window: ask.window,
            charge,
            share,
            tag: ticket.tag,
            serial: ticket.serial,
            expires: self.now + self.grant_memory(),
            validity: if ask.calls > 0 { self.validity() } else { 0 },
            step: None,
        };
        let answer = self.admitted(id, &grant);
        let entry = (grant.expires, id.index);
        if self.to_expire.last() != Some(&entry) {
            self.to_expire.push(entry);
        }
        self.grants.insert(id, Record::Live(grant));
        self.set_state(&ask.call, Has::Grant(id));
        answer
    }

    pub(super) fn set_state(&mut self, call: &CallName, has: Has) {
        self.calls.get_mut(call).expect("a call").has = has;
    }

    pub(super) fn queue_mut(&mut self, name: &QueueName) -> &mut Queue {
        self.queues.get_mut(name).expect("a tenant")
    }

    fn window(&self, grant: &Grant) -> u64 {
        grant.window.unwrap_or(self.reply_window())
    }

    /// No period is shorter, nor 10 s.
    pub(super) fn longest_window(&self) -> u64 {
        let periods = self.meters.iter().map(|meter| meter.limit.per);
        periods.chain([10 * super::SECOND]).min().unwrap()
    }

    /// Half way through the first period of a provider of which the window is more than 2 %.
    fn confirm_after(&self, window: Option<u64>) -> u64 {
        let limits = self.meters.iter().map(|meter| &meter.limit);
        let wasted = limits.filter(|it| {
            it.enforced_by == EnforcedBy::Provider && 50 * window.unwrap_or(0) > it.per
        });
        wasted.map(|it| it.per / 2).min().unwrap_or(0)
    }

    /// A grant must be valid under all limits of a provider.
    pub(super) fn reply_window(&self) -> u64 {
        let of = |by: EnforcedBy| {
            let limits = self
                .meters
                .iter()
                .filter(move |m| m.limit.enforced_by == by);
            limits.map(|meter| meter.reply_window)
        };
        let provider = of(EnforcedBy::Provider).min();
        provider.or(of(EnforcedBy::Us).max()).unwrap_or(0)
    }

    fn admitted(&self, id: GrantId, grant: &Grant) -> Admitted {
        Admitted {
            grant: Some(id),
            start_in: grant.start.saturating_sub(self.now),
            reply_window: (grant.start + self.window(grant))
                .saturating_sub(self.now.max(grant.start)),
            charged: amounts(&grant.charge),
            policy_version: self.version,
            confirm_after: self.confirm_after(grant.window),
            extend_every: 0,
            would_hold: None,
            calls: grant.charge.calls,
            validity: grant.validity,
        }
    }

    /// When a caller with wakes returns unprompted: after twice the wait plus 1 s, at most 60 s. `None` if
    /// its earliest start is too near for a wake.
    fn wake_patience(&self, ask: &Ask<'_>, outlook: &Outlook, charge: &Charge) -> Option<u64> {
        let wait = outlook.longest;
        let told = ask.admit.wake && wait > self.policy().horizon.max(outlook.reach) + 20_000;
        told.then(|| (2 * wait + super::SECOND).min(self.longest_absence(outlook, charge)))
    }

    /// A minute; less behind sleepers that are in doubt, and with a guess of more than 1/16 of a cap.
    fn longest_absence(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let mut most = 60 * super::SECOND;
        if outlook.doubted && outlook.shortest < outlook.longest {
            most = most.min(super::SECOND.max(outlook.shortest * 3 / 2));
        }
        let is_large = |it: &super::Meter| 16 * of(&charge.units, it.dimension()) > it.limit.cap;
        if self.is_guess(charge) && self.meters.iter().any(is_large) {
            most = most.min((16 + outlook.ahead) * super::SECOND / 16);
        }
        most
    }

    /// A sleeper that has to return before its start is not expected while it is due.
    fn unexpected_for(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let is_early = self.expected(outlook, charge) > self.longest_absence(outlook, charge);
        u64::from(is_early) * self.lapse()
    }

    /// A sleeper allows for the average lateness.
    fn sleep(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let sleep = self.expected(outlook, charge).saturating_sub(self.lateness);
        sleep.clamp(1_000, self.longest_absence(outlook, charge))
    }

    /// It expects the usual share of the others to return.
    fn expected(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let sleeping = outlook.longest.saturating_sub(outlook.shortest);
        let mut sleep = outlook.shortest + sleeping * outlook.returning.min(896) / 896;
        if self.is_guess(charge) {
            sleep = sleep.min((16 + outlook.ahead) * super::SECOND / 16);
        }
        sleep
    }

    fn deferred(&self, outlook: Outlook, retry_in: u64, ticket: Option<u64>) -> Deferred {
        let is_ours = |it: &super::Meter| {
            Some(&it.limit.name) == outlook.limit.as_ref() && it.limit.enforced_by == EnforcedBy::Us
        };
        Deferred {
            own_limit: self.meters.iter().any(is_ours).then(Extent::default),
            retry_in,
            earliest_in: outlook.longest,
            place: outlook.ahead,
            limit: outlook.limit,
            place_until: retry_in + self.lapse() + self.expire(),
            ticket,
            policy_version: self.version,
        }
    }
}

fn stale() -> Option<AdmitOutcome> {
    Some(AdmitOutcome::Rejected(Rejected::Stale))
}

type Body = (weir_admission::PriorityName, Amounts, Amounts, u64);

/// Everything that an id stands for.
fn body(admit: &Admit) -> Body {
    let priority = admit.priority.clone();
    let (cost, most) = (admit.cost.clone(), admit.cost_max.clone());
    (priority, cost, most, admit.labels_digest)
}

fn amounts(charge: &Charge) -> Amounts {
    let units = charge.units.iter();
    let list = units.map(|(dimension, units)| (dimension.clone(), *units));
    Amounts::new(list.collect()).expect("at most eight dimensions")
}
