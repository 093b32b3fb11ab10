//! Replicas agree across a change of the rules, whenever each was restored from a snapshot, and the change keeps all
//! use, places and grants.

use crate::history::{Scope, TARGETS, cases, describe, history, target};
use proptest::prelude::*;
use weir_admission::{CheckpointStep, Operation, Rules, Stamp, State, SystemOperation, TargetView};

const UPGRADE: [Operation; 1] = [Operation::System(SystemOperation::Upgrade(Rules::NEWEST))];

fn restored(state: &State) -> State {
    State::decode(&state.encode()).unwrap()
}

fn views(state: &State) -> Vec<Option<TargetView>> {
    (0..TARGETS)
        .map(|place| state.view(&target(place), state.now()))
        .collect()
}

proptest! {
    #![proptest_config(cases(96))]

    #[test]
    fn without_loans_rules_3_decide_like_rules_2(
        mut history in history(Scope::Everything, 100),
        when in any::<prop::sample::Index>(),
    ) {
        history.fit_rules_2();
        let (entries, _) = history.run();
        let [mut old, mut upgraded, mut new] = [Rules::V2, Rules::V2, Rules::V3].map(State::with_rules);
        for entry in &entries {
            let stamp = Stamp::from_micros(entry.now);
            let mut batch = entry.batch.clone();
            let outcomes = new.apply(entry.index, stamp, &batch);
            prop_assert_eq!(&old.apply(entry.index, stamp, &batch), &outcomes);
            if entry.index == when.get(&entries).index {
                batch.push(Operation::System(SystemOperation::Upgrade(Rules::V3)));
            }
            prop_assert!(upgraded.apply(entry.index, stamp, &batch).starts_with(&outcomes));
        }
    }

    #[test]
    fn an_upgrade_keeps_everything_and_replicas_equal(
        mut history in history(Scope::Everything, 100),
        when in any::<prop::sample::Index>(),
    ) {
        history.fit_rules_1();
        let (entries, _) = history.run();
        let upgrade_at = when.get(&entries).index;
        let [mut running, mut restarting] = [Rules::V1; 2].map(State::with_rules);
        for entry in &entries {
            let stamp = Stamp::from_micros(entry.now);
            let outcomes = running.apply(entry.index, stamp, &entry.batch);
            prop_assert_eq!(restarting.apply(entry.index, stamp, &entry.batch), outcomes, "{}", describe(entry));
            restarting = restored(&restarting);
            if entry.index == upgrade_at {
                let (before, mut unchanged) = (running.encode(), restored(&running));
                running.begin_checkpoint();
                running.apply(0, stamp, &UPGRADE);
                restarting.apply(0, stamp, &UPGRADE);
                unchanged.apply(0, stamp, &[]);
                prop_assert_eq!(views(&running), views(&unchanged));
                let CheckpointStep::Done(checkpoint) = running.continue_checkpoint(usize::MAX) else {
                    panic!("the checkpoint is not done");
                };
                prop_assert!(checkpoint.encode() == before, "a checkpoint keeps its format");
            }
            prop_assert_eq!(running.check(), Ok(()));
            prop_assert_eq!(views(&running), views(&restarting));
            prop_assert!(running.encode() == restarting.encode());
        }
        prop_assert_eq!(running.rules(), Rules::NEWEST);
    }
}
