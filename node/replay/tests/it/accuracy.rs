//! How near a replay comes. Each fleet runs for 100 s, and gets a new leader after 40 s, so that its recording begins in the
//! middle of its traffic. The table in `docs/reference/replay.md` must have the rows that they print.

use crate::fleet::{Fleet, FleetCall};
use crate::names::*;
use weir_admission::*;
use weir_replay::Summary;

const REFERENCE: &str = include_str!("../../../../docs/reference/replay.md");
const RECORDED_FROM: Micros = 40 * SECOND;
const END: Micros = 100 * SECOND;

/// Calls at random times, of five tenants of which the first are the busiest. A third has the high priority, and a quarter
/// returns by timer.
fn arrivals(per_second: u64, mut shape: impl FnMut(&mut FleetCall, &mut Random)) -> Vec<FleetCall> {
    let mut random = Random(1);
    let call = |id| {
        let tenant = format!("tenant-{}", random.below(5).min(random.below(5)));
        let priority = if random.below(3) == 0 { "high" } else { "low" };
        let mut call = FleetCall::new(random.below(END), ask(id, &tenant, priority, "small"));
        call.ask.wake = random.below(4) > 0;
        call.lasts = 200 * MS + random.below(2 * SECOND);
        shape(&mut call, &mut random);
        call
    };
    (0..per_second * END / SECOND).map(call).collect()
}

/// Compares the replay of the policy in force with what happened, and that of the `new` one with a real change to it.
fn check(
    name: &str,
    (old, new): (&Policy, &Policy),
    calls: &[FleetCall],
    prepare: impl Fn(&mut Fleet),
) {
    let start = || {
        let mut fleet = Fleet::new(old, calls);
        prepare(&mut fleet);
        fleet.run_until(RECORDED_FROM).term += 1;
        fleet
    };
    let replayed = start().run_until(END).what_if(new);
    let mut changed = start();
    changed.run_until(END - replayed.span).put(new);
    let real = changed.run_until(END).what_if(new).observed;
    assert_eq!(real.all.calls, replayed.calls);
    assert_ne!(real.all, replayed.observed.all, "the change matters");
    let pairs = [
        ("unchanged", &replayed.observed, &replayed.current),
        ("changed", &real, &replayed.proposed),
    ];
    let rows = pairs.map(|(policy, real, replay)| {
        let (real, replay) = (&real.all, &replay.all);
        let seconds = |time: Micros| time as f64 / 1e6;
        format!(
            "| {name} | {policy} | {} | {} / {} | {:.2} / {:.2} | {:.2} / {:.2} |",
            real.calls,
            real.admitted,
            replay.admitted,
            seconds(real.wait_p50),
            seconds(replay.wait_p50),
            seconds(real.wait_p95),
            seconds(replay.wait_p95),
        )
    });
    println!("{}", rows.join("\n"));
    for (_, real, replay) in pairs {
        assert_near(
            real,
            replay,
            calls.iter().any(|it| !it.ask.cost_max.is_empty()),
        );
    }
    for row in rows {
        assert!(
            REFERENCE.contains(&row),
            "put this into the reference's table: {row}"
        );
    }
}

/// Two real runs with heavy-tailed costs differ by 6 % in their tokens if only their round trips do, and a replay admits up to 6 %
/// fewer. A priority that rarely waits has its p95 from a handful of calls, so its waits are measured against those of all calls.
fn assert_near(real: &Summary, replay: &Summary, is_estimated: bool) {
    let (percent, slack) = if is_estimated { (8, 2) } else { (3, 1) };
    let assert = |what: &str, (one, other): (u64, u64), most: u64| {
        assert!(
            one.abs_diff(other) <= most,
            "{what}: {one} and {other}\n{real:?}\n{replay:?}"
        );
    };
    let tokens = |it: &Summary| it.used[&dimension("tokens")];
    assert(
        "tokens",
        (tokens(real), tokens(replay)),
        tokens(real) * percent / 100,
    );
    let (all, replayed) = (&real.all, &replay.all);
    assert(
        "admitted",
        (all.admitted, replayed.admitted),
        all.admitted * percent / 100,
    );
    assert(
        "p50",
        (all.wait_p50, replayed.wait_p50),
        all.wait_p50 / 10 + SECOND / 4,
    );
    assert(
        "p95",
        (all.wait_p95, replayed.wait_p95),
        all.wait_p95 / 10 + SECOND / 4,
    );
    for (one, other) in real.priorities.iter().zip(&replay.priorities) {
        let most = all.wait_p95 * slack * 15 / 100 + SECOND / 4;
        assert(&one.name, (one.wait_p50, other.wait_p50), most);
        assert(&one.name, (one.wait_p95, other.wait_p95), most);
    }
    for one in &real.tenants {
        let other = replay
            .tenants
            .iter()
            .find(|it| it.name == one.name)
            .unwrap();
        assert(
            &one.name,
            (one.admitted, other.admitted),
            one.admitted * slack / 10 + 5,
        );
    }
}

