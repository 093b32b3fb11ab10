//! The task that serves one target. It owns all of its state, and waits only in [`BranchTask::run`].
//!
//! | file | job |
//! |---|---|
//! | [`ask`] | who answers a worker's ask |
//! | [`calls`] | the calls that the branch admitted itself |
//! | [`repay`] | getting home's grant for those on the block |
//! | [`report`] | telling home of those that cannot wait for it |
//! | [`settle`] | their releases, cancels and extensions |
//! | [`forward`] | requests that home answers, and their wakes |
//! | [`loan`] | renewals and reports |
//! | [`upstream`] | what is under way, and whether home answers |

mod ask;
mod calls;
mod forward;
mod loan;
mod repay;
mod report;
mod settle;
mod upstream;

use self::calls::Calls;
use self::forward::Passed;
use self::loan::Loan;
use self::report::Unreported;
use self::upstream::{Event, Home, Purpose, Reply, RetriedRequest};

use super::{Branches, Phase};
use crate::limits::{BRANCH_TASK_LINGER, BRANCH_TASK_TICK, WAKE_SPREAD};
use crate::request::wakes::Waker;
use crate::request::{Answered, Checked};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use weir_admission::branch::Branch;
use weir_admission::{
    BranchId, Micros, Operation, Outcome, RegionName, ShardId, Stamp, TargetName, WorkerOperation,
};
use weir_proto::call::Answer;

/// A worker's request, until it is answered.
pub(super) struct WorkerRequest {
    pub(super) request: Checked,
    pub(super) answer_by: Instant,
    /// Its session, if it has one.
    pub(super) waker: Option<Weak<dyn Waker>>,
    pub(super) reply: oneshot::Sender<Answered>,
    pub(super) _room: OwnedSemaphorePermit,
}

impl WorkerRequest {
    pub(super) fn answer(self, answer: Answered) {
        // The worker may have left.
        let _sent = self.reply.send(answer);
    }
}

pub(super) struct BranchTask {
    branches: Arc<Branches>,
    target: TargetName,
    shard: ShardId,
    rules: Branch,
    loan: Loan,
    home: Home,
    calls: Calls,
    passed: Passed,
    unreported: Unreported,
    visited_at: Instant,
}

impl BranchTask {
    pub(super) fn new(
        branches: Arc<Branches>,
        target: TargetName,
        region: RegionName,
    ) -> BranchTask {
        let node = branches.node();
        let unnumbered = BranchId {
            node: node.0,
            start: 0,
        };
        BranchTask {
            shard: branches.shards.shard_of(&target),
            rules: Branch::new(target.clone(), unnumbered, region.clone()),
            loan: Loan::new(region),
            home: Home::new(branches.clone(), target.clone()),
            calls: Calls::new(node, branches.host.random.draw()),
            passed: Passed::default(),
            unreported: Unreported::default(),
            visited_at: Instant::now(),
            target,
            branches,
        }
    }

    /// Serves until nothing is left to do.
    pub(super) async fn run(mut self, mut visits: mpsc::Receiver<WorkerRequest>) {
        let mut tick_at = Instant::now();
        loop {
            let due = [self.calls.next_due(), self.home.next_due()];
            let due = due.into_iter().flatten().fold(tick_at, Instant::min);
            tokio::select! {
                biased;
                () = sleep_until(due) => self.attend_to_due(),
                event = self.home.next() => self.hear(event),
                Some(visit) = visits.recv() => self.visit(visit),
            }
            if Instant::now() >= tick_at {
                tick_at = Instant::now() + BRANCH_TASK_TICK;
                self.tick();
                if self.is_finished() && self.leave(&visits) {
                    if self.home.is_cut_off() {
                        self.branches.abandoned.notify_one();
                    }
                    return;
                }
            }
        }
    }

