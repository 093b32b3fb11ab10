//! Turns a history into log entries.

use super::policies::{DIMENSIONS, dimension, tenant};
use super::prepaid::{FINER, HeldGrant, Progress};
use super::{Act, CallRef, Cost, End, History, How, Step, Wait, Which, labels};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    AdminOperation, Admit, AdmitOutcome, Amounts, AskName, BranchId, CallOutcome, DeletePolicy,
    Extend, GrantId, Labels, Operation, Outcome, Policy, Principal, PriorityName, PutPolicy,
    Release, Report, Rules, Stamp, State, SystemOperation, TargetName, UnwakeInherited,
    WorkerOperation, WorkerOutcome,
};

const SECOND: u64 = 1_000_000;

/// A log entry and its outcomes.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) now: u64,
    pub(crate) batch: Vec<Operation>,
    pub(crate) outcomes: Vec<Outcome>,
}

/// What the fleet knows of a call.
#[derive(Default)]
struct Book {
    /// The highest ask of each attempt.
    attempts: Vec<(u64, u32)>,
    body: Option<(PriorityName, Amounts, Amounts)>,
}

/// Runs a history on a state.
pub(crate) struct Driver<'a> {
    history: &'a History,
    pub(crate) state: State,
    index: u64,
    now: u64,
    /// Times at which something changes.
    moments: BTreeSet<u64>,
    books: BTreeMap<CallRef, Book>,
    grants: Vec<(TargetName, GrantId, Amounts)>,
    held_grants: Vec<(TargetName, GrantId, HeldGrant)>,
    /// The part of a cap in which new costs are given.
    cost_parts: u64,
    renewals: BTreeMap<BranchId, u64>,
    /// The last ask of each call that was deferred by it, with the time at which its caller is due.
    deferred: Vec<(u64, Admit)>,
    /// How far the wall clock has jumped.
    skew: i64,
}

pub(crate) fn target(place: usize) -> TargetName {
    TargetName::new(["api/x", "api/y"][place % super::TARGETS]).unwrap()
}

fn principal(stranger: bool) -> Principal {
    Principal::new(if stranger { "mallory" } else { "fleet" }).unwrap()
}

impl<'a> Driver<'a> {
    /// The first entry puts a policy on each target.
    pub(crate) fn start(history: &'a History) -> (Driver<'a>, Entry) {
        Driver::start_under(Rules::NEWEST, history)
    }

    pub(crate) fn start_under(rules: Rules, history: &'a History) -> (Driver<'a>, Entry) {
        let mut driver = Driver {
            history,
            state: State::with_rules(rules),
            index: 0,
            now: 0,
            moments: BTreeSet::new(),
            books: BTreeMap::new(),
            grants: Vec::new(),
            held_grants: Vec::new(),
            cost_parts: 16,
            renewals: BTreeMap::new(),
            deferred: Vec::new(),
            skew: 0,
        };
        let mut batch = vec![Operation::System(SystemOperation::Seed([9; 16]))];
        for place in 0..super::TARGETS {
            let policy = history.policies[place % history.policies.len()].clone();
            batch.push(driver.put(place, policy, None));
        }
        let entry = driver.apply(batch);
        (driver, entry)
    }

    /// Performs a step. `None` if it only waits.
    pub(crate) fn step(&mut self, step: &Step) -> Option<Entry> {
        match step {
            Step::Wait(Wait::For(us)) => self.now += us,
            Step::Wait(Wait::To(nth, off)) => {
                let coming = self.moments.range(self.now + 1..);
                if let Some(moment) = coming.take(nth + 1).last().copied() {
                    self.now = moment.saturating_add_signed(*off).max(self.now);
                }
            }
            Step::Batch(acts) => {
                let batch = acts.iter().filter_map(|act| self.operation(act)).collect();
                return Some(self.apply(batch));
            }
        }
        None
    }

    pub(crate) fn apply(&mut self, batch: Vec<Operation>) -> Entry {
        self.index += 1;
        let stamp = Stamp::from_micros(self.now);
        let outcomes = self.state.apply(self.index, stamp, &batch);
        assert_eq!(outcomes.len(), batch.len(), "one answer for each");
        for (operation, outcome) in batch.iter().zip(&outcomes) {
            self.note(operation, outcome);
        }
        Entry {
            index: self.index,
            now: self.now,
            batch,
            outcomes,
        }
    }

    fn unwake_inherited(&self, place: usize, age: u64) -> Operation {
        Operation::from(UnwakeInherited {
            target: target(place),
            until: Stamp::from_micros(self.now.saturating_sub(age)),
        })
    }

