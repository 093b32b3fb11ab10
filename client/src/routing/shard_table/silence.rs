//! The silences of shards: what begins and ends one, and the liveness check that decides whether it is an outage.

use super::{LOG, ShardKey, ShardRecord, ShardTable};
use crate::clock::is_due;
use crate::limits::{
    LIVENESS_SLACK_FACTOR, LIVENESS_SLACK_MAX, OUTAGE_NEAR, PROBE_MAX, PROBE_MIN,
    ROUND_TRIPS_PER_FIRST_ANSWER, SLOW_WARNING_EVERY,
};
use crate::outage::liveness::{Check, Finding};
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::v1::AdmitRequest;

impl ShardRecord {
    /// True if calls in this process wait for the shard to answer again.
    fn has_calls(&self) -> bool {
        self.paused > 0 || self.window.has_calls()
    }

    /// How much later a silence is judged that began at `since`. Only a slow probe within it counts.
    fn slack_after(&self, since: Instant) -> Duration {
        let slack = (self.slack).filter(|(at, _)| since <= *at && !self.breaker.is_out());
        slack.map_or(Duration::ZERO, |(_, slack)| slack)
    }

    /// When the next liveness check begins, if one is needed.
    pub(super) fn check_due_at(&self, now: Instant) -> Option<Instant> {
        if self.is_checking {
            None
        } else if self.breaker.is_out() {
            self.recheck_at
        } else {
            let since = self.breaker.unconfirmed_since(now)?;
            Some(since + self.check_after + self.slack_after(since) / 2)
        }
    }
}

impl ShardTable {
    /// Records that an ask sent at `asked_at` went unanswered. True if the mode decides from now on.
    pub(crate) fn missed(
        &self,
        key: ShardKey,
        asked_at: Instant,
        now: Instant,
        ask: impl FnOnce() -> AdmitRequest,
    ) -> bool {
        self.update(key, now, |record| {
            if record.breaker.is_answering() {
                // Most elections are over by then.
                let scale = self.ungated_after.min(OUTAGE_NEAR);
                record.check_after = self.rng.between(scale / 2, scale * 2 / 3);
                record.probe = Some(AdmitRequest {
                    dry_run: true,
                    ..ask()
                });
            }
            record.breaker.missed(asked_at, now, self.ungated_after);
            self.begin_outage_if_due(record, now);
            record.breaker.is_out()
        })
    }

    fn begin_outage_if_due(&self, record: &mut ShardRecord, now: Instant) {
        let Some(since) = record.breaker.open_if_due(now, self.ungated_after) else {
            return;
        };
        record.outages += 1;
        tracing::warn!(
            target: LOG,
            shard = record.number(),
            silent_ms = now.saturating_duration_since(since).as_millis(),
            mode = ?self.mode,
            "the cluster does not answer; calls are decided by the mode until it does"
        );
        record.probe_at = now + self.rng.between(PROBE_MIN, PROBE_MAX);
        record.recheck_at = None;
        record.window.search(now);
        record.window.dismiss();
        record.resume.notify_waiters();
        self.outage_began.notify_waiters();
    }

    /// Resolves when the shard is out.
    pub(crate) async fn until_out(&self, key: ShardKey) {
        loop {
            let mut began = pin!(self.outage_began.notified());
            // Subscribe before checking, so that no notification is missed.
            began.as_mut().enable();
            if self.is_out(key) {
                return;
            }
            began.await;
        }
    }

    /// Records that a node has dropped an ask whose time was over.
    pub(crate) fn expired(&self, key: ShardKey, now: Instant) {
        self.update(key, now, |record| {
            record.breaker.expired(now);
            record.latency.outlived();
            record.slowed(now);
        });
    }

    /// Records an answer that came after its timeout, or a failure that a crowd explains. That ends a silence or an outage, but not
    /// the search for a leader.
    pub(crate) fn excused(&self, key: ShardKey, now: Instant) {
        self.update(key, now, |record| {
            let ended = record.breaker.answered(now);
            record.ended(ended, now);
        });
    }

    /// The liveness check that is due, marked as under way.
    pub(super) fn due_check(&self, record: &mut ShardRecord, now: Instant) -> Option<Check> {
        record.check_due_at(now).filter(|at| *at <= now)?;
        let (since, after) = record.breaker.to_check(self.ungated_after)?;
        (record.is_checking, record.recheck_at) = (true, None);
        let target = record.probe.as_ref().map(|it| it.target.clone());
        let slack = record.slack_after(since);
        Some(Check {
            shard: record.key,
            target: target.unwrap_or_default(),
            since,
            after: after + slack,
            slack,
        })
    }

    /// Records that a liveness probe has brought evidence `now`, after this time.
    pub(crate) fn probe_took(&self, key: ShardKey, took: Duration, now: Instant) {
        self.with(key, |record| {
            let usual = record.latency.shortest() * ROUND_TRIPS_PER_FIRST_ANSWER;
            let slack = took.saturating_sub(usual) * LIVENESS_SLACK_FACTOR;
            record.slack = Some((now, slack.min(LIVENESS_SLACK_MAX)));
        });
    }

    /// Records the result of a liveness check. True if the shard is out now.
    pub(crate) fn checked(&self, check: &Check, finding: Finding, now: Instant) -> bool {
        self.update(check.shard, now, |record| {
            record.is_checking = false;
            let expired_at = record.breaker.expired_at.filter(|at| *at > check.since);
            match (finding, expired_at) {
                // Nodes without the probe say `DEADLINE_EXCEEDED` only while they lead.
                (Finding::Evidence(at), _) | (Finding::Unsupported, Some(at)) => {
                    ShardTable::found_evidence(record, at, now);
                }
                (Finding::Nothing | Finding::Unsupported, _) => {
                    record.breaker.confirm(check.since, now);
                    // Otherwise the next call asks first, since the shard may be back by then.
                    if record.has_calls() || record.breaker.has_just_missed(now) {
                        self.begin_outage_if_due(record, now);
                    }
                }
                (Finding::Obsolete, _) => {}
            }
            record.breaker.is_out()
        })
    }

    fn found_evidence(record: &mut ShardRecord, at: Instant, now: Instant) {
        let ended = record.breaker.evidence(at, record.has_calls(), now);
        record.ended(ended, now);
        if record.breaker.is_out() {
            return;
        }
        record.latency.outlived();
        record.slowed(now);
        record.found_live += 1;
        if is_due(&mut record.slow_warned_at, SLOW_WARNING_EVERY, now) {
            tracing::warn!(
                target: LOG,
                shard = record.number(),
                "asks go unanswered although the cluster has a quorum, so calls wait; \
                 its leader is overloaded or cannot be reached from here"
            );
        }
    }
}
