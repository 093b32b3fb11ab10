//! Routed calls keep every upstream's caps and are billed once, whatever happens to the upstreams and the policy.

mod fleet;
mod weights;

use crate::make;
use fleet::{Event, Fleet, Random, SECOND, Trouble};
use weir_admission::{
    Admit, DimensionName, EnforcedBy, InitialUse, LabelName, LabelValue, Labels, LimitName, Micros,
    Policy, Prices, ProviderLimit, ProviderName, Routing, Rules, ScopedKind, ScopedLimit, Upstream,
};

const MINUTE: Micros = 60 * SECOND;
/// Each upstream's name, its requests and tokens in a minute, and its price of a token in pico-USD.
const UPSTREAMS: [(&str, u64, u64, u64); 3] = [
    ("a", 12, 9_000, 1_000_000),
    ("b", 30, 6_000, 2_000_000),
    ("c", 20, 20_000, 5_000_000),
];
/// The calls that the upstream `c` can run at once.
const SLOTS: u64 = 2;

fn value(text: &str) -> LabelValue {
    LabelValue::new(text).unwrap()
}

fn label(text: &str) -> LabelName {
    LabelName::new(text).unwrap()
}

fn dimension(text: &str) -> DimensionName {
    DimensionName::new(text).unwrap()
}

fn capped(name: &str, cap: u64) -> ProviderLimit {
    ProviderLimit {
        cap: Some(cap),
        ..ProviderLimit::new(LimitName::new(name).unwrap(), dimension(name), MINUTE)
    }
}

fn prices(price: u64) -> Prices {
    let entry = [(dimension("tokens"), price)].into();
    [(label("model"), [(value("m"), entry)].into())].into()
}

fn following_any() -> Policy {
    Policy {
        provider: ProviderName::new(ProviderName::ANY).ok(),
        ..make::policy(Vec::new(), &[("high", 3), ("low", 1)])
    }
}

/// A policy with most of the upstreams, whose caps and prices are always the same.
fn some_policy(random: &mut Random) -> Policy {
    let ours = |name, of, cap| ScopedLimit {
        enforced_by: EnforcedBy::Us,
        initial_use: InitialUse::Empty,
        ..ScopedLimit::new(LimitName::new(name).unwrap(), dimension(of), cap)
    };
    let mut policy = following_any();
    policy.scoped_limits.push(ScopedLimit {
        kind: ScopedKind::Slots,
        ttl: Some(30 * SECOND),
        only: [(label("provider"), [value("c")].into())].into(),
        ..ours("slots", "requests", SLOTS)
    });
    if random.below(2) == 0 {
        policy.scoped_limits.push(ScopedLimit {
            per: Some(10 * SECOND),
            each: Some(label(["tenant", "provider"][random.below(2) as usize])),
            ..ours("own", "micro_usd", 6_000)
        });
    }
    let missing = random.below(9) as usize;
    for (_, (name, requests, tokens, price)) in UPSTREAMS
        .into_iter()
        .enumerate()
        .filter(|it| it.0 != missing)
    {
        policy.upstreams.push(Upstream {
            spill_after: [0, 0, 1_000, 2 * SECOND][random.below(4) as usize],
            provider_limits: vec![capped("requests", requests), capped("tokens", tokens)],
            prices: prices(price),
            ..Upstream::new(value(name))
        });
    }
    policy.affinity_wait = random.below(3) * SECOND;
    policy
}

/// An ask for model `m`, which is routed to these upstreams, or has the label `provider` if there are none.
fn ask(tenant: &str, tokens: u64, upstreams: &[&str]) -> Admit {
    let routing = Routing {
        upstreams: upstreams.iter().copied().map(value).collect(),
        ..Routing::default()
    };
    let provider = upstreams
        .is_empty()
        .then(|| (label("provider"), value("p")));
    Admit {
        target: make::target("api/x"),
        tenant: make::tenant(tenant),
        principal: make::principal(),
        priority: make::priority("high"),
        admission_id: Box::default(),
        attempt: 1,
        ask: 1,
        cost: make::amounts(&[("tokens", tokens)]),
        cost_max: make::amounts(&[]),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: true,
        answer_within: 0,
        labels: Labels::new(
            [(label("model"), value("m"))]
                .into_iter()
                .chain(provider)
                .collect(),
        )
        .unwrap(),
        calls: 0,
        routing: (!upstreams.is_empty()).then(|| Box::new(routing)),
        asker: Default::default(),
    }
}

