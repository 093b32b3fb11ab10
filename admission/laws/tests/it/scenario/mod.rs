//! Draws a scenario from a seed, and finds smaller ones.
//!
//! A scenario says what everybody means to do. Which operations follow from that depends on the answers of the rules, so it
//! stays meaningful when parts of it are taken away.

mod focus;
mod policies;
mod workers;

pub(crate) use policies::{Edit, draw_cap};
pub(crate) use workers::{DrawnCall, Ending, Route, Worker};

use crate::random::Random;
use crate::units::{MS, SECOND};
use focus::FOCUSES;
use weir_admission::{Micros, Policy, Rules};

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    /// The rules under which the log begins, and those to which an [`Incident::Upgrade`] leads.
    pub(crate) rules: (Rules, Rules),
    pub(crate) policy: Policy,
    pub(crate) workers: Vec<Worker>,
    pub(crate) events: Vec<Event>,
    /// The time after which workers begin no more calls.
    pub(crate) lasts: Micros,
    /// The leader collects operations into one entry for this long.
    pub(crate) batching: Micros,
    /// Decides the provider's true limits.
    pub(crate) provider_seed: u64,
}

/// Something that no worker does. Its `seed` decides the details when its time comes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub(crate) at: Micros,
    pub(crate) incident: Incident,
    pub(crate) seed: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Incident {
    Put(Edit),
    /// The policy before the last change is put again.
    Rollback,
    /// The target is deleted, and put again a moment later.
    Recreate,
    Resume,
    UpdateTenant,
    Adjust,
    WalkTenant,
    ResetLimit,
    TakeLedger,
    /// Another node becomes the leader, and can wake nobody who waits.
    Election,
    /// A branch extends a loan for some seconds.
    Loan,
    ClockJump,
    /// An upstream fails in some way for some seconds.
    Trouble,
    Upgrade,
}

const INCIDENTS: [Incident; 23] = [
    Incident::Put(Edit::Caps),
    Incident::Put(Edit::Caps),
    Incident::Put(Edit::Names),
    Incident::Put(Edit::Periods),
    Incident::Put(Edit::Add),
    Incident::Put(Edit::Remove),
    Incident::Put(Edit::Replace),
    Incident::Put(Edit::Settings),
    Incident::Rollback,
    Incident::Recreate,
    Incident::Resume,
    Incident::UpdateTenant,
    Incident::UpdateTenant,
    Incident::Adjust,
    Incident::Adjust,
    Incident::Adjust,
    Incident::WalkTenant,
    Incident::ResetLimit,
    Incident::TakeLedger,
    Incident::Election,
    Incident::Loan,
    Incident::ClockJump,
    Incident::Trouble,
];

impl Scenario {
    /// A scenario that begins under the `first` rules, and is upgraded on its way if the `last` ones are newer.
    pub(crate) fn draw(seed: u64, (first, last): (Rules, Rules)) -> Scenario {
        let mut random = Random::new(seed);
        let focus = &FOCUSES[(seed % FOCUSES.len() as u64) as usize];
        let mut policy = policies::draw(&mut random, first, focus.suits);
        let mut lasts = random.pick(&[60, 150, 150, 400]) * SECOND;
        let mut workers = workers::draw(&mut random, &policy);
        if focus.is_fast {
            policies::speed_up(&mut policy);
            workers.iter_mut().for_each(Worker::hurry);
            lasts /= 10;
        }
        // Few kinds in each scenario, so that one often meets itself and the same others.
        let mut kinds = Vec::from_iter((0..4).map(|_| random.pick(&INCIDENTS)));
        kinds.extend(policy.provider.as_ref().map(|_| Incident::Trouble));
        let count = random.pick(&[0, 2, 6, 16]);
        let mut incidents = Vec::from_iter((0..count).map(|_| random.pick(&kinds)));
        incidents.extend(focus.incidents.repeat(5));
        incidents.extend((first != last).then_some(Incident::Upgrade));
        let events = incidents.into_iter().map(|incident| Event {
            at: random.within(1..=lasts),
            incident,
            seed: random.seed(),
        });
        Scenario {
            rules: (first, last),
            events: events.collect(),
            policy,
            workers,
            lasts,
            batching: random.pick(&[1, 1, MS, 10 * MS]),
            provider_seed: random.seed(),
        }
    }

    /// The scenarios that lack one part of this one.
    pub(crate) fn smaller(&self) -> Vec<Scenario> {
        let mut all = Vec::new();
        let mut without = |count: usize, remove: &dyn Fn(&mut Scenario, usize)| {
            for nth in 0..count {
                let mut smaller = self.clone();
                remove(&mut smaller, nth);
                all.push(smaller);
            }
        };
        without(self.workers.len(), &|it, nth| _ = it.workers.remove(nth));
        without(self.events.len(), &|it, nth| _ = it.events.remove(nth));
        without(usize::from(self.lasts > SECOND), &|it, _| it.lasts /= 2);
        let (plain, scoped) = (self.policy.limits.len(), self.policy.scoped_limits.len());
        without(plain, &|it, nth| _ = it.policy.limits.remove(nth));
        without(scoped, &|it, nth| _ = it.policy.scoped_limits.remove(nth));
        for (at, worker) in self.workers.iter().enumerate() {
            let calls = worker.calls.len();
            without(calls, &|it, nth| _ = it.workers[at].calls.remove(nth));
            let repeats = usize::from(worker.rounds > 1);
            without(repeats, &|it, _| it.workers[at].rounds /= 2);
        }
        all.retain(|it| it.policy.violations().is_empty());
        all
    }
}
