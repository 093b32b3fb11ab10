//! Counts the decisions of a shard when they return from the log.

use super::counts::{Counts, Key, Minute};
use super::{Recorder, Shared};
use crate::region::branch::Source;
use crate::request::batch::Propose;
use crate::request::shards::Recordings;
use crate::telemetry::metrics::{EstimateMetrics, Measured};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, CallOutcome, DimensionName, GrantId, Operation, Outcome,
    ReportOutcome, Settlement, ShardId, WorkerOperation, WorkerOutcome,
};
use weir_raft::{Committed, Group, ProposeError};

/// A group whose decisions are counted. Only entries that this node proposed return this way, so each decision is
/// counted once, by the leader, and not again when a log is replayed.
pub(crate) struct Counted {
    pub(crate) group: Group,
    pub(crate) recorder: Recorder,
    /// Accuracy of estimates, counted even if no history is kept.
    pub(crate) estimates: EstimateMetrics,
    /// The calls for replays, likewise.
    pub(crate) recordings: Recordings,
}

impl Propose for Counted {
    type Pending = BoxFuture<'static, Result<Committed, ProposeError>>;

    fn shard(&self) -> Option<ShardId> {
        Some(self.group.shard())
    }

    async fn propose(&self, batch: Vec<Operation>) -> Result<Self::Pending, ProposeError> {
        let pending = self.group.submit(batch).await?;
        let pending = self.recordings.record(&self.group, pending);
        let (history, estimates) = (self.recorder.0.clone(), self.estimates.clone());
        let group = self.group.clone();
        let counted = async move {
            let committed = pending.await?;
            if let Some(history) = history {
                history.count(&committed, &prices_of_reports(&group, &committed));
            }
            estimates.settled(measured(&committed));
            Ok(committed)
        };
        Ok(counted.boxed())
    }
}

/// The price in micro-USD of each report in an entry, by its offset. A report's outcome does not tell it, so it is computed
/// again, by the policy that is in force a moment later.
fn prices_of_reports(group: &Group, committed: &Committed) -> BTreeMap<u32, u64> {
    let price = |(offset, operation): (u32, &Operation)| {
        let Operation::Worker(WorkerOperation::Report(call)) = operation else {
            return None;
        };
        group.peek(|state| {
            let policy = state.policy(&call.target)?;
            Some((
                offset,
                policy.reported_micro_usd(&call.labels, &call.actual)?,
            ))
        })
    };
    (0..).zip(&committed.operations).filter_map(price).collect()
}

/// Charge and reported use of the calls that an entry released. Only of successful calls: the use of failed ones says
/// nothing about the quality of the estimate.
fn measured(committed: &Committed) -> impl Iterator<Item = Measured<'_>> {
    let settled = committed.operations.iter().zip(&committed.settlements);
    let successful = settled.filter_map(|settled| match settled {
        (Operation::Worker(WorkerOperation::Release(release)), Some(settlement))
            if release.outcome == CallOutcome::Ok =>
        {
            Some((release, settlement))
        }
        _ => None,
    });
    successful.flat_map(|(release, settlement)| {
        settlement
            .charged
            .iter()
            .filter_map(|(dimension, charged)| {
                Some(Measured {
                    target: &release.target,
                    dimension,
                    charged: *charged,
                    used: release.actual.get(dimension)?,
                })
            })
    })
}

impl Recorder {
    /// Counts a call that this node admitted as a branch.
    pub(crate) fn started(&self, ask: &Admit, source: Source) {
        let Some(history) = &self.0 else { return };
        let key = Key::of(&ask.target, &ask.tenant, &ask.priority);
        let mut minutes = history.minutes();
        let starts = &mut minutes.at(history.now()).row(key).starts;
        match source {
            Source::Block => starts.block += 1,
            Source::Leader => starts.home += 1,
            Source::Alone => starts.alone += 1,
        }
    }
}

impl Shared {
    /// Counts the outcomes of one entry in the current minute, with the `prices` of its reports.
    pub(super) fn count(&self, committed: &Committed, prices: &BTreeMap<u32, u64>) {
        let now = self.now();
        let mut minutes = self.minutes();
        let minute = minutes.at(now);
        let index = committed.index;
        let mut settlements = committed.settlements.iter();
        let decided = committed.operations.iter().zip(&committed.outcomes);
        for (offset, (operation, outcome)) in (0..).zip(decided) {
            if let Some(Some(settlement)) = settlements.next() {
                count_settlement(minute, operation, settlement);
            }
            match (operation, outcome) {
                (
                    Operation::Worker(WorkerOperation::Admit(ask)),
                    Outcome::Worker(WorkerOutcome::Admit(decided)),
                ) if !ask.dry_run => {
                    count_decision(minute, ask, GrantId { index, offset }, decided);
                }
                (
                    Operation::Worker(WorkerOperation::Report(call)),
                    Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Charged)),
                ) => {
                    let row = minute.row(Key::of(&call.target, &call.tenant, &call.priority));
                    row.ungated += 1;
                    charge_report(row, &call.actual, prices.get(&offset).copied());
                }
                // All other outcomes charge nothing new.
                _ => {}
            }
        }
    }
}

fn count_decision(minute: &mut Minute, ask: &Admit, own: GrantId, decided: &AdmitOutcome) {
    let key = Key::of(&ask.target, &ask.tenant, &ask.priority);
    match decided {
        AdmitOutcome::Admitted(admitted) if admitted.grant == Some(own) => {
            let row = minute.row(key);
            row.admitted += 1;
            row.would_hold += u64::from(admitted.would_hold.is_some());
            charge(row, &admitted.charged);
        }
        // A different grant id belongs to an earlier grant, which is already counted.
        AdmitOutcome::Admitted(_) => {}
        AdmitOutcome::Deferred(_) => minute.row(key).deferred += 1,
        AdmitOutcome::Rejected(_) => minute.row(key).rejected += 1,
    }
}

fn count_settlement(minute: &mut Minute, operation: &Operation, settlement: &Settlement) {
    let Some(target) = operation.target() else {
        return;
    };
    let key = || Key::of(target, &settlement.tenant, &settlement.priority);
    if !settlement.change.is_empty() {
        let row = minute.row(key());
        for (dimension, change) in &settlement.change {
            row.count(dimension, 0, *change);
        }
    }
    if let Operation::Worker(WorkerOperation::Release(release)) = operation
        && let CallOutcome::Throttled { .. } = release.outcome
    {
        minute.row(key()).throttled += 1;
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
