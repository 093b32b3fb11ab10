//! The same for the judge of routed calls, on a run that has only their callers.

use std::sync::LazyLock;
use std::time::Duration;
use weir_chaos::Cluster;
use weir_chaos::judge::{Check, routed};
use weir_chaos::mix::Mix;
use weir_chaos::routing::record::{Row, Terms};
use weir_chaos::routing::{END, RoutedCallers, Traffic, UPSTREAMS};
use weir_chaos::sim::NodeId;

/// One node, which is down for six seconds.
static HEALTHY: LazyLock<Traffic> = LazyLock::new(|| {
    let tick = Duration::from_millis(5);
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .tick_duration(tick)
        .max_message_latency(tick)
        .simulation_duration(2 * END)
        .tcp_capacity(65_536)
        .build();
    let cluster = Cluster::in_turmoil(&mut sim, 1);
    let callers = RoutedCallers::in_turmoil(&mut sim, &cluster, 1, Mix::ALL);
    while sim.elapsed() < END {
        if sim.elapsed().as_millis() == 17_000 {
            cluster.kill(&mut sim, NodeId(1));
        }
        if sim.elapsed().as_millis() == 23_000 {
            cluster.restart(&mut sim, NodeId(1));
        }
        sim.step().unwrap();
    }
    callers.finish()
});

#[track_caller]
fn finds(check: Check, plant: impl FnOnce(&mut Traffic)) {
    let mut traffic = HEALTHY.clone();
    plant(&mut traffic);
    let findings = routed(&traffic);
    assert!(
        findings.iter().any(|it| it.check == check),
        "no {check:?} among {findings:#?}"
    );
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
    assert_eq!(routed(&HEALTHY), []);
    let counts = HEALTHY.counts();
    assert_eq!(counts.len(), 6, "{counts:?}");
    for upstream in UPSTREAMS {
        assert!(HEALTHY.arrivals.iter().any(|it| it.upstream == upstream));
    }
}

#[test]
fn upstreams_that_get_too_much_or_are_not_in_the_policy() {
    finds(Check::UpstreamCaps, |it| {
        change_terms(it, |it| it.requests /= 3)
    });
    finds(Check::UpstreamCaps, |it| {
        change_terms(it, |it| it.tokens /= 3)
    });
    finds(Check::UpstreamCaps, |it| {
        it.arrivals.iter_mut().for_each(|it| it.ended_us = u64::MAX)
    });
    finds(Check::Expected, |it| it.arrivals[0].terms.clear());
    finds(Check::Expected, |it| it.wrong_answers.push(String::new()));
    finds(Check::AllServed, |it| it.arrivals.truncate(1));
}

#[test]
fn bills_that_are_double_missing_invented_or_at_another_price() {
    finds(Check::BilledOnce, |it| {
        let again = rows(it).clone();
        rows(it).extend(again);
    });
    finds(Check::BilledOnce, |it| rows(it).clear());
    finds(Check::BilledOnce, |it| it.arrivals.clear());
    finds(Check::UpstreamPrices, |it| {
        change_terms(it, |it| it.price += 1)
    });
    finds(Check::UpstreamPrices, |it| {
        let ungated = it.arrivals.iter_mut().filter(|it| it.is_ungated);
        for terms in ungated.flat_map(|it| &mut it.terms) {
            terms.price = 0;
        }
    });
    finds(Check::QuotasAddUp, |it| {
        it.credit_used = it.credit_used.map(|used| used / 4)
    });
    finds(Check::AllServed, |it| it.ledger = None);
}
