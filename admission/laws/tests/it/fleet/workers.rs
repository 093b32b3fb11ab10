//! How a worker asks for a call, and waits.

use super::{Fleet, PATIENCE, Slot, Task};
use crate::scenario::{DrawnCall, Ending, Route};
use crate::units::{
    INPUT, MS, OUTPUT, REQUESTS, SECOND, UPSTREAMS, amounts, dimension, labels, name, target, value,
};
use weir_admission::{
    Admit, AdmitOutcome, AskName, Deferred, Micros, Operation, Outcome, Routing, WorkerOperation,
    WorkerOutcome,
};

/// The time after which a duplicate arrives.
const DUPLICATE_AFTER: Micros = 2 * MS;
/// The time that a worker takes to go on after a call that it has given up.
const SETBACK: Micros = 800 * MS;

/// A prepaid grant that has expired stays booked as an estimate, and no later report corrects that.
fn may_prepay(ending: Ending) -> bool {
    !matches!(ending, Ending::AnswerLost(reported_after) if reported_after > 60 * SECOND)
}

/// How far a worker has got.
#[derive(Default)]
pub(super) struct Progress {
    calls_begun: usize,
    /// Its present call, with the last ask for it.
    current: Option<(DrawnCall, Admit)>,
    /// `None` unless it waits, and the leader can wake it.
    pub(super) wakeable: Option<Wakeable>,
    /// How often the leader has woken it for its present call.
    pub(super) wakes: u32,
}

pub(super) struct Wakeable {
    pub(super) ticket: u64,
    pub(super) timer: Slot,
    pub(super) deferred_at: Micros,
}

