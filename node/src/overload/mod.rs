//! Sheds load when the node is short of processor time, so that it goes on deciding as much as it can.
//!
//! The signal is the `lag` of the event loops. A slow disk, a distant quorum or an election delays asks but not a loop, and so
//! causes no shedding. A node that keeps up has no limit at all. As in CoDel, it gets a `limit` on its asks in flight once
//! the lag has stayed above a target for an interval, and then adjusts it until the lag meets the target. A node whose asks a
//! leader refuses also limits those to that shard (`load`), which spares the leader their refusals.
//!
//! The request path has each ask [judged](Overload::judge_ask), and [counts](Overload::begin) it until it is answered. While the
//! node [is shedding](Overload::is_shedding), frontends have it judged earlier too, and answer with a refusal that they have
//! encoded before (`pause`). Each client of a crowd gets its own time to return (`returns`). Requests then also begin in `turns`,
//! so that neither Raft nor an answer waits behind all of them.
//!
//! | request | is shed |
//! |---|---|
//! | a report | whenever there is a limit, except for one in each interval |
//! | an ask | at the limit, unless its shard has less than an equal share of it |
//! | an ask of a call that has a place or a grant | at twice the limit |
//! | anything else | never |

mod lag;
mod limit;
mod load;
mod pause;
mod returns;
#[cfg(test)]
mod tests;
mod turns;

pub(crate) use self::pause::{Pause, PerPause, paused_until};
pub(crate) use self::turns::{ReadGate, Stage, Turns};

use self::limit::Limit;
use self::load::{Counts, ShardLoad, UNLIMITED};
use self::returns::Returns;
use crate::limits::{
    ANSWER_DELAY_MAX, ASKS_IN_FLIGHT_LOW, ASKS_IN_FLIGHT_MIN, FORWARDED_ASKS_FACTOR,
    LAG_SAMPLE_EVERY, OVERLOAD_ENDS_AFTER, OVERLOAD_INTERVAL, OVERLOAD_WARNING_EVERY,
    UNDER_WAY_FACTOR,
};
use crate::telemetry::metrics::OverloadMetrics;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_net::lag::ThreadLag;
use weir_raft::host::{Spawner, Threads};

/// Who has sent an ask. Each source has its own limit, so that neither can crowd out the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A worker or a proxy that is connected to this node.
    Worker,
    /// Another node, which forwards or is a branch.
    Node,
}

/// The overload control of one node. Cheap to clone, and to ask.
#[derive(Clone, Debug)]
pub(crate) struct Overload(Arc<Shared>);

/// The atomics order no other memory. A race between threads costs at most an ask too many or too few.
#[derive(Debug)]
struct Shared {
    born_at: Instant,
    /// These two have an item for the main thread, and then one for each thread that serves only clients.
    lags: Vec<ThreadLag>,
    turns: Vec<Turns>,
    in_flight: Counts,
    shards: Vec<ShardLoad>,
    /// True while the node or one of its shards has a limit.
    is_shedding: AtomicBool,
    /// A copy of the limit in `control`.
    limit: AtomicUsize,
    pause: AtomicUsize,
    /// The asks of this interval: let in, shed, and shed because of the node's own limit.
    admitted: AtomicU64,
    shed: AtomicU64,
    shed_at_limit: AtomicU64,
    /// True until a report has been let in during this interval.
    takes_report: AtomicBool,
    /// Zero if the node has never been overloaded.
    overloaded_at_us: AtomicU64,
    /// When that overload began.
    overloaded_since_us: AtomicU64,
    observe_at_us: AtomicU64,
    reply_window_min_us: AtomicU64,
    peak_lag_us: AtomicU64,
    control: Mutex<Control>,
    metrics: OverloadMetrics,
}

#[derive(Debug)]
struct Control {
    limit: Limit,
    returns: Returns,
    interval_began_at: Instant,
    warned_at: Option<Instant>,
}

/// Counts asks as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct AsksInFlight {
    overload: Overload,
    source: Source,
    shard: ShardId,
    asks: usize,
}

