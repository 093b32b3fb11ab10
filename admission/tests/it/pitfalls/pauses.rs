//! Small calls pass the pause after a large one, but keep no large one waiting for ever.

use super::*;
use weir_admission::{DimensionName, ProviderLimit, ProviderName};

/// A thousand units a minute, of which a second's worth may start at once.
fn paced(has_provider: bool) -> Policy {
    let mut policy = one_limit(1_000, 60 * SECOND, EnforcedBy::Provider);
    policy.limits[0].burst = Some(SECOND);
    policy.provider = has_provider.then(|| ProviderName::new("any").unwrap());
    policy
}

#[test]
fn small_calls_pass_a_pause_only_while_the_target_has_a_provider() {
    let mut world = World::new(paced(true));
    assert!(world.ask("large", "a", 1, 600).is_start());
    world.now += SECOND;
    assert!(world.ask("small", "b", 1, 10).is_start());
    world.put(paced(false));
    world.now += 70 * SECOND;
    let starts = (0..50).take_while(|id| world.ask("small", &id.to_string(), 1, 10).is_start());
    assert!(starts.count() <= 3);
}

#[test]
fn a_large_call_starts_among_tenants_that_each_call_once() {
    let mut world = World::new(paced(true));
    let started_at = (1..=3_000).find(|tenth| {
        world.now += SECOND / 10;
        let newcomer = format!("t{tenth}");
        if tenth % 10 == 0 && !world.ask(&newcomer, "once", 1, 10).is_start() {
            world.cancel(&newcomer, "once");
        }
        // After a minute, the newcomers keep 60 % of the cap in use. The large call asks often, so that it is never late for its turn.
        *tenth > 600 && world.ask("large", "a", *tenth, 500).is_start()
    });
    assert!(started_at.is_some());
}

#[test]
fn tenants_with_large_and_with_small_calls_get_equal_shares() {
    let mut world = World::new(paced(true));
    // Each caller's tenant, cost, number of its call, and asks for that call.
    let mut callers = Vec::from([("large", 100, 0, 0); 2]);
    callers.extend([("small", 5, 0, 0); 4]);
    let mut served = [0u64; 2];
    for _ in 0..6_000 {
        world.now += 100 * MILLISECOND;
        for (number, (tenant, cost, call, asks)) in callers.iter_mut().enumerate() {
            *asks += 1;
            if world
                .ask(tenant, &format!("{number}-{call}"), *asks, *cost)
                .is_start()
            {
                served[usize::from(*tenant == "small")] += *cost;
                (*call, *asks) = (*call + 1, 0);
            }
        }
    }
    let [large, small] = served;
    assert!(
        large + small > 9_000 && large.abs_diff(small) < 1_000,
        "{served:?}"
    );
}

/// Policies with a cap of 100,000 tokens of input a minute, which is typed in one and followed in the other.
fn with_input_cap() -> [Policy; 2] {
    let (mut typed, mut followed) = (paced(true), paced(true));
    typed.limits = vec![limit("input_tokens", 100_000, 60 * SECOND)];
    let name = LimitName::new("input").unwrap();
    let input = DimensionName::new("input_tokens").unwrap();
    followed.limits.clear();
    followed.provider_limits = vec![ProviderLimit {
        start_cap: Some(100_000),
        ..ProviderLimit::new(name, input, 60 * SECOND)
    }];
    [typed, followed]
}

#[test]
fn a_huge_prompt_does_not_raise_the_estimates_of_other_tenants() {
    for policy in with_input_cap() {
        let charged = [false, true].map(|sends_huge| {
            let mut world = World::new(policy.clone());
            let first = prompt(&mut world, "small", 0, (50, 4_000));
            world.release_with(first.grant.unwrap(), amounts(&[("input_tokens", 90)]));
            if sends_huge {
                let huge = prompt(&mut world, "large", 1, (20_000, 40_000));
                world.release_with(huge.grant.unwrap(), amounts(&[("input_tokens", 40_000)]));
            }
            prompt(&mut world, "small", 2, (50, 4_000)).charged
        });
        assert_eq!(charged[0], charged[1]);
    }
}

#[test]
fn a_huge_prompt_is_charged_for_its_upper_bound_whatever_small_ones_have_taught() {
    let input = DimensionName::new("input_tokens").unwrap();
    for policy in with_input_cap() {
        let mut world = World::new(policy);
        for number in 0..100 {
            let of = ["small", "large"][number % 2];
            let admitted = prompt(&mut world, of, number, (50, 100));
            world.release_with(admitted.grant.unwrap(), amounts(&[("input_tokens", 90)]));
        }
        let huge = prompt(&mut world, "large", 100, (20_000, 40_000));
        assert_eq!(huge.charged.get(&input), Some(40_000));
    }
}

/// The grant for a prompt within these bounds, a second after the last.
fn prompt(world: &mut World, of: &str, number: usize, (lower, upper): (u64, u64)) -> Admitted {
    let Operation::Worker(WorkerOperation::Admit(mut ask)) = admit(of, &number.to_string(), 1, 1)
    else {
        unreachable!()
    };
    ask.cost = amounts(&[("input_tokens", lower)]);
    ask.cost_max = amounts(&[("input_tokens", upper)]);
    world.now += SECOND;
    match world.apply(Operation::from(*ask)) {
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => admitted,
        other => panic!("{other:?}"),
    }
}
