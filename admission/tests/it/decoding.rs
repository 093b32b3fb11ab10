//! Untrusted bytes are rejected or decode to a valid state, and never cause a panic.

use crate::history::{Scope, cases, history};
use crate::make::{limit, policy, put};
use proptest::prelude::*;
use weir_admission::{Kind, Limit, Operation, Stamp, State, SystemOperation};

/// A state with a single limit.
fn state_of(kind: Kind) -> State {
    let limit = Limit {
        kind,
        ..limit("requests", 10, 60_000_000)
    };
    let mut state = State::default();
    let batch = [
        Operation::System(SystemOperation::Seed([7; 16])),
        put("api/x", policy(vec![limit], &[("p1", 1)])),
    ];
    state.apply(1, Stamp::from_micros(5), &batch);
    state
}

fn state() -> State {
    state_of(Kind::Sliding)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        prop_assert!(State::decode(&bytes).is_err());
    }

    #[test]
    fn a_corrupt_state_is_rejected_or_valid(
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut bytes = state().encode();
        let at = at.index(bytes.len());
        prop_assert!(State::decode(&bytes[..at]).is_err());
        bytes[at] = byte;
        if let Ok(other) = State::decode(&bytes) {
            prop_assert_eq!(other.check(), Ok(()));
            prop_assert_eq!(other.encode(), bytes);
        }
    }
}

proptest! {
    #![proptest_config(cases(48))]

    #[test]
    fn a_corrupt_state_with_accounts_is_rejected_or_goes_on(
        history in history(Scope::Accounts, 30),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 24),
    ) {
        let (entries, _) = history.run();
        let (earlier, later) = entries.split_at(entries.len().div_ceil(2));
        let mut state = State::default();
        for entry in earlier {
            state.apply(entry.index, Stamp::from_micros(entry.now), &entry.batch);
        }
        let bytes = state.encode();
        for (at, byte) in changes {
            let mut bytes = bytes.clone();
            *at.get_mut(&mut bytes) = byte;
            if let Ok(mut other) = State::decode(&bytes) {
                prop_assert!(other.encode() == bytes);
                for entry in later {
                    other.apply(entry.index, Stamp::from_micros(entry.now), &entry.batch);
                }
            }
        }
    }
}

#[test]
fn an_encoded_state_decodes() {
    let state = state();
    let again = State::decode(&state.encode()).unwrap();
    assert_eq!(again.encode(), state.encode());
    assert_eq!(again.digest(), state.digest());
    assert!(again.is_seeded());
}

/// It would encode to different bytes.
#[test]
fn a_window_without_a_period_is_rejected() {
    let mut bytes = state().encode();
    // The period with its margin: 100 ms reply window, 100 ms spread, 12 ms drift.
    let period = 60_212_000_u64.to_le_bytes();
    let at = bytes.windows(8).position(|word| word == period).unwrap();
    bytes[at..at + 8].fill(0);
    assert!(State::decode(&bytes).is_err());
}

/// A sliding limit without a log would keep no cap.
#[test]
fn a_meter_with_the_record_of_another_kind_is_rejected() {
    let [sliding, bucket] = [Kind::Sliding, Kind::Bucket].map(|kind| state_of(kind).encode());
    // The kind follows the cap and the period, once in the policy and once in its meter.
    let before = [10_u64, 60_000_000].map(u64::to_le_bytes).concat();
    for mut bytes in [sliding, bucket] {
        let kinds: Vec<usize> = (before.len()..bytes.len())
            .filter(|at| bytes[..*at].ends_with(&before))
            .collect();
        assert_eq!(kinds.len(), 2);
        kinds.iter().for_each(|at| bytes[*at] ^= 1);
        let error = State::decode(&bytes).unwrap_err();
        assert_eq!(error.expected, "the use of this kind of limit");
    }
}