impl Overload {
    /// Begins to watch the main thread, on which it must be called, and those that serve clients. A busy thread that only
    /// runs shards fills their queues instead, which refuse for those shards alone.
    pub(crate) fn start(threads: &Threads, shards: u32, metrics: OverloadMetrics) -> Overload {
        let clients = threads.of_clients().into_iter();
        let clients = clients.take(threads.plan().clients);
        let watched = Vec::from_iter([Spawner::default()].into_iter().chain(clients));
        let now = Instant::now();
        let shared = Arc::new(Shared {
            born_at: now,
            lags: Vec::from_iter(watched.iter().map(|_| ThreadLag::default())),
            in_flight: Counts::default(),
            shards: Vec::from_iter((0..shards).map(|_| ShardLoad::default())),
            is_shedding: AtomicBool::new(false),
            limit: AtomicUsize::new(UNLIMITED),
            pause: AtomicUsize::new(0),
            admitted: AtomicU64::new(0),
            shed: AtomicU64::new(0),
            shed_at_limit: AtomicU64::new(0),
            takes_report: AtomicBool::new(true),
            overloaded_at_us: AtomicU64::new(0),
            overloaded_since_us: AtomicU64::new(0),
            observe_at_us: AtomicU64::new(0),
            reply_window_min_us: AtomicU64::new(0),
            peak_lag_us: AtomicU64::new(0),
            control: Mutex::new(Control {
                limit: Limit::default(),
                returns: Returns::default(),
                interval_began_at: now,
                warned_at: None,
            }),
            turns: Vec::from_iter(watched.iter().map(|_| Turns::default())),
            metrics,
        });
        for (number, (thread, turns)) in watched.iter().zip(shared.turns.clone()).enumerate() {
            let (shared, scheduler) = (Arc::downgrade(&shared), threads.scheduler_wait());
            thread.spawn(async move {
                tokio::select! {
                    biased;
                    () = lag::sample(shared, number, &turns, scheduler) => {}
                    never = turns.serve() => match never {},
                }
            });
        }
        Overload(shared)
    }

    /// How late the slowest event loop has lately run a task, and so about how long a request has waited to be read.
    pub(crate) fn lag(&self) -> Duration {
        self.0.lag_at(Instant::now())
    }

    /// How long an answer that is ready now may wait to be written, judged by the longest recent lag.
    pub(crate) fn answer_delay(&self) -> Duration {
        let peak = Duration::from_micros(self.0.peak_lag_us.load(Relaxed));
        peak.max(self.lag()).min(ANSWER_DELAY_MAX)
    }

    /// The line of the thread that calls this, which must serve clients.
    pub(crate) fn turns(&self) -> &Turns {
        let all = &self.0.turns;
        &all[(1 + Spawner::client_thread_number()).min(all.len() - 1)]
    }

    /// The shortest reply window, in microseconds, within which this node can expect to answer. Zero while it has no lag.
    #[inline]
    pub(crate) fn reply_window_min_us(&self) -> u64 {
        self.0.reply_window_min_us.load(Relaxed)
    }

    /// When a client whose new call is refused `now` is to return. Each call of this takes another time.
    pub(crate) fn return_at(&self, now: Instant) -> Instant {
        let control = self.0.control.lock();
        (control.unwrap_or_else(PoisonError::into_inner).returns).take(now)
    }

    /// When this node last shed because of its own limit, or had been behind for a whole interval. A single pause of the process
    /// does not count, and neither does the overload of a leader.
    pub(crate) fn overloaded_at(&self) -> Option<Instant> {
        let at_us = self.0.overloaded_at_us.load(Relaxed);
        (at_us > 0).then(|| self.0.born_at + Duration::from_micros(at_us))
    }

    /// The time for which the node had been overloaded without a break at [`Overload::overloaded_at`].
    pub(crate) fn last_overloaded(&self) -> Option<RangeInclusive<Instant>> {
        let until = self.overloaded_at()?;
        let since_us = self.0.overloaded_since_us.load(Relaxed);
        Some(self.0.born_at + Duration::from_micros(since_us)..=until)
    }

    /// False if no request would be shed now.
    pub(crate) fn is_shedding(&self) -> bool {
        self.0.is_shedding.load(Relaxed)
    }

    /// True while the node has a limit because it is itself short of processor time.
    pub(crate) fn is_limited(&self) -> bool {
        self.0.limit.load(Relaxed) != UNLIMITED
    }

    /// The limit on the asks in flight; `usize::MAX` while there is none.
    pub(crate) fn asks_limit(&self) -> usize {
        self.0.limit.load(Relaxed)
    }