    fn visit(&mut self, mut visit: WorkerRequest) {
        self.visited_at = Instant::now();
        if let Some(policy) = self.rules.policy() {
            crate::request::priority::resolve_by(policy, &mut visit.request.operation);
        }
        let request = &visit.request;
        let outcome = match &request.operation {
            // Nobody could use its grant.
            Operation::Worker(WorkerOperation::Admit(_)) if visit.reply.is_closed() => return,
            Operation::Worker(WorkerOperation::Admit(ask)) => self.ask(ask),
            Operation::Worker(WorkerOperation::Release(release)) => {
                self.release(release, request.throttled.as_ref())
            }
            Operation::Worker(WorkerOperation::Cancel(ask)) => self.cancel(ask),
            Operation::Worker(WorkerOperation::Extend(extend)) => self.extend(extend),
            Operation::Worker(WorkerOperation::Report(_) | WorkerOperation::Unwake(_))
            | Operation::System(_)
            | Operation::Admin(_) => None,
        };
        match outcome {
            Some(outcome) => self.decide(visit, outcome),
            None => self.pass(visit),
        }
    }

    /// Answers with an outcome of the branch's own.
    fn decide(&self, visit: WorkerRequest, outcome: Outcome) {
        let answered = Answer::of(&visit.request.operation, outcome, self.shard);
        self.answer(visit, answered);
    }

    fn answer(&self, visit: WorkerRequest, mut answered: Answered) {
        if let Ok(Answer::Admit(decision)) = &mut answered {
            decision.leader_within_us = micros(self.home.round_trip() * 2);
        }
        visit.answer(answered);
    }

    fn hear(&mut self, event: Event) {
        match event {
            Event::Returned(purpose, reply) => self.returned(purpose, reply),
            Event::Wake(attempt, spread) => self.wake(attempt..=attempt, spread),
            // Home has forgotten whom to wake.
            Event::Unlinked => self.wake(0..=u64::MAX, WAKE_SPREAD),
        }
    }

    fn returned(&mut self, purpose: Purpose, reply: Reply) {
        match purpose {
            Purpose::WorkerRequest(visit) => self.pass_back(visit, reply.answered()),
            Purpose::Repay(id) => self.repayment_answered(id, reply.answered()),
            Purpose::Retry(retry) if reply.may_succeed_later() => self.home.postpone(retry),
            Purpose::Retry(_) | Purpose::Unheeded => {}
            Purpose::Position => self.position_answered(&reply),
            Purpose::Renew => self.renewal_answered(reply),
            Purpose::Report(id) => self.report_answered(id, &reply),
            Purpose::HandIn(id) => self.hand_in_answered(id, &reply),
        }
    }

    /// Tells home something that no worker waits for, however many tries it takes.
    fn tell_home(&mut self, request: impl Into<Checked>) {
        self.home.run(RetriedRequest::new(request.into()));
    }

    fn attend_to_due(&mut self) {
        self.home.give_up_overdue();
        while let Some(id) = self.calls.pop_due() {
            self.ask_home_for(id);
        }
    }

    fn tick(&mut self) {
        let phase = self.branches.phase();
        self.home.tick();
        self.expire_debts();
        if phase != Phase::Open {
            self.rules.close();
            self.hand_in_debts(phase);
            self.wake_sleepers(0..=u64::MAX, WAKE_SPREAD);
        }
        self.send_unreported();
        // Renewals are a second apart, and a node that stops may have time for only one. It should be the last.
        if phase != Phase::Ending || !self.calls.has_debts() || self.home.is_cut_off() {
            self.keep_loan();
        }
        self.sweep_sleepers();
    }

    fn is_finished(&self) -> bool {
        let is_unused = match self.branches.phase() {
            Phase::Open => self.calls.is_empty() && self.visited_at.elapsed() >= BRANCH_TASK_LINGER,
            Phase::Closing => !self.calls.has_running(),
            Phase::Ending => true,
        };
        is_unused
            && self.unreported.is_empty()
            && self.rules.is_finished(self.now())
            && self.home.is_idle()
    }

    /// Takes the office off the list, unless a visit has just arrived. Visits are sent under the same lock.
    fn leave(&self, visits: &mpsc::Receiver<WorkerRequest>) -> bool {
        let mut tasks = self.branches.tasks();
        visits.is_empty() && tasks.remove(&self.target).is_some()
    }

    /// The time for the rules. Timers use tokio's clock, on which no cap depends.
    fn now(&self) -> Stamp {
        Stamp::from_micros(micros(self.branches.host.clock.now()))
    }
}

fn micros(duration: Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
