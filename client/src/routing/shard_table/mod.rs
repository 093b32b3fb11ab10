//! What a client tracks per shard: latency, circuit breaker, retry budget, backoff, probes, pending reports.
//!
//! Each of these is a value of its own type that reads no clock. The table keeps them together under one lock, and adds
//! what they cannot do alone: it notifies waiting callers, draws jitter, and logs. `outage.rs` has the part that
//! concerns a shard that does not answer.

mod outage;
mod records;

pub(crate) use self::outage::{Probe, ProbeResult};
use self::records::Records;
use crate::Mode;
use crate::limits::{
    LATE_WARNING_EVERY, LOCAL_RETRY_MAX, LOCAL_RETRY_MIN, OUTAGE_NEAR, RESUMED_PER_ANSWER,
};
use crate::lock::lock;
use crate::outage::breaker::{Breaker, EndedOutage, Verdict};
use crate::rng::ClientRng;
use crate::routing::latency::{Forecast, Latency};
use crate::routing::shard_backoff::ShardBackoff;
use crate::transport::retry::backoff;
use crate::transport::retry_budget::Budget;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_proto::v1::AdmitRequest;

/// The released name of this module in log filters.
const LOG: &str = "weir_client::shard_table";

/// A shard, or `None` for the cluster as a whole while its shards are unknown.
pub(crate) type ShardKey = Option<ShardId>;

/// The records of all shards that a client has used, and of the cluster as a whole.
pub(crate) struct ShardTable {
    ungated_after: Duration,
    mode: Mode,
    rng: Arc<ClientRng>,
    created_at: Instant,
    outages: AtomicU64,
    shards: Mutex<Records>,
    /// Notified when a shard answers again after a time without answers.
    recovered: Notify,
}

struct ShardRecord {
    latency: Latency,
    breaker: Breaker,
    budget: Budget,
    backoff: ShardBackoff,
    /// Callers in a pause chosen by the client, and how usable answers resume them.
    paused: usize,
    resume: Arc<Notify>,
    /// Set while asks find no leader or get no answer.
    single_flight: Option<SingleFlight>,
    /// The last unanswered ask, as a dry run: the probe.
    probe: Option<AdmitRequest>,
    probe_at: Instant,
    probing: bool,
    /// Consecutive probes for whose connection the node had no room.
    probes_full: u32,
    /// No report is sent before this.
    report_at: Instant,
    late_warned_at: Option<Instant>,
    shortage_warned_at: Option<Instant>,
    dropped_warned: bool,
}

/// See [`ShardTable::outlook`].
pub(crate) struct Outlook {
    pub(crate) verdict: Verdict,
    /// True from [`ShardTable::limit_asks`] until the next answer.
    pub(crate) limits_asks: bool,
    pub(crate) is_backing_off: bool,
    pub(crate) forecast: Forecast,
}

/// One call at a time asks, on behalf of all.
#[derive(Clone, Copy)]
struct SingleFlight {
    /// No call asks before this.
    next_at: Instant,
    asks: u32,
}

/// Counts a caller as paused until dropped.
struct PausedCaller<'a> {
    table: &'a ShardTable,
    key: ShardKey,
}

impl Drop for PausedCaller<'_> {
    fn drop(&mut self) {
        self.table.with(self.key, |record| {
            record.paused = record.paused.saturating_sub(1)
        });
    }
}

impl ShardRecord {
    fn new(latency: Latency, now: Instant) -> ShardRecord {
        ShardRecord {
            latency,
            breaker: Breaker::new(now),
            budget: Budget::new(),
            backoff: ShardBackoff::default(),
            paused: 0,
            resume: Arc::default(),
            single_flight: None,
            probe: None,
            probe_at: now,
            probing: false,
            probes_full: 0,
            report_at: now,
            late_warned_at: None,
            shortage_warned_at: None,
            dropped_warned: false,
        }
    }

    /// Ends the pause of some callers. If they get usable answers, those resume more.
    fn resume_some(&self) {
        for _ in 0..self.paused.min(RESUMED_PER_ANSWER) {
            self.resume.notify_one();
        }
    }

    fn ended(&mut self, key: ShardKey, ended: Option<EndedOutage>) {
        let Some(ended) = ended else { return };
        self.dropped_warned = false;
        self.resume_some();
        tracing::info!(
            target: LOG,
            shard = shard_number(key),
            lasted_ms = ended.lasted.as_millis(),
            ungated = ended.ungated,
            "the cluster answers again"
        );
    }
}

/// The shard in log messages: -1 is the cluster as a whole.
fn shard_number(key: ShardKey) -> i64 {
    key.map_or(-1, |shard| i64::from(shard.0))
}

/// True if a warning that was last given at `warned_at` may be given again. It then counts as given.
fn is_due(warned_at: &mut Option<Instant>, every: Duration, now: Instant) -> bool {
    let due = warned_at.is_none_or(|at| now.saturating_duration_since(at) >= every);
    if due {
        *warned_at = Some(now);
    }
    due
}

impl ShardTable {
    pub(crate) fn new(
        ungated_after: Duration,
        mode: Mode,
        rng: Arc<ClientRng>,
        now: Instant,
    ) -> ShardTable {
        ShardTable {
            ungated_after,
            mode,
            rng,
            created_at: now,
            outages: AtomicU64::new(0),
            shards: Mutex::default(),
            recovered: Notify::new(),
        }
    }

