//! Does a client's work for callers that are no clients: those of the HTTP API, and proxies.
//!
//! The gRPC protocol leaves much to its callers (`docs/reference/protocol.md`). They number their asks, sleep until a wake, sleep
//! out the start delay, replace late grants, and decide what to do in an outage. The [`Delegate`] does all that on the node, above
//! the [`Handler`], so that a frontend has one question and one answer.
//!
//! | file | job |
//! |---|---|
//! | `admit/` | Asks for one call until it may be sent, must wait longer than its caller, or cannot be. |
//! | `identity.rs` | Derives attempts and ask numbers from what the caller names. |
//! | `kept.rs` | Keeps the releases of proxies through an outage. |
//! | `prepaid/` | Starts frequent calls without an id on grants that this node takes for many. |
//! | `proxied.rs` | Names the calls of proxies, and settles them in the background. |
//! | `seal.rs` | Writes grants and tickets as signed text. |
//! | `settle.rs` | Releases, extends, cancels and reports. |
//! | `outage/` | Tells a silent shard from a slow one, bounds retries, and lets calls through and reports them. |
//!
//! # No state between requests
//!
//! A caller may send each request to another node, and any node may die. So all that a later request needs is either in the
//! replicated state or in the text of a grant or ticket. The exceptions are what a node learns for an outage, and its prepaid
//! calls and kept releases, which it loses when it dies, as a client does. The reports of its ungated calls are in a file too.

mod admit;
mod identity;
mod kept;
mod outage;
mod prepaid;
mod proxied;
mod seal;
mod settle;

pub(crate) use self::admit::{Admission, DelegatedCall, Permit, Upstreams};
pub(crate) use self::identity::Naming;
pub(crate) use self::outage::carry_over_reports;

use self::kept::KeptReleases;
use self::outage::Outages;
use self::prepaid::Prepaid;
use self::proxied::Warned;
use self::seal::Seal;
use crate::access::{Caller, Shares};
use crate::limits::{LONG_POLLS_MAX, SETTLE_LATER_MAX};
use crate::operation::normalize::tenant_under;
use crate::request::{Context, Handler, Routing};
use crate::shards::Shards;
use crate::telemetry::metrics::{DelegateMetrics, Metrics};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use weir_admission::{DimensionName, Labels, TargetName, TenantName};
use weir_config::{Config, HttpConfig};
use weir_proto::error::WireError;

/// The tenant of a call that names none.
pub(crate) const DEFAULT_TENANT: &str = "default";

/// Admits and settles calls on behalf of their callers. One for each node.
///
/// # Errors
/// Its methods fail as those of the [`Handler`] do, but never with `NOT_LEADER`. A grant or ticket that this cluster has not
/// signed is `MALFORMED`.
pub(crate) struct Delegate {
    handler: Arc<Handler>,
    shards: Shards,
    config: HttpConfig,
    seal: Seal,
    outages: Outages,
    /// The state of prepaid calls; `None` unless `http.prepaid` is set.
    prepaid: Option<Arc<Prepaid>>,
    metrics: DelegateMetrics,
    warned: Warned,
    /// Room for long polls, and for what is settled in the background.
    polls: Semaphore,
    later: Arc<Semaphore>,
    /// The parts of that room which confined principals hold.
    poll_shares: Shares,
    later_shares: Shares,
    kept: KeptReleases,
    /// Cancelled when the node begins to stop, and when it has ended.
    stopping: CancellationToken,
    cut: CancellationToken,
}

