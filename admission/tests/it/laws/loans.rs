//! The cap holds with branches that take all they can get, however messages are lost, delayed, repeated or reordered.
//!
//! The limit has no margin and calls start at once, so there is no slack in which a mistake could hide.

use crate::branch::{Leader, SECOND, ask, branch, regional};
use crate::history::cases;
use proptest::prelude::*;
use weir_admission::branch::{Branch, Debt, Decider};
use weir_admission::{Admit, AdmitOutcome, Lent, Operation, Renew, WorkerOperation};

const CAP: u64 = 1_000;
const PERIOD: u64 = 20 * SECOND;
/// Each is asked for until it is refused, which leaves no unit free.
const COSTS: [u64; 4] = [100, 25, 5, 1];

#[derive(Clone, Copy, Debug)]
enum Step {
    Wait(u64),
    /// A second passes, and so many of an extension and its answer arrive.
    Renew(u8),
    /// The n-th last extension arrives, or the n-th last answer.
    OldRenewal(usize),
    OldAnswer(usize),
    /// Starts all that the branch allows by itself.
    Take,
    /// Starts up to so many calls with grants from the leader.
    AskLeader(usize),
    Repay,
    Report,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..8 * SECOND).prop_map(Step::Wait),
        1 => (0..70 * SECOND).prop_map(Step::Wait),
        6 => Just(Step::Renew(2)),
        3 => (0..2u8).prop_map(Step::Renew),
        1 => (0..3usize).prop_map(Step::OldRenewal),
        2 => (0..3usize).prop_map(Step::OldAnswer),
        6 => Just(Step::Take),
        5 => prop_oneof![1..5usize, Just(usize::MAX)].prop_map(Step::AskLeader),
        2 => Just(Step::Repay),
        1 => prop_oneof![2 => Just(Step::Report), 1 => Just(Step::Restart)],
    ]
}

struct Region {
    branch: Branch,
    renewals: Vec<Renew>,
    answers: Vec<Lent>,
    owed: Vec<(Debt, Admit)>,
}

impl Region {
    fn new(node: u64, start: u64) -> Region {
        Region {
            branch: branch(node, start),
            renewals: Vec::new(),
            answers: Vec::new(),
            owed: Vec::new(),
        }
    }
}

struct World {
    leader: Leader,
    serial: u64,
    /// Times and costs.
    starts: Vec<(u64, u64)>,
}

impl World {
    fn step(&mut self, node: u64, region: &mut Region, step: Step) {
        let now = self.leader.stamp();
        match step {
            Step::Wait(us) => self.leader.now += us,
            Step::Renew(arrive) => {
                self.leader.now += SECOND;
                region
                    .renewals
                    .extend(region.branch.renew(self.leader.stamp()));
                for step in [Step::OldRenewal(0), Step::OldAnswer(0)]
                    .into_iter()
                    .take(arrive.into())
                {
                    self.step(node, region, step);
                }
            }
            Step::OldRenewal(back) => {
                let renew = region.renewals.iter().nth_back(back);
                region
                    .answers
                    .extend(renew.and_then(|it| self.leader.lend(it.clone())));
            }
            Step::OldAnswer(back) => {
                if let Some(lent) = region.answers.iter().nth_back(back) {
                    region.branch.lent(now, lent.clone());
                }
            }
            Step::Take => self.start_all(usize::MAX, |_, admit| {
                match region.branch.ask(now, &admit) {
                    Decider::Block { debt, .. } => {
                        region.owed.push((debt, admit));
                        Some(0)
                    }
                    Decider::Alone(AdmitOutcome::Admitted(grant)) => Some(grant.start_in),
                    Decider::Alone(_) | Decider::Home => None,
                }
            }),
            Step::AskLeader(most) => self.start_all(most, |leader, admit| {
                let start_in = leader.grant(&admit)?.start_in;
                region.branch.completed(now.after(start_in), 0, &admit.cost);
                Some(start_in)
            }),
            Step::Repay => {
                let expired = region.branch.expire_debts(now);
                region.owed.retain(|(debt, _)| !expired.contains(debt));
                region.owed.retain_mut(|(debt, admit)| {
                    admit.ask += 1;
                    let grant = self.leader.grant(admit);
                    grant
                        .map(|it| region.branch.repay(now, *debt, admit, &it))
                        .is_none()
                });
            }
            Step::Report => {
                for (id, report) in region.branch.reports(now) {
                    self.leader
                        .apply(Operation::Worker(WorkerOperation::Report(report.into())));
                    region.branch.reported(id);
                }
            }
            Step::Restart => {
                self.serial += 1;
                *region = Region::new(node, self.serial);
            }
        }
    }

    /// `start_in` decides a call. None of them waits.
    fn start_all(
        &mut self,
        most: usize,
        mut start_in: impl FnMut(&mut Leader, Admit) -> Option<u64>,
    ) {
        for cost in COSTS {
            for _ in 0..most.min(CAP as usize + 1) {
                self.serial += 1;
                let admit = Admit {
                    deadline: Some(0),
                    ..ask(self.serial, cost)
                };
                let Some(wait) = start_in(&mut self.leader, admit) else {
                    break;
                };
                self.starts.push((self.leader.now + wait, cost));
            }
        }
    }
}

proptest! {
    #![proptest_config(cases(512))]

    #[test]
    fn no_window_holds_more_than_the_cap(
        alone_for in prop::sample::select(vec![0, 15 * SECOND, 120 * SECOND]),
        steps in prop::collection::vec((0..2u64, step()), 1..200),
    ) {
        let leader = Leader::new(regional(CAP, PERIOD, alone_for));
        let mut world = World { leader, serial: 0, starts: Vec::new() };
        let mut regions = [0, 1].map(|node| Region::new(node, 0));
        for (node, step) in steps {
            world.step(node, &mut regions[node as usize], step);
        }
        world.starts.sort_unstable();
        for (first, (from, _)) in world.starts.iter().enumerate() {
            let window = world.starts[first..].iter().take_while(|(at, _)| *at < from + PERIOD);
            let units: u64 = window.map(|(_, cost)| cost).sum();
            prop_assert!(units <= CAP, "{units} units from {from} us on");
        }
    }
}
