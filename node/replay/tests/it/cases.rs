//! What single calls and changes come to.

use crate::fleet::{Fleet, FleetCall};
use crate::names::*;
use std::cell::Cell;
use weir_admission::*;
use weir_replay::limits::{CLOCK_ASKS_FROM, FIRST_ASK_IN_STRIDES};
use weir_replay::{Comparison, ReplayError, compare};

/// One call in each `step`, of two tenants in turn.
pub(crate) fn steady(count: u64, step: Micros) -> Vec<FleetCall> {
    let call = |id| {
        let (tenant, priority, model) =
            [("a", "high", "small"), ("b", "low", "large")][id as usize % 2];
        FleetCall::new(SECOND + id * step, ask(id, tenant, priority, model))
    };
    (0..count).map(call).collect()
}

#[track_caller]
pub(crate) fn assert_noted(comparison: &Comparison, text: &str) {
    let notes = &comparison.notes;
    assert!(notes.iter().any(|it| it.contains(text)), "{notes:#?}");
}

#[test]
fn the_observed_calls_are_those_that_the_fleet_saw() {
    let (policy, mut calls) = (policy(20, 10_000), steady(60, 10 * MS));
    calls[40].patience = Some(SECOND);
    calls[41].dies = true;
    calls[42].ask.deadline = Some(0);
    calls[43].ask.cost = amounts(&[("tokens", 10_001)]);
    calls[44].ask.priority = PriorityName::new("misspelt").unwrap();
    calls.iter_mut().for_each(|it| it.tokens = 70);
    let mut fleet = Fleet::new(&policy, &calls);
    let comparison = fleet.run_until(120 * SECOND).what_if(&policy);
    let all = &comparison.observed.all;
    assert_eq!(
        (
            all.calls,
            all.admitted,
            all.rejected,
            all.given_up,
            all.waiting
        ),
        (60, 55, 3, 2, 0)
    );
    fleet.waits.sort_unstable();
    assert_eq!(
        (all.wait_p50, all.wait_p95),
        (fleet.waits[27], fleet.waits[52])
    );
    assert_eq!(comparison.observed.used[&dimension("tokens")], 55 * 70);
    assert_eq!(all.limit, LimitName::new("requests").ok());
    assert_eq!(comparison.current, comparison.proposed);
    assert_eq!(comparison, fleet.what_if(&policy));
    let requests = &comparison.current.limits[0];
    assert_eq!((requests.cap, requests.peak), (20, 20));
}

#[test]
fn calls_that_a_policy_refuses_are_rejected_with_a_note() {
    let old = policy(100, 100_000);
    let mut fleet = Fleet::new(&old, &steady(10, SECOND));
    fleet.run_until(20 * SECOND);
    let (mut without_low, mut priced) = (old.clone(), old.clone());
    without_low.priorities.pop();
    priced.prices = prices(&["small"]);
    for (new, reason) in [
        (without_low, "no priority \"low\""),
        (priced, "no price for the model \"large\""),
    ] {
        let comparison = fleet.what_if(&new);
        let (current, proposed) = (&comparison.current, &comparison.proposed);
        assert_eq!((current.all.rejected, proposed.all.rejected), (0, 5));
        assert_eq!(
            (&*proposed.tenants[0].name, proposed.tenants[0].rejected),
            ("b", 5)
        );
        assert_eq!(
            (
                &*proposed.priorities[1].name,
                proposed.priorities[1].rejected
            ),
            ("low", 5)
        );
        assert_noted(
            &comparison,
            &format!("refuses 5 calls, counted as rejected: it has {reason}"),
        );
    }
}

#[test]
fn the_note_on_refusals_counts_each_call_of_a_prepaid_grant() {
    let (old, mut new) = (policy(100_000, 100_000_000), policy(100_000, 100_000_000));
    new.priorities.pop();
    let mut fleet = Fleet::new(&old, &[]);
    let many = Admit {
        calls: 8,
        ..ask(1, "b", "low", "large")
    };
    fleet.run_until(SECOND).apply(many.into());
    let comparison = fleet.run_until(20 * SECOND).what_if(&new);
    assert_eq!(comparison.proposed.all.rejected, 8, "{comparison:#?}");
    assert_noted(&comparison, "refuses 8 calls, counted as rejected");
}

#[test]
fn calls_that_were_refused_start_under_a_policy_that_knows_them() {
    let (new, mut old) = (policy(100, 100_000), policy(100, 100_000));
    old.priorities.pop();
    let comparison = Fleet::new(&old, &steady(10, SECOND))
        .run_until(20 * SECOND)
        .what_if(&new);
    assert_eq!(
        (
            comparison.current.all.admitted,
            comparison.proposed.all.admitted
        ),
        (5, 10)
    );
}

#[test]
fn a_dimension_whose_limit_was_removed_stays_known() {
    let (first, mut second) = (policy(100, 100_000), policy(100, 100_000));
    second.limits.pop();
    let mut fleet = Fleet::new(&first, &steady(10, SECOND));
    fleet.run_until(5 * SECOND).put(&second);
    let comparison = fleet.run_until(20 * SECOND).what_if(&second);
    assert_eq!(comparison.current.all.admitted, 10);
    assert_noted(&comparison, "The policy was changed during the recording");
}

