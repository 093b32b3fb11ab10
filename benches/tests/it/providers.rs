//! How a target follows its provider. The benchmark `providers` runs all cases, with more seeds.

use weir_admission::ProviderWindow;
use weir_benches::fleet::providers::cases;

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
    assert_reached("together: cold start", ProviderWindow::Bucket);
}
