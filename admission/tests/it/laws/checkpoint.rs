//! A checkpoint equals the state at its beginning, whatever is applied until it is done.

use crate::history::{any_history, cases};
use proptest::prelude::*;
use weir_admission::{CheckpointStep, Stamp, State};

proptest! {
    #![proptest_config(cases(160))]

    /// Each entry may begin a checkpoint, and copies a few records of the current one.
    #[test]
    fn a_checkpoint_equals_the_state_at_its_beginning(
        history in any_history(100),
        plan in prop::collection::vec((0..8u8, 1..12usize), 1..20),
    ) {
        let (entries, _) = history.run();
        let mut state = State::default();
        let mut begun = None;
        for (entry, (roll, records)) in entries.iter().zip(plan.iter().cycle()) {
            match roll {
                0 if begun.is_none() => {
                    state.begin_checkpoint();
                    begun = Some(state.encode());
                }
                1 => {
                    state.abandon_checkpoint();
                    begun = None;
                }
                _ => {}
            }
            state.apply(entry.index, Stamp::from_micros(entry.now), &entry.batch);
            match state.continue_checkpoint(*records) {
                CheckpointStep::UnderWay => prop_assert!(begun.is_some()),
                CheckpointStep::Done(checkpoint) => {
                    prop_assert!(Some(checkpoint.encode()) == begun.take());
                }
                CheckpointStep::NotBegun => prop_assert!(begun.is_none()),
            }
        }
        if let Some(begun) = begun {
            let mut step = state.continue_checkpoint(1);
            while matches!(step, CheckpointStep::UnderWay) {
                step = state.continue_checkpoint(1);
            }
            let CheckpointStep::Done(checkpoint) = step else {
                panic!("{step:?}");
            };
            prop_assert!(checkpoint.encode() == begun);
        }
    }
}
