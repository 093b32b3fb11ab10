//! Starts, reloads and stops a gateway.

use crate::config::{Config, ConfigError};
use crate::limits::{
    CONNECTIONS_MIN, CONNECTIONS_PER_LEFT_CALL, DELIVERY_CHECK_EVERY, FILES_OWN, SHARED_THREADS_MAX,
};
use crate::server::{self, Certificate, Lag, Listeners};
use crate::shared::{Shared, Stages, Worker};
use crate::upstream::{Dial, Stream};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use weir_client::{Client, OptionsError};
use weir_net::descriptors::raise_limit_to;
use weir_net::limits::FILES_PER_THREAD;
use weir_net::listen::{BindError, bind};

/// Why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The client refuses the options for the cluster.
    #[error("cluster: {0}")]
    Cluster(#[from] OptionsError),
    /// The certificate or its key cannot be used.
    #[error("tls.{0}")]
    Tls(#[from] weir_tls::FileError),
    /// A port cannot be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The limit of file descriptors is too low.
    #[error(
        "a gateway needs at least {needed} file descriptors, but the limit is {limit}; raise it (ulimit -n, or \
         LimitNOFILE of its systemd unit)"
    )]
    TooFewFiles {
        /// The lowest limit that would do.
        needed: usize,
        /// The present limit.
        limit: usize,
    },
    /// The system has refused a thread or its runtime.
    #[error("the gateway cannot start its threads: {0}")]
    System(#[from] io::Error),
}

/// What a simulation gives a gateway in place of the machine's network.
pub struct Network {
    /// The connections of callers.
    pub callers: BoxStream<'static, io::Result<Box<dyn Stream>>>,
    /// Connects to upstreams.
    pub dial: Dial,
    /// Its client of the cluster, in place of the one that the file describes.
    pub client: Client,
}

/// A running gateway. Dropping it stops it, without waiting for that.
pub struct Gateway {
    shared: Arc<Shared>,
    /// What a reload cannot change is as in here.
    first_config: Arc<Config>,
    addr: SocketAddr,
    admin_addr: Option<SocketAddr>,
    skips_drain_after: AtomicBool,
    skips_deliveries: AtomicBool,
}

