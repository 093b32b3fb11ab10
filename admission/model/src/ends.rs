//! Ends grants and places in the queue.

use super::billed::{End, Ranges, TWO_DAYS};
use super::estimate::without_zeros;
use super::meter::ns;
use super::{CallName, Charge, Grant, Has, ModelCall, Record, Target, Ticket, Units, of};
use weir_admission::{
    Amounts, AskName, CallOutcome, CancelOutcome, Extend, ExtendOutcome, GrantId, Outcome,
    Principal, Refusal, Release, ReleaseOutcome, Report, ReportOutcome, Rules, WorkerOutcome,
};

/// Earlier attempts that are remembered.
const CLOSED_MAX: usize = 8;

type Answer = Result<Outcome, Refusal>;

pub(super) fn may_act(caller: &Principal, owner: &Principal) -> bool {
    caller == owner || caller.as_str() == "anonymous" || owner.as_str() == "anonymous"
}

impl ModelCall {
    pub(super) fn new(owner: &Principal, attempt: u64, ask: u32) -> ModelCall {
        ModelCall {
            owner: owner.clone(),
            stands_for: None,
            queue: None,
            attempt,
            ask,
            closed: Vec::new(),
            replaced: Vec::new(),
            has: Has::Nothing,
            forget_at: 0,
        }
    }

    pub(super) fn ticket(&self) -> Option<&Ticket> {
        match &self.has {
            Has::Ticket(ticket) => Some(ticket),
            Has::Nothing | Has::Grant(_) | Has::Report => None,
        }
    }

    /// Whether an attempt was closed, and if so, whether it left a charge.
    pub(super) fn was_closed(&self, attempt: u64) -> Option<bool> {
        let mut closed = self.closed.iter().filter(|closed| closed.0 == attempt);
        closed.next().map(|closed| closed.1)
    }

    /// Closes the current attempt and opens another. True if the closed one leaves a charge.
    pub(super) fn open(&mut self, attempt: u64, ask: u32) -> bool {
        let charged = matches!(self.has, Has::Grant(_) | Has::Report);
        self.close(self.attempt, charged);
        if let Has::Grant(id) = self.has {
            self.replaced.push((self.attempt, self.ask, id));
        }
        self.attempt = attempt;
        self.ask = ask;
        charged
    }

    /// Makes all asks of an attempt stale.
    pub(super) fn close(&mut self, attempt: u64, charged: bool) {
        self.closed.retain(|closed| closed.0 != attempt);
        self.replaced.retain(|replaced| replaced.0 != attempt);
        self.closed.push((attempt, charged));
        if self.closed.len() > CLOSED_MAX {
            self.closed.remove(0);
        }
    }
}

impl Grant {
    /// Its window once the caller has said how late it was.
    pub(super) fn sent(&self, late: Option<u64>) -> Option<u64> {
        match (self.window, late) {
            (Some(window), Some(late)) if late < window => Some(late),
            _ => self.window,
        }
    }
}

impl Record {
    fn owner(&self) -> &Principal {
        match self {
            Record::Live(grant) => &grant.owner,
            Record::Ended { owner, .. } => owner,
        }
    }
}

impl Target {
    pub(super) fn release(&mut self, release: &Release) -> Answer {
        let (principal, id) = (&release.principal, release.grant);
        let outcome = match self.grants.get(&id) {
            None => ReleaseOutcome::Unknown,
            Some(record) if !may_act(principal, record.owner()) => return Err(Refusal::NotOwner),
            Some(Record::Ended { expired: true, .. }) => ReleaseOutcome::Expired,
            Some(Record::Ended { expired: false, .. }) => ReleaseOutcome::Already,
            Some(Record::Live(grant)) if release.prepaid.is_some() => {
                let rule = "must be unset for a grant whose calls were 0";
                super::rule(grant.charge.calls > 0, "prepaid", rule)?;
                self.step(release, release.prepaid.as_ref().unwrap(), grant.clone())?
            }
            Some(Record::Live(_)) => {
                let known = self.counted_units(&release.actual);
                self.finish(id, &known, release.outcome, release.sent_late);
                ReleaseOutcome::Applied
            }
        };
        Ok(Outcome::Worker(WorkerOutcome::Release(outcome.into())))
    }

    /// The caller cannot know which dimensions are still counted.
    fn counted_units(&self, actual: &Amounts) -> Units {
        let counted = actual
            .iter()
            .filter(|(name, _)| self.counted.contains(name));
        counted.map(|(name, units)| (name.clone(), units)).collect()
    }