    fn is_busy(&self) -> bool {
        self.is_shedding() || self.0.in_flight.total() >= ASKS_IN_FLIGHT_LOW
    }

    /// Decides whether there is room for an ask, besides `uncounted` others that were just let in. `is_under_way` tells whether its
    /// call has a place or a grant, and is called only if that matters.
    ///
    /// # Errors
    /// The ask is shed, and counted as that.
    #[inline]
    pub(crate) fn judge_ask(
        &self,
        (source, shard): (Source, ShardId),
        uncounted: usize,
        is_under_way: impl FnOnce() -> bool,
    ) -> Result<(), Pause> {
        if !self.is_shedding() {
            return Ok(());
        }
        let reached = |room: fn(usize) -> usize| self.0.reached(source, shard, uncounted, room);
        let Some(first) = reached(|limit| limit) else {
            return Ok(());
        };
        if reached(room_under_way).is_none() && is_under_way() {
            return Ok(());
        }
        self.0.shed.fetch_add(1, Relaxed);
        match first {
            Reached::OwnLimit => {
                self.0.shed_at_limit.fetch_add(1, Relaxed);
                self.0.metrics.asks_shed.inc();
            }
            Reached::LeaderLimit => {
                self.0.metrics.asks_shed_for_leader.inc();
            }
        }
        Err(self.pause())
    }

    /// Decides whether there is room for a report of any number of calls. A few get through, so that an overload which lasts
    /// does not keep calls from ever being charged.
    ///
    /// # Errors
    /// The report is shed, and counted as that.
    pub(crate) fn judge_report(&self) -> Result<(), Pause> {
        if self.is_limited() && self.0.takes_report.swap(false, Relaxed) {
            return Ok(());
        }
        self.screen_report()
    }

    /// Like [`Overload::judge_report`], for a report that will be judged again once it is parsed.
    pub(crate) fn screen_report(&self) -> Result<(), Pause> {
        if !self.is_limited() || self.0.takes_report.load(Relaxed) {
            return Ok(());
        }
        self.0.metrics.reports_shed.inc();
        Err(self.pause())
    }

    fn pause(&self) -> Pause {
        Pause(self.0.pause.load(Relaxed))
    }

    /// Counts asks that were let in at `now`.
    pub(crate) fn begin(
        &self,
        (source, shard): (Source, ShardId),
        asks: usize,
        now: Instant,
    ) -> AsksInFlight {
        let before = self.0.in_flight.of(source).fetch_add(asks, Relaxed);
        if let Some(load) = self.0.shard(shard) {
            load.in_flight.of(source).fetch_add(asks, Relaxed);
        }
        if self.is_shedding() {
            self.0.admitted.fetch_add(asks as u64, Relaxed);
        }
        // In a sudden overload the next sample is far back in the queue, and cannot be waited for.
        if before + asks >= ASKS_IN_FLIGHT_MIN {
            self.observe(now);
        }
        AsksInFlight {
            overload: self.clone(),
            source,
            shard,
            asks,
        }
    }

    /// Lets the limit follow the present lag, unless it has just done so.
    fn observe(&self, now: Instant) {
        let shared = &*self.0;
        if shared.micros(now) < shared.observe_at_us.load(Relaxed) {
            return;
        }
        let Ok(mut control) = shared.control.try_lock() else {
            return;
        };
        let next_us = shared.micros(now + LAG_SAMPLE_EVERY / 2);
        shared.observe_at_us.store(next_us, Relaxed);
        let lag = shared.lag_at(now);
        if (control.limit).observe(now, lag, shared.in_flight.limit_needed()) {
            shared.note_overloaded(now);
            shared.is_shedding.store(true, Relaxed);
        }
        if now >= control.interval_began_at + OVERLOAD_INTERVAL {
            self.end_interval(&mut control, now, lag);
        }
        let limit = control.limit.asks();
        shared.limit.store(limit.unwrap_or(UNLIMITED), Relaxed);
        for turns in &shared.turns {
            turns.switch(limit.is_some());
        }
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        (shared.reply_window_min_us).store(micros(control.limit.reply_window_min()), Relaxed);
        (shared.peak_lag_us).store(micros(control.limit.peak_lag()), Relaxed);
        (shared.metrics).observed(lag, shared.in_flight.total(), limit);
    }

