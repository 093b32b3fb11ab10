//! The history of generated calls agrees with the answers that the rules gave them.

use super::*;
use crate::record::recorder::terms;
use proptest::prelude::*;
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, AskName, Billing, CallOutcome, CancelOutcome, DimensionName,
    EnforcedBy, GrantId, InitialUse, Limit, LimitName, Operation, Outcome, Policy, Principal,
    Priority, PutPolicy, Release, ReleaseOutcome, Report, ReportOutcome, Stamp, State,
    WorkerOperation, WorkerOutcome,
};
use weir_proto::v1 as wire;
use weir_raft::Committed;

fn tenant(place: usize) -> TenantName {
    TenantName::new(["ann", "bob"][place % 2]).unwrap()
}

pub(super) fn dimension(name: &str) -> DimensionName {
    DimensionName::new(name).unwrap()
}

pub(super) fn tokens(tokens: u64) -> Amounts {
    Amounts::new(vec![(dimension("tokens"), tokens)]).unwrap()
}

pub(super) fn principal() -> Principal {
    Principal::new("fleet").unwrap()
}

/// A policy with one thousand tokens per ten seconds.
pub(super) fn policy() -> Operation {
    let limit = Limit {
        enforced_by: EnforcedBy::Us,
        burst: Some(10_000_000),
        initial_use: InitialUse::Empty,
        ..Limit::new(
            LimitName::new("tpm").unwrap(),
            dimension("tokens"),
            1_000,
            10_000_000,
        )
    };
    let priority = |place| Priority::new(priority(place), 1);
    Operation::from(PutPolicy {
        target: target(),
        principal: principal(),
        policy: Policy {
            limits: vec![limit],
            priorities: vec![priority(0), priority(1)],
            ..Policy::default()
        },
        expected_version: None,
        drop_credit: false,
    })
}

#[derive(Clone, Debug)]
enum Act {
    /// The next ask of a call.
    Ask {
        call: usize,
        tokens: u64,
        dry_run: bool,
    },
    Release {
        grant: usize,
        actual: Option<u64>,
        outcome: u8,
    },
    Cancel {
        call: usize,
    },
    Report {
        call: usize,
        /// 0 for a call that was not sent.
        tokens: u64,
    },
    /// Advances cluster time.
    Wait(u64),
    /// Advances the wall clock by one minute.
    Minute,
    /// Restarts the node.
    Restart,
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        8 => (0..6usize, 1..400u64, prop::bool::weighted(0.1)).prop_map(|(call, tokens, dry_run)| {
            Act::Ask { call, tokens, dry_run }
        }),
        4 => (0..4usize, prop::option::of(0..600u64), 0..4u8).prop_map(|(grant, actual, outcome)| {
            Act::Release { grant, actual, outcome }
        }),
        1 => (0..6usize).prop_map(|call| Act::Cancel { call }),
        1 => (0..6usize, prop_oneof![3 => 1..100u64, 1 => Just(0)]).prop_map(|(call, tokens)| Act::Report { call, tokens }),
        3 => (0..8_000_000u64).prop_map(Act::Wait),
        1 => Just(Act::Minute),
        1 => Just(Act::Restart),
    ]
}

/// Minute and caller.
type SumKey = (u64, usize);

/// State of a call: its number, last ask and size.
#[derive(Clone, Copy)]
struct CallState {
    number: u64,
    ask: u32,
    tokens: u64,
}

/// The rules, and a naive count of what the history should contain.
struct World {
    state: State,
    index: u64,
    now: u64,
    minute: u64,
    calls: [CallState; 6],
    /// All grants so far.
    grants: Vec<Granted>,
    expected: BTreeMap<SumKey, Sum>,
}

#[derive(Clone, Copy)]
struct Granted {
    id: GrantId,
    call: usize,
    number: u64,
    tokens: u64,
    live: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Sum {
    admitted: u64,
    deferred: u64,
    rejected: u64,
    throttled: u64,
    ungated: u64,
    charged: u64,
    corrected: i64,
}

impl World {
    fn new() -> World {
        let mut world = World {
            state: State::default(),
            index: 0,
            now: 0,
            minute: START,
            calls: [CallState {
                number: 0,
                ask: 0,
                tokens: 0,
            }; 6],
            grants: Vec::new(),
            expected: BTreeMap::new(),
        };
        world.apply(policy());
        world
    }