    /// After a 429.
    pub(super) fn hold_for(&mut self, retry_after: u64) {
        let periods = self.meters.iter().map(|meter| meter.limit.per);
        let usual = periods.max().unwrap_or(0).max(3_600 * super::SECOND);
        let hold_max = self
            .policy
            .as_ref()
            .and_then(|policy| policy.hold_max)
            .unwrap_or(usual);
        self.held_until = self.held_until.max(self.now + retry_after.min(hold_max));
    }

    fn finish(&mut self, id: GrantId, known: &Units, outcome: CallOutcome, late: Option<u64>) {
        if let Some(Record::Live(grant)) = self.grants.get(&id)
            && grant.charge.calls > 0
        {
            return self.finish_all(id, grant.clone(), known, (outcome, late));
        }
        let Some(grant) = self.end(id, false) else {
            return;
        };
        let policy = self.policy.as_ref();
        let rejected_counts = policy.is_none_or(|policy| policy.rejected_counts);
        let (mut units, mut counts) = (grant.charge.units.clone(), true);
        match outcome {
            CallOutcome::Ok | CallOutcome::Failed => {
                units.extend(known.iter().map(|(name, units)| (name.clone(), *units)));
            }
            CallOutcome::Throttled { retry_after } => {
                self.hold_for(retry_after);
                if let Some(class) = self.class(&grant.queue.1) {
                    self.classes[class].throttled += 1;
                }
                counts = rejected_counts;
            }
            CallOutcome::NotSent => counts = false,
        }
        let is_free = self.rules >= Rules::V5 && matches!(outcome, CallOutcome::Throttled { .. });
        self.settle(&grant, (counts.then_some(units), is_free), late, true);
        if outcome == CallOutcome::Ok {
            self.learn(&grant, known);
        }
    }

    /// Replaces the charge of an ended grant, in the limits and in the tags. A call that `is_free` has used nothing in the
    /// limits that follow the bill.
    fn settle(
        &mut self,
        grant: &Grant,
        (used, is_free): (Option<Units>, bool),
        late: Option<u64>,
        over: bool,
    ) {
        let now = self.now;
        for meter in self.all_meters() {
            let dimension = meter.dimension().clone();
            let charged = of(&grant.charge.units, &dimension);
            let old = grant.charge.running(&dimension);
            let least = if meter.reserves() { charged } else { 0 };
            let counts = u64::from(!is_free || !meter.follows_bill());
            let new = used
                .as_ref()
                .map_or(0, |used| (of(used, &dimension) * counts).max(least));
            meter.correct(
                now,
                grant.start,
                [grant.window, grant.sent(late)],
                old,
                grant.charge.settled(&dimension, new),
            );
        }
        let units = used.map(|used| self.reserved(used, &grant.charge.units));
        if units.as_ref() != Some(&grant.charge.units) {
            self.punctual = 0;
        }
        let units = units.unwrap_or_default();
        let change = match units.is_empty() {
            true => -grant.share,
            false => self.share(&units) - self.share(&grant.charge.units),
        };
        self.leave_queue(grant, change, over);
    }

    /// Removes an ended grant from its queue.
    pub(super) fn leave_queue(&mut self, grant: &Grant, change: i128, over: bool) {
        self.queue_mut(&grant.queue).grants -= 1;
        self.move_tags(grant, change, over);
        self.mark_idle(&grant.queue);
    }

    /// A grant's priority's tag moves by the change of its share, and if the call is over, its tenant's too.
    pub(super) fn move_tags(&mut self, grant: &Grant, change: i128, over: bool) {
        let weight = self.queues[&grant.queue].weight;
        let step = self.tenant_step(weight, change);
        let queue = self.queue_mut(&grant.queue);
        queue.tag += step;
        if over {
            queue.finish += step;
        }
        if let Some(class) = self.class(&grant.queue.1) {
            let step = self.class_step(class, change);
            let class = &mut self.classes[class];
            class.tag += step;
            class.served_ns = (class.served_ns + change).max(0);
        }
    }

    /// Undoes a start. The call gets its ticket back, but is not in the queue until it is decided anew.
    pub(super) fn undo(&mut self, id: GrantId) {
        let Some(Record::Live(grant)) = self.grants.remove(&id) else {
            return;
        };
        let ticket = Ticket {
            tag: grant.tag,
            serial: grant.serial,
            units: grant.charge.units.clone(),
            share: grant.share,
            due: self.now,
            sleeps_until: None,
            active_from: self.now,
            lapsed: Some(self.now),
        };
        self.settle(&grant, (None, false), None, false);
        self.set_state(&grant.call, Has::Ticket(ticket));
    }

