//! The places that calls are told under strict priorities are the order in which they are served one by one.

use crate::history::cases;
use crate::make::{self, amounts, priority, target};
use proptest::prelude::*;
use weir_admission::{
    Admit, AdmitOutcome, EnforcedBy, Headroom, Limit, Outcome, Policy, Priority, Stamp, State,
    WorkerOutcome,
};

const SECOND: u64 = 1_000_000;
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Ten calls a second, and callers that are woken for their turns.
#[derive(Default)]
struct Queue {
    state: State,
    index: u64,
    now: u64,
    /// With the rank and the number of its ticket.
    waiting: Vec<(Admit, usize, u64)>,
}

impl Queue {
    fn new(strict: &[Option<u32>], weights: &[u32]) -> Queue {
        let limit = Limit {
            enforced_by: EnforcedBy::Us,
            burst: Some(0),
            ..make::limit("requests", 3_000, 300 * SECOND)
        };
        let kinds = strict.iter().map(|it| (true, *it, 1));
        let kinds = kinds.chain(weights.iter().map(|it| (false, None, *it)));
        let priorities = kinds
            .zip(NAMES)
            .map(|((strict, starvation_limit, weight), name)| Priority {
                strict,
                starvation_limit,
                ..Priority::new(priority(name), weight)
            });
        let policy = Policy {
            headroom: Headroom::Off,
            ..Policy::new(vec![limit], priorities.collect())
        };
        let mut queue = Queue::default();
        queue
            .state
            .apply(0, Stamp::from_micros(0), &[make::put("api/x", policy)]);
        queue
    }

    fn ask(&mut self, admit: &Admit) -> AdmitOutcome {
        self.index += 1;
        let stamp = Stamp::from_micros(self.now);
        match self
            .state
            .apply(self.index, stamp, &[admit.clone().into()])
            .pop()
        {
            Some(Outcome::Worker(WorkerOutcome::Admit(outcome))) => outcome,
            other => panic!("an ask was answered {other:?}"),
        }
    }

    fn add(&mut self, rank: usize) {
        let admit = Admit {
            priority: priority(NAMES[rank]),
            cost: amounts(&[("requests", 1)]),
            wake: true,
            ..crate::branch::ask(self.index, 1)
        };
        if let AdmitOutcome::Deferred(deferred) = self.ask(&admit) {
            self.waiting.push((admit, rank, deferred.ticket.unwrap()));
        }
    }

    /// Lets all callers ask again, and returns their tickets by the places that they are told.
    fn told(&mut self) -> Vec<(u64, u64)> {
        let mut waiting = std::mem::take(&mut self.waiting);
        let mut told = Vec::new();
        for (admit, _, ticket) in &mut waiting {
            admit.ask += 1;
            let AdmitOutcome::Deferred(deferred) = self.ask(admit) else {
                panic!("it is nobody's turn");
            };
            told.push((deferred.place, *ticket));
        }
        self.waiting = waiting;
        told.sort_unstable();
        told
    }

    /// Wakes and serves the next caller, and returns its rank and ticket.
    fn serve(&mut self) -> (usize, u64) {
        self.now += SECOND / 10;
        let near = self
            .state
            .near(&target("api/x"), Stamp::from_micros(self.now), 9);
        assert_eq!(near.len(), 1);
        let woken = self.waiting.iter().position(|it| it.2 == near[0]);
        let (mut admit, rank, ticket) = self.waiting.remove(woken.unwrap());
        admit.ask += 1;
        assert!(matches!(self.ask(&admit), AdmitOutcome::Admitted(_)));
        (rank, ticket)
    }
}

proptest! {
    #![proptest_config(cases(96))]

    #[test]
    fn calls_are_served_at_the_places_that_they_are_told(
        strict in prop::collection::vec(prop::option::weighted(0.8, 1..5u32), 1..4),
        // Steps of the tags that are not rounded, so that their ties are the same in every order of adding.
        weights in prop::collection::vec(prop::sample::select(vec![1, 2, 4]), 0..3),
        ranks in prop::collection::vec(any::<prop::sample::Index>(), 2..65),
        served_first in 0..6usize,
    ) {
        let mut queue = Queue::new(&strict, &weights);
        ranks.iter().for_each(|rank| queue.add(rank.index(strict.len() + weights.len())));
        queue.told();
        for _ in 0..served_first.min(queue.waiting.len()) {
            queue.serve();
        }
        let mut runs = vec![0; strict.len()];
        for (place, told) in (0..).zip(queue.told()) {
            let (rank, ticket) = queue.serve();
            prop_assert_eq!((place, ticket), told);
            runs.iter_mut().take(rank).for_each(|run| *run = 0);
            for (higher, limit) in strict.iter().enumerate().take(rank) {
                prop_assert!(limit.is_some() || queue.waiting.iter().all(|it| it.1 != higher));
            }
            if let Some(Some(limit)) = strict.get(rank) && queue.waiting.iter().any(|it| it.1 > rank) {
                runs[rank] += 1;
                prop_assert!(runs[rank] <= *limit);
            }
        }
    }
}
