//! What all clones of a client share: options, routes, connections and counters.
//!
//! This is where routing meets transport. [`send`] makes one try at one node, and feeds what it learns back into the routes and
//! the circuit breaker. [`deliver`] repeats such tries until a request is answered; it serves everything but asks, whose attempts
//! have a loop of their own. [`region`] puts the region's branch in the leader's place, and [`refusal`] remembers that the
//! cluster denied this client, so that an outage does not let through what it forbade. [`overload`] has what follows when a node
//! refuses asks or is slow to answer them, and [`kept`] sends the releases that have waited for the end of an outage.
//! [`forwarding`] leads requests through a follower while a leader is out of reach.

mod deliver;
mod forwarding;
mod kept;
mod overload;
mod refusal;
mod region;
mod send;

pub(crate) use self::deliver::{Destination, follow_hints};
use self::refusal::Refusals;
use crate::call::guard::heartbeat::Heartbeats;
use crate::call::guard::ignored::IgnoredNames;
use crate::call::wake_registry::WakeRegistry;
use crate::limits::BILLING_LEVEL;
use crate::lock::lock;
use crate::options::Timeout;
use crate::outage::kept::KeptReleases;
use crate::outage::local_share::LocalShares;
use crate::outage::spent::Spent;
use crate::outage::ungated::Ungated;
use crate::rng::ClientRng;
use crate::routing::branches::Branches;
use crate::routing::distance::Measurements;
use crate::routing::leaders::{Address, Routes};
use crate::routing::shard_table::{ShardKey, ShardTable};
use crate::stats::{OverloadStats, Stats};
use crate::transport::connections::Connections;
use crate::transport::credentials::Dialer;
use crate::{Options, OptionsError};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use weir_admission::{ShardId, TargetName};

/// Shared by all clones of a client, its guards and its background task.
pub(crate) struct Shared {
    /// The client's own runtime. Callers may be in others, which can end earlier.
    pub(crate) runtime: Handle,
    pub(crate) options: Options,
    /// The counters. Their levels, and what the shard table counts, are added on request.
    pub(crate) counts: Mutex<Stats>,
    pub(crate) overload_counts: Mutex<OverloadStats>,
    /// Not under a lock, since a prepaid call does little else.
    pub(crate) prepaid_calls: AtomicU64,
    pub(crate) prepaid_grants: AtomicU64,
    pub(crate) shard_table: ShardTable,
    pub(crate) measurements: Mutex<Measurements>,
    pub(crate) ungated: Mutex<Ungated>,
    pub(crate) kept: Mutex<KeptReleases>,
    pub(crate) shares: Mutex<LocalShares>,
    pub(crate) spent: Mutex<Spent>,
    /// False while `spent` is empty, which spares most answers the lock on it.
    pub(crate) knows_spent: AtomicBool,
    /// True once the log has said that background work needs a second release.
    pub(crate) has_warned_of_background: AtomicBool,
    /// The targets of which the log has said that their frequent calls are not prepaid.
    pub(crate) not_prepaid: Mutex<BTreeSet<TargetName>>,
    pub(crate) ignored_names: IgnoredNames,
    /// True once the log has said that the cluster is too old for a part of a release.
    has_warned_of_level: AtomicBool,
    pub(crate) heartbeats: Heartbeats,
    /// Releases and cancels that the background task still has to send.
    pub(crate) jobs_pending: AtomicU64,
    /// Wakes the background task.
    pub(crate) wake_background: Notify,
    /// Notified when the background task has finished something.
    pub(crate) progress: Notify,
    /// True while a task pings a leader that may be out of reach.
    watches_leader: AtomicBool,
    /// Set when the routes turn out to be out of date.
    pub(crate) routes_wanted: AtomicBool,
    pub(crate) rng: Arc<ClientRng>,
    /// Calls that can be woken.
    pub(crate) wakes: Arc<WakeRegistry>,
    pub(crate) refusals: Refusals,
    routes: Mutex<Routes>,
    pub(crate) connections: Connections,
    /// Until when a crowd has last held this client up, if ever.
    crowd_wait_ends_at: Mutex<Option<Instant>>,
    /// The nodes of the client's region; `None` without a region.
    branches: Option<Mutex<Branches>>,
    /// Held by the call that fetches the routes on behalf of all.
    fetching_routes: tokio::sync::Mutex<()>,
}

impl Shared {
    pub(crate) fn new(options: Options) -> Result<Shared, OptionsError> {
        options.check()?;
        let dialer = Dialer::new(&options)?;
        let runtime = Handle::try_current().map_err(|_| OptionsError::NoRuntime)?;
        let rng = Arc::new(ClientRng::new(options.random_seed));
        let mut seeds = options.seeds.clone();
        // Start at a random seed, so that clients spread over the nodes.
        let first = usize::try_from(rng.next_id()).unwrap_or(0) % seeds.len().max(1);
        seeds.rotate_left(first);
        let routes = Routes::new(&seeds).ok_or(OptionsError::Seeds { count: 0 })?;
        let wakes = Arc::new(WakeRegistry::default());
        let connections = Connections::new(
            runtime.clone(),
            dialer,
            options.transport,
            rng.clone(),
            wakes.clone(),
        );
        Ok(Shared {
            runtime,
            measurements: Mutex::default(),
            counts: Mutex::default(),
            overload_counts: Mutex::default(),
            prepaid_calls: AtomicU64::new(0),
            prepaid_grants: AtomicU64::new(0),
            shard_table: ShardTable::new(&options, rng.clone(), Instant::now()),
            ungated: Mutex::new(Ungated::default()),
            kept: Mutex::default(),
            shares: Mutex::new(LocalShares::new(options.local_share_ppm)),
            spent: Mutex::default(),
            knows_spent: AtomicBool::new(false),
            has_warned_of_background: AtomicBool::new(false),
            not_prepaid: Mutex::default(),
            ignored_names: IgnoredNames::default(),
            has_warned_of_level: AtomicBool::new(false),
            heartbeats: Heartbeats::default(),
            jobs_pending: AtomicU64::new(0),
            wake_background: Notify::new(),
            progress: Notify::new(),
            watches_leader: AtomicBool::new(false),
            routes_wanted: AtomicBool::new(false),
            rng,
            refusals: Refusals::default(),
            routes: Mutex::new(routes),
            branches: options.region.clone().map(Branches::new).map(Mutex::new),
            wakes,
            connections,
            crowd_wait_ends_at: Mutex::new(None),
            fetching_routes: tokio::sync::Mutex::new(()),
            options,
        })
    }

