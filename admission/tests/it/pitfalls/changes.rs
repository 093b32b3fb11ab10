//! Changes of a policy that must not be a fresh cap.

use super::*;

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
