//! Accounts, slots, fixed windows and the ledger.

use super::harness::{Judged, SECOND};
use super::workload::{HEALTHY, Run};
use std::collections::BTreeMap;
use weir_admission::{
    AdminOperation, AdminOutcome, AdmitOutcome, Calendar, LimitName, Operation, Outcome,
    PolicyOutcome, ReportOutcome, SystemOperation, SystemOutcome, TakeOutcome, TenantName,
    WorkerOperation, WorkerOutcome,
};
use weir_chaos::judge::Check;
use weir_chaos::judge::logs::Accounts;
use weir_chaos::workload::record::{Reply, Request};
use weir_client::Mode;

impl Run {
    fn accounts(&mut self) -> impl Iterator<Item = &mut Accounts> {
        self.all_entries().flat_map(|it| &mut it.accounts)
    }

    /// Changes what the replica has shown of a scoped limit's use.
    fn change_use(&mut self, limit: &str, change: impl Fn(u64) -> u64) {
        let uses = self.accounts().flat_map(|it| &mut it.uses);
        uses.filter(|it| it.limit.as_str() == limit)
            .for_each(|it| it.used = change(it.used));
    }

    /// As if the rules had decided by a larger cap than the policy has.
    fn lower_cap(&mut self, limit: &str, cap: u64) {
        for operation in self.operations() {
            if let Operation::Admin(AdminOperation::PutPolicy(put)) = operation {
                let limits = put.policy.scoped_limits.iter_mut();
                limits
                    .filter(|it| it.name.as_str() == limit)
                    .for_each(|it| it.cap = cap);
            }
        }
    }
}

#[test]
fn accounts_that_are_too_full() {
    HEALTHY.finds(Check::AccountCaps, |run| run.lower_cap("family", 100));
    HEALTHY.finds(Check::AccountCaps, |run| {
        for operation in run.operations() {
            if let Operation::Worker(WorkerOperation::Admit(ask)) = operation {
                ask.tenant = TenantName::new("small").unwrap();
            }
        }
    });
    HEALTHY.finds(Check::AccountCaps, |run| {
        for operation in run.operations() {
            if let Operation::Admin(AdminOperation::UpdateTenant(update)) = operation {
                update.caps = [(LimitName::new("quota").unwrap(), Some(0))].into();
            }
        }
    });
    HEALTHY.finds(Check::UseAddsUp, |run| run.change_use("quota", |_| 0));
    HEALTHY.finds(Check::Expected, |run| {
        run.change_outcomes(|_, outcome| {
            if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) = outcome
            {
                deferred.limit = LimitName::new("trial").ok();
            }
        })
    });
}

#[test]
fn slots_that_are_shared_lost_or_never_freed() {
    HEALTHY.finds(Check::SlotsHeld, |run| run.lower_cap("running", 2));
    HEALTHY.finds(Check::SlotsHeld, |run| {
        run.change_use("running", |used| used.min(2))
    });
    HEALTHY.finds(Check::SlotsReturn, |run| {
        run.change_use("running", |used| used.max(1))
    });
    HEALTHY.finds(Check::HeartbeatsSent, |run| {
        run.setting.faults.end = 20 * SECOND;
        run.operations()
            .filter(|it| matches!(it, Operation::Worker(WorkerOperation::Extend(_))))
            .for_each(|it| *it = Operation::System(SystemOperation::Tick));
    });
}

#[test]
fn fixed_windows_that_reset_at_wrong_times() {
    HEALTHY.finds(Check::WindowCaps, |run| {
        run.sends(Some(Mode::Closed)).for_each(|it| it.sent_us /= 3)
    });
    HEALTHY.finds(Check::WindowCaps, |run| {
        run.setting.clocks_are_right = false;
        run.lower_cap("window", 1);
    });
    HEALTHY.finds(Check::WindowsReset, |run| {
        run.change_use("budget", |used| used.max(450))
    });
    HEALTHY.finds(Check::CalendarTrue, |run| {
        for operation in run.operations() {
            if let Operation::System(SystemOperation::Calendar(calendar)) = operation {
                calendar.wall += 2_000_000;
            }
        }
    });
    HEALTHY.finds(Check::CalendarTrue, |run| {
        let ending = Calendar {
            ends_downtime: true,
            ..Calendar::default()
        };
        run.setting.clocks_are_right = false;
        for entry in run.entries_from(64).take(2) {
            entry.operations.push(ending.clone().into());
            entry.outcomes.push(Outcome::System(SystemOutcome::Noted));
        }
    });
}

#[test]
fn a_ledger_that_does_not_add_up() {
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        let rows = run.accounts().flat_map(|it| &mut it.ledger.rows);
        rows.last().unwrap().settled += 1;
    });
    let taken = |outcome| Outcome::Admin(AdminOutcome::Taken(outcome));
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        run.replace_outcomes(&taken(TakeOutcome::Already), &taken(TakeOutcome::Taken))
    });
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        run.change_outcomes(|_, outcome| {
            if let Outcome::Worker(WorkerOutcome::Release(released)) = outcome {
                released.price = released.price.map(|price| price + 1);
            }
        })
    });
    HEALTHY.finds(Check::AcknowledgedSurvives, |run| {
        for exchange in &mut run.record.exchanges {
            if let Some((_, Reply::ReadLedger(page))) = &mut exchange.reply {
                page.takes += 1;
            }
        }
    });
}

/// Doubles the prices just before a priced report and restores them just after it. Returns when that entry was applied.
fn overtake_a_report(run: &mut Run) -> u64 {
    let charged = Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Charged));
    let mut puts = BTreeMap::new();
    for entry in run.all_entries() {
        for operation in &entry.operations {
            if let Operation::Admin(AdminOperation::PutPolicy(put)) = operation {
                puts.insert(put.target.clone(), put.clone());
            }
        }
        // The last of its entry, so that no grant changes its position.
        if let Some(Operation::Worker(WorkerOperation::Report(report))) = entry.operations.last()
            && report.billing.price > Some(0)
            && entry.outcomes.last() == Some(&charged)
        {
            let usual = puts[&report.target].clone();
            let mut dearer = usual.clone();
            let by_value = dearer
                .policy
                .prices
                .values_mut()
                .flat_map(BTreeMap::values_mut);
            by_value
                .flat_map(BTreeMap::values_mut)
                .for_each(|it| *it *= 2);
            let last: usize = entry.operations.len() - 1;
            for (offset, put) in [(last, dearer), (last + 2, usual)] {
                let outcome = PolicyOutcome::Put {
                    version: 0,
                    changed: true,
                };
                entry
                    .operations
                    .insert(offset, Operation::Admin(AdminOperation::PutPolicy(put)));
                entry
                    .outcomes
                    .insert(offset, Outcome::Admin(AdminOutcome::Policy(outcome)));
            }
            return entry.at_us;
        }
    }
    panic!("no priced report ends an entry")
}

#[test]
fn a_report_pays_earlier_prices_only_if_it_was_sent_before_they_changed() {
    HEALTHY.allows(Check::LedgerAddsUp, |run| _ = overtake_a_report(run));
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        let changed_us: u64 = overtake_a_report(run);
        for exchange in &mut run.record.exchanges {
            if matches!(exchange.request, Request::Report(_)) {
                exchange.sent.at_us = exchange.sent.at_us.max(changed_us + 1);
            }
        }
    });
}
