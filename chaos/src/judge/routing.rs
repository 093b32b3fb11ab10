//! The caps and the bills of [routed calls](crate::routing), against the count and the invoice of their upstreams.
//!
//! A call that goes out ungated keeps no cap, but is billed like any other. It reports the attempt that has asked as not sent, and
//! goes out as a new one. So a grant that the first got unheard adds no booking, and its upstream's price is not the call's.

use super::logs::Log;
use super::{Check, Findings};
use crate::routing::record::{Arrival, Row};
use crate::routing::{PERIOD, RECOVERED, TARGET, Traffic, UPSTREAMS, WITH_SLOTS};
use crate::workload::record::micros;
use std::collections::BTreeMap;

/// More than the records of the target itself, of its tenants with their queues and accounts, and of its upstreams.
const LASTING_RECORDS_MAX: usize = 64;

pub(super) fn check(traffic: &Traffic, found: &mut Findings) {
    for answer in &traffic.wrong_answers {
        found.add(Check::Expected, answer.clone());
    }
    for arrival in traffic.arrivals.iter().filter(|it| it.terms.is_empty()) {
        let detail = format!("the policy lacks the upstream of {arrival:?}");
        found.add(Check::Expected, detail);
    }
    for upstream in UPSTREAMS {
        let own = traffic.arrivals.iter().filter(|it| it.upstream == upstream);
        let gated = Vec::from_iter(own.filter(|it| !it.is_ungated));
        check_caps(&gated, found);
        if let Some(slots) = traffic.slots.filter(|_| upstream == WITH_SLOTS) {
            check_slots(&gated, slots, found);
        }
    }
    let is_late = |it: &Arrival| it.at_us >= micros(RECOVERED);
    if !traffic.arrivals.iter().any(is_late) {
        let detail = "no routed call is served after the faults";
        found.add(Check::AllServed, detail.into());
    }
    match &traffic.ledger {
        Some(rows) => {
            check_bills(&traffic.arrivals, rows, found);
            check_credit(traffic, rows, found);
        }
        None => found.add(
            Check::AllServed,
            "a routed caller still waits for an answer".into(),
        ),
    }
}

/// The records that the target may have. A call has a grant and a row besides its own, and at least one operation.
pub(super) fn records_max(log: &Log) -> usize {
    let operations = log.entries.values().flat_map(|it| &it.operations);
    let targets = operations.filter_map(|it| it.target());
    match targets.filter(|it| it.as_str() == TARGET).count() {
        0 => 0,
        count => LASTING_RECORDS_MAX + 3 * count,
    }
}

/// Checks each period that ends with an arrival at one upstream. Whichever of its calls was granted last had to fit with all
/// the others, under terms that it can have had. So no period may exceed the highest of those.
fn check_caps(arrivals: &[&Arrival], found: &mut Findings) {
    for last in arrivals {
        let is_within = |at_us: u64| at_us <= last.at_us && last.at_us - at_us < micros(PERIOD);
        let window = || arrivals.iter().filter(|it| is_within(it.at_us));
        let terms = || window().flat_map(|it| &it.terms);
        let tokens: u64 = window().filter_map(|it| it.served).sum();
        for (dimension, used, cap) in [
            (
                "requests",
                window().count() as u64,
                terms().map(|it| it.requests).max(),
            ),
            ("tokens", tokens, terms().map(|it| it.tokens).max()),
        ] {
            if let Some(cap) = cap.filter(|cap| used > *cap) {
                let (upstream, at_us) = (last.upstream, last.at_us);
                found.add(
                    Check::UpstreamCaps,
                    format!(
                        "{upstream} has {used} {dimension} of {cap} in the period until {at_us} us"
                    ),
                );
            }
        }
    }
}

/// Checks how many calls run at one upstream when each of them arrives.
fn check_slots(arrivals: &[&Arrival], slots: u64, found: &mut Findings) {
    for last in arrivals {
        let running = (arrivals.iter()).filter(|it| (it.at_us..it.ended_us).contains(&last.at_us));
        let running = running.count() as u64;
        if running > slots {
            let detail = format!("{running} calls run in {slots} slots with {last:?}");
            found.add(Check::UpstreamCaps, detail);
        }
    }
}

/// Credit pays for all that is booked. Beyond that, only a grant that nobody has heard of may keep its reservation.
fn check_credit(traffic: &Traffic, rows: &[Row], found: &mut Findings) {
    let booked: i128 = rows.iter().map(|it| it.pico_usd).sum();
    let terms = traffic.revisions.iter().flat_map(BTreeMap::values);
    let price_max: u64 = terms.map(|it| it.price).max().unwrap_or(0);
    let due = booked..=booked + i128::from(traffic.unheard_tokens_max * price_max);
    let used = traffic.credit_used.map(|it| i128::from(it) * 1_000_000);
    if let Some(used) = used.filter(|it| !due.contains(it)) {
        let detail = format!("credit counts {used} pico-USD, not {due:?}");
        found.add(Check::QuotasAddUp, detail);
    }
}

fn check_bills(arrivals: &[Arrival], rows: &[Row], found: &mut Findings) {
    for row in rows.iter().filter(|it| it.pico_usd != 0) {
        if arrivals.iter().all(|it| it.call != row.call) {
            found.add(
                Check::BilledOnce,
                format!("no upstream has had the call of {row:?}"),
            );
        }
    }
    for arrival in arrivals.iter().filter(|it| !it.terms.is_empty()) {
        let own = || rows.iter().filter(|it| it.call == arrival.call);
        let bookings: u64 = own().map(|it| it.bookings).sum();
        let pico_usd: i128 = own().map(|it| it.pico_usd).sum();
        let check = match (bookings, arrival.may_cost(pico_usd)) {
            (1, true) => continue,
            (0, true) if arrival.served.is_none() => continue,
            (1, false) => Check::UpstreamPrices,
            _ => Check::BilledOnce,
        };
        found.add(
            check,
            format!("{arrival:?} has {bookings} bookings, of {pico_usd} pico-USD in all"),
        );
    }
}
