//! The task that serves one target. It owns all of its state, and waits only in [`BranchTask::run`].
//!
//! Three things wake it: a worker's request, a reply of the leader, and a timer. An ask is answered from the block if it
//! fits, by the branch alone if the leader is cut off and the policy allows that, and otherwise by the leader. A worker
//! that was admitted here also gets the answer to its release from here, and the leader is told afterwards. Each tick
//! extends the loan when that is due and repeats what could not be sent.
//!
//! `OVERLOADED` is an answer of the leader, and so no reason to go on alone. A worker gets it as it is, and the branch repeats
//! a request of its own only after the pause in it.
//!
//! | file | job |
//! |---|---|
//! | [`ask`] | who answers a worker's ask |
//! | [`calls`] | the calls that the branch admitted itself |
//! | [`repay`] | getting the leader's grant for those on the block |
//! | [`report`] | telling the leader of those that cannot wait for it |
//! | [`settle`] | their releases, cancels and extensions |
//! | [`relay`] | requests that the leader answers, and their wakes |
//! | [`prepaid`] | which asks for prepaid grants are among those |
//! | [`loan`] | extending the loan, and reporting the calls that started alone |
//! | [`upstream`] | what is in flight, and whether the leader answers |

mod ask;
mod calls;
mod loan;
mod prepaid;
mod relay;
mod repay;
mod report;
mod settle;
mod upstream;

use self::calls::Calls;
use self::loan::Loan;
use self::prepaid::Uncounted;
use self::relay::Relayed;
use self::report::Unreported;
use self::upstream::{Event, Purpose, Reply, RetriedRequest, Upstream};

