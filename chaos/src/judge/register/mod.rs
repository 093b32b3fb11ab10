//! Keeps a register of each target from the operations and outcomes in the log: what was charged, to which attempt,
//! and how it ended. It takes every decision as given, and finds those that contradict earlier ones.
//!
//! A `charge` is one row of it. `asks` and `ends` enter the operations. `accounts` adds up the rows of each scoped limit,
//! and `money` their prices.

mod accounts;
mod asks;
mod charge;
mod ends;
mod money;

use super::logs::{Accounts, Position};
use super::{Check, Findings, Run, is_judged_apart};
use crate::workload::record::Progress;
pub(super) use accounts::AccountKey;
use accounts::Terms;
pub(super) use charge::{Charge, Status};
use money::FirstReports;
use std::collections::BTreeMap;
use weir_admission::{
    AdjustTenant, AdminOperation, AdminOutcome, Kind, LedgerPage, Operation, Outcome, Policy,
    PolicyOutcome, Rules, SystemOperation, TakeLedger, TenantName, TenantOutcome, WorkerOperation,
    WorkerOutcome,
};

/// A log that is silent for this long had no leader: probes ask more often.
const LOG_GAP_US: u64 = 3_000_000;

/// The register of each target that has a policy.
pub(super) type Registers<'a> = BTreeMap<&'a str, Register<'a>>;

