//! A fleet and its leader, with a recorder. It shares no code with the replay, and its callers have the round trips and the
//! late timers that a replay does not know.

use crate::names::*;
use std::collections::BTreeMap;
use weir_admission::*;
use weir_replay::{Comparison, Demand, Entry, Present, Recorder, compare};

pub(crate) const SHARD: ShardId = ShardId(0);

#[derive(Clone)]
pub(crate) struct FleetCall {
    pub(crate) at: Micros,
    pub(crate) ask: Admit,
    pub(crate) tokens: u64,
    pub(crate) lasts: Micros,
    /// The caller cancels the call after this time.
    pub(crate) patience: Option<Micros>,
    /// True if the caller dies after the first answer.
    pub(crate) dies: bool,
}

impl FleetCall {
    pub(crate) fn new(at: Micros, ask: Admit) -> FleetCall {
        FleetCall {
            at,
            ask,
            tokens: 100,
            lasts: SECOND,
            patience: None,
            dies: false,
        }
    }
}

enum Event {
    Ask(usize, u32),
    Cancel(usize),
    Apply(Operation),
    Tick,
    Wake,
}

pub(crate) struct Fleet {
    pub(crate) state: State,
    pub(crate) recorder: Recorder,
    /// A new one begins a new recording.
    pub(crate) term: u64,
    /// The requests in ten seconds that responses report.
    pub(crate) reported: Option<u64>,
    /// The wait of each call that has started.
    pub(crate) waits: Vec<Micros>,
    now: Micros,
    serial: u64,
    random: Random,
    calls: Vec<FleetCall>,
    /// The asks of each call so far; `None` once it waits no longer.
    asks: Vec<Option<u32>>,
    tickets: BTreeMap<u64, usize>,
    is_waking: bool,
    events: BTreeMap<(Micros, u64), Event>,
}

impl Fleet {
    pub(crate) fn new(policy: &Policy, calls: &[FleetCall]) -> Fleet {
        let mut fleet = Fleet {
            state: State::default(),
            recorder: Recorder::new(64 << 20),
            term: 1,
            reported: None,
            waits: Vec::new(),
            now: 0,
            serial: 0,
            random: Random(7),
            calls: calls.into(),
            asks: vec![Some(0); calls.len()],
            tickets: BTreeMap::new(),
            is_waking: false,
            events: BTreeMap::new(),
        };
        fleet.put(policy);
        for (number, call) in calls.iter().enumerate() {
            fleet.schedule(call.at, Event::Ask(number, 0));
            if let Some(patience) = call.patience {
                fleet.schedule(call.at + patience, Event::Cancel(number));
            }
        }
        fleet.schedule(0, Event::Tick);
        fleet
    }

    pub(crate) fn put(&mut self, policy: &Policy) {
        assert_eq!(policy.violations(), []);
        self.apply(put(target(), policy));
        if let Some(periods) = self.state.calendar_periods() {
            let wall = WALL + self.now;
            let ends = periods
                .into_iter()
                .map(|it| (it.clone(), ends(&it, wall).unwrap()));
            self.apply(
                Calendar {
                    wall,
                    ends: ends.collect(),
                    ends_downtime: false,
                }
                .into(),
            );
        }
    }

    pub(crate) fn apply(&mut self, operation: Operation) -> Outcome {
        self.serial += 1;
        let (operations, stamp) = ([operation], Stamp::from_micros(self.now));
        let mut outcomes = self.state.apply(self.serial, stamp, &operations);
        self.recorder.record(Entry {
            shard: SHARD,
            term: self.term,
            index: self.serial,
            stamp,
            operations: &operations,
            outcomes: &outcomes,
        });
        outcomes.remove(0)
    }

    /// What a node would answer now.
    pub(crate) fn what_if(&self, proposed: &Policy) -> Comparison {
        let (demand, present) = self.read(&target());
        compare(&demand, &present, proposed, &|| false).unwrap()
    }

    pub(crate) fn read(&self, target: &TargetName) -> (Demand, Present) {
        let now = Stamp::from_micros(self.now);
        let demand = Demand::of(&self.recorder.recording(SHARD, self.term, target, now));
        let mut present = Present::read(&self.state, target, (now, WALL + self.now), ends).unwrap();
        present.read_accounts(&self.state, &demand, 0..demand.callers_to_read());
        (demand, present)
    }

