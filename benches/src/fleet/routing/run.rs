//! The events of a run.

use super::{CALL_TOKENS, Caps, Demand, Load, MINUTE, RoutedCall, Start, TURN_TOKENS, TURNS};
use crate::fleet::events::Events;
use crate::fleet::names::{labels, principal, priority, target, tenant, valid};
use crate::fleet::random::Random;
use crate::fleet::{MS, SECOND};
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Amounts, Billing, CallOutcome, DimensionName, GrantId,
    LabelName, LabelValue, Labels, LimitName, Micros, Operation, Outcome, Policy, Priority,
    ProviderLimit, ProviderName, PutPolicy, Release, Routing, Rules, Stamp, State, Upstream,
    WorkerOutcome,
};

/// A leader looks this often for callers to wake.
const WAKE_INTERVAL: Micros = 20 * MS;
/// The time from a wake or a timer to the next ask.
const RETURN_TAKES: Micros = 3 * MS;
/// How much later a sleeping caller may come.
const OVERSLEEP_MAX: Micros = 50 * MS;
/// How long a call runs.
const CALL_TAKES: Micros = SECOND;
/// How long an upstream keeps a prompt.
const CACHE_TTL: Micros = 5 * MINUTE;
/// The median of a call's input, and its 99th percentile over that. With the output, the mean is [`CALL_TOKENS`].
const INPUT: (u64, f64) = (472, 6.43);
/// The output that a call allows for. It produces less than 300 tokens.
const OUTPUT_MAX: u64 = 1_024;

enum Event {
    /// A call of the tenant at this position comes, and the next is planned after a mean time.
    Arrive(usize, Micros),
    /// The call at this position makes its ask with this number, unless it has made it already.
    Ask(usize, u32),
    End(usize, GrantId),
    Wake,
}

struct Run<'a> {
    load: &'a Load,
    state: State,
    random: Random,
    now: Micros,
    events: Events<Event>,
    /// The names of the upstreams.
    names: Vec<LabelValue>,
    calls: Vec<RoutedCall>,
    /// The positions of the calls that can be woken.
    by_ticket: BTreeMap<u64, usize>,
    /// By upstream and conversation, when its last turn there has started, and with how many tokens.
    caches: BTreeMap<(usize, u64), (Micros, u64)>,
}

pub(super) fn run(load: &Load, seed: u64) -> Vec<RoutedCall> {
    let names = (0..load.upstreams.len()).map(|it| valid(LabelValue::new(&format!("u{it}"))));
    let mut run = Run {
        load,
        state: State::with_rules(Rules::NEWEST),
        random: Random(seed),
        now: 0,
        events: Events::until(load.judged.end + MINUTE),
        names: names.collect(),
        calls: Vec::new(),
        by_ticket: BTreeMap::new(),
        caches: BTreeMap::new(),
    };
    run.apply(put(load, &run.names));
    for (position, tenant) in load.tenants.iter().enumerate() {
        run.begin(position, tenant.demand);
    }
    if !load.setting.sleeps {
        run.events.schedule(0, Event::Wake);
    }
    while let Some((now, event)) = run.events.pop() {
        run.now = now;
        match event {
            Event::Arrive(tenant, mean) => {
                run.add_single(tenant);
                let next = now + run.random.exponential(mean);
                run.events.schedule(next, Event::Arrive(tenant, mean));
            }
            Event::Ask(position, number) => run.ask(position, number),
            Event::End(position, grant) => run.end(position, grant),
            Event::Wake => run.wake(),
        }
    }
    assert_eq!(run.state.check(), Ok(()));
    run.calls
}

fn put(load: &Load, names: &[LabelValue]) -> Operation {
    let limit = |of: &str, cap: u64| ProviderLimit {
        cap: Some(cap),
        ..ProviderLimit::new(
            valid(LimitName::new(of)),
            valid(DimensionName::new(of)),
            MINUTE,
        )
    };
    let upstreams = names
        .iter()
        .zip(&load.upstreams)
        .map(|(name, caps)| Upstream {
            provider_limits: vec![
                limit(DimensionName::REQUESTS, caps.requests),
                limit(DimensionName::TOKENS, caps.tokens),
            ],
            ..Upstream::new(name.clone())
        });
    let mut policy = Policy {
        provider: Some(valid(ProviderName::new(ProviderName::ANY))),
        upstreams: upstreams.collect(),
        affinity_wait: load.affinity_wait,
        ..Policy::new(Vec::new(), vec![Priority::new(priority(0), 1)])
    };
    let mut weights = Vec::from_iter(load.tenants.iter().map(|it| it.weight).enumerate());
    // A policy lists its most important priority first.
    weights.sort_by_key(|(_, weight)| std::cmp::Reverse(*weight));
    let weights = weights.into_iter();
    if load.setting.has_priorities {
        policy.priorities = Vec::from_iter(weights.map(|(it, of)| Priority::new(priority(it), of)));
    } else {
        policy.tenant_weights = weights.map(|(it, of)| (tenant(0, it), of)).collect();
    }
    assert_eq!(policy.violations(), []);
    Operation::from(PutPolicy {
        target: target(),
        principal: principal(),
        policy,
        expected_version: None,
        drop_credit: false,
    })
}

