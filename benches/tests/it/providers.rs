//! How a target follows its provider. The benchmark `providers` runs all cases, with more seeds.

use weir_admission::{Micros, ProviderWindow, Rules};
use weir_benches::fleet::providers::{Dialect, Figures, FirstCall, cases};

const SECOND: Micros = 1_000_000;
/// Each way to write a limit, with whether the limit on tokens binds.
const HEADERS: [(Dialect, bool); 6] = [
    (Dialect::Seconds, false),
    (Dialect::Epoch, false),
    (Dialect::Durations, false),
    (Dialect::Durations, true),
    (Dialect::Dates, false),
    (Dialect::Dates, true),
];

/// One seed of the case with this name and window fails and uses about what is expected.
fn assert_reached(name: &str, window: ProviderWindow) {
    let mut cases = cases().into_iter();
    let case = cases.find(|it| it.name == name && it.load.window == window);
    let case = case.unwrap();
    let seen = case.load.run(&[1]);
    let is_near = seen.failed <= case.failed + 0.5 && seen.used >= case.used - 3.0;
    assert!(is_near && seen.unfairness <= 1.0, "{name}: {seen:?}");
}

#[test]
fn a_halved_limit_is_adopted_without_a_burst_after_the_pause() {
    assert_reached("limit halved", ProviderWindow::Sliding);
}

#[test]
fn others_keep_what_they_use() {
    assert_reached("others use 30 %", ProviderWindow::Sliding);
}

#[test]
fn a_limit_that_is_not_reported_is_found() {
    assert_reached("no headers, cold start", ProviderWindow::Bucket);
}

#[test]
fn overload_gets_few_calls_and_is_recovered_from() {
    let mut cases = cases().into_iter();
    let case = cases.find(|it| it.name == "all are overloaded for 270 s");
    // A typed cap would let 2 700 calls through.
    assert!(case.unwrap().load.run(&[1]).failed_calls < 350.0);
    assert_reached("the five minutes after that", ProviderWindow::Bucket);
}

#[test]
fn models_priorities_and_several_limits_begin_without_any_cap() {
    let mut cases = cases().into_iter();
    let case = cases.find(|it| it.name == "together: cold start").unwrap();
    let seen = case.load.run(&[1]);
    assert!(
        seen.failed <= case.failed + 0.5 && seen.used >= case.used - 3.0,
        "{seen:?}"
    );
    // No call waits before the first answers, so the weights decide only from then on.
    assert_reached("together: nothing changes", ProviderWindow::Bucket);
}

fn fixed(
    period_s: u64,
    first_reset: Micros,
    (dialect, binds_tokens): (Dialect, bool),
) -> FirstCall {
    FirstCall {
        window: ProviderWindow::Fixed,
        dialect,
        period: period_s * SECOND,
        first_reset,
        binds_tokens,
    }
}

/// The calls that a new account lets out before its first answer: its burst, and a second at its pace.
const FIRST_CALLS: f64 = 192.0 + 32.0;

fn run_under(rules: Rules, case: FirstCall) -> Figures {
    let mut load = case.load();
    load.rules = rules;
    load.run(&[1])
}

/// The first whole window is used. It may lack a burst of a tenth of the cap that started before it and is still in the
/// sliding log, and a few points for margins.
///
/// With the slow start of version 5, no more calls get a 429 than under version 4. A few do if a reset such as 31 s is taken for a
/// rounded 30 s. The quick start adds only those of its first calls.
fn assert_used(case: FirstCall) {
    let slow = run_under(Rules::V5, case);
    assert!(slow.used >= 85.0, "{case:?}: {slow:?}");
    if slow.throttled_calls > 0.0 {
        let before = run_under(Rules::V4, case).throttled_calls;
        assert!(slow.throttled_calls <= before, "{case:?}: {slow:?}");
    }
    // The quick start spends earlier what the sliding log allows, so the two are compared from the first call on.
    let [slow, quick] = [Rules::V5, Rules::NEWEST].map(|rules| {
        let mut load = case.load();
        (load.rules, load.judged.start) = (rules, 0);
        load.run(&[1])
    });
    let is_as_good = quick.used >= 0.95 * slow.used
        && quick.throttled_calls <= slow.throttled_calls + FIRST_CALLS;
    assert!(is_as_good, "{case:?}: {quick:?} beside {slow:?}");
}

#[test]
fn a_fixed_minute_is_used_whenever_the_first_call_falls() {
    for (second, headers) in (1..=60).zip(HEADERS.into_iter().cycle()) {
        assert_used(fixed(60, second * SECOND, headers));
    }
}

#[test]
fn fixed_windows_of_other_periods_are_used_whenever_the_first_call_falls() {
    for period_s in [10, 3_600] {
        for (sixths, headers) in (1..=6).zip(HEADERS) {
            assert_used(fixed(period_s, period_s * SECOND * sixths / 6, headers));
        }
    }
}

/// Its use is about 90 % at best, so it is compared with that of a first call at the window's very beginning.
#[test]
fn a_fixed_second_is_used_equally_whenever_the_first_call_falls() {
    for (sixths, headers) in (1..6).zip(HEADERS) {
        let run = |first_reset| fixed(1, first_reset, headers).load().run(&[1]);
        let (seen, best) = (run(SECOND * sixths / 6), run(SECOND));
        let is_served = seen.failed_calls == 0.0 && seen.throttled_calls <= FIRST_CALLS;
        let is_equal = best.used >= 85.0 && seen.used >= best.used - 1.5 && is_served;
        assert!(is_equal, "{sixths}, {headers:?}: {seen:?} beside {best:?}");
    }
}

#[test]
fn buckets_and_sliding_windows_that_state_no_period_are_used_too() {
    for window in [ProviderWindow::Bucket, ProviderWindow::Sliding] {
        for headers in &HEADERS[2..] {
            let case = fixed(60, 20 * SECOND, *headers);
            assert_used(FirstCall { window, ..case });
        }
    }
}

#[test]
fn rules_4_leave_most_of_the_second_window_unused() {
    let seen = run_under(Rules::V4, fixed(60, 20 * SECOND, (Dialect::Dates, false)));
    assert!(seen.used < 50.0, "{seen:?}");
}