impl Gateway {
    /// Opens the ports, and serves on threads of its own. The cluster need not be up.
    ///
    /// # Errors
    /// A port, a file or a thread cannot be had.
    // Boxed, or the caller's crate would compile the tasks that serve calls, and perhaps not optimize them.
    pub fn start(config: Config) -> BoxFuture<'static, Result<Gateway, StartError>> {
        Box::pin(Gateway::open(config))
    }

    async fn open(config: Config) -> Result<Gateway, StartError> {
        let config = Arc::new(config);
        let has_own_thread = config.threads.get() > SHARED_THREADS_MAX;
        let threads = config.threads.get() + usize::from(has_own_thread);
        let connections_max = raise_descriptors(config.bounds.connections_max, threads)?;
        let options = config.cluster.options()?;
        let certificate = config.tls.as_ref().map(Certificate::load).transpose()?;
        let may_expose = certificate.is_some() || config.insecure;
        let callers = bind("listen", &config.listen.to_string(), may_expose).await?;
        let admin = match config.admin_listen {
            Some(address) => Some(bind("admin_listen", &address.to_string(), true).await?),
            None => None,
        };
        let addr = callers.local_addr()?;
        let admin_addr = admin.as_ref().map(|it| it.local_addr()).transpose()?;

        let stages = Stages::new();
        let stop_on_failure = stages.stopped.clone().drop_guard();
        let runtime = start_thread(0, stages.stopped.clone()).await?;
        let client = {
            let _entered = runtime.enter();
            Client::new(options)?
        };
        let shared = Arc::new(Shared::new(config.clone(), client, connections_max, stages));
        let lag = shared.client_lag.clone();
        let first = Arc::new(Worker::new(shared.clone(), runtime, lag, None));
        let mut workers = vec![first.clone()];
        for number in 1..threads {
            let runtime = start_thread(number, shared.stages.stopped.clone()).await?;
            let worker = Worker::new(shared.clone(), runtime, Arc::new(Lag::new()), None);
            workers.push(Arc::new(worker));
        }
        for worker in &workers {
            worker.runtime.spawn(worker.lag.clone().sample());
        }
        let listeners = Listeners::Tcp {
            callers,
            admin,
            certificate: certificate.map(Arc::new),
        };
        let workers = workers.split_off(usize::from(has_own_thread));
        (first.runtime).spawn(server::run(first.clone(), workers, listeners));
        stop_on_failure.disarm();
        Ok(Gateway::new(shared, addr, admin_addr))
    }

    /// Serves on the caller's runtime, over this network, and does not read the files of keys again.
    pub fn hosted(config: Config, network: Network) -> Gateway {
        let (
            config,
            Network {
                callers,
                dial,
                client,
            },
        ) = (Arc::new(config), network);
        let connections_max = config.bounds.connections_max;
        let shared = Arc::new(Shared::new(
            config.clone(),
            client,
            connections_max,
            Stages::new(),
        ));
        let lag = shared.client_lag.clone();
        let worker = Arc::new(Worker::new(
            shared.clone(),
            Handle::current(),
            lag,
            Some(dial),
        ));
        tokio::spawn(worker.lag.clone().sample());
        tokio::spawn(server::run(
            worker.clone(),
            vec![worker],
            Listeners::Hosted(callers),
        ));
        Gateway::new(shared, config.listen, None)
    }

    fn new(shared: Arc<Shared>, addr: SocketAddr, admin_addr: Option<SocketAddr>) -> Gateway {
        Gateway {
            first_config: shared.config(),
            shared,
            addr,
            admin_addr,
            skips_drain_after: AtomicBool::new(false),
            skips_deliveries: AtomicBool::new(false),
        }
    }

    /// Where callers reach the gateway.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Where its metrics are, unless that port is turned off.
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.admin_addr
    }

    /// The client with which the gateway asks its cluster.
    pub fn client(&self) -> &Client {
        &self.shared.client
    }

    /// Resolves once the cluster has answered, from when on `/readyz` succeeds.
    pub async fn ready(&self) {
        self.shared.stages.connected.cancelled().await;
    }

    /// Puts a configuration in force for new calls. Returns the keys whose changes need a restart.
    pub fn reload(&self, config: Config) -> Vec<&'static str> {
        let needs_restart = self.first_config.needs_restart(&config);
        self.shared.set_config(config);
        self.shared.metrics.reload_ok.set(1);
        needs_restart
    }

    /// Shows in the metrics that the file could not be reloaded.
    pub fn reload_failed(&self) {
        self.shared.metrics.reload_ok.set(0);
    }

    /// Lets a later drain close the port at once, for a gateway that no load balancer has to take out first.
    pub fn skip_drain_after(&self) {
        self.skips_drain_after.store(true, Ordering::Relaxed);
    }

    /// Keeps a later drain from waiting for the cluster, for a gateway whose only node will not come back.
    pub fn skip_deliveries(&self) {
        self.skips_deliveries.store(true, Ordering::Relaxed);
    }

    /// Fails `/readyz`, goes on accepting for `drain_after`, and refuses the calls that still wait. It stops once the running ones
    /// have ended and the cluster has heard of all, or after `drain_max`.
    pub async fn drain(self) {
        self.drain_until(std::future::pending()).await;
    }

    /// Like [`Gateway::drain`], but stops as soon as `hurry` resolves.
    pub async fn drain_until(self, hurry: impl Future<Output = ()>) {
        let (shared, config) = (&self.shared, self.shared.config());
        shared.stages.draining.cancel();
        let drain = async {
            if !self.skips_drain_after.load(Ordering::Relaxed) {
                sleep(config.drain_after).await;
            }
            shared.stages.closing.cancel();
            shared.tasks.close();
            let finish = async {
                shared.tasks.wait().await;
                if !self.skips_deliveries.load(Ordering::Relaxed) {
                    delivered(&shared.client).await;
                }
            };
            let _maybe_late = timeout(config.drain_max, finish).await;
        };
        tokio::select! {
            () = drain => {}
            () = hurry => {}
        }
        self.stop().await;
    }

    /// Aborts all calls, sends their releases, and closes the ports. That takes five seconds at most.
    pub async fn stop(self) {
        let calls = self.shared.metrics.running.get();
        if calls > 0 {
            tracing::warn!(calls, "the gateway stops, and aborts calls that still run");
        }
        self.shared.stages.cut.cancel();
        self.shared.stages.stopped.cancelled().await;
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.shared.stages.cut.cancel();
    }
}

