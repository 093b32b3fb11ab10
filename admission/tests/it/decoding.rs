//! Untrusted bytes are rejected or decode to a valid state, and never cause a panic.

use proptest::prelude::*;
use weir_admission::{
    EnforcedBy, InitialUse, Kind, Limit, Operation, Policy, Principal, Priority, ProviderCounts,
    PutPolicy, Stamp, State, SystemOperation,
};

/// A state with a single policy.
fn state() -> State {
    let limit = Limit {
        name: weir_admission::LimitName::new("requests").unwrap(),
        dimension: weir_admission::DimensionName::new("requests").unwrap(),
        cap: 10,
        per: 60_000_000,
        kind: Kind::Sliding,
        enforced_by: EnforcedBy::Provider,
        burst: None,
        initial_use: InitialUse::Full,
        provider_counts: ProviderCounts::Use,
    };
    let priority = Priority {
        name: weir_admission::PriorityName::new("p1").unwrap(),
        weight: 1,
    };
    let put = PutPolicy {
        target: weir_admission::TargetName::new("api/x").unwrap(),
        principal: Principal::new("anonymous").unwrap(),
        policy: Policy {
            limits: vec![limit],
            priorities: vec![priority],
            ..Policy::default()
        },
        expected_version: None,
    };
    let mut state = State::default();
    let batch = [
        Operation::System(SystemOperation::Seed([7; 16])),
        Operation::from(put),
    ];
    state.apply(1, Stamp::from_micros(5), &batch);
    state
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
