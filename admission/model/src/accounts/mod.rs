//! Accounts, slots, prices and the ledger, written a second time: a list of all starts, and sums over it.
//!
//! Which of several waiting calls goes next depends on the order of a bounded number of steps, and repeating that would
//! be a copy of the rules. So the [`Auditor`] does not answer asks. It is told each answer and judges it:
//!
//! - A call that is admitted fits into all its accounts.
//! - While no other call waits, which with `queue_max = 0` is always, a limit holds only a call that does not fit, and
//!   names the first time at which it does. Together with the first, that determines the answer.
//! - Caps, use, slots, prices, terms, takes and the ledger are computed here, and have to be equal. So are estimates,
//!   reservations and corrections. Only a charge that no limit reserves may be any within the call's bounds.
//!
//! Use is an interval where the rules may keep it longer than necessary: for a sixteenth of a sliding window, after a
//! refund to a bucket, and in the paced limits that tenants share. Ids and attempts are left to the
//! [`Model`](crate::Model).
//!
//! Limits have to be enforced by us, and a new policy may change their names and caps, but not their order or what they
//! count. Each quota has to have the limit at its own position as its only predecessor. Adjustments may only change caps,
//! and a history with any lasts less than the 35 days for which their ids are kept.

mod additions;
mod ask;
mod charges;
mod costs;
mod counting;
mod ends;
mod ledger;
mod money;
mod steps;
mod terms;

use crate::billed::{Ranges, Samples};
use crate::{CallName, SECOND};
use counting::{Resets, Start};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    AdjustTenant, AdminOperation, AdminOutcome, Amounts, Booked, Calendar, CancelOutcome,
    DimensionName, GrantId, LabelValue, Labels, LedgerRow, Operation, Outcome, Policy,
    PolicyOutcome, Principal, PriorityName, Quota, ScopedKind, ScopedLimit, SystemOperation,
    TargetName, TenantName, Terms, WorkerOperation, WorkerOutcome,
};

/// What is wrong, if anything.
type Verdict = Result<(), String>;

fn same<T: PartialEq + std::fmt::Debug>(what: &str, told: T, expected: T) -> Verdict {
    holds(told == expected, || {
        format!("{what} is {told:?}, not {expected:?}")
    })
}

fn holds(is_true: bool, otherwise: impl FnOnce() -> String) -> Verdict {
    if is_true { Ok(()) } else { Err(otherwise()) }
}

/// Follows the answers about one target, which is swept in each log entry and never deleted.
pub struct Auditor {
    target: TargetName,
    now: u64,
    policy: Policy,
    terms: BTreeMap<TenantName, Terms>,
    /// Those of all limits.
    starts: Vec<Start>,
    /// Those that were applied, and what they have added.
    adjustments: Vec<AdjustTenant>,
    additions: Vec<additions::Addition>,
    /// For each limit.
    resets: Vec<Resets>,
    /// The last one, with its time.
    calendar: Option<(u64, Calendar)>,
    grants: BTreeMap<GrantId, Grant>,
    /// Calls that may still have a place.
    waiting: BTreeSet<CallName>,
    /// No slot lapses before this.
    grace_until: u64,
    /// From then on, neither a Retry-After nor a start that was granted ahead delays all calls.
    held_until: u64,
    /// What calls have used: those of each queue, with the time of its last sample, and all.
    samples: BTreeMap<costs::Queue, (u64, Samples)>,
    samples_of_all: Samples,
    /// The queues in which calls have asked.
    asked: BTreeSet<costs::Queue>,
    /// The attempts that were reported, and when to forget each.
    reported: BTreeMap<(CallName, u64), u64>,
    rows: ledger::Rows,
    takes: Vec<Vec<LedgerRow>>,
}

/// Whom a call is for.
#[derive(Clone)]
struct Caller {
    tenant: TenantName,
    priority: PriorityName,
    labels: Labels,
}

/// The position of a limit, with a tenant and a value if it has an account for each.
type AccountKey = (usize, Option<TenantName>, Option<LabelValue>);

