//! The same for the judge of credit, on a run that has only the customers.

use serde_json::json;
use std::sync::LazyLock;
use std::time::Duration;
use weir_chaos::Cluster;
use weir_chaos::credit::record::{Event, Received, Step};
use weir_chaos::credit::{Customers, END, Sales, Setting};
use weir_chaos::judge::{Check, sold};
use weir_chaos::mix::Mix;
use weir_chaos::sim::NodeId;

const SETTING: Setting = Setting {
    seed: 1,
    clocks_are_right: true,
    mix: Mix::ALL,
};

/// One node, which restarts after twenty seconds.
static HEALTHY: LazyLock<Sales> = LazyLock::new(|| {
    let tick = Duration::from_millis(5);
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .tick_duration(tick)
        .max_message_latency(tick)
        .simulation_duration(2 * END)
        .tcp_capacity(65_536)
        .build();
    let cluster = Cluster::in_turmoil(&mut sim, 1);
    let customers = Customers::in_turmoil(&mut sim, &cluster, SETTING);
    while sim.elapsed() < END {
        if sim.elapsed().as_millis() == 20_000 {
            cluster.restart(&mut sim, NodeId(1));
        }
        sim.step().unwrap();
    }
    customers.finish()
});

#[track_caller]
fn finds(check: Check, plant: impl FnOnce(&mut Sales)) {
    let mut sales = HEALTHY.clone();
    plant(&mut sales);
    let findings = sold(SETTING, &sales);
    assert!(
        findings.iter().any(|it| it.check == check),
        "no {check:?} among {findings:#?}"
    );
}

/// Replaces the events for which `change` gives another.
fn change_events(sales: &mut Sales, change: impl Fn(Event) -> Option<Event>) {
    for Step { event, .. } in sales.customers.values_mut().flat_map(|it| &mut it.steps) {
        *event = change(*event).unwrap_or(*event);
    }
}

#[test]
fn a_healthy_run_has_every_kind_of_step_and_breaks_no_promise() {
    assert_eq!(sold(SETTING, &HEALTHY), []);
    let counts = HEALTHY.counts();
    assert_eq!(counts.len(), 10, "{counts:?}");
}

#[test]
fn balances_that_are_not_the_payments_less_the_bill() {
    let paid = |times: i64| {
        move |event: Event| {
            let Event::Add(limit, amount) = event else {
                return None;
            };
            Some(Event::Add(limit, times * amount))
        }
    };
    finds(Check::BalancesExact, |it| change_events(it, paid(2)));
    finds(Check::Expected, |it| change_events(it, paid(100)));
    finds(Check::WithinBudgets, |it| change_events(it, paid(0)));
    finds(Check::LedgerAddsUp, |it| {
        change_events(it, |it| {
            matches!(it, Event::Refund(_)).then_some(Event::Refund(1))
        })
    });
    finds(Check::CalendarTrue, |it| {
        change_events(it, |it| {
            let Event::BillingDay(day) = it else {
                return None;
            };
            Some(Event::BillingDay(day + 1))
        })
    });
    finds(Check::BalancesExact, |it| {
        let statements = it
            .customers
            .values_mut()
            .flat_map(|it| it.statements.values_mut());
        statements.for_each(|it| it.limits.get_mut("running").unwrap().used += 1);
    });
    finds(Check::OneEffect, |it| {
        it.applied.values_mut().for_each(|times| *times += 1)
    });
    finds(Check::AllServed, |it| it.customers.clear());
}

#[test]
fn notices_that_are_false_missing_or_under_wrong_ids() {
    let change = |check, change: fn(usize, &mut Received)| {
        finds(check, |it| {
            it.notices
                .iter_mut()
                .enumerate()
                .for_each(|(at, it)| change(at, it))
        })
    };
    change(Check::NoticesTrue, |_, it| {
        it.body["data"]["used"] = json!(1)
    });
    change(Check::NoticesTrue, |_, it| {
        it.body["data"]["tenant"] = json!("nobody")
    });
    change(Check::NoticesTrue, |_, it| it.at_us = 0);
    change(Check::NoticesDelivered, |_, it| it.is_accepted = false);
    change(Check::NoticeIds, |_, it| {
        let data = &it.body["data"];
        it.id = json!([
            data["tenant"],
            data["limit"],
            data["value"],
            data["threshold"]
        ])
        .to_string();
    });
    finds(Check::NoticeIds, |it| {
        let again = it
            .notices
            .iter()
            .filter(|it| it.body["data"]["kind"] == "below");
        let again = Vec::from_iter(again.map(|it| Received {
            id: format!("{}-again", it.id),
            ..it.clone()
        }));
        it.notices.extend(again);
    });
}
