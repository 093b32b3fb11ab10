use super::*;
use proptest::prelude::*;
use weir_proto::v1::{LabelPrices, Limit, LimitUse, UnitPrices, Upstream};

const MINUTE: Duration = Duration::from_secs(60);

fn name(text: &str) -> TargetName {
    TargetName::new(text).unwrap()
}

fn limit(name: &str, dimension: &str, cap: u64, per_us: u64) -> Limit {
    Limit {
        name: name.into(),
        dimension: dimension.into(),
        cap,
        per_us,
        ..Limit::default()
    }
}

fn target(version: u64, limits: Vec<Limit>) -> Target {
    let policy = Policy {
        limits,
        ..Policy::default()
    };
    Target {
        name: "t".into(),
        version,
        policy: Some(policy),
        ..Target::default()
    }
}

fn shares(share_ppm: u32, limits: Vec<Limit>, now: Instant) -> LocalShares {
    let mut shares = LocalShares::new(share_ppm);
    assert!(shares.note_policy(&name("t"), 1, now));
    shares.learn(&name("t"), &target(1, limits));
    shares
}

fn cost(pairs: &[(&str, u64)]) -> BTreeMap<String, u64> {
    pairs
        .iter()
        .map(|(name, units)| ((*name).to_owned(), *units))
        .collect()
}

impl LocalShares {
    fn take_cost(
        &mut self,
        target: &TargetName,
        cost: &BTreeMap<String, u64>,
        since: Instant,
        now: Instant,
    ) -> Take {
        let call = AdmitRequest {
            cost: cost.clone(),
            ..AdmitRequest::default()
        };
        self.take(target, &call, &mut LocalSlots::default(), since, now)
    }
}

#[tokio::test(start_paused = true)]
async fn a_dimension_is_limited_in_either_spelling() {
    let now = Instant::now();
    let limits = vec![limit("rpm", "reque\u{302}tes", 4_000, 60_000_000)];
    let one = cost(&[("requ\u{ea}tes", 1)]);
    let take = shares(100_000, limits, now).take_cost(&name("t"), &one, now, now);
    assert!(matches!(take, Take::Wait(_)), "{take:?}");
}

#[tokio::test(start_paused = true)]
async fn the_bucket_starts_empty_and_fills_to_a_quarter_of_the_share() {
    let since = Instant::now();
    // A tenth of 4 000 a minute is 400: refilled with 5 a second, at most 100 at once.
    let mut shares = shares(
        100_000,
        vec![limit("rpm", "requests", 4_000, 60_000_000)],
        since,
    );
    let one = cost(&[("requests", 1)]);
    let target = name("t");
    assert_eq!(
        shares.take_cost(&target, &one, since, since),
        Take::Wait(Duration::from_millis(200))
    );
    let later = since + Duration::from_millis(200);
    assert_eq!(shares.take_cost(&target, &one, since, later), Take::Go);
    assert!(matches!(
        shares.take_cost(&target, &one, since, later),
        Take::Wait(_)
    ));
    let idle = since + MINUTE * 10;
    let at_once = (0..1_000)
        .take_while(|_| shares.take_cost(&target, &one, since, idle) == Take::Go)
        .count();
    assert_eq!(at_once, 100);
}

#[tokio::test(start_paused = true)]
async fn a_call_larger_than_the_bucket_goes_when_it_is_full_and_leaves_a_debt() {
    let since = Instant::now();
    let mut shares = shares(
        100_000,
        vec![limit("rpm", "requests", 400, 60_000_000)],
        since,
    );
    let (target, large) = (name("t"), cost(&[("requests", 40)]));
    // The share is 40, the bucket 10, the refill 30 a minute.
    assert_eq!(
        shares.take_cost(&target, &large, since, since),
        Take::Wait(Duration::from_secs(20))
    );
    let full = since + Duration::from_secs(20);
    assert_eq!(shares.take_cost(&target, &large, since, full), Take::Go);
    assert_eq!(
        shares.take_cost(&target, &large, since, full),
        Take::Wait(Duration::from_secs(80))
    );
}