impl Fleet<'_> {
    pub(super) fn current(&self, worker: usize) -> (DrawnCall, Admit) {
        self.workers[worker].current.clone().expect("it has a call")
    }

    pub(super) fn begin(&mut self, worker: usize) {
        let (plan, begun) = (
            &self.scenario.workers[worker],
            self.workers[worker].calls_begun,
        );
        if self.now > self.scenario.lasts || begun == plan.calls.len() * plan.rounds {
            return;
        }
        let call = plan.calls[begun % plan.calls.len()].clone();
        let progress = &mut self.workers[worker];
        (progress.calls_begun, progress.wakes) = (progress.calls_begun + 1, 0);
        let (call, ask) = match progress.current.take().filter(|_| call.is_retry) {
            Some((first, mut ask)) => {
                (ask.attempt, ask.ask) = (ask.attempt + 1, 0);
                let ending = call.ending;
                ask.calls *= u32::from(may_prepay(ending));
                (DrawnCall { ending, ..first }, ask)
            }
            None => (call.clone(), self.first_ask(worker, &call)),
        };
        let is_ungated = matches!(call.ending, Ending::Ungated | Ending::UngatedRunning);
        self.workers[worker].current = Some((call, ask));
        if is_ungated {
            self.send_ungated(worker, 0);
        } else {
            self.ask(worker);
        }
    }

    /// The ask for a call, before it has a number.
    fn first_ask(&self, worker: usize, call: &DrawnCall) -> Admit {
        let plan = &self.scenario.workers[worker];
        let (output, output_max) = call.output;
        let least = output_max.map_or(output, |_| 0);
        let known = self.policy().dimensions();
        let is_known = |(index, _): &(usize, u64)| known.contains(&dimension(*index));
        let cost = [(REQUESTS, 1), (INPUT, call.input), (OUTPUT, least)];
        let (pinned, routing) = match call.route {
            Route::Unnamed => (None, None),
            Route::Pinned(upstream) => (Some(upstream), None),
            Route::Routed { avoid, affinity } => {
                let routing = Routing {
                    upstreams: UPSTREAMS.map(value).into(),
                    avoid: avoid.into_iter().map(value).collect(),
                    affinity,
                };
                (None, Some(Box::new(routing)))
            }
        };
        let named = [
            ("model", call.model),
            ("user", call.user),
            ("provider", pinned),
        ];
        let priorities = &self.policy().priorities;
        let id = format!("w{worker}-{}", self.workers[worker].calls_begun);
        let may_prepay = !plan.is_confined && may_prepay(call.ending);
        Admit {
            target: target(),
            tenant: name!(TenantName, plan.tenant),
            principal: name!(Principal, format!("w{worker}")),
            priority: priorities[plan.priority % priorities.len()].name.clone(),
            admission_id: id.into_bytes().into(),
            attempt: 1,
            ask: 0,
            cost: amounts(cost.into_iter().filter(is_known)),
            cost_max: amounts(output_max.map(|it| (OUTPUT, it)).filter(is_known)),
            labels_digest: 0,
            labels: labels(&named),
            deadline: call.deadline,
            dry_run: false,
            wake: plan.is_wakeable,
            answer_within: plan.reply_window,
            calls: call.prepaid_calls * u32::from(may_prepay && routing.is_none()),
            routing,
            asker: Default::default(),
        }
    }

    pub(super) fn ask(&mut self, worker: usize) {
        self.workers[worker].wakeable = None;
        if self.now > self.scenario.lasts + PATIENCE {
            return self.give_up(worker, Some(WorkerOperation::Cancel));
        }
        let (call, ask) = self.workers[worker].current.as_mut().unwrap();
        ask.ask += 1;
        let (is_duplicated, ask) = (call.is_duplicated, Operation::from(ask.clone()));
        if is_duplicated {
            self.plan(DUPLICATE_AFTER, Task::Send(ask.clone()));
        }
        self.send_for(ask, Some(worker));
    }

    pub(super) fn hear(&mut self, worker: usize, outcome: &Outcome) {
        use AdmitOutcome::{Admitted, Deferred, Rejected};
        let (call, ask) = self.current(worker);
        let Outcome::Worker(WorkerOutcome::Admit(answer)) = outcome else {
            return self.give_up(worker, None);
        };
        match (answer, call.ending) {
            (Rejected(_), _) => self.give_up(worker, None),
            (_, Ending::AnswerLost(reported_after)) => self.send_ungated(worker, reported_after),
            (_, Ending::Cancelled) => self.give_up(worker, Some(WorkerOperation::Cancel)),
            // The node notices that the session of a wakeable caller has ended.
            (Deferred(_), Ending::DiesWaiting) => {
                self.give_up(worker, ask.wake.then_some(WorkerOperation::Unwake));
            }
            (Deferred(deferred), _) => self.wait(worker, deferred),
            (Admitted(admitted), Ending::GrantedLate) => {
                self.workers[worker].current.as_mut().unwrap().0.ending = Ending::Served;
                self.plan(admitted.reply_window + MS, Task::Ask(worker));
            }
            (Admitted(admitted), _) => self.send_granted(worker, admitted),
        }
    }

    fn wait(&mut self, worker: usize, deferred: &Deferred) {
        let plan = &self.scenario.workers[worker];
        let timer = self.plan(deferred.retry_in + plan.lateness, Task::Ask(worker));
        if plan.is_wakeable {
            self.workers[worker].wakeable = deferred.ticket.map(|ticket| Wakeable {
                ticket,
                timer,
                deferred_at: self.now,
            });
            self.watch_for_wakes();
        }
    }

    /// Ends a call that was not sent, with a `last` message about it.
    fn give_up(&mut self, worker: usize, last: Option<fn(Box<AskName>) -> WorkerOperation>) {
        let (call, ask) = self.current(worker);
        let name = AskName {
            target: ask.target,
            tenant: ask.tenant,
            principal: ask.principal,
            admission_id: ask.admission_id,
            attempt: ask.attempt,
            ask: ask.ask,
        };
        if let Some(message) = last {
            self.tell(worker, 5 * MS, Operation::Worker(message(Box::new(name))));
        }
        let calls = &self.scenario.workers[worker].calls;
        let is_retried = calls[self.workers[worker].calls_begun % calls.len()].is_retry;
        if is_retried && call.ending == Ending::Cancelled {
            // Clients cancel in the background, so the next attempt gets there first.
            self.plan(DUPLICATE_AFTER + MS, Task::Begin(worker));
        } else {
            self.go_on(worker, SETBACK);
        }
    }

    /// Lets a worker send an operation about its call `after` some time.
    pub(super) fn tell(&mut self, worker: usize, after: Micros, operation: impl Into<Operation>) {
        let operation = operation.into();
        if self.current(worker).0.is_duplicated {
            self.plan(after + DUPLICATE_AFTER, Task::Send(operation.clone()));
        }
        self.plan(after, Task::Send(operation));
    }

    /// Lets a worker turn to its next call `after` some time.
    pub(super) fn go_on(&mut self, worker: usize, after: Micros) {
        let calls = &self.scenario.workers[worker].calls;
        let pause = calls[self.workers[worker].calls_begun % calls.len()].pause;
        self.plan(after + DUPLICATE_AFTER + pause, Task::Begin(worker));
    }
}
