//! Ungated calls that have not been reported yet. No socket, no clock.
//!
//! Calls are kept under (target, admission id, attempt), so a call that goes out twice in one attempt counts
//! once. It is reported once, as soon as its shard answers again: with its actual use if it has ended,
//! otherwise with its estimate. A report whose outcome is unknown is repeated only while the cluster certainly
//! remembers the first one, so that no call is charged twice.

use crate::limits::{REPORT_BYTES_MAX, REPORT_CALLS_MAX, RETRY_MAX, UNGATED_MAX};
use prost::Message as _;
use std::collections::BTreeMap;
use tokio::time::Instant;
use weir_admission::{TargetName, limits::CALLER_DURATION_MAX, pool_of};
use weir_proto::v1::{ReportStatus, UngatedCall};

/// Identifies one ungated call. A report carries calls of one pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UngatedKey {
    pool: String,
    target: String,
    id: String,
    attempt: u64,
}

impl UngatedKey {
    pub(crate) fn new(target: &TargetName, id: &str, attempt: u64) -> UngatedKey {
        UngatedKey {
            pool: pool_of(target).to_owned(),
            target: target.as_str().to_owned(),
            id: id.to_owned(),
            attempt,
        }
    }
}

/// What is reported about one ungated call.
#[derive(Clone, Debug)]
pub(crate) struct UngatedUse {
    pub(crate) tenant: String,
    pub(crate) priority: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// The estimate, replaced by the actual use when the call ends.
    pub(crate) actual: BTreeMap<String, u64>,
    pub(crate) sent_at: Instant,
}

#[derive(Debug)]
struct Record {
    call: UngatedUse,
    /// True while a report of the call is in flight.
    in_flight: bool,
    /// When the first report that may have charged it was sent.
    maybe_charged: Option<Instant>,
}

impl Record {
    /// True if no report of the call can have reached the cluster.
    fn is_unsent(&self) -> bool {
        !self.in_flight && self.maybe_charged.is_none()
    }

    /// True if the cluster may have charged the call and forgotten that since.
    fn has_expired(&self, now: Instant) -> bool {
        self.maybe_charged
            .is_some_and(|first| now.saturating_duration_since(first) >= RETRY_MAX)
    }
}

/// The calls not yet reported, at most [`UNGATED_MAX`]. Each pool has at most one report in flight, and is
/// removed with its last call.
#[derive(Debug, Default)]
pub(crate) struct Ungated {
    pools: BTreeMap<String, Pool>,
    len: usize,
}

#[derive(Debug, Default)]
struct Pool {
    calls: BTreeMap<UngatedKey, Record>,
    reporting: bool,
    /// Most calls of the next report, while the one that got others refused is searched for.
    calls_max: Option<usize>,
}

/// Whether a call is kept for reporting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    /// The call will be reported.
    Yes,
    /// The queue is full: it will never be reported.
    Full,
}

/// One report, ready to send.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) target: TargetName,
    pub(crate) keys: Vec<UngatedKey>,
    pub(crate) calls: Vec<UngatedCall>,
    /// The report is not sent after this time, since the cluster may then have forgotten that it charged some of the
    /// calls.
    pub(crate) until: Option<Instant>,
}

/// How many calls of a report were charged, and how many are lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reported {
    pub(crate) done: u64,
    pub(crate) lost: u64,
}

impl Ungated {
    /// Keeps a call for reporting. Nothing changes if it is kept already.
    pub(crate) fn keep(&mut self, key: UngatedKey, call: UngatedUse) -> Kept {
        if self.record(&key).is_some() {
            return Kept::Yes;
        }
        if self.len >= UNGATED_MAX {
            return Kept::Full;
        }
        let pool = self.pools.entry(key.pool.clone()).or_default();
        pool.calls.insert(
            key,
            Record {
                call,
                in_flight: false,
                maybe_charged: None,
            },
        );
        self.len += 1;
        Kept::Yes
    }

    fn record(&mut self, key: &UngatedKey) -> Option<&mut Record> {
        self.pools.get_mut(&key.pool)?.calls.get_mut(key)
    }

    fn remove(&mut self, key: &UngatedKey) -> bool {
        let Some(pool) = self.pools.get_mut(&key.pool) else {
            return false;
        };
        let removed = pool.calls.remove(key).is_some();
        if pool.calls.is_empty() {
            self.pools.remove(&key.pool);
        }
        self.len -= usize::from(removed);
        removed
    }

    /// Records the actual use of a call that ended. Dimensions that are not given keep their estimate. False if
    /// a report of it was sent: the cluster goes by the first that arrives, so this use counts only if that one is lost.
    pub(crate) fn settle(&mut self, key: &UngatedKey, actual: &BTreeMap<String, u64>) -> bool {
        let Some(record) = self.record(key) else {
            return false;
        };
        record
            .call
            .actual
            .extend(actual.iter().map(|(name, units)| (name.clone(), *units)));
        record.is_unsent()
    }

    /// Removes a call that was not sent after all. False if a report of it was sent.
    pub(crate) fn forget(&mut self, key: &UngatedKey) -> bool {
        match self.record(key) {
            Some(record) if record.is_unsent() => self.remove(key),
            Some(_) | None => false,
        }
    }

