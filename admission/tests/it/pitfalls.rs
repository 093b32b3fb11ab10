//! Known mistakes of rate limiters, one test each. Shorter ones are golden scripts.

mod bookings;
mod bounds;
mod changes;
mod dead;
mod isolation;
mod memory;
mod pauses;
mod tenants;

use crate::make::{amounts, limit, policy, principal, priority, put, target, tenant};
use weir_admission::limits::{
    IDS_PER_TARGET_MAX, PERIOD_MAX, RETRY_IN_MAX, TENANT_MEMORY, UNITS_MAX, UNRELEASED_MEMORY_MIN,
};
use weir_admission::{
    AdminOutcome, Admit, AdmitOutcome, Admitted, Amounts, AskName, CallOutcome, CancelOutcome,
    DeletePolicy, EnforcedBy, Extend, ExtendOutcome, GrantId, InitialUse, Kind, Limit, LimitName,
    Operation, Outcome, Policy, ProviderCounts, Rejected, Release, ReleaseOutcome, Stamp, State,
    TargetView, WorkerOperation, WorkerOutcome,
};

const TARGET: &str = "api/x";
const SECOND: u64 = 1_000_000;
const MILLISECOND: u64 = 1_000;

/// A single limit that an idle target may grant all at once.
fn one_limit(cap: u64, per: u64, enforced_by: EnforcedBy) -> Policy {
    let limit = Limit {
        enforced_by,
        burst: Some(per),
        ..limit("units", cap, per)
    };
    policy(vec![limit], &[("p1", 1)])
}

/// A target, a clock, and callers identified by tenant and admission id.
struct World {
    state: State,
    index: u64,
    now: u64,
}

/// The parts of an answer that these tests need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// The call may start at this time.
    Start {
        at: u64,
        /// The reply window.
        window: u64,
        grant: GrantId,
    },
    /// An ask at this time succeeds if nobody else asks.
    Wait {
        until: u64,
    },
    NeverFits,
    Full,
}

impl Answer {
    fn is_start(self) -> bool {
        matches!(self, Answer::Start { .. })
    }
}

fn admit(of: &str, id: &str, ask: u32, cost: u64) -> Operation {
    Operation::from(Admit {
        target: target(TARGET),
        tenant: tenant(of),
        principal: principal(),
        priority: priority("p1"),
        admission_id: id.as_bytes().into(),
        attempt: 1,
        ask,
        cost: amounts(&[("units", cost)]),
        cost_max: Amounts::default(),
        labels_digest: 0,
        labels: weir_admission::Labels::NONE,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

impl World {
    fn new(policy: Policy) -> World {
        let mut world = World {
            state: State::default(),
            index: 0,
            now: SECOND,
        };
        world.put(policy);
        world
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;
        let outcomes = self
            .state
            .apply(self.index, Stamp::from_micros(self.now), &[operation]);
        outcomes.into_iter().next().unwrap()
    }

    fn put(&mut self, policy: Policy) {
        let outcome = self.apply(put(TARGET, policy));
        assert!(
            matches!(outcome, Outcome::Admin(AdminOutcome::Policy(_))),
            "{outcome:?}"
        );
    }

    fn ask(&mut self, of: &str, id: &str, ask: u32, cost: u64) -> Answer {
        match self.apply(admit(of, id, ask, cost)) {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(Admitted {
                start_in,
                reply_window,
                grant,
                ..
            }))) => Answer::Start {
                at: self.now + start_in,
                window: reply_window,
                grant: grant.unwrap(),
            },
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
                Answer::Wait {
                    until: self.now + deferred.earliest_in,
                }
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(
                Rejected::NeverFits { .. },
            ))) => Answer::NeverFits,
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(
                Rejected::QueueFull { tenant: false },
            ))) => Answer::Full,
            other => panic!("{other:?}"),
        }
    }

    fn cancel(&mut self, of: &str, id: &str) {
        let cancel = Operation::Worker(WorkerOperation::Cancel(Box::new(AskName {
            target: target(TARGET),
            tenant: tenant(of),
            principal: principal(),
            admission_id: id.as_bytes().into(),
            attempt: 1,
            ask: 1,
        })));
        let outcome = self.apply(cancel);
        assert_eq!(
            outcome,
            Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::PlaceDropped))
        );
    }

    fn release(&mut self, grant: GrantId, actual: u64) -> ReleaseOutcome {
        self.release_with(grant, amounts(&[("units", actual)]))
    }

    fn release_with(&mut self, grant: GrantId, actual: Amounts) -> ReleaseOutcome {
        let release = Operation::from(Release {
            target: target(TARGET),
            principal: principal(),
            grant,
            actual,
            outcome: CallOutcome::Ok,
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Default::default(),
        });
        match self.apply(release) {
            Outcome::Worker(WorkerOutcome::Release(released)) => released.outcome,
            other => panic!("{other:?}"),
        }
    }

    /// The target's current state.
    fn view(&mut self) -> TargetView {
        let stamp = Stamp::from_micros(self.now);
        self.state.apply(self.index, stamp, &[]);
        self.state.check().unwrap();
        self.state.view(&target(TARGET), self.state.now()).unwrap()
    }

    fn used(&mut self) -> u64 {
        self.view().limits[0].used
    }

    /// A new leader restores the state from a snapshot.
    fn fail_over(&mut self) {
        self.state = State::decode(&self.state.encode()).unwrap();
    }
}

