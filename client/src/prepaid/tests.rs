//! Seeded runs of a cache against a cluster that answers at random, and the sizing under plain loads.

use super::*;
use crate::Outcome;
use crate::limits::{PREPAID_ASKS_MAX, PREPAID_KEYS_MAX};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_proto::v1::{self, AdmitRequest, ReleaseRequest};

const VALIDITY: u64 = 100_000;
const WINDOW: u64 = VALIDITY + 10_000;

fn call(tenant: &str, tokens: u64) -> AdmitRequest {
    AdmitRequest {
        target: "t".into(),
        tenant: tenant.into(),
        cost: [("requests".into(), 1), ("tokens".into(), tokens)].into(),
        cost_max: [("tokens".into(), 3 * tokens)].into(),
        ..AdmitRequest::default()
    }
}

/// What the cluster and the provider know of a grant.
#[derive(Default)]
struct Seen {
    starts_at: u64,
    /// Tokens of `cost` that may still start, and of the charge that no call has as its part.
    cost_left: u64,
    charge_left: u64,
    calls: u32,
    last_sent_at: u64,
    started: u32,
    ended: u32,
    tokens: u64,
    last_step: Option<ReleaseRequest>,
}

struct World {
    key: Arc<PrepaidKey>,
    cache: GrantCache<(u64, u64)>,
    now: u64,
    due_at: Option<u64>,
    asks: BTreeMap<AskId, (AdmitRequest, u64)>,
    grants: Vec<Seen>,
    running: Vec<(Permit, u64)>,
    joined: u64,
    last_served: u64,
    misses: u64,
}

impl World {
    fn new() -> World {
        let key = Arc::new(PrepaidKey::new("", &call("a", 100)));
        let costs = key.costs_of("", &call("a", 100)).unwrap();
        World {
            cache: GrantCache::new(key.clone(), &costs, 0, 0),
            key,
            now: 0,
            due_at: Some(0),
            asks: BTreeMap::new(),
            grants: Vec::new(),
            running: Vec::new(),
            joined: 0,
            last_served: 0,
            misses: 0,
        }
    }

    fn seen(&mut self, permit: &Permit) -> &mut Seen {
        &mut self.grants[self.cache.grant_of(permit).unwrap().index as usize]
    }

    fn sent(&mut self, permit: &Permit) {
        let now = self.now;
        let seen = self.seen(permit);
        assert!(now <= seen.starts_at + WINDOW, "sent after the window");
        assert!(seen.last_step.is_none(), "sent after a step");
        seen.last_sent_at = seen.last_sent_at.max(now);
    }

    fn started(&mut self, permit: Permit, tokens: u64) {
        self.sent(&permit);
        // Some calls are those of a proxy, whose answer waits at the node.
        if tokens.is_multiple_of(7) {
            let sent_by = self.now + WINDOW / 2;
            self.cache.note_sent_by(&permit, sent_by);
            let seen = self.seen(&permit);
            seen.last_sent_at = sent_by.min(seen.starts_at + WINDOW);
        }
        let part = self.cache.charged(&permit)["tokens"];
        assert_eq!(part, 3 * tokens, "the estimate is the bound");
        let seen = self.seen(&permit);
        seen.cost_left = seen.cost_left.checked_sub(tokens).unwrap();
        seen.charge_left = seen.charge_left.checked_sub(part).unwrap();
        seen.started += 1;
        assert!(seen.started <= seen.calls);
        self.running.push((permit, tokens));
    }

    fn arrive(&mut self, tokens: u64, waits: bool) {
        let costs = self.key.costs_of("", &call("a", tokens)).unwrap();
        match self.cache.start(&costs, self.now) {
            Ok(permit) => {
                assert_eq!(self.cache.waiting(), 0, "overtook a waiter");
                return self.started(permit, tokens);
            }
            Err(Miss::First(ask)) => _ = self.asks.insert(ask.id, (ask.request, self.now)),
            Err(Miss::Dry) if waits => {
                self.joined += 1;
                self.cache.wait(None, costs, None, (self.joined, tokens));
            }
            Err(Miss::Dry | Miss::Single) => {}
        }
        self.misses += 1;
    }

