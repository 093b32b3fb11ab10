//! Keeps a register of each target from the operations and outcomes in the log: what was charged, to which attempt,
//! and how it ended. It takes every decision as given, and finds those that contradict earlier ones.
//!
//! A `charge` is one row of it. `accounts` adds up the rows of each scoped limit, and `money` their prices.

mod accounts;
mod charge;
mod money;

use super::logs::{Accounts, Position};
use super::{Check, Findings, Run};
use crate::workload::record::Progress;
pub(super) use accounts::Account;
use accounts::{Caller, Terms};
pub(super) use charge::{Charge, Status};
use std::collections::BTreeMap;
use weir_admission::limits::{EXPIRE_MIN, RELEASED_MEMORY};
use weir_admission::{
    AdminOperation, AdminOutcome, Admit, AdmitOutcome, Admitted, AskName, CallOutcome,
    CancelOutcome, Deferred, DimensionName, Extend, ExtendOutcome, Kind, LedgerPage, Operation,
    Outcome, Policy, PolicyOutcome, Rejected, Release, ReleaseOutcome, Released, Report,
    ReportOutcome, TakeLedger, TenantName, TenantOutcome, WhenFull, WorkerOperation, WorkerOutcome,
};

/// A log that is silent for this long had no leader: probes ask more often.
const LOG_GAP_US: u64 = 3_000_000;

/// The register of each target that has a policy.
pub(super) type Registers<'a> = BTreeMap<&'a str, Register<'a>>;

