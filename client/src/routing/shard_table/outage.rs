//! The outages of shards: when one begins and ends, the probes in between, and the pace of reports afterwards.

use super::{LOG, ShardKey, ShardTable, is_due, shard_number};
use crate::limits::{
    PROBE_DOUBLINGS_MAX, PROBE_IDLE, PROBE_IDLE_SLOWDOWN, PROBE_MAX, PROBE_MIN,
    SHORTAGE_WARNING_EVERY,
};
use crate::lock::lock;
use crate::outage::breaker::EndedOutage;
use std::sync::atomic::Ordering;
use tokio::time::Instant;
use weir_proto::v1::AdmitRequest;

/// A probe to send.
pub(crate) struct Probe {
    pub(crate) shard: ShardKey,
    /// The ask with which to probe; with `None`, the probe fetches the routes instead.
    pub(crate) ask: Option<AdmitRequest>,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Answered,
    Missed,
    /// The node had no room for the connection.
    Full,
}

impl ShardTable {
    /// Records that an ask sent at `asked_at` went unanswered. True if the mode decides from now on.
    pub(crate) fn missed(
        &self,
        key: ShardKey,
        asked_at: Instant,
        now: Instant,
        ask: &AdmitRequest,
    ) -> bool {
        self.with(key, |record| {
            if let Some(since) = record.breaker.missed(asked_at, now, self.ungated_after) {
                self.outages.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    target: LOG,
                    shard = shard_number(key),
                    silent_ms = now.saturating_duration_since(since).as_millis(),
                    mode = ?self.mode,
                    "the cluster does not answer; calls are decided by the mode until it does"
                );
                record.probe = Some(AdmitRequest {
                    dry_run: true,
                    ..ask.clone()
                });
                record.probe_at = now + self.rng.between(PROBE_MIN, PROBE_MAX);
            }
            record.breaker.is_out()
        })
    }

    /// Records that this process lacked the resources to reach the shard.
    pub(crate) fn shortage(&self, key: ShardKey, message: &str, now: Instant) {
        self.with(key, |record| {
            if let Some(EndedOutage { ungated, .. }) = record.breaker.shortage(now) {
                record.dropped_warned = false;
                let shard = shard_number(key);
                tracing::info!(
                    target: LOG,
                    shard,
                    ungated,
                    "the mode no longer decides, since no probe can be sent"
                );
            }
            if is_due(&mut record.shortage_warned_at, SHORTAGE_WARNING_EVERY, now) {
                tracing::warn!(
                    target: LOG,
                    shard = shard_number(key),
                    "{message}; calls wait until it can, so raise its limits or run fewer at once"
                );
            }
        });
    }

    /// Records an answer to a real request.
    pub(crate) fn answered(&self, key: ShardKey) {
        let recovered = self.with(key, |record| {
            if !record.breaker.is_answering() {
                let ended = record.breaker.answered(Instant::now());
                record.ended(key, ended);
            }
            record.single_flight.take().is_some()
        });
        if recovered {
            self.recovered.notify_waiters();
        }
    }

    /// Records the result of a probe.
    pub(crate) fn probed(&self, key: ShardKey, result: ProbeResult, now: Instant) {
        let recovered = self.with(key, |record| {
            record.probing = false;
            let ended = match result {
                ProbeResult::Answered => {
                    record.probes_full = 0;
                    record.breaker.probe_answered(now)
                }
                ProbeResult::Missed => {
                    record.breaker.probe_missed();
                    None
                }
                ProbeResult::Full => {
                    let pause = self.rng.between(PROBE_MIN, PROBE_MAX);
                    record.probes_full = (record.probes_full + 1).min(PROBE_DOUBLINGS_MAX);
                    record.probe_at = record.probe_at.max(now + pause * (1 << record.probes_full));
                    record.breaker.probe_missed();
                    None
                }
            };
            let is_over = ended.is_some();
            record.ended(key, ended);
            is_over && record.single_flight.take().is_some()
        });
        if recovered {
            self.recovered.notify_waiters();
        }
    }

    /// Counts a call let through without a decision. True if the loss of its report should be logged: the first
    /// of this outage.
    pub(crate) fn let_through(&self, key: ShardKey, dropped: bool) -> bool {
        self.with(key, |record| {
            record.breaker.let_through();
            dropped && !std::mem::replace(&mut record.dropped_warned, true)
        })
    }

    /// Probes that are due, marked as in flight. Outages of shards that no call needs any more are forgotten,
    /// unless reports are pending.
    pub(crate) fn due_probes(&self, reports_left: bool, now: Instant) -> Vec<Probe> {
        let mut due = Vec::new();
        for (key, record) in lock(&self.shards).iter_mut() {
            if !reports_left && let Some(ended) = record.breaker.forget_if_idle(now) {
                tracing::debug!(
                    target: LOG,
                    shard = shard_number(*key),
                    ungated = ended.ungated,
                    "stopped probing"
                );
            }
            if record.breaker.is_out() && !record.probing && record.probe_at <= now {
                let slowdown = if record.breaker.is_idle(now) {
                    PROBE_IDLE_SLOWDOWN
                } else {
                    1
                };
                record.probing = true;
                record.probe_at = now + self.rng.between(PROBE_MIN, PROBE_MAX) * slowdown;
                due.push(Probe {
                    shard: *key,
                    ask: record.probe.clone().filter(|_| key.is_some()),
                });
            }
        }
        due
    }

    /// True unless the next report is delayed.
    pub(crate) fn may_report(&self, key: ShardKey, now: Instant) -> bool {
        self.with(key, |record| record.report_at <= now)
    }

    /// Delays the next report, after one went unanswered.
    pub(crate) fn delay_reports(&self, key: ShardKey, now: Instant) {
        self.with(key, |record| {
            record.report_at = now + self.rng.between(PROBE_MIN, PROBE_MAX)
        });
    }

    /// True while the shard is out.
    pub(crate) fn is_out(&self, key: ShardKey) -> bool {
        lock(&self.shards)
            .get_mut(key)
            .is_some_and(|record| record.breaker.is_out())
    }

    /// Shards that are out now.
    pub(crate) fn out_count(&self) -> u64 {
        lock(&self.shards)
            .iter_mut()
            .filter(|(_, record)| record.breaker.is_out())
            .count() as u64
    }

    /// Outages so far.
    pub(crate) fn outages(&self) -> u64 {
        self.outages.load(Ordering::Relaxed)
    }
}

const _: () = assert!(PROBE_IDLE.as_millis() > PROBE_MAX.as_millis());

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mode;
    use crate::limits::PROBES_TO_CLOSE;
    use crate::rng::ClientRng;
    use std::pin::pin;
    use std::sync::Arc;
    use std::time::Duration;

    /// Callers that wait for another call's answer are also released by probes.
    #[test]
    fn probes_that_end_an_outage_release_waiting_callers() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let shards = ShardTable::new(second, Mode::Open, Arc::new(ClientRng::new(Some(1))), now);
        shards.verdict(None, now);
        let later = now + second * 2;
        assert!(shards.missed(None, now, later, &AdmitRequest::default()));
        shards.limit_asks(None, later + second);
        assert!(shards.may_ask(None, later).is_err());
        let mut recovered = pin!(shards.recovered());
        for _ in 1..PROBES_TO_CLOSE {
            shards.probed(None, ProbeResult::Answered, later);
            assert!(!recovered.as_mut().enable(), "not yet");
        }
        shards.probed(None, ProbeResult::Answered, later);
        assert!(!shards.is_out(None));
        assert!(recovered.as_mut().enable(), "waiting callers are released");
        assert_eq!(shards.may_ask(None, later), Ok(()));
    }
}
