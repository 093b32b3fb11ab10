//! Keeps the books of each target from the operations and outcomes in the log: what was charged, to which attempt,
//! and how it ended. It takes every decision as given, and finds those that contradict earlier ones.

mod charge;

use super::logs::Position;
use super::{Check, Findings, Run};
use crate::workload::record::Progress;
pub(super) use charge::{Charge, Status};
use std::collections::BTreeMap;
use weir_admission::limits::{EXPIRE_MIN, RELEASED_MEMORY};
use weir_admission::{
    AdminOperation, AdminOutcome, Admit, AdmitOutcome, Admitted, AskName, CallOutcome,
    CancelOutcome, Deferred, Extend, ExtendOutcome, Kind, Operation, Outcome, Policy,
    PolicyOutcome, Rejected, Release, ReleaseOutcome, Report, ReportOutcome, WorkerOperation,
    WorkerOutcome,
};

/// The ledger of each target that has a policy.
pub(super) type Ledgers<'a> = BTreeMap<&'a str, Ledger<'a>>;

/// The books of one target.
pub(super) struct Ledger<'a> {
    /// The policy in force. Policies of the workload differ only in their caps.
    pub(super) policy: &'a Policy,
    /// By the ask or report that caused each.
    pub(super) charges: BTreeMap<Position, Charge<'a>>,
    /// By id, which the workload keeps unique among tenants.
    pub(super) admissions: BTreeMap<&'a [u8], Admission>,
    /// What a read may see, and from which operation on.
    pub(super) progress: BTreeMap<Progress, Position>,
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
    /// Simulated time.
    applied_us: u64,
}

/// The promise that an outcome breaks, and how.
type Booked = Result<(), (Check, &'static str)>;

fn require(holds: bool, check: Check, otherwise: &'static str) -> Booked {
    if holds {
        Ok(())
    } else {
        Err((check, otherwise))
    }
}

pub(super) fn keep<'a>(run: &Run<'a>, found: &mut Findings) -> Ledgers<'a> {
    let mut ledgers = Ledgers::new();
    for (shard, log) in run.shards {
        let mut now_us = 0;
        for (index, entry) in log.batches() {
            now_us = entry.stamp_us.max(now_us);
            for (position, operation, outcome) in entry.decided(index) {
                let at = At {
                    position,
                    now_us,
                    applied_us: entry.at_us,
                };
                if let Err((check, what)) = book(&mut ledgers, at, operation, outcome) {
                    found.add(
                        check,
                        format!(
                            "shard {shard} entry {index}: {what}: {operation:?} -> {outcome:?}"
                        ),
                    );
                }
            }
            for (target, used) in &entry.used {
                if let Some(what) = ledgers
                    .get(target.as_str())
                    .and_then(|it| it.audit(now_us, used))
                {
                    found.add(
                        Check::UseAddsUp,
                        format!("shard {shard} entry {index}: {target} {what}"),
                    );
                }
            }
        }
    }
    ledgers
}

fn book<'a>(
    ledgers: &mut Ledgers<'a>,
    at: At,
    operation: &'a Operation,
    outcome: &'a Outcome,
) -> Booked {
    if let (
        Operation::Admin(AdminOperation::PutPolicy(put)),
        Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put { changed: true, .. })),
    ) = (operation, outcome)
    {
        let ledger = ledgers
            .entry(put.target.as_str())
            .or_insert_with(|| Ledger::new(&put.policy));
        ledger.policy = &put.policy;
        ledger.advance(at, |it| it.version += 1);
    }
    let Some(ledger) = operation
        .target()
        .and_then(|it| ledgers.get_mut(it.as_str()))
    else {
        return Ok(());
    };
    match (operation, outcome) {
        (
            Operation::Worker(WorkerOperation::Admit(ask)),
            Outcome::Worker(WorkerOutcome::Admit(outcome)),
        ) if !ask.dry_run => ledger.ask(at, ask, outcome),
        (
            Operation::Worker(WorkerOperation::Release(release)),
            Outcome::Worker(WorkerOutcome::Release(outcome)),
        ) => ledger.release(at, release, outcome.outcome),
        (
            Operation::Worker(WorkerOperation::Cancel(name)),
            Outcome::Worker(WorkerOutcome::Cancel(outcome)),
        ) => ledger.cancel(at, name, *outcome),
        (
            Operation::Worker(WorkerOperation::Extend(extend)),
            Outcome::Worker(WorkerOutcome::Extend(outcome)),
        ) => ledger.extend(extend, *outcome),
        (
            Operation::Worker(WorkerOperation::Report(report)),
            Outcome::Worker(WorkerOutcome::Report(outcome)),
        ) => ledger.report(at, report, *outcome),
        _ => Ok(()),
    }
}