/// Two minutes of more calls than fit, in which the policy changes, and upstreams die, hang and return.
fn troubled(seed: u64) -> Fleet {
    let mut random = Random::new(seed);
    let mut fleet = Fleet::new(Rules::NEWEST, some_policy(&mut random));
    fleet.restores_every = Some(53);
    for _ in 0..150 {
        let lists: [&[&str]; 4] = [&["a", "b", "c"], &["a", "b", "c", "d"], &["a", "c"], &["b"]];
        let (tenant, tokens) = (random.below(3).to_string(), 50 + random.below(900));
        let mut ask = ask(&tenant, tokens, lists[random.below(4) as usize]);
        ask.priority = make::priority(["high", "low"][random.below(2) as usize]);
        ask.wake = random.below(3) > 0;
        ask.deadline = Some([10 * SECOND, 2 * MINUTE][random.below(2) as usize]);
        ask.routing.as_mut().unwrap().affinity = random.below(4);
        fleet.add_call(random.below(2 * MINUTE), tokens, ask);
    }
    for trouble in [Trouble::Refuses, Trouble::Hangs, Trouble::Refuses] {
        let name = value(UPSTREAMS[random.below(3) as usize].0);
        let from = random.below(2 * MINUTE);
        fleet.schedule(from, Event::Trouble(name.clone(), Some(trouble)));
        fleet.schedule(from + random.below(MINUTE), Event::Trouble(name, None));
        let policy = Box::new(some_policy(&mut random));
        fleet.schedule(random.below(2 * MINUTE), Event::Put(policy));
    }
    fleet.run();
    fleet
}

#[test]
fn no_cap_is_exceeded_and_each_served_call_is_billed_once_at_its_upstreams_price() {
    for seed in 0..12 {
        let (fleet, mut owed) = (troubled(seed), 0);
        for (name, requests, tokens, price) in UPSTREAMS {
            let own = Vec::from_iter(
                fleet
                    .arrivals
                    .iter()
                    .filter(|it| it.upstream.as_str() == name),
            );
            for last in &own {
                let before = || own.iter().filter(|it| it.at <= last.at);
                let window = || before().filter(|it| it.at + MINUTE > last.at);
                assert!(window().count() as u64 <= requests, "seed {seed}, {name}");
                assert!(
                    window().map(|it| it.tokens).sum::<u64>() <= tokens,
                    "seed {seed}, {name}"
                );
                let running = before().filter(|it| it.until > last.at).count() as u64;
                assert!(name != "c" || running <= SLOTS, "seed {seed}");
            }
            owed += own
                .iter()
                .filter(|it| it.is_served)
                .map(|it| it.tokens * price)
                .sum::<u64>();
        }
        let view = fleet.state.view(&make::target("api/x"), fleet.state.now());
        assert_eq!(
            view.unwrap().accounts.booked,
            u128::from(owed),
            "seed {seed}"
        );
        let served = fleet.calls.iter().filter(|it| it.served_at.is_some());
        assert!(served.count() > 30, "seed {seed}");
    }
}

/// Ten calls a second go to two equal upstreams. The first timeout comes eight seconds after the hang has begun.
#[test]
fn an_upstream_that_hangs_gets_only_probes_before_any_timeout_and_is_used_after_its_return() {
    let upstreams = ["a", "b"].map(|name| Upstream::new(value(name)));
    let policy = Policy {
        provider_limits: vec![capped("requests", 6_000)],
        upstreams: upstreams.into(),
        ..following_any()
    };
    let mut fleet = Fleet::new(Rules::NEWEST, policy);
    fleet.restores_every = Some(97);
    for tenth in 0..500 {
        fleet.add_call(tenth * SECOND / 10, 100, ask("one", 100, &["a", "b"]));
    }
    fleet.schedule(
        20 * SECOND,
        Event::Trouble(value("a"), Some(Trouble::Hangs)),
    );
    fleet.schedule(40 * SECOND, Event::Trouble(value("a"), None));
    fleet.run();
    let sent = |from: u64, to: u64| {
        let own = fleet.arrivals.iter().filter(|it| it.upstream == value("a"));
        own.filter(|it| (from * SECOND..to * SECOND).contains(&it.at))
            .count()
    };
    assert!(sent(20, 23) >= 10, "{}", sent(20, 23));
    assert!(sent(26, 40) <= 3, "{}", sent(26, 40));
    assert!(sent(40, 50) >= 10, "{}", sent(40, 50));
}