    fn grant(&mut self, id: AskId, most: u32) {
        let (ask, asked_at) = self.asks.remove(&id).unwrap();
        let calls = ask.calls.min(most);
        let tokens = ask.cost["tokens"] * u64::from(calls);
        assert!(ask.cost_max["tokens"] >= ask.cost["tokens"]);
        let charge = ask.cost_max["tokens"] * u64::from(calls);
        let late_us = (self.now - asked_at).min(5_000);
        let granted = Granted {
            biller: None,
            grant: v1::Grant {
                index: self.grants.len() as u64,
                ..v1::Grant::default()
            },
            calls,
            charged: [("requests".into(), calls.into()), ("tokens".into(), charge)].into(),
            reply_window_us: WINDOW,
            validity_us: VALIDITY,
            would_hold: None,
            late_us,
        };
        self.grants.push(Seen {
            starts_at: self.now - late_us,
            cost_left: tokens,
            charge_left: charge,
            calls,
            ..Seen::default()
        });
        self.cache.granted(id, granted, self.now).unwrap();
    }

    fn end(&mut self, index: usize, outcome: Outcome, used: Option<u64>) {
        let (permit, tokens) = self.running.swap_remove(index);
        let seen = self.seen(&permit);
        let is_throttled = matches!(outcome, Outcome::Throttled { .. });
        if outcome == Outcome::NotSent {
            seen.started -= 1;
            seen.cost_left += tokens;
            seen.charge_left += 3 * tokens;
        } else {
            seen.ended += 1;
            seen.tokens += used.unwrap_or(3 * tokens);
        }
        let end = End {
            used: Used::new(&self.key, used.map(|it| ("tokens", it))),
            ..outcome.into()
        };
        let (step, _) = self.cache.end_with_bill(permit, end, || self.now);
        assert_eq!(step.is_some(), is_throttled);
        if let Some(step) = step {
            assert_eq!(step.outcome(), v1::CallOutcome::Throttled);
            self.step(step);
            let costs = self.key.costs_of("", &call("a", 1)).unwrap();
            assert!(self.cache.take(&costs, self.now).is_none());
        }
    }

    fn step(&mut self, step: ReleaseRequest) {
        let seen = &mut self.grants[step.grant.unwrap().index as usize];
        let report = step.prepaid.as_ref().unwrap();
        let before = seen.last_step.as_ref().and_then(|it| it.prepaid.as_ref());
        assert_eq!(report.step, before.map_or(0, |it| it.step) + 1);
        assert!(before.is_none_or(|it| it.ended < it.started), "had ended");
        assert_eq!((report.started, report.ended), (seen.started, seen.ended));
        let actual = |name| step.actual.get(name).copied().unwrap_or(0);
        assert_eq!(actual("requests"), u64::from(seen.ended));
        assert_eq!(actual("tokens"), seen.tokens);
        let running = report.running.get("requests").copied().unwrap_or(0);
        assert_eq!(running, u64::from(seen.started - seen.ended));
        assert!(report.throttled + report.failed + report.reported <= report.ended);
        assert!(seen.last_sent_at <= seen.starts_at + step.sent_late_us);
        seen.last_step = Some(step);
    }

    /// Polls exactly when the cache says so.
    fn pass(&mut self, time: u64) {
        self.now += time;
        if !self.cache.wants_poll() && self.due_at.is_none_or(|at| self.now < at) {
            return;
        }
        let mut actions = Vec::new();
        self.due_at = self.cache.poll(self.now, &mut actions);
        assert!(self.due_at.is_none_or(|at| at > self.now), "would spin");
        for action in actions {
            match action {
                Action::Ask(ask) => _ = self.asks.insert(ask.id, (ask.request, self.now)),
                Action::Cancel(id) => _ = self.asks.remove(&id).unwrap(),
                Action::Step(step) => self.step(step),
                Action::Start((number, tokens), permit) => {
                    assert!(number > self.last_served, "served out of order");
                    self.last_served = number;
                    self.started(permit, tokens);
                }
                Action::AskSingly(_) => {}
            }
        }
        assert!(self.asks.len() <= PREPAID_ASKS_MAX);
    }

    fn answer_at_random(&mut self, rng: &mut StdRng) {
        let pick = rng.random_range(0..self.asks.len().max(1));
        let Some(id) = self.asks.keys().nth(pick).copied() else {
            return;
        };
        match rng.random_range(0..40) {
            0 => {
                self.asks.remove(&id);
                let refusal = [Refusal::Ordinary, Refusal::Failed][rng.random_range(0..2)];
                self.cache.refused(id, refusal, self.now);
            }
            1..10 => self.cache.deferred(id, 50_000, self.now),
            10..25 => self.grant(id, rng.random_range(1..20)),
            _ => self.grant(id, u32::MAX),
        }
    }