    fn apply(&mut self, operation: Operation) -> Committed {
        self.index += 1;
        let stamp = Stamp::from_micros(self.now);
        let (index, operations) = (self.index, vec![operation]);
        let (outcomes, settlements) = self.state.apply_settling(index, stamp, &operations);
        Committed {
            index,
            stamp,
            operations,
            outcomes,
            settlements,
        }
    }

    /// Applies an act, and counts it in the history and in the naive count.
    fn act(&mut self, act: &Act, history: &Shared) {
        let Some(operation) = self.operation(act) else {
            return;
        };
        let committed = self.apply(operation);
        self.count(act, &committed.outcomes[0]);
        history.count(SHARD, &committed, &terms(&self.state, &committed));
    }

    fn sum(&mut self, call: usize) -> &mut Sum {
        self.expected.entry((self.minute, call % 4)).or_default()
    }

    /// Ends the live grant of a call and changes its charge.
    fn settle(&mut self, call: usize, number: u64, tokens: impl Fn(u64) -> u64) {
        let mut of_call = self.grants.iter_mut();
        let granted =
            of_call.find(|grant| grant.live && (grant.call, grant.number) == (call, number));
        if let Some(granted) = granted {
            granted.live = false;
            let change = tokens(granted.tokens) as i64 - granted.tokens as i64;
            if change != 0 {
                self.sum(call).corrected += change;
            }
        }
    }

