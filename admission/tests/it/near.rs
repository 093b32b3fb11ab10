//! A caller whose ticket is reported as near is admitted when it asks; any other waiting caller is deferred.

use crate::make::{amounts, limit, policy, principal, priority, put, target, tenant};
use proptest::prelude::*;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, Kind, Limit, Operation, Outcome, Policy, Stamp, State,
    WorkerOutcome,
};

const TARGET: &str = "api/x";
const PRIORITIES: [&str; 3] = ["p1", "p2", "p3"];
const CALLERS: usize = 24;
/// Room for all tickets. There are more callers than a search may skip.
const MOST: usize = CALLERS;

/// The bucket is as deep as its cap, so only the sliding limit's burst matters.
fn two_limits(requests: u64, tokens: u64, burst: Option<u64>) -> Policy {
    let per = 10_000_000;
    let requests = Limit {
        burst,
        ..limit("requests", requests, per)
    };
    let tokens = Limit {
        kind: Kind::Bucket,
        ..limit("tokens", tokens, per)
    };
    let weights = PRIORITIES.into_iter().zip([5, 3, 2]);
    policy(vec![requests, tokens], &weights.collect::<Vec<_>>())
}

/// A caller that makes one call after another.
#[derive(Clone, Copy, Default)]
struct Caller {
    call: u64,
    ask: u32,
    tokens: u64,
    /// Its ticket, and the latest time at which it is due back.
    waits: Option<(u64, u64)>,
}

struct World {
    state: State,
    index: u64,
    now: u64,
    callers: [Caller; CALLERS],
}

impl World {
    fn apply(&mut self, batch: &[Operation]) -> Vec<Outcome> {
        self.index += 1;
        self.state
            .apply(self.index, Stamp::from_micros(self.now), batch)
    }

    fn ask(&mut self, number: usize, tokens: u64) -> Result<(), TestCaseError> {
        self.apply(&[]);
        let near = self
            .state
            .near(&target(TARGET), Stamp::from_micros(self.now), MOST);
        let caller = &mut self.callers[number];
        if caller.waits.is_none() {
            (caller.call, caller.ask, caller.tokens) = (caller.call + 1, 0, tokens);
        }
        caller.ask += 1;
        let caller = *caller;
        let outcome = self.apply(&[ask(number, caller)]).remove(0);
        let waited = caller.waits.filter(|(_, due)| self.now <= *due);
        let woken = waited.is_some_and(|(ticket, _)| near.contains(&ticket));
        match outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_))) => {
                prop_assert!(woken || waited.is_none(), "{number} was not among {near:?}");
                self.callers[number].waits = None;
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
                prop_assert!(!woken, "{number} was woken in vain: {deferred:?}");
                let due = self.now + deferred.retry_in;
                self.callers[number].waits = deferred.ticket.map(|ticket| (ticket, due));
            }
            other => prop_assert!(false, "{other:?}"),
        }
        Ok(())
    }
}

fn ask(number: usize, caller: Caller) -> Operation {
    Operation::from(Admit {
        target: target(TARGET),
        tenant: tenant(&format!("tenant-{}", number % 7)),
        principal: principal(),
        priority: priority(PRIORITIES[number % 3]),
        admission_id: format!("{number}-{}", caller.call).into_bytes().into(),
        attempt: 1,
        ask: caller.ask,
        cost: match caller.tokens {
            0 => amounts(&[("requests", 1)]),
            tokens => amounts(&[("tokens", tokens)]),
        },
        cost_max: Amounts::default(),
        labels_digest: 0,
        labels: weir_admission::Labels::NONE,
        deadline: None,
        dry_run: false,
        wake: true,
        answer_within: 0,
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

proptest! {
    #[test]
    fn exactly_the_near_tickets_are_admitted(
        (requests, tokens) in (5..200u64, 50..5_000u64),
        burst in prop_oneof![Just(None), Just(Some(0)), Just(Some(1_000_000))],
        steps in prop::collection::vec((0..CALLERS, 0..=50u64, 0..150_000u64), 1..300),
    ) {
        let mut world = World {
            state: State::default(),
            index: 0,
            now: 0,
            callers: [Caller::default(); CALLERS],
        };
        world.apply(&[put(TARGET, two_limits(requests, tokens, burst))]);
        for (number, tokens, step) in steps {
            world.now += step;
            world.ask(number, tokens)?;
        }
    }
}
