//! The judge of bills, on runs that have only the billed callers.

use super::harness::{Judged, SECOND, entries, logs_of, play, simulation};
use std::collections::BTreeSet;
use std::sync::LazyLock;
use weir_admission::{Booking, EstimateCause};
use weir_chaos::Cluster;
use weir_chaos::billing::record::{BilledCall, Keeper, Lost, NodeExit, Spend};
use weir_chaos::billing::{Bills, Callers, END, Ending, LEAP, LEAP_AT, Route, Setting};
use weir_chaos::judge::logs::{Books, Shards};
use weir_chaos::judge::{Check, Finding, billed};
use weir_chaos::mix::Mix;
use weir_chaos::sim::NodeId;
use weir_raft::FeatureLevel;

#[derive(Clone)]
struct Run {
    setting: Setting,
    bills: Bills,
    shards: Shards,
}

static HEALTHY: LazyLock<Run> = LazyLock::new(|| simulate(false));

/// Three nodes lose their quorum for twenty seconds, in which the leader is killed and starts again.
fn simulate(is_at_level_4: bool) -> Run {
    let (mut sim, cluster, logs) = simulation(3, 1);
    for node in cluster.nodes().filter(|_| is_at_level_4) {
        cluster.configure(node, |it| {
            it.membership.feature_level_max = Some(FeatureLevel::ACCOUNTS)
        });
    }
    let setting = Setting {
        seed: 1,
        healed_at: 35 * SECOND,
        is_at_level_4,
        mix: Mix::default(),
    };
    let callers = Callers::in_turmoil(&mut sim, &cluster, setting.clone());
    let links = [(1, 2), (2, 3), (3, 1)].map(|(a, b)| [a, b].map(|it| Cluster::host(NodeId(it))));
    let mut leader = NodeId(1);
    play(&mut sim, END, |sim, now_ms| match now_ms {
        15_000 => {
            leader = cluster.leader(cluster.shards().next().unwrap()).unwrap();
            links
                .iter()
                .for_each(|[a, b]| sim.partition(a.as_str(), b.as_str()));
        }
        27_000 => cluster.restart(sim, leader),
        35_000 => links
            .iter()
            .for_each(|[a, b]| sim.repair(a.as_str(), b.as_str())),
        now if now == LEAP_AT.as_millis() => {
            cluster
                .nodes()
                .for_each(|node| cluster.hardware(node).leap(LEAP));
        }
        _ => {}
    });
    let mut bills = callers.finish();
    bills.exits.push(NodeExit {
        node: cluster.nodes().position(|it| it == leader),
        at_us: 27_000_000,
        lost: Lost::Latest,
    });
    let shards = logs.shards().clone();
    Run {
        setting,
        bills,
        shards,
    }
}

impl Judged for Run {
    fn findings(&self) -> Vec<Finding> {
        billed(&self.setting, &self.bills, &logs_of(&self.shards))
    }
}

impl Run {
    fn bookings(&mut self) -> impl Iterator<Item = &mut Booking> {
        entries(&mut self.shards)
            .flat_map(|it| &mut it.bookings)
            .map(|it| &mut it.1)
    }

    fn last_books(&mut self) -> &mut Books {
        entries(&mut self.shards)
            .filter_map(|it| it.books.as_mut())
            .last()
            .unwrap()
    }

    /// The calls on a route that have ended like this.
    fn calls(&mut self, route: Route, ending: Ending) -> impl Iterator<Item = &mut BilledCall> {
        let calls = self.bills.tenants.values_mut().flat_map(|it| &mut it.calls);
        calls.filter(move |it| (it.route, it.ending) == (route, ending))
    }

    /// Changes the bookings that are estimates for this cause.
    fn change_estimates(&mut self, cause: EstimateCause, change: impl Fn(&mut Booking)) {
        let estimates = self
            .bookings()
            .filter(|it| it.estimated.is_some_and(|it| it.0 == cause));
        estimates.for_each(change);
    }
}

#[test]
fn a_healthy_run_breaks_no_promise() {
    assert_eq!(HEALTHY.findings(), []);
}

#[test]
fn a_healthy_run_has_every_ending_on_every_route() {
    let mut run = HEALTHY.clone();
    assert_eq!(run.bills.undrawn(), [], "{:?}", run.bills.counts());
    let causes = BTreeSet::from_iter(run.bookings().filter_map(|it| Some(it.estimated?.0)));
    assert_eq!(causes, EstimateCause::ALL.into());
    assert!(run.last_books().ledger.rows.iter().any(|it| it.refund > 0));
    assert!(run.bills.counts().contains_key("spend-with-gap"));
}