    /// Calls not yet reported.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// One target of every pool that has no report in flight.
    pub(crate) fn due_targets(&self) -> Vec<TargetName> {
        self.pools
            .values()
            .filter(|pool| !pool.reporting)
            .filter_map(|pool| pool.calls.first_key_value())
            .filter_map(|(key, _)| TargetName::new(&key.target).ok())
            .collect()
    }

    /// Gives up calls that may have been charged so long ago that the cluster may have forgotten it. Returns how
    /// many.
    pub(crate) fn expire(&mut self, now: Instant) -> u64 {
        let before = self.len;
        for pool in self.pools.values_mut() {
            let calls = pool.calls.len();
            pool.calls
                .retain(|_, record| record.in_flight || !record.has_expired(now));
            self.len -= calls - pool.calls.len();
        }
        self.pools.retain(|_, pool| !pool.calls.is_empty());
        (before - self.len) as u64
    }

    /// The next report for the pool of a target: at most [`REPORT_CALLS_MAX`] calls and [`REPORT_BYTES_MAX`].
    /// `None` if one is in flight.
    pub(crate) fn next_report(&mut self, target: &TargetName, now: Instant) -> Option<Batch> {
        let pool = self
            .pools
            .get_mut(pool_of(target))
            .filter(|pool| !pool.reporting)?;
        pool.reporting = true;
        let mut batch = Batch {
            target: target.clone(),
            keys: Vec::new(),
            calls: Vec::new(),
            until: None,
        };
        let calls_max = pool.calls_max.unwrap_or(REPORT_CALLS_MAX);
        let mut bytes = 0;
        for (key, record) in pool.calls.iter_mut().take(calls_max) {
            let age = now
                .saturating_duration_since(record.call.sent_at)
                .as_micros();
            let call = UngatedCall {
                target: key.target.clone(),
                tenant: record.call.tenant.clone(),
                priority: record.call.priority.clone(),
                admission_id: key.id.clone(),
                attempt: key.attempt,
                actual: record.call.actual.clone(),
                labels: record.call.labels.clone(),
                age_us: u64::try_from(age)
                    .unwrap_or(u64::MAX)
                    .min(CALLER_DURATION_MAX),
            };
            // With its tag and length.
            bytes += call.encoded_len() + 4;
            if bytes > REPORT_BYTES_MAX {
                break;
            }
            record.in_flight = true;
            let until = record.maybe_charged.map(|first| first + RETRY_MAX);
            batch.until = batch.until.into_iter().chain(until).min();
            batch.calls.push(call);
            batch.keys.push(key.clone());
        }
        Some(batch)
    }

    /// Handles the answer to a report.
    pub(crate) fn answered(&mut self, batch: &[UngatedKey], statuses: &[ReportStatus]) -> Reported {
        if let Some(pool) = self.report_ended(batch) {
            let doubled = pool.calls_max.map(|calls| calls.saturating_mul(2));
            pool.calls_max = doubled.filter(|calls| *calls < REPORT_CALLS_MAX);
        }
        let mut reported = Reported::default();
        for (at, key) in batch.iter().enumerate() {
            if !self.remove(key) {
                continue;
            }
            match statuses.get(at) {
                Some(ReportStatus::Charged | ReportStatus::Settled | ReportStatus::Already) => {
                    reported.done += 1;
                }
                Some(ReportStatus::Dropped | ReportStatus::Unspecified) | None => {
                    reported.lost += 1;
                }
            }
        }
        reported
    }

    /// Handles a report that was refused as a whole. The next ones are smaller, until one has only the call that is
    /// to blame: that one is lost.
    pub(crate) fn refused(&mut self, batch: &[UngatedKey]) -> Reported {
        if let Some(pool) = self.report_ended(batch) {
            pool.calls_max = Some((batch.len() / 2).max(1));
        }
        let mut reported = Reported::default();
        if let [key] = batch {
            reported.lost += u64::from(self.remove(key));
        }
        for key in batch {
            if let Some(record) = self.record(key) {
                record.in_flight = false;
            }
        }
        reported
    }

    /// Handles a report that went unanswered. Its calls go into the next one, unless they may have been charged
    /// so long ago that the cluster may have forgotten it.
    pub(crate) fn unanswered(
        &mut self,
        batch: &[UngatedKey],
        may_have_happened: bool,
        sent_at: Instant,
        now: Instant,
    ) -> Reported {
        self.report_ended(batch);
        let mut reported = Reported::default();
        for key in batch {
            let Some(record) = self.record(key) else {
                continue;
            };
            record.in_flight = false;
            if may_have_happened && record.maybe_charged.is_none() {
                record.maybe_charged = Some(sent_at);
            }
            if record.has_expired(now) {
                reported.lost += u64::from(self.remove(key));
            }
        }
        reported
    }

    fn report_ended(&mut self, batch: &[UngatedKey]) -> Option<&mut Pool> {
        let pool = self.pools.get_mut(&batch.first()?.pool)?;
        pool.reporting = false;
        Some(pool)
    }
}

#[cfg(test)]
mod tests;