    /// The shard of a target; `None` while the cluster is unknown.
    pub(crate) fn shard_of(&self, target: &TargetName) -> Option<ShardId> {
        lock(&self.routes).shard_of(target)
    }

    /// Number of shards; `None` while the cluster is unknown.
    pub(crate) fn shards(&self) -> Option<u32> {
        lock(&self.routes).shards()
    }

    /// True once the cluster is known to price each call from its response, and to correct estimates.
    pub(crate) fn bills_calls(&self) -> bool {
        lock(&self.routes).feature_level() >= BILLING_LEVEL
    }

    /// True if the cluster is known not to [bill calls](Self::bills_calls).
    pub(crate) fn is_before_billing(&self) -> bool {
        self.shards().is_some() && !self.bills_calls()
    }

    /// Warns once that such a cluster passes over what a caller has added to a response.
    pub(crate) fn warn_if_before_billing(&self) {
        if self.is_before_billing() && !self.has_warned_of_level.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "service_tier and background have no effect before feature level 5; upgrade the cluster"
            );
        }
    }

    /// The node to ask about a shard now.
    pub(crate) fn node_for(&self, shard: Option<ShardId>) -> Address {
        lock(&self.routes).node_for(shard)
    }

    /// Has the next request about the cluster go to another node than this one, which runs but could not help.
    pub(crate) fn pass_over(&self, node: &Address) {
        lock(&self.routes).unanswered(None, node, 0, Instant::now());
    }

    /// The timeout of one send to a shard.
    pub(crate) fn try_timeout(&self, shard: ShardKey) -> Duration {
        self.stretched(self.options.try_timeout, shard)
    }

    /// The timeout of one try, as slow answers have stretched it. Timeouts alone stretch it no further than a decision
    /// takes, or an outage would slow its own probes.
    fn stretched(&self, try_timeout: Timeout, shard: ShardKey) -> Duration {
        let forecast = self.shard_table.latency(shard, |it| it.forecast());
        let decision = self.options.answer_within.given(forecast.per_decision);
        try_timeout.given(forecast.per_try.min(decision))
    }

    /// How long a caller waits for an answer from a shard, over all tries.
    pub(crate) fn answer_within(&self, shard: ShardKey) -> Duration {
        let forecast = self.shard_table.latency(shard, |it| it.forecast());
        self.options.answer_within.given(forecast.per_decision)
    }

    /// Records that a release or cancel was delivered or given up.
    pub(crate) fn job_done(&self, delivered: bool) {
        self.jobs_pending.fetch_sub(1, Ordering::Relaxed);
        if !delivered {
            lock(&self.counts).releases_lost += 1;
        }
        self.progress.notify_waiters();
    }

    /// True if releases, cancels or reports are pending, other than kept releases whose shard does not answer.
    pub(crate) fn has_deliveries(&self) -> bool {
        let has_reports = lock(&self.ungated).len() > 0;
        let stalled = lock(&self.kept).stalled(|shard| self.shard_table.heard_at(shard));
        has_reports || self.jobs_pending.load(Ordering::Relaxed) > stalled as u64
    }

    /// Waits until nothing is pending, or until `until`.
    pub(crate) async fn drained(&self, until: Instant) {
        loop {
            let progress = self.progress.notified();
            let awaits_policy = lock(&self.shares).awaits_policy();
            if !awaits_policy && !self.has_deliveries() {
                return;
            }
            if tokio::time::timeout_at(until, progress).await.is_err() {
                return;
            }
        }
    }

    /// The counters that concern overload, with the current level.
    pub(crate) fn overload_stats(&self) -> OverloadStats {
        let counts = *lock(&self.overload_counts);
        OverloadStats {
            parked: self.shard_table.sum(|it| it.window.waiting() as u64),
            found_live: self.shard_table.sum(|it| it.found_live),
            ..counts
        }
    }

    /// The counters, with current levels.
    pub(crate) fn stats(&self) -> Stats {
        let counts = *lock(&self.counts);
        let reports_pending = lock(&self.ungated).len() as u64;
        Stats {
            admitted: counts.admitted + self.prepaid_calls.load(Ordering::Relaxed),
            outages: self.shard_table.sum(|it| it.outages),
            shards_out: self.shard_table.out_count(),
            reports_pending,
            releases_pending: self.jobs_pending.load(Ordering::Relaxed),
            ..counts
        }
    }
}