    fn count(&mut self, act: &Act, outcome: &Outcome) {
        match (act, outcome) {
            (
                Act::Ask {
                    call,
                    dry_run: false,
                    ..
                },
                Outcome::Worker(WorkerOutcome::Admit(decided)),
            ) => {
                self.count_decision(*call, decided);
            }
            (
                Act::Release {
                    grant,
                    actual,
                    outcome,
                },
                Outcome::Worker(WorkerOutcome::Release(weir_admission::Released {
                    outcome: ReleaseOutcome::Applied,
                    ..
                })),
            ) => {
                let Granted { call, number, .. } = *self.grants.iter().rev().nth(*grant).unwrap();
                self.settle(call, number, |charged| match outcome {
                    0 | 1 => actual.unwrap_or(charged),
                    2 => charged,
                    _ => 0,
                });
                if *outcome == 2 {
                    self.sum(call).throttled += 1;
                }
            }
            (
                Act::Cancel { call },
                Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::GrantRefunded)),
            ) => {
                self.settle(*call, self.calls[*call].number, |_| 0);
            }
            (
                Act::Report { call, tokens },
                Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Charged)),
            ) if *tokens > 0 => {
                let sum = self.sum(*call);
                (sum.ungated, sum.charged) = (sum.ungated + 1, sum.charged + tokens);
            }
            (
                Act::Report { call, tokens },
                Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Settled)),
            ) => {
                self.settle(*call, self.calls[*call].number, |_| *tokens);
            }
            _ => {}
        }
    }

    fn count_decision(&mut self, call: usize, decided: &AdmitOutcome) {
        let number = self.calls[call].number;
        let own = GrantId {
            index: self.index,
            offset: 0,
        };
        match decided {
            AdmitOutcome::Admitted(admitted) if admitted.grant == Some(own) => {
                // An earlier grant of the call was revoked.
                self.settle(call, number, |_| 0);
                let tokens = admitted.charged.get(&dimension("tokens")).unwrap();
                self.grants.push(Granted {
                    id: own,
                    call,
                    number,
                    tokens,
                    live: true,
                });
                let sum = self.sum(call);
                (sum.admitted, sum.charged) = (sum.admitted + 1, sum.charged + tokens);
            }
            AdmitOutcome::Admitted(_) => {}
            AdmitOutcome::Deferred(_) => {
                self.settle(call, number, |_| 0);
                self.sum(call).deferred += 1;
            }
            AdmitOutcome::Rejected(_) => self.sum(call).rejected += 1,
        }
    }

    /// The next ask of a call, or the first one of a new call in its place.
    fn ask(&mut self, call: usize, size: u64, dry_run: bool) -> Operation {
        let known = &mut self.calls[call];
        if known.ask == 0 {
            (known.number, known.tokens) = (known.number + 1, size);
        }
        known.ask += 1;
        Operation::from(Admit {
            target: target(),
            tenant: tenant(call),
            principal: principal(),
            priority: priority(call / 2),
            admission_id: id(call, known.number),
            attempt: 1,
            ask: known.ask,
            cost: tokens(known.tokens),
            cost_max: Amounts::default(),
            labels_digest: 0,
            deadline: None,
            dry_run,
            wake: false,
            answer_within: 0,
            labels: weir_admission::Labels::NONE,
            calls: 0,
            routing: None,
            asker: Default::default(),
        })
    }

    fn operation(&mut self, act: &Act) -> Option<Operation> {
        Some(match act {
            Act::Ask {
                call,
                tokens,
                dry_run,
            } => self.ask(*call, *tokens, *dry_run),
            Act::Release {
                grant,
                actual,
                outcome,
            } => {
                let Granted {
                    id: grant, call, ..
                } = *self.grants.iter().rev().nth(*grant)?;
                self.calls[call].ask = 0;
                Operation::from(Release {
                    target: target(),
                    principal: principal(),
                    grant,
                    actual: actual.map_or_else(Amounts::default, tokens),
                    outcome: match outcome {
                        0 | 1 => CallOutcome::Ok,
                        2 => CallOutcome::Throttled { retry_after: 0 },
                        _ => CallOutcome::NotSent,
                    },
                    sent_late: None,
                    response: None,
                    prepaid: None,
                    billing: Billing::default(),
                })
            }
            Act::Cancel { call } => {
                let known = &mut self.calls[*call];
                let ask = std::mem::take(&mut known.ask);
                Operation::Worker(WorkerOperation::Cancel(Box::new(AskName {
                    target: target(),
                    tenant: tenant(*call),
                    principal: principal(),
                    admission_id: id(*call, known.number),
                    attempt: 1,
                    ask: ask.max(1),
                })))
            }
            Act::Report { call, tokens: size } => {
                let known = &mut self.calls[*call];
                known.ask = 0;
                Operation::from(Report {
                    target: target(),
                    tenant: tenant(*call),
                    principal: principal(),
                    priority: priority(*call / 2),
                    admission_id: id(*call, known.number),
                    attempt: 1,
                    actual: tokens(*size),
                    age: 0,
                    labels: weir_admission::Labels::NONE,
                    outcome: if *size > 0 {
                        CallOutcome::Ok
                    } else {
                        CallOutcome::NotSent
                    },
                    cost: Amounts::default(),
                    cost_max: Amounts::default(),
                    billing: Billing::default(),
                })
            }
            Act::Wait(_) | Act::Minute | Act::Restart => return None,
        })
    }
}

/// The id of the n-th call in a place.
fn id(call: usize, number: u64) -> Box<[u8]> {
    format!("{call}-{number}").into_bytes().into()
}

/// The contents of the history by minute and caller.
async fn recorded(fixture: &Fixture) -> BTreeMap<SumKey, Sum> {
    let mut recorded = BTreeMap::new();
    for who in 0..4 {
        let read = ReadHistory {
            tenant: Some(tenant(who)),
            priority: Some(priority(who / 2)),
            ..all(HistoryBy::Nothing)
        };
        for point in fixture.history.read(read, SHARD).await.unwrap().points {
            let place = (point.start_unix_s / 60, who);
            recorded.insert(place, sum_of(&point));
        }
    }
    recorded
}

fn sum_of(point: &wire::HistoryPoint) -> Sum {
    Sum {
        admitted: point.admitted,
        deferred: point.deferred,
        rejected: point.rejected,
        throttled: point.throttled,
        ungated: point.ungated,
        charged: point.charged.get("tokens").copied().unwrap_or(0),
        corrected: point.corrected.get("tokens").copied().unwrap_or(0),
    }
}

