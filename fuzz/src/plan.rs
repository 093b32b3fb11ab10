//! Compact histories: a few bytes describe operations that interact.
//!
//! Names, ids and principals come from small pools, and numbers have a short form that includes edge cases. Grants
//! and times can also come from earlier outcomes. Every byte string is a valid plan, and records have a fixed
//! width, so that mutations stay meaningful. [`Step::bytes`] is the inverse of [`Step::arbitrary`].

mod accounts;
mod billing;
mod clock;
mod credit;
mod number;
mod policy;
mod providers;
mod routing;
mod scoped;
mod step;

pub use number::Number;
pub use policy::{LimitPlan, PolicyPlan};
pub use routing::UpstreamPlan;
pub use scoped::{ScopedLimitPlan, ScopedPlan};
pub use step::{Kind, Step};

use arbitrary::{Arbitrary, Unstructured};
use clock::Clock;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use weir_admission::{
    AdminOperation, AdmitOutcome, CalendarPeriod, DeletePolicy, DimensionName, Extend, GrantId,
    LedgerPage, NoticeKey, Operation, Outcome, Policy, PutPolicy, Release, Rules, Stamp, State,
    SystemOperation, TargetName, UnwakeInherited, WorkerOperation, WorkerOutcome,
};

/// Name pools. The first target is that of the golden scripts.
pub const TARGETS: [&str; 4] = ["api/x", "api/y", "other/x", "z"];
/// See [`TARGETS`].
pub const TENANTS: [&str; 4] = ["t", "ann", "bob", "cy"];
/// See [`TARGETS`].
pub const PRIORITIES: [&str; 4] = ["p1", "p2", "p3", "none"];
/// See [`TARGETS`].
pub const DIMENSIONS: [&str; 10] = [
    "requests", "tokens", "images", "slots", "d4", "d5", "d6", "d7", "d8", "d9",
];
/// The label on which prices depend, and its values.
const MODEL: (&str, [&str; 3]) = ("model", ["m0", "m1", "m2"]);
/// Another label.
const USER: (&str, [&str; 2]) = ("user", ["ann", "dee"]);
/// The label that tells providers apart, and the value that some calls have.
const PROVIDER: (&str, &str) = ("provider", "other");
const TIERS: [&str; 2] = ["gold", "free"];
const ZONES: [Option<&str>; 2] = [None, Some("Asia/Kathmandu")];
const PRINCIPALS: [&str; 2] = ["anonymous", "mallory"];
/// Grants remembered from outcomes; the oldest are dropped.
const GRANTS_KEPT: usize = 64;
/// Rows of a take: fewer than a ledger can have.
const ROWS_TAKEN: usize = 3;
/// Accounts whose notices are read for a delivery.
const NOTICES_READ: usize = 4;

fn name<N, E: std::fmt::Debug>(new: impl FnOnce(&str) -> Result<N, E>, text: &str) -> N {
    new(text).expect("names of the pools are names")
}

/// The dimension of four bits. The last is money.
fn dimension(bits: u8) -> DimensionName {
    let text = match bits & 0x0f {
        0x0f => DimensionName::MICRO_USD,
        place => DIMENSIONS[usize::from(place) % DIMENSIONS.len()],
    };
    name(DimensionName::new, text)
}

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its index, from 1.
    pub index: u64,
    /// Its stamp, which may be before the previous one.
    pub stamp: Stamp,
    /// Its operations.
    pub batch: Vec<Operation>,
    /// True if one replica is restored from its bytes before this entry.
    pub restores: bool,
}

/// Generates the entries of a plan, using earlier outcomes.
#[derive(Debug)]
pub struct Plan<'a> {
    rest: Unstructured<'a>,
    /// The first step of the next entry.
    next: Option<(Step, Option<Operation>)>,
    clock: Clock,
    index: u64,
    grants: VecDeque<GrantId>,
    /// What was last read of each ledger.
    ledgers: BTreeMap<TargetName, LedgerPage>,
    /// Likewise for the notices that were due.
    notices: BTreeMap<TargetName, Vec<NoticeKey>>,
    /// The periods that the state last needed in a calendar.
    periods: BTreeSet<CalendarPeriod>,
}