#[derive(Clone)]
struct Grant {
    call: CallName,
    attempt: u64,
    principal: Option<Principal>,
    /// True once another attempt of its call has asked.
    is_superseded: bool,
    /// True if the ledger has counted its call by a report that was never sent.
    is_counted: bool,
    caller: Caller,
    start: u64,
    charged: Amounts,
    /// What one of its calls may use.
    ranges: Ranges,
    /// The dimensions in which its charge is neither exact nor reserved.
    guessed: BTreeSet<DimensionName>,
    /// Those in which estimates learn from its use.
    teaches: BTreeSet<DimensionName>,
    /// False under a policy that has only plain limits.
    has_forecast: bool,
    /// True if a scoped limit has counted it.
    has_accounts: bool,
    /// True if it named upper bounds, so that a refund is to be expected.
    is_bounded: bool,
    prices: Option<money::Prices>,
    /// What the ledger has for it.
    booked: Option<Booked>,
    open: Option<ends::Open>,
    /// When a correction has made its booking final.
    corrected_at: Option<u64>,
    /// `None` once it has ended.
    expires: Option<u64>,
    /// `None` without slots.
    ttl: Option<u64>,
    /// `None` while it holds none.
    lapses: Option<u64>,
    /// 0 unless it is prepaid.
    calls: u32,
    steps: Option<steps::Steps>,
}

impl Grant {
    /// One that has ended, and was charged nothing.
    fn of(caller: &Caller) -> Grant {
        Grant {
            call: (caller.tenant.clone(), Box::default()),
            attempt: 0,
            principal: None,
            is_superseded: false,
            is_counted: false,
            caller: caller.clone(),
            start: 0,
            charged: Amounts::default(),
            ranges: Ranges::default(),
            guessed: BTreeSet::new(),
            teaches: BTreeSet::new(),
            has_forecast: false,
            has_accounts: false,
            is_bounded: false,
            prices: None,
            booked: None,
            open: None,
            corrected_at: None,
            expires: None,
            ttl: None,
            lapses: None,
            calls: 0,
            steps: None,
        }
    }
}

impl Caller {
    fn label(&self, name: &str) -> Option<LabelValue> {
        let labels = self.labels.as_slice().iter();
        let value = labels
            .filter(|(known, _)| known.as_str() == name)
            .map(|(_, value)| value.clone())
            .next();
        match name {
            "priority" => LabelValue::new(self.priority.as_str()).ok(),
            _ => value,
        }
    }

    fn account(&self, place: usize, limit: &ScopedLimit) -> AccountKey {
        let tenant = limit.each.as_ref().map(|_| self.tenant.clone());
        (
            place,
            tenant,
            limit
                .each
                .as_ref()
                .and_then(|each| self.label(each.as_str())),
        )
    }
}

impl Auditor {
    /// Before the target's first policy.
    pub fn new(target: TargetName) -> Auditor {
        Auditor {
            target,
            now: 0,
            policy: Policy::default(),
            terms: BTreeMap::new(),
            starts: Vec::new(),
            adjustments: Vec::new(),
            additions: Vec::new(),
            resets: Vec::new(),
            calendar: None,
            grants: BTreeMap::new(),
            waiting: BTreeSet::new(),
            grace_until: 0,
            held_until: 0,
            samples: BTreeMap::new(),
            samples_of_all: Samples::new(),
            asked: BTreeSet::new(),
            reported: BTreeMap::new(),
            rows: BTreeMap::new(),
            takes: Vec::new(),
        }
    }

    /// Begins a log entry at this time, in microseconds. Grants may outlive their time, so it asks which of those
    /// `has_expired`. When an idle tenant is forgotten depends on the order of the queue, so it asks which `is_known`.
    pub fn advance(
        &mut self,
        now: u64,
        mut has_expired: impl FnMut(GrantId) -> bool,
        is_known: impl Fn(&TenantName, &PriorityName) -> bool,
    ) {
        self.samples
            .retain(|(tenant, priority, _), _| is_known(tenant, priority));
        self.reported.retain(|_, until| *until > now);
        let ttl = self
            .policy
            .scoped_limits
            .iter()
            .filter_map(|limit| limit.ttl)
            .min();
        if let Some(ttl) = ttl
            && now - self.now > ttl / 2
            && self.now >= self.grace_until
            && self.grants.values().any(|grant| grant.lapses.is_some())
        {
            self.grace_until = now + ttl / 3;
        }
        self.now = now;
        for (resets, limit) in self.resets.iter_mut().zip(&self.policy.scoped_limits) {
            resets.advance(now, limit);
        }
        for id in Vec::from_iter(self.grants.keys().copied()) {
            let grant = self.grants.get_mut(&id).unwrap();
            grant
                .lapses
                .take_if(|lapses| now >= self.grace_until.max(*lapses));
            if grant.open.is_some_and(|it| it.until <= now) {
                self.close(id);
            } else if grant.expires.is_some_and(|expires| expires <= now) && has_expired(id) {
                self.expire(id);
            }
        }
    }