#[tokio::test(start_paused = true)]
async fn all_limits_are_charged_or_none() {
    let since = Instant::now();
    let limits = vec![
        limit("rpm", "requests", 4_000, 60_000_000),
        limit("tpm", "tokens", 40, 60_000_000),
    ];
    let mut shares = shares(100_000, limits, since);
    let (target, now) = (name("t"), since + MINUTE);
    let both = cost(&[("requests", 1), ("tokens", 1)]);
    assert_eq!(shares.take_cost(&target, &both, since, now), Take::Go);
    assert!(matches!(
        shares.take_cost(&target, &both, since, now),
        Take::Wait(_)
    ));
    let requests = cost(&[("requests", 99)]);
    assert_eq!(
        shares.take_cost(&target, &requests, since, now),
        Take::Go,
        "the refused call was not charged"
    );
    assert!(matches!(
        shares.take_cost(&target, &cost(&[("requests", 1)]), since, now),
        Take::Wait(_)
    ));
}

#[tokio::test(start_paused = true)]
async fn calls_need_a_policy_and_a_cap_above_zero() {
    let now = Instant::now();
    let mut closed = shares(100_000, vec![limit("rpm", "requests", 0, 60_000_000)], now);
    let one = cost(&[("requests", 1)]);
    assert_eq!(
        closed.take_cost(&name("t"), &one, now, now + MINUTE),
        Take::Never
    );
    assert_eq!(
        closed.take_cost(&name("other"), &one, now, now + MINUTE),
        Take::Never
    );
    assert_eq!(
        closed.take_cost(&name("t"), &cost(&[("tokens", 9)]), now, now),
        Take::Go
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_outage_discards_credit_but_keeps_debt() {
    let first = Instant::now();
    let limits = || vec![limit("rpm", "requests", 400, 60_000_000)];
    let mut shares = shares(100_000, limits(), first);
    let (target, large) = (name("t"), cost(&[("requests", 40)]));
    let full = first + Duration::from_secs(20);
    assert_eq!(shares.take_cost(&target, &large, first, full), Take::Go);
    // 30 units of debt are refilled at one in two seconds; ten seconds later 25 remain.
    let second = full + Duration::from_secs(10);
    let wait = shares.take_cost(&target, &cost(&[("requests", 1)]), second, second);
    assert_eq!(wait, Take::Wait(Duration::from_secs(52)));
    // Reading the policy again does not cancel the debt.
    shares.learn(&target, &super::tests::target(2, limits()));
    let wait = shares.take_cost(&target, &cost(&[("requests", 1)]), second, second);
    assert_eq!(wait, Take::Wait(Duration::from_secs(52)));
    let third = second + MINUTE * 60;
    let wait = shares.take_cost(&target, &cost(&[("requests", 1)]), third, third);
    assert_eq!(wait, Take::Wait(Duration::from_secs(2)));
}

#[tokio::test(start_paused = true)]
async fn the_guard_lengthens_the_period() {
    let now = Instant::now();
    let mut read = target(3, vec![limit("rpm", "requests", 4_000, 60_000_000)]);
    read.limits = vec![LimitUse {
        name: "rpm".into(),
        guard_us: 60_000_000,
        ..LimitUse::default()
    }];
    let mut shares = LocalShares::new(100_000);
    assert!(shares.note_policy(&name("t"), 3, now));
    shares.learn(&name("t"), &read);
    let wait = shares.take_cost(&name("t"), &cost(&[("requests", 1)]), now, now);
    assert_eq!(wait, Take::Wait(Duration::from_millis(400)));
}

#[tokio::test(start_paused = true)]
async fn a_policy_is_read_only_when_new_changed_or_old() {
    let start = Instant::now();
    let mut shares = LocalShares::new(100_000);
    let target = name("t");
    assert!(shares.note_policy(&target, 7, start), "new");
    assert_eq!(shares.next_wanted(), Some(target.clone()));
    assert_eq!(shares.next_wanted(), None);
    assert!(
        !shares.note_policy(&target, 7, start + POLICY_TRY_MIN / 2),
        "just requested"
    );
    assert!(
        shares.note_policy(&target, 7, start + POLICY_TRY_MIN),
        "the read failed"
    );
    shares.learn(&target, &super::tests::target(7, vec![]));
    assert!(
        !shares.note_policy(&target, 7, start + POLICY_REFRESH),
        "up to date"
    );
    assert!(
        shares.note_policy(&target, 8, start + POLICY_REFRESH),
        "changed"
    );
    shares.learn(&target, &super::tests::target(8, vec![]));
    assert!(
        shares.note_policy(&target, 8, start + POLICY_REFRESH * 2),
        "old"
    );
}

#[tokio::test(start_paused = true)]
async fn the_oldest_target_is_evicted() {
    let start = Instant::now();
    let mut shares = LocalShares::new(1_000);
    for n in 0..=LOCAL_TARGETS_MAX {
        let at = start + Duration::from_millis(n as u64);
        assert!(shares.note_policy(&name(&format!("t{n}")), 1, at));
    }
    assert_eq!(shares.targets.len(), LOCAL_TARGETS_MAX);
    assert_eq!(shares.wanted.len(), LOCAL_TARGETS_MAX);
    assert!(!shares.targets.contains_key(&name("t0")));
    assert!(shares.targets.contains_key(&name("t1")));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    /// In any window of one period, starts are within 3/4 of the share plus the larger of 1/4 of the share and
    /// the largest call. After the returned wait, a call fits.
    #[test]
    fn starts_stay_within_the_bound_in_any_window(
        cap in 1u64..5_000,
        share_ppm in 1_000u32..=1_000_000,
        per_us in prop_oneof![Just(1_000_000u64), Just(60_000_000), 1_000_000u64..100_000_000],
        calls in prop::collection::vec((0u64..4_000_000, 1u64..300), 1..60),
    ) {
        let since = tokio_instant();
        let mut shares = shares(share_ppm, vec![limit("l", "requests", cap, per_us)], since);
        let target = name("t");
        let mut now_us = 0u64;
        let mut started: Vec<(u64, u64)> = Vec::new();
        for (pause_us, units) in calls {
            now_us += pause_us;
            let cost = cost(&[("requests", units)]);
            let at = |us: u64| since + Duration::from_micros(us);
            match shares.take_cost(&target, &cost, since, at(now_us)) {
                Take::Go => started.push((now_us, units)),
                Take::Wait(wait) => {
                    now_us += u64::try_from(wait.as_micros()).unwrap();
                    prop_assert_eq!(shares.take_cost(&target, &cost, since, at(now_us)), Take::Go);
                    started.push((now_us, units));
                }
                Take::Never => prop_assert!(false, "a cap above zero always fits eventually"),
            }
        }
        let largest = started.iter().map(|(_, units)| *units).max().unwrap_or(0);
        let share_ppm_units = u128::from(cap) * u128::from(share_ppm);
        let bound_ppm = share_ppm_units * 3 / 4
            + (share_ppm_units / 4 + 1).max(u128::from(largest) * 1_000_000);
        for (from, _) in &started {
            let sum: u64 = started
                .iter()
                .filter(|(at, _)| (*from..*from + per_us).contains(at))
                .map(|(_, units)| *units)
                .sum();
            prop_assert!(u128::from(sum) * 1_000_000 <= bound_ppm + 1, "{sum} from {from}");
        }
    }
}

fn tokio_instant() -> Instant {
    Instant::from_std(std::time::Instant::now())
}

fn names(name: &str, value: &str) -> BTreeMap<String, Names> {
    let names = vec![value.to_owned()];
    BTreeMap::from([(name.to_owned(), Names { names })])
}

/// A tenth of a policy with one scoped limit, in which a request of the model `large` costs a dollar.
fn scoped_shares(limit: ScopedLimit, now: Instant) -> LocalShares {
    let price = |pico_usd| UnitPrices {
        pico_usd: cost(&[("requests", pico_usd)]),
    };
    let values = [("large", 1_000_000_000_000), ("small", 100_000_000_000)];
    let values = values
        .map(|(model, pico_usd)| (model.to_owned(), price(pico_usd)))
        .into();
    let mut read = target(1, Vec::new());
    read.policy = Some(Policy {
        scoped_limits: vec![limit],
        tiers: names("paid", "acme"),
        prices: BTreeMap::from([("model".to_owned(), LabelPrices { values })]),
        ..Policy::default()
    });
    let mut shares = shares(100_000, Vec::new(), now);
    shares.learn(&name("t"), &read);
    shares
}

fn request(tenant: &str, model: &str) -> AdmitRequest {
    AdmitRequest {
        tenant: tenant.into(),
        priority: "batch".into(),
        cost: cost(&[("requests", 1)]),
        labels: BTreeMap::from([("model".into(), model.into())]),
        ..AdmitRequest::default()
    }
}

#[test]
fn scoped_limits_bound_the_calls_that_they_count() {
    const ALL: usize = 1_000;
    type Change = fn(&mut ScopedLimit);
    let fixed: Change = |it| {
        (it.kind, it.per_us, it.calendar) =
            (ScopedKind::Fixed.into(), None, CalendarUnit::Day.into())
    };
    let budget: Change = |it| (it.dimension, it.cap) = ("micro_usd".into(), 400_000_000);
    let paid_only: Change =
        |it| (it.each, it.cap, it.tier_caps) = (Some("tenant".into()), 0, cost(&[("paid", 1)]));
    let banned: Change = |it| (it.each, it.caps) = (Some("model".into()), cost(&[("large", 0)]));
    let rows: [(Change, &str, &str, usize); 16] = [
        (|_| {}, "acme", "large", 10),
        (fixed, "acme", "large", 10),
        (|it| it.only = names("model", "large"), "acme", "large", 10),
        (|it| it.only = names("model", "large"), "acme", "small", ALL),
        (
            |it| it.only = names("priority", "batch"),
            "acme",
            "small",
            10,
        ),
        (|it| it.enforce = Some(false), "acme", "large", ALL),
        (budget, "acme", "large", 10),
        (budget, "acme", "small", 100),
        (budget, "acme", "unknown", 10),
        (|it| it.each = Some("tenant".into()), "acme", "large", ALL),
        (paid_only, "acme", "large", ALL),
        (paid_only, "initech", "large", 0),
        (banned, "acme", "large", 0),
        (banned, "acme", "small", ALL),
        (|it| it.kind = ScopedKind::Slots.into(), "acme", "large", 40),
        (
            |it| (it.kind, it.cap) = (ScopedKind::Slots.into(), 2),
            "acme",
            "large",
            1,
        ),
    ];
    for (row, (change, tenant, model, expected)) in rows.into_iter().enumerate() {
        let mut limit = ScopedLimit {
            dimension: "requests".into(),
            cap: 400,
            per_us: Some(60_000_000),
            ..ScopedLimit::default()
        };
        change(&mut limit);
        let (since, call) = (Instant::now(), request(tenant, model));
        let (mut shares, mut slots) = (scoped_shares(limit, since), LocalSlots::default());
        let goes = |_: &usize| {
            shares.take(&name("t"), &call, &mut slots, since, since + MINUTE * 1_440) == Take::Go
        };
        assert_eq!((0..ALL).take_while(goes).count(), expected, "row {row}");
    }
}

#[test]
fn a_slot_is_held_until_its_call_ends() {
    let limit = ScopedLimit {
        dimension: "requests".into(),
        kind: ScopedKind::Slots.into(),
        cap: 8,
        ..ScopedLimit::default()
    };
    let (now, call) = (Instant::now(), request("acme", "small"));
    let (mut shares, mut first) = (scoped_shares(limit, now), LocalSlots::default());
    let mut take = |slots: &mut LocalSlots| shares.take(&name("t"), &call, slots, now, now);
    assert_eq!(take(&mut first), Take::Go);
    assert_eq!(take(&mut LocalSlots::default()), Take::Wait(Duration::ZERO));
    drop(first);
    assert_eq!(take(&mut LocalSlots::default()), Take::Go);
}

#[tokio::test(start_paused = true)]
async fn a_known_model_keeps_its_pace_and_all_others_share_a_start() {
    use weir_proto::v1::{FollowedLimit, ProviderAccount};
    let since = Instant::now();
    let mut read = target(1, Vec::new());
    read.policy.as_mut().unwrap().provider = Some("any".into());
    read.provider_accounts = vec![ProviderAccount {
        provider: "openai".into(),
        models: vec!["a".into(), "b".into()],
        limits: vec![FollowedLimit {
            dimension: "requests".into(),
            per_us: 1_000_000,
            pace: 40,
            ..FollowedLimit::default()
        }],
        ..ProviderAccount::default()
    }];
    let mut shares = shares(500_000, Vec::new(), since);
    shares.learn(&name("t"), &read);
    let pairs = [
        ("openai", "a"),
        ("openai", "b"),
        ("openai", "c"),
        ("groq", "a"),
    ];
    let mut started = [0_u32; 4];
    for ms in (0..=60_000).step_by(10) {
        for ((provider, model), started) in pairs.iter().zip(&mut started) {
            let labels = [("provider", provider), ("model", model)];
            // A call that does not name its request has one too.
            let dimension = if *model == "a" { "requests" } else { "tokens" };
            let call = AdmitRequest {
                cost: cost(&[(dimension, 1)]),
                labels: labels.map(|(name, it)| (name.into(), (*it).into())).into(),
                ..AdmitRequest::default()
            };
            let now = since + Duration::from_millis(ms);
            let take = shares.take(&name("t"), &call, &mut LocalSlots::default(), since, now);
            *started += u32::from(take == Take::Go);
        }
    }
    // Three quarters of half of 40 a second, and of 1 a second.
    assert_eq!(
        [started[0] + started[1], started[2] + started[3]],
        [900, 23]
    );
}

#[test]
fn an_alias_of_the_target_leads_to_an_upstreams_own_price() {
    let prices = |entries: &[(&str, u64)]| {
        let values = entries.iter().map(|(name, micro_usd)| {
            let pico_usd = cost(&[("requests", micro_usd * 1_000_000)]);
            ((*name).to_owned(), UnitPrices { pico_usd })
        });
        let values = values.collect();
        BTreeMap::from([("model".to_owned(), LabelPrices { values })])
    };
    let upstream = |name: &str, entries: &[(&str, u64)]| Upstream {
        name: name.into(),
        prices: prices(entries),
        ..Upstream::default()
    };
    let aliases = [("bot", "m"), ("ft:*", "m"), ("*", "other")];
    let policy = Policy {
        prices: prices(&[("m", 2), ("other", 3)]),
        price_aliases: BTreeMap::from(aliases.map(|it| (it.0.to_owned(), it.1.to_owned()))),
        upstreams: vec![
            upstream("unrelated", &[("x", 9)]),
            upstream("dear", &[("m", 10), ("other", 11)]),
            upstream("rest", &[("m", 20), ("other", 21), ("*", 22)]),
            upstream("named", &[("m", 30), ("bo*", 31)]),
        ],
        ..Policy::default()
    };
    for (provider, model, micro_usd) in [
        ("unrelated", "bot", 2_u64),
        ("dear", "bot", 10),
        ("dear", "bot-2025-08-07", 10),
        ("dear", "ft:x", 10),
        ("dear", "new", 11),
        ("rest", "bot", 20),
        ("rest", "new", 22),
        ("named", "bot", 31),
    ] {
        let mut call = request("acme", model);
        call.labels.insert("provider".into(), provider.into());
        let price = Charge::of(&call, &policy, &read_unchecked(&policy), true)
            .counted("micro_usd", &BTreeMap::new());
        assert_eq!(price, micro_usd, "{model} at {provider}");
    }
}

#[test]
fn names_match_by_dates_and_patterns_only_if_the_cluster_matches_them_so() {
    let entry = |name: &str, dollars: u64| {
        let pico_usd = cost(&[("requests", dollars * 1_000_000_000_000)]);
        (name.to_owned(), UnitPrices { pico_usd })
    };
    let values = BTreeMap::from([entry("gpt", 1), entry("gpt*", 2), entry("*", 3)]);
    let policy = Policy {
        prices: BTreeMap::from([("model".to_owned(), LabelPrices { values })]),
        price_aliases: BTreeMap::from([("chat".to_owned(), "gpt".to_owned())]),
        ..Policy::default()
    };
    let names = vec!["gpt*".to_owned()];
    let only = BTreeMap::from([("model".to_owned(), Names { names })]);
    for (model, has_patterns, dollars, counted) in [
        ("gpt-2025-08-07", true, 1_u64, 1_u64),
        ("gpt-mini", true, 2, 1),
        ("chat", true, 1, 0),
        ("other", true, 3, 0),
        ("gpt-2025-08-07", false, 3, 0),
    ] {
        let call = AdmitRequest {
            cost: cost(&[("requests", 1)]),
            labels: BTreeMap::from([("model".to_owned(), model.to_owned())]),
            ..AdmitRequest::default()
        };
        let charge = Charge::of(&call, &policy, &read_unchecked(&policy), has_patterns);
        let price = charge.counted("micro_usd", &BTreeMap::new());
        assert_eq!(price, dollars * 1_000_000, "{model}");
        assert_eq!(charge.counted("requests", &only), counted, "{model}");
    }
}
