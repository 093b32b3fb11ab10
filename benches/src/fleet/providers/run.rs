//! The events of a run. Whenever a call starts, a new one takes its place in the queue.

use super::provider::{Provider, REFUSAL_TAKES, Tokens};
use super::{CALL_TOKENS, Excess, Figures, Load, MINUTE};
use crate::fleet::events::Events;
use crate::fleet::names::{labels, principal, priority, target, tenant, valid};
use crate::fleet::random::Random;
use crate::fleet::{MS, SECOND};
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Billing, DimensionName, LimitName, Micros, Operation, Outcome,
    Policy, Priority, ProviderLimit, ProviderName, PutPolicy, Release, Stamp, State, Verdict,
    WorkerOutcome,
};

/// Calls that wait in each priority for each model.
const WAITING: usize = 12;
/// A leader looks this often for callers to wake. Under periods above a minute it is stretched with them, which keeps runs short.
const WAKE_INTERVAL: Micros = 20 * MS;
/// The 99th percentile of the time to a response over its median.
const LATENCY_TAIL: f64 = 5.0;

/// A call, and its next ask.
#[derive(Clone, Copy)]
struct ProviderCall {
    id: u64,
    ask: u32,
    model: usize,
    priority: usize,
    tokens: Tokens,
}

enum Event {
    /// Counts only if the call has not made this ask yet.
    Ask(ProviderCall),
    Arrive(ProviderCall, Admitted),
    /// A call that bypasses Weir arrives for this model.
    Outside(usize),
    Release(Box<Release>),
    Wake,
    /// Adds up what is available, and plans the calls of others.
    Second,
}

/// What the providers have seen in the judged time.
#[derive(Default)]
struct Record {
    calls: u64,
    failed: u64,
    /// Unlike the rest, in the whole run.
    throttled: u64,
    outside_calls: u64,
    outside_failed: u64,
    /// The units that were served and those that were available, by model and dimension.
    units: BTreeMap<(usize, &'static str), (f64, f64)>,
    /// Served tokens by priority.
    tokens: BTreeMap<usize, u64>,
}

struct Run<'a> {
    load: &'a Load,
    state: State,
    random: Random,
    now: Micros,
    events: Events<Event>,
    providers: Vec<Provider<'a>>,
    /// The next ask of each call that waits, by its id.
    next_asks: BTreeMap<u64, u32>,
    by_ticket: BTreeMap<u64, ProviderCall>,
    record: Record,
}

pub(super) fn run(load: &Load, seed: u64) -> Figures {
    let mut random = Random(seed);
    let providers = (0..load.models).map(|model| Provider::new(load, model, &mut random));
    let mut run = Run {
        load,
        providers: providers.collect(),
        state: State::with_rules(load.rules),
        random,
        now: 0,
        events: Events::until(load.judged.end),
        next_asks: BTreeMap::new(),
        by_ticket: BTreeMap::new(),
        record: Record::default(),
    };
    run.apply(put(load));
    for number in 0..WAITING * load.models * load.weights.len() {
        run.begin(
            number % load.models,
            number / load.models % load.weights.len(),
        );
    }
    run.events.schedule(0, Event::Wake);
    run.events.schedule(0, Event::Second);
    while let Some((now, event)) = run.events.pop() {
        run.now = now;
        match event {
            Event::Ask(call) => run.ask(call),
            Event::Arrive(call, admitted) => run.arrive(call, &admitted),
            Event::Outside(model) => run.arrive_outside(model),
            Event::Release(release) => drop(run.apply((*release).into())),
            Event::Wake => run.wake(),
            Event::Second => run.pass_second(),
        }
    }
    assert_eq!(run.state.check(), Ok(()));
    run.record.figures(load)
}

fn put(load: &Load) -> Operation {
    let tokens = DimensionName::TOKENS;
    let limit = |start_cap| ProviderLimit {
        start_cap: Some(start_cap),
        min_cap: Some(3 * CALL_TOKENS),
        // A server that reports nothing has no other bound.
        cap: load.capacity.map(|_| start_cap),
        ..ProviderLimit::new(
            valid(LimitName::new(tokens)),
            valid(DimensionName::new(tokens)),
            load.period,
        )
    };
    let weights = load.weights.iter().enumerate();
    let policy = Policy {
        provider: Some(valid(ProviderName::new(ProviderName::ANY))),
        provider_limits: Vec::from_iter(load.start_cap.map(limit)),
        share: load.share,
        slow_after: load.slow_after,
        priorities: weights
            .map(|(it, weight)| Priority::new(priority(it), *weight))
            .collect(),
        ..Policy::default()
    };
    Operation::from(PutPolicy {
        target: target(),
        principal: principal(),
        policy,
        expected_version: None,
        drop_credit: false,
    })
}

