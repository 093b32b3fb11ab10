//! Decides asks.
//!
//! `recognise.rs` answers those of a call that is already known, and `returns.rs` says when a deferred one comes back.

mod recognise;
mod returns;

use super::estimate::Bounds;
use super::order::{Ahead, Outlook};
use super::{
    CallName, Charge, Grant, Has, ModelCall, Queue, QueueName, Record, Target, Ticket, of,
};
use crate::ends::may_act;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Amounts, EnforcedBy, Estimate, GrantId, Outcome, Policy,
    Refusal, Rejected, Rules, WorkerOutcome,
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
            let is_rejected = matches!(answer, AdmitOutcome::Rejected(_));
            class.rejected += u64::from(is_rejected && admit.calls < 2);
            answer
        };
        Ok(Outcome::Worker(WorkerOutcome::Admit(answer)))
    }

    fn charge_of(&self, ask: &Ask<'_>) -> Charge {
        self.estimate(&ask.queue, &ask.bounds).times(ask.calls)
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
        let ticket = self
            .calls
            .get(&ask.call)
            .and_then(ModelCall::ticket)
            .cloned();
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
                expires_in: 0,
                calls: 0,
                validity: 0,
                upstream: None,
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
        let queue = self.queues.get(&ask.queue);
        let waiting = queue.filter(|_| self.waits(&ask.queue)).map(|it| it.weight);
        Ticket {
            tag: self.next_tag(ask.class, queue.map(|it| it.finish), waiting),
            serial: self.next_serial,
            share: self.share(&units),
            units,
            due: 0,
            sleeps_until: None,
            active_from: self.now,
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
        let call = call.or_insert_with(|| ModelCall::new(owner, attempt, ask.admit.ask));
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
        let waiting = self
            .calls
            .get(&ask.call)
            .and_then(ModelCall::ticket)
            .cloned();
        let (fresh, class_tag) = (waiting.is_none(), self.classes[ask.class].tag);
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
            if self.rules >= Rules::V5 {
                self.classes[ask.class].tag = class_tag;
            }
            self.deactivate(&ask.call);
            return refusal;
        }
        if (0..self.classes.len()).all(|class| self.queued(class).is_empty()) {
            self.suspicion = self.suspicion.max(8);
        }
        let unexpected = self.unexpected_for(&outlook, &charge);
        let patience = self.wake_patience(ask, &outlook, &charge);
        let back_in = patience.unwrap_or(self.sleep(&outlook, &charge));
        let answer = self.deferred(outlook, back_in, Some(ticket.serial));
        self.recall_for(&charge.units, self.now + back_in);
        let active_from = match (ask.admit.wake, fresh) {
            (true, _) => self.now,
            (false, true) => self.now + back_in + unexpected,
            (false, false) => (self.now + back_in).saturating_sub(self.head_start(&charge)),
        };
        let ticket = Ticket {
            share: self.share(&charge.units),
            units: charge.units,
            due: self.now + answer.retry_in,
            sleeps_until: (active_from > self.now).then_some(active_from),
            active_from,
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
        self.charge(start, ask.window, &charge, &charge);
        self.serve(ask.class, share);
        let queue = &self.queues[&ask.queue];
        let tag = self.next_tag(ask.class, Some(queue.tag), Some(queue.weight));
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
        self.compact_expiries();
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
            expires_in: 0,
            calls: grant.charge.calls,
            validity: grant.validity,
            upstream: None,
        }
    }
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
