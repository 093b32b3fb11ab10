//! The history of policies is bounded by size, not only by number.

use weir_admission::limits::{FORMER_TENANT_WEIGHTS_MAX, TENANT_WEIGHTS_MAX};
use weir_admission::{
    DimensionName, EnforcedBy, InitialUse, Kind, Limit, LimitName, Operation, Policy, Principal,
    Priority, PriorityName, ProviderCounts, PutPolicy, Stamp, State, TargetName, TenantName,
};

fn put(state: &mut State, index: u64, tenants: usize) {
    let policy = Policy {
        limits: vec![Limit {
            name: LimitName::new("requests").unwrap(),
            dimension: DimensionName::new("requests").unwrap(),
            cap: index,
            per: 60_000_000,
            kind: Kind::Sliding,
            enforced_by: EnforcedBy::Us,
            burst: None,
            initial_use: InitialUse::Empty,
            provider_counts: ProviderCounts::Use,
        }],
        priorities: vec![Priority {
            name: PriorityName::new("p1").unwrap(),
            weight: 1,
        }],
        tenant_weights: (0..tenants)
            .map(|tenant| (TenantName::new(&tenant.to_string()).unwrap(), 1))
            .collect(),
        ..Policy::default()
    };
    let put = PutPolicy {
        target: TargetName::new("api/x").unwrap(),
        principal: Principal::new("anonymous").unwrap(),
        policy,
        expected_version: None,
    };
    let operation = Operation::from(put);
    state.apply(index, Stamp::from_micros(index), &[operation]);
    state.check().unwrap();
}

fn remembered(state: &State) -> Vec<u64> {
    let versions = state
        .versions(&TargetName::new("api/x").unwrap(), state.now())
        .unwrap();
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