impl Run<'_> {
    fn apply(&mut self, operation: Operation) -> Outcome {
        let (index, stamp) = (self.events.serial(), Stamp::from_micros(self.now));
        self.state.apply(index, stamp, &[operation]).remove(0)
    }

    fn is_judged(&self) -> bool {
        self.load.judged.contains(&self.now)
    }

    fn begin(&mut self, model: usize, priority: usize) {
        let call = ProviderCall {
            id: self.events.serial(),
            ask: 1,
            model,
            priority,
            tokens: Tokens::draw(&mut self.random),
        };
        self.next_asks.insert(call.id, call.ask);
        self.events.schedule(self.now + MS, Event::Ask(call));
    }

    fn ask(&mut self, call: ProviderCall) {
        if self.next_asks.get(&call.id) != Some(&call.ask) {
            return;
        }
        let bound = |output| Tokens {
            output: if self.load.estimates {
                output
            } else {
                call.tokens.output
            },
            ..call.tokens
        };
        let ask = Admit {
            target: target(),
            tenant: tenant(call.priority, 0),
            principal: principal(),
            priority: priority(call.priority),
            admission_id: call.id.to_le_bytes().into(),
            attempt: 1,
            ask: call.ask,
            cost: bound(0).amounts(),
            cost_max: bound(Tokens::OUTPUT_MAX).amounts(),
            labels_digest: 0,
            deadline: None,
            dry_run: false,
            wake: true,
            answer_within: 10 * MS,
            labels: labels(Some(&call.model.to_string())),
            calls: 0,
            routing: None,
            asker: Default::default(),
        };
        let Outcome::Worker(WorkerOutcome::Admit(outcome)) = self.apply(ask.into()) else {
            unreachable!("an ask was refused");
        };
        self.next_asks.remove(&call.id);
        match outcome {
            AdmitOutcome::Deferred(deferred) => {
                let call = ProviderCall {
                    ask: call.ask + 1,
                    ..call
                };
                self.next_asks.insert(call.id, call.ask);
                self.by_ticket.extend(deferred.ticket.map(|it| (it, call)));
                self.events
                    .schedule(self.now + deferred.retry_in + 3 * MS, Event::Ask(call));
            }
            AdmitOutcome::Admitted(admitted) => {
                // The calls' ways differ by as much as a policy allows for by default.
                let spread = (self.load.period / 600).clamp(10 * MS, 100 * MS);
                let arrives =
                    self.now + admitted.start_in + self.random.draw(&(20 * MS..=20 * MS + spread));
                self.events.schedule(arrives, Event::Arrive(call, admitted));
                self.begin(call.model, call.priority);
            }
            AdmitOutcome::Rejected(rejected) => unreachable!("an ask was rejected: {rejected:?}"),
        }
    }

    fn wake(&mut self) {
        let interval = WAKE_INTERVAL * self.load.period.div_ceil(MINUTE);
        self.events.schedule(self.now + interval, Event::Wake);
        for ticket in self
            .state
            .near(&target(), Stamp::from_micros(self.now), 512)
        {
            if let Some(call) = self.by_ticket.remove(&ticket) {
                self.events.schedule(self.now + 3 * MS, Event::Ask(call));
            }
        }
    }

    fn arrive(&mut self, call: ProviderCall, admitted: &Admitted) {
        let (load, provider) = (self.load, &mut self.providers[call.model]);
        let (mut response, queued) = provider.call(self.now, call.tokens, &mut self.random);
        let is_served = response.verdict == Verdict::Ok;
        self.record.throttled += u64::from(response.verdict == Verdict::Throttled);
        let service = self
            .random
            .skewed(load.latency, LATENCY_TAIL)
            .min(10 * load.latency);
        let mut latency = if is_served {
            queued + service
        } else {
            REFUSAL_TAKES
        };
        let is_late = load
            .capacity
            .is_some_and(|(_, excess)| excess == Excess::Queued)
            && load.slow_after.is_some_and(|most| latency > most);
        if self.is_judged() {
            self.record.count(call, is_served && !is_late);
        }
        response.reporter = self.random.draw(&(0..=load.workers - 1));
        if let Some(lie) = load
            .lie
            .filter(|_| response.reporter == 0 && self.is_judged())
        {
            lie(&mut response);
            latency = REFUSAL_TAKES;
        }
        response.headers_after = latency;
        let Some(grant) = admitted.grant else { return };
        let release = Release {
            target: target(),
            principal: principal(),
            grant,
            actual: response.counted.clone(),
            outcome: response.outcome(),
            sent_late: Some(3 * MS),
            response: Some(Box::new(response)),
            prepaid: None,
            billing: Billing::default(),
        };
        self.events
            .schedule(self.now + latency, Event::Release(Box::new(release)));
    }

    fn arrive_outside(&mut self, model: usize) {
        let refusal = self.providers[model].count(self.now, Tokens::draw(&mut self.random));
        if self.is_judged() {
            self.record.outside_calls += 1;
            self.record.outside_failed += u64::from(refusal.is_some());
        }
    }

    fn pass_second(&mut self) {
        let (load, now) = (self.load, self.now);
        self.events.schedule(now + SECOND, Event::Second);
        let outside = (load.outside)(now);
        let is_down = (load.failure)(now).is_some_and(|(_, percent)| percent == 100);
        for model in 0..load.models {
            let limits = self.providers[model].limits(now);
            let outside_calls = outside * limits[0].1 as f64 / CALL_TOKENS as f64;
            let mut at = now;
            while outside > 0.0 && at < now + SECOND {
                at += self
                    .random
                    .exponential((load.period as f64 / outside_calls) as Micros);
                if at < now + SECOND {
                    self.events.schedule(at, Event::Outside(model));
                }
            }
            for (dimension, limit) in limits
                .into_iter()
                .filter(|_| load.judged.contains(&now) && !is_down)
            {
                let ours = limit as f64 * (f64::from(load.share) / 100.0).min(1.0 - outside);
                let most = load
                    .capacity
                    .map_or(ours, |(capacity, _)| ours.min(capacity(now) as f64));
                self.record.units.entry((model, dimension)).or_default().1 +=
                    most / (load.period / SECOND) as f64;
            }
        }
    }
}

