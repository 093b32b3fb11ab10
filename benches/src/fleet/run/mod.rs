//! The events of a run: callers ask, the leader decides, and calls are sent and released.
//!
//! A caller can have both a timer and a wake under way. Each names the ask after which it was set, and counts only if
//! that is still the caller's last. `messages` builds the operations.

mod messages;

use super::events::Events;
use super::figures::{Arrival, Record};
use super::names::target;
use super::random::Random;
use super::referee::{Tally, Work};
use super::{Answers, Back, Figures, Group, Load, MS, Output, SECOND, TracedCall};
use std::collections::{BTreeMap, VecDeque};
use weir_admission::{
    AdmitOutcome, Admitted, Calendar, CallOutcome, Deferred, GrantId, Micros, Operation, Outcome,
    Rules, Stamp, State, WorkerOutcome,
};

/// A leader looks this often for callers to wake.
const WAKE_INTERVAL: Micros = 5 * MS;

#[derive(Default)]
struct Caller {
    group: usize,
    tenant: usize,
    /// The id of its call.
    call: u64,
    ask: u32,
    /// When it first asked for this call; `None` between calls.
    since: Option<Micros>,
    /// When it last asked.
    asked: Micros,
    /// When it has the answer to that.
    answered: Micros,
    /// The reply window that it wants.
    window: Micros,
    /// Grants in a row that came too late.
    late: u32,
    /// True in the step of a workflow that only waits for the turn.
    only_queues: bool,
    /// Its ticket, while it waits for a wake.
    ticket: Option<u64>,
    /// The only call that it makes, if it comes from a trace.
    traced: Option<TracedCall>,
}

/// A call on its way to the provider.
struct Sent {
    caller: usize,
    grant: GrantId,
    at: Micros,
    late: Micros,
    /// See [`Admitted::confirm_after`].
    confirm_after: Micros,
    waited: Micros,
    work: Work,
}

/// An ask that has to be a caller's last for its timer or wake to count.
#[derive(Clone, Copy, PartialEq, Eq)]
struct After {
    caller: usize,
    call: u64,
    ask: u32,
}

enum Event {
    /// A caller has a new call.
    Begin(usize),
    /// It asks again.
    Return(After),
    /// Its ask reaches the leader.
    Decide(usize),
    /// Any other message does.
    Apply(Operation),
    /// A call reaches a provider that may refuse it.
    Arrive(Sent),
    Wake,
}

struct Run<'a> {
    load: &'a Load,
    state: State,
    random: Random,
    now: Micros,
    /// Its serial numbers also name calls and log entries.
    events: Events<Event>,
    callers: Vec<Caller>,
    /// The last round trips of each group.
    round_trips: Vec<VecDeque<Micros>>,
    /// Who waits for a wake, by ticket.
    to_wake: BTreeMap<u64, After>,
    /// What the provider has counted.
    tally: Option<Tally>,
    record: Record,
}

impl Load {
    /// Runs the load.
    ///
    /// # Panics
    /// If an ask is refused, one that is not from a trace is rejected, or the rules break an invariant.
    pub fn run(&self, rules: Rules, seed: u64) -> Figures {
        let mut run = Run {
            load: self,
            state: State::with_rules(rules),
            random: Random(seed),
            now: 0,
            events: Events::until(self.judged.end),
            callers: Vec::new(),
            round_trips: vec![VecDeque::new(); self.groups.len()],
            to_wake: BTreeMap::new(),
            tally: self
                .referee
                .map(|referee| Tally::new(referee, self.caps[0])),
            record: Record::default(),
        };
        for (at, units) in [(0, self.caps[0].units)].into_iter().chain(self.change) {
            run.events
                .schedule(at, Event::Apply(messages::put(self, units)));
        }
        if !self.scoped.is_empty() {
            // Fixed windows begin with the run.
            run.events
                .schedule(0, Event::Apply(Calendar::default().into()));
        }
        run.events.schedule(0, Event::Wake);
        for (group, of) in self.groups.iter().enumerate() {
            for (number, tenant) in (0..of.callers).zip((0..of.tenants.len()).cycle()) {
                let traced = match of.answers.as_ref().map(|it| &it.output) {
                    Some(Output::Traced(calls)) => Some(calls[number]),
                    Some(Output::Skewed { .. }) | None => None,
                };
                let begin = traced.map_or_else(|| run.random.draw(&of.begin), |call| call.at);
                run.events.schedule(begin, Event::Begin(run.callers.len()));
                run.callers.push(Caller {
                    group,
                    tenant,
                    traced,
                    ..Caller::default()
                });
            }
        }
        while let Some((now, event)) = run.events.pop() {
            run.now = now;
            run.handle(event);
        }
        assert_eq!(run.state.check(), Ok(()));
        let waiting = run
            .callers
            .iter()
            .filter_map(|it| Some((it.group, it.since?)));
        run.record.unserved = waiting.collect();
        run.record.judge(self)
    }
}