#[test]
fn the_rules_of_level_4_break_the_promises() {
    let findings = simulate(true).findings();
    let broken = BTreeSet::from_iter(findings.iter().map(|it| it.check));
    let expected = [
        Check::SettledAsInvoiced,
        Check::EstimatesBounded,
        Check::QuotasAddUp,
    ];
    println!("{findings:#?}");
    assert!(broken.is_superset(&expected.into()), "{broken:?}");
}

#[test]
fn settled_bookings_that_are_not_the_invoice() {
    for route in Route::ALL {
        HEALTHY.finds(Check::SettledAsInvoiced, |run| {
            run.calls(route, Ending::Served)
                .for_each(|it| it.invoice += 1)
        });
    }
    for cause in [
        EstimateCause::NoUsage,
        EstimateCause::Expired,
        EstimateCause::Running,
    ] {
        HEALTHY.finds(Check::SettledAsInvoiced, |run| {
            run.change_estimates(cause, |it| it.estimated = None)
        });
    }
    HEALTHY.finds(Check::SettledAsInvoiced, |run| {
        run.bookings().for_each(|it| it.reversed = 0)
    });
    HEALTHY.finds(Check::SettledAsInvoiced, |run| {
        run.bookings().for_each(|it| it.calls = it.calls.max(1))
    });
}

#[test]
fn calls_without_a_booking_whose_keepers_lived() {
    let forget = |run: &mut Run, route| {
        let tenants = run.bills.tenants.iter();
        let of_route = tenants.filter(|(_, it)| it.calls.iter().all(|it| it.route == route));
        let names = BTreeSet::from_iter(of_route.map(|(name, _)| name.clone()));
        for entry in entries(&mut run.shards) {
            entry
                .bookings
                .retain(|it| !names.contains(it.1.tenant.as_str()));
        }
    };
    for route in [
        Route::LibraryGated,
        Route::LibraryUngated,
        Route::HttpUngated,
        Route::HttpReported,
    ] {
        HEALTHY.finds(Check::AllBooked, |run| forget(run, route));
    }

    HEALTHY.allows(Check::AllBooked, |run| {
        forget(run, Route::LibraryUngated);
        run.bills.reliable_clients.clear();
    });
}

#[test]
fn estimates_that_are_out_of_bounds_or_stay() {
    for cause in [EstimateCause::Partial, EstimateCause::Expired] {
        HEALTHY.finds(Check::EstimatesBounded, |run| {
            run.change_estimates(cause, |it| it.booked /= 100)
        });
        HEALTHY.finds(Check::EstimatesBounded, |run| {
            run.change_estimates(cause, |it| it.booked *= 100)
        });
    }
    HEALTHY.finds(Check::EstimatesBounded, |run| {
        run.change_estimates(EstimateCause::Partial, |it| {
            it.estimated = Some((EstimateCause::NoUsage, 1))
        })
    });
    HEALTHY.finds(Check::EstimatesBounded, |run| {
        let calls = run.calls(Route::HttpGated, Ending::NeverReleased);
        calls.for_each(|it| it.end = Some(Keeper::Cluster))
    });
}

#[test]
fn books_that_differ_from_the_bookings() {
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        run.last_books().ledger.rows[0].settled += 1
    });
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        run.last_books()
            .ledger
            .rows
            .iter_mut()
            .for_each(|it| it.refund = 0)
    });
    HEALTHY.finds(Check::QuotasAddUp, |run| {
        run.last_books()
            .quotas
            .values_mut()
            .for_each(|it| it.micro_usd += 1)
    });
    HEALTHY.finds(Check::QuotasAddUp, |run| {
        run.last_books()
            .quotas
            .values_mut()
            .for_each(|it| it.calls = it.calls.max(1))
    });
    HEALTHY.finds(Check::SpendAddsUp, |run| {
        run.bills.spend.as_mut().unwrap().missing_micro_usd = 0
    });
    HEALTHY.finds(Check::SpendAddsUp, |run| {
        run.bills.spend.as_mut().unwrap().calls -= 1
    });
}

#[test]
fn a_spend_that_is_wrong_after_an_upgrade() {
    HEALTHY.allows(Check::SpendAddsUp, |run| run.setting.mix.upgrade = true);
    let plants: [fn(&mut Spend); 3] = [
        |it| it.own_calls += it.missing_calls + 1,
        |it| it.missing_calls -= 1,
        |it| {
            it.own_calls += std::mem::take(&mut it.missing_calls);
            it.own_micro_usd += std::mem::take(&mut it.missing_micro_usd) + 3;
        },
    ];
    for plant in plants {
        HEALTHY.finds(Check::SpendAddsUp, |run| {
            run.setting.mix.upgrade = true;
            plant(run.bills.spend.as_mut().unwrap());
        });
    }
}
