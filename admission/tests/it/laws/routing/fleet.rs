//! Callers and upstreams around the rules, in simulated time. The upstreams keep their own record of what they were sent.

use crate::make;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Billing, CallOutcome, GrantId, LabelValue, Micros, Operation,
    Outcome, Policy, Release, Response, Rules, Stamp, State, Verdict, WorkerOutcome,
};

pub(super) const SECOND: Micros = 1_000_000;
/// How long a caller waits for an upstream that hangs.
const TIMEOUT: Micros = 8 * SECOND;
/// How long a wake takes to bring its caller back.
const WAKE_TAKES: Micros = 2_000;
/// The most upstreams that one call is sent to.
const TRIES_MAX: u64 = 3;

/// A generator of numbers that repeat with its seed (xorshift64*).
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Random {
        Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32) % end
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    Refuses,
    Hangs,
}

pub(super) enum Event {
    /// The call at this position asks, unless it has made its ask with this number already.
    Ask(usize, (u64, u32)),
    End(usize, GrantId, LabelValue, Option<Trouble>),
    Put(Box<Policy>),
    Trouble(LabelValue, Option<Trouble>),
}

pub(super) struct RoutedCall {
    pub(super) ask: Admit,
    pub(super) tokens: u64,
    pub(super) arrives: Micros,
    /// When the call started at the upstream that served it.
    pub(super) served_at: Option<Micros>,
    patience: Option<Micros>,
}

/// A call that has reached an upstream.
pub(super) struct Arrival {
    pub(super) upstream: LabelValue,
    pub(super) at: Micros,
    pub(super) until: Micros,
    pub(super) tokens: u64,
    pub(super) is_served: bool,
}

#[derive(Default)]
pub(super) struct Fleet {
    pub(super) state: State,
    /// If set, each so many operations a replica begins from a snapshot, and each twentieth of them is repeated.
    pub(super) restores_every: Option<u64>,
    /// The most by which a deferred caller returns later than it was told.
    pub(super) oversleeps: Micros,
    /// The part of the deferred callers that never return, in percent. Another call takes over from each.
    pub(super) dies_percent: u64,
    /// Until this time, each call that is sent is followed by one like it, so that backlogs keep their lengths.
    pub(super) repeats_until: Micros,
    pub(super) calls: Vec<RoutedCall>,
    pub(super) arrivals: Vec<Arrival>,
    replica: Option<State>,
    index: u64,
    now: Micros,
    events: BTreeMap<(Micros, u64), Event>,
    scheduled: u64,
    /// The calls that can be woken, by their tickets.
    waiting: BTreeMap<u64, usize>,
    troubles: BTreeMap<LabelValue, Trouble>,
    grants: BTreeSet<(usize, u64)>,
}

impl Fleet {
    pub(super) fn new(rules: Rules, policy: Policy) -> Fleet {
        let mut fleet = Fleet {
            state: State::with_rules(rules),
            ..Fleet::default()
        };
        fleet.put(policy);
        fleet
    }

