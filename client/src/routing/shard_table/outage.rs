//! The outages of shards: the probes during one, its end, and the pace of reports afterwards.

use super::{LOG, ShardKey, ShardRecord, ShardTable, index_of};
use crate::clock::is_due;
use crate::limits::{
    PROBE_DOUBLINGS_MAX, PROBE_IDLE, PROBE_IDLE_SLOWDOWN, PROBE_MAX, PROBE_MIN, REPORT_CALLS_MAX,
    REPORT_COST_MIN_CALLS, REPORT_EVERY, SHORTAGE_WARNING_EVERY, TICK,
};
use crate::lock::lock;
use crate::outage::breaker::EndedOutage;
use crate::routing::window::Standing;
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::v1::AdmitRequest;

/// A shard, and the ask with which to probe it. With `None`, the probe fetches the routes instead.
pub(crate) type Probe = (ShardKey, Option<AdmitRequest>);

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Answered,
    Missed,
    /// The probe was sent and not answered in time, as by a shard that is back and overloaded.
    Slow,
    /// The node had no room for the connection.
    Full,
}

impl ShardRecord {
    /// By how much an answer widens a narrow window. Slow disks take no longer for many requests than for one; a busy node does.
    pub(crate) fn growth(&self) -> usize {
        let slow_s = self.latency.slowness.unusual().as_secs() as usize;
        1 + 2 * slow_s * usize::from(!self.window.was_refused)
    }

    /// Records an answer that has ended an outage, or has come while the window is narrow.
    #[cold]
    fn recover(&mut self, ended: Option<EndedOutage>, widens: bool, now: Instant) {
        self.ended(ended, now);
        self.window.found();
        if self.key.is_none() {
            // One fetch of the routes serves all calls.
            self.window.open();
        } else if widens {
            self.window.widen(self.growth(), now);
        }
    }
}

impl ShardTable {
    /// Records that this process lacked the resources to reach the shard.
    pub(crate) fn shortage(&self, key: ShardKey, message: &str, now: Instant) {
        self.update(key, now, |record| {
            // Each call has to find out for itself how long the shortage lasts.
            record.window.open();
            if let Some(EndedOutage { ungated, .. }) = record.breaker.shortage(now) {
                record.dropped_warned = false;
                tracing::info!(
                    target: LOG,
                    shard = record.number(),
                    ungated,
                    "the mode no longer decides, since no probe can be sent"
                );
            }
            if is_due(&mut record.shortage_warned_at, SHORTAGE_WARNING_EVERY, now) {
                tracing::warn!(
                    target: LOG,
                    shard = record.number(),
                    "{message}; calls wait until it can, so raise its limits or run fewer at once"
                );
            }
        });
    }

    /// Records an answer to a real request.
    pub(crate) fn answered(&self, key: ShardKey, now: Instant) {
        self.with(key, |record| self.note_answer(record, false, now));
    }

    /// Records that the shard has decided an ask, or found fault with it.
    pub(crate) fn decided(&self, key: ShardKey, now: Instant) {
        self.with(key, |record| self.note_answer(record, true, now));
    }

    #[inline]
    fn note_answer(&self, record: &mut ShardRecord, widens: bool, now: Instant) {
        let ended = record.breaker.answered(now);
        if ended.is_some() || record.window.is_narrow() {
            record.recover(ended, widens, now);
            self.advance(record, now);
        }
    }

    /// Records the result of a probe.
    pub(crate) fn probed(&self, key: ShardKey, result: ProbeResult, now: Instant) {
        self.update(key, now, |record| {
            record.probing = false;
            let pause = || self.rng.between(PROBE_MIN, PROBE_MAX);
            match result {
                ProbeResult::Answered => {
                    record.probes_full = 0;
                    let ended = record.breaker.probe_answered(now);
                    return record.ended(ended, now);
                }
                ProbeResult::Missed => {}
                ProbeResult::Slow => _ = record.recheck_at.get_or_insert(now + pause()),
                ProbeResult::Full => {
                    record.probes_full = (record.probes_full + 1).min(PROBE_DOUBLINGS_MAX);
                    let pause = pause() * (1 << record.probes_full);
                    record.probe_at = record.probe_at.max(now + pause);
                }
            }
            record.breaker.probe_missed();
        });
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
        for record in lock(&self.shards).iter_mut().flatten() {
            if !reports_left && let Some(ended) = record.breaker.forget_if_idle(now) {
                tracing::debug!(
                    target: LOG,
                    shard = record.number(),
                    ungated = ended.ungated,
                    "stopped probing"
                );
            }
            if record.breaker.is_out() && !record.probing && record.probe_at <= now {
                let is_idle = record.breaker.is_idle(now);
                let slowdown = if is_idle { PROBE_IDLE_SLOWDOWN } else { 1 };
                record.probing = true;
                record.probe_at = now + self.rng.between(PROBE_MIN, PROBE_MAX) * slowdown;
                due.push((record.key, record.key.and(record.probe.clone())));
            }
        }
        due
    }

