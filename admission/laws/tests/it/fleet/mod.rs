//! Plays a scenario against the rules, in simulated time.
//!
//! Everything that is going to happen is a [`Task`] in one agenda. The tasks of one moment send operations, which become one log
//! entry, and its answers lead to further tasks. `workers.rs` asks and waits, `ends.rs` sends calls to the [`Provider`] and
//! tells how they ended, `leader.rs` does what a node does by itself, and `operator.rs` brings about the scenario's events.

mod ends;
mod leader;
mod operator;
mod provider;
mod workers;

pub(crate) use leader::{WallClock, window_end};
pub(crate) use operator::put;

use crate::log::{Entry, Log};
use crate::random::Random;
use crate::scenario::{Event, Scenario};
use crate::units::{DAY, MINUTE, SECOND};
use leader::Leader;
use provider::Provider;
use std::collections::BTreeMap;
use weir_admission::{
    AdjustTenant, AdminOperation, AdminOutcome, Micros, Operation, Outcome, Policy, PolicyOutcome,
    Stamp, State, SystemOperation, WorkerOperation,
};
use workers::Progress;

/// The distance between the indexes of two entries.
const INDEX_STEP: u64 = 8;
/// How long callers go on waiting after the last call has begun. Some wait for credit that never comes.
const PATIENCE: Micros = 5 * MINUTE;

enum Task {
    /// A worker begins its next call.
    Begin(usize),
    /// A worker asks again.
    Ask(usize),
    /// An operation whose answer nobody needs.
    Send(Operation),
    Happen(Event),
    /// The leader looks for callers to wake.
    Wake,
    /// The leader looks whether it has to propose something.
    Chores,
}

/// A position in the agenda: a time, and a number that keeps the tasks of one time in order.
type Slot = (Micros, u64);

struct Fleet<'a> {
    scenario: &'a Scenario,
    state: State,
    now: Micros,
    agenda: BTreeMap<Slot, Task>,
    tasks_planned: u64,
    /// The operations for the next entry, each with the worker that waits for its answer.
    batch: Vec<(Operation, Option<usize>)>,
    entries: Vec<Entry>,
    /// Every policy that has been in force, the newest last.
    policies: Vec<Policy>,
    last_adjustment: Option<AdjustTenant>,
    workers: Vec<Progress>,
    leader: Leader,
    provider: Provider,
}

/// Plays a scenario to its end, and then lets so much time pass that every booking is final.
pub(crate) fn play(scenario: &Scenario) -> Log {
    let mut fleet = Fleet {
        scenario,
        state: State::with_rules(scenario.rules.0),
        now: 0,
        agenda: BTreeMap::new(),
        tasks_planned: 0,
        batch: Vec::new(),
        entries: Vec::new(),
        policies: Vec::new(),
        last_adjustment: None,
        workers: Vec::from_iter(scenario.workers.iter().map(|_| Progress::default())),
        leader: Leader::default(),
        provider: Provider::new(&mut Random::new(scenario.provider_seed), &scenario.policy),
    };
    fleet.send(Operation::System(SystemOperation::Seed([7; 16])));
    fleet.send(operator::put(scenario.policy.clone()));
    fleet.commit();
    for (nth, worker) in scenario.workers.iter().enumerate() {
        fleet.plan(worker.starts_at, Task::Begin(nth));
    }
    for event in &scenario.events {
        fleet.plan(event.at, Task::Happen(*event));
    }
    while let Some(((now, _), task)) = fleet.agenda.pop_first() {
        fleet.now = now;
        fleet.perform(task);
        let next = fleet.agenda.first_key_value();
        if next.is_none_or(|((at, _), _)| *at > now) {
            fleet.commit();
        }
    }
    for pause in [11 * MINUTE, 3 * DAY] {
        fleet.now += pause;
        fleet.return_from_downtime();
    }
    Log {
        rules: scenario.rules.0,
        entries: fleet.entries,
    }
}

impl Fleet<'_> {
    fn perform(&mut self, task: Task) {
        match task {
            Task::Begin(worker) => self.begin(worker),
            Task::Ask(worker) => self.ask(worker),
            Task::Send(operation) => self.send(operation),
            Task::Happen(event) => self.bring_about(event),
            Task::Wake => self.wake_callers(),
            Task::Chores => {
                self.do_chores();
                if !self.agenda.is_empty() {
                    self.plan(SECOND, Task::Chores);
                }
            }
        }
    }

    /// Plans a task for the first entry `after` this time.
    fn plan(&mut self, after: Micros, task: Task) -> Slot {
        let at = (self.now + after.max(1)).next_multiple_of(self.scenario.batching);
        self.tasks_planned += 1;
        self.agenda.insert((at, self.tasks_planned), task);
        (at, self.tasks_planned)
    }

    fn send(&mut self, operation: impl Into<Operation>) {
        self.send_for(operation.into(), None);
    }

    /// Adds an operation to the next entry, as far as the rules in force know it.
    fn send_for(&mut self, mut operation: Operation, worker: Option<usize>) {
        if let Operation::Worker(WorkerOperation::Report(report)) = &mut operation {
            self.price(report);
        }
        let is_upgrade = matches!(operation, Operation::System(SystemOperation::Upgrade(_)));
        if is_upgrade || operation.restrict_to(self.state.rules()).is_ok() {
            self.batch.push((operation, worker));
        }
    }

    fn policy(&self) -> &Policy {
        self.policies.last().expect("the first entry puts a policy")
    }

    fn stamp(&self) -> Stamp {
        Stamp::from_micros(self.now)
    }

    /// Applies the next entry, and hands out its answers.
    fn commit(&mut self) {
        let (batch, waiting): (Vec<_>, Vec<_>) = self.batch.drain(..).unzip();
        if batch.is_empty() {
            return;
        }
        let index = INDEX_STEP * (self.entries.len() as u64 + 1);
        let outcomes = self.state.apply(index, self.stamp(), &batch);
        for ((operation, outcome), worker) in batch.iter().zip(&outcomes).zip(waiting) {
            if let Operation::Admin(AdminOperation::PutPolicy(put)) = operation
                && let Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put { .. })) = outcome
            {
                self.policies.push(put.policy.clone());
                self.note_new_policy();
            }
            if let Some(worker) = worker {
                self.hear(worker, outcome);
            }
        }
        let bookings = self.state.bookings().iter();
        self.entries.push(Entry {
            index,
            now: self.now,
            bookings: bookings.map(|(_, booking)| booking.clone()).collect(),
            batch,
            outcomes,
        });
        // The leader follows a new policy with a calendar at once.
        self.commit();
    }
}