    fn end_interval(&self, control: &mut Control, now: Instant, lag: Duration) {
        let shared = &*self.0;
        let has_shed = shared.shed_at_limit.swap(0, Relaxed) > 0;
        control.limit.end_interval(has_shed);
        let limit = control.limit.asks();
        let limited_shards = shared.shards.iter().filter(|it| it.end_interval()).count();
        (shared.is_shedding).store(limit.is_some() || limited_shards > 0, Relaxed);
        let length = now - std::mem::replace(&mut control.interval_began_at, now);
        let (admitted, shed) = (
            shared.admitted.swap(0, Relaxed),
            shared.shed.swap(0, Relaxed),
        );
        shared
            .pause
            .store(self.pause().after(admitted, shed).0, Relaxed);
        shared.takes_report.store(true, Relaxed);
        control.returns.observe(admitted, shed, length);
        if !has_shed {
            return;
        }
        shared.note_overloaded(now);
        if (control.warned_at).is_none_or(|at| now - at >= OVERLOAD_WARNING_EVERY) {
            control.warned_at = Some(now);
            tracing::warn!(
                ?lag,
                asks_in_flight_limit = limit,
                "this node is short of processor time and refuses asks; give it more, or raise its CPU limit"
            );
        }
    }
}

/// What a limit becomes for calls that have a place or a grant.
fn room_under_way(limit: usize) -> usize {
    (limit.max(ASKS_IN_FLIGHT_LOW)).saturating_mul(UNDER_WAY_FACTOR)
}

/// The limit that leaves no room for an ask.
#[derive(Clone, Copy, Debug)]
enum Reached {
    OwnLimit,
    LeaderLimit,
}

impl Shared {
    fn micros(&self, at: Instant) -> u64 {
        u64::try_from((at - self.born_at).as_micros()).unwrap_or(u64::MAX)
    }

    /// Call it with `control` locked.
    fn note_overloaded(&self, now: Instant) {
        let (now_us, last_us) = (self.micros(now), self.overloaded_at_us.load(Relaxed));
        let pause = Duration::from_micros(now_us.saturating_sub(last_us));
        if last_us == 0 || pause >= OVERLOAD_ENDS_AFTER {
            self.overloaded_since_us.store(now_us, Relaxed);
        }
        self.overloaded_at_us.store(now_us, Relaxed);
    }

    fn lag_at(&self, now: Instant) -> Duration {
        let now_us = self.micros(now);
        let lags = self.lags.iter().map(|it| it.at(now_us));
        lags.max().unwrap_or_default()
    }

    fn shard(&self, shard: ShardId) -> Option<&ShardLoad> {
        self.shards.get(shard.0 as usize)
    }

    /// The limit that the asks in flight and `more` have reached, if each limit has this much `room`.
    fn reached(
        &self,
        source: Source,
        shard: ShardId,
        more: usize,
        room: fn(usize) -> usize,
    ) -> Option<Reached> {
        let load = self.shard(shard)?;
        let of_shard = load.in_flight.of(source).load(Relaxed) + more;
        let of_node = self.in_flight.of(source).load(Relaxed) + more;
        let limit = room(self.limit.load(Relaxed)).saturating_mul(match source {
            Source::Worker => 1,
            Source::Node => FORWARDED_ASKS_FACTOR,
        });
        // Asks that wait for a shard without a leader may use up the whole limit, so each shard is sure of its share.
        if of_node >= limit && of_shard >= limit.div_ceil(self.shards.len()) {
            return Some(Reached::OwnLimit);
        }
        let leader_limit = room(load.leader_limit());
        (source == Source::Worker && of_shard >= leader_limit).then_some(Reached::LeaderLimit)
    }
}

impl AsksInFlight {
    /// Notes that the shard's leader has refused the ask as overload, so that this node sends it fewer.
    pub(crate) fn refused_by_leader(self) {
        let shared = &self.overload.0;
        if let Some(load) = shared.shard(self.shard) {
            load.note_refusal();
            shared.is_shedding.store(true, Relaxed);
        }
    }
}

impl Drop for AsksInFlight {
    fn drop(&mut self) {
        let shared = &self.overload.0;
        (shared.in_flight.of(self.source)).fetch_sub(self.asks, Relaxed);
        if let Some(load) = shared.shard(self.shard) {
            load.in_flight.of(self.source).fetch_sub(self.asks, Relaxed);
        }
    }
}
