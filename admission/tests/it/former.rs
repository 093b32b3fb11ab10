//! The history of policies is bounded by size, not only by number.

use crate::make;
use weir_admission::limits::{FORMER_TENANT_WEIGHTS_MAX, TENANT_WEIGHTS_MAX};
use weir_admission::{Policy, Stamp, State};

fn put(state: &mut State, index: u64, tenants: usize) {
    let weights = (0..tenants).map(|tenant| (make::tenant(&tenant.to_string()), 1));
    let policy = Policy {
        tenant_weights: weights.collect(),
        ..make::policy(
            vec![make::limit("requests", index, 60_000_000)],
            &[("p1", 1)],
        )
    };
    state.apply(
        index,
        Stamp::from_micros(index),
        &[make::put("api/x", policy)],
    );
    state.check().unwrap();
}

fn remembered(state: &State) -> Vec<u64> {
    let versions = state.versions(&make::target("api/x"), state.now()).unwrap();
    versions.iter().map(|version| version.version).collect()
}

#[test]
fn fewer_large_policies_are_kept() {
    let mut state = State::default();
    for index in 1..=4 {
        put(&mut state, index, TENANT_WEIGHTS_MAX);
    }
    let kept = FORMER_TENANT_WEIGHTS_MAX / TENANT_WEIGHTS_MAX;
    assert_eq!(remembered(&state).len(), 1 + kept);
    for index in 5..=10 {
        put(&mut state, index, 0);
    }
    assert_eq!(remembered(&state), [10, 9, 8, 7, 6, 5, 4, 3]);
    let again = State::decode(&state.encode()).unwrap();
    assert_eq!(remembered(&again), remembered(&state));
}
