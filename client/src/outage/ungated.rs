//! Ungated calls that have not been reported yet. No socket, no clock.
//!
//! Calls are kept under (target, admission id, attempt), so a call that goes out twice in one attempt counts once. It is
//! reported as soon as its shard answers again. If it still runs then, the cluster books its estimate, and the call's end
//! brings a second report that corrects it. A report whose outcome is unknown is repeated only while the cluster certainly
//! remembers the first one, so that no call is charged twice.
//!
//! A cluster before feature level 5 takes one report of a call, with its upper bounds where the use is unknown.

mod call;

pub(crate) use self::call::{UngatedCall, UngatedEnd, UngatedKey};
use crate::limits::{
    REPORT_BYTES_MAX, REPORT_CALLS_MAX, REPORT_RETRY_MAX, RETRY_MAX, UNGATED_MAX,
    UNGATED_RESPONSES_BYTES_MAX,
};
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;
use weir_admission::{TargetName, pool_of};
use weir_proto::v1::{self, CallOutcome, ReportStatus};

#[derive(Debug)]
struct Record {
    call: Arc<UngatedCall>,
    /// `None` while the call runs.
    end: Option<UngatedEnd>,
    /// What the report says that is in flight, if one is.
    in_flight: Option<Told>,
    /// Set once a report may have charged the call: when the cluster may have forgotten that.
    repeat_until: Option<Instant>,
    /// True if a report only corrects what the cluster has of the call, and so is not counted.
    is_correction: bool,
}

/// What a report says of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    Running,
    Ended,
    /// Its use, to a cluster before feature level 5.
    Use,
}

impl Record {
    fn new(call: Arc<UngatedCall>) -> Record {
        Record {
            call,
            end: None,
            in_flight: None,
            repeat_until: None,
            is_correction: false,
        }
    }

    /// True if no report of the call can have reached the cluster.
    fn is_unsent(&self) -> bool {
        self.in_flight.is_none() && self.repeat_until.is_none() && !self.is_correction
    }

    /// True if the cluster may have charged the call and forgotten that since.
    fn has_expired(&self, now: Instant) -> bool {
        self.in_flight.is_none() && self.repeat_until.is_some_and(|until| now >= until)
    }

    fn response_bytes(&self) -> usize {
        self.end.as_ref().map_or(0, UngatedEnd::response_bytes)
    }
}

/// The calls not yet reported, at most [`UNGATED_MAX`]. Each pool has at most one report in flight, and is
/// removed with its last call.
#[derive(Debug, Default)]
pub(crate) struct Ungated {
    pools: BTreeMap<String, Pool>,
    len: usize,
    /// The bytes of the calls' responses.
    response_bytes: usize,
    /// True if a response has found no room since the queue was last empty, so that its call gets an estimate.
    pub(crate) has_dropped_details: bool,
}

#[derive(Debug, Default)]
struct Pool {
    calls: BTreeMap<UngatedKey, Record>,
    reporting: bool,
    /// Most calls of the next report, while the one that got others refused is searched for.
    calls_max: Option<usize>,
}

