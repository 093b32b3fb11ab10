//! What all clones of a client share, and the two ways to send: once, or until delivered.

use crate::connections::{Connections, Timed};
use crate::distance::Measurements;
use crate::failure::{Cause, Failure};
use crate::limits::{
    FAIR_TRY_MIN, FULL_TRIES_OTHER_NODE, PENALTY_BROKEN, PENALTY_TIMEOUT, TRY_STRETCH_MAX,
};
use crate::local::LocalShares;
use crate::lock::lock;
use crate::options::Timeout;
use crate::retry::{Next, Purpose, RetryState, TryFailure};
use crate::rng::ClientRng;
use crate::route::{Address, Routes, RoutesError};
use crate::rpc::Rpc;
use crate::shard_table::{ShardKey, ShardTable};
use crate::stats::{Counters, Stats};
use crate::ungated::Ungated;
use crate::wake_registry::WakeRegistry;
use crate::{Error, Options};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use weir_admission::{ShardId, TargetName};
use weir_proto::v1::{RoutesRequest, RoutesResponse};

/// Shared by all clones of a client, its guards and its background task.
pub(crate) struct Shared {
    /// The client's own runtime. Callers may be in others, which can end earlier.
    pub(crate) runtime: Handle,
    pub(crate) options: Options,
    pub(crate) counters: Counters,
    pub(crate) shard_table: ShardTable,
    pub(crate) measurements: Mutex<Measurements>,
    pub(crate) ungated: Mutex<Ungated>,
    pub(crate) shares: Mutex<LocalShares>,
    /// Releases and cancels that the background task still has to send.
    pub(crate) jobs_pending: AtomicU64,
    /// Wakes the background task.
    pub(crate) wake_background: Notify,
    /// Notified when the background task has finished something.
    pub(crate) progress: Notify,
    /// Set when the routes turn out to be out of date.
    pub(crate) routes_wanted: AtomicBool,
    pub(crate) rng: Arc<ClientRng>,
    /// Calls that can be woken.
    pub(crate) wakes: Arc<WakeRegistry>,
    routes: Mutex<Routes>,
    connections: Connections,
    /// Held by the call that fetches the routes on behalf of all.
    fetching_routes: tokio::sync::Mutex<()>,
}

/// Where a request goes.
#[derive(Clone, Debug)]
pub(crate) enum Destination {
    /// The leader of a target's shard.
    Target(TargetName),
    /// The leader of a shard.
    Shard(ShardId),
    /// Any node.
    Any,
}

/// Why a delivery failed.
#[derive(Debug)]
pub(crate) struct Undelivered {
    pub(crate) error: Error,
    /// True if no node answered for the shard: a later try may succeed.
    pub(crate) unanswered: bool,
    /// True if an earlier try may have taken effect.
    pub(crate) may_have_happened: bool,
}

impl Undelivered {
    /// No usable answer came. `failure` and `message` describe the last try.
    fn unanswered(failure: TryFailure, message: String, may_have_happened: bool) -> Undelivered {
        let error = match failure {
            TryFailure::Overloaded { .. } | TryFailure::Full if !may_have_happened => {
                Error::Overloaded
            }
            TryFailure::Overloaded { .. }
            | TryFailure::Full
            | TryFailure::NotLeader { .. }
            | TryFailure::NoAnswer { .. }
            | TryFailure::WindowTooShort
            | TryFailure::Late
            | TryFailure::Stale => Error::Unavailable {
                message,
                may_have_happened,
            },
        };
        Undelivered {
            error,
            unanswered: true,
            may_have_happened,
        }
    }
}

impl Shared {
    pub(crate) fn new(
        runtime: Handle,
        options: Options,
        routes: Routes,
        rng: ClientRng,
        now: Instant,
    ) -> Shared {
        let rng = Arc::new(rng);
        let wakes = Arc::new(WakeRegistry::default());
        let connections = Connections::new(
            runtime.clone(),
            options.connector.clone(),
            options.transport,
            rng.clone(),
            wakes.clone(),
        );
        Shared {
            runtime,
            measurements: Mutex::default(),
            counters: Counters::default(),
            shard_table: ShardTable::new(options.ungated_after, options.mode, rng.clone(), now),
            ungated: Mutex::new(Ungated::default()),
            shares: Mutex::new(LocalShares::new(options.local_share_ppm)),
            jobs_pending: AtomicU64::new(0),
            wake_background: Notify::new(),
            progress: Notify::new(),
            routes_wanted: AtomicBool::new(false),
            rng,
            routes: Mutex::new(routes),
            wakes,
            connections,
            fetching_routes: tokio::sync::Mutex::new(()),
            options,
        }
    }

