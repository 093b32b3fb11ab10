//! Counts the decisions of a shard when they return from the log.

use super::Recorded;
use super::counts::{Counts, CountsKey};
use super::minutes::Minute;
use super::waits::Waiting;
use crate::limits::SHARES_BACKLOG_FROM_US;
use crate::spend::{Amount, Day, SpendKey, Unwritten};
use crate::{Recorder, Shared};
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Amounts, CallOutcome, CancelOutcome, Deferred, DimensionName,
    GrantId, LabelValue, Labels, Micros, Operation, Outcome, Policy, Report, ReportOutcome,
    Settlement, ShardId, State, TargetName, TenantName, WorkerOperation, WorkerOutcome,
};
use weir_raft::{Committed, Group};

/// The facts about an operation that its outcome does not tell. They are looked up in the policy that is in force a
/// moment later.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
    /// The price of a reported call, in micro-USD.
    price: Option<u64>,
    /// The value of the priced label, for a grant or a report.
    model: Option<LabelValue>,
    /// True for a deferral whose limit counts each tenant by itself.
    is_own_limit: bool,
    /// True if the target has no prices. Its callers may still name money, which no ledger books.
    is_unpriced: bool,
}

/// False in the common case, in which no operation of an entry has any [`Terms`].
fn needs_terms(committed: &Committed) -> bool {
    let may_be_unpriced = |it: &Settlement| {
        it.has_forecast && it.priced.is_none() && it.change.iter().any(|it| is_money(&it.0))
    };
    if committed.settlements.iter().flatten().any(may_be_unpriced) {
        return true;
    }
    committed.outcomes.iter().any(|outcome| match outcome {
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(it))) => unbooked(it) > 0,
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(it))) => it.limit.is_some(),
        Outcome::Worker(outcome) => matches!(outcome, WorkerOutcome::Report(_)),
        Outcome::Admin(_) | Outcome::System(_) | Outcome::Refused(_) => false,
    })
}

/// The terms of each operation of an entry.
pub(crate) fn terms(state: &State, committed: &Committed) -> Vec<Terms> {
    let of = |(operation, outcome): (&Operation, &Outcome)| {
        let policy = state.policy(operation.target()?)?;
        let mut terms = Terms {
            is_unpriced: !policy.has_prices(),
            ..Terms::default()
        };
        match (operation.as_worker()?, outcome) {
            (WorkerOperation::Report(call), _) => {
                terms.price = policy.reported_micro_usd(&call.labels, &call.actual);
                terms.model = model(policy, &call.labels);
            }
            (WorkerOperation::Admit(ask), Outcome::Worker(WorkerOutcome::Admit(decided))) => {
                match decided {
                    AdmitOutcome::Admitted(admitted) => {
                        // Prices may depend on the label `provider`, which a routed call gets with its grant.
                        let routed =
                            (admitted.upstream.as_ref()).map(|it| ask.labels.at_upstream(it));
                        terms.model = model(policy, routed.as_ref().unwrap_or(&ask.labels));
                    }
                    AdmitOutcome::Deferred(it) => terms.is_own_limit = is_own_limit(policy, it),
                    AdmitOutcome::Rejected(_) => {}
                }
            }
            _ => {}
        }
        Some(terms)
    };
    let decided = committed.operations.iter().zip(&committed.outcomes);
    decided.map(|it| of(it).unwrap_or_default()).collect()
}

fn model(policy: &Policy, labels: &Labels) -> Option<LabelValue> {
    labels.get(policy.priced_label()?).cloned()
}

fn is_own_limit(policy: &Policy, deferred: &Deferred) -> bool {
    let mut limits = policy.scoped_limits.iter();
    limits.any(|it| it.each.is_some() && Some(&it.name) == deferred.limit.as_ref())
}

fn is_money(dimension: &DimensionName) -> bool {
    dimension.as_str() == DimensionName::MICRO_USD
}

/// The micro-USD among some units.
fn money(units: &Amounts) -> u64 {
    let found = units.iter().find(|(dimension, _)| is_money(dimension));
    found.map_or(0, |(_, units)| units)
}

/// The micro-USD that a grant is charged, unless a booking will tell its price. Only such a grant tells when it expires.
fn unbooked(admitted: &Admitted) -> u64 {
    if admitted.expires_in > 0 {
        return 0;
    }
    money(&admitted.charged)
}

/// Who allowed a call that a branch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The branch, on its block.
    Block,
    /// The leader.
    Leader,
    /// The branch, while it is cut off.
    Alone,
}

impl Recorder {
    /// Counts the decisions of an entry that this node has proposed to `group`, and that was just committed.
    pub fn count(&self, group: &Group, committed: &Committed) {
        let Some(history) = &self.0 else { return };
        let terms = if needs_terms(committed) {
            group.peek(|state| terms(state, committed))
        } else {
            Vec::new()
        };
        history.count(group.shard(), committed, &terms);
    }