/// One report, ready to send.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) target: TargetName,
    pub(crate) keys: Vec<UngatedKey>,
    pub(crate) calls: Vec<v1::UngatedCall>,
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
    /// Keeps a call for reporting. If its attempt is kept already, the call becomes that one. False if the queue is full.
    pub(crate) fn keep(&mut self, call: &mut Arc<UngatedCall>) -> bool {
        if let Some(record) = self.record(&call.key) {
            call.clone_from(&record.call);
            return true;
        }
        let is_kept = self.insert(Record::new(call.clone()));
        if !is_kept {
            call.set_closed(true);
        }
        is_kept
    }

    fn insert(&mut self, record: Record) -> bool {
        if self.len >= UNGATED_MAX {
            return false;
        }
        let key = record.call.key.clone();
        let pool = self.pools.entry(key.pool.clone()).or_default();
        pool.calls.insert(key, record);
        self.len += 1;
        true
    }

    fn record(&mut self, key: &UngatedKey) -> Option<&mut Record> {
        self.pools.get_mut(&key.pool)?.calls.get_mut(key)
    }

    fn remove(&mut self, key: &UngatedKey) -> Option<Record> {
        let pool = self.pools.get_mut(&key.pool)?;
        let record = pool.calls.remove(key)?;
        if pool.calls.is_empty() {
            self.pools.remove(&key.pool);
        }
        self.len -= 1;
        self.response_bytes -= record.response_bytes();
        self.has_dropped_details &= self.len > 0;
        Some(record)
    }

    /// Gives a call up, and returns 1 unless the cluster has its estimate.
    fn lose(&mut self, key: &UngatedKey) -> u64 {
        self.remove(key).map_or(0, |record| {
            record.call.set_closed(true);
            u64::from(!record.is_correction)
        })
    }

    /// Records how a call has ended, and says whether the cluster will hear of it.
    ///
    /// A cluster before feature level 5 goes by the first report that arrives. If one was sent, this end counts only if that
    /// one is lost.
    pub(crate) fn end(&mut self, call: &Arc<UngatedCall>, mut end: UngatedEnd) -> bool {
        let correction = || Record {
            is_correction: true,
            ..Record::new(call.clone())
        };
        if self.record(&call.key).is_none() && (call.is_closed() || !self.insert(correction())) {
            return false;
        }
        if self.response_bytes + end.response_bytes() > UNGATED_RESPONSES_BYTES_MAX {
            self.has_dropped_details |= end.response_bytes() > 0;
            end.drop_details();
        }
        let bytes = end.response_bytes();
        let Some(record) = self.record(&call.key) else {
            return false;
        };
        if record.is_unsent() && end.outcome == CallOutcome::NotSent {
            if !call.may_have_grant {
                self.remove(&call.key);
                return true;
            }
            // Left alone, that grant would expire and be billed at its estimate.
            record.is_correction = true;
        }
        let is_heard = record.is_unsent() || !call.is_closed();
        let before = record.response_bytes();
        record.end = Some(end);
        self.response_bytes = self.response_bytes + bytes - before;
        is_heard
    }

    /// Calls not yet reported.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Every call as its report would have it, and whether the cluster may have booked it already.
    pub(crate) fn list(&self, now: Instant) -> Vec<(v1::UngatedCall, bool)> {
        let records = self.pools.values().flat_map(|pool| pool.calls.values());
        records
            .map(|it| (it.call.report(it.end.as_ref(), true, now), !it.is_unsent()))
            .collect()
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
        let records = self.pools.values().flat_map(|pool| &pool.calls);
        let expired = records.filter(|(_, record)| record.has_expired(now));
        let expired = Vec::from_iter(expired.map(|(key, _)| key.clone()));
        expired.iter().map(|key| self.lose(key)).sum()
    }

    /// The next report for the pool of a target: at most [`REPORT_CALLS_MAX`] calls and [`REPORT_BYTES_MAX`].
    /// `None` if one is in flight. `is_billed`: the cluster has feature level 5.
    pub(crate) fn next_report(
        &mut self,
        target: &TargetName,
        is_billed: bool,
        now: Instant,
    ) -> Option<Batch> {
        let pool = self.pools.get_mut(pool_of(target));
        let pool = pool.filter(|pool| !pool.reporting)?;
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
            let call = record.call.report(record.end.as_ref(), is_billed, now);
            // With its tag and length.
            bytes += call.encoded_len() + 4;
            if bytes > REPORT_BYTES_MAX {
                break;
            }
            record.in_flight = Some(match (is_billed, call.running) {
                (true, true) => Told::Running,
                (true, false) => Told::Ended,
                (false, _) => Told::Use,
            });
            // An unanswered report from before the upgrade to level 5 may have closed a call that runs.
            record.call.set_closed(!call.running);
            batch.until = batch.until.into_iter().chain(record.repeat_until).min();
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
            match statuses.get(at) {
                Some(ReportStatus::Charged | ReportStatus::Settled | ReportStatus::Already) => {
                    reported.done += self.booked(key);
                }
                Some(ReportStatus::Dropped | ReportStatus::Unspecified) | None => {
                    reported.lost += self.lose(key);
                }
            }
        }
        reported
    }

    /// Notes that the cluster has taken the report of a call, and returns 1 if that was its first.
    fn booked(&mut self, key: &UngatedKey) -> u64 {
        let Some(record) = self.record(key) else {
            return 0;
        };
        let is_first = !std::mem::replace(&mut record.is_correction, true);
        let has_ended_since =
            record.in_flight.take() == Some(Told::Running) && record.end.is_some();
        if !has_ended_since {
            self.remove(key);
        }
        u64::from(is_first)
    }

    /// Handles a report that was refused as a whole. The next ones are smaller, until one has only the call that is
    /// to blame: that one is lost.
    pub(crate) fn refused(&mut self, batch: &[UngatedKey]) -> Reported {
        if let Some(pool) = self.report_ended(batch) {
            pool.calls_max = Some((batch.len() / 2).max(1));
        }
        let mut reported = Reported::default();
        if let [key] = batch {
            reported.lost += self.lose(key);
        }
        for key in batch {
            if let Some(record) = self.record(key) {
                record.in_flight = None;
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
            let remembered_for = match record.in_flight.take() {
                Some(Told::Running | Told::Ended) => REPORT_RETRY_MAX,
                Some(Told::Use) | None => RETRY_MAX,
            };
            if may_have_happened {
                record.repeat_until.get_or_insert(sent_at + remembered_for);
            }
            if record.has_expired(now) {
                reported.lost += self.lose(key);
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
