//! What tenants get under scoped limits. The benchmark `quotas` runs more seeds, and all kinds of callers and costs.

use weir_benches::fleet::Back;
use weir_benches::fleet::quotas::{self, Case, Costs};

/// Each figure but the waits, which depend on the costs, is within 5 % of what is expected.
fn assert_reached(case: &Case, costs: Costs, back: Back) {
    let (seen, _) = case.run(costs, back, &[1]);
    for ((figure, expected), seen) in case.expected.iter().zip(seen) {
        let is_near = (seen - expected).abs() <= 0.05 * expected;
        assert!(
            is_near || figure.contains("wait"),
            "{}: {figure} is {seen}",
            case.name
        );
    }
}

#[test]
fn tenants_get_their_shares_under_every_scoped_limit() {
    for case in quotas::cases() {
        assert_reached(&case, Costs::Equal, Back::Timer { at_least: 0 });
    }
}

#[test]
fn a_backlog_that_was_overestimated_does_not_own_a_shared_limit() {
    let cases = quotas::cases();
    let shared = cases
        .iter()
        .find(|case| case.name.starts_with("a model"))
        .unwrap();
    assert_reached(shared, Costs::Estimated, Back::Woken);
}