    fn end_at_random(&mut self, rng: &mut StdRng) {
        let index = rng.random_range(0..self.running.len());
        let outcome = match rng.random_range(0..200) {
            0 => Outcome::Throttled {
                retry_after: Duration::from_secs(1),
                dimension: None,
            },
            1..20 => Outcome::NotSent,
            20..40 => Outcome::Failed,
            _ => Outcome::Ok,
        };
        let used = rng.random_bool(0.7).then(|| rng.random_range(0..500));
        self.end(index, outcome, used);
    }

    /// Ends all calls, grants all asks after a millisecond, and lets one pass.
    fn serve_promptly(&mut self, most: u32) {
        while !self.running.is_empty() {
            self.end(0, Outcome::Ok, Some(1));
        }
        self.pass(0);
        self.now += 1_000;
        for id in Vec::from_iter(self.asks.keys().copied()) {
            self.grant(id, most);
        }
        self.pass(0);
    }
}

#[test]
fn no_call_is_sent_beyond_its_grant_and_every_grant_ends_with_its_exact_sums() {
    let mut calls = 0;
    for seed in 0..40 {
        let (mut rng, mut world) = (StdRng::seed_from_u64(seed), World::new());
        let is_varied = seed % 2 == 1;
        for _ in 0..3_000 {
            let tokens = if is_varied && rng.random_bool(0.5) {
                20
            } else {
                100
            };
            match rng.random_range(0..100) {
                0..40 => world.arrive(tokens, rng.random_bool(0.7)),
                40..52 => world.answer_at_random(&mut rng),
                52..90 if !world.running.is_empty() => world.end_at_random(&mut rng),
                90..99 if !world.running.is_empty() => {
                    let (permit, tokens) = world.running.swap_remove(0);
                    if world.cache.check(&permit, world.now) {
                        world.sent(&permit);
                    }
                    world.running.push((permit, tokens));
                }
                99 if rng.random_bool(0.1) => world.cache.flush(world.now),
                99 => world.now += rng.random_range(0..150_000),
                _ => {}
            }
            world.pass(rng.random_range(0..1_000));
        }
        // Left alone, it serves its waiters, reports everything and ends.
        for _ in 0..100_000 {
            if world.due_at.is_some() {
                world.serve_promptly(u32::MAX);
            }
        }
        assert_eq!((world.due_at, world.cache.waiting()), (None, 0), "{seed}");
        for seen in &world.grants {
            let report = seen.last_step.clone().unwrap().prepaid.unwrap();
            assert_eq!((report.started, report.ended), (seen.ended, seen.ended));
            calls += seen.ended;
        }
    }
    assert!(calls > 10_000, "only {calls} calls were prepaid");
}

#[test]
fn a_steady_load_rarely_misses_and_needs_few_grants() {
    for per_ms in [1, 30] {
        let mut world = World::new();
        let run = |world: &mut World| {
            for _ in 0..1_000 {
                (0..per_ms).for_each(|_| world.arrive(100, true));
                world.serve_promptly(u32::MAX);
            }
        };
        run(&mut world);
        let before = (world.misses, world.grants.len());
        run(&mut world);
        assert_eq!(world.misses, before.0, "{per_ms}");
        let grants = &world.grants[before.1..];
        assert!(grants.len() <= 15, "{per_ms}: {}", grants.len());
        let granted: u32 = grants.iter().map(|it| it.calls).sum();
        assert!(granted <= 2 * 1_000 * per_ms, "{per_ms}: {granted}");
    }
}

#[test]
fn a_load_that_pauses_has_cached_grants_again_within_a_few_round_trips() {
    let mut world = World::new();
    for second in 0..5 {
        let before = world.misses;
        for _ in 0..1_000 {
            (0..5 * (1 - second % 2)).for_each(|_| world.arrive(100, true));
            world.serve_promptly(u32::MAX);
        }
        let misses = world.misses - before;
        assert!(misses <= 50, "second {second}: {misses} of 5,000");
    }
}

#[test]
fn a_lone_caller_keeps_its_demand_queued_between_waves() {
    let mut world = World::new();
    for _ in 0..300 {
        (0..20).for_each(|_| world.arrive(100, false));
        world.serve_promptly(100);
    }
    while world.cache.waiting() == 0 {
        world.arrive(100, true);
    }
    for _ in 0..100 {
        for id in world.asks.keys() {
            world.cache.deferred(*id, 9_000_000, world.now);
        }
        world.pass(VALIDITY);
    }
    // A validity has 2,000 calls, and a grant 100.
    assert!(world.asks.len() >= 20, "{}", world.asks.len());
}