impl Admission {
    /// True if no operation has ended its wait. When it is then forgotten depends on when entries come.
    pub(super) fn was_left_waiting(&self) -> bool {
        self.place.is_some()
    }
}

impl<'a> Ledger<'a> {
    fn new(policy: &'a Policy) -> Ledger<'a> {
        Ledger {
            policy,
            charges: BTreeMap::new(),
            admissions: BTreeMap::new(),
            progress: BTreeMap::new(),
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

    fn ask(&mut self, at: At, ask: &'a Admit, outcome: &'a AdmitOutcome) -> Booked {
        match outcome {
            AdmitOutcome::Admitted(admitted) if admitted.grant == Some(at.position) => {
                self.decide(at, ask).and(self.grant(at, ask, admitted))
            }
            AdmitOutcome::Admitted(admitted) => self.grant_again(at, ask, admitted),
            AdmitOutcome::Deferred(deferred) => self.defer(at, ask, deferred),
            AdmitOutcome::Rejected(Rejected::Stale | Rejected::IdConflict) => Ok(()),
            // The workload's other rejections are of calls that never had a grant or a ticket.
            AdmitOutcome::Rejected(_) => {
                self.admission(at, &ask.admission_id).place = None;
                Ok(())
            }
        }
    }

    /// An ask is decided anew, which takes back a grant that its attempt owns.
    fn decide(&mut self, at: At, ask: &'a Admit) -> Booked {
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

    fn grant(&mut self, at: At, ask: &'a Admit, admitted: &'a Admitted) -> Booked {
        self.charges
            .insert(at.position, Charge::granted(at, admitted, self.policy));
        self.attempt(&ask.admission_id, ask.attempt).0.charge = Some(at.position);
        let admission = self.admission(at, &ask.admission_id);
        admission.place = None;
        admission.is_granted = true;
        admission.grants.push((at.position, at.applied_us));
        self.advance(at, |it| it.admitted += 1);
        // Policies of the workload reserve the upper bound.
        let cost: BTreeMap<_, _> = ask.cost.iter().chain(ask.cost_max.iter()).collect();
        require(
            admitted.charged.iter().eq(cost),
            Check::AllOrNothing,
            "the charge is not the cost",
        )
    }

    fn grant_again(&mut self, at: At, ask: &'a Admit, admitted: &Admitted) -> Booked {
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

    fn defer(&mut self, at: At, ask: &'a Admit, deferred: &Deferred) -> Booked {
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

    fn release(&mut self, at: At, release: &'a Release, outcome: ReleaseOutcome) -> Booked {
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
        charge.confirm(release.sent_late);
        match release.outcome {
            CallOutcome::Ok | CallOutcome::Failed => charge.settle(&release.actual, at.now_us),
            CallOutcome::Throttled { .. } => charge.end(Status::Settled, at.now_us),
            CallOutcome::NotSent => charge.end(Status::Refunded, at.now_us),
        }
        Ok(())
    }

    fn extend(&mut self, extend: &Extend, outcome: ExtendOutcome) -> Booked {
        let was_held = self
            .open_grant(extend.grant)
            .map(|it| it.confirm(extend.sent_late))
            .is_some();
        let is_extended = matches!(outcome, ExtendOutcome::Extended { .. });
        require(
            was_held == is_extended,
            Check::GrantEndsOnce,
            "exactly the grants that are held can be extended",
        )
    }

    fn cancel(&mut self, at: At, name: &'a AskName, outcome: CancelOutcome) -> Booked {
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

    fn report(&mut self, at: At, report: &'a Report, outcome: ReportOutcome) -> Booked {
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
        self.charges
            .insert(at.position, Charge::reported(at, report, self.policy));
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
            .filter(|(limit, _)| limit.kind == Kind::Sliding)
            .find_map(|(limit, used)| {
                let sum_within = |period_us: u64| -> u64 {
                    let counting = self
                        .charges
                        .values()
                        .filter(|it| it.arrived_by_us() + period_us > now_us);
                    counting.map(|it| it.units(limit)).sum()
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
