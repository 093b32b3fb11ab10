//! The life of a call: what a worker does, and what its branch's node does for it.

use super::leader::AskId;
use super::world::{Life, Local, Purpose, World};
use super::{messages, net};
use crate::fleet::{MS, SECOND};
use weir_admission::branch::{Debt, Decider};
use weir_admission::{
    Admit, AdmitOutcome, Admitted, GrantId, Micros, Operation, Stamp, WorkerOperation,
};

/// An ask without an answer is repeated after this time.
const TIMEOUT: Micros = 600 * MS;

pub(super) enum Step {
    /// A worker of this group has its next call.
    Wants(usize),
    /// The call is woken or due back.
    Returns(AskId),
    TimesOut(AskId),
    Starts(usize),
    Ends(usize),
}

/// On whose word a call starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Leader,
    Block(Debt),
    Alone,
}

/// How far the asking for a call has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Asking {
    /// Sent at this time.
    Open(Micros),
    Deferred,
    Done,
}

pub(super) struct RegionalCall {
    pub(super) life: Life,
    pub(super) group: usize,
    pub(super) tokens: u64,
    pub(super) wanted: Micros,
    pub(super) sent: Option<Sent>,
    /// True if it waited for no other region.
    pub(super) is_local: bool,
    /// Its newest ask.
    admit: Admit,
    way: Way,
    asking: Asking,
    grant: Option<GrantId>,
    /// How long its grant took.
    late: Micros,
    has_ended: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) at: Micros,
    /// At the provider.
    pub(super) arrives: Micros,
    stamp: Stamp,
}

