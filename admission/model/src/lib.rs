//! A second implementation of the rules, as naive as possible: names instead of digests, linear searches, a
//! list of all starts instead of log buckets, and sums recomputed for every question.
//!
//! It is written from the public documentation, not from the code under test. Where an
//! answer depends on an open choice, such as the width of a log bucket or the number of records that a sweep
//! checks, the choice is repeated here. The bounds on tickets and ids are not modelled: histories stay far
//! below them.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "only tests use the model, and it should stop where it meets the unexpected"
)]

mod accounts;
mod admit;
mod billed;
mod ends;
mod estimate;
mod form;
mod loans;
mod meter;
mod order;
mod policy;
mod prepaid;
mod time;
mod totals;
mod view;

pub use accounts::Auditor;
use form::{rule, well_counted, well_formed, well_named};
use meter::Meter;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    AdminOperation, AdminOutcome, Amounts, AskName, BranchId, DimensionName, GrantId, Operation,
    Outcome, Policy, PolicyOutcome, Principal, PriorityName, Refusal, Renew, Rules, Stamp,
    SystemOperation, SystemOutcome, TargetName, TargetView, TenantName, WorkerOperation,
    WorkerOutcome,
};

/// Units by dimension, without zeros.
pub(crate) type Units = BTreeMap<DimensionName, u64>;
/// Identifies a call: its tenant and admission id.
type CallName = (TenantName, Box<[u8]>);
/// A tenant in a priority.
type QueueName = (TenantName, PriorityName);

const SECOND: u64 = 1_000_000;

/// One shard.
#[derive(Default)]
pub struct Model {
    now: u64,
    targets: BTreeMap<TargetName, Target>,
    /// The target that was swept last in turn.
    last_swept: Option<TargetName>,
    rules: Rules,
}

/// A target: policy, use, waiting and running calls.
#[derive(Default)]
struct Target {
    now: u64,
    version: u64,
    policy: Option<Policy>,
    /// The dimensions of the last policy.
    counted: BTreeSet<DimensionName>,
    /// Those of all policies.
    ever_counted: BTreeSet<DimensionName>,
    meters: Vec<Meter>,
    /// Limits of earlier policies, and when their use expires.
    former: Vec<(Meter, u64)>,
    classes: Vec<Class>,
    queues: BTreeMap<QueueName, Queue>,
    calls: BTreeMap<CallName, ModelCall>,
    grants: BTreeMap<GrantId, Record>,
    /// When to forget inactive calls, expire grants, and forget ended grants.
    to_forget: Vec<(u64, CallName)>,
    to_expire: Vec<(u64, u64)>,
    ended: Vec<(u64, GrantId)>,
    /// Items at the front of `to_expire` that the compaction under way has kept.
    compacted: usize,
    /// Tenants without tickets and grants, in the order in which they became idle.
    idle: Vec<(u64, QueueName)>,
    /// Largest start tag of a priority that was served.
    virtual_time: i128,
    last_start: u64,
    held_until: u64,
    lateness: u64,
    /// Callers that do not return, of 1024.
    missing: u64,
    /// Returns in time since earliest starts last changed.
    punctual: u64,
    overslept: u64,
    /// Callers that stayed away, less those that returned when due, from 0 to 20.
    suspicion: u64,
    rules: Rules,
    /// The attempts that were reported, and when to forget each.
    reported: Vec<(u64, CallName, u64)>,
    /// From the calls of all tenants.
    learned: BTreeMap<DimensionName, estimate::Learned>,
    largest: Units,
    next_serial: u64,
    served: bool,
    loans: BTreeMap<BranchId, loans::Loan>,
    /// No blocks are given before this.
    recalled_until: u64,
}

/// A priority of the policy.
struct Class {
    name: PriorityName,
    weight: u32,
    strict: bool,
    starvation_limit: Option<u32>,
    /// Its starts in a row while lower calls waited, up to that limit.
    run: u32,
    tag: i128,
    /// Largest start tag of a ticket that was served.
    virtual_time: i128,
    last_ask: Option<(u64, Units)>,
    admitted: u64,
    deferred: u64,
    rejected: u64,
    throttled: u64,
    /// For each grant that was replaced, whether its caller named a window.
    late: Vec<bool>,
    served_ns: i128,
}