    /// The shard of a target; `None` while the cluster is unknown.
    pub(crate) fn shard_of(&self, target: &TargetName) -> Option<ShardId> {
        lock(&self.routes).shard_of(target)
    }

    /// Number of shards; `None` while the cluster is unknown.
    pub(crate) fn shards(&self) -> Option<u32> {
        lock(&self.routes).shards()
    }

    /// The node to ask about a shard now.
    pub(crate) fn node_for(&self, shard: Option<ShardId>) -> Address {
        lock(&self.routes).node_for(shard)
    }

    /// The timeout of one send to a shard.
    pub(crate) fn try_timeout(&self, shard: ShardKey) -> Duration {
        self.stretched(self.options.try_timeout, shard)
    }

    /// Timeouts alone stretch it no further than a decision takes, or an outage would slow its own probes.
    fn stretched(&self, try_timeout: Timeout, shard: ShardKey) -> Duration {
        let forecast = self.shard_table.forecast(shard);
        let decision = self.options.answer_within.given(forecast.per_decision);
        try_timeout.given(forecast.per_try.min(decision))
    }

    /// How long a caller waits for an answer about a target, over all tries.
    pub(crate) fn answer_within(&self, target: &TargetName) -> Duration {
        let forecast = self.shard_table.forecast(self.shard_of(target));
        self.options.answer_within.given(forecast.per_decision)
    }

    /// Measures the round trip to a node, see [`crate::distance`]. A failure adds nothing to the timeout before it.
    pub(crate) async fn measure(&self, node: &Address, shard: ShardKey) {
        let sent_at = Instant::now();
        let sent = self
            .connections
            .send(node, RoutesRequest {}, sent_at, TRY_STRETCH_MAX);
        let Ok(routes) = sent.await else { return };
        self.shard_table
            .latency(shard, |it| it.measured(sent_at.elapsed()));
        if shard.is_none()
            && let Err(error) = self.learn(&routes.answer)
        {
            tracing::debug!(%node, %error, "routes refused");
        }
    }

    /// Sends one request to one node and waits at most `timeout` for its answer. Updates routes and circuit
    /// breakers by the result.
    pub(crate) async fn send<R: Rpc>(
        &self,
        shard: Option<ShardId>,
        address: &Address,
        message: R,
        timeout: Duration,
    ) -> Result<R::Answer, Failure> {
        let timed = self.send_timed(shard, address, message, timeout).await;
        timed.map(|timed| timed.answer)
    }

    /// Like [`Shared::send`], but also returns when the request was handed to the transport.
    pub(crate) async fn send_timed<R: Rpc>(
        &self,
        shard: Option<ShardId>,
        address: &Address,
        message: R,
        timeout: Duration,
    ) -> Result<Timed<R::Answer>, Failure> {
        let sent = self
            .send_past_breaker(shard, address, message, timeout)
            .await;
        let answered = match &sent {
            Ok(_) => R::COMMITS,
            Err(failure) => failure.is_answer(),
        };
        if answered && shard.is_some() {
            self.shard_table.answered(shard, Instant::now());
        }
        sent
    }

    /// Like [`Shared::send`], but an answer does not end an outage.
    pub(crate) async fn send_past_breaker<R: Rpc>(
        &self,
        shard: Option<ShardId>,
        address: &Address,
        message: R,
        timeout: Duration,
    ) -> Result<Timed<R::Answer>, Failure> {
        let sent_at = Instant::now();
        let sent = self.connections.send(address, message, sent_at, timeout);
        let failure = match sent.await {
            Ok(timed) => {
                self.node_answered(address);
                return Ok(timed);
            }
            Err(failure) => failure,
        };
        // The connection has its own timer, which may fire first.
        let timed_out = failure.is_from_transport() && sent_at.elapsed() >= timeout;
        if !timed_out {
            return Err(self.learn_from(shard, address, failure));
        }
        // The time left of a decision is always a little less than all of it.
        let whole = self
            .options
            .try_timeout
            .shortest()
            .min(self.options.answer_within.shortest());
        if timeout < whole.min(FAIR_TRY_MIN).mul_f64(0.9) {
            return Err(Failure::cut_short(timeout));
        }
        self.connections.unanswered(address, sent_at);
        let adapts = matches!(self.options.try_timeout, Timeout::AtLeast(_));
        if adapts && lock(&self.measurements).timed_out(address, shard, Instant::now()) {
            self.wake_background.notify_one();
        }
        Err(self.learn_from(shard, address, Failure::timed_out(timeout)))
    }

    fn node_answered(&self, address: &Address) {
        lock(&self.routes).answered(address);
        self.connections.answered(address);
    }