async fn check(acts: &[Act]) -> Result<(), TestCaseError> {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("history");
    let config = HistoryConfig::default();
    let mut world = World::new();
    let mut fixture = Fixture::open(&dir, config, world.minute).await;
    for act in acts {
        match act {
            Act::Wait(us) => world.now += us,
            Act::Minute => {
                // Otherwise writes happen too rarely for minutes this short.
                fixture.write().await;
                world.minute += 1;
                fixture.at(world.minute);
            }
            Act::Restart => {
                fixture.close().await;
                fixture = Fixture::open(&dir, config, world.minute).await;
            }
            Act::Ask { .. } | Act::Release { .. } | Act::Cancel { .. } | Act::Report { .. } => {
                world.act(act, fixture.shared());
            }
        }
    }
    world.expected.retain(|_, sum| *sum != Sum::default());
    prop_assert_eq!(recorded(&fixture).await, world.expected);
    // The totals do not depend on how points are split.
    let total = |points: &[wire::HistoryPoint]| {
        let sums = points.iter().map(sum_of);
        sums.fold((0, 0), |(asks, used), sum| {
            let charged = sum.charged as i64;
            (
                asks + sum.admitted + sum.deferred + sum.rejected,
                used + charged + sum.corrected,
            )
        })
    };
    let minutes = fixture.read(HistoryBy::Nothing).await;
    for (by, step_minutes) in [(HistoryBy::Tenant, 7), (HistoryBy::Priority, 1_000_000)] {
        let read = ReadHistory {
            step_s: step_minutes * 60,
            ..all(by)
        };
        let answer = fixture.history.read(read, SHARD).await.unwrap();
        prop_assert_eq!(total(&answer.points), total(&minutes.points));
    }
    fixture.close().await;
    Ok(())
}

#[tokio::test]
async fn a_wait_lasts_from_the_first_ask_to_the_start_unless_the_call_is_cancelled() {
    for is_cancelled in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let fixture = Fixture::start(&dir.path().join("history"), HistoryConfig::default(), START);
        let mut world = World::new();
        let ask = |world: &mut World, call| {
            let ask = world.ask(call, 900, false);
            let committed = world.apply(ask);
            fixture.shared().count(SHARD, &committed, &[]);
            committed.outcomes[0].clone()
        };
        ask(&mut world, 0);
        let (mut since, mut deferrals) = (world.now, 0);
        let start_in = loop {
            let outcome = ask(&mut world, 2);
            match outcome {
                Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(it))) => {
                    break it.start_in;
                }
                Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(it))) => {
                    world.now += it.retry_in.min(3_000_000);
                    deferrals += 1;
                }
                Outcome::Worker(_)
                | Outcome::Admin(_)
                | Outcome::System(_)
                | Outcome::Refused(_) => {
                    panic!("{outcome:?}")
                }
            }
            if is_cancelled && deferrals == 1 {
                let call = world.calls[2];
                world.act(&Act::Cancel { call: 2 }, fixture.shared());
                (world.calls[2], since) = (call, world.now);
            }
        };
        assert!(deferrals > 1);
        let points = fixture.read(HistoryBy::Priority).await.points;
        let [at_once, waited] = [0, 1].map(|it| points[it].waits.clone().unwrap());
        assert_eq!(at_once.buckets, BTreeMap::from([(0, 1)]));
        let bucket = weir_proto::waits::bucket_us(world.now - since + start_in);
        assert_eq!(waited.buckets, BTreeMap::from([(bucket, 1)]));
        assert_eq!(fixture.read(HistoryBy::Tenant).await.points[0].waits, None);
        fixture.close().await;
    }
}

#[tokio::test]
async fn the_first_decision_of_a_leader_does_not_claim_its_whole_minute() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(&dir.path().join("history"), HistoryConfig::default(), START);
    let mut world = World::new();
    let ask = world.ask(0, 1, false);
    fixture.shared().count(SHARD, &world.apply(ask), &[]);
    let known = Spans::from_iter(Some(START * 60 + 59..START * 60 + 60));
    let answer = fixture.read(HistoryBy::Nothing).await;
    assert_eq!(answer.recorded, known.to_wire());
    fixture.close().await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_history_matches_the_answers(acts in prop::collection::vec(act(), 1..80)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(check(&acts))?;
    }
}