/// All that the log says of one target.
pub(super) struct Register<'a> {
    /// The policy in force. Policies of the workload differ only in their caps and prices.
    pub(super) policy: &'a Policy,
    /// The earlier policies, each with the simulated time at which the next one was applied.
    replaced: Vec<(&'a Policy, u64)>,
    /// By the ask or report that caused each.
    pub(super) charges: BTreeMap<Position, Charge<'a>>,
    /// By id, which the workload keeps unique among tenants.
    pub(super) admissions: BTreeMap<&'a [u8], Admission>,
    /// What a read may see, and from which operation on.
    pub(super) progress: BTreeMap<Progress, Position>,
    /// Likewise for a read of the ledger, in order.
    pub(super) ledgers: Vec<(Position, &'a LedgerPage)>,
    /// The adjustments that were applied, each with its cluster time. Those of the workload only raise caps.
    pub(super) additions: Vec<(u64, &'a AdjustTenant)>,
    terms: BTreeMap<&'a TenantName, Terms<'a>>,
    takes: Vec<&'a TakeLedger>,
}

/// One logical call.
#[derive(Default)]
pub(super) struct Admission {
    attempts: BTreeMap<u64, Attempt>,
    /// Its ticket, and until when that is certainly kept.
    place: Option<(u64, u64)>,
    /// Its grants, each with the simulated time at which it was applied.
    pub(super) grants: Vec<(Position, u64)>,
    /// The cluster time of its last operation.
    pub(super) active_us: u64,
    /// True if its last decision was a grant.
    pub(super) is_granted: bool,
    /// True once a report of it was applied.
    pub(super) is_reported: bool,
}

#[derive(Default)]
struct Attempt {
    /// The highest ask that was decided or cancelled.
    ask: u32,
    /// Its newest charge.
    charge: Option<Position>,
    /// Until this cluster time, Weir must recognise its messages.
    known_until_us: u64,
    /// The charge that it had when an ask came after that time. Weir cannot recall that charge at the next asks either.
    forgotten: Option<Position>,
}

/// Where and when an operation was applied.
#[derive(Clone, Copy)]
struct At {
    position: Position,
    /// Cluster time.
    now_us: u64,
    /// The cluster time at which the last gap in the log ended.
    resumed_us: u64,
    /// Simulated time.
    applied_us: u64,
    /// The shard's rules.
    rules: Rules,
    /// See [`Setting::clocks_are_right`](crate::workload::Setting::clocks_are_right).
    clocks_are_right: bool,
}

/// The promise that an outcome breaks, and how.
type Entered = Result<(), (Check, &'static str)>;

fn require(holds: bool, check: Check, otherwise: &'static str) -> Entered {
    if holds {
        Ok(())
    } else {
        Err((check, otherwise))
    }
}

pub(super) fn keep<'a>(run: &Run<'a>, found: &mut Findings) -> Registers<'a> {
    let mut registers = Registers::new();
    let first_reports = FirstReports::of(run.record);
    for (shard, log) in run.shards {
        let (mut now_us, mut resumed_us, mut rules) = (0, 0, Rules::V1);
        for (index, entry) in log.batches() {
            if entry.stamp_us > now_us + LOG_GAP_US {
                resumed_us = entry.stamp_us;
            }
            now_us = entry.stamp_us.max(now_us);
            let at = At {
                position: Position { index, offset: 0 },
                now_us,
                resumed_us,
                applied_us: entry.at_us,
                rules,
                clocks_are_right: run.setting.clocks_are_right,
            };
            let mut add =
                |check, what| found.add(check, format!("shard {shard} entry {index}: {what}"));
            for (position, operation, outcome) in entry.decided(index) {
                if let Operation::System(SystemOperation::Upgrade(newer)) = operation {
                    rules = rules.max(*newer);
                }
                if operation.target().is_some_and(|it| {
                    it.as_str() == run.targets.prepaid || is_judged_apart(it.as_str())
                }) {
                    continue;
                }
                let at = At {
                    position,
                    rules,
                    ..at
                };
                let entered = enter(&mut registers, at, operation, outcome, &first_reports);
                if let Err((check, what)) = entered {
                    add(check, format!("{what}: {operation:?} -> {outcome:?}"));
                }
            }
            for (target, used) in &entry.used {
                if let Some(what) = registers
                    .get(target.as_str())
                    .and_then(|it| it.audit(now_us, used))
                {
                    add(Check::UseAddsUp, format!("{target} {what}"));
                }
            }
            for accounts @ Accounts { target, .. } in &entry.accounts {
                let Some(register) = registers.get_mut(target.as_str()) else {
                    continue;
                };
                for (check, what) in register.audit_all(at, accounts) {
                    add(check, format!("{target} {what}"));
                }
            }
        }
    }
    registers
}

fn enter<'a>(
    registers: &mut Registers<'a>,
    at: At,
    operation: &'a Operation,
    outcome: &'a Outcome,
    first_reports: &FirstReports<'_>,
) -> Entered {
    if let (
        Operation::Admin(AdminOperation::PutPolicy(put)),
        Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put { changed: true, .. })),
    ) = (operation, outcome)
    {
        let register = registers
            .entry(put.target.as_str())
            .and_modify(|it| it.replace_policy(at, &put.policy))
            .or_insert_with(|| Register::new(&put.policy));
        register.advance(at, |it| it.version += 1);
    }
    let Some(register) = operation
        .target()
        .and_then(|it| registers.get_mut(it.as_str()))
    else {
        return Ok(());
    };
    match (operation, outcome) {
        (
            Operation::Worker(WorkerOperation::Admit(ask)),
            Outcome::Worker(WorkerOutcome::Admit(outcome)),
        ) if !ask.dry_run => register.ask(at, ask, outcome),
        (
            Operation::Worker(WorkerOperation::Release(release)),
            Outcome::Worker(WorkerOutcome::Release(outcome)),
        ) => register.release(at, release, *outcome),
        (
            Operation::Worker(WorkerOperation::Cancel(name)),
            Outcome::Worker(WorkerOutcome::Cancel(outcome)),
        ) => register.cancel(at, name, *outcome),
        (
            Operation::Worker(WorkerOperation::Extend(extend)),
            Outcome::Worker(WorkerOutcome::Extend(outcome)),
        ) => register.extend(at, extend, *outcome),
        (
            Operation::Worker(WorkerOperation::Report(report)),
            Outcome::Worker(WorkerOutcome::Report(outcome)),
        ) => register.report(at, report, *outcome, first_reports),
        (
            Operation::Admin(AdminOperation::UpdateTenant(update)),
            Outcome::Admin(AdminOutcome::Tenant(TenantOutcome::Updated(_))),
        ) => {
            let terms = register.terms.entry(&update.tenant).or_default();
            terms.update(update);
            Ok(())
        }
        (
            Operation::Admin(AdminOperation::AdjustTenant(adjust)),
            Outcome::Admin(AdminOutcome::Tenant(TenantOutcome::Adjusted { is_new: true })),
        ) => register.add(at, adjust),
        (
            Operation::Admin(AdminOperation::TakeLedger(take)),
            Outcome::Admin(AdminOutcome::Taken(outcome)),
        ) => register.take(take, *outcome),
        _ => Ok(()),
    }
}