/// The waits of a modest tenant's calls in the second half of a run, sorted, beside two tenants that ask for 130 % of a provider's
/// tokens in calls of very different sizes. `u64::MAX` stands for a call that was rejected.
fn modest_waits(rules: Rules, seed: u64) -> Vec<Micros> {
    let policy = Policy {
        provider_limits: vec![capped("tokens", 60_000)],
        ..following_any()
    };
    let (mut fleet, mut random) = (Fleet::new(rules, policy), Random::new(seed));
    let length = 6 * MINUTE;
    let mut add = |random: &mut Random, tenant, tokens| {
        let ask = Admit {
            deadline: Some(30 * SECOND),
            cost_max: make::amounts(&[("tokens", tokens / 2 + 4_000)]),
            ..ask(tenant, tokens / 2, &[])
        };
        fleet.add_call(random.below(length), tokens, ask);
    };
    for _ in 0..length / SECOND {
        let tenant = ["one", "two"][random.below(2) as usize];
        let tokens = [200, 400, 600, 4_000][random.below(4) as usize];
        add(&mut random, tenant, tokens);
    }
    for _ in 0..length / (4 * SECOND) {
        add(&mut random, "modest", 200);
    }
    fleet.run();
    let modest = fleet
        .calls
        .iter()
        .filter(|it| it.ask.tenant.as_str() == "modest");
    let late = modest.filter(|it| it.arrives > length / 2);
    let mut waits =
        Vec::from_iter(late.map(|it| it.served_at.map_or(u64::MAX, |at| at - it.arrives)));
    waits.sort_unstable();
    waits
}

/// With `WEIR_LONG_TESTS` it has a second seed, and shows that the load does cause a drift under the older rules.
#[test]
fn a_lasting_backlog_does_not_drift_in_front_of_a_modest_tenant() {
    let is_long = std::env::var_os("WEIR_LONG_TESTS").is_some();
    let median = |rules| {
        let seeds = 0..=u64::from(is_long);
        let mut waits = Vec::from_iter(seeds.flat_map(|seed| modest_waits(rules, seed)));
        waits.sort_unstable();
        waits[waits.len() / 2]
    };
    assert!(median(Rules::V5) < 3 * SECOND);
    if is_long {
        assert!(median(Rules::V4) > 10 * SECOND);
    }
}

/// The places that the early tenant takes under the small first cap stand for far larger shares than its calls are granted for.
/// Both tenants always ask for more than half of the final cap, so each is due half of it.
#[test]
fn a_backlog_from_before_the_cap_grew_does_not_stay_behind_a_later_tenant() {
    let limit = ProviderLimit {
        per: 10 * SECOND,
        start_cap: Some(400),
        ..capped("tokens", 10_000)
    };
    let policy = Policy {
        provider_limits: vec![limit],
        ..following_any()
    };
    let (mut fleet, mut random) = (Fleet::new(Rules::V5, policy), Random::new(0));
    let length = 90 * SECOND;
    for (tenant, from, per_second) in [("early", 0, 6), ("late", 20 * SECOND, 4)] {
        for _ in 0..per_second * (length - from) / SECOND {
            let ask = Admit {
                deadline: Some(15 * SECOND),
                cost_max: make::amounts(&[("tokens", 200)]),
                ..ask(tenant, 200, &[])
            };
            fleet.add_call(from + random.below(length - from), 200, ask);
        }
    }
    fleet.run();
    let [early, late] = ["early", "late"].map(|tenant| {
        let own = (fleet.calls.iter()).filter(|it| it.ask.tenant.as_str() == tenant);
        let starts = own.filter_map(|it| it.served_at);
        starts
            .filter(|at| (length / 2..length).contains(at))
            .count()
    });
    // The cap allows 225 calls in the second half of the run.
    assert!(early.min(late) >= 100, "{early} and {late}");
}
