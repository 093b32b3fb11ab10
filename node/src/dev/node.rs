//! One node of an in-process cluster.
//!
//! Each node has threads and runtimes of its own, as a process would, so that a busy node does not delay the others or their
//! clients.

use crate::limits::STOP_WITHIN;
use crate::request::Handler;
use crate::server::{Ended, Parts, Server};
use crate::shards::Shards;
use crate::telemetry::metrics::SpanMetrics;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use weir_config::{Config, Member};
use weir_net::limits::CONNECTIONS_MAX;
use weir_net::listen::{BindError, bind, movable_tcp, tcp};
use weir_raft::host::ThreadPool;
use weir_raft::{Host, NodeId, Retention, StartError};

/// How long a restart waits for its ports: longer than a busy machine takes to start a program.
const REBIND_WITHIN: Duration = Duration::from_secs(5);

/// Why a node did not start.
pub(super) enum NodeError {
    /// The node's thread or sockets cannot be set up.
    Thread(io::Error),
    /// The server failed to start.
    Start(StartError),
}

impl From<io::Error> for NodeError {
    fn from(error: io::Error) -> NodeError {
        NodeError::Thread(error)
    }
}

/// The listeners of one node.
pub(super) struct Sockets<L> {
    client: L,
    peer: L,
    admin: L,
}

impl Sockets<TcpListener> {
    /// Binds the first of these sets of addresses that is free. The error is that of the last.
    pub(super) async fn bind_first(
        mut candidates: impl Iterator<Item = Member>,
    ) -> Result<Sockets<TcpListener>, BindError> {
        let mut bound = Sockets::bind(&candidates.next().unwrap_or_default()).await;
        while bound.is_err()
            && let Some(next) = candidates.next()
        {
            bound = Sockets::bind(&next).await;
        }
        bound
    }

    /// Binds the addresses that a node had. A child process that another thread is starting holds copies of its sockets for a moment.
    pub(super) async fn bind_again(member: &Member) -> Result<Sockets<TcpListener>, BindError> {
        let deadline = Instant::now() + REBIND_WITHIN;
        loop {
            match Sockets::bind(member).await {
                Err(_) if Instant::now() < deadline => sleep(super::LOOK_EVERY).await,
                bound => return bound,
            }
        }
    }

    async fn bind(member: &Member) -> Result<Sockets<TcpListener>, BindError> {
        Ok(Sockets {
            client: bind("client port", &member.client, false).await?,
            peer: bind("peer port", &member.peer, false).await?,
            admin: bind("admin port", &member.admin, false).await?,
        })
    }

    /// The actual addresses, with ports.
    pub(super) fn addresses(&self) -> io::Result<Member> {
        Ok(Member {
            client: self.client.local_addr()?.to_string(),
            peer: self.peer.local_addr()?.to_string(),
            admin: self.admin.local_addr()?.to_string(),
        })
    }

    /// Detaches the listeners from the current runtime.
    fn detached(self) -> io::Result<Sockets<std::net::TcpListener>> {
        Ok(Sockets {
            client: self.client.into_std()?,
            peer: self.peer.into_std()?,
            admin: self.admin.into_std()?,
        })
    }
}

impl Sockets<std::net::TcpListener> {
    /// Registers the listeners with the current runtime.
    fn attached(self) -> io::Result<Sockets<TcpListener>> {
        Ok(Sockets {
            client: TcpListener::from_std(self.client)?,
            peer: TcpListener::from_std(self.peer)?,
            admin: TcpListener::from_std(self.admin)?,
        })
    }
}

/// How to end a node.
#[derive(Clone, Copy)]
enum Signal {
    /// Like SIGTERM.
    Stop,
    /// Like SIGKILL.
    Kill,
}

/// What a node's thread reports once the node serves, or cannot.
type Started = Result<(Shards, Arc<Handler>), NodeError>;

/// A running node. Dropping it kills it and joins its thread.
pub(super) struct Running {
    shards: Shards,
    handler: Arc<Handler>,
    signal: Option<oneshot::Sender<Signal>>,
    /// Receives a value once the node has ended completely.
    ended: oneshot::Receiver<Ended>,
    thread: Option<JoinHandle<()>>,
}