    /// True unless the next report is delayed, or the shard's node has asked for a pause.
    pub(crate) fn may_report(&self, key: ShardKey, now: Instant) -> bool {
        self.with(key, |record| {
            record.report_at <= now && record.window.pauses.end_for(Standing::New, now).is_none()
        })
    }

    /// Delays the next report in proportion to one that is sent now.
    pub(crate) fn pace_reports(&self, key: ShardKey, calls: usize, now: Instant) {
        let part = calls.max(REPORT_COST_MIN_CALLS) as f64 / REPORT_CALLS_MAX as f64;
        // Reports are started only once in a tick, so the time since the last one counts.
        let earliest = now.checked_sub(TICK).unwrap_or(now);
        self.with(key, |record| {
            record.report_at = record.report_at.max(earliest) + REPORT_EVERY.mul_f64(part);
        });
    }

    /// Delays the next report after one was not taken, by more than the pause that the node has `named`.
    pub(crate) fn delay_reports(&self, key: ShardKey, named: Duration, now: Instant) {
        self.with(key, |record| {
            record.report_at = now + named + self.rng.between(PROBE_MIN, PROBE_MAX);
        });
    }

    /// The time of the shard's last answer, or of the latest evidence of its quorum.
    pub(crate) fn heard_at(&self, key: ShardKey) -> Instant {
        self.with(key, |record| record.breaker.heard_at)
    }

    /// True while the shard is out.
    pub(crate) fn is_out(&self, key: ShardKey) -> bool {
        let shards = lock(&self.shards);
        matches!(shards.get(index_of(key)), Some(Some(it)) if it.breaker.is_out())
    }

    /// Shards that are out now.
    pub(crate) fn out_count(&self) -> u64 {
        self.sum(|record| record.breaker.is_out().into())
    }
}

const _: () = assert!(PROBE_IDLE.as_millis() > PROBE_MAX.as_millis());

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::limits::PROBES_TO_CLOSE;
    use crate::rng::ClientRng;
    use crate::routing::window::Standing;
    use std::sync::Arc;
    use tokio::sync::oneshot::error::TryRecvError;

    #[test]
    fn slow_answers_widen_the_window_faster_unless_a_node_is_overloaded() {
        let (now, key) = (Instant::now(), Some(weir_admission::ShardId(0)));
        let rng = Arc::new(ClientRng::new(Some(1)));
        let shards = ShardTable::new(&Options::new(["a:1"]), rng, now);
        let growth_after = |took_ms| {
            shards.latency(key, |it| it.answered(Duration::from_millis(took_ms)));
            shards.with(key, |it| it.growth())
        };
        assert_eq!([5, 600, 3_000, 5].map(growth_after), [1, 1, 15, 1]);
        shards.refused(key, Standing::New, Some(Duration::from_millis(100)), now);
        assert_eq!(growth_after(3_000), 1);
        shards.with(key, |it| it.window.open());
        assert_eq!(growth_after(3_000), 15);
    }

    #[test]
    fn an_outage_releases_the_calls_in_line_and_after_its_probes_one_call_asks() {
        let now = Instant::now();
        let options = Options::new(["a:1"]).ungated_after(Duration::ZERO);
        let shards = ShardTable::new(&options, Arc::new(ClientRng::new(Some(1))), now);
        let join = || shards.join_line(None, Standing::New, now).1;
        shards.search(None, now + Duration::from_secs(3_600), now);
        let mut waiting = join();
        assert_eq!(waiting.try_recv(), Err(TryRecvError::Empty));
        assert!(shards.missed(None, now, now, AdmitRequest::default));
        assert_eq!(waiting.try_recv(), Err(TryRecvError::Closed));
        for _ in 0..PROBES_TO_CLOSE {
            assert!(shards.is_out(None));
            shards.probed(None, ProbeResult::Answered, now);
        }
        let turns = [join(), join()].map(|mut turn| turn.try_recv());
        assert_eq!(turns, [Ok(()), Err(TryRecvError::Empty)]);
    }
}