#[test]
fn a_limit_on_what_no_call_names_draws_a_note() {
    let (old, mut new) = (policy(100, 100_000), policy(100, 100_000));
    new.limits.push(limit("images", 1, SECOND));
    new.scoped_limits
        .push(monthly("users", "requests", 100, Some("user")));
    let comparison = Fleet::new(&old, &steady(10, SECOND))
        .run_until(20 * SECOND)
        .what_if(&new);
    assert_noted(&comparison, "names the dimension \"images\"");
    assert_noted(&comparison, "has the label \"user\"");
}

#[test]
fn a_new_limit_that_assumes_its_cap_used_holds_calls_as_it_really_would() {
    let (old, mut new) = (policy(100, 100_000), policy(100, 100_000));
    let name = LimitName::new("daily").unwrap();
    new.limits
        .push(Limit::new(name, dimension("requests"), 1_000, DAY));
    let comparison = Fleet::new(&old, &steady(10, SECOND))
        .run_until(20 * SECOND)
        .what_if(&new);
    assert_eq!(comparison.proposed.all.waiting, 10);
}

#[test]
fn overlapping_budgets_begin_with_the_use_that_they_had() {
    let mut large = monthly("large", "micro_usd", 1_000_000, None);
    large.only = [(
        LabelName::new("model").unwrap(),
        [LabelValue::new("large").unwrap()].into(),
    )]
    .into();
    let daily = ScopedLimit {
        calendar: Some(CalendarUnit::Day),
        ..monthly("daily", "micro_usd", 1_000_000, None)
    };
    let all = monthly("all", "micro_usd", 1_000_000, None);
    let each = monthly("each", "micro_usd", 1_000_000, Some("tenant"));
    let policy = Policy {
        scoped_limits: vec![all, daily, large, each],
        prices: prices(&["small", "large"]),
        ..policy(100, 100_000)
    };
    // Ten calls on the day before, ten earlier today, and ten in the recording.
    let mut calls = steady(30, SECOND);
    calls[10..].iter_mut().for_each(|it| it.at += DAY);
    calls[20..]
        .iter_mut()
        .for_each(|it| it.at += 3_600 * SECOND);
    let comparison = Fleet::new(&policy, &calls)
        .run_until(DAY + 3_700 * SECOND)
        .what_if(&policy);
    assert_eq!(comparison.calls, 10);
    let peaks = comparison.current.limits[2..].iter().map(|it| it.peak);
    assert_eq!(Vec::from_iter(peaks), [3_000, 2_000, 1_500, 1_500]);
}

#[test]
fn the_slot_of_a_dead_worker_lapses() {
    let mut policy = policy(100, 100_000);
    policy.scoped_limits.push(ScopedLimit {
        kind: ScopedKind::Slots,
        ttl: Some(10 * SECOND),
        ..scoped("running", "requests", 1)
    });
    let mut calls = steady(3, SECOND);
    calls.iter_mut().for_each(|it| it.lasts = 25 * SECOND);
    calls[0].dies = true;
    let comparison = Fleet::new(&policy, &calls)
        .run_until(60 * SECOND)
        .what_if(&policy);
    let (real, replay) = (&comparison.observed.all, &comparison.current.all);
    assert_eq!((real.admitted, replay.admitted), (3, 3));
    assert!(
        real.wait_p95 > 30 * SECOND && real.wait_p95.abs_diff(replay.wait_p95) < 2 * SECOND,
        "{comparison:#?}"
    );
}

#[test]
fn a_replay_that_must_stop_compares_the_calls_that_it_has_reached() {
    let policy = policy(100, 100_000);
    let (demand, present) = Fleet::new(&policy, &steady(100, SECOND))
        .run_until(101 * SECOND)
        .read(&target());
    let steps = Cell::new(0);
    let cut = compare(&demand, &present, &policy, &|| {
        steps.replace(steps.get() + 1) > 200
    })
    .unwrap();
    assert!((10..90).contains(&cut.calls), "{cut:#?}");
    for summary in [&cut.observed, &cut.current, &cut.proposed] {
        assert_eq!(summary.all.admitted, cut.calls);
    }
    assert_noted(&cut, "covers only the first");
    assert_eq!(
        compare(&demand, &present, &policy, &|| true),
        Err(ReplayError::Stopped)
    );
}

#[test]
fn a_call_whose_first_ask_was_lost_has_not_waited_since_the_start() {
    let policy = policy(100, 100_000);
    let mut fleet = Fleet::new(&policy, &steady(1, SECOND));
    let second = Admit {
        ask: 2,
        ..ask(9, "a", "high", "small")
    };
    fleet.run_until(30 * SECOND).apply(second.into());
    let all = fleet.what_if(&policy).observed.all;
    assert_eq!((all.admitted, all.deferred, all.wait_p95), (2, 0, 0));
}

#[test]
fn it_does_not_matter_how_callers_number_their_asks() {
    let policy = policy(10, 100_000);
    let numbered_from = |first| {
        let mut calls = steady(40, 200 * MS);
        calls.iter_mut().for_each(|it| it.ask.ask = first);
        let mut fleet = Fleet::new(&policy, &calls);
        fleet.term += 1;
        fleet.run_until(20 * SECOND).what_if(&policy)
    };
    let plain = numbered_from(1);
    assert!(
        plain.calls == 40 && plain.observed.all.waiting > 0,
        "{plain:?}"
    );
    assert_eq!(numbered_from(FIRST_ASK_IN_STRIDES), plain);
    assert_eq!(numbered_from(CLOCK_ASKS_FROM + 12_345), plain);
}
