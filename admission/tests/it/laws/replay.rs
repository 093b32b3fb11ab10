//! The same log gives the same bytes, and its division into entries does not affect decisions.

use super::{UNKNOWN_GRANT, sweep};
use crate::history::{Entry, TARGETS, any_history, cases, describe, target};
use proptest::prelude::*;
use std::collections::BTreeMap;
use weir_admission::limits::UNRELEASED_MEMORY_MIN;
use weir_admission::{
    AdminOperation, AdmitOutcome, GrantId, Operation, Outcome, Stamp, State, SystemOperation,
    WorkerOperation, WorkerOutcome,
};

/// Applies operations to a new state, in the same entries or one per entry. Grant ids are translated:
/// operations use those of the first run.
struct Rerun {
    state: State,
    index: u64,
    names: BTreeMap<GrantId, GrantId>,
}

impl Rerun {
    fn of(entries: &[Entry], split: bool) -> (Vec<Outcome>, State) {
        let mut rerun = Rerun {
            state: State::default(),
            index: 0,
            names: BTreeMap::new(),
        };
        let mut outcomes = Vec::new();
        for entry in entries {
            let stamp = Stamp::from_micros(entry.now);
            // Sweeps every target, independently of the number of entries.
            let sweeps: Vec<Operation> = (0..TARGETS).map(|place| sweep(&target(place))).collect();
            rerun.apply(stamp, &sweeps);
            let places = (0..).map(|offset| GrantId {
                index: entry.index,
                offset,
            });
            let batch: Vec<_> = places.zip(entry.batch.iter().cloned()).collect();
            if split {
                for one in batch {
                    outcomes.extend(rerun.named(stamp, &[one]));
                }
            } else {
                outcomes.extend(rerun.named(stamp, &batch));
            }
        }
        (outcomes, rerun.state)
    }

    fn apply(&mut self, stamp: Stamp, batch: &[Operation]) -> Vec<Outcome> {
        self.index += 1;
        self.state.apply(self.index, stamp, batch)
    }

    fn named(&mut self, stamp: Stamp, batch: &[(GrantId, Operation)]) -> Vec<Outcome> {
        let index = self.index + 1;
        for (offset, (place, _)) in (0..).zip(batch) {
            self.names.insert(*place, GrantId { index, offset });
        }
        let renamed = |operation: &Operation| {
            let mut operation = operation.clone();
            match &mut operation {
                Operation::Worker(WorkerOperation::Release(release)) => {
                    release.grant = *self.names.get(&release.grant).unwrap_or(&UNKNOWN_GRANT);
                }
                Operation::Worker(WorkerOperation::Extend(extend)) => {
                    extend.grant = *self.names.get(&extend.grant).unwrap_or(&UNKNOWN_GRANT);
                }
                _ => {}
            }
            operation
        };
        let operations: Vec<Operation> = batch.iter().map(|(_, op)| renamed(op)).collect();
        let mut outcomes = self.apply(stamp, &operations);
        for outcome in &mut outcomes {
            if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = outcome
                && let Some(grant) = admitted.grant
            {
                let named = self.names.iter().find(|(_, now)| **now == grant);
                admitted.grant = named.map(|(place, _)| *place);
            }
        }
        outcomes
    }
}

/// True if a target is given a policy under which grants expire sooner than under an earlier one.
fn shortens_lifetimes(entries: &[Entry]) -> bool {
    let mut lifetimes = BTreeMap::new();
    entries.iter().flat_map(|it| &it.batch).any(|operation| {
        let Operation::Admin(AdminOperation::PutPolicy(put)) = operation else {
            return false;
        };
        let periods = put.policy.limits.iter().map(|limit| limit.per);
        let lifetime = periods.fold(UNRELEASED_MEMORY_MIN, u64::max);
        lifetimes.insert(&put.target, lifetime) > Some(lifetime)
    })
}

proptest! {
    #![proptest_config(cases(160))]

    #[test]
    fn the_same_log_gives_the_same_bytes(history in any_history(100)) {
        let (entries, state) = history.run();
        let mut again = State::default();
        for entry in &entries {
            let stamp = Stamp::from_micros(entry.now);
            let outcomes = again.apply(entry.index, stamp, &entry.batch);
            prop_assert_eq!(&outcomes, &entry.outcomes, "{}", describe(entry));
        }
        prop_assert!(again.encode() == state.encode());
    }

    #[test]
    fn the_division_into_entries_changes_no_answer(
        history in any_history(100),
        seed in any::<prop::sample::Index>(),
    ) {
        let (mut entries, _) = history.run();
        // Expiries are checked in the order of the grants. One of a shorter lifetime waits for those before it, or until
        // the schedule is compacted, which depends on the number of entries.
        if shortens_lifetimes(&entries) {
            let first_expiry = entries[0].now + UNRELEASED_MEMORY_MIN;
            entries.retain(|entry| entry.now < first_expiry);
        }
        // A seed changes all digests, wherever it is in the log.
        entries[0].batch[0] = sweep(&target(0));
        let mut operations: Vec<_> = entries.iter_mut().flat_map(|entry| &mut entry.batch).collect();
        let place = seed.index(operations.len());
        *operations[place] = Operation::System(SystemOperation::Seed([9; 16]));
        let (joined, one) = Rerun::of(&entries, false);
        let (split, other) = Rerun::of(&entries, true);
        prop_assert_eq!(joined, split);
        for place in 0..TARGETS {
            let at = one.now();
            prop_assert_eq!(one.view(&target(place), at), other.view(&target(place), at));
        }
    }
}
