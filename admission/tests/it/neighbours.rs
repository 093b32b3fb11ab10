//! What a new leader can tell of a target's tenants.

use crate::make::{amounts, limit, policy, principal, priority, put, target, tenant};
use weir_admission::limits::TENANT_MEMORY;
use weir_admission::{
    Admit, Amounts, CallOutcome, GrantId, InitialUse, Labels, Limit, Operation, Release, Rules,
    Stamp, State,
};

const SECOND: u64 = 1_000_000;

/// A call that starts in the entry with this index, and ends at once.
fn call(index: u64, name: &str) -> [Operation; 2] {
    let ask = Admit {
        target: target("api"),
        tenant: tenant(name),
        principal: principal(),
        priority: priority(name),
        admission_id: index.to_le_bytes().as_slice().into(),
        attempt: 1,
        ask: 1,
        cost: amounts(&[("requests", 1)]),
        cost_max: Amounts::default(),
        labels_digest: 0,
        labels: Labels::NONE,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        calls: 0,
        routing: None,
        asker: Default::default(),
    };
    let release = Release {
        target: target("api"),
        principal: principal(),
        grant: GrantId { index, offset: 0 },
        actual: Amounts::default(),
        outcome: CallOutcome::Ok,
        sent_late: None,
        response: None,
        prepaid: None,
        billing: Default::default(),
    };
    [ask.into(), release.into()]
}

/// Each tenant has a priority of its own, so the fair queue never forgets the one that has left.
#[test]
fn a_tenant_is_a_neighbour_until_ten_minutes_after_its_last_call() {
    let requests = Limit {
        initial_use: InitialUse::Empty,
        ..limit("requests", 100, 60 * SECOND)
    };
    let (mut state, at) = (State::with_rules(Rules::NEWEST), Stamp::from_micros);
    let policy = policy(vec![requests], &[("ann", 1), ("bob", 1)]);
    state.apply(1, at(0), &[put("api", policy)]);
    state.apply(2, at(60 * SECOND), &call(2, "bob"));
    assert!(!state.has_other_tenant(&target("api"), &tenant("bob")));
    for minutes in 1..30 {
        let (index, since) = (minutes + 2, minutes * 60 * SECOND);
        state.apply(index, at(60 * SECOND + since), &call(index, "ann"));
        let has_other = |name| state.has_other_tenant(&target("api"), &tenant(name));
        assert_eq!(
            (has_other("ann"), has_other("bob")),
            (since < TENANT_MEMORY, true),
            "{minutes}"
        );
    }
}