    pub(super) fn cancel(&mut self, cancel: &AskName) -> Answer {
        let name = (cancel.tenant.clone(), cancel.admission_id.clone());
        let Some(call) = self.calls.get_mut(&name) else {
            let call = ModelCall::new(&cancel.principal, cancel.attempt, cancel.ask);
            self.calls.insert(name.clone(), call);
            self.deactivate(&name);
            return Ok(Outcome::Worker(WorkerOutcome::Cancel(
                CancelOutcome::Nothing,
            )));
        };
        if !may_act(&cancel.principal, &call.owner) {
            return Err(Refusal::NotOwner);
        }
        let outcome = if call.was_closed(cancel.attempt).is_some() {
            let is_covered = |it: &&(u64, u32, _)| it.0 == cancel.attempt && it.1 <= cancel.ask;
            let replaced = call.replaced.iter().find(is_covered).map(|it| it.2);
            if replaced.is_some_and(|id| self.rules >= Rules::V6 && self.refund_unused(id)) {
                let call = self.calls.get_mut(&name);
                call.into_iter()
                    .for_each(|it| it.close(cancel.attempt, false));
                CancelOutcome::GrantRefunded
            } else {
                CancelOutcome::Stale
            }
        } else if call.attempt != cancel.attempt {
            // Other attempts keep what they have.
            call.close(cancel.attempt, false);
            if matches!(call.has, Has::Nothing) {
                self.deactivate(&name);
            }
            CancelOutcome::Nothing
        } else if cancel.ask < call.ask {
            CancelOutcome::Stale
        } else {
            call.ask = cancel.ask;
            self.cancel_current(&name)
        };
        Ok(Outcome::Worker(WorkerOutcome::Cancel(outcome)))
    }

    fn cancel_current(&mut self, name: &CallName) -> CancelOutcome {
        match self.calls[name].has {
            Has::Report => CancelOutcome::Nothing,
            Has::Nothing => {
                self.deactivate(name);
                CancelOutcome::Nothing
            }
            Has::Ticket(_) => {
                self.drop_ticket(name);
                CancelOutcome::PlaceDropped
            }
            Has::Grant(id) => {
                if !self.refund_unused(id) {
                    return CancelOutcome::Nothing;
                }
                self.deactivate(name);
                CancelOutcome::GrantRefunded
            }
        }
    }

    /// Refunds a grant if it is live and has had no step. True if it has done so.
    fn refund_unused(&mut self, id: GrantId) -> bool {
        if matches!(self.grants.get(&id), Some(Record::Live(it)) if it.step.is_some()) {
            return false;
        }
        let Some(grant) = self.end(id, false) else {
            return false;
        };
        self.settle(&grant, (None, false), None, true);
        true
    }

    pub(super) fn extend(&mut self, extend: &Extend) -> Answer {
        let (principal, id) = (&extend.principal, extend.grant);
        let (now, memory) = (self.now, self.grant_memory());
        let outcome = match self.grants.get_mut(&id) {
            None => ExtendOutcome::Unknown,
            Some(record) if !may_act(principal, record.owner()) => return Err(Refusal::NotOwner),
            Some(Record::Ended { .. }) => ExtendOutcome::Ended,
            Some(Record::Live(grant)) => {
                grant.expires = grant.expires.max(now + memory);
                let expires_in = grant.expires - now;
                let windows = [
                    grant.window,
                    grant.sent(extend.sent_late.filter(|_| grant.step.is_none())),
                ];
                grant.window = windows[1];
                let (start, charge) = (grant.start, grant.charge.clone());
                for meter in self.all_meters() {
                    let cost = charge.running(meter.dimension());
                    meter.correct(now, start, windows, cost, cost);
                }
                ExtendOutcome::Extended { expires_in }
            }
        };
        Ok(Outcome::Worker(WorkerOutcome::Extend(outcome)))
    }

    pub(super) fn report(&mut self, report: &Report) -> Answer {
        let unknown = || Refusal::PriorityUnknown(report.priority.clone());
        let class = self.class(&report.priority).ok_or_else(unknown)?;
        let name = (report.tenant.clone(), report.admission_id.clone());
        let mut reported = self.reported.iter();
        if reported.any(|(_, call, attempt)| (call, *attempt) == (&name, report.attempt)) {
            return Ok(Outcome::Worker(WorkerOutcome::Report(
                ReportOutcome::Already,
            )));
        }
        let answer = self.first_report(report, class)?;
        if self.rules >= Rules::V5 {
            self.reported
                .push((self.now + TWO_DAYS, name, report.attempt));
        }
        Ok(answer)
    }