/// A tenant in a priority.
struct Queue {
    weight: u32,
    /// Finish tag of its last ticket.
    finish: i128,
    /// Start tag of the next call that it is served.
    tag: i128,
    grants: u32,
    learned: BTreeMap<DimensionName, estimate::Learned>,
    idle_since: u64,
    listed: bool,
}

/// One logical call.
struct ModelCall {
    owner: Principal,
    /// Priority, costs and labels; `None` before the first ask.
    stands_for: Option<(PriorityName, Amounts, Amounts, u64)>,
    queue: Option<QueueName>,
    attempt: u64,
    ask: u32,
    /// Earlier attempts, and whether each left a charge.
    closed: Vec<(u64, bool)>,
    /// Those of them that had a grant, each with its last ask.
    replaced: Vec<(u64, u32, GrantId)>,
    has: Has,
    forget_at: u64,
}

enum Has {
    Nothing,
    Ticket(Ticket),
    Grant(GrantId),
    /// It was sent ungated and is charged.
    Report,
}

#[derive(Clone)]
struct Ticket {
    tag: i128,
    serial: u64,
    units: Units,
    share: i128,
    due: u64,
    /// When its caller counts as active, until a sweep has seen that time.
    sleeps_until: Option<u64>,
    /// The same time, which no sweep clears.
    active_from: u64,
    /// When it is dropped, if it is not in the queue.
    lapsed: Option<u64>,
}

#[expect(clippy::large_enum_variant, reason = "histories have few grants")]
enum Record {
    Live(Grant),
    Ended {
        call: CallName,
        owner: Principal,
        expired: bool,
    },
}

#[derive(Clone)]
struct Grant {
    call: CallName,
    queue: QueueName,
    owner: Principal,
    start: u64,
    /// How late it may be sent, unless the policy says.
    window: Option<u64>,
    charge: Charge,
    share: i128,
    tag: i128,
    serial: u64,
    expires: u64,
    /// Of a prepaid grant.
    validity: u64,
    step: Option<prepaid::Step>,
}

/// A charge; part of it may be an estimate.
#[derive(Clone)]
struct Charge {
    units: Units,
    /// Lower bounds, and the running cost of each estimated dimension with its variance.
    guess: Option<(Units, BTreeMap<DimensionName, Guessed>)>,
    /// 0 unless it is prepaid.
    calls: u32,
}

/// Units and their variance.
type Guessed = (u64, u128);

impl Charge {
    fn exact(units: Units) -> Charge {
        Charge {
            units,
            guess: None,
            calls: 0,
        }
    }

    /// What limits count until the call ends.
    fn running(&self, dimension: &DimensionName) -> meter::Counted {
        let mut counted = self.settled(dimension, of(&self.units, dimension));
        if let Some(logged) = self.guess.as_ref().and_then(|it| it.1.get(dimension)) {
            (counted.logged, counted.late) = (*logged, 0);
        }
        counted
    }

    /// What they count of a call that has `used` this much.
    fn settled(&self, dimension: &DimensionName, used: u64) -> meter::Counted {
        let late = match &self.guess {
            Some((lower, guessed)) if guessed.contains_key(dimension) => {
                used.saturating_sub(of(lower, dimension))
            }
            _ => 0,
        };
        meter::Counted {
            paced: used,
            logged: (used, 0),
            early: used - late,
            late,
        }
    }
}

fn of(units: &Units, dimension: &DimensionName) -> u64 {
    units.get(dimension).copied().unwrap_or(0)
}

impl Model {
    /// A shard under these `rules`, from the third on, until an operation upgrades it. Before the fifth, it answers only for plain
    /// limits without branches, under policies that reserve the upper bound of a cost, and whose buckets have bursts longer than their margins.
    pub fn with_rules(rules: Rules) -> Model {
        Model {
            rules,
            ..Model::default()
        }
    }