#[test]
fn after_a_refusal_for_overload_a_key_pauses_and_then_has_one_ask_until_it_is_granted() {
    const PAUSE: u64 = 300_000;
    for is_withdrawn in [false, true] {
        let mut world = World::new();
        let arrive_for = |world: &mut World, time: u64| {
            for _ in 0..time / 1_000 {
                (0..20).for_each(|_| world.arrive(100, true));
                world.pass(1_000);
            }
        };
        for _ in 0..300 {
            (0..20).for_each(|_| world.arrive(100, true));
            world.serve_promptly(u32::MAX);
        }
        while world.asks.is_empty() {
            arrive_for(&mut world, 1_000);
        }
        world.cache.back_off(PAUSE, world.now);
        let refused = Vec::from_iter(world.asks.keys().copied());
        if is_withdrawn {
            refused.iter().for_each(|it| world.cache.withdraw(*it));
            world.asks.clear();
        }
        arrive_for(&mut world, PAUSE - 1_000);
        assert!(world.asks.keys().all(|it| refused.contains(it)));
        arrive_for(&mut world, PAUSE);
        assert!(world.cache.waiting() > 10_000, "its calls ask singly");
        assert_eq!(world.asks.len(), 1);

        let before = world.grants.len();
        for _ in 0..1_000 {
            (0..20).for_each(|_| world.arrive(100, true));
            world.serve_promptly(u32::MAX);
        }
        assert_eq!(world.cache.waiting(), 0);
        let grants = world.grants.len() - before;
        assert!(grants <= 20, "{grants} grants in ten validities");
    }
}

#[test]
fn a_call_that_would_take_much_of_a_grant_asks_singly() {
    let mut world = World::new();
    for _ in 0..300 {
        world.arrive(100, true);
        world.serve_promptly(u32::MAX);
    }
    for (tokens, starts) in [(300, true), (10_000, false), (100, true)] {
        let costs = world.key.costs_of("", &call("a", tokens)).unwrap();
        let started = world.cache.start(&costs, world.now);
        assert_eq!(started.is_ok(), starts, "{tokens}");
        assert!(matches!(started, Ok(_) | Err(Miss::Single)));
    }
}

#[test]
fn only_valid_calls_with_the_same_names_share_a_key() {
    let changed = |change: fn(&mut AdmitRequest)| {
        let mut call = call("a", 100);
        change(&mut call);
        call
    };
    let key = PrepaidKey::new("", &call("a", 100));
    assert!(key.costs_of("", &call("a", 7)).is_some());
    assert!(key.costs_of("other", &call("a", 7)).is_none());
    for other in [
        call("b", 100),
        call("a", 1 << 46),
        changed(|it| it.target = "u".into()),
        changed(|it| it.priority = "p".into()),
        changed(|it| _ = it.labels.insert("model".into(), "m".into())),
        changed(|it| _ = it.cost.insert("images".into(), 1)),
        changed(|it| _ = it.cost.insert("words".into(), 1)),
        changed(|it| _ = it.cost.insert("tokens".into(), 301)),
        changed(|it| it.cost.values_mut().for_each(|units| *units = 0)),
        changed(|it| it.cost_max.clear()),
    ] {
        assert_eq!(key.costs_of("", &other), None, "{other:?}");
    }
}

/// Counts a call, and adds its key if that is hot.
fn count(table: &mut Table<String>, tenant: String, now: u64) {
    let call = call(&tenant, 1);
    if let Err(unknown) = table.find("", &call)
        && table.count(unknown, now)
    {
        table.insert(unknown, Arc::new(PrepaidKey::new("", &call)), tenant);
    }
}

#[test]
fn the_table_finds_the_busy_keys_among_quiet_ones_and_is_bounded() {
    let (mut rng, mut table) = (StdRng::seed_from_u64(1), Table::default());
    for number in 0..30_000 {
        let quiet = rng.random_range(0..10_000);
        count(&mut table, format!("quiet-{quiet}"), number * 20);
        count(&mut table, format!("busy-{}", number % 100), number * 20);
    }
    assert_eq!(table.entries().len(), 100);
    assert!(table.entries().all(|it| it.starts_with("busy")));
    for number in 0..20 * (PREPAID_KEYS_MAX as u64 + 100) {
        count(
            &mut table,
            format!("{}", number / 20),
            number / 20 * 200_000,
        );
    }
    assert_eq!(table.entries().len(), PREPAID_KEYS_MAX);
}