impl<'a> Run<'a> {
    fn handle(&mut self, event: Event) {
        match event {
            Event::Begin(number) => {
                let caller = &mut self.callers[number];
                (caller.call, caller.ask, caller.since) = (self.events.serial(), 0, Some(self.now));
                self.ask(number);
            }
            Event::Return(after) if after == self.last_ask(after.caller) => self.ask(after.caller),
            Event::Return(_) => {}
            Event::Decide(number) => self.decide(number),
            Event::Apply(operation) => drop(self.apply(operation)),
            Event::Arrive(sent) => self.arrive(self.now, sent),
            Event::Wake => self.wake(),
        }
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        let stamp = Stamp::from_micros(self.now);
        self.state
            .apply(self.events.serial(), stamp, &[operation])
            .remove(0)
    }

    fn group(&self, caller: usize) -> &'a Group {
        &self.load.groups[self.callers[caller].group]
    }

    fn last_ask(&self, caller: usize) -> After {
        let Caller { call, ask, .. } = self.callers[caller];
        After { caller, call, ask }
    }

    /// The time of a message between a caller and the leader.
    fn one_way(&mut self, caller: usize) -> Micros {
        let group = self.group(caller);
        self.random.skewed(group.round_trip, group.tail) / 2
    }

    /// The first moment from `time` on at which a caller's process runs. Twenty processes stall in turn.
    fn running(&self, caller: usize, time: Micros) -> Micros {
        let phase = (time + caller as u64 * 100 * MS) % (2 * SECOND);
        time + self.group(caller).stall.saturating_sub(phase)
    }

    fn ask(&mut self, number: usize) {
        let (group, asked) = (self.group(number), self.running(number, self.now));
        if asked >= group.end {
            return;
        }
        let caller = &mut self.callers[number];
        if caller.late == 0 {
            caller.window = measured_window(&self.round_trips[caller.group]);
            caller.only_queues = group.back == Back::WokenInEngine && !caller.only_queues;
        }
        (caller.ask, caller.asked) = (caller.ask + 1, asked);
        let arrives = asked + self.one_way(number);
        self.events.schedule(arrives, Event::Decide(number));
    }

    fn decide(&mut self, number: usize) {
        let outcome = self.apply(messages::ask(self.load, &self.callers[number]));
        self.record.asks += u64::from(self.load.judged.contains(&self.now));
        let arrives = self.now + self.one_way(number);
        let answered = self.running(number, arrives);
        let caller = &mut self.callers[number];
        caller.answered = answered;
        if let Some(ticket) = caller.ticket.take() {
            self.to_wake.remove(&ticket);
        }
        self.round_trips[caller.group].push_front(answered - caller.asked);
        self.round_trips[caller.group].truncate(100);
        if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) = &outcome {
            return self.sleep(number, deferred);
        }
        if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(_))) = &outcome
            && caller.traced.is_some()
        {
            caller.since = None;
            self.record.rejected += 1;
            return;
        }
        let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = &outcome
        else {
            unreachable!("an ask was answered {outcome:?}");
        };
        if caller.only_queues {
            self.come_back(number, answered)
        } else {
            self.send(number, admitted)
        }
    }

    /// Lets a caller ask again at `time`, or as soon after that as its engine does.
    fn come_back(&mut self, number: usize, time: Micros) {
        let group = self.group(number);
        let late = match group.back {
            Back::Woken | Back::Polling(_) => 0,
            Back::WokenInEngine | Back::Timer { .. } => self.random.draw(&group.late),
        };
        let after = self.last_ask(number);
        self.events.schedule(time + late, Event::Return(after));
    }

    fn sleep(&mut self, number: usize, deferred: &Deferred) {
        let (group, last_ask) = (self.group(number), self.last_ask(number));
        let caller = &mut self.callers[number];
        caller.late = 0;
        if self.random.draw(&(0..=99)) < group.lost_percent {
            return self
                .events
                .schedule(self.now + 5 * SECOND, Event::Begin(number));
        }
        let sleep = match group.back {
            Back::WokenInEngine if !caller.only_queues => 0,
            Back::Woken | Back::WokenInEngine => {
                caller.ticket = deferred.ticket;
                self.to_wake
                    .extend(deferred.ticket.map(|ticket| (ticket, last_ask)));
                deferred.retry_in
            }
            Back::Timer { at_least } => deferred.retry_in.max(at_least),
            Back::Polling(interval) => interval,
        };
        self.come_back(number, self.callers[number].answered + sleep);
    }

    fn wake(&mut self) {
        if self.to_wake.is_empty() {
            // A trace may have pauses of days, and nobody needs a wake before the next event.
            if let Some(next) = self.events.next_at() {
                let next = next.max(self.now + 1).next_multiple_of(WAKE_INTERVAL);
                self.events.schedule(next, Event::Wake);
            }
            return;
        }
        self.events.schedule(self.now + WAKE_INTERVAL, Event::Wake);
        for ticket in self
            .state
            .near(&target(), Stamp::from_micros(self.now), 512)
        {
            if let Some(after) = self.to_wake.remove(&ticket)
                && after == self.last_ask(after.caller)
            {
                let woken = self.now + self.one_way(after.caller);
                self.come_back(after.caller, woken.max(self.callers[after.caller].answered));
            }
        }
    }

    /// Follows the client rule: the call is sent only if it is no later than the reply window allows.
    fn send(&mut self, number: usize, admitted: &Admitted) {
        let Caller {
            asked, answered, ..
        } = self.callers[number];
        let sent = self.running(number, answered + admitted.start_in);
        let late = sent - asked - admitted.start_in;
        let Some(grant) = admitted.grant.filter(|_| late <= admitted.reply_window) else {
            return self.ask_for_longer(number, sent, late);
        };
        let (input, output) = self.tokens(number);
        let arrives = sent + self.random.draw(&(MS..=10 * MS));
        let group = self.group(number);
        let per_token = group.answers.as_ref().map_or(0, |it| it.per_token);
        let service = self.random.draw(&group.service) + output * per_token;
        let caller = &mut self.callers[number];
        caller.late = 0;
        let sent = Sent {
            caller: number,
            grant,
            at: sent,
            late,
            confirm_after: admitted.confirm_after,
            waited: sent - caller.since.take().unwrap_or(sent),
            work: Work {
                input,
                output,
                service,
            },
        };
        match self.tally {
            // Its answer depends on the calls that arrive before.
            Some(_) => self.events.schedule(arrives, Event::Arrive(sent)),
            None => self.arrive(arrives, sent),
        }
    }

    /// The input and the output of a caller's next call.
    fn tokens(&mut self, number: usize) -> (u64, u64) {
        let group = self.group(number);
        let (least, most) = (*group.bounds.start(), *group.bounds.end());
        if let Some(call) = self.callers[number].traced {
            return (least + call.input, call.output);
        }
        match group.answers {
            Some(Answers {
                output: Output::Skewed { median, tail },
                ..
            }) => (least, self.random.skewed(median, tail).min(most - least)),
            _ => (self.random.draw(&group.tokens), 0),
        }
    }

    /// The provider serves a call. One that it refuses is released with no use, and is not repeated.
    fn arrive(&mut self, at: Micros, sent: Sent) {
        let Sent {
            caller: number,
            grant,
            ..
        } = sent;
        let (group, caller) = (self.group(number), &self.callers[number]);
        let refused = self
            .tally
            .as_mut()
            .is_some_and(|it| !it.accepts(at, sent.work));
        let work = if refused { Work::default() } else { sent.work };
        let (tokens, done) = (work.input + work.output, at + work.service);
        self.record.arrivals.push(Arrival {
            service: work.service,
            at,
            group: caller.group,
            tenant: caller.tenant,
            tokens,
            sent: sent.at,
            waited: sent.waited,
            refused,
        });
        let (way, sent_late) = (
            self.one_way(number),
            group.name_windows.then_some(sent.late),
        );
        if (1..done - sent.at).contains(&sent.confirm_after) {
            let confirmed = self.now.max(sent.at + sent.confirm_after + way);
            let extend = messages::extend(grant, sent_late);
            self.events.schedule(confirmed, Event::Apply(extend));
        }
        if group.unreleased_percent == 0 || self.random.draw(&(0..=99)) >= group.unreleased_percent
        {
            let outcome = match self.load.referee.and_then(|it| it.retry_after) {
                Some(retry_after) if refused => CallOutcome::Throttled { retry_after },
                Some(_) | None => CallOutcome::Ok,
            };
            let release = messages::release(self.load, grant, tokens, outcome, sent_late);
            self.events.schedule(done + way, Event::Apply(release));
        }
        if self.callers[number].traced.is_none() {
            let pause = self.random.draw(&group.pause);
            self.events.schedule(done + pause, Event::Begin(number));
        }
    }

    /// Asks again after a grant that was this `late`; after every third with a pause.
    fn ask_for_longer(&mut self, number: usize, time: Micros, late: Micros) {
        self.record.late += u64::from(self.load.judged.contains(&self.now));
        let caller = &mut self.callers[number];
        caller.late += 1;
        caller.window = caller.window.max(late).saturating_mul(2);
        let pause = if caller.late.is_multiple_of(3) {
            self.random.draw(&(100 * MS..=400 * MS))
        } else {
            0
        };
        self.events
            .schedule(time + pause, Event::Return(self.last_ask(number)));
    }
}

/// The reply window that a client names: half more than nearly the longest of its last round trips.
fn measured_window(round_trips: &VecDeque<Micros>) -> Micros {
    if round_trips.is_empty() {
        return 50 * MS;
    }
    let mut sorted = Vec::from(round_trips.clone());
    let outliers = (round_trips.len() / 8).min(2);
    let (_, trip, _) = sorted.select_nth_unstable(round_trips.len() - 1 - outliers);
    (*trip * 3 / 2).max(2 * MS)
}