    /// Counts `calls` like that of `ask`, which have started through this node as a branch.
    pub fn started(&self, ask: &Admit, source: Source, calls: u32) {
        let Some(history) = &self.0 else { return };
        let key = CountsKey::of(&ask.target, &ask.tenant, &ask.priority);
        let mut recorded = history.recorded();
        let starts = &mut recorded.minutes.at(history.now_s()).row(key).starts;
        match source {
            Source::Block => starts.block += u64::from(calls),
            Source::Leader => starts.home += u64::from(calls),
            Source::Alone => starts.alone += u64::from(calls),
        }
    }
}

impl Shared {
    /// Counts the outcomes of one entry of a shard at the present time. `terms` is empty if no operation has any.
    pub(crate) fn count(&self, shard: ShardId, committed: &Committed, terms: &[Terms]) {
        let (now_s, mut recorded) = (self.now_s(), self.recorded());
        let Recorded {
            minutes,
            spend,
            waiting,
        } = &mut *recorded;
        let mut entry = Entry {
            minute: minutes.at(now_s),
            spend: spend.as_mut(),
            day: Day::of(now_s),
            waiting: waiting.entry(shard).or_default(),
            stamp: committed.stamp.as_micros(),
        };
        // A new leader decides before `leading` has noticed it. Its row would pass for an older program's, and hide a gap.
        entry.minute.lead(shard, now_s);
        entry.waiting.sweep(entry.stamp);
        let (index, none) = (committed.index, Terms::default());
        let (mut settlements, mut terms) = (committed.settlements.iter(), terms.iter());
        let decided = committed.operations.iter().zip(&committed.outcomes);
        for (offset, (operation, outcome)) in (0..).zip(decided) {
            let terms = terms.next().unwrap_or(&none);
            let settlement = settlements.next().and_then(Option::as_ref);
            if let Some(WorkerOperation::Report(call)) = operation.as_worker()
                && *outcome == Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Charged))
            {
                entry.report(call, settlement, terms);
                continue;
            }
            if let Some(settlement) = settlement {
                entry.settlement(operation, settlement, terms);
            }
            if let (Operation::Worker(operation), Outcome::Worker(outcome)) = (operation, outcome) {
                entry.outcome(operation, outcome, GrantId { index, offset }, terms);
            }
        }
    }
}

/// Where and when the outcomes of one entry are counted.
struct Entry<'a> {
    minute: &'a mut Minute,
    spend: Option<&'a mut Unwritten>,
    day: Day,
    waiting: &'a mut Waiting,
    /// The entry's cluster time.
    stamp: Micros,
}

