//! A copy of a state goes on where a lost cluster has stopped.

use crate::make::{amounts, limit, policy, principal, priority, put, target, tenant};
use proptest::prelude::*;
use weir_admission::{
    Admit, AdmitOutcome, Kind, Limit, Operation, Outcome, Rules, Stamp, State, WorkerOutcome,
};

const CAP: u64 = 10;
const PER: u64 = 5_000_000;
const STEP: u64 = 100_000;

fn state(rules: Rules, kind: Kind) -> State {
    let limit = Limit {
        kind,
        burst: Some(PER),
        ..limit("calls", CAP, PER)
    };
    let mut state = State::with_rules(rules);
    state.apply(
        1,
        Stamp::default(),
        &[put("t", policy(vec![limit], &[("p", 1)]))],
    );
    state
}

/// Asks once in each of these steps of real time, and returns the starts in real time.
fn starts(state: &mut State, steps: std::ops::Range<u64>, cost: u64) -> Vec<u64> {
    let ask = |step: u64| {
        let admit = Admit {
            target: target("t"),
            tenant: tenant("a"),
            principal: principal(),
            priority: priority("p"),
            admission_id: step.to_le_bytes().to_vec().into(),
            attempt: 1,
            ask: 1,
            cost: amounts(&[("calls", cost)]),
            cost_max: amounts(&[]),
            labels_digest: 0,
            labels: weir_admission::Labels::NONE,
            deadline: Some(1),
            dry_run: false,
            wake: false,
            answer_within: 0,
            calls: 0,
            routing: None,
            asker: Default::default(),
        };
        let outcomes = state.apply(step + 2, state.now().after(STEP), &[Operation::from(admit)]);
        let [Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(grant)))] = &outcomes[..]
        else {
            return None;
        };
        Some(step * STEP + grant.start_in)
    };
    steps.filter_map(ask).collect()
}

proptest! {
    #[test]
    fn the_lost_cluster_and_its_copy_together_keep_the_limit(
        rules in prop::sample::select(vec![Rules::V1, Rules::NEWEST]),
        kind in prop::sample::select(vec![Kind::Sliding, Kind::Bucket]),
        (copied, idle, busy) in (0..120_u64, 0..120_u64, 0..30_u64),
    ) {
        let mut lost = state(rules, kind);
        let mut all = starts(&mut lost, 0..copied, 1);
        let mut copy = State::decode(&lost.encode()).unwrap();
        let end = copied + idle + busy;
        starts(&mut lost, copied..copied + idle, 0);
        all.extend(starts(&mut lost, copied + idle..end, 1));

        copy.assume_spent(PER);
        let mut copy = State::decode(&copy.encode()).unwrap();
        let later = starts(&mut copy, end..end + 3 * PER / STEP, 1);
        prop_assert!(later.len() as u64 >= CAP, "it serves again");
        all.extend(later);
        for (at, first) in all.iter().enumerate() {
            for (count, last) in (1..).zip(&all[at..]) {
                let allowed = match kind {
                    Kind::Sliding => CAP * (1 + (last - first) / PER),
                    Kind::Bucket => CAP + CAP * (last - first) / PER,
                };
                prop_assert!(count <= allowed, "{count} starts from {first} to {last}");
            }
        }
    }
}

#[test]
fn a_longer_limit_keeps_just_its_recorded_use() {
    let mut state = state(Rules::NEWEST, Kind::Sliding);
    assert_eq!(starts(&mut state, 0..3, 1).len(), 3);
    let before = state.digest();
    state.assume_spent(PER - 1);
    assert_eq!(state.digest(), before);
}
