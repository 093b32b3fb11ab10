//! Sleeping callers overtake each other, and the tenants that were passed have to catch up. That holds in every kind of queue,
//! also if their weights are far below the default.

use super::fleet::{Fleet, Random, SECOND};
use super::{MINUTE, ask, capped, dimension, following_any};
use crate::make;
use weir_admission::{
    Admit, EnforcedBy, InitialUse, LimitName, Micros, Policy, Rules, ScopedLimit,
};

const WEIGHTS: [(&str, u32); 2] = [("light", 1), ("heavy", 3)];

fn of_provider(cap: u64) -> Policy {
    Policy {
        provider_limits: vec![capped("tokens", cap)],
        ..following_any()
    }
}

fn of_target(cap: u64) -> Policy {
    let limits = vec![make::limit("tokens", cap, MINUTE)];
    make::policy(limits, &[("high", 3), ("low", 1)])
}

fn of_scoped_limit(cap: u64) -> Policy {
    let limit = ScopedLimit {
        per: Some(MINUTE),
        enforced_by: EnforcedBy::Us,
        initial_use: InitialUse::Empty,
        ..ScopedLimit::new(LimitName::new("shared").unwrap(), dimension("tokens"), cap)
    };
    Policy {
        scoped_limits: vec![limit],
        ..make::policy(Vec::new(), &[("high", 3), ("low", 1)])
    }
}

/// A fleet without calls, whose callers return up to so much later than they were told.
fn fleet(policy: Policy, oversleeps: Micros) -> Fleet {
    let policy = Policy {
        tenant_weights: WEIGHTS.map(|(it, of)| (make::tenant(it), of)).into(),
        ..policy
    };
    let mut fleet = Fleet::new(Rules::V5, policy);
    fleet.oversleeps = oversleeps;
    fleet
}

/// Keeps both tenants backlogged for this long, and returns the light one's part of the tokens after the first minute, in percent.
fn percent_of_light(mut fleet: Fleet, length: Micros) -> u64 {
    let mut random = Random::new(0);
    fleet.repeats_until = length;
    for (tenant, _) in WEIGHTS {
        for _ in 0..20 {
            let tokens = [200, 400, 600, 2_800][random.below(4) as usize];
            let ask = Admit {
                wake: false,
                ..ask(tenant, tokens, &[])
            };
            fleet.add_call(0, tokens, ask);
        }
    }
    fleet.run();
    let [light, heavy] = WEIGHTS.map(|(tenant, _)| {
        let own = (fleet.calls.iter()).filter(|it| it.ask.tenant.as_str() == tenant);
        let judged = own.filter(|it| {
            it.served_at
                .is_some_and(|at| (MINUTE..length).contains(&at))
        });
        judged.map(|it| it.tokens).sum::<u64>()
    });
    100 * light / (light + heavy)
}

#[test]
fn small_weights_divide_a_providers_cap_among_sleeping_callers() {
    let percent = percent_of_light(fleet(of_provider(60_000), SECOND / 2), 6 * MINUTE);
    assert!((23..=26).contains(&percent), "{percent}");
}

/// A queue that is read from a snapshot has to give the same credit as one that was made in memory, so a replica runs along.
#[test]
fn small_weights_divide_plain_and_scoped_limits_among_callers_that_sleep_or_die() {
    for (queue, policy) in [
        ("plain", of_target(300_000)),
        ("scoped", of_scoped_limit(300_000)),
    ] {
        for (oversleeps, dies_percent) in [(SECOND / 2, 0), (SECOND / 25, 20)] {
            let mut fleet = fleet(policy.clone(), oversleeps);
            (fleet.dies_percent, fleet.restores_every) = (dies_percent, Some(1_000));
            let percent = percent_of_light(fleet, 3 * MINUTE);
            assert!(
                (23..=26).contains(&percent),
                "{queue}, {dies_percent} % die: {percent}"
            );
        }
    }
}