impl Entry<'_> {
    fn outcome(
        &mut self,
        operation: &WorkerOperation,
        outcome: &WorkerOutcome,
        own: GrantId,
        terms: &Terms,
    ) {
        match (operation, outcome) {
            (WorkerOperation::Admit(ask), WorkerOutcome::Admit(decided)) if !ask.dry_run => {
                self.decision(ask, own, decided, terms);
            }
            // A wait has ended with its grant, and a refund may leave a newer attempt waiting.
            (
                WorkerOperation::Cancel(it),
                WorkerOutcome::Cancel(CancelOutcome::PlaceDropped | CancelOutcome::Nothing),
            ) => {
                let call = (&it.target, &it.tenant, &it.principal, &*it.admission_id);
                self.waiting.end(call, self.stamp);
            }
            // All other outcomes charge nothing new.
            _ => {}
        }
    }

    /// Counts a reported call that was charged now. Rules that book it tell its charge as a change from nothing.
    fn report(&mut self, it: &Report, settlement: Option<&Settlement>, terms: &Terms) {
        let call = (&it.target, &it.tenant, &it.principal, &*it.admission_id);
        self.waiting.end(call, self.stamp);
        if it.outcome == CallOutcome::NotSent && settlement.is_some() {
            // A routed caller thus closes its attempt, and reports the call under the next. Rules without bookings charge it anyway.
            return;
        }
        let row = (self.minute).row(CountsKey::of(&it.target, &it.tenant, &it.priority));
        row.ungated += 1;
        let mut unbooked = 0;
        if let Some(settlement) = settlement {
            for (dimension, units) in &settlement.change {
                row.count(dimension, units.unsigned_abs(), 0);
                if terms.is_unpriced && is_money(dimension) {
                    unbooked = units.unsigned_abs();
                }
            }
        } else {
            charge_report(row, &it.actual, terms.price);
            unbooked = terms.price.unwrap_or_else(|| money(&it.actual));
        }
        self.spend(&it.target, &it.tenant, &terms.model, Amount::call(unbooked));
    }

    fn decision(&mut self, ask: &Admit, own: GrantId, decided: &AdmitOutcome, terms: &Terms) {
        let key = CountsKey::of(&ask.target, &ask.tenant, &ask.priority);
        let call = (&ask.target, &ask.tenant, &ask.principal, &*ask.admission_id);
        match decided {
            AdmitOutcome::Admitted(admitted) if admitted.grant == Some(own) => {
                let row = self.minute.row(key);
                // Prepaid calls count as admitted once a step says how many have started.
                let (is_single, calls) = (admitted.calls == 0, u64::from(admitted.calls.max(1)));
                row.admitted += u64::from(is_single);
                row.would_hold += calls * u64::from(admitted.would_hold.is_some());
                let waited = self.waiting.end(call, self.stamp);
                row.waits
                    .count(waited.saturating_add(admitted.start_in), calls);
                charge(row, &admitted.charged);
                let amount = Amount {
                    calls: is_single.into(),
                    ..Amount::call(unbooked(admitted))
                };
                self.spend(&ask.target, &ask.tenant, &terms.model, amount);
            }
            // A different grant id belongs to an earlier grant, which is already counted.
            AdmitOutcome::Admitted(_) => {}
            AdmitOutcome::Deferred(deferred) => {
                let row = self.minute.row(key);
                row.deferred += 1;
                let waited = self.waiting.defer(call, self.stamp, deferred.place_until);
                let is_brief = waited.saturating_add(deferred.earliest_in) < SHARES_BACKLOG_FROM_US;
                row.no_backlog += u64::from(terms.is_own_limit || is_brief);
            }
            AdmitOutcome::Rejected(_) => {
                if !ask.is_for_many() {
                    self.minute.row(key).rejected += 1;
                }
                self.waiting.end(call, self.stamp);
            }
        }
    }

    fn settlement(&mut self, operation: &Operation, settlement: &Settlement, terms: &Terms) {
        let Some(target) = operation.target() else {
            return;
        };
        let key = || CountsKey::of(target, &settlement.tenant, &settlement.priority);
        if !settlement.change.is_empty() {
            let row = self.minute.row(key());
            for (dimension, change) in &settlement.change {
                row.count(dimension, 0, *change);
            }
        }
        if let Some(new) = settlement.prepaid {
            let row = self.minute.row(key());
            row.admitted += u64::from(new.started);
            row.throttled += u64::from(new.throttled);
        } else if let Operation::Worker(WorkerOperation::Release(release)) = operation
            && let CallOutcome::Throttled { .. } = release.outcome
        {
            self.minute.row(key()).throttled += 1;
        }
        if !settlement.has_forecast || terms.is_unpriced {
            self.correct_spend(target, operation, settlement);
        }
    }

    /// Corrects the spend of a call whose charge was recorded, since it has no booking.
    fn correct_spend(
        &mut self,
        target: &TargetName,
        operation: &Operation,
        settlement: &Settlement,
    ) {
        let change = settlement
            .change
            .iter()
            .find(|it| is_money(&it.0))
            .map(|it| it.1);
        let charged = || {
            settlement
                .charged
                .iter()
                .find(|it| is_money(&it.0))
                .map(|it| it.1)
        };
        let amount = match (settlement.prepaid, change) {
            (Some(new), _) if change.is_some() || charged().is_some() => {
                Amount::of_micro_usd(change.unwrap_or(0), new.billed().into())
            }
            (None, Some(change)) => {
                Amount::correction(charged().unwrap_or(0), change, is_billed(operation))
            }
            (Some(_), _) | (None, None) => return,
        };
        self.add_spend(target, &settlement.tenant, &settlement.priced, amount);
    }

    /// Adds the charge of a new call or grant, unless it is free.
    fn spend(
        &mut self,
        target: &TargetName,
        tenant: &TenantName,
        model: &Option<LabelValue>,
        amount: Amount,
    ) {
        if amount.pico_usd != 0 {
            self.add_spend(target, tenant, model, amount);
        }
    }

    fn add_spend(
        &mut self,
        target: &TargetName,
        tenant: &TenantName,
        model: &Option<LabelValue>,
        amount: Amount,
    ) {
        if let Some(spend) = &mut self.spend
            && !amount.is_zero()
        {
            let spend_key = SpendKey {
                tenant: Some(tenant.clone()),
                target: target.clone(),
                model: model.clone(),
                label: None,
                day: self.day,
            };
            spend.add(spend_key, amount);
        }
    }
}

/// True if an operation that ends a grant puts its call into the ledger. Providers bill nothing for a call that they refuse.
fn is_billed(operation: &Operation) -> bool {
    match operation.as_worker() {
        Some(WorkerOperation::Release(it)) => {
            matches!(it.outcome, CallOutcome::Ok | CallOutcome::Failed)
        }
        other => matches!(other, Some(WorkerOperation::Report(_))),
    }
}

/// A price replaces the money that the caller has named.
fn charge_report(row: &mut Counts, actual: &Amounts, micro_usd: Option<u64>) {
    let Some((price, money)) = micro_usd.zip(DimensionName::new(DimensionName::MICRO_USD).ok())
    else {
        return charge(row, actual);
    };
    let others = actual.iter().filter(|(dimension, _)| **dimension != money);
    for (dimension, units) in others.chain([(&money, price)]).filter(|it| it.1 > 0) {
        row.count(dimension, units, 0);
    }
}

fn charge(row: &mut Counts, charged: &Amounts) {
    for (dimension, units) in charged.iter().filter(|(_, units)| *units > 0) {
        row.count(dimension, units, 0);
    }
}