    fn operation(&mut self, act: &Act) -> Option<Operation> {
        Some(match act {
            Act::Ask { .. } => self.ask(act)?.into(),
            Act::Prepay(calls, ask) => self.prepay(*calls, ask)?.into(),
            Act::Step {
                grant,
                progress,
                end,
            } => self.report_step(*grant, *progress, *end)?.into(),
            Act::Release {
                grant,
                end,
                stranger,
            } => self.release(*grant, *end, *stranger)?,
            Act::Cancel {
                call,
                which,
                stranger,
            } => Operation::Worker(WorkerOperation::Cancel(
                self.ask_name(*call, *which, *stranger),
            )),
            Act::Unwake {
                call,
                which,
                stranger,
            } => Operation::Worker(WorkerOperation::Unwake(
                self.ask_name(*call, *which, *stranger),
            )),
            Act::UnwakeInherited { target: place, age } => self.unwake_inherited(*place, *age),
            Act::Extend { grant, late } => {
                let (target, grant, _) = self.grant(*grant)?;
                Operation::from(Extend {
                    target,
                    principal: principal(false),
                    grant,
                    sent_late: *late,
                })
            }
            Act::Report {
                call,
                which,
                cost,
                age,
                end,
            } => self.report(*call, *which, *cost, (*age, *end)),
            Act::Put {
                target,
                policy,
                expect,
            } => {
                let policies = &self.history.policies;
                let policy = policies[policy % policies.len()].clone();
                self.put(*target, policy, *expect)
            }
            Act::Renew(renewal) => {
                Operation::from(renewal.written(&self.state, &mut self.renewals))
            }
            Act::Chore(chore) => chore.written(&self.state, self.now, &mut self.skew),
            Act::Return(nth) => self.ask_again(*nth)?,
            Act::Resume { target: place } => {
                Operation::Admin(AdminOperation::Resume(target(*place)))
            }
            Act::Delete {
                target: place,
                expect,
            } => Operation::from(DeletePolicy {
                target: target(*place),
                expected_version: *expect,
                drop_credit: false,
            }),
        })
    }

    /// None unless a policy can tell them apart, so that older rules know all of an ask.
    fn labels(&self, id: usize) -> Labels {
        let mut policies = self.history.policies.iter();
        if policies.all(|it| it.scoped_limits.is_empty() && it.prices.is_empty()) {
            return Labels::NONE;
        }
        labels(id)
    }

    fn ask_again(&mut self, nth: usize) -> Option<Operation> {
        let nth = nth.min(self.deferred.len().checked_sub(1)?);
        let (_, mut admit) = self.deferred.remove(nth);
        let names = |call: &&CallRef| {
            (&target(call.target), &tenant(call.tenant), &id(**call))
                == (&admit.target, &admit.tenant, &admit.admission_id)
        };
        let call = *self.books.keys().find(names)?;
        (admit.attempt, admit.ask) = self.number(call, Which::Next);
        Some(Operation::from(admit))
    }

    fn report(
        &mut self,
        call: CallRef,
        which: Which,
        cost: Cost,
        (age, end): (u64, Option<End>),
    ) -> Operation {
        let (attempt, _) = self.number(call, which);
        let known = self.books.entry(call).or_default().body.clone();
        let (priority, cost, cost_max) = self.body(call, cost);
        if known.is_some() {
            // Asks go on with what the first one said.
            self.books.entry(call).or_default().body = known;
        }
        let report = Report {
            target: target(call.target),
            tenant: tenant(call.tenant),
            principal: principal(false),
            priority,
            admission_id: id(call),
            attempt,
            actual: cost.clone(),
            age,
            labels: self.labels(call.id),
            outcome: Default::default(),
            cost: Default::default(),
            cost_max: Default::default(),
            billing: Default::default(),
        };
        Operation::from(end.map_or(report.clone(), |end| Report {
            actual: end.used(&cost),
            outcome: end.how.outcome(),
            billing: end.billing,
            cost,
            cost_max,
            ..report
        }))
    }

    fn ask_name(&mut self, call: CallRef, which: Which, stranger: bool) -> Box<AskName> {
        let (attempt, ask) = self.number(call, which);
        Box::new(AskName {
            target: target(call.target),
            tenant: tenant(call.tenant),
            principal: principal(stranger),
            admission_id: id(call),
            attempt,
            ask,
        })
    }