/// One request with so many tokens.
fn amounts(tokens: u64) -> Amounts {
    let costs = [
        (DimensionName::REQUESTS, 1),
        (DimensionName::TOKENS, tokens),
    ];
    let costs = costs.map(|(of, units)| (valid(DimensionName::new(of)), units));
    valid(Amounts::new(costs.into()))
}

/// New calls.
impl Run<'_> {
    fn begin(&mut self, tenant: usize, demand: Demand) {
        match demand {
            Demand::PerMinute(calls) => {
                self.events
                    .schedule(0, Event::Arrive(tenant, MINUTE / calls));
            }
            Demand::Backlog(calls) => (0..calls).for_each(|_| self.add_single(tenant)),
            Demand::Conversations(count) => {
                for _ in 0..count {
                    let turn = self.random.draw(&(0..=TURNS - 1));
                    let arrives = self.random.draw(&(0..=10 * SECOND));
                    let conversation = self.new_conversation();
                    let tokens = TURN_TOKENS.0 + turn * TURN_TOKENS.1;
                    self.add(tenant, arrives, conversation, |_| tokens);
                }
            }
        }
    }

    fn new_conversation(&mut self) -> u64 {
        self.random.draw(&(1..=u64::MAX - 1))
    }

    /// Adds a call that comes now, and belongs to no conversation.
    fn add_single(&mut self, tenant: usize) {
        let input = self.random.skewed(INPUT.0, INPUT.1).clamp(8, 8_000);
        self.add(tenant, self.now, 0, |output| input + output);
    }

    /// Adds the turn after this call, or the first of another conversation.
    fn add_turn(&mut self, last: RoutedCall) {
        let (first, growth) = TURN_TOKENS;
        let (conversation, tokens) = if last.tokens < first + (TURNS - 1) * growth {
            (last.conversation, last.tokens + growth)
        } else {
            (self.new_conversation(), first)
        };
        let arrives = self.now + self.random.draw(&(4 * SECOND..=16 * SECOND));
        self.add(last.tenant, arrives, conversation, |_| tokens);
    }

    /// `tokens` gives the call's size by its output.
    fn add(
        &mut self,
        tenant: usize,
        arrives: Micros,
        conversation: u64,
        tokens: impl FnOnce(u64) -> u64,
    ) {
        let (load, output) = (self.load, self.random.draw(&(1..=299)));
        let drawn = || load.setting.draws.then(|| self.draw_upstream());
        let pinned = load.tenants[tenant].pinned.or_else(drawn);
        self.events
            .schedule(arrives, Event::Ask(self.calls.len(), 1));
        self.calls.push(RoutedCall {
            tenant,
            arrives,
            tokens: tokens(output),
            output,
            conversation,
            pinned,
            ask: 1,
            start: None,
        });
    }

    /// An upstream, by the number of mean calls that each can serve.
    fn draw_upstream(&mut self) -> usize {
        let size = |it: &Caps| it.requests.min(it.tokens / CALL_TOKENS);
        let sizes = Vec::from_iter(self.load.upstreams.iter().map(size));
        let total: u64 = sizes.iter().sum();
        let (point, mut sum) = (self.random.draw(&(1..=total)), 0);
        let before = sizes.into_iter().take_while(|size| {
            sum += *size;
            sum < point
        });
        before.count()
    }
}

