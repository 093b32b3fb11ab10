//! What a client tracks per shard: latency, circuit breaker, window, retry budget, backoff, probes, pending reports.
//!
//! Each of these is a value of its own type that reads no clock. The table keeps them together under one lock, and adds
//! what they cannot do alone: it notifies waiting callers, draws jitter, and logs. [`silence`] has the part that
//! concerns a shard that stops answering, [`outage`] the time until it is back, and [`line`](mod@line) the calls that wait to ask.

mod line;
mod outage;
mod silence;

pub(crate) use self::outage::{Probe, ProbeResult};
use crate::clock::is_due;
use crate::limits::{
    LATE_WARNING_EVERY, LOCAL_RETRY_MAX, LOCAL_RETRY_MIN, OUTAGE_NEAR, RESUMED_PER_ANSWER,
    SHARDS_MAX,
};
use crate::lock::lock;
use crate::outage::breaker::{Breaker, EndedOutage};
use crate::rng::ClientRng;
use crate::routing::latency::{Forecast, Latency};
use crate::routing::shard_backoff::ShardBackoff;
use crate::routing::window::{Pauses, Window};
use crate::transport::retry_budget::Budget;
use crate::{Mode, Options};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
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
    patience: Duration,
    mode: Mode,
    has_region: bool,
    rng: Arc<ClientRng>,
    created_at: Instant,
    /// The records, in order of their keys. Every call looks up its record several times, so a look-up is only an index.
    shards: Mutex<Vec<Option<Box<ShardRecord>>>>,
    outage_began: Notify,
    /// Notified when [`ShardTable::tick`] has to be called sooner than it said.
    pub(crate) timer_moved: Notify,
}

/// What is known of one shard. A change that may let a call ask, or make a check due, needs [`ShardTable::update`].
pub(crate) struct ShardRecord {
    key: ShardKey,
    latency: Latency,
    pub(crate) breaker: Breaker,
    pub(crate) budget: Budget,
    pub(crate) backoff: ShardBackoff,
    /// Callers in a pause chosen by the client, and how usable answers resume them.
    paused: usize,
    resume: Arc<Notify>,
    pub(crate) window: Window<oneshot::Sender<()>>,
    /// When the table's timer looks at this record next.
    timer_at: Option<Instant>,
    /// How long after the beginning of this silence its liveness is checked.
    check_after: Duration,
    /// When a probe was last answered, and the delay of checks that follows from how long it took.
    slack: Option<(Instant, Duration)>,
    /// In an outage: when liveness is checked, because the probes may only be slow.
    recheck_at: Option<Instant>,
    is_checking: bool,
    /// The first unanswered ask of the last silence, as a dry run: the probe.
    probe: Option<AdmitRequest>,
    probe_at: Instant,
    probing: bool,
    /// Consecutive probes for whose connection the node had no room.
    probes_full: u32,
    /// No report is sent before this.
    report_at: Instant,
    late_warned_at: Option<Instant>,
    shortage_warned_at: Option<Instant>,
    slow_warned_at: Option<Instant>,
    dropped_warned: bool,
    pub(crate) outages: u64,
    /// Liveness checks that have found evidence of a quorum.
    pub(crate) found_live: u64,
}

/// See [`ShardTable::outlook`].
pub(crate) struct Outlook {
    /// When the outage began, while the mode decides.
    pub(crate) out_since: Option<Instant>,
    /// True while the shard's window is narrow. The next three otherwise hold no call back.
    pub(crate) limits_asks: bool,
    pub(crate) is_searching: bool,
    pub(crate) is_strained: bool,
    pub(crate) pauses: Pauses,
    pub(crate) is_backing_off: bool,
    pub(crate) forecast: Forecast,
    /// The client's [patience](Options::patience) while the shard has been answering, and otherwise zero.
    pub(crate) patience: Duration,
}

/// Counts a caller as paused until dropped.
struct PausedCaller<'a> {
    table: &'a ShardTable,
    key: ShardKey,
}

impl Drop for PausedCaller<'_> {
    fn drop(&mut self) {
        (self.table).with(self.key, |it| it.paused = it.paused.saturating_sub(1));
    }
}

impl ShardRecord {
    fn new(key: ShardKey, latency: Latency, has_region: bool, now: Instant) -> ShardRecord {
        ShardRecord {
            key,
            latency,
            breaker: Breaker::new(now),
            budget: Budget::new(),
            backoff: ShardBackoff::default(),
            paused: 0,
            resume: Arc::default(),
            window: Window::new(has_region, now),
            timer_at: None,
            check_after: Duration::ZERO,
            slack: None,
            recheck_at: None,
            is_checking: false,
            probe: None,
            probe_at: now,
            probing: false,
            probes_full: 0,
            report_at: now,
            late_warned_at: None,
            shortage_warned_at: None,
            slow_warned_at: None,
            dropped_warned: false,
            outages: 0,
            found_live: 0,
        }
    }

    /// Ends the pause of some callers. If they get usable answers, those resume more.
    fn resume_some(&self) {
        for _ in 0..self.paused.min(RESUMED_PER_ANSWER) {
            self.resume.notify_one();
        }
    }