    fn with<T>(&self, key: ShardKey, act: impl FnOnce(&mut ShardRecord) -> T) -> T {
        let mut shards = lock(&self.shards);
        loop {
            match shards.get_mut(key) {
                Some(record) => return act(record),
                None => self.add(key, &mut shards),
            }
        }
    }

    #[cold]
    fn add(&self, key: ShardKey, shards: &mut Records) {
        let cluster = shards.get_mut(None);
        let latency = cluster.map(|it| it.latency.inherited()).unwrap_or_default();
        shards.insert(key, ShardRecord::new(latency, self.created_at));
    }

    /// What a call that needs the shard has to know before it asks.
    pub(crate) fn outlook(&self, key: ShardKey, now: Instant) -> Outlook {
        self.with(key, |record| Outlook {
            verdict: record.breaker.verdict(now),
            limits_asks: record.single_flight.is_some(),
            is_backing_off: record.backoff.is_backing_off(now),
            forecast: record.latency.forecast(),
        })
    }

    /// Reads or adds to what was measured of a shard.
    pub(crate) fn latency<T>(&self, key: ShardKey, act: impl FnOnce(&mut Latency) -> T) -> T {
        self.with(key, |record| act(&mut record.latency))
    }

    /// The times to expect of the next ask to a shard.
    pub(crate) fn forecast(&self, key: ShardKey) -> Forecast {
        self.with(key, |record| record.latency.forecast())
    }

    /// Counts a try for the retry budget.
    pub(crate) fn count_try(&self, key: ShardKey) {
        self.with(key, |record| record.budget.earn());
    }

    /// Pays for a retry. False if the budget is used up.
    pub(crate) fn spend_retry(&self, key: ShardKey) -> bool {
        self.with(key, |record| record.budget.spend())
    }

    /// Records a wasted decision that began at `started_at`.
    pub(crate) fn wasted(&self, key: ShardKey, started_at: Instant, now: Instant) {
        self.with(key, |record| record.backoff.wasted(started_at, now));
    }

    /// True while the client backs off from the shard.
    pub(crate) fn is_backing_off(&self, key: ShardKey, now: Instant) -> bool {
        self.with(key, |record| record.backoff.is_backing_off(now))
    }

    /// Records a usable answer: ends the backoff and resumes some of the paused callers.
    pub(crate) fn usable_answer(&self, key: ShardKey) {
        self.with(key, |record| {
            record.backoff.reset();
            record.resume_some();
        });
    }

    /// Resolves when a usable answer resumes this caller.
    pub(crate) async fn resumed(&self, key: ShardKey) {
        let resume = self.with(key, |record| {
            record.paused += 1;
            record.resume.clone()
        });
        let _paused = PausedCaller { table: self, key };
        resume.notified().await;
    }

    /// How long a caller pauses after it got no usable answer.
    ///
    /// If the silence will soon count as an outage, the pause keeps its usual length, so that backoff does not
    /// delay the mode's decision.
    pub(crate) fn pause(&self, key: ShardKey, now: Instant) -> Duration {
        let usual = self.rng.between(LOCAL_RETRY_MIN, LOCAL_RETRY_MAX);
        let ((shortest, longest), since) = self.with(key, |record| {
            (record.backoff.pause(now), record.breaker.silent_since())
        });
        let pause = self.rng.between(shortest, longest);
        match since {
            None => pause,
            Some(since) => {
                let silent = now.saturating_duration_since(since);
                let left = self.ungated_after.saturating_sub(silent);
                if left <= OUTAGE_NEAR {
                    usual
                } else {
                    pause.min(left)
                }
            }
        }
    }

    /// True while asks go unanswered and that is no outage yet.
    pub(crate) fn is_silent(&self, key: ShardKey) -> bool {
        self.with(key, |record| record.breaker.silent_since().is_some())
    }

    /// What a call that needs the shard does now.
    pub(crate) fn verdict(&self, key: ShardKey, now: Instant) -> Verdict {
        self.with(key, |record| record.breaker.verdict(now))
    }

    /// Records that the shard has no leader, or that no node answers for it. No call asks before `next_at`.
    ///
    /// From now on one call asks at a time, at growing intervals, until an answer comes: more asks would learn
    /// nothing more.
    pub(crate) fn limit_asks(&self, key: ShardKey, next_at: Instant) {
        self.with(key, |record| {
            record
                .single_flight
                .get_or_insert(SingleFlight { next_at, asks: 0 });
        });
    }

    /// Whether a call may ask now; otherwise when it should check again, unless [`ShardTable::recovered`]
    /// resolves first.
    pub(crate) fn may_ask(&self, key: ShardKey, now: Instant) -> Result<(), Instant> {
        self.with(key, |record| match &mut record.single_flight {
            None => Ok(()),
            Some(single_flight) if single_flight.next_at > now => Err(single_flight.next_at),
            Some(single_flight) => {
                single_flight.next_at = now + backoff(single_flight.asks, self.rng.jitter());
                single_flight.asks = single_flight.asks.saturating_add(1);
                Ok(())
            }
        })
    }

    /// Resolves when any shard answers again after a time without answers.
    pub(crate) fn recovered(&self) -> Notified<'_> {
        self.recovered.notified()
    }

    /// True if late answers of this shard should be logged now.
    pub(crate) fn should_warn_late(&self, key: ShardKey, now: Instant) -> bool {
        self.with(key, |record| {
            is_due(&mut record.late_warned_at, LATE_WARNING_EVERY, now)
        })
    }
}
