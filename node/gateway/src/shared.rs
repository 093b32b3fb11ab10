//! What the threads of a gateway have in common, and what each has for itself.

use crate::call::{Outlines, Quotas, Room};
use crate::config::Config;
use crate::keys::Keys;
use crate::limits::{CONNECTIONS_PER_LEFT_CALL, JOBS_MAX, SHED_CONNECTIONS_MIN};
use crate::server::Lag;
use crate::telemetry::{Metrics, Refusals, Warnings};
use crate::upstream::{Dial, Evidence, Hangs, Owners, Pool};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_client::Client;

/// Locks a mutex. A poisoned one is still whole, since nothing that can panic runs while one is held.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The stages of a gateway's life. Each token is cancelled when its stage begins, and each stage of stopping begins those
/// before it.
pub(crate) struct Stages {
    /// The cluster has answered.
    pub(crate) connected: CancellationToken,
    /// The gateway is not ready, and asks callers to close their connections.
    pub(crate) draining: CancellationToken,
    /// No further connection is accepted, and no further call is sent.
    pub(crate) closing: CancellationToken,
    /// Running calls are aborted.
    pub(crate) cut: CancellationToken,
    /// The releases are sent, and the threads end.
    pub(crate) stopped: CancellationToken,
}

impl Stages {
    pub(crate) fn new() -> Stages {
        let stopped = CancellationToken::new();
        let cut = stopped.child_token();
        let closing = cut.child_token();
        Stages {
            connected: CancellationToken::new(),
            draining: closing.child_token(),
            closing,
            cut,
            stopped,
        }
    }

    /// An outage of the cluster changes nothing here, or it would take all gateways out at once.
    pub(crate) fn is_ready(&self) -> bool {
        self.connected.is_cancelled() && !self.draining.is_cancelled()
    }
}

/// The state of one gateway.
pub(crate) struct Shared {
    config: Mutex<Arc<Config>>,
    /// All threads use one client. It has one share in the local mode and one memory of spent budgets in an outage, and its
    /// session keeps a release ahead of the same caller's next ask.
    pub(crate) client: Client,
    /// The lag of the thread that runs the client.
    pub(crate) client_lag: Arc<Lag>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) outlines: Outlines,
    pub(crate) hangs: Arc<Hangs>,
    pub(crate) evidence: Evidence,
    pub(crate) owners: Owners,
    pub(crate) room: Arc<Room>,
    /// Turns to inspect a large body. More at a time would only take the processors from the event loops.
    pub(crate) inspections: Arc<Semaphore>,
    /// Room for answers that are read on without their callers.
    pub(crate) left_calls: Arc<Semaphore>,
    /// Room for responses that are followed in the background.
    pub(crate) jobs: Arc<Semaphore>,
    pub(crate) connections_max: usize,
    pub(crate) metrics: Metrics,
    pub(crate) warnings: Warnings,
    pub(crate) refusals: Refusals,
    pub(crate) quotas: Quotas,
    pub(crate) stages: Stages,
    /// The connections of callers, and what remains to be done for their calls. Draining waits for them.
    pub(crate) tasks: TaskTracker,
}

impl Shared {
    pub(crate) fn new(
        config: Arc<Config>,
        client: Client,
        connections_max: usize,
        stages: Stages,
    ) -> Shared {
        let is_exposed = !config.listen.ip().to_canonical().is_loopback();
        let left_calls_max = connections_max.div_ceil(CONNECTIONS_PER_LEFT_CALL);
        Shared {
            keys: Keys::of_cluster(client.clone(), is_exposed),
            client,
            client_lag: Arc::new(Lag::new()),
            outlines: Outlines::default(),
            hangs: Arc::default(),
            evidence: Evidence::default(),
            owners: Owners::default(),
            room: Arc::default(),
            inspections: Arc::new(Semaphore::new(config.threads.get())),
            left_calls: Arc::new(Semaphore::new(left_calls_max)),
            jobs: Arc::new(Semaphore::new(JOBS_MAX)),
            connections_max,
            metrics: Metrics::new(),
            warnings: Warnings::default(),
            refusals: Refusals::default(),
            quotas: Quotas::default(),
            stages,
            tasks: TaskTracker::new(),
            config: Mutex::new(config),
        }
    }

    /// The configuration in force. A call keeps the one that it began with.
    pub(crate) fn config(&self) -> Arc<Config> {
        lock(&self.config).clone()
    }

    pub(crate) fn set_config(&self, config: Config) {
        *lock(&self.config) = Arc::new(config);
    }
}

/// One thread. A call's two connections are on the same one, so that a chunk wakes no other.
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) runtime: Handle,
    pub(crate) pool: Pool,
    pub(crate) lag: Arc<Lag>,
    /// The open connections of callers.
    pub(crate) connections: AtomicUsize,
    /// Follows [`Stages::closing`]. Every poll of a token takes its lock, for which threads should not contend.
    pub(crate) closing: CancellationToken,
}

impl Worker {
    pub(crate) fn new(
        shared: Arc<Shared>,
        runtime: Handle,
        lag: Arc<Lag>,
        network: Option<Dial>,
    ) -> Worker {
        Worker {
            closing: shared.stages.closing.child_token(),
            shared,
            runtime,
            pool: Pool::over(network),
            lag,
            connections: AtomicUsize::new(0),
        }
    }

    /// True if a new call is to be refused, so that those under way keep their speed.
    pub(crate) fn sheds(&self, now: Instant) -> bool {
        self.connections.load(Ordering::Relaxed) >= SHED_CONNECTIONS_MIN
            && (self.lag.is_behind(now) || self.shared.client_lag.is_behind(now))
    }

    /// Runs a task on this thread, for which draining waits.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.tasks.spawn_on(task, &self.runtime);
    }
}