    /// Like [`weir_admission::State::apply`].
    pub fn apply(&mut self, index: u64, stamp: Stamp, batch: &[Operation]) -> Vec<Outcome> {
        self.now = self.now.max(stamp.as_micros());
        for target in self.targets.values_mut() {
            target.now = self.now;
        }
        // Deleted targets are removed when their use has expired.
        let now = self.now;
        self.targets
            .retain(|_, target| target.policy.is_some() || target.use_expires_at() > now);
        self.sweep_next();
        let mut outcomes = Vec::new();
        let is_run = |one: &Operation, next: &Operation| {
            one.as_worker().and(next.as_worker()).is_some() && one.target() == next.target()
        };
        // Each operation pays for a sweep. Those of a run of calls to one target all come before its first.
        for run in batch.chunk_by(is_run) {
            if let Some(target) = run[0].target().and_then(|name| self.targets.get_mut(name)) {
                run.iter().for_each(|_| target.sweep());
            }
            for operation in run {
                let offset = outcomes.len() as u32;
                let outcome = self.one(GrantId { index, offset }, operation);
                outcomes.push(outcome.unwrap_or_else(Outcome::Refused));
            }
        }
        outcomes
    }

    /// Sweeps one target in turn, by name. After the last one, a turn is skipped.
    fn sweep_next(&mut self) {
        let last = self.last_swept.take();
        for (name, target) in &mut self.targets {
            if last.as_ref().is_none_or(|last| name > last) {
                target.sweep();
                self.last_swept = Some(name.clone());
                return;
            }
        }
    }

    fn one(&mut self, id: GrantId, operation: &Operation) -> Result<Outcome, Refusal> {
        match operation {
            Operation::Worker(WorkerOperation::Admit(admit)) => {
                well_formed(admit)?;
                self.in_force(&admit.target)?.admit(id, admit)
            }
            Operation::Worker(WorkerOperation::Release(release)) => {
                if let Some(told) = &release.prepaid {
                    well_counted(told)?;
                }
                self.known(&release.target)?.release(release)
            }
            Operation::Worker(WorkerOperation::Cancel(cancel)) => self.cancel(cancel),
            Operation::Worker(WorkerOperation::Extend(extend)) => {
                self.known(&extend.target)?.extend(extend)
            }
            Operation::Worker(WorkerOperation::Unwake(unwake)) => {
                well_named(&unwake.admission_id)?;
                self.in_force(&unwake.target)?.unwake(unwake);
                Ok(Outcome::Worker(WorkerOutcome::Unwoken))
            }
            Operation::Worker(WorkerOperation::Report(report)) => {
                well_named(&report.admission_id)?;
                self.in_force(&report.target)?.report(report)
            }
            Operation::Admin(AdminOperation::PutPolicy(put)) => {
                let outcome = self.put(&put.target, &put.policy, put.expected_version);
                Ok(Outcome::Admin(AdminOutcome::Policy(outcome)))
            }
            Operation::Admin(AdminOperation::DeletePolicy(delete)) => {
                let outcome = self.delete(&delete.target, delete.expected_version)?;
                Ok(Outcome::Admin(AdminOutcome::Policy(outcome)))
            }
            Operation::System(SystemOperation::Seed(_)) => {
                Ok(Outcome::System(SystemOutcome::Seeded))
            }
            Operation::Admin(AdminOperation::Resume(name)) => {
                let target = self.in_force(name)?;
                let held_for = std::mem::take(&mut target.held_until).saturating_sub(target.now);
                target.distrust_sleepers();
                Ok(Outcome::Admin(AdminOutcome::Resumed { held_for }))
            }
            Operation::System(SystemOperation::Upgrade(rules)) => {
                self.upgrade(*rules);
                Ok(Outcome::System(SystemOutcome::Upgraded))
            }
            Operation::System(SystemOperation::Renew(renew)) => self.renew(renew),
            Operation::System(SystemOperation::Calendar(_)) => {
                Ok(Outcome::System(SystemOutcome::Noted))
            }
            Operation::System(SystemOperation::Tick) => {
                self.targets.values_mut().for_each(Target::tick);
                Ok(Outcome::System(SystemOutcome::Noted))
            }
            Operation::System(SystemOperation::UnwakeInherited(_)) if self.rules < Rules::V5 => {
                Err(Refusal::RulesTooOld)
            }
            Operation::System(SystemOperation::UnwakeInherited(it)) => {
                self.in_force(&it.target)?
                    .unwake_inherited(it.until.as_micros());
                Ok(Outcome::System(SystemOutcome::Noted))
            }
            // Histories have none of these.
            Operation::Admin(
                AdminOperation::UpdateTenant(_)
                | AdminOperation::TakeLedger(_)
                | AdminOperation::AdjustTenant(_)
                | AdminOperation::WalkTenant(_)
                | AdminOperation::ResetLimit(_),
            )
            | Operation::System(SystemOperation::Delivered(_)) => Err(Refusal::RulesTooOld),
        }
    }