/// The largest sum of costs in any window `[start, start + per)`.
fn worst_window(starts: &[(u64, u64)], per: u64) -> u64 {
    let mut sorted = starts.to_vec();
    sorted.sort_unstable();
    let window = |from: u64| {
        let inside = sorted.iter().skip_while(|(at, _)| *at < from);
        let inside = inside.take_while(|(at, _)| *at < from + per);
        inside.map(|(_, cost)| cost).sum()
    };
    sorted.iter().map(|(at, _)| window(*at)).max().unwrap_or(0)
}

#[test]
fn simultaneous_asks_never_exceed_the_cap() {
    // In each rotation of the order.
    let costs = [58, 80, 175, 175, 175];
    for first in 0..costs.len() {
        let mut world = World::new(one_limit(100, 60 * SECOND, EnforcedBy::Provider));
        let mut granted = 0;
        for place in 0..costs.len() {
            let cost = costs[(first + place) % costs.len()];
            match world.ask("t", &place.to_string(), 1, cost) {
                Answer::Start { .. } => granted += cost,
                Answer::Wait { .. } => assert!(cost <= 100),
                Answer::NeverFits => assert_eq!(cost, 175),
                Answer::Full => panic!("five calls fit into a queue"),
            }
        }
        assert!([58, 80].contains(&granted), "{granted}");
        assert_eq!(world.used(), granted);
    }
}

#[test]
fn deferred_calls_use_no_capacity() {
    let mut world = World::new(one_limit(10, 60 * SECOND, EnforcedBy::Us));
    assert!(world.ask("greedy", "before", 1, 8).is_start());
    let mut answers = Vec::new();
    for number in 0..1_000 {
        answers.push(world.ask("greedy", &number.to_string(), 1, 5));
    }
    assert!(
        answers
            .iter()
            .all(|answer| matches!(answer, Answer::Wait { .. }))
    );
    assert_eq!(world.used(), 8);
    assert!(world.ask("modest", "small", 1, 2).is_start());
    assert_eq!(world.used(), 10);
}

#[test]
fn deferred_calls_use_nothing_of_a_raised_cap() {
    const PER: u64 = 3600 * SECOND;
    let mut world = World::new(one_limit(10, PER, EnforcedBy::Us));
    let first = (0..50).map(|call| world.ask("t", &format!("first {call}"), 1, 1));
    assert_eq!(first.filter(|answer| answer.is_start()).count(), 10);
    for call in 10..50 {
        world.cancel("t", &format!("first {call}"));
    }
    world.put(one_limit(20, PER, EnforcedBy::Us));
    // The new capacity is granted at once.
    let now = world.now;
    let second = (0..15).map(|call| world.ask("t", &format!("second {call}"), 1, 1));
    let at_once = |answer: &Answer| matches!(answer, Answer::Start { at, .. } if *at == now);
    assert_eq!(second.filter(at_once).count(), 10);
    assert_eq!(world.used(), 20);
}

#[test]
fn waiting_calls_benefit_from_a_raised_cap() {
    const PER: u64 = 3600 * SECOND;
    let mut world = World::new(one_limit(10, PER, EnforcedBy::Us));
    assert!(world.ask("t", "all", 1, 10).is_start());
    let waits = |world: &mut World, id, ask| match world.ask("t", id, ask, 1) {
        Answer::Wait { until } => until - world.now,
        other => panic!("{other:?}"),
    };
    assert!(waits(&mut world, "first", 1) >= PER);
    assert!(waits(&mut world, "second", 1) >= PER);
    world.put(one_limit(20, PER, EnforcedBy::Us));
    assert!(world.ask("t", "first", 2, 1).is_start());
    assert!(world.ask("t", "second", 2, 1).is_start());
}

#[test]
fn frequent_asks_do_not_postpone_the_earliest_start() {
    const PER: u64 = 30 * SECOND;
    let mut world = World::new(one_limit(10, PER, EnforcedBy::Us));
    let (mut call, mut ask) = (0_u64, 0);
    let (mut starts, mut free_at) = (Vec::new(), u64::MAX);
    for second in 1..=600 {
        world.now = second * SECOND;
        ask += 1;
        match world.ask("t", &call.to_string(), ask, 1) {
            Answer::Start { at, .. } => {
                starts.push((at, 1));
                (call, ask, free_at) = (call + 1, 0, u64::MAX);
            }
            Answer::Wait { until } => {
                assert!(until <= free_at, "put off from {free_at} to {until}");
                assert!(until <= world.now + PER + PER / 256 + MILLISECOND);
                free_at = until;
            }
            Answer::NeverFits | Answer::Full => panic!("one unit fits"),
        }
    }
    assert!((190..=210).contains(&starts.len()), "{}", starts.len());
    assert!(worst_window(&starts, PER) <= 10);
}

