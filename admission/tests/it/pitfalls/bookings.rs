//! Open bookings and remembered reports at their largest.

use super::bounds::{Shard, limit, model};
use crate::make::{amounts, principal, priority, target, tenant};
use std::collections::BTreeMap;
use std::ops::Range;
use weir_admission::limits::{
    BOOKING_MEMORY, FINISHED_CALLS_MAX, HELD_BOOKINGS_MAX, OPEN_BOOKINGS_MAX, UNRELEASED_MEMORY_MIN,
};
use weir_admission::{
    Admit, AdmitOutcome, Billing, CalendarUnit, DimensionName, Estimate, EstimateCause, LabelName,
    LabelValue, LimitLeft, Operation, Outcome, Policy, Report, ReportOutcome, ScopedKind,
    ScopedLimit, Stamp, WorkerOutcome,
};

const PRICE: u64 = 75_000;

fn report(id: u64, attempt: u64, estimated: Option<EstimateCause>) -> Report {
    Report {
        target: target("t"),
        tenant: tenant("a"),
        principal: principal(),
        priority: priority("p"),
        admission_id: id.to_le_bytes().into(),
        attempt,
        actual: amounts(&[("calls", 1)]),
        age: 0,
        labels: model(),
        outcome: Default::default(),
        cost: Default::default(),
        cost_max: Default::default(),
        billing: Billing {
            estimated,
            ..Billing::default()
        },
    }
}

impl Shard {
    /// Reports these attempts of one call, so that the bound on ids plays no part.
    fn report_attempts(
        &mut self,
        now: u64,
        attempts: Range<usize>,
        estimated: Option<EstimateCause>,
    ) {
        let each = attempts.map(|it| Operation::from(report(0, it as u64, estimated)));
        self.apply(now, &Vec::from_iter(each));
    }