    fn put(&self, place: usize, policy: Policy, expected_version: Option<u64>) -> Operation {
        Operation::from(PutPolicy {
            target: target(place),
            principal: principal(false),
            policy,
            expected_version,
            drop_credit: false,
        })
    }

    fn prepay(&mut self, calls: u32, ask: &Act) -> Option<Admit> {
        self.cost_parts *= FINER;
        let ask = self.ask(ask);
        self.cost_parts /= FINER;
        Some(Admit { calls, ..ask? })
    }

    fn report_step(&mut self, back: usize, progress: Progress, end: End) -> Option<Release> {
        let (target, grant, held) = self.held_grants.iter_mut().nth_back(back)?;
        let (prepaid, actual) = held.step(progress, end);
        Some(Release {
            target: target.clone(),
            principal: principal(false),
            grant: *grant,
            actual,
            outcome: end.how.outcome(),
            sent_late: end.late,
            response: None,
            prepaid: Some(Box::new(prepaid)),
            billing: Default::default(),
        })
    }

    fn ask(&mut self, act: &Act) -> Option<Admit> {
        let Act::Ask {
            call,
            which,
            cost,
            deadline,
            within,
            dry,
            stranger,
        } = act
        else {
            return None;
        };
        let (attempt, ask) = self.number(*call, *which);
        let (priority, cost, cost_max) = self.body(*call, *cost);
        Some(Admit {
            target: target(call.target),
            tenant: tenant(call.tenant),
            principal: principal(*stranger),
            priority,
            admission_id: id(*call),
            attempt,
            ask,
            cost,
            cost_max,
            labels_digest: 0,
            labels: self.labels(call.id),
            deadline: deadline.map(|ms| ms * 1_000),
            dry_run: *dry,
            // Every third caller stays connected and can be woken.
            wake: ask % 3 == 0 && !*dry,
            answer_within: *within,
            calls: 0,
            routing: None,
            asker: Default::default(),
        })
    }

    fn number(&mut self, call: CallRef, which: Which) -> (u64, u32) {
        let book = self.books.entry(call).or_default();
        let count = book.attempts.len() as u64;
        if count == 0 || matches!(which, Which::Fresh) {
            book.attempts.push((count + 1, 1));
            return (count + 1, 1);
        }
        let newest = book.attempts.len() - 1;
        let (attempt, highest) = &mut book.attempts[newest];
        match which {
            Which::Next | Which::Fresh => {
                *highest += 1;
                (*attempt, *highest)
            }
            Which::Same => (*attempt, *highest),
            Which::Off(off) => {
                let ask = highest.saturating_add_signed(off.into()).max(1);
                *highest = ask.max(*highest);
                (*attempt, ask)
            }
            Which::Old(back) => book.attempts[newest.saturating_sub(back)],
        }
    }

    /// Priority and costs of a call: the ones it had before, or new ones for the policy in force.
    fn body(&mut self, call: CallRef, cost: Cost) -> (PriorityName, Amounts, Amounts) {
        if let Some(body) = &self.books.entry(call).or_default().body
            && !cost.differs
        {
            return body.clone();
        }
        let view = self.state.view(&target(call.target), self.state.now());
        let names = ["high", "mid", "low", "none"];
        let known = view.as_ref().map_or(4, |view| view.priorities.len());
        let priority = PriorityName::new(names[cost.priority % known.max(1)]).unwrap();
        let (mut least, mut most) = (Vec::new(), Vec::new());
        for place in 0..DIMENSIONS.len() {
            let name = dimension(place);
            let limits = view.iter().flat_map(|view| &view.policy.limits);
            let caps = limits.filter(|l| l.dimension == name).map(|l| l.cap);
            let scoped = view.iter().flat_map(|view| &view.policy.scoped_limits);
            let caps = caps.chain(scoped.filter(|l| l.dimension == name).map(|l| l.cap));
            let is_priced = view.as_ref().is_some_and(|it| !it.policy.prices.is_empty());
            let Some(cap) = caps.min().or(is_priced.then_some(8)) else {
                continue;
            };
            let units = (cap * cost.sixteenths[place]).div_ceil(self.cost_parts);
            least.push((name.clone(), units));
            if cost.span > 0 {
                most.push((name, units + cap * cost.span / (2 * self.cost_parts)));
            }
        }
        if least.iter().all(|(_, units)| *units == 0) {
            // A cost needs at least one unit. This also covers dimensions that no limit counts.
            least = vec![(dimension(cost.priority), 1)];
            most.clear();
        }
        let amounts = |list| Amounts::new(list).unwrap();
        let body = (priority, amounts(least), amounts(most));
        self.books.entry(call).or_default().body = Some(body.clone());
        body
    }