/// The way of a call.
impl Run<'_> {
    fn apply(&mut self, operation: Operation) -> Outcome {
        let (index, stamp) = (self.events.serial(), Stamp::from_micros(self.now));
        self.state.apply(index, stamp, &[operation]).remove(0)
    }

    fn next_ask(&self, position: usize) -> Admit {
        let (call, setting) = (self.calls[position], self.load.setting);
        let input = call.tokens - call.output;
        let (least, most) = if setting.estimates {
            (input, input + OUTPUT_MAX)
        } else {
            (call.tokens, call.tokens)
        };
        let listed = call
            .pinned
            .map_or(&self.names[..], |it| &self.names[it..=it]);
        let routing = Routing {
            upstreams: listed.iter().cloned().collect(),
            affinity: call.conversation,
            ..Routing::default()
        };
        let mut pairs = labels(Some("m")).as_slice().to_vec();
        if setting.draws {
            pairs.push((
                valid(LabelName::new(LabelName::PROVIDER)),
                listed[0].clone(),
            ));
        }
        let waited = self.now - call.arrives;
        Admit {
            target: target(),
            tenant: tenant(0, call.tenant),
            principal: principal(),
            priority: priority(if setting.has_priorities {
                call.tenant
            } else {
                0
            }),
            admission_id: position.to_le_bytes().into(),
            attempt: 1,
            ask: call.ask,
            cost: amounts(least),
            cost_max: amounts(most),
            labels_digest: 0,
            deadline: self
                .load
                .deadline
                .map(|it| it.saturating_sub(waited).max(1)),
            dry_run: false,
            wake: !setting.sleeps,
            answer_within: 0,
            labels: Labels::new(pairs).unwrap_or_default(),
            calls: 0,
            routing: (!setting.draws).then(|| Box::new(routing)),
            asker: Default::default(),
        }
    }

    fn ask(&mut self, position: usize, number: u32) {
        let call = self.calls[position];
        if call.ask != number || call.start.is_some() {
            return;
        }
        let ask = self.next_ask(position);
        self.calls[position].ask += 1;
        let Outcome::Worker(WorkerOutcome::Admit(outcome)) = self.apply(ask.into()) else {
            unreachable!("an ask was refused");
        };
        match outcome {
            AdmitOutcome::Admitted(admitted) => self.start(position, &admitted),
            AdmitOutcome::Deferred(deferred) => {
                let mut back = self.now + deferred.retry_in + RETURN_TAKES;
                if self.load.setting.sleeps {
                    back += self.random.draw(&(0..=OVERSLEEP_MAX));
                } else {
                    self.by_ticket
                        .extend(deferred.ticket.map(|it| (it, position)));
                }
                self.events.schedule(back, Event::Ask(position, number + 1));
            }
            // No event has this number, so a wake that is under way does not bring the call back.
            AdmitOutcome::Rejected(_) => self.calls[position].ask = 0,
        }
    }

    fn wake(&mut self) {
        self.events.schedule(self.now + WAKE_INTERVAL, Event::Wake);
        for ticket in self
            .state
            .near(&target(), Stamp::from_micros(self.now), 512)
        {
            let Some(position) = self.by_ticket.remove(&ticket) else {
                continue;
            };
            let ask = Event::Ask(position, self.calls[position].ask.max(1));
            self.events.schedule(self.now + RETURN_TAKES, ask);
        }
    }

    fn start(&mut self, position: usize, admitted: &Admitted) {
        let (call, at) = (self.calls[position], self.now + admitted.start_in);
        let named = (self.names.iter()).position(|it| Some(it) == admitted.upstream.as_ref());
        let (Some(upstream), Some(grant)) = (named.or(call.pinned), admitted.grant) else {
            unreachable!("a grant has no upstream: {admitted:?}");
        };
        let mut cached = 0;
        if call.conversation != 0 {
            let last = self
                .caches
                .insert((upstream, call.conversation), (at, call.tokens));
            let kept = last.filter(|(since, _)| at < since + CACHE_TTL);
            cached = kept.map_or(0, |(_, tokens)| tokens);
        }
        self.calls[position].start = Some(Start {
            at,
            upstream,
            cached,
        });
        self.events
            .schedule(at + CALL_TAKES, Event::End(position, grant));
        match self.load.tenants[call.tenant].demand {
            Demand::PerMinute(_) => {}
            Demand::Backlog(_) => self.add_single(call.tenant),
            Demand::Conversations(_) => self.add_turn(call),
        }
    }

    fn end(&mut self, position: usize, grant: GrantId) {
        let release = Release {
            target: target(),
            principal: principal(),
            grant,
            actual: amounts(self.calls[position].tokens),
            outcome: CallOutcome::Ok,
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Billing::default(),
        };
        self.apply(release.into());
    }
}
