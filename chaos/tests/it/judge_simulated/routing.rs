//! The judge of routed calls, on a run that has only their callers.

use super::harness::{Judged, play, simulation};
use std::sync::LazyLock;
use weir_chaos::judge::{Check, Finding, routed};
use weir_chaos::mix::Mix;
use weir_chaos::routing::record::{Row, Terms};
use weir_chaos::routing::{END, RoutedCallers, Traffic, UPSTREAMS};
use weir_chaos::sim::NodeId;

/// One node, which is down for six seconds.
static HEALTHY: LazyLock<Traffic> = LazyLock::new(|| {
    let (mut sim, cluster, _) = simulation(1, 2);
    let callers = RoutedCallers::in_turmoil(&mut sim, &cluster, 1, Mix::ALL);
    play(&mut sim, END, |sim, now_ms| match now_ms {
        17_000 => cluster.kill(sim, NodeId(1)),
        23_000 => cluster.restart(sim, NodeId(1)),
        _ => {}
    });
    callers.finish()
});

impl Judged for Traffic {
    fn findings(&self) -> Vec<Finding> {
        routed(self)
    }
}

fn change_terms(traffic: &mut Traffic, change: fn(&mut Terms)) {
    let terms = traffic.arrivals.iter_mut().flat_map(|it| &mut it.terms);
    terms.for_each(change);
}

fn rows(traffic: &mut Traffic) -> &mut Vec<Row> {
    traffic.ledger.as_mut().unwrap()
}

#[test]
fn a_healthy_run_meets_every_trouble_and_breaks_no_promise() {
    assert_eq!(HEALTHY.findings(), []);
    let counts = HEALTHY.counts();
    assert_eq!(counts.len(), 6, "{counts:?}");
    for upstream in UPSTREAMS {
        assert!(HEALTHY.arrivals.iter().any(|it| it.upstream == upstream));
    }
}

#[test]
fn upstreams_that_get_too_much_or_are_not_in_the_policy() {
    HEALTHY.finds(Check::UpstreamCaps, |it| {
        change_terms(it, |it| it.requests /= 3)
    });
    HEALTHY.finds(Check::UpstreamCaps, |it| {
        change_terms(it, |it| it.tokens /= 3)
    });
    HEALTHY.finds(Check::UpstreamCaps, |it| {
        it.arrivals.iter_mut().for_each(|it| it.ended_us = u64::MAX)
    });
    HEALTHY.finds(Check::Expected, |it| it.arrivals[0].terms.clear());
    HEALTHY.finds(Check::Expected, |it| it.wrong_answers.push(String::new()));
    HEALTHY.finds(Check::AllServed, |it| it.arrivals.truncate(1));
}

#[test]
fn bills_that_are_double_missing_invented_or_at_another_price() {
    HEALTHY.finds(Check::BilledOnce, |it| {
        let again = rows(it).clone();
        rows(it).extend(again);
    });
    HEALTHY.finds(Check::BilledOnce, |it| rows(it).clear());
    HEALTHY.finds(Check::BilledOnce, |it| it.arrivals.clear());
    HEALTHY.finds(Check::UpstreamPrices, |it| {
        change_terms(it, |it| it.price += 1)
    });
    HEALTHY.finds(Check::UpstreamPrices, |it| {
        let ungated = it.arrivals.iter_mut().filter(|it| it.is_ungated);
        for terms in ungated.flat_map(|it| &mut it.terms) {
            terms.price = 0;
        }
    });
    HEALTHY.finds(Check::QuotasAddUp, |it| {
        it.credit_used = it.credit_used.map(|used| used / 4)
    });
    HEALTHY.finds(Check::QuotasAddUp, |it| {
        it.credit_used = it.credit_used.map(|used| used * 2)
    });
    HEALTHY.finds(Check::AllServed, |it| it.ledger = None);
}