impl World<'_> {
    pub(super) fn step(&mut self, step: Step) {
        match step {
            Step::Wants(group) => self.want(group),
            Step::Returns(ask) if self.asking(ask) != Asking::Done => self.ask(ask.0),
            Step::TimesOut(ask) if matches!(self.asking(ask), Asking::Open(_)) => self.ask(ask.0),
            Step::Returns(_) | Step::TimesOut(_) => {}
            Step::Starts(id) => self.start(id),
            Step::Ends(id) => {
                self.calls[id].has_ended = true;
                self.release(id);
                let group = self.calls[id].group;
                let pause = self.random.exponential(self.load.groups[group].pause);
                self.then(id, pause, Step::Wants(group));
            }
        }
    }

    /// An ask that is not the newest is done.
    fn asking(&self, (id, number): AskId) -> Asking {
        let call = &self.calls[id];
        if call.admit.ask == number {
            call.asking
        } else {
            Asking::Done
        }
    }

    fn then(&mut self, id: usize, delay: Micros, step: Step) {
        self.after(delay, self.calls[id].life.region, Local::Worker(step));
    }

    fn want(&mut self, number: usize) {
        let group = &self.load.groups[number];
        if let Some((shift, cycle)) = &group.shift
            && !shift.contains(&(self.now % cycle))
        {
            let wait = (shift.start + cycle - self.now % cycle) % cycle
                + self.random.draw(&(0..=200 * MS));
            return self.after(wait, group.region, Local::Worker(Step::Wants(number)));
        }
        let bounds = if self.load.estimated {
            [1, 6 * group.tokens]
        } else {
            [group.tokens; 2]
        };
        let round_trip = 2 * net::one_way(group.region, self.leader.region) + self.load.commit;
        let id = self.calls.len();
        self.calls.push(RegionalCall {
            life: self.life(group.region),
            group: number,
            tokens: self
                .random
                .skewed(group.tokens, 4.0)
                .clamp(bounds[0], bounds[1]),
            wanted: self.now,
            sent: None,
            is_local: true,
            admit: messages::call(id, group, bounds, 3 * round_trip / 2 + 10 * MS),
            way: Way::Leader,
            asking: Asking::Deferred,
            grant: None,
            late: 0,
            has_ended: false,
        });
        self.ask(id);
    }

    fn ask(&mut self, id: usize) {
        let now = self.stamp();
        let call = &mut self.calls[id];
        let region = &mut self.regions[call.life.region];
        call.admit.ask += 1;
        call.asking = Asking::Open(self.now);
        let ask = (id, call.admit.ask);
        if self.load.blocks && call.sent.is_none() {
            match region.branch.ask(now, &call.admit) {
                Decider::Home => call.way = Way::Leader,
                Decider::Block { debt, .. } => {
                    call.way = Way::Block(debt);
                    region.owed.insert(debt, id);
                    self.start(id);
                }
                Decider::Alone(outcome) => {
                    call.way = Way::Alone;
                    return self.answered(ask, outcome);
                }
            }
        }
        let call = &mut self.calls[id];
        let (region, admit) = (call.life.region, call.admit.clone());
        call.is_local &= call.way != Way::Leader || region == self.leader.region;
        self.send_to_leader(
            region,
            Operation::Worker(WorkerOperation::Admit(admit.into())),
            Some(Purpose::Ask(ask)),
        );
        self.then(id, TIMEOUT, Step::TimesOut(ask));
    }

    pub(super) fn answered(&mut self, ask: AskId, outcome: AdmitOutcome) {
        let Asking::Open(since) = self.asking(ask) else {
            return;
        };
        let (now, id) = (self.stamp(), ask.0);
        let call = &mut self.calls[id];
        if call.way == Way::Leader {
            self.regions[call.life.region]
                .branch
                .answered(now, &call.admit, &outcome);
        }
        call.asking = Asking::Deferred;
        match outcome {
            AdmitOutcome::Admitted(grant) => {
                self.granted(id, &grant, net::drifted(self.now - since, -self.load.drift))
            }
            AdmitOutcome::Deferred(deferred) => {
                self.then(id, deferred.retry_in, Step::Returns(ask))
            }
            AdmitOutcome::Rejected(_) => self.then(id, SECOND, Step::Returns(ask)),
        }
    }

    fn granted(&mut self, id: usize, grant: &Admitted, took: Micros) {
        let now = self.stamp();
        let call = &mut self.calls[id];
        if call.way == Way::Leader && took > grant.reply_window {
            call.admit.answer_within = 3 * took / 2;
            return self.ask(id);
        }
        (call.asking, call.grant) = (Asking::Done, grant.grant);
        match call.way {
            Way::Block(debt) => {
                let region = &mut self.regions[call.life.region];
                region.branch.repay(now, debt, &call.admit, grant);
                region.owed.remove(&debt);
                return self.release(id);
            }
            Way::Leader => call.late = took,
            Way::Alone => self.stop_asking(id),
        }
        self.then(id, grant.start_in, Step::Starts(id));
    }

    pub(super) fn stop_asking(&mut self, id: usize) {
        let call = &mut self.calls[id];
        call.asking = Asking::Done;
        let (region, cancel) = (call.life.region, messages::cancel(&call.admit));
        self.send_to_leader(region, cancel, None);
    }

    fn start(&mut self, id: usize) {
        let travel = net::to_provider(&mut self.random, self.calls[id].life.region);
        self.calls[id].sent = Some(Sent {
            at: self.now,
            arrives: self.now + travel,
            stamp: self.stamp(),
        });
        let takes = self.random.skewed(2 * SECOND, 2.0);
        self.then(id, travel + takes, Step::Ends(id));
    }

    /// Releases a call once it has both ended and a grant.
    fn release(&mut self, id: usize) {
        let (now, call) = (self.stamp(), &self.calls[id]);
        let (Some(grant), Some(sent), true) = (call.grant, call.sent, call.has_ended) else {
            return;
        };
        let release = messages::release(grant, call.tokens, call.late);
        let branch = &mut self.regions[call.life.region].branch;
        if call.way == Way::Alone {
            branch.settle_alone(now, &release);
        } else {
            branch.completed(
                sent.stamp,
                call.admit.answer_within,
                &messages::cost(call.tokens),
            );
            self.send_to_leader(call.life.region, release, None);
        }
    }
}