    /// Records that the shard is slow and not gone.
    fn slowed(&mut self, now: Instant) {
        self.latency.slowed();
        self.window.strain(now);
    }

    /// When something becomes due by the clock alone.
    fn due_at(&self, now: Instant) -> Option<Instant> {
        let due_at = [self.window.due_at(), self.check_due_at(now)];
        due_at.into_iter().flatten().min()
    }

    fn ended(&mut self, ended: Option<EndedOutage>, now: Instant) {
        let Some(ended) = ended else { return };
        self.window.resume(now);
        self.dropped_warned = false;
        self.resume_some();
        tracing::info!(
            target: LOG,
            shard = self.number(),
            lasted_ms = ended.lasted.as_millis(),
            ungated = ended.ungated,
            "the cluster answers again"
        );
    }

    /// The shard in log messages: -1 is the cluster as a whole.
    fn number(&self) -> i64 {
        self.key.map_or(-1, |shard| i64::from(shard.0))
    }
}

/// An operator can name shards that no cluster has. They share the last record.
fn index_of(key: ShardKey) -> usize {
    key.map_or(0, |shard| shard.0.min(SHARDS_MAX) as usize + 1)
}

impl ShardTable {
    pub(crate) fn new(options: &Options, rng: Arc<ClientRng>, now: Instant) -> ShardTable {
        ShardTable {
            ungated_after: options.ungated_after,
            patience: options.patience(),
            mode: options.mode,
            has_region: options.region.is_some(),
            rng,
            created_at: now,
            shards: Mutex::default(),
            outage_began: Notify::new(),
            timer_moved: Notify::new(),
        }
    }

    /// Reads or changes the record of a shard. `act` runs under the table's lock, and so must not use the table.
    pub(crate) fn with<T>(&self, key: ShardKey, act: impl FnOnce(&mut ShardRecord) -> T) -> T {
        let mut shards = lock(&self.shards);
        loop {
            match shards.get_mut(index_of(key)) {
                Some(Some(record)) => return act(record),
                Some(None) | None => self.add(key, &mut shards),
            }
        }
    }

    #[cold]
    fn add(&self, key: ShardKey, shards: &mut Vec<Option<Box<ShardRecord>>>) {
        let cluster = shards.first().and_then(Option::as_ref);
        let latency = cluster.map(|it| it.latency.inherited()).unwrap_or_default();
        let record = ShardRecord::new(key, latency, self.has_region, self.created_at);
        shards.resize_with(shards.len().max(index_of(key) + 1), || None);
        if let Some(place) = shards.get_mut(index_of(key)) {
            *place = Some(Box::new(record));
        }
    }

    /// Adds up a number over all shards.
    pub(crate) fn sum(&self, of: fn(&ShardRecord) -> u64) -> u64 {
        lock(&self.shards).iter().flatten().map(|it| of(it)).sum()
    }

    /// What a call that needs the shard has to know before it asks.
    pub(crate) fn outlook(&self, key: ShardKey, now: Instant) -> Outlook {
        self.with(key, |record| {
            let window = &mut record.window;
            window.open_if_calm(now);
            let is_well =
                key.is_some() && !window.is_searching() && !record.latency.has_timed_out();
            Outlook {
                out_since: record.breaker.needed(now),
                limits_asks: window.is_narrow(),
                is_searching: window.is_searching(),
                is_strained: window.is_strained,
                pauses: window.pauses,
                is_backing_off: record.backoff.is_backing_off(now),
                forecast: record.latency.forecast(),
                patience: if is_well {
                    self.patience
                } else {
                    Duration::ZERO
                },
            }
        })
    }

    /// Reads or adds to what was measured of a shard.
    pub(crate) fn latency<T>(&self, key: ShardKey, act: impl FnOnce(&mut Latency) -> T) -> T {
        self.with(key, |record| act(&mut record.latency))
    }

    /// Pays for a retry. False if the budget is used up.
    pub(crate) fn spend_retry(&self, key: ShardKey) -> bool {
        self.with(key, |record| record.budget.spend())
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
    /// delay the mode's decision. If the shard is known to be slow, it only ends by then.
    pub(crate) fn pause(&self, key: ShardKey, now: Instant) -> Duration {
        let usual = self.rng.between(LOCAL_RETRY_MIN, LOCAL_RETRY_MAX);
        let ((shortest, longest), since, is_slow) = self.with(key, |record| {
            let since = record.breaker.silent_since();
            (record.backoff.pause(now), since, record.latency.is_slow())
        });
        let pause = self.rng.between(shortest, longest);
        let Some(since) = since else { return pause };
        let silent = now.saturating_duration_since(since);
        let left = self.ungated_after.saturating_sub(silent);
        if left <= OUTAGE_NEAR && !is_slow {
            usual
        } else {
            pause.min(left.max(usual))
        }
    }

    /// True if late answers of this shard should be logged now.
    pub(crate) fn should_warn_late(&self, key: ShardKey, now: Instant) -> bool {
        self.with(key, |record| {
            is_due(&mut record.late_warned_at, LATE_WARNING_EVERY, now)
        })
    }
}