/// All that the log says of one target.
pub(super) struct Register<'a> {
    /// The policy in force. Policies of the workload differ only in their caps and prices.
    pub(super) policy: &'a Policy,
    /// By the ask or report that caused each.
    pub(super) charges: BTreeMap<Position, Charge<'a>>,
    /// By id, which the workload keeps unique among tenants.
    pub(super) admissions: BTreeMap<&'a [u8], Admission>,
    /// What a read may see, and from which operation on.
    pub(super) progress: BTreeMap<Progress, Position>,
    /// Likewise for a read of the ledger, in order.
    pub(super) ledgers: Vec<(Position, &'a LedgerPage)>,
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
    for (shard, log) in run.shards {
        let (mut now_us, mut resumed_us) = (0, 0);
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
            };
            let mut add =
                |check, what| found.add(check, format!("shard {shard} entry {index}: {what}"));
            for (position, operation, outcome) in entry.decided(index) {
                if operation
                    .target()
                    .is_some_and(|it| it.as_str() == run.targets.prepaid)
                {
                    continue;
                }
                let at = At { position, ..at };
                if let Err((check, what)) = enter(&mut registers, at, operation, outcome) {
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
            for Accounts {
                target,
                uses,
                ledger,
            } in &entry.accounts
            {
                let Some(register) = registers.get_mut(target.as_str()) else {
                    continue;
                };
                let audit = |shown| register.audit_account(at, shown, run.setting.clocks_are_right);
                let of_ledger = register
                    .audit_ledger(ledger)
                    .map(|what| (Check::LedgerAddsUp, what));
                for (check, what) in uses.iter().filter_map(audit).chain(of_ledger) {
                    add(check, format!("{target} {what}"));
                }
                if register
                    .ledgers
                    .last()
                    .is_none_or(|(_, last)| *last != ledger)
                {
                    register.ledgers.push((at.position, ledger));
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
) -> Entered {
    if let (
        Operation::Admin(AdminOperation::PutPolicy(put)),
        Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put { changed: true, .. })),
    ) = (operation, outcome)
    {
        let register = registers
            .entry(put.target.as_str())
            .or_insert_with(|| Register::new(&put.policy));
        register.policy = &put.policy;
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
        ) => register.report(at, report, *outcome),
        (
            Operation::Admin(AdminOperation::UpdateTenant(update)),
            Outcome::Admin(AdminOutcome::Tenant(TenantOutcome::Updated(_))),
        ) => {
            register
                .terms
                .entry(&update.tenant)
                .or_default()
                .update(update);
            Ok(())
        }
        (
            Operation::Admin(AdminOperation::TakeLedger(take)),
            Outcome::Admin(AdminOutcome::Taken(outcome)),
        ) => register.take(take, *outcome),
        _ => Ok(()),
    }
}

impl Admission {
    /// True if no operation has ended its wait. When it is then forgotten depends on when entries come.
    pub(super) fn was_left_waiting(&self) -> bool {
        self.place.is_some()
    }
}

impl<'a> Register<'a> {
    fn new(policy: &'a Policy) -> Register<'a> {
        Register {
            policy,
            charges: BTreeMap::new(),
            admissions: BTreeMap::new(),
            progress: BTreeMap::new(),
            ledgers: Vec::new(),
            terms: BTreeMap::new(),
            takes: Vec::new(),
        }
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

    /// Runs are too short for a grant to expire.
    fn open_grant(&mut self, grant: Position) -> Option<&mut Charge<'a>> {
        self.charges
            .get_mut(&grant)
            .filter(|it| it.status == Status::Open)
    }

    fn ask(&mut self, at: At, ask: &'a Admit, outcome: &'a AdmitOutcome) -> Entered {
        match outcome {
            AdmitOutcome::Admitted(admitted) if admitted.grant == Some(at.position) => {
                self.decide(at, ask).and(self.grant(at, ask, admitted))
            }
            AdmitOutcome::Admitted(admitted) => self.grant_again(at, ask, admitted),
            AdmitOutcome::Deferred(deferred) => self.defer(at, ask, deferred),
            AdmitOutcome::Rejected(Rejected::Stale | Rejected::IdConflict) => Ok(()),
            AdmitOutcome::Rejected(rejected) => self.reject(at, ask, rejected),
        }
    }

    /// A rejected ask takes back the grant or the place of an earlier one.
    fn reject(&mut self, at: At, ask: &'a Admit, rejected: &Rejected) -> Entered {
        let admission = self.admission(at, &ask.admission_id);
        (admission.place, admission.is_granted) = (None, false);
        let (_, charge) = self.attempt(&ask.admission_id, ask.attempt);
        if let Some(charge) = charge.filter(|it| it.status == Status::Open) {
            charge.end(Status::Refunded, at.now_us);
        }
        let policy = self.policy;
        let is_allowed = match rejected {
            Rejected::QueueMax { limit: None, .. } => policy.queue_max.is_some(),
            Rejected::QueueMax {
                limit: Some(name), ..
            } => (policy.scoped_limits.iter())
                .any(|it| it.name == *name && it.enforce && it.queue_max.is_some()),
            Rejected::Shed => match policy.when_full {
                WhenFull::Refuse => false,
                WhenFull::DropOldest => true,
                WhenFull::ShedLowest => {
                    (policy.priorities.first()).is_some_and(|it| it.name != ask.priority)
                }
            },
            // Their callers know whether to expect these.
            Rejected::NeverFits { .. } | Rejected::Stale | Rejected::IdConflict => true,
            Rejected::QueueFull { .. }
            | Rejected::AccountsFull
            | Rejected::ModelsFull
            | Rejected::Deadline { .. } => false,
        };
        require(
            is_allowed,
            Check::Expected,
            "the policy gives no reason to reject",
        )
    }

    /// An ask is decided anew, which takes back a grant that its attempt owns.
    fn decide(&mut self, at: At, ask: &'a Admit) -> Entered {
        let (attempt, charge) = self.attempt(&ask.admission_id, ask.attempt);
        let (is_newest, may_be_forgotten) =
            (ask.ask > attempt.ask, at.now_us >= attempt.known_until_us);
        (attempt.ask, attempt.known_until_us) = (ask.ask, at.now_us + RELEASED_MEMORY);
        let stays_charged = charge.is_some_and(|charge| {
            if is_newest && charge.status == Status::Open {
                charge.end(Status::Refunded, at.now_us);
            }
            charge.status != Status::Refunded
        });
        require(
            may_be_forgotten || is_newest,
            Check::OneEffect,
            "an old ask is decided anew",
        )?;
        require(
            may_be_forgotten || !stays_charged,
            Check::OneEffect,
            "an attempt that was sent is decided anew",
        )
    }

    fn grant(&mut self, at: At, ask: &'a Admit, admitted: &'a Admitted) -> Entered {
        let caller = Caller {
            tenant: &ask.tenant,
            priority: ask.priority.as_str(),
            labels: &ask.labels,
        };
        let (mut charge, accounts) = (
            Charge::granted(at, caller, admitted, self.policy),
            self.accounts_of(caller),
        );
        charge.accounts.clone_from(&accounts);
        let price = charge.price_of(|_| None);
        self.charges.insert(at.position, charge);
        self.attempt(&ask.admission_id, ask.attempt).0.charge = Some(at.position);
        let admission = self.admission(at, &ask.admission_id);
        admission.place = None;
        admission.is_granted = true;
        admission.grants.push((at.position, at.applied_us));
        self.advance(at, |it| it.admitted += 1);
        // Policies of the workload reserve the upper bound.
        let mut cost: BTreeMap<_, _> = ask.cost.iter().chain(ask.cost_max.iter()).collect();
        let money = DimensionName::new(DimensionName::MICRO_USD).ok();
        cost.extend(money.as_ref().zip(price.map(|it| it.micro_usd())));
        require(
            admitted.charged.iter().eq(cost),
            Check::AllOrNothing,
            "the charge is not the cost",
        )
        .and(self.check_slots(at, &accounts))
    }

    fn grant_again(&mut self, at: At, ask: &'a Admit, admitted: &Admitted) -> Entered {
        let (attempt, charge) = self.attempt(&ask.admission_id, ask.attempt);
        let is_own = attempt.charge == admitted.grant && ask.ask >= attempt.ask;
        let charge = charge.filter(|it| is_own && it.status == Status::Open);
        let charge = charge.ok_or((
            Check::OneEffect,
            "an ask gets a grant that it does not hold",
        ))?;
        // An election in between may have held cluster time back.
        charge.started_by_us = charge.started_by_us.max(at.applied_us + admitted.start_in);
        attempt.ask = ask.ask;
        Ok(())
    }

    fn defer(&mut self, at: At, ask: &'a Admit, deferred: &Deferred) -> Entered {
        let mut unenforced = self.policy.scoped_limits.iter().filter(|it| !it.enforce);
        require(
            !unenforced.any(|it| deferred.limit.as_ref() == Some(&it.name)),
            Check::Expected,
            "a limit that is not enforced holds a call",
        )?;
        let is_duplicate = self.attempt(&ask.admission_id, ask.attempt).0.ask == ask.ask;
        let admission = self.admission(at, &ask.admission_id);
        admission.is_granted = false;
        let is_same = |(ticket, _)| deferred.ticket == Some(ticket);
        if is_duplicate && admission.place.is_some_and(is_same) {
            return Ok(());
        }
        let kept = admission
            .place
            .filter(|(_, until_us)| at.now_us < *until_us);
        // Not `place_until`: the end of a session shortens that.
        admission.place = deferred
            .ticket
            .map(|ticket| (ticket, at.now_us + EXPIRE_MIN));
        require(
            kept.is_none_or(is_same),
            Check::OnePlace,
            "a waiting call gets another place",
        )
        .and(self.decide(at, ask))
    }

    fn release(&mut self, at: At, release: &'a Release, released: Released) -> Entered {
        self.end_grant(at, release, released.outcome)?;
        let charge = self.charges.get(&release.grant);
        let charge = charge.filter(|_| released.outcome != ReleaseOutcome::Unknown);
        require(
            charge.is_none_or(|it| it.may_cost(released.price)),
            Check::LedgerAddsUp,
            "a release names a wrong price",
        )
    }

    fn end_grant(&mut self, at: At, release: &'a Release, outcome: ReleaseOutcome) -> Entered {
        let is_applied = outcome == ReleaseOutcome::Applied;
        let Some(charge) = self.open_grant(release.grant) else {
            return require(
                !is_applied,
                Check::GrantEndsOnce,
                "a grant that is not held is released",
            );
        };
        require(
            is_applied,
            Check::GrantEndsOnce,
            "a grant has ended by itself",
        )?;
        charge.hear(at, release.sent_late);
        charge.response = release.response.as_deref();
        match release.outcome {
            CallOutcome::Ok | CallOutcome::Failed => charge.settle(&release.actual, at.now_us),
            CallOutcome::Throttled { .. } => charge.end(Status::Settled, at.now_us),
            CallOutcome::NotSent => charge.end(Status::Refunded, at.now_us),
        }
        Ok(())
    }

    fn extend(&mut self, at: At, extend: &Extend, outcome: ExtendOutcome) -> Entered {
        let was_held = self
            .open_grant(extend.grant)
            .map(|it| it.hear(at, extend.sent_late))
            .is_some();
        let is_extended = matches!(outcome, ExtendOutcome::Extended { .. });
        require(
            was_held == is_extended,
            Check::GrantEndsOnce,
            "exactly the grants that are held can be extended",
        )
    }

    fn cancel(&mut self, at: At, name: &'a AskName, outcome: CancelOutcome) -> Entered {
        let admission = self.admission(at, &name.admission_id);
        if matches!(outcome, CancelOutcome::Nothing | CancelOutcome::Stale) {
            return Ok(());
        }
        admission.place = None;
        let (attempt, charge) = self.attempt(&name.admission_id, name.attempt);
        let is_newest = name.ask >= attempt.ask;
        attempt.ask = name.ask;
        if outcome == CancelOutcome::PlaceDropped {
            return require(
                is_newest,
                Check::OnePlace,
                "a cancel drops the place of a later ask",
            );
        }
        let charge = charge.filter(|it| it.status == Status::Open);
        charge
            .ok_or((Check::GrantEndsOnce, "a grant that is not held is refunded"))?
            .end(Status::Refunded, at.now_us);
        require(
            is_newest,
            Check::GrantEndsOnce,
            "a cancel refunds the grant of a later ask",
        )
    }

    fn report(&mut self, at: At, report: &'a Report, outcome: ReportOutcome) -> Entered {
        let admission = self.admission(at, &report.admission_id);
        admission.is_reported = true;
        // The place is dropped, unless it is another attempt's.
        admission.place = admission.place.map(|(ticket, _)| (ticket, at.now_us));
        let (attempt, charge) = self.attempt(&report.admission_id, report.attempt);
        let charge = charge.filter(|it| it.status != Status::Refunded);
        if outcome != ReportOutcome::Charged {
            let charge = charge.ok_or((Check::OneEffect, "a reported call is never charged"))?;
            if charge.status == Status::Open {
                charge.settle(&report.actual, at.now_us);
            }
            return Ok(());
        }
        let is_first = charge.is_none() || at.now_us >= attempt.known_until_us;
        attempt.charge = Some(at.position);
        attempt.known_until_us = at.now_us + RELEASED_MEMORY;
        let mut charge = Charge::reported(at, report, self.policy);
        charge.accounts = self.accounts_of(charge.caller);
        self.charges.insert(at.position, charge);
        require(
            is_first,
            Check::OneEffect,
            "a reported call is charged twice",
        )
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