impl<'a> Plan<'a> {
    /// Reads bytes as a plan.
    pub fn new(bytes: &'a [u8]) -> Plan<'a> {
        Plan {
            rest: Unstructured::new(bytes),
            next: None,
            clock: Clock::default(),
            index: 0,
            grants: VecDeque::new(),
            ledgers: BTreeMap::new(),
            notices: BTreeMap::new(),
            periods: BTreeSet::new(),
        }
    }

    /// The rules under which the history of these bytes begins.
    pub fn first_rules(bytes: &[u8]) -> Rules {
        match bytes.first() {
            Some(what) if what & Step::OLD_RULES != 0 => Rules::V1,
            Some(_) | None => Rules::NEWEST,
        }
    }

    /// The next entry; `None` at the end of the plan.
    pub fn entry(&mut self) -> Option<Entry> {
        let (first, operation) = self.next.take().or_else(|| self.step())?;
        self.clock.wait(first.wait);
        let mut batch = Vec::from_iter(operation);
        while let Some((step, operation)) = self.step() {
            if step.what & Step::JOINS == 0 {
                self.next = Some((step, operation));
                break;
            }
            batch.extend(operation);
        }
        self.index += 1;
        Some(Entry {
            index: self.index,
            stamp: Stamp::from_micros(self.clock.now),
            batch,
            restores: first.what & Step::RESTORES != 0,
        })
    }

    /// Records the outcomes of the last entry.
    pub fn note(&mut self, outcomes: &[Outcome]) {
        for outcome in outcomes {
            self.clock.note(outcome);
            let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = outcome
            else {
                continue;
            };
            self.grants.extend(admitted.grant);
            if self.grants.len() > GRANTS_KEPT {
                self.grants.pop_front();
            }
        }
    }

    /// Reads the rows, notices and periods that later operations name.
    pub fn read(&mut self, state: &State) {
        self.periods = state.calendar_periods().unwrap_or_default();
        for target in TARGETS.map(|text| name(TargetName::new, text)) {
            if let Some(page) = state.notices(&target, (0, NOTICES_READ), state.now()) {
                let keys = page.items.iter().map(|it| it.key).collect();
                self.notices.insert(target.clone(), keys);
            }
            if let Some(page) = state.ledger(&target, 0, ROWS_TAKEN) {
                self.ledgers.insert(target, page);
            }
        }
    }

    /// The policy that follows a put.
    fn policy(&mut self, step: &Step) -> Option<Policy> {
        let mut policy = PolicyPlan::arbitrary(&mut self.rest).ok()?.policy();
        if step.has(Step::SCOPED) {
            let scoped = ScopedPlan::arbitrary(&mut self.rest).ok()?;
            scoped.add_to(&mut policy);
        }
        if step.has(Step::FOLLOWS) {
            step.follow_provider(&mut policy);
        }
        if step.has(Step::FOLLOWS) && step.is_routed() {
            step.add_upstreams(Arbitrary::arbitrary(&mut self.rest).ok()?, &mut policy);
        }
        Some(policy)
    }

    fn step(&mut self) -> Option<(Step, Option<Operation>)> {
        if self.rest.is_empty() {
            return None;
        }
        let step = Step::arbitrary(&mut self.rest).ok()?;
        let operation = self.operation(&step)?;
        Some((step, operation))
    }

    /// A grant from an earlier outcome, or an arbitrary one.
    fn grant(&self, step: &Step) -> GrantId {
        let back = usize::from(step.number);
        let known = self
            .grants
            .iter()
            .rev()
            .nth(back % self.grants.len().max(1));
        match known {
            Some(grant) if !step.has(Step::BY_INDEX) => *grant,
            Some(_) | None => GrantId {
                index: step.number.into(),
                offset: 0,
            },
        }
    }

    /// The operation of a step: `Some(None)` if only time passes, `None` if its policy is truncated.
    fn operation(&mut self, step: &Step) -> Option<Option<Operation>> {
        Some(Some(match step.kind() {
            Kind::Admit => Operation::from(step.admit()),
            Kind::Release => Operation::from(Release {
                target: step.target(),
                principal: step.principal(),
                grant: self.grant(step),
                actual: step.amounts(step.cost),
                outcome: step.response().map_or(step.outcome(), |it| it.outcome()),
                sent_late: step.late(),
                response: (step.response().or_else(|| step.failed_connection())).map(Box::new),
                prepaid: step.prepaid(),
                billing: step.billing(),
            }),
            Kind::Cancel => Operation::Worker(WorkerOperation::Cancel(Box::new(step.ask_name()))),
            Kind::Resume if step.has(Step::OTHER) => Operation::from(UnwakeInherited {
                target: step.target(),
                until: Stamp::from_micros(self.clock.now.saturating_sub(step.number.into())),
            }),
            Kind::Unwake => Operation::Worker(WorkerOperation::Unwake(Box::new(step.ask_name()))),
            Kind::Extend => Operation::from(Extend {
                target: step.target(),
                principal: step.principal(),
                grant: self.grant(step),
                sent_late: step.late(),
            }),
            Kind::Report => Operation::from(step.report()),
            Kind::Put => Operation::from(PutPolicy {
                target: step.target(),
                principal: step.principal(),
                policy: self.policy(step)?,
                expected_version: step.expected(),
                drop_credit: step.has(Step::DROPS),
            }),
            Kind::Delete => Operation::from(DeletePolicy {
                target: step.target(),
                expected_version: step.expected(),
                drop_credit: step.has(Step::DROPS),
            }),
            Kind::Resume => Operation::Admin(AdminOperation::Resume(step.target())),
            Kind::Renew => Operation::from(step.renew()),
            Kind::Upgrade => Operation::System(SystemOperation::Upgrade(Rules::NEWEST)),
            Kind::Seed => Operation::System(SystemOperation::Seed([step.number; 16])),
            Kind::Account if step.has(Step::CREDIT) => {
                let due = self.notices.get(&step.target());
                step.on_credit(due.map(Vec::as_slice).unwrap_or_default())
            }
            Kind::Account if step.has(Step::OTHER) => {
                Operation::from(step.take(self.ledgers.get(&step.target())))
            }
            Kind::Account => Operation::from(step.update()),
            Kind::Time if step.has(Step::OTHER) => Operation::System(SystemOperation::Tick),
            Kind::Time => Operation::from(step.calendar(self.clock.now, &self.periods)),
            Kind::Nothing => return Some(None),
        }))
    }
}