    /// Updates the routes after a failure.
    fn learn_from(
        &self,
        shard: Option<ShardId>,
        address: &Address,
        mut failure: Failure,
    ) -> Failure {
        let now = Instant::now();
        let routes_stale = match &mut failure {
            Failure::NotLeader { hint } => {
                self.node_answered(address);
                if let Some(shard) = shard
                    && !lock(&self.routes).not_leader(shard, address, hint.as_ref(), now)
                {
                    // There is no node to ask at once. Followers name a dead leader for a while, and it would
                    // not help if a whole fleet searched without a pause.
                    *hint = None;
                }
                true
            }
            Failure::NoAnswer {
                cause: Cause::Shard,
                ..
            } => {
                self.node_answered(address);
                if let Some(shard) = shard {
                    // Cut off from its peers, it may not know about a new leader.
                    lock(&self.routes).not_leader(shard, address, None, now);
                }
                true
            }
            Failure::NoAnswer {
                cause: Cause::Node, ..
            } => {
                lock(&self.routes).unanswered(shard, address, PENALTY_BROKEN, now);
                true
            }
            Failure::NoAnswer {
                cause: Cause::Session,
                ..
            } => {
                lock(&self.routes).unanswered(shard, address, 0, now);
                true
            }
            Failure::NoAnswer {
                cause: Cause::Timeout,
                ..
            } => {
                lock(&self.routes).unanswered(shard, address, PENALTY_TIMEOUT, now);
                true
            }
            Failure::NoAnswer {
                cause: Cause::Full, ..
            } => {
                // It may be the only node that can answer, so most clients return to it; but it may no longer
                // lead.
                let try_another = shard.is_none() || self.rng.jitter() < FULL_TRIES_OTHER_NODE;
                if try_another {
                    lock(&self.routes).unanswered(shard, address, 0, now);
                }
                try_another
            }
            Failure::NoAnswer {
                cause: Cause::CutShort,
                ..
            } => false,
            Failure::Overloaded { .. } | Failure::Fault(_) => {
                self.node_answered(address);
                false
            }
        };
        if routes_stale && shard.is_some() {
            self.want_routes();
        }
        failure.at(address)
    }

    fn want_routes(&self) {
        self.routes_wanted.store(true, Ordering::Relaxed);
        self.wake_background.notify_one();
    }

    /// Fetches the routes from one node. Concurrent callers share one request.
    pub(crate) async fn learn_routes(&self, timeout: Duration) -> Result<(), Failure> {
        let until = Instant::now() + timeout;
        let known = self.shards().is_some();
        let turn = match tokio::time::timeout_at(until, self.fetching_routes.lock()).await {
            Ok(turn) => turn,
            Err(_) => return Err(Failure::timed_out(timeout)),
        };
        if !known && self.shards().is_some() {
            return Ok(());
        }
        let address = self.node_for(None);
        let sent_at = Instant::now();
        let left = until.saturating_duration_since(sent_at);
        let routes = self.send(None, &address, RoutesRequest {}, left).await?;
        self.shard_table
            .latency(None, |it| it.measured(sent_at.elapsed()));
        let learned = self.learn(&routes);
        // Not earlier: the next caller would not see these routes, and fetch them again.
        drop(turn);
        learned.map_err(|error| {
            tracing::warn!(node = %address, %error, "routes refused");
            lock(&self.routes).unanswered(None, &address, PENALTY_BROKEN, Instant::now());
            Failure::unsendable(format!("{address}: {error}"))
        })
    }

    /// Applies routes, if they can be from this cluster.
    pub(crate) fn learn(&self, routes: &RoutesResponse) -> Result<(), RoutesError> {
        lock(&self.routes).learn(routes)?;
        self.shard_table.answered(None, Instant::now());
        Ok(())
    }

    /// Sends a request until it is answered, `until` passes, the retry budget is used up or the request turns
    /// out to be wrong. Only for requests that may be repeated.
    ///
    /// Requests that must arrive ([`Rpc::MUST_ARRIVE`]) are retried without budget too, but with twice the
    /// timeout each time: a node that is merely slow has time to answer, and there are at most a dozen such
    /// sends.
    pub(crate) async fn deliver<R: Rpc>(
        &self,
        destination: &Destination,
        message: R,
        try_timeout: Timeout,
        until: Instant,
    ) -> Result<R::Answer, Undelivered> {
        self.deliver_on(destination, message, try_timeout, until, false)
            .await
    }