#[test]
fn an_ask_at_its_earliest_start_is_admitted_for_any_cap_and_period() {
    for cap in [1, 3, 7, 1000] {
        for per in [SECOND, 60 * SECOND, 86_400 * SECOND, PERIOD_MAX] {
            for enforced_by in [EnforcedBy::Us, EnforcedBy::Provider] {
                let mut world = World::new(one_limit(cap, per, enforced_by));
                assert!(world.ask("t", "all", 1, cap).is_start());
                let Answer::Wait { until } = world.ask("t", "next", 1, 1) else {
                    panic!("the cap is used up")
                };
                let begun = world.now;
                assert!(until >= begun + per, "{cap} per {per}: {until}");
                // A place is kept only for a while, so the caller returns from time to time.
                let mut ask = 1;
                while world.now + RETRY_IN_MAX / 2 < until - MILLISECOND {
                    world.now =
                        (world.now + RETRY_IN_MAX / 2 + per / 4096).min(until - MILLISECOND);
                    ask += 1;
                    assert!(
                        !matches!(world.ask("t", "next", ask, 1), Answer::Start { at, .. } if at < until)
                    );
                }
                world.now = until - MILLISECOND;
                match world.ask("t", "next", ask + 1, 1) {
                    // Within the horizon, it is granted with its start time.
                    Answer::Start { at, .. } => {
                        assert!(at >= until, "{cap} per {per}: {at} {until}")
                    }
                    Answer::Wait { until: again } => assert!(again <= until, "{cap} per {per}"),
                    Answer::NeverFits | Answer::Full => panic!("one unit fits"),
                }
                world.now = until;
                let answer = world.ask("t", "next", ask + 2, 1);
                assert!(
                    matches!(answer, Answer::Start { at, .. } if at == until),
                    "{cap} per {per}: {answer:?} at {until}"
                );
            }
        }
    }
}

#[test]
fn a_burst_after_a_long_idle_time_keeps_the_cap() {
    const PER: u64 = 60 * SECOND;
    let spread = 200 * MILLISECOND;
    let mut limit = one_limit(15, PER, EnforcedBy::Provider);
    limit.send_spread = Some(spread);
    let mut world = World::new(limit);
    world.now += 600 * SECOND;
    let begun = world.now;
    let (mut call, mut ask) = (0_u64, 0);
    let mut arrivals = Vec::new();
    while world.now < begun + 300 * SECOND {
        ask += 1;
        match world.ask("t", &call.to_string(), ask, 1) {
            Answer::Start { at, grant, .. } => {
                // Varying latencies to the provider, up to the spread.
                let way = spread * (call * 7 % 11) / 10;
                arrivals.push((at + way.min(spread), 1));
                world.release(grant, 1);
                (call, ask) = (call + 1, 0);
            }
            Answer::Wait { .. } => world.now += 50 * MILLISECOND,
            Answer::NeverFits | Answer::Full => panic!("one unit fits"),
        }
    }
    assert!(worst_window(&arrivals, PER) <= 15);
    // Five windows, each nearly full; the margin takes a part of each.
    assert!(arrivals.len() >= 70, "{}", arrivals.len());
}

#[test]
fn similar_names_do_not_collide() {
    let mut world = World::new(one_limit(100, 60 * SECOND, EnforcedBy::Us));
    let callers = [
        ("a", "b:c"),
        ("a:b", "c"),
        ("a/b", "c"),
        ("ab", "c"),
        ("a", "bc"),
        // The same letter composed and decomposed, right-to-left text, and a character outside the BMP.
        ("\u{e9}", "c"),
        ("e\u{301}", "c"),
        ("\u{5d0}\u{5d1}", "c"),
        ("\u{1f600}", "c"),
    ];
    for (tenant, id) in callers {
        assert!(world.ask(tenant, id, 1, 1).is_start(), "{tenant:?} {id:?}");
    }
    assert_eq!(world.used(), callers.len() as u64);
    // Each caller's next ask returns its own grant.
    for (tenant, id) in callers {
        assert!(world.ask(tenant, id, 2, 1).is_start(), "{tenant:?} {id:?}");
    }
    assert_eq!(world.used(), callers.len() as u64);
}

#[test]
fn the_highest_and_lowest_rates_are_exact() {
    let mut fast = World::new(one_limit(UNITS_MAX, SECOND, EnforcedBy::Us));
    assert!(fast.ask("t", "all but one", 1, UNITS_MAX - 1).is_start());
    assert!(fast.ask("t", "one", 1, 1).is_start());
    assert_eq!(fast.used(), UNITS_MAX);
    let Answer::Wait { until } = fast.ask("t", "more", 1, 1) else {
        panic!("the cap is used up")
    };
    assert!((fast.now + SECOND..=fast.now + SECOND + SECOND / 256 + 1).contains(&until));

    let mut slow = World::new(one_limit(1, PERIOD_MAX, EnforcedBy::Us));
    assert!(slow.ask("t", "one", 1, 1).is_start());
    slow.now += PERIOD_MAX - 1;
    assert!(!slow.ask("t", "two", 1, 1).is_start());
    assert_eq!(slow.used(), 1);
}