use super::{Branches, Phase};
use crate::limits::{BRANCH_TASK_LINGER, BRANCH_TASK_TICK, WAKE_SPREAD};
use crate::operation::{Answered, Checked, meaning_of};
use crate::wakes::Waker;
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
    pub(super) checked: Checked,
    pub(super) answer_by: Instant,
    /// The waker of the worker's session, if it has one.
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
    upstream: Upstream,
    calls: Calls,
    relayed: Relayed,
    uncounted: Uncounted,
    unreported: Unreported,
    requested_at: Instant,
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
            upstream: Upstream::new(branches.clone(), target.clone()),
            calls: Calls::new(node, branches.host.random.draw()),
            relayed: Relayed::default(),
            uncounted: Uncounted::default(),
            unreported: Unreported::default(),
            requested_at: Instant::now(),
            target,
            branches,
        }
    }

    /// Serves until nothing is left to do.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<WorkerRequest>) {
        let mut tick_at = Instant::now();
        loop {
            let due = [self.calls.next_due(), self.upstream.next_due()];
            let due = due.into_iter().flatten().fold(tick_at, Instant::min);
            tokio::select! {
                biased;
                () = sleep_until(due) => self.attend_to_due(),
                event = self.upstream.next() => self.handle_upstream(event),
                Some(request) = requests.recv() => self.receive(request),
            }
            if Instant::now() >= tick_at {
                tick_at = Instant::now() + BRANCH_TASK_TICK;
                self.tick();
                if self.is_finished() && self.leave(&requests) {
                    if self.upstream.is_cut_off() {
                        self.branches.abandoned.notify_one();
                    }
                    return;
                }
            }
        }
    }

    fn receive(&mut self, mut request: WorkerRequest) {
        self.requested_at = Instant::now();
        if let Some(policy) = self.rules.policy() {
            crate::operation::priority::resolve_by(policy, &mut request.checked.operation);
        }
        if let Operation::Worker(WorkerOperation::Admit(ask)) = &mut request.checked.operation {
            self.restrict_to_block(ask);
        }
        self.parse_for_own_call(&mut request.checked);
        let checked = &request.checked;
        let outcome = match &checked.operation {
            // Nobody could use its grant.
            Operation::Worker(WorkerOperation::Admit(_)) if request.reply.is_closed() => return,
            Operation::Worker(WorkerOperation::Admit(ask)) => self.ask(ask),
            Operation::Worker(WorkerOperation::Release(release)) => {
                self.release(release, &checked.remarks)
            }
            Operation::Worker(WorkerOperation::Cancel(ask)) => self.cancel(ask),
            Operation::Worker(WorkerOperation::Extend(extend)) => self.extend(extend),
            Operation::Worker(WorkerOperation::Report(_) | WorkerOperation::Unwake(_))
            | Operation::System(_)
            | Operation::Admin(_) => None,
        };
        match outcome {
            Some(outcome) => self.decide(request, outcome),
            None => self.relay(request),
        }
    }

    /// Answers with an outcome of the branch's own.
    fn decide(&self, request: WorkerRequest, outcome: Outcome) {
        let operation = &request.checked.operation;
        let answered = Answer::of(operation, outcome, self.shard);
        let answered = answered.map(|it| it.or_meaning(meaning_of(operation)));
        self.answer(request, answered);
    }

    fn answer(&self, request: WorkerRequest, mut answered: Answered) {
        if let Ok(Answer::Admit(decision)) = &mut answered {
            decision.leader_within_us = micros(self.upstream.round_trip() * 2);
        }
        request.answer(answered);
    }

    fn handle_upstream(&mut self, event: Event) {
        match event {
            Event::Returned(purpose, reply) => self.returned(purpose, reply),
            Event::Wake(attempt, spread) => self.wake(attempt..=attempt, spread),
            // The leader has forgotten whom to wake.
            Event::Unlinked => self.wake(0..=u64::MAX, WAKE_SPREAD),
        }
    }

    fn returned(&mut self, purpose: Purpose, reply: Reply) {
        let pause = reply
            .overload_pause(|| self.branches.host.random.draw())
            .unwrap_or_default();
        if let Purpose::Position | Purpose::Report(_) | Purpose::HandIn(_) = purpose {
            self.upstream.pause_reports(pause);
        }
        match purpose {
            Purpose::WorkerRequest(request) => self.relay_answer(request, reply.answered()),
            Purpose::Repay(id) => self.repayment_answered(id, reply.answered(), pause),
            Purpose::Retry(retry) if reply.may_succeed_later() => {
                self.upstream.postpone(retry, pause)
            }
            Purpose::Retry(_) | Purpose::Unheeded => {}
            Purpose::Position => self.position_answered(&reply),
            Purpose::ExtendLoan => self.extension_answered(reply),
            Purpose::Report(id) => self.report_answered(id, &reply),
            Purpose::HandIn(id) => self.hand_in_answered(id, &reply),
        }
    }

    /// Tells the leader something that no worker waits for, however many tries it takes.
    fn tell_leader(&mut self, request: impl Into<Checked>) {
        self.upstream.run(RetriedRequest::new(request.into()));
    }

    fn attend_to_due(&mut self) {
        self.upstream.give_up_overdue();
        while let Some(id) = self.calls.pop_due() {
            self.ask_leader_for(id);
        }
    }

    fn tick(&mut self) {
        let phase = self.branches.phase();
        self.upstream.tick();
        self.expire_debts();
        if phase != Phase::Open {
            self.rules.close();
            self.hand_in_debts(phase);
            self.wake_sleepers(0..=u64::MAX, WAKE_SPREAD);
        } else if self.calls.has_debts() && self.rules.policy().is_some_and(|it| !it.lends_blocks())
        {
            // A quota or a full queue may hold up or reject their asks, although they have run.
            self.hand_in_debts(phase);
        }
        self.send_unreported();
        self.seek_position();
        // Loan extensions are a second apart, and a node that stops may have time for only one. It should be the last.
        if phase != Phase::Ending || !self.calls.has_debts() || self.upstream.is_cut_off() {
            self.keep_loan();
        }
        self.sweep_sleepers();
    }

    fn is_finished(&self) -> bool {
        let is_unused = match self.branches.phase() {
            Phase::Open => {
                self.calls.is_empty() && self.requested_at.elapsed() >= BRANCH_TASK_LINGER
            }
            Phase::Closing => !self.calls.has_running(),
            Phase::Ending => true,
        };
        is_unused
            && self.unreported.is_empty()
            && self.rules.is_finished(self.now())
            && self.upstream.is_idle()
    }

    /// Takes the branch task off the list, unless a request has just arrived. Requests are sent under the same lock.
    fn leave(&self, requests: &mpsc::Receiver<WorkerRequest>) -> bool {
        let mut tasks = self.branches.tasks();
        requests.is_empty() && tasks.remove(&self.target).is_some()
    }

    /// The time for the rules. Timers use tokio's clock, on which no cap depends.
    fn now(&self) -> Stamp {
        Stamp::from_micros(micros(self.branches.host.clock.now()))
    }
}

fn micros(duration: Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