    pub(super) fn schedule(&mut self, at: Micros, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    /// Adds a call that uses these tokens. The deadline of its ask counts from its arrival.
    pub(super) fn add_call(&mut self, arrives: Micros, tokens: u64, mut ask: Admit) {
        ask.admission_id = self.calls.len().to_le_bytes().into();
        self.schedule(arrives, Event::Ask(self.calls.len(), (1, 1)));
        self.calls.push(RoutedCall {
            patience: ask.deadline,
            ask,
            tokens,
            arrives,
            served_at: None,
        });
    }

    /// Runs until no call waits or runs.
    pub(super) fn run(&mut self) {
        while let Some(((at, _), event)) = self.events.pop_first() {
            assert!(at < 3_600 * SECOND, "a call never ends");
            self.now = at;
            match event {
                Event::Ask(call, number) => self.ask(call, number),
                Event::End(call, grant, upstream, trouble) => {
                    self.end(call, grant, upstream, trouble)
                }
                Event::Put(policy) => self.put(*policy),
                Event::Trouble(name, Some(trouble)) => _ = self.troubles.insert(name, trouble),
                Event::Trouble(name, None) => _ = self.troubles.remove(&name),
            }
            for ticket in self.state.near(&make::target("api/x"), self.state.now(), 8) {
                if let Some(call) = self.waiting.remove(&ticket) {
                    self.ask_later(call, WAKE_TAKES);
                }
            }
        }
        self.state.check().unwrap();
    }

    fn put(&mut self, policy: Policy) {
        assert_eq!(policy.violations(), []);
        self.apply(make::put("api/x", policy));
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;
        let is_repeated = self.restores_every.is_some() && self.index.is_multiple_of(20);
        let batch = vec![operation; 1 + usize::from(is_repeated)];
        let stamp = Stamp::from_micros(self.now);
        let mut outcomes = self.state.apply(self.index, stamp, &batch);
        if let Some(replica) = &mut self.replica {
            assert_eq!(replica.apply(self.index, stamp, &batch), outcomes);
        }
        if (self.restores_every).is_some_and(|it| self.index.is_multiple_of(it)) {
            let bytes = self.state.encode();
            let agrees = self.replica.as_ref().is_none_or(|it| it.encode() == bytes);
            assert!(agrees, "a restored replica has drifted");
            self.replica = Some(State::decode(&bytes).unwrap());
        }
        outcomes.swap_remove(0)
    }

    fn ask_later(&mut self, call: usize, after: Micros) {
        let ask = &self.calls[call].ask;
        self.schedule(self.now + after, Event::Ask(call, (ask.attempt, ask.ask)));
    }

    fn ask(&mut self, position: usize, number: (u64, u32)) {
        let call = &mut self.calls[position];
        if (call.ask.attempt, call.ask.ask) != number {
            return;
        }
        let waited = self.now - call.arrives;
        call.ask.deadline = call.patience.map(|it| it.saturating_sub(waited).max(1));
        let ask = call.ask.clone();
        call.ask.ask += 1;
        self.waiting.retain(|_, it| *it != position);
        match self.apply(ask.clone().into()) {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
                self.send(position, &ask, admitted);
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
                self.waiting.extend(
                    deferred
                        .ticket
                        .filter(|_| ask.wake)
                        .map(|it| (it, position)),
                );
                let mut random = Random::new(self.index);
                let away = deferred.retry_in + random.below(self.oversleeps + 1);
                if ask.ask == 1 && random.below(100) < self.dies_percent {
                    self.repeat(position, self.now + away);
                } else {
                    self.ask_later(position, away);
                }
            }
            // The call gives up.
            _ => {}
        }
    }

    fn send(&mut self, call: usize, ask: &Admit, admitted: Admitted) {
        assert!(self.grants.insert((call, ask.attempt)));
        assert_eq!(admitted.upstream.is_some(), ask.routing.is_some());
        let upstream = admitted.upstream.or(ask.labels.named("provider").cloned());
        let (upstream, at) = (upstream.unwrap(), self.now + admitted.start_in);
        assert!(
            ask.routing
                .iter()
                .all(|it| it.upstreams.contains(&upstream))
        );
        let trouble = self.troubles.get(&upstream).copied();
        let until = match trouble {
            None => at + SECOND,
            Some(Trouble::Refuses) => at + SECOND / 20,
            Some(Trouble::Hangs) => at + TIMEOUT,
        };
        if trouble != Some(Trouble::Refuses) {
            self.arrivals.push(Arrival {
                upstream: upstream.clone(),
                at,
                until,
                tokens: self.calls[call].tokens,
                is_served: trouble.is_none(),
            });
        }
        self.calls[call].served_at = trouble.is_none().then_some(at);
        self.repeat(call, at);
        let grant = admitted.grant.unwrap();
        self.schedule(until, Event::End(call, grant, upstream, trouble));
    }

    /// Adds a call like the one at this position, unless it is too late for that.
    fn repeat(&mut self, call: usize, at: Micros) {
        if at < self.repeats_until {
            let next = Admit {
                attempt: 1,
                ask: 1,
                ..self.calls[call].ask.clone()
            };
            self.add_call(at, self.calls[call].tokens, next);
        }
    }

    fn end(&mut self, call: usize, grant: GrantId, upstream: LabelValue, trouble: Option<Trouble>) {
        let tokens = self.calls[call].tokens;
        let (outcome, verdict, used) = match trouble {
            None => (CallOutcome::Ok, Verdict::Ok, tokens),
            Some(Trouble::Refuses) => (CallOutcome::NotSent, Verdict::Failed, 0),
            Some(Trouble::Hangs) => (CallOutcome::Failed, Verdict::Failed, 0),
        };
        let response = Response {
            verdict,
            is_fault: trouble.is_some(),
            counted: make::amounts(&[("tokens", tokens)]),
            ..Response::default()
        };
        self.apply(Operation::from(Release {
            target: make::target("api/x"),
            principal: make::principal(),
            grant,
            actual: make::amounts(&[("tokens", used)]),
            outcome,
            sent_late: None,
            response: Some(Box::new(response)),
            prepaid: None,
            billing: Billing::default(),
        }));
        let ask = &mut self.calls[call].ask;
        if let Some(routing) = &mut ask.routing
            && trouble == Some(Trouble::Refuses)
            && ask.attempt < TRIES_MAX
        {
            routing.avoid.insert(upstream);
            (ask.attempt, ask.ask) = (ask.attempt + 1, 1);
            self.ask_later(call, 0);
        }
    }
}
