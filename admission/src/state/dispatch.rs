//! Hands operations on calls to their target.

use super::resolve::{
    Digests, ask_of, bounds_of_report, check_admit, check_id, rank_of, scoped_of, scoped_of_report,
    settled,
};
use super::routed::RoutedAsk;
use crate::estimate::Bounds;
use crate::gate::{CallEnd, Journal, Target, Ungated};
use crate::queue::Member;
use crate::types::time::Time;
use crate::{
    Admit, AdmitOutcome, AskName, Billing, CallOutcome, EstimateCause, Extend, GrantId, PrepaidUse,
    Refusal, Release, Report, Response, Rules, WorkerOperation, WorkerOutcome,
};

/// A target, for operations that all name it.
pub(super) struct Dispatch<'a> {
    pub(super) target: Option<&'a mut Target>,
    pub(super) now: Time,
    pub(super) secret: u128,
    pub(super) rules: Rules,
    /// False on replicas that apply the operations but build no replies, such as followers.
    pub(super) needs_answer: bool,
}

impl Dispatch<'_> {
    /// Applies an operation. A grant gets the id `id`.
    pub(super) fn apply(
        &mut self,
        id: GrantId,
        operation: &WorkerOperation,
        digests: Digests,
        journal: Journal<'_>,
    ) -> Result<WorkerOutcome, Refusal> {
        let digests = digests.under(self.rules);
        let outcome = match operation {
            WorkerOperation::Admit(admit) => self
                .admit(id, admit, digests, journal)
                .map(WorkerOutcome::Admit),
            WorkerOperation::Release(release) => self.release(release, digests, journal),
            WorkerOperation::Cancel(name) => self.cancel(name, digests, journal),
            WorkerOperation::Extend(extend) => self.extend(extend, digests),
            WorkerOperation::Unwake(name) => self.unwake(name, digests),
            WorkerOperation::Report(report) => self.report(report, digests, journal),
        };
        // What the operation has freed is for the next in the queue at once, who can then be woken.
        if let Some(target) = &mut self.target {
            target.balance(self.now);
        }
        outcome
    }

    /// A target with a policy.
    fn target(&mut self) -> Result<&mut Target, Refusal> {
        let target = self.any_target()?;
        target
            .has_policy()
            .then_some(target)
            .ok_or(Refusal::TargetUnknown)
    }

    /// A target with or without a policy: grants outlive their policy.
    fn any_target(&mut self) -> Result<&mut Target, Refusal> {
        self.target.as_deref_mut().ok_or(Refusal::TargetUnknown)
    }

    fn admit(
        &mut self,
        id: GrantId,
        admit: &Admit,
        digests: Digests,
        journal: Journal<'_>,
    ) -> Result<AdmitOutcome, Refusal> {
        check_admit(admit)?;
        let (now, secret, needs_answer) = (self.now, self.secret, self.needs_answer);
        let target = self.target()?;
        if let Some(routing) = &admit.routing {
            let routed = RoutedAsk {
                admit,
                routing,
                secret,
                digests,
            };
            return routed.answer(target, (now, id), needs_answer, journal);
        }
        let scoped = scoped_of(target, admit, &admit.labels)?;
        let mut ask = ask_of(target, secret, digests, admit, scoped.as_ref())?;
        ask.needs_answer = needs_answer;
        if admit.dry_run {
            return Ok(target.planner().ask_dry(now, &ask));
        }
        Ok(target.ask(now, id, &ask, journal))
    }

    fn release(
        &mut self,
        release: &Release,
        digests: Digests,
        journal: Journal<'_>,
    ) -> Result<WorkerOutcome, Refusal> {
        let response = release
            .response
            .as_deref()
            .filter(|_| self.rules.follows_providers());
        if let Some((field, rule)) = response.and_then(Response::violation) {
            return Err(Refusal::Malformed { field, rule });
        }
        let prepaid = release.prepaid.as_deref().filter(|_| self.rules.prepays());
        if let Some((field, rule)) = prepaid.and_then(PrepaidUse::violation) {
            return Err(Refusal::Malformed { field, rule });
        }
        let mut billing = release.billing;
        let is_untold = Billing {
            is_confined: false,
            ..billing
        } == Billing::default();
        if response.is_some_and(|it| it.is_partial) && is_untold {
            billing.estimated = Some(EstimateCause::Partial);
        }
        let now = self.now;
        let target = self.any_target()?;
        let end = CallEnd {
            known: &settled(target, &release.actual),
            actual: &release.actual,
            outcome: release.outcome,
            sent_late: release.sent_late,
            response,
            billing,
            is_counted: false,
        };
        let (id, owner) = (release.grant, digests.owner);
        let wait = target.reported_wait(now, release);
        let released = match prepaid {
            None => target.release(now, id, owner, end, journal),
            Some(prepaid) => target.step(now, id, owner, (end, prepaid), journal),
        };
        if let Some(wait) = wait.filter(|_| released.is_ok()) {
            target.note_wait(wait);
        }
        released.map(WorkerOutcome::Release)
    }

    fn cancel(
        &mut self,
        name: &AskName,
        digests: Digests,
        journal: Journal<'_>,
    ) -> Result<WorkerOutcome, Refusal> {
        check_id(&name.admission_id)?;
        let now = self.now;
        let id = digests.ask_id(name.attempt, name.ask);
        let target = self.any_target()?;
        target.cancel(now, id, journal).map(WorkerOutcome::Cancel)
    }

    fn unwake(&mut self, name: &AskName, digests: Digests) -> Result<WorkerOutcome, Refusal> {
        check_id(&name.admission_id)?;
        let now = self.now;
        let id = digests.ask_id(name.attempt, name.ask);
        let target = self.target()?;
        target.unwake(now, id);
        Ok(WorkerOutcome::Unwoken)
    }

    fn extend(&mut self, extend: &Extend, digests: Digests) -> Result<WorkerOutcome, Refusal> {
        let now = self.now;
        let target = self.any_target()?;
        target
            .extend(now, extend.grant, digests.owner, extend.sent_late)
            .map(WorkerOutcome::Extend)
    }

    fn report(
        &mut self,
        report: &Report,
        digests: Digests,
        journal: Journal<'_>,
    ) -> Result<WorkerOutcome, Refusal> {
        check_id(&report.admission_id)?;
        let now = self.now;
        let target = self.target()?;
        let scoped = scoped_of_report(target, report);
        let member = Member {
            queue: digests.queue.unwrap_or_default()
                ^ scoped.as_ref().map_or(0, |it| it.route.shared),
            rank: rank_of(target, &report.priority)?,
            tenant: &report.tenant,
            priority: &report.priority,
        };
        let known = settled(target, &report.actual);
        let mut call = Ungated {
            id: digests.ask_id(report.attempt, u32::MAX),
            member,
            end: CallEnd {
                known: &known,
                actual: &report.actual,
                outcome: CallOutcome::Ok,
                sent_late: None,
                response: None,
                billing: Billing::default(),
                is_counted: false,
            },
            bounds: Bounds::default(),
            scoped: scoped.as_ref(),
            age: report.age,
        };
        if target.rules().tells_estimates_apart() {
            (call.end.outcome, call.end.billing) = (report.outcome, report.billing);
            call.bounds = bounds_of_report(target, report);
        }
        target
            .report(now, &call, journal)
            .map(WorkerOutcome::Report)
    }
}
