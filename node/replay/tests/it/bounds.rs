//! What a recording keeps, and what it drops.

use crate::fleet::{Fleet, FleetCall, SHARD};
use crate::names::*;
use weir_admission::*;
use weir_replay::limits::{EVENTS_MAX, REPEATS_PART, SPAN_MAX};
use weir_replay::{Entry, Recorder};

fn one_a_second(count: u64) -> Vec<FleetCall> {
    Vec::from_iter((0..count).map(|id| FleetCall::new(id * SECOND, ask(id, "a", "high", "small"))))
}

/// Records copies of an operation with its outcome, without the rules.
fn flood(fleet: &mut Fleet, operation: Admit, outcome: &Outcome, count: usize) {
    let (operations, outcomes) = (vec![operation.into(); 100], vec![outcome.clone(); 100]);
    for _ in 0..count / 100 {
        fleet.recorder.record(Entry {
            shard: SHARD,
            term: fleet.term,
            index: 0,
            stamp: fleet.state.now(),
            operations: &operations,
            outcomes: &outcomes,
        });
    }
}

#[test]
fn a_busy_target_displaces_only_itself() {
    let policy = policy(100, 100_000);
    let mut fleet = Fleet::new(&policy, &one_a_second(50));
    fleet.recorder = Recorder::new(100_000);
    fleet.run_until(60 * SECOND);
    let busy = Admit {
        target: TargetName::new("busy").unwrap(),
        ..ask(0, "a", "high", "small")
    };
    flood(
        &mut fleet,
        busy,
        &AdmitOutcome::Rejected(Rejected::Shed).into(),
        20_000,
    );
    assert!((80_000..=100_000).contains(&fleet.recorder.bytes()));
    assert_eq!(fleet.what_if(&policy).calls, 50);
}

#[test]
fn many_targets_stay_within_the_bound_and_unknown_ones_take_nothing() {
    let mut fleet = Fleet::new(&policy(100, 100_000), &[]);
    fleet.recorder = Recorder::new(50_000);
    let to = |number| Admit {
        target: TargetName::new(&format!("target-{number}")).unwrap(),
        ..ask(0, "a", "high", "small")
    };
    flood(
        &mut fleet,
        to(0),
        &Outcome::Refused(Refusal::TargetUnknown),
        100,
    );
    assert_eq!(fleet.recorder.bytes(), 0);
    for number in 0..200 {
        flood(
            &mut fleet,
            to(number),
            &AdmitOutcome::Rejected(Rejected::Shed).into(),
            100,
        );
        assert!((1..=50_000).contains(&fleet.recorder.bytes()));
    }
    fleet.recorder.forget(SHARD);
    assert_eq!(fleet.recorder.bytes(), 0);
}

#[test]
fn repeated_asks_displace_no_arrival() {
    let policy = policy(1, 100_000);
    let mut fleet = Fleet::new(&policy, &one_a_second(5));
    fleet.run_until(5 * SECOND);
    let again = Admit {
        ask: 100,
        ..ask(4, "a", "high", "small")
    };
    let deferred = fleet.apply(again.clone().into());
    flood(&mut fleet, again, &deferred, EVENTS_MAX + 1_000);
    assert!(fleet.recorder.bytes() < EVENTS_MAX / REPEATS_PART * 25);
    let all = fleet.what_if(&policy).observed.all;
    assert_eq!((all.calls, all.waiting), (5, 4));
}

#[test]
fn a_recording_that_lost_its_beginning_says_so() {
    let policy = policy(100, 100_000);
    let mut fleet = Fleet::new(&policy, &one_a_second(500));
    fleet.recorder = Recorder::new(10_000);
    let comparison = fleet.run_until(500 * SECOND).what_if(&policy);
    assert!((50..200).contains(&comparison.calls), "{comparison:#?}");
    assert_eq!(comparison.calls, comparison.span / SECOND);
    assert!(
        comparison.notes[0].contains("no room"),
        "{:?}",
        comparison.notes
    );
}

#[test]
fn nothing_is_replayed_from_before_a_possible_hole() {
    let policy = policy(100, 100_000);
    let mut fleet = Fleet::new(&policy, &one_a_second(30));
    fleet.run_until(10 * SECOND).term += 2;
    let comparison = fleet.what_if(&policy);
    assert_eq!(comparison.calls, 0);
    assert!(
        comparison.notes[0].contains("present leader"),
        "{:?}",
        comparison.notes
    );
    assert!(fleet.run_until(20 * SECOND).what_if(&policy).span <= 10 * SECOND);
    fleet.recorder.forget(SHARD);
    assert!(fleet.run_until(25 * SECOND).what_if(&policy).span <= 5 * SECOND);
}

#[test]
fn old_calls_are_neither_replayed_nor_kept() {
    let policy = policy(100, 100_000);
    let mut fleet = Fleet::new(&policy, &one_a_second(100));
    let comparison = fleet.run_until(SPAN_MAX + 90 * SECOND).what_if(&policy);
    assert!(
        comparison.calls <= 10 && comparison.span <= SPAN_MAX,
        "{comparison:#?}"
    );
    let before = fleet.recorder.bytes();
    fleet
        .recorder
        .expire(SHARD, Stamp::from_micros(SPAN_MAX + 90 * SECOND));
    assert!(fleet.recorder.bytes() < before / 2);
    fleet
        .recorder
        .expire(SHARD, Stamp::from_micros(2 * SPAN_MAX));
    assert_eq!(fleet.recorder.bytes(), 0);
}

#[test]
fn names_of_any_length_come_back_as_they_were() {
    let (policy, mut random) = (policy(1_000, 100_000), Random(3));
    let tenants = Vec::from_iter((1..=16).map(|number| "é".repeat(4 * number)));
    let mut calls = one_a_second(400);
    for call in &mut calls {
        call.ask.tenant = TenantName::new(&tenants[random.below(16) as usize]).unwrap();
        let label = |number| {
            let value = format!("{:0128}", random.below(300));
            (
                LabelName::new(&format!("{number:0128}")).unwrap(),
                LabelValue::new(&value).unwrap(),
            )
        };
        call.ask.labels = Labels::new((0..8).map(label).collect()).unwrap();
    }
    let observed = Fleet::new(&policy, &calls)
        .run_until(401 * SECOND)
        .what_if(&policy)
        .observed;
    assert_eq!(observed.tenants.len(), 16);
    for tenant in observed.tenants {
        let own = calls
            .iter()
            .filter(|it| it.ask.tenant.as_str() == tenant.name);
        assert_eq!(tenant.admitted, own.count() as u64);
    }
}