impl Record {
    fn count(&mut self, call: ProviderCall, is_served: bool) {
        self.calls += 1;
        if !is_served {
            self.failed += 1;
            return;
        }
        *self.tokens.entry(call.priority).or_default() += call.tokens.input + call.tokens.output;
        for dimension in DimensionName::OF_PROVIDERS {
            let (served, _) = self.units.entry((call.model, dimension)).or_default();
            *served += call.tokens.units(dimension) as f64;
        }
    }

    /// Of several models, the use is that of the one that is used least.
    fn figures(&self, load: &Load) -> Figures {
        let percent = |part: u64, all: u64| 100.0 * part as f64 / all.max(1) as f64;
        let used = |model| {
            let limits = self
                .units
                .iter()
                .filter(|((of, _), (_, most))| *of == model && *most > 0.0);
            limits
                .map(|(_, (served, most))| 100.0 * served / most)
                .fold(0.0, f64::max)
        };
        let (tokens, weights) = (self.tokens.values().sum(), load.weights.iter().sum::<u32>());
        let distances = load.weights.iter().enumerate().map(|(priority, weight)| {
            let served = self.tokens.get(&priority).copied().unwrap_or(0);
            (percent(served, tokens) - percent((*weight).into(), weights.into())).abs()
        });
        Figures {
            failed: percent(self.failed, self.calls),
            failed_calls: self.failed as f64,
            throttled_calls: self.throttled as f64,
            used: (0..load.models).map(used).fold(f64::MAX, f64::min),
            outside_failed: percent(self.outside_failed, self.outside_calls),
            unfairness: if tokens > 0 {
                distances.fold(0.0, f64::max)
            } else {
                0.0
            },
        }
    }
}