    fn first_report(&mut self, report: &Report, class: usize) -> Answer {
        let name = (report.tenant.clone(), report.admission_id.clone());
        if let Some(call) = self.calls.get_mut(&name) {
            if !may_act(&report.principal, &call.owner) {
                return Err(Refusal::NotOwner);
            }
            if call.was_closed(report.attempt) == Some(true) {
                if self.rules >= Rules::V6 && call.replaced.iter().any(|it| it.0 == report.attempt)
                {
                    call.close(report.attempt, true);
                }
                return Ok(Outcome::Worker(WorkerOutcome::Report(
                    ReportOutcome::Settled,
                )));
            }
            let mine = call.attempt == report.attempt;
            match call.has {
                Has::Report if mine => {
                    return Ok(Outcome::Worker(WorkerOutcome::Report(
                        ReportOutcome::Already,
                    )));
                }
                Has::Grant(id) if mine => return Ok(self.settle_report(id, report, class)),
                Has::Report | Has::Grant(_) | Has::Nothing | Has::Ticket(_) => {}
            }
        }
        self.charge_report(report, class);
        Ok(Outcome::Worker(WorkerOutcome::Report(
            ReportOutcome::Charged,
        )))
    }

    fn settle_report(&mut self, id: GrantId, report: &Report, class: usize) -> Outcome {
        let ends_one_call = self.rules >= Rules::V6 && report.outcome != CallOutcome::NotSent;
        let outcome = match self.grants.get(&id) {
            Some(Record::Live(it)) if ends_one_call && it.charge.calls > 0 && it.step.is_none() => {
                self.finish(id, &Units::new(), CallOutcome::NotSent, None);
                self.count_report(report, class);
                ReportOutcome::Settled
            }
            Some(Record::Live(_)) => {
                self.finish(
                    id,
                    &self.counted_units(&report.actual),
                    report.outcome,
                    None,
                );
                ReportOutcome::Settled
            }
            Some(Record::Ended { .. }) | None => ReportOutcome::Already,
        };
        Outcome::Worker(WorkerOutcome::Report(outcome))
    }

    /// What a reported call counts for at its provider, and in the limits that follow the bill.
    fn reported_units(&self, report: &Report) -> [Units; 2] {
        let queue = (report.tenant.clone(), report.priority.clone());
        let samples = (&self.learned, self.queues.get(&queue).map(|it| &it.learned));
        let ranges = Ranges::of(self.policy(), (&report.cost, &report.cost_max), samples);
        let end = End {
            outcome: report.outcome,
            actual: &report.actual,
            billing: report.billing,
        };
        let each = self.counted.iter();
        let theirs = (each.clone()).map(|it| (it.clone(), end.ungated(self.policy(), &ranges, it)));
        let billed = each.map(|it| (it.clone(), end.billed(&ranges, it)));
        [theirs.collect(), billed.collect()].map(without_zeros)
    }

    /// Counts a reported call in the limits and in its tenant's turns.
    fn count_report(&mut self, report: &Report, class: usize) {
        let [units, billed] = self.reported_units(report);
        let share = self.share(&units);
        let now = self.now;
        let owed: Vec<i128> = self.all_meters().map(|meter| meter.spent).collect();
        let start = now.saturating_sub(report.age);
        self.charge(start, None, &Charge::exact(units), &Charge::exact(billed));
        for (meter, owed) in self.all_meters().zip(owed) {
            meter.forgive(owed.max(ns(now)));
            meter.sweep(now);
        }
        self.serve(class, share);
        let queue = (report.tenant.clone(), report.priority.clone());
        if let Some(weight) = self.queues.get(&queue).map(|queue| queue.weight) {
            let step = self.tenant_step(weight, share);
            self.queue_mut(&queue).finish += step;
            self.queue_mut(&queue).tag += step;
        }
    }

    fn charge_report(&mut self, report: &Report, class: usize) {
        self.count_report(report, class);
        let queue = (report.tenant.clone(), report.priority.clone());
        let name = (report.tenant.clone(), report.admission_id.clone());
        if let Some(call) = self.calls.get_mut(&name)
            && call.attempt != report.attempt
        {
            // Other attempts keep what they have.
            call.close(report.attempt, true);
            match call.has {
                Has::Nothing => self.deactivate(&name),
                Has::Report => self.mark_reported(&name),
                Has::Ticket(_) | Has::Grant(_) => {}
            }
            return;
        }
        self.drop_ticket(&name);
        let call = self.calls.entry(name.clone());
        let call =
            call.or_insert_with(|| ModelCall::new(&report.principal, report.attempt, u32::MAX));
        call.ask = u32::MAX;
        if call.stands_for.is_none() {
            call.queue = Some(queue);
        }
        self.mark_reported(&name);
    }
}
