//! Who answers a worker's ask: the block, the branch alone, or the leader.

use super::BranchTask;
use super::calls::{BranchCall, Cover, Owed, Stage};
use crate::wakes::ask_name;
use std::cmp::Ordering;
use tokio::sync::OwnedSemaphorePermit;
use weir_admission::branch::Decider;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Operation, Outcome, Refusal, Rejected, Stamp, WorkerOperation,
    WorkerOutcome,
};
use weir_history::Source;
use weir_proto::region::{ASK_STRIDE, spare_numbers};

const STALE: AdmitOutcome = AdmitOutcome::Rejected(Rejected::Stale);

impl BranchTask {
    /// The branch's own answer; `None` if the ask goes to the leader.
    pub(super) fn ask(&mut self, ask: &Admit) -> Option<Outcome> {
        if ask.dry_run {
            return None;
        }
        self.recognise(ask)
            .or_else(|| self.route(ask).map(Outcome::from))
    }

    /// The answer that follows from an earlier start of the same admission here, as it would on the leader.
    fn recognise(&mut self, ask: &Admit) -> Option<Outcome> {
        let now = self.now();
        let (id, call) = self.calls.of_admission(&ask.tenant, &ask.admission_id)?;
        if !call.belongs_to(&ask.principal) {
            return Some(Outcome::Refused(Refusal::NotOwner));
        }
        if !is_same_call(&call.ask, ask) {
            return Some(Outcome::Worker(WorkerOutcome::Admit(
                AdmitOutcome::Rejected(Rejected::IdConflict),
            )));
        }
        if call.ask.attempt == ask.attempt {
            match (ask.ask.cmp(&call.ask.ask), call.stage) {
                (Ordering::Equal, Stage::Running) => {
                    return Some(Outcome::Worker(WorkerOutcome::Admit(repeat(call, now))));
                }
                (Ordering::Less | Ordering::Equal, _) | (_, Stage::Released) => {
                    return Some(Outcome::Worker(WorkerOutcome::Admit(STALE)));
                }
                // The call was not sent. This ask undoes its grant, and keeps its place.
                (Ordering::Greater, _) => self.take_back(id, Stage::Cancelled),
            }
        }
        self.calls.supersede(ask);
        None
    }

    fn route(&mut self, ask: &Admit) -> Option<AdmitOutcome> {
        self.relayed.awake(ask.attempt, &ask.admission_id);
        if self.confines(&ask.principal) {
            // A branch settles its own calls by reports, which the leader does not believe of such a principal.
            return None;
        }
        self.loan.asked(ask);
        let now = self.now();
        let room = self.branches.calls.clone().try_acquire_owned().ok()?;
        match self.rules.ask(now, ask) {
            Decider::Home => None,
            Decider::Block { debt, admitted } => {
                // An estimate of nothing fits even an empty block, but only the leader prepays.
                let Some(numbers) = spare_numbers(ask.ask).filter(|_| ask.calls == 0) else {
                    self.rules.cancel_debt(debt);
                    return None;
                };
                let owed = Owed::new(debt, ask, &admitted, numbers);
                self.count(ask, Source::Block, 1);
                Some(self.start(now, ask, admitted, Cover::Block(Box::new(owed)), room))
            }
            Decider::Alone(AdmitOutcome::Admitted(admitted)) => {
                // The leader may have granted an earlier ask, or keep its place.
                if ![1, ASK_STRIDE].contains(&ask.ask) {
                    self.tell_leader(Operation::Worker(WorkerOperation::Cancel(Box::new(
                        ask_name(ask),
                    ))));
                }
                let cover = admitted.grant.map_or(Cover::Nothing, Cover::Alone);
                self.count(ask, Source::Alone, 1);
                Some(self.start(now, ask, admitted, cover, room))
            }
            Decider::Alone(outcome) => Some(outcome),
        }
    }

    fn start(
        &mut self,
        now: Stamp,
        ask: &Admit,
        mut admitted: Admitted,
        cover: Cover,
        room: OwnedSemaphorePermit,
    ) -> AdmitOutcome {
        let id = self.calls.next_id();
        admitted.grant = Some(id);
        let call = BranchCall {
            ask: ask.clone(),
            admitted: admitted.clone(),
            started: now,
            cover,
            stage: Stage::Running,
            _room: room,
        };
        self.calls.add(id, call);
        self.calls.keep(id, self.grant_lifetime());
        self.ask_leader_for(id);
        AdmitOutcome::Admitted(admitted)
    }

    pub(super) fn count(&self, ask: &Admit, source: Source, calls: u32) {
        self.branches
            .metrics
            .started(&ask.target, &ask.priority, source, calls);
        self.branches.history.started(ask, source, calls);
    }
}

fn is_same_call(a: &Admit, b: &Admit) -> bool {
    (&a.priority, &a.cost, &a.cost_max, a.labels_digest)
        == (&b.priority, &b.cost, &b.cost_max, b.labels_digest)
}

/// The last answer again, with what is left of its times.
fn repeat(call: &BranchCall, now: Stamp) -> AdmitOutcome {
    let Admitted {
        start_in,
        reply_window,
        ..
    } = call.admitted;
    let age = now.as_micros().saturating_sub(call.started.as_micros());
    let left = reply_window.checked_sub(age.saturating_sub(start_in));
    left.map_or(STALE, |reply_window| {
        AdmitOutcome::Admitted(Admitted {
            start_in: start_in.saturating_sub(age),
            reply_window,
            ..call.admitted.clone()
        })
    })
}