    fn answer(&mut self, now: u64, report: Report) -> ReportOutcome {
        match self.apply(now, &[report.into()]).remove(0) {
            Outcome::Worker(WorkerOutcome::Report(answer)) => answer,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn beyond_the_bound_the_oldest_booking_is_final_and_its_call_is_not_booked_again() {
    let each = BTreeMap::from([(DimensionName::new("calls").unwrap(), PRICE)]);
    let (label, value) = model().as_slice()[0].clone();
    let priced = Policy {
        prices: BTreeMap::from([(label, BTreeMap::from([(value, each)]))]),
        ..Policy::default()
    };
    // It counts none of the calls.
    let other = ScopedLimit {
        only: [(
            model().as_slice()[0].0.clone(),
            [LabelValue::new("other").unwrap()].into(),
        )]
        .into(),
        ..limit("other", 1)
    };
    let mut shard = Shard::new(vec![other], priced);
    // Its id is the index of the entry before.
    assert!(matches!(shard.ask(0, "a"), AdmitOutcome::Admitted(_)));
    shard.tick(UNRELEASED_MEMORY_MIN);
    let now = 2 * UNRELEASED_MEMORY_MIN;
    shard.report_attempts(now, 0..OPEN_BOOKINGS_MAX, Some(EstimateCause::Running));
    assert_eq!(shard.view().open_bookings, OPEN_BOOKINGS_MAX as u64);
    assert_eq!(
        shard.answer(now, report(1, 1, None)),
        ReportOutcome::Already
    );
    assert_eq!(
        shard.answer(now, report(0, 0, None)),
        ReportOutcome::Settled
    );
    // No one entry pays for closing them all, but ticks get through them.
    let (end, mut ticks) = (now + BOOKING_MEMORY, 0);
    while shard.state.is_booking_due(Stamp::from_micros(end)) {
        shard.tick(end);
        ticks += 1;
    }
    assert!((10..200).contains(&ticks), "{ticks}");
    let totals = shard.state.ledger_totals(&target("t")).unwrap();
    assert_eq!(
        (totals.calls, shard.view().open_bookings),
        (OPEN_BOOKINGS_MAX as u64 + 1, 0)
    );
    assert_eq!(
        totals.booked - totals.reversed,
        u128::from(PRICE * totals.calls)
    );
    assert_eq!(shard.state.check(), Ok(()));
}

#[test]
fn beyond_the_bound_only_the_oldest_report_is_forgotten() {
    let plain = crate::make::policy(vec![crate::make::limit("pages", 1, 1_000_000)], &[]);
    let mut shard = Shard::new(Vec::new(), plain);
    shard.answer(0, report(1, 1, None));
    shard.report_attempts(1, 0..FINISHED_CALLS_MAX, None);
    // The other records are those of the two calls.
    assert_eq!(shard.state.record_count(), FINISHED_CALLS_MAX + 2);
    let now = BOOKING_MEMORY - 1;
    assert_eq!(
        shard.answer(now, report(0, 1, None)),
        ReportOutcome::Already
    );
    assert_eq!(
        shard.answer(now, report(1, 1, None)),
        ReportOutcome::Charged
    );
    assert!(shard.state.record_count() <= FINISHED_CALLS_MAX + 2);
}

/// What each call of [`with_expired_calls`] reserves. It is more than the first estimate of any output.
const RESERVED: u64 = 10_000;

/// A shard in which tenant `a` has not released these `calls` against its credit, and the time at which all have expired.
fn with_expired_calls(calls: usize) -> (Shard, u64) {
    let credit = ScopedLimit {
        dimension: DimensionName::new("output_tokens").unwrap(),
        each: Some(LabelName::new("tenant").unwrap()),
        kind: ScopedKind::Fixed,
        per: None,
        calendar: Some(CalendarUnit::Never),
        estimate: Some(Estimate::Reserve),
        ..limit("credit", 1 << 40)
    };
    let mut shard = Shard::new(vec![credit], Policy::default());
    for id in 0..calls {
        let ask = Admit {
            admission_id: id.to_le_bytes().into(),
            cost: amounts(&[("output_tokens", 1)]),
            cost_max: amounts(&[("output_tokens", RESERVED)]),
            ..shard.call("a")
        };
        shard.apply(0, &[ask.into()]);
    }
    let now = 2 * UNRELEASED_MEMORY_MIN;
    (0..calls).for_each(|_| shard.tick(now));
    assert_eq!(shard.view().open_bookings, calls as u64);
    (shard, now)
}

fn credit_of(shard: &Shard, name: &str) -> LimitLeft {
    let (state, labels) = (&shard.state, model());
    let quota = state.quota_with_held(&target("t"), &tenant(name), None, &labels, state.now());
    quota.unwrap().limits.remove(0)
}

#[test]
fn a_quota_tells_what_the_closing_of_bookings_returns_and_when() {
    let (mut shard, now) = with_expired_calls(4);
    let before = credit_of(&shard, "a");
    let held = before.held.unwrap();
    assert_eq!(
        (before.used, held.returns_in, held.is_partial),
        (4 * RESERVED, BOOKING_MEMORY, false)
    );
    assert_eq!(credit_of(&shard, "b").held, None);
    shard.tick(now + BOOKING_MEMORY - 1);
    assert_eq!(credit_of(&shard, "a").held.unwrap().units, held.units);
    shard.tick(now + BOOKING_MEMORY);
    let after = credit_of(&shard, "a");
    assert_eq!((after.used + held.units, after.held), (before.used, None));
}

#[test]
fn a_quota_reads_only_the_newest_bookings_and_says_so() {
    let held = |calls| credit_of(&with_expired_calls(calls).0, "a").held.unwrap();
    let (all, part) = (held(HELD_BOOKINGS_MAX), held(HELD_BOOKINGS_MAX + 1));
    assert_eq!(
        (all.is_partial, part.is_partial, part.units),
        (false, true, all.units)
    );
}
