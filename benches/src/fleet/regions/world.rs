//! Events in virtual time: messages, timers and faults.

use super::calls::{RegionalCall, Step};
use super::leader::{AskId, Leader};
use super::{Fault, Figures, Load, REGIONS, figures, messages, net};
use crate::fleet::events::Events;
use crate::fleet::random::Random;
use crate::fleet::{MS, SECOND};
use std::collections::BTreeMap;
use weir_admission::branch::{Branch, Debt};
use weir_admission::{
    GrantId, Micros, Operation, Outcome, RenewOutcome, Stamp, SystemOperation, SystemOutcome,
    WorkerOperation, WorkerOutcome,
};

const WAKE_EVERY: Micros = 10 * MS;
const BRANCH_TIMER: Micros = 100 * MS;

/// A region between two deaths.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Life {
    pub(super) region: usize,
    number: u64,
}

pub(super) struct Region {
    life: Life,
    pub(super) branch: Branch,
    /// The calls on its block.
    pub(super) owed: BTreeMap<Debt, usize>,
}

impl Region {
    fn new(region: usize, number: u64) -> Region {
        Region {
            life: Life { region, number },
            branch: messages::branch(region, number),
            owed: BTreeMap::new(),
        }
    }
}

/// What an answer from the leader is for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Ask(AskId),
    Extension,
    Report(GrantId),
}

enum Event {
    /// An operation reaches the leader. Without a purpose nobody waits for its answer.
    Arrives(Life, Operation, Option<Purpose>),
    Wakes,
    /// A fault that lasts until then.
    Strikes(Fault, Micros),
    /// Does not happen if the region has died meanwhile.
    In(Life, Local),
}

pub(super) enum Local {
    Begins,
    Timer,
    Answer(Purpose, Outcome),
    Worker(Step),
}

pub(super) struct World<'a> {
    pub(super) load: &'a Load,
    pub(super) now: Micros,
    pub(super) random: Random,
    pub(super) leader: Leader,
    pub(super) regions: [Region; REGIONS],
    pub(super) calls: Vec<RegionalCall>,
    events: Events<Event>,
    /// Messages between different regions.
    crossings: u64,
}

impl<'a> World<'a> {
    pub(super) fn new(load: &'a Load, seed: u64) -> World<'a> {
        World {
            load,
            now: 0,
            random: Random(seed),
            leader: Leader::new(load),
            regions: std::array::from_fn(|region| Region::new(region, 0)),
            calls: Vec::new(),
            events: Events::until(load.judged.end),
            crossings: 0,
        }
    }

    pub(super) fn run(mut self) -> Figures {
        self.events.schedule(0, Event::Wakes);
        (0..REGIONS).for_each(|region| self.after(0, region, Local::Begins));
        for (fault, during) in &self.load.faults {
            self.events
                .schedule(during.start, Event::Strikes(*fault, during.end));
        }
        while let Some((now, event)) = self.events.pop() {
            self.now = now;
            self.handle(event);
        }
        figures::judge(self.load, &self.calls, self.crossings)
    }

    /// What the clocks of the regions show.
    pub(super) fn stamp(&self) -> Stamp {
        Stamp::from_micros(net::drifted(self.now, -self.load.drift))
    }

    pub(super) fn life(&self, region: usize) -> Life {
        self.regions[region].life
    }

    pub(super) fn after(&mut self, delay: Micros, region: usize, event: Local) {
        self.events
            .schedule(self.now + delay, Event::In(self.life(region), event));
    }

    pub(super) fn send_to_leader(
        &mut self,
        region: usize,
        operation: Operation,
        purpose: Option<Purpose>,
    ) {
        let event = Event::Arrives(self.life(region), operation, purpose);
        self.send(self.now, [region, self.leader.region], event);
    }

    fn send_back(&mut self, at: Micros, to: Life, event: Local) {
        self.send(at, [self.leader.region, to.region], Event::In(to, event));
    }

    fn send(&mut self, at: Micros, way: [usize; 2], event: Event) {
        self.crossings += u64::from(way[0] != way[1]);
        if let Some(arrival) = net::arrival(self.load, &mut self.random, at, way) {
            self.events.schedule(arrival, event);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrives(from, operation, purpose) => {
                if let Some((outcome, purpose)) =
                    self.leader.apply(self.now, operation).zip(purpose)
                {
                    if let Purpose::Ask(ask) = purpose {
                        self.leader.wake_if_deferred(ask, &outcome);
                    }
                    self.send_back(
                        self.now + self.load.commit,
                        from,
                        Local::Answer(purpose, outcome),
                    );
                }
            }
            Event::Wakes => {
                for ask in self.leader.wakes(self.now) {
                    self.send_back(
                        self.now,
                        self.calls[ask.0].life,
                        Local::Worker(Step::Returns(ask)),
                    );
                }
                self.events.schedule(self.now + WAKE_EVERY, Event::Wakes);
            }
            Event::Strikes(Fault::Dead(region), until) => {
                self.regions[region] = Region::new(region, self.life(region).number + 1);
                self.after(until - self.now, region, Local::Begins);
            }
            Event::Strikes(Fault::Election(region), until) => self.leader.elect(region, until),
            Event::In(life, event) if life == self.life(life.region) => {
                self.handle_in(life.region, event)
            }
            Event::Strikes(Fault::CutOff(_) | Fault::Deaf(_) | Fault::Mute(_), _)
            | Event::In(..) => {}
        }
    }

    fn handle_in(&mut self, region: usize, event: Local) {
        let now = self.stamp();
        let branch = &mut self.regions[region].branch;
        match event {
            Local::Begins => self.begin(region),
            Local::Timer => self.tend_branch(region),
            Local::Worker(step) => self.step(step),
            Local::Answer(Purpose::Ask(ask), Outcome::Worker(WorkerOutcome::Admit(outcome))) => {
                self.answered(ask, outcome)
            }
            Local::Answer(
                Purpose::Extension,
                Outcome::System(SystemOutcome::Renew(RenewOutcome::Lent(lent))),
            ) => {
                branch.lent(now, *lent);
            }
            Local::Answer(Purpose::Report(id), _) => branch.reported(id),
            Local::Answer(Purpose::Ask(_) | Purpose::Extension, _) => {}
        }
    }

    fn begin(&mut self, region: usize) {
        let groups = self.load.groups.iter().enumerate();
        for (number, group) in groups.filter(|(_, it)| it.region == region) {
            for _ in 0..group.workers {
                let delay = self.random.draw(&(0..=2 * SECOND));
                self.after(delay, region, Local::Worker(Step::Wants(number)));
            }
        }
        self.after(0, region, Local::Timer);
    }

    fn tend_branch(&mut self, region: usize) {
        let now = self.stamp();
        let Region { branch, owed, .. } = &mut self.regions[region];
        let (renew, reports, expired) = (
            branch.renew(now),
            branch.reports(now),
            branch.expire_debts(now),
        );
        for call in Vec::from_iter(expired.iter().filter_map(|debt| owed.remove(debt))) {
            self.stop_asking(call);
        }
        for (id, report) in reports {
            self.send_to_leader(
                region,
                Operation::Worker(WorkerOperation::Report(report.into())),
                Some(Purpose::Report(id)),
            );
        }
        if let Some(renew) = renew {
            self.send_to_leader(
                region,
                Operation::System(SystemOperation::Renew(renew.into())),
                Some(Purpose::Extension),
            );
        }
        self.after(BRANCH_TIMER, region, Local::Timer);
    }
}