    /// Judges the outcome of the next operation, and follows it.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn judge(&mut self, operation: &Operation, outcome: &Outcome) -> Result<(), String> {
        if operation
            .target()
            .is_some_and(|target| *target != self.target)
        {
            return Ok(());
        }
        match (operation, outcome) {
            (Operation::Worker(operation), _) => return self.judge_call(operation, outcome),
            (
                Operation::Admin(AdminOperation::PutPolicy(put)),
                Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put { changed: true, .. })),
            ) => {
                self.follow_limits(&put.policy);
                self.policy = put.policy.clone();
                self.forget_dimensions();
                self.resets
                    .resize_with(self.policy.scoped_limits.len(), Resets::default);
                self.calendar
                    .take_if(|(at, _)| self.now - *at > 120 * SECOND);
                self.tell_the_time();
            }
            (
                Operation::Admin(AdminOperation::UpdateTenant(update)),
                Outcome::Admin(AdminOutcome::Tenant(told)),
            ) => {
                return same("the answer", told, &self.update(update));
            }
            (
                Operation::Admin(AdminOperation::AdjustTenant(adjust)),
                Outcome::Admin(AdminOutcome::Tenant(told)),
            ) => return self.adjust(adjust, told),
            (
                Operation::Admin(AdminOperation::TakeLedger(take)),
                Outcome::Admin(AdminOutcome::Taken(told)),
            ) => {
                return same("the answer", *told, self.take(take));
            }
            (Operation::System(SystemOperation::Calendar(calendar)), _) => {
                self.calendar = Some((self.now, Calendar::clone(calendar)));
                self.tell_the_time();
                // A later policy gets this calendar again, but no further reset.
                if let Some((_, kept)) = &mut self.calendar {
                    kept.ends_downtime = false;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn judge_call(&mut self, operation: &WorkerOperation, outcome: &Outcome) -> Verdict {
        use weir_admission::ExtendOutcome::Extended;
        let Outcome::Worker(answer) = outcome else {
            return Ok(());
        };
        match (operation, answer) {
            (WorkerOperation::Admit(ask), WorkerOutcome::Admit(answer)) => {
                return self.ask(ask, answer);
            }
            (WorkerOperation::Release(release), WorkerOutcome::Release(told)) => {
                return self.release(release, *told);
            }
            (WorkerOperation::Report(report), WorkerOutcome::Report(told)) => {
                return self.report(report, *told);
            }
            (WorkerOperation::Cancel(ask), WorkerOutcome::Cancel(CancelOutcome::GrantRefunded)) => {
                let attempt = (&(ask.tenant.clone(), ask.admission_id.clone()), ask.attempt);
                let is_its = |it: &Grant| (&it.call, it.attempt) == attempt && it.expires.is_some();
                let id = self.grants.iter().rfind(|it| is_its(it.1)).map(|it| *it.0);
                self.refund(id.ok_or("no grant was left to cancel")?);
            }
            (WorkerOperation::Extend(extend), WorkerOutcome::Extend(Extended { expires_in })) => {
                let grant = self.grants.get_mut(&extend.grant).ok_or("no such grant")?;
                holds(grant.expires.is_some(), || {
                    "an ended grant was extended".into()
                })?;
                grant.expires = Some(self.now + expires_in);
                grant.lapses = grant.lapses.max(grant.ttl.map(|ttl| self.now + ttl));
            }
            _ => {}
        }
        Ok(())
    }

    /// Judges what a tenant is told to have left. `labels` name no value that any `only` selects by.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn judge_quota(
        &self,
        tenant: &TenantName,
        labels: &Labels,
        quota: &Quota,
    ) -> Result<(), String> {
        let caller = Caller {
            tenant: tenant.clone(),
            priority: self.policy.priorities[0].name.clone(),
            labels: labels.clone(),
        };
        same("the tier", &quota.tier, &self.tier(tenant))?;
        let told = &quota.limits[self.policy.limits.len()..];
        same(
            "the number of limits",
            told.len(),
            self.policy.scoped_limits.len(),
        )?;
        for (place, (limit, told)) in self.policy.scoped_limits.iter().zip(told).enumerate() {
            let (account, cap) = (caller.account(place, limit), self.cap(limit, &caller));
            let added = self.added(&caller, &account, self.now);
            same("the cap", told.cap, cap.saturating_add_signed(added))?;
            // What takes a cap below 0 counts as used.
            let debt = added.min(0).unsigned_abs().saturating_sub(cap);
            let used = self.used(&account, self.now);
            let used = used.start() + debt..=used.end().saturating_add(debt);
            holds(used.contains(&told.used), || {
                format!("{tenant} has used {used:?}, not {told:?}")
            })?;
            if limit.kind == ScopedKind::Fixed {
                let end = self.resets[place].end(limit);
                same(
                    "the time to the reset",
                    told.resets_in,
                    end.map(|end| end - self.now),
                )?;
            }
        }
        Ok(())
    }

    /// Moves the starts and the own caps of each limit to the limit of a new policy that counts alike: the one with its name, or else the
    /// first that is left.
    fn follow_limits(&mut self, policy: &Policy) {
        let (old, new) = (&self.policy.scoped_limits, &policy.scoped_limits);
        let counts_alike = |one: &ScopedLimit, other: &ScopedLimit| {
            (&one.each, &one.only, &one.dimension) == (&other.each, &other.only, &other.dimension)
                && (one.kind, one.per) == (other.kind, other.per)
                && (one.calendar, &one.zone) == (other.calendar, &other.zone)
        };
        let mut successors: Vec<Option<usize>> = vec![None; old.len()];
        for needs_name in [true, false] {
            for (to, limit) in new.iter().enumerate() {
                let is_continued = |from: &usize| {
                    successors[*from].is_none()
                        && counts_alike(&old[*from], limit)
                        && (old[*from].name == limit.name || !needs_name)
                };
                let found = (0..old.len()).find(is_continued);
                if let Some(from) = found.filter(|_| !successors.contains(&Some(to))) {
                    successors[from] = Some(to);
                }
            }
        }
        for terms in self.terms.values_mut() {
            let caps = std::mem::take(&mut terms.caps);
            let moved = old.iter().zip(&successors).filter_map(|(limit, to)| {
                Some((new[(*to)?].name.clone(), *caps.get(&limit.name)?))
            });
            terms.caps = moved.collect();
        }
        let of_additions = self.additions.iter_mut().map(|it| &mut it.account);
        for account in (self.starts.iter_mut().map(|it| &mut it.account)).chain(of_additions) {
            account.0 = successors[account.0].unwrap();
        }
    }

    /// Forgets what was learned in the dimensions that the policy no longer has.
    fn forget_dimensions(&mut self) {
        let named = self.policy.dimensions();
        let of_queues = self.samples.values_mut().map(|(_, samples)| samples);
        for samples in of_queues.chain([&mut self.samples_of_all]) {
            samples.retain(|dimension, _| named.contains(dimension));
        }
        for grant in self.grants.values_mut().filter(|it| !it.has_forecast) {
            grant.teaches.retain(|it| named.contains(it));
        }
    }

    fn tell_the_time(&mut self) {
        for (resets, limit) in self.resets.iter_mut().zip(&self.policy.scoped_limits) {
            if let Some((at, calendar)) = self
                .calendar
                .as_ref()
                .filter(|_| limit.kind == ScopedKind::Fixed)
            {
                resets.tell(self.now, *at, calendar, limit);
            }
        }
    }

    fn live_grant(&self, call: &CallName, attempt: u64) -> Option<GrantId> {
        let is_it = |grant: &Grant| {
            (&grant.call, grant.attempt) == (call, attempt)
                && grant.expires.is_some()
                && !grant.is_superseded
        };
        self.grants
            .iter()
            .rfind(|(_, grant)| is_it(grant))
            .map(|(id, _)| *id)
    }

    /// The limits that count a call, with its account in each.
    fn accounts(&self, caller: &Caller) -> Vec<(ScopedLimit, AccountKey)> {
        let counts = |limit: &ScopedLimit| {
            let mut only = limit.only.iter();
            only.all(|(name, values)| {
                caller.label(name.as_str()).is_some_and(|it| {
                    values
                        .iter()
                        .any(|name| money::fit(name, it.as_str()).is_some())
                })
            })
        };
        let limits = self
            .policy
            .scoped_limits
            .iter()
            .enumerate()
            .filter(|(_, limit)| counts(limit));
        limits
            .map(|(place, limit)| (limit.clone(), caller.account(place, limit)))
            .collect()
    }
}