    fn grant(&self, back: usize) -> Option<(TargetName, GrantId, Amounts)> {
        let place = self.grants.len().checked_sub(back + 1)?;
        Some(self.grants[place].clone())
    }

    fn release(&self, grant: usize, end: End, stranger: bool) -> Option<Operation> {
        let (target, grant, charged) = self.grant(grant)?;
        let actual = end.used(&charged);
        Some(Operation::from(Release {
            target,
            principal: principal(stranger),
            grant,
            actual,
            outcome: end.how.outcome(),
            sent_late: end.late,
            response: None,
            prepaid: None,
            billing: end.billing,
        }))
    }

    /// Records what clients learn from an answer, and the times at which it takes effect.
    fn note(&mut self, operation: &Operation, outcome: &Outcome) {
        self.moments.insert(self.now + 15 * SECOND);
        if let Operation::Admin(AdminOperation::DeletePolicy(_)) = operation {
            for policy in &self.history.policies {
                for limit in &policy.limits {
                    self.moments.insert(self.now + limit.per);
                }
            }
        }
        if let Operation::System(SystemOperation::Renew(renew)) = operation
            && let Some(view) = self.state.view(&renew.target, self.state.now())
        {
            let changes = view
                .loans
                .iter()
                .map(|loan| loan.ends_in)
                .chain([3 * SECOND, 5 * SECOND]);
            self.moments.extend(changes.map(|after| self.now + after));
        }
        let Operation::Worker(WorkerOperation::Admit(admit)) = operation else {
            return;
        };
        let Some(view) = self.state.view(&admit.target, self.state.now()) else {
            return;
        };
        self.deferred.retain(|(_, other)| {
            (&other.target, &other.tenant, &other.admission_id)
                != (&admit.target, &admit.tenant, &admit.admission_id)
        });
        let lapse = 4 * view.policy.horizon;
        match outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
                let start = self.now + admitted.start_in;
                self.moments.insert(start);
                self.moments.insert(start + admitted.reply_window);
                self.moments.insert(start + 600 * SECOND);
                for (limit, of) in view.limits.iter().zip(&view.policy.limits) {
                    let period = of.per + limit.guard;
                    self.moments.insert(start + period);
                    self.moments.insert(start + period + period.div_ceil(256));
                }
                self.moments.insert(start + 3 * admitted.extend_every);
                let scoped = view.policy.scoped_limits.iter();
                self.moments
                    .extend(scoped.filter_map(|limit| Some(start + limit.per?)));
                if let Some(grant) = admitted.grant {
                    let new = self.grants.iter().all(|(_, known, _)| *known != grant);
                    if new {
                        let charged = admitted.charged.clone();
                        self.grants.push((admit.target.clone(), grant, charged));
                        let held = (admit.calls > 1).then(|| HeldGrant::new(admit, admitted));
                        self.held_grants
                            .extend(held.map(|it| (admit.target.clone(), grant, it)));
                    }
                }
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
                let due = self.now + deferred.retry_in;
                if !admit.dry_run {
                    let place = self.deferred.partition_point(|(other, _)| *other <= due);
                    self.deferred.insert(place, (due, Admit::clone(admit)));
                }
                self.moments.insert(due);
                self.moments.insert(due + lapse);
                self.moments.insert(self.now + deferred.earliest_in);
                self.moments.insert(self.now + deferred.place_until);
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(_)))
            | Outcome::Refused(_) => {}
            other => panic!("an ask was answered {other:?}"),
        }
    }
}

impl End {
    fn used(self, charged: &Amounts) -> Amounts {
        let told = charged
            .iter()
            .filter(|(name, _)| !self.omits_tokens || name.as_str() != "tokens");
        let used =
            told.filter_map(|(name, units)| Some((name.clone(), units * self.quarters? / 4)));
        Amounts::new(used.collect()).unwrap()
    }
}

impl How {
    fn outcome(self) -> CallOutcome {
        match self {
            How::Ok => CallOutcome::Ok,
            How::Failed => CallOutcome::Failed,
            How::NotSent => CallOutcome::NotSent,
            How::Throttled(ms) => CallOutcome::Throttled {
                retry_after: ms * 1_000,
            },
        }
    }
}

fn id(call: CallRef) -> Box<[u8]> {
    format!("call-{}", call.id).into_bytes().into()
}