    fn schedule(&mut self, at: Micros, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), event);
    }

    pub(crate) fn run_until(&mut self, end: Micros) -> &mut Fleet {
        while let Some(next) = self.events.first_entry().filter(|it| it.key().0 < end) {
            self.now = next.key().0;
            match next.remove() {
                Event::Ask(call, asks) if self.asks[call] == Some(asks) => self.ask(call, asks + 1),
                Event::Ask(..) => {}
                Event::Cancel(call) => self.cancel(call),
                Event::Apply(operation) => _ = self.apply(operation),
                Event::Tick => {
                    if self.state.holds_slots() {
                        self.apply(Operation::System(SystemOperation::Tick));
                    }
                    self.schedule(self.now + SECOND, Event::Tick);
                }
                Event::Wake => self.wake(),
            }
        }
        self.now = end;
        self
    }

    fn round_trip(&mut self) -> Micros {
        MS / 2 + self.random.below(8 * MS)
    }

    fn wake(&mut self) {
        for ticket in self
            .state
            .near(&target(), Stamp::from_micros(self.now), 512)
        {
            if let Some(call) = self.tickets.remove(&ticket)
                && let Some(asks) = self.asks[call]
            {
                let at = self.now + self.round_trip();
                self.schedule(at, Event::Ask(call, asks));
            }
        }
        self.is_waking = !self.tickets.is_empty();
        if self.is_waking {
            self.schedule(self.now + 5 * MS, Event::Wake);
        }
    }

    fn cancel(&mut self, call: usize) {
        let Some(asks) = self.asks[call].take() else {
            return;
        };
        let ask = self.calls[call].ask.clone();
        self.apply(Operation::Worker(WorkerOperation::Cancel(Box::new(
            AskName {
                target: ask.target,
                tenant: ask.tenant,
                principal: ask.principal,
                admission_id: ask.admission_id,
                attempt: ask.attempt,
                ask: ask.ask + asks - 1,
            },
        ))));
    }

    fn ask(&mut self, number: usize, asks: u32) {
        let call = self.calls[number].clone();
        let deadline = call
            .ask
            .deadline
            .map(|it| (call.at + it).saturating_sub(self.now));
        let ask = Admit {
            ask: call.ask.ask + asks - 1,
            deadline,
            ..call.ask.clone()
        };
        self.asks[number] = None;
        let Outcome::Worker(WorkerOutcome::Admit(outcome)) = self.apply(ask.into()) else {
            return;
        };
        match outcome {
            AdmitOutcome::Deferred(deferred) if !call.dies => {
                self.asks[number] = Some(asks);
                let in_time = deadline.is_none_or(|left| deferred.retry_in < left);
                let pause = if in_time {
                    deferred.retry_in
                } else {
                    deferred.earliest_in
                };
                let late = self.round_trip() * if call.ask.wake { 1 } else { 3 };
                self.schedule(self.now + pause + late, Event::Ask(number, asks));
                self.tickets.extend(
                    deferred
                        .ticket
                        .filter(|_| call.ask.wake)
                        .map(|it| (it, number)),
                );
                if !std::mem::replace(&mut self.is_waking, true) {
                    self.schedule(self.now + 5 * MS, Event::Wake);
                }
            }
            AdmitOutcome::Admitted(admitted) => {
                self.waits.push(self.now + admitted.start_in - call.at);
                if !call.dies {
                    self.send(&call, &admitted);
                }
            }
            AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(_) => {}
        }
    }

    fn send(&mut self, call: &FleetCall, admitted: &Admitted) {
        let (start, grant) = (self.now + admitted.start_in, admitted.grant.unwrap());
        let (principal, sent_late) = (call.ask.principal.clone(), Some(self.round_trip()));
        let beats = call.lasts.checked_div(admitted.extend_every).unwrap_or(0);
        for beat in 1..=beats {
            let extend = Extend {
                target: target(),
                principal: principal.clone(),
                grant,
                sent_late,
            };
            self.schedule(
                start + beat * admitted.extend_every,
                Event::Apply(extend.into()),
            );
        }
        let actual = amounts(&[("requests", 1), ("tokens", call.tokens)]);
        let reading = |limit| Reading {
            dimension: dimension("requests"),
            per: 10 * SECOND,
            per_is: Certainty::Stated,
            window: ProviderWindow::Sliding,
            counts: ProviderCounts::Use,
            limit,
            remaining: None,
            reset: None,
            rounding: 0,
        };
        let response = self.reported.map(|limit| Response {
            reporter: self.random.below(5),
            headers_after: 200 * MS,
            counted: actual.clone(),
            readings: vec![reading(limit)],
            ..Response::default()
        });
        let release = Release {
            target: target(),
            principal,
            grant,
            actual,
            outcome: CallOutcome::Ok,
            sent_late,
            response: response.map(Box::new),
            prepaid: None,
            billing: Default::default(),
        };
        self.schedule(start + call.lasts, Event::Apply(release.into()));
    }
}
