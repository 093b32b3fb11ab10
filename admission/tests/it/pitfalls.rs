//! Known mistakes of rate limiters, one test each. Shorter ones are golden scripts.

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
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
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
        let release = Operation::from(Release {
            target: target(TARGET),
            principal: principal(),
            grant,
            actual: amounts(&[("units", actual)]),
            outcome: CallOutcome::Ok,
            sent_late: None,
        });
        match self.apply(release) {
            Outcome::Worker(WorkerOutcome::Release(outcome)) => outcome,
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
                Answer::Full => panic!("five calls fit into a line"),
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
fn unreleased_grants_expire_despite_leader_changes() {
    const HOLDERS: u64 = 1_000;
    let mut world = World::new(one_limit(HOLDERS, 60 * SECOND, EnforcedBy::Us));
    let mut last = None;
    for number in 0..HOLDERS {
        world.now += MILLISECOND;
        match world.ask("t", &number.to_string(), 1, 1) {
            Answer::Start { grant, .. } => last = Some(grant),
            other => panic!("{other:?}"),
        }
    }
    let (granted_at, last) = (world.now, last.unwrap());
    for step in 1..=20 {
        world.now = granted_at + UNRELEASED_MEMORY_MIN / 20 * step - 2 * SECOND;
        world.fail_over();
        if step < 20 {
            assert_eq!(world.view().grants, HOLDERS, "step {step}");
        }
    }
    world.now = granted_at + UNRELEASED_MEMORY_MIN + SECOND;
    // Each entry expires a bounded number of grants.
    for _ in 0..HOLDERS {
        world.view();
    }
    assert_eq!(world.view().grants, 0);
    let used = world.used();
    let late = world.release(last, 0);
    assert!(
        matches!(late, ReleaseOutcome::Expired | ReleaseOutcome::Unknown),
        "{late:?}"
    );
    assert_eq!(world.used(), used, "a late release gives nothing back");
}

#[test]
fn extended_grants_of_one_log_entry_expire_one_by_one() {
    let mut world = World::new(one_limit(10, SECOND, EnforcedBy::Us));
    let asks = ["first", "second", "third"].map(|id| admit("t", id, 1, 1));
    world.index += 1;
    let stamp = Stamp::from_micros(world.now);
    let outcomes = world.state.apply(world.index, stamp, &asks);
    let grants = outcomes.iter().map(|outcome| match outcome {
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
            admitted.grant.unwrap()
        }
        other => panic!("{other:?}"),
    });
    let mut extended_at = world.now;
    for grant in grants.collect::<Vec<_>>() {
        extended_at += 100 * SECOND;
        world.now = extended_at;
        let outcome = world.apply(Operation::from(Extend {
            target: target(TARGET),
            principal: principal(),
            grant,
            sent_late: None,
        }));
        let expires_in = UNRELEASED_MEMORY_MIN;
        assert_eq!(
            outcome,
            Outcome::Worker(WorkerOutcome::Extend(ExtendOutcome::Extended {
                expires_in
            }))
        );
    }
    for (expired, after) in [(0, 300), (1, 200), (2, 100), (3, 0)] {
        world.now = extended_at + UNRELEASED_MEMORY_MIN - after * SECOND;
        assert_eq!(world.view().grants, 3 - expired, "{after} s before the end");
        world.now += 99 * SECOND;
        assert_eq!(world.view().grants, 3 - expired, "99 s later");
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

#[test]
fn grants_can_be_released_after_their_policy_was_deleted() {
    let mut world = World::new(one_limit(10, 60 * SECOND, EnforcedBy::Us));
    let Answer::Start { grant, .. } = world.ask("t", "runs", 1, 6) else {
        panic!("there is room")
    };
    assert!(!world.ask("t", "waits", 1, 6).is_start());
    let delete = Operation::from(DeletePolicy {
        target: target(TARGET),
        expected_version: None,
    });
    world.apply(delete);
    world.now += SECOND;
    assert_eq!(world.release(grant, 2), ReleaseOutcome::Applied);
    assert_eq!(world.release(grant, 2), ReleaseOutcome::Already);
    world.put(one_limit(10, 60 * SECOND, EnforcedBy::Us));
    assert_eq!(world.used(), 2);
}

#[test]
fn a_long_call_is_settled_after_any_number_of_short_ones() {
    const SHORT: usize = IDS_PER_TARGET_MAX + 1_000;
    let mut world = World::new(one_limit(UNITS_MAX, SECOND, EnforcedBy::Us));
    let ask = |world: &mut World, id: &str| match world.ask("t", id, 1, 1) {
        Answer::Start { grant, .. } => grant,
        other => panic!("{other:?}"),
    };
    let (long, dead) = (ask(&mut world, "long"), ask(&mut world, "dead"));
    let granted_at = world.now;
    for number in 0..SHORT {
        world.now += 100;
        let short = ask(&mut world, &number.to_string());
        assert_eq!(world.release(short, 1), ReleaseOutcome::Applied);
    }
    assert!(world.now < granted_at + UNRELEASED_MEMORY_MIN);
    assert_eq!(world.view().grants, 2);
    assert_eq!(world.release(long, 1), ReleaseOutcome::Applied);
    // The unreleased grant expires too, though later.
    world.now += 2 * UNRELEASED_MEMORY_MIN;
    for _ in 0..SHORT / 32 {
        assert_ne!(world.release(long, 1), ReleaseOutcome::Applied);
    }
    assert_eq!(world.view().grants, 0);
    assert_eq!(world.release(dead, 1), ReleaseOutcome::Expired);
}

#[test]
fn tenants_that_call_once_are_forgotten() {
    const TENANTS: u64 = 3_000;
    /// The longest time to forget a tenant: its ticket, then its id, then its queue.
    const MINUTES: u64 = 2 * TENANT_MEMORY / (60 * SECOND) + 5;
    for cap in [100, UNITS_MAX] {
        let mut world = World::new(one_limit(cap, 60 * SECOND, EnforcedBy::Us));
        let empty = world.state.encode().len();
        for number in 0..TENANTS {
            world.now += MILLISECOND;
            if let Answer::Start { grant, .. } = world.ask(&number.to_string(), "once", 1, 1) {
                world.release(grant, 1);
            }
        }
        assert_eq!(world.view().tenants, TENANTS);
        let full = world.state.encode().len();
        assert!(full > empty + 100 * 1024, "{full} bytes");
        // Only operations expire state, a bounded part each, and a tenant only after the target's virtual
        // time has passed its finish tag.
        let unknown = GrantId {
            index: u64::MAX,
            offset: 0,
        };
        for minute in 0..MINUTES {
            world.now += 60 * SECOND;
            // At first, tickets of callers that never return are still ahead.
            let answer = world.ask("regular", &minute.to_string(), 1, cap / 2);
            if let Answer::Start { grant, .. } = answer {
                world.release(grant, cap / 2);
            } else {
                assert!(minute < 3, "{answer:?}");
                world.cancel("regular", &minute.to_string());
            }
            for _ in 0..TENANTS / 32 {
                assert_eq!(world.release(unknown, 0), ReleaseOutcome::Unknown);
            }
        }
        let view = world.view();
        assert_eq!((view.tenants, view.waiting, view.grants), (1, 0, 0));
        let rested = world.state.encode().len();
        assert!(rested < empty + 16 * 1024, "{empty} -> {rested} bytes");
    }
}

#[test]
fn a_much_longer_period_counts_as_used_up() {
    const CAP: u64 = 10;
    for (longer, used) in [(3 * SECOND, 2 * CAP), (60 * SECOND, 10 * CAP)] {
        let of = |per| Limit {
            initial_use: InitialUse::Full,
            ..limit("units", 10 * CAP, per)
        };
        let short = Limit {
            cap: CAP,
            ..of(2 * SECOND)
        };
        let mut world = World::new(policy(vec![short], &[("p1", 1)]));
        for call in 0..8 {
            world.now += 3 * SECOND;
            let call = world.ask("t", &call.to_string(), 1, CAP);
            assert!(call.is_start(), "{call:?}");
        }
        world.put(policy(vec![of(longer)], &[("p1", 1)]));
        // The log of two seconds has only the last of these calls. Three seconds have the one before too.
        assert_eq!(world.used(), used);
    }
}

#[test]
fn a_dimension_that_returns_to_a_policy_counts_as_used_up() {
    const PER: u64 = 60 * SECOND;
    let full = |name, cap| Limit {
        initial_use: InitialUse::Full,
        ..limit(name, cap, PER)
    };
    let calls = || policy(vec![full("units", 600)], &[("p1", 1)]);
    let both = || {
        policy(
            vec![full("units", 600), full("tokens", 1_000)],
            &[("p1", 1)],
        )
    };
    for calls_go_on in [false, true] {
        let mut world = World::new(both());
        world.put(calls());
        world.now += SECOND;
        if calls_go_on {
            assert!(world.ask("t", "call", 1, 1).is_start());
        }
        world.now += SECOND;
        world.put(both());
        let view = world.view();
        let tokens = view.limits.iter().find(|it| it.name.as_str() == "tokens");
        // Nobody counted the tokens of that call.
        assert_eq!(tokens.unwrap().used, if calls_go_on { 1_000 } else { 0 });
    }
}

#[test]
fn a_bucket_that_becomes_a_sliding_limit_counts_as_used_up() {
    const PER: u64 = 60 * SECOND;
    let of = |kind| {
        let limit = Limit {
            kind,
            initial_use: InitialUse::Full,
            burst: Some(PER),
            ..limit("units", 10, PER)
        };
        policy(vec![limit], &[("p1", 1)])
    };
    let mut world = World::new(of(Kind::Bucket));
    for call in 0..9 {
        assert!(world.ask("t", &call.to_string(), 1, 1).is_start());
    }
    world.now += SECOND;
    world.put(of(Kind::Sliding));
    assert_eq!(world.used(), 10);
}

/// A log of a day has one bucket for every six minutes.
#[test]
fn a_limit_that_changes_beside_a_budget_keeps_its_own_log() {
    let minute = limit("units", 60, 60 * SECOND);
    let budget = Limit {
        name: LimitName::new("budget").unwrap(),
        ..limit("units", 1_000_000, 86_400 * SECOND)
    };
    let limits = policy(vec![minute, budget], &[("p1", 1)]);
    let mut world = World::new(limits.clone());
    for call in 0..100 {
        world.now += 2 * SECOND;
        assert!(world.ask("t", &call.to_string(), 1, 1).is_start());
    }
    world.put(Policy {
        reply_window: Some(200 * MILLISECOND),
        ..limits.clone()
    });
    assert!((30..=32).contains(&world.used()), "{}", world.used());
    // A bucket takes over the use of a day, but is empty at worst.
    let mut bucket = limits;
    bucket.limits[0].kind = Kind::Bucket;
    world.put(bucket);
    let until = match world.ask("t", "next", 1, 1) {
        Answer::Start { at, .. } => at,
        Answer::Wait { until } => until,
        other => panic!("{other:?}"),
    };
    assert!(until < world.now + 2 * SECOND, "{until}");
}

#[test]
fn a_gap_is_remembered_until_the_last_limit_returns() {
    let of = |name: &str, per| Limit {
        initial_use: InitialUse::Full,
        name: LimitName::new(name).unwrap(),
        ..limit("tokens", 1_000, per)
    };
    let calls = limit("units", 600, 60 * SECOND);
    let (minute, day) = (of("minute", 60 * SECOND), of("day", 86_400 * SECOND));
    let all = vec![calls.clone(), minute.clone(), day];
    let mut world = World::new(policy(all.clone(), &[("p1", 1)]));
    assert!(world.ask("t", "first", 1, 1).is_start());
    world.put(policy(vec![calls.clone()], &[("p1", 1)]));
    world.now += SECOND;
    // Nobody counts the tokens of this call.
    assert!(world.ask("t", "second", 1, 1).is_start());
    for limits in [vec![calls, minute], all] {
        world.now += SECOND;
        world.put(policy(limits, &[("p1", 1)]));
        let last = world.view().limits.pop().unwrap();
        assert_eq!(last.used, 1_000, "{}", last.name);
    }
}

#[test]
fn limits_of_our_own_do_not_shorten_the_reply_window() {
    let provider = limit("units", 10, 60 * SECOND);
    let ours = Limit {
        enforced_by: EnforcedBy::Us,
        ..limit("calls", 10, SECOND)
    };
    let window = |limits| {
        let mut world = World::new(policy(limits, &[("p1", 1)]));
        let Answer::Start { window, .. } = world.ask("t", "one", 1, 1) else {
            panic!("there is room")
        };
        window
    };
    assert_eq!(window(vec![provider.clone()]), 100 * MILLISECOND);
    assert_eq!(window(vec![provider, ours]), 100 * MILLISECOND);
}

#[test]
fn reservations_are_not_inherited_from_a_record_of_real_use() {
    let with_period = |per| {
        let reserving = Limit {
            provider_counts: ProviderCounts::Reservation,
            ..limit("units", 1_000, per)
        };
        let budget = Limit {
            name: LimitName::new("budget").unwrap(),
            ..limit("units", 1_000_000, 86_400 * SECOND)
        };
        policy(vec![reserving, budget], &[("p1", 1)])
    };
    let mut world = World::new(with_period(4 * SECOND));
    let Answer::Start { grant, .. } = world.ask("t", "all", 1, 1_000) else {
        panic!("an idle target admits its cap")
    };
    world.release(grant, 10);
    world.put(with_period(8 * SECOND));
    assert_eq!(world.used(), 1_000);
}