#[test]
fn a_fleet_under_the_cap() {
    let (old, new) = (policy(300, 1_000_000), policy(120, 1_000_000));
    check(
        "under the cap, which is lowered",
        (&old, &new),
        &arrivals(15, |_, _| ()),
        |_| (),
    );
}

#[test]
fn an_overloaded_fleet_with_priorities() {
    let (old, mut new) = (policy(100, 1_000_000), policy(130, 1_000_000));
    new.priorities[0].weight = 1;
    let calls = arrivals(15, |call, random| match random.below(2) {
        0 => call.patience = Some(8 * SECOND),
        _ => call.ask.deadline = Some(8 * SECOND),
    });
    check(
        "overloaded, with timeouts; a higher cap and equal weights",
        (&old, &new),
        &calls,
        |_| (),
    );
}

#[test]
fn heavy_tailed_costs() {
    let (old, new) = (policy(1_000, 60_000), policy(1_000, 40_000));
    let calls = arrivals(15, |call, random| {
        let output = (100_000 / (1 + random.below(2_000))).min(3_900);
        call.ask.cost_max = amounts(&[("tokens", 4_000)]);
        (call.tokens, call.lasts) = (100 + output, 200 * MS + output * MS);
    });
    check(
        "heavy-tailed costs; a lower cap",
        (&old, &new),
        &calls,
        |_| (),
    );
}

#[test]
fn monthly_budgets_of_tenants() {
    let with_budget = |cap| {
        let premium = TierName::new("premium").unwrap();
        let mut budget = monthly("budget", "micro_usd", cap, Some("tenant"));
        budget.tier_caps.insert(premium.clone(), cap * 3 / 2);
        Policy {
            scoped_limits: vec![budget, monthly("all", "micro_usd", 1_000_000, None)],
            tiers: [(premium, Default::default())].into(),
            prices: prices(&["small"]),
            ..policy(300, 1_000_000)
        }
    };
    let promote = |fleet: &mut Fleet| {
        fleet.apply(Operation::from(UpdateTenant {
            target: target(),
            tenant: TenantName::new("tenant-0").unwrap(),
            tier: Some(TierName::new("premium").ok()),
            caps: Default::default(),
            reset: Default::default(),
            reset_all: false,
            labels: Labels::NONE,
            billing_day: None,
            value_caps: Default::default(),
        }));
    };
    let (old, new, calls) = (
        with_budget(26_000),
        with_budget(32_000),
        arrivals(15, |_, _| ()),
    );
    check(
        "monthly budgets that run out; higher ones",
        (&old, &new),
        &calls,
        promote,
    );
}

#[test]
fn an_hourly_limit_that_fills() {
    let with_hourly = |cap| {
        let mut policy = policy(300, 1_000_000);
        policy.scoped_limits.push(ScopedLimit {
            per: Some(3_600 * SECOND),
            each: LabelName::new("tenant").ok(),
            ..scoped("hourly", "requests", cap)
        });
        policy
    };
    let calls = arrivals(15, |call, _| call.ask.deadline = Some(SECOND));
    check(
        "hourly quotas that fill; lower ones",
        (&with_hourly(400), &with_hourly(300)),
        &calls,
        |_| (),
    );
}

#[test]
fn slots() {
    let with_slots = |cap| Policy {
        scoped_limits: vec![ScopedLimit {
            kind: ScopedKind::Slots,
            ttl: Some(10 * SECOND),
            ..scoped("running", "requests", cap)
        }],
        ..policy(1_000, 1_000_000)
    };
    let calls = arrivals(10, |call, random| {
        call.lasts *= if random.below(20) == 0 { 8 } else { 1 };
    });
    check(
        "slots; fewer of them",
        (&with_slots(20), &with_slots(13)),
        &calls,
        |_| (),
    );
}

#[test]
fn a_provider_that_reports_its_limit() {
    let with_share = |share| Policy {
        limits: Vec::new(),
        provider: ProviderName::new("openai").ok(),
        share,
        ..policy(0, 0)
    };
    let calls = arrivals(15, |call, _| call.patience = Some(6 * SECOND));
    let report = |fleet: &mut Fleet| fleet.reported = Some(130);
    check(
        "a provider's limit; a smaller share",
        (&with_share(100), &with_share(70)),
        &calls,
        report,
    );
}
