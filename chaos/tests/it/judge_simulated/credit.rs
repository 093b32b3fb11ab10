//! The judge of credit, on a run that has only the customers.

use super::harness::{Judged, play, simulation};
use serde_json::json;
use std::sync::LazyLock;
use weir_chaos::credit::record::{Event, Received, Step};
use weir_chaos::credit::{Customers, END, Sales, Setting};
use weir_chaos::judge::{Check, Finding, sold};
use weir_chaos::mix::Mix;
use weir_chaos::sim::NodeId;

const SETTING: Setting = Setting {
    seed: 1,
    clocks_are_right: true,
    mix: Mix::ALL,
};

/// One node, which restarts after twenty seconds.
static HEALTHY: LazyLock<Sales> = LazyLock::new(|| {
    let (mut sim, cluster, _) = simulation(1, 2);
    let customers = Customers::in_turmoil(&mut sim, &cluster, SETTING);
    play(&mut sim, END, |sim, now_ms| {
        if now_ms == 20_000 {
            cluster.restart(sim, NodeId(1));
        }
    });
    customers.finish()
});

impl Judged for Sales {
    fn findings(&self) -> Vec<Finding> {
        sold(SETTING, self)
    }
}

/// Replaces the events for which `change` gives another.
fn change_events(sales: &mut Sales, change: impl Fn(Event) -> Option<Event>) {
    for Step { event, .. } in sales.customers.values_mut().flat_map(|it| &mut it.steps) {
        *event = change(*event).unwrap_or(*event);
    }
}

#[test]
fn a_healthy_run_has_every_kind_of_step_and_breaks_no_promise() {
    assert_eq!(HEALTHY.findings(), []);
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
    HEALTHY.finds(Check::BalancesExact, |it| change_events(it, paid(2)));
    HEALTHY.finds(Check::Expected, |it| change_events(it, paid(100)));
    HEALTHY.finds(Check::WithinBudgets, |it| change_events(it, paid(0)));
    HEALTHY.finds(Check::LedgerAddsUp, |it| {
        change_events(it, |it| {
            matches!(it, Event::Refund(_)).then_some(Event::Refund(1))
        })
    });
    HEALTHY.finds(Check::CalendarTrue, |it| {
        change_events(it, |it| {
            let Event::BillingDay(day) = it else {
                return None;
            };
            Some(Event::BillingDay(day + 1))
        })
    });
    HEALTHY.finds(Check::BalancesExact, |it| {
        let statements = it
            .customers
            .values_mut()
            .flat_map(|it| it.statements.values_mut());
        statements.for_each(|it| it.limits.get_mut("running").unwrap().used += 1);
    });
    HEALTHY.finds(Check::OneEffect, |it| {
        it.applied.values_mut().for_each(|times| *times += 1)
    });
    HEALTHY.finds(Check::AllServed, |it| it.customers.clear());
}

#[test]
fn notices_that_are_false_missing_or_under_wrong_ids() {
    let change = |check, change: fn(usize, &mut Received)| {
        HEALTHY.finds(check, |it| {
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
    HEALTHY.finds(Check::NoticeIds, |it| {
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