/// Waits until the cluster has heard how all calls ended, however long it is out.
async fn delivered(client: &Client) {
    let mut stats = client.clone().shutdown().await;
    let calls = stats.releases_pending + stats.reports_pending;
    if calls > 0 {
        tracing::warn!(
            calls,
            "the cluster has not heard how all calls ended; the gateway keeps trying until drain_max or a second signal"
        );
    }
    while stats.releases_pending + stats.reports_pending > 0 {
        sleep(DELIVERY_CHECK_EVERY).await;
        stats = client.stats();
    }
}

/// Starts a thread with a runtime of its own, which lasts until `stopped` is cancelled.
async fn start_thread(number: usize, stopped: CancellationToken) -> io::Result<Handle> {
    let (tell, told) = oneshot::channel();
    let run = move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let _maybe_gone = tell.send(Ok(runtime.handle().clone()));
            runtime.block_on(stopped.cancelled());
            // The look-up of a host's name can hang for long.
            runtime.shutdown_background();
        }
        Err(error) => drop(tell.send(Err(error))),
    };
    let thread = std::thread::Builder::new().name(format!("gateway-{number}"));
    thread.spawn(run)?;
    told.await.map_err(io::Error::other)?
}

/// Raises the limit of file descriptors, and returns how many of the `wanted` connections it allows.
fn raise_descriptors(wanted: usize, threads: usize) -> Result<usize, StartError> {
    let needed = files_needed(wanted, threads);
    let limit = raise_limit_to(needed).unwrap_or(usize::MAX);
    let connections_max = connections_within(limit, wanted, threads)?;
    if connections_max < wanted {
        tracing::warn!(
            "the limit of {limit} file descriptors allows only {connections_max} connections; raise it to {needed} \
             (ulimit -n, or LimitNOFILE of the systemd unit), or lower limits.connections_max"
        );
    }
    Ok(connections_max)
}

fn connections_within(limit: usize, wanted: usize, threads: usize) -> Result<usize, StartError> {
    let spare = limit.saturating_sub(files_needed(0, threads));
    let most =
        spare.saturating_mul(CONNECTIONS_PER_LEFT_CALL) / (2 * CONNECTIONS_PER_LEFT_CALL + 1);
    let least = wanted.min(CONNECTIONS_MIN);
    if most < least {
        let needed = files_needed(least, threads);
        return Err(StartError::TooFewFiles { needed, limit });
    }
    Ok(most.min(wanted))
}

/// Each connection of a caller can need one to an upstream.
fn files_needed(connections: usize, threads: usize) -> usize {
    let own = FILES_OWN + threads * FILES_PER_THREAD;
    let left_calls = connections.div_ceil(CONNECTIONS_PER_LEFT_CALL);
    (connections.saturating_mul(2)).saturating_add(own + left_calls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_get_as_many_connections_as_the_descriptors_allow() {
        let least = files_needed(CONNECTIONS_MIN, 2);
        for limit in least..least + 100 {
            let connections = connections_within(limit, 10_000, 2).unwrap();
            assert!(files_needed(connections, 2) <= limit, "{limit}");
            assert!(files_needed(connections + 1, 2) > limit, "{limit}");
        }
        assert_eq!(connections_within(usize::MAX, 10_000, 2).unwrap(), 10_000);
        assert_eq!(connections_within(least - 1, 3, 2).unwrap(), 3);
        let refused = connections_within(least - 1, 10_000, 2).unwrap_err();
        assert!(refused.to_string().contains("ulimit"), "{refused}");
    }
}