impl Running {
    /// Starts a node and waits until it serves.
    #[expect(clippy::disallowed_methods, reason = "the thread stands for a process")]
    pub(super) async fn start(
        node: NodeId,
        config: Config,
        host: Host,
        sockets: Sockets<TcpListener>,
    ) -> Result<Running, NodeError> {
        let sockets = sockets.detached()?;
        // This is the runtime that a node process has, see `cli::block_on`.
        let runtime = weir_raft::host::runtime_builder().build()?;
        let (signal, signalled) = oneshot::channel();
        let (serves, started) = oneshot::channel();
        let (ended_sender, ended) = oneshot::channel();
        let thread = std::thread::Builder::new()
            .name(format!("node-{node}"))
            .spawn(move || {
                let end = node_thread(runtime, config, host, sockets, serves, signalled);
                // The receiver may be gone.
                let _sent = ended_sender.send(end);
            })?;
        match started.await {
            Ok(Ok((shards, handler))) => Ok(Running {
                shards,
                handler,
                signal: Some(signal),
                ended,
                thread: Some(thread),
            }),
            Ok(Err(error)) => Err(error),
            Err(_panicked) => Err(io::Error::other("the node's thread panicked").into()),
        }
    }

    pub(super) fn shards(&self) -> &Shards {
        &self.shards
    }

    pub(super) fn handler(&self) -> &Arc<Handler> {
        &self.handler
    }

    /// Stops the node as SIGTERM does, and returns how it ended.
    pub(super) async fn stop(self) -> Ended {
        self.end(Signal::Stop).await
    }

    /// Kills the node.
    pub(super) async fn kill(self) {
        self.end(Signal::Kill).await;
    }

    async fn end(mut self, signal: Signal) -> Ended {
        if let Some(sender) = self.signal.take() {
            // Fails if the node has ended on its own.
            let _sent = sender.send(signal);
        }
        // If the thread panicked, the node is not running either.
        (&mut self.ended).await.unwrap_or(Ended::Stopped)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.signal.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("a node's thread panicked");
        }
    }
}

/// The life of a node's thread. Inside [`Running::start`] it would be compiled again, with the whole server, by every
/// crate that awaits the start of a cluster.
fn node_thread(
    runtime: tokio::runtime::Runtime,
    config: Config,
    mut host: Host,
    sockets: Sockets<std::net::TcpListener>,
    serves: oneshot::Sender<Started>,
    signalled: oneshot::Receiver<Signal>,
) -> Ended {
    let pool = match ThreadPool::start(&mut host.threads, config.threads.plan(None), STOP_WITHIN) {
        Ok(pool) => pool,
        Err(error) => {
            // The receiver may be gone.
            let _sent = serves.send(Err(error.into()));
            return Ended::Stopped;
        }
    };
    let ended = runtime.block_on(run_node(config, host, sockets, serves, signalled));
    // Cancels all remaining tasks, as the end of a process would.
    drop(pool);
    runtime.shutdown_timeout(STOP_WITHIN);
    ended
}

/// Runs a node: reports once it serves, and returns when it has ended.
async fn run_node(
    config: Config,
    host: Host,
    sockets: Sockets<std::net::TcpListener>,
    serves: oneshot::Sender<Started>,
    signalled: oneshot::Receiver<Signal>,
) -> Ended {
    let server = match open(config, host, sockets).await {
        Ok(server) => server,
        Err(error) => {
            // The receiver may be gone.
            let _sent = serves.send(Err(error));
            return Ended::Stopped;
        }
    };
    let groups = server.shards().groups().clone();
    let serving = (server.shards().clone(), server.handler().clone());
    if serves.send(Ok(serving)).is_err() {
        return Ended::Stopped;
    }
    let (stop, stopped) = oneshot::channel();
    let killed = async {
        match signalled.await {
            Ok(Signal::Stop) => {
                let _sent = stop.send(());
                pending().await
            }
            Ok(Signal::Kill) | Err(_) => {}
        }
    };
    let stopped = async {
        if stopped.await.is_err() {
            pending().await
        }
    };
    let ended = tokio::select! {
        biased;
        ended = server.run(stopped) => Some(ended),
        () = killed => None,
    };
    match ended {
        Some(ended) => ended,
        None => {
            // The server is dropped, so its connections broke before the groups stop, as in a crash.
            groups.shutdown().await;
            Ended::Stopped
        }
    }
}

async fn open(
    config: Config,
    host: Host,
    sockets: Sockets<std::net::TcpListener>,
) -> Result<Server, NodeError> {
    let sockets = sockets.attached()?;
    Server::start(Parts {
        config,
        client: movable_tcp(sockets.client),
        connections_max: CONNECTIONS_MAX,
        peer: tcp(sockets.peer),
        admin: Some(sockets.admin),
        host,
        retention: Retention::default(),
        spans: SpanMetrics::default(),
    })
    .await
    .map_err(NodeError::Start)
}