impl Delegate {
    /// Starts the delegate, whose tasks end when `cut` is cancelled.
    pub(crate) fn start(
        handler: &Arc<Handler>,
        shards: &Shards,
        node: &Config,
        metrics: &Metrics,
        cut: &CancellationToken,
    ) -> Arc<Delegate> {
        let (config, metrics) = (&node.http, metrics.delegate());
        let delegate = Arc::new(Delegate {
            handler: handler.clone(),
            shards: shards.clone(),
            config: config.clone(),
            seal: Seal::new(shards.clone()),
            outages: Outages::new(shards, node, &metrics),
            prepaid: (config.prepaid).then(|| Prepaid::new(shards.groups().host().random.draw())),
            metrics,
            warned: Warned::default(),
            polls: Semaphore::new(LONG_POLLS_MAX),
            later: Arc::new(Semaphore::new(SETTLE_LATER_MAX)),
            poll_shares: Shares::new("long polls", LONG_POLLS_MAX),
            later_shares: Shares::new("releases and cancels under way", SETTLE_LATER_MAX),
            kept: KeptReleases::new(shards.identity().shards),
            stopping: CancellationToken::new(),
            cut: cut.clone(),
        });
        for group in shards.groups().all() {
            let (sleepers, shard) = (handler.sleepers().clone(), group.shard());
            let mut leadership = group.leadership();
            // A new leader knows the places, but not that this node is to be told of them.
            delegate.spawn(async move {
                while leadership.changed().await.is_ok() {
                    sleepers.wake_all(|it| it == shard);
                }
            });
        }
        delegate.spawn(delegate.clone().keep_journal());
        if config.prepaid {
            delegate.spawn(delegate.clone().expire_prepaid());
        }
        delegate
    }

    /// Answers all long polls with `STOPPING`, which leaves their calls in the queue, and begins to return prepaid grants.
    pub(crate) fn stop(&self) {
        self.stopping.cancel();
        self.close_prepaid();
        let calls = self.metrics.unreported.get();
        if calls > 0 {
            tracing::warn!(
                calls,
                "stopping before all ungated calls were reported; the next start does that"
            );
        }
    }

    /// The cap, the dimension and the period of a limit for a tenant, if this node's replica has it and its policy makes no
    /// exceptions.
    pub(crate) fn terms_of(
        &self,
        (target, tenant): (&str, &str),
        limit: &str,
    ) -> Option<(u64, DimensionName, Duration)> {
        let target = TargetName::new(target).ok()?;
        let group = self.shards.replica(self.shards.shard_of(&target))?;
        let (cap, dimension, per) = group.peek(|state| {
            let policy = state.policy(&target)?;
            if let Some(plain) = policy.limits.iter().find(|it| it.name.as_str() == limit) {
                return Some((plain.cap, plain.dimension.clone(), plain.per));
            }
            let mut scoped = policy.scoped_limits.iter();
            let it = scoped.find(|it| it.name.as_str() == limit)?;
            if it.each.is_none() {
                return Some((it.cap, it.dimension.clone(), it.per?));
            }
            let is_uniform = it.caps.is_empty() && policy.tiers.is_empty();
            let per = it.per.filter(|_| is_uniform)?;
            let tenant = tenant_under(policy, &TenantName::new(tenant).ok()?);
            let quota = state.quota(&target, &tenant, None, &Labels::default(), state.now())?;
            let own = quota.terms.caps.get(&it.name).copied();
            Some((own.unwrap_or(it.cap), it.dimension.clone(), per))
        })?;
        Some((cap, dimension, Duration::from_micros(per)))
    }

    /// Counts an error that arises here. The handler counts its own.
    fn count_refusal(&self, error: &WireError) {
        self.handler.count_refusal(error);
    }

    /// The context of a request that this node is to have decided within `within`, as the branch if the cluster spans
    /// regions.
    fn context(&self, caller: &Caller, within: Duration) -> Context {
        Context {
            caller: caller.clone(),
            routing: Routing::Forward,
            region: self.handler.branches().region(),
            deadline: Some(Instant::now() + within),
        }
    }

    /// The time since 1970.
    fn wall(&self) -> Duration {
        (self.shards.groups().host().wall)()
    }

    fn draw(&self) -> u64 {
        self.shards.groups().host().random.draw()
    }

    /// A random part of a time.
    fn part_of(&self, time: Duration) -> Duration {
        time.mul_f64(self.shards.groups().host().random.draw())
    }

    /// The pause after an error: at least `least` and what the error asks for, with jitter.
    fn pause_after(&self, error: &WireError, least: Duration) -> Duration {
        let pause = error.retry_after.map_or(least, |told| told.max(least));
        pause + self.part_of(pause)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.cut.clone().run_until_cancelled_owned(task));
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // What is behind these locks is only ever a hint, or changes in one step.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