    fn upgrade(&mut self, rules: Rules) {
        self.rules = self.rules.max(rules);
        for target in self.targets.values_mut() {
            if rules >= Rules::V4 && target.rules < Rules::V4 {
                (target.suspicion, target.overslept) = (8, 0);
            }
            target.rules = self.rules;
        }
    }

    fn renew(&mut self, renew: &Renew) -> Result<Outcome, Refusal> {
        let (is_next, is_short) = (renew.number > renew.answered, renew.used.len() <= 32);
        rule(is_next, "number", "must be above answered")?;
        rule(is_short, "used", "must have at most 32 limits")?;
        let outcome = self.in_force(&renew.target)?.extend_loan(renew);
        Ok(Outcome::System(SystemOutcome::Renew(outcome)))
    }

    fn cancel(&mut self, cancel: &AskName) -> Result<Outcome, Refusal> {
        well_named(&cancel.admission_id)?;
        self.known(&cancel.target)?.cancel(cancel)
    }

    /// A target with a policy.
    fn in_force(&mut self, name: &TargetName) -> Result<&mut Target, Refusal> {
        let target = self.known(name)?;
        match target.policy {
            Some(_) => Ok(target),
            None => Err(Refusal::TargetUnknown),
        }
    }

    /// A target with or without a policy: grants outlive their policy.
    fn known(&mut self, name: &TargetName) -> Result<&mut Target, Refusal> {
        self.targets.get_mut(name).ok_or(Refusal::TargetUnknown)
    }

    fn version(&self, name: &TargetName) -> u64 {
        match self.targets.get(name) {
            Some(target) if target.policy.is_some() => target.version,
            Some(_) | None => 0,
        }
    }

    fn put(&mut self, name: &TargetName, policy: &Policy, expected: Option<u64>) -> PolicyOutcome {
        if let Some(violation) = policy.violations().first() {
            let violation = format!("{}: {}", violation.field, violation.description);
            return PolicyOutcome::Invalid { violation };
        }
        let version = self.version(name);
        if expected.is_some_and(|expected| expected != version) {
            return PolicyOutcome::Conflict { version };
        }
        let now = self.now;
        let target = self.targets.entry(name.clone()).or_insert_with(|| Target {
            now,
            lateness: order::LATENESS_START,
            rules: self.rules,
            ..Target::default()
        });
        let changed = target.policy.as_ref() != Some(policy);
        if changed {
            target.put(policy);
        }
        PolicyOutcome::Put {
            version: target.version,
            changed,
        }
    }

    fn delete(
        &mut self,
        name: &TargetName,
        expected: Option<u64>,
    ) -> Result<PolicyOutcome, Refusal> {
        let version = self.version(name);
        if version == 0 {
            return Err(Refusal::TargetUnknown);
        }
        if expected.is_some_and(|expected| expected != version) {
            return Ok(PolicyOutcome::Conflict { version });
        }
        let target = self.known(name)?;
        target.delete();
        Ok(PolicyOutcome::Deleted)
    }

    /// Like [`weir_admission::State::view`].
    pub fn view(&self, name: &TargetName) -> Option<TargetView> {
        self.targets.get(name)?.view(name)
    }
}