    /// Like [`Shared::deliver`]; `again` if the request was sent before.
    pub(crate) async fn deliver_on<R: Rpc>(
        &self,
        destination: &Destination,
        message: R,
        try_timeout: Timeout,
        until: Instant,
        again: bool,
    ) -> Result<R::Answer, Undelivered> {
        let mut retries = RetryState::new(Purpose::Delivery);
        let mut may_have_happened = again;
        let mut counted_for = None;
        let mut reason = None;
        let mut patience = 1_u32;
        if again && !self.shard_table.spend_retry(self.shard_at(destination)) {
            patience = patience.saturating_mul(2);
        }
        loop {
            let shard = self.shard_at(destination);
            if counted_for.replace(shard) != Some(shard) && !again {
                self.shard_table.count_try(shard);
            }
            let remaining = until.saturating_duration_since(Instant::now());
            let timeout = self.stretched(try_timeout, shard).saturating_mul(patience);
            let timeout = timeout.min(remaining);
            let failure = match self.send_to(destination, message.clone(), timeout).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            may_have_happened |= failure.may_have_happened();
            let cut_short = failure.is_cut_short();
            let (failure, mut message) = match failure.into_try_failure() {
                // A try that was cut short says less than the one before it.
                Ok((failure, message)) if cut_short => (failure, reason.take().unwrap_or(message)),
                Ok(retryable) => retryable,
                Err(error) => {
                    return Err(Undelivered {
                        error,
                        unanswered: false,
                        may_have_happened,
                    });
                }
            };
            let remaining = until.saturating_duration_since(Instant::now());
            let mut next = retries.after(failure, remaining, self.rng.jitter());
            if next != Next::Stop && retries.costs(failure) && !self.shard_table.spend_retry(shard)
            {
                if R::MUST_ARRIVE {
                    patience = patience.saturating_mul(2);
                } else {
                    self.counters.retries_withheld.add(1);
                    message += "; not sent again, the retry budget is used up";
                    next = Next::Stop;
                }
            }
            match next {
                Next::Send(pause) => tokio::time::sleep(pause).await,
                Next::Stop => {
                    return Err(Undelivered::unanswered(failure, message, may_have_happened));
                }
            }
            self.counters.retries.add(1);
            reason = Some(message);
        }
    }

    /// The shard of a destination, if known.
    fn shard_at(&self, destination: &Destination) -> ShardKey {
        match destination {
            Destination::Any => None,
            Destination::Shard(shard) => Some(*shard),
            Destination::Target(target) => self.shard_of(target),
        }
    }

    /// Sends a request to its destination once.
    pub(crate) async fn send_to<R: Rpc>(
        &self,
        destination: &Destination,
        message: R,
        timeout: Duration,
    ) -> Result<R::Answer, Failure> {
        match destination {
            Destination::Any | Destination::Shard(_) => {}
            Destination::Target(_) => {
                if self.shards().is_none() {
                    self.learn_routes(timeout).await?;
                }
            }
        }
        let shard = self.shard_at(destination);
        let address = self.node_for(shard);
        self.send(shard, &address, message, timeout).await
    }

    /// Records that a release or cancel was delivered or given up.
    pub(crate) fn job_done(&self, delivered: bool) {
        self.jobs_pending.fetch_sub(1, Ordering::Relaxed);
        if !delivered {
            self.counters.releases_lost.add(1);
        }
        self.progress.notify_waiters();
    }

    /// Waits until nothing is pending, or until `until`.
    pub(crate) async fn drained(&self, until: Instant) {
        loop {
            let progress = self.progress.notified();
            let jobs = self.jobs_pending.load(Ordering::Relaxed);
            if jobs == 0 && lock(&self.ungated).len() == 0 {
                return;
            }
            if tokio::time::timeout_at(until, progress).await.is_err() {
                return;
            }
        }
    }

    /// The counters, with current levels.
    pub(crate) fn stats(&self) -> Stats {
        let counters = &self.counters;
        Stats {
            admitted: counters.admitted.get(),
            deferred: counters.deferred.get(),
            deferred_locally: counters.deferred_locally.get(),
            rejected: counters.rejected.get(),
            woken: counters.woken.get(),
            asks: counters.asks.get(),
            retries: counters.retries.get(),
            retries_withheld: counters.retries_withheld.get(),
            late_answers: counters.late_answers.get(),
            stale_answers: counters.stale_answers.get(),
            ungated_open: counters.ungated_open.get(),
            ungated_local: counters.ungated_local.get(),
            refused: counters.refused.get(),
            outages: self.shard_table.outages(),
            shards_out: self.shard_table.out_count(),
            reports_pending: lock(&self.ungated).len() as u64,
            reports_done: counters.reports_done.get(),
            reports_lost: counters.reports_lost.get(),
            releases_pending: self.jobs_pending.load(Ordering::Relaxed),
            releases_lost: counters.releases_lost.get(),
        }
    }
}