impl Admission {
    /// The most reports of it that the rules may remember.
    pub(super) fn reports_max(&self) -> usize {
        usize::from(self.is_reported) * self.attempts.len()
    }

    /// True if no operation has ended its wait. When it is then forgotten depends on when entries come.
    pub(super) fn was_left_waiting(&self) -> bool {
        self.place.is_some()
    }
}

impl<'a> Register<'a> {
    fn new(policy: &'a Policy) -> Register<'a> {
        Register {
            policy,
            replaced: Vec::new(),
            charges: BTreeMap::new(),
            admissions: BTreeMap::new(),
            progress: BTreeMap::new(),
            ledgers: Vec::new(),
            additions: Vec::new(),
            terms: BTreeMap::new(),
            takes: Vec::new(),
        }
    }

    fn replace_policy(&mut self, at: At, policy: &'a Policy) {
        self.replaced.push((self.policy, at.applied_us));
        self.policy = policy;
    }

    fn advance(&mut self, at: At, change: impl FnOnce(&mut Progress)) {
        let mut progress = self
            .progress
            .keys()
            .next_back()
            .copied()
            .unwrap_or_default();
        change(&mut progress);
        self.progress.insert(progress, at.position);
    }

    fn admission(&mut self, at: At, id: &'a [u8]) -> &mut Admission {
        let admission = self.admissions.entry(id).or_default();
        admission.active_us = at.now_us;
        admission
    }

    /// An attempt and its newest charge.
    fn attempt(&mut self, id: &'a [u8], attempt: u64) -> (&mut Attempt, Option<&mut Charge<'a>>) {
        let attempt = self
            .admissions
            .entry(id)
            .or_default()
            .attempts
            .entry(attempt)
            .or_default();
        let charge = attempt.charge.and_then(|it| self.charges.get_mut(&it));
        (attempt, charge)
    }

    /// Audits the accounts and the ledger that a replica shows, and notes the ledger for reads.
    fn audit_all(&mut self, at: At, shown: &'a Accounts) -> Vec<(Check, String)> {
        let Accounts { uses, ledger, .. } = shown;
        if self.ledgers.last().is_none_or(|(_, last)| *last != ledger) {
            self.ledgers.push((at.position, ledger));
        }
        let of_accounts = (uses.iter()).filter_map(|it| self.audit_account(at, it));
        let of_ledger = self.audit_ledger(ledger);
        of_accounts
            .chain(of_ledger.map(|what| (Check::LedgerAddsUp, what)))
            .collect()
    }

    /// Compares the units that each sliding limit counts with the charges that must, and those that may still count.
    fn audit(&self, now_us: u64, used: &[u64]) -> Option<String> {
        let limits = self.policy.limits.iter().zip(used);
        limits
            .filter(|(limit, _)| match limit.kind {
                Kind::Sliding => true,
                // It forgets its use gradually, and `caps` checks that it does so no faster than it may.
                Kind::Bucket => false,
            })
            .find_map(|(limit, used)| {
                let sum_within = |period_us: u64| -> u64 {
                    let counting = self
                        .charges
                        .values()
                        .filter(|it| it.arrived_by_us() + period_us > now_us);
                    counting.map(|it| it.units(&limit.dimension)).sum()
                };
                // Drift and the resolution of a window add less than half a percent to the period.
                let (least, most) = (
                    sum_within(limit.per),
                    sum_within(limit.per + limit.per / 200),
                );
                let what = || {
                    format!(
                        "counts {used} {}, but charges add up to {least} to {most}",
                        limit.dimension
                    )
                };
                (!(least..=most).contains(used)).then(what)
            })
    }
}
