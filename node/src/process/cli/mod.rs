//! `weir server`: a node as a process, with its flags, log, sockets and exit code.
//!
//! The other commands are in `bin/weir`. This one and [`restore`] are in the library, so that `chaos` can build them alone.

mod membership;
pub mod restore;

use self::membership::MembershipArgs;
use crate::build_info::{COMMIT, VERSION};
use crate::process::exit::Exit;
use crate::process::full_disk::FullDisk;
use crate::process::reload::{self, Reloader};
use crate::process::starting::{Starting, Step};
use crate::process::{parent, signals, systemd};
use crate::server::{Ended, Parts, Server};
use crate::telemetry::logging;
use crate::telemetry::metrics::SpanMetrics;
use crate::telemetry::otlp::{Exporter, Service};
use clap::ValueEnum as _;
use futures::FutureExt as _;
use futures::future::{BoxFuture, LocalBoxFuture};
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpListener;
use weir_config::{
    Config, ConfigError, LogFormat, Overlay, Stated, TlsMode, env_overlay, file_overlay,
};
use weir_net::descriptors::{TooFewFiles, connections_max, raise_limit};
use weir_net::listen::{BindError, bind, movable_tcp, tcp};
use weir_net::tls::Transport;
use weir_raft::host::{ThreadPlan, ThreadPool};
use weir_raft::log::OpenError;
use weir_raft::{Host, IdentityError, JoinError, Retention, StartError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::cli";

/// Arguments of `weir server`.
#[derive(Clone, Debug, clap::Args)]
pub struct ServerArgs {
    /// Configuration file; - reads standard input. Environment variables WEIR__SECTION__KEY override it, and flags
    /// override both. SIGHUP reads it again.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Id of this node (node.id).
    #[arg(long, value_name = "ID")]
    node_id: Option<u64>,
    /// Directory of log, snapshots, identity and usage history (node.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Directory of further profiles of providers (node.profiles_dir).
    #[arg(long, value_name = "DIR")]
    profiles_dir: Option<PathBuf>,
    #[command(flatten)]
    membership: MembershipArgs,
    /// Log format (log.format).
    #[arg(long, value_enum)]
    log_format: Option<LogFormat>,
    /// Export spans to this OTLP collector over gRPC, given as http://host:port (trace.otlp_endpoint).
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// Listen beyond loopback although TLS is not required. The network must be trusted.
    #[arg(long)]
    insecure: bool,
    /// Run as the child of `weir gateway`: report the start on standard input, which is a socket, and stop when that ends.
    #[arg(long, hide = true)]
    child: bool,
}

/// Runs a node until it is stopped or fails. Errors are printed to stderr.
// Not async: every crate that awaits a future compiles it again, here with the whole server.
pub fn serve(args: ServerArgs) -> Exit {
    serve_on(args, Host::real(), Retention::default())
}

/// Like [`serve`], for tests that watch the node's disk or need a short log.
pub fn serve_on(args: ServerArgs, host: Host, retention: Retention) -> Exit {
    block_on(async {
        match try_serve(args, host, retention).await {
            Ok(Ended::Stopped) => Exit::Success,
            Ok(Ended::Failed(_)) => Exit::NodeFailed,
            Err(error) => {
                eprintln!("error: {error}");
                error.exit()
            }
        }
    })
}

/// Runs a command on a new runtime, and abandons the tasks that it leaves.
pub fn block_on(command: impl Future<Output = Exit>) -> Exit {
    block_on_boxed(Box::pin(command))
}

/// Not generic, so that the scheduler's loop is compiled once, and optimized even if the command is not.
fn block_on_boxed(command: LocalBoxFuture<'_, Exit>) -> Exit {
    // This is a node's main thread. It starts the others once it has read its configuration.
    let runtime = weir_raft::host::runtime_builder().build();
    match runtime {
        Ok(runtime) => {
            let exit = runtime.block_on(command);
            // Dropping the runtime would wait for blocking work, such as a snapshot on a disk that hangs. The log is
            // closed, and an unfinished snapshot is removed at the next start.
            runtime.shutdown_background();
            exit
        }
        Err(error) => {
            eprintln!("error: cannot start the async runtime: {error}");
            Exit::Failed
        }
    }
}

/// Why a node failed to start.
#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Files(#[from] TooFewFiles),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

impl ServeError {
    /// `Exit::Failed` only if the cause may go away by itself, so that a restart can help.
    fn exit(&self) -> Exit {
        match self {
            ServeError::Config(_)
            | ServeError::Files(_)
            | ServeError::Bind(BindError::Exposed { .. })
            | ServeError::Start(
                StartError::Config(_)
                | StartError::Address(_)
                | StartError::Join(JoinError::Refused { .. }),
            ) => Exit::Usage,
            ServeError::Start(StartError::Identity(error)) => identity_exit(error),
            ServeError::Start(StartError::Log(error)) => log_exit(error),
            ServeError::Bind(BindError::Resolve { .. } | BindError::Bind { .. })
            | ServeError::Thread(_)
            | ServeError::Start(
                StartError::Snapshot(_)
                | StartError::State(_)
                | StartError::Group { .. }
                | StartError::Join(JoinError::Timeout { .. }),
            ) => Exit::Failed,
        }
    }
}

/// A directory that belongs to another node, cluster or version is a configuration error; so is a damaged one,
/// since a restart does not repair it.
fn identity_exit(error: &IdentityError) -> Exit {
    match error {
        IdentityError::Missing { .. }
        | IdentityError::Dismissed { .. }
        | IdentityError::LogMissing { .. }
        | IdentityError::Format { .. }
        | IdentityError::Level { .. }
        | IdentityError::Unreadable { .. }
        | IdentityError::Other { .. } => Exit::Usage,
        IdentityError::Io { .. } | IdentityError::Locked { .. } => Exit::Failed,
    }
}

/// See [`identity_exit`].
fn log_exit(error: &OpenError) -> Exit {
    match error {
        OpenError::Lost { .. }
        | OpenError::Damaged { .. }
        | OpenError::Group { .. }
        | OpenError::MarkMissing { .. }
        | OpenError::MarkUnreadable { .. }
        | OpenError::MarkFormat { .. } => Exit::Usage,
        OpenError::Io { .. } | OpenError::Engine { .. } => Exit::Failed,
    }
}

async fn try_serve(
    args: ServerArgs,
    mut host: Host,
    retention: Retention,
) -> Result<Ended, ServeError> {
    // Installed first: until then, each of these signals kills the process.
    let stop = stop_request(args.child)?.shared();
    let (hangups, user_signals) = (signals::hangups(), signals::ignore_user_signals());
    // The profiles are read early in a start that may be long. A SIGHUP in between counts once it has ended.
    let profile_hangups = signals::hangups();
    let sources = args.clone();
    // A pipe may keep it waiting.
    let overlays = tokio::select! {
        biased;
        read = reload::off_thread(move || overlays(&sources)) => read??,
        () = stop.clone() => return Ok(Ended::Stopped),
    };
    let sources = overlays.clone();
    // So may the disk: the rules for founders depend on what the data directory holds.
    let (config, provenance) = tokio::select! {
        biased;
        read = reload::off_thread(move || Config::with_provenance(sources)) => read??,
        () = stop.clone() => return Ok(Ended::Stopped),
    };
    let spans = SpanMetrics::default();
    let exporter = start_tracing(&config, &spans).await;
    // Dropped last, when this thread polls no task any more.
    let (_pool, connections_max) = start_threads(&config, &mut host)?;
    provenance.log();
    tokio::spawn(user_signals.boxed());
    tokio::spawn(
        Reloader::new(args.config.clone(), overlays)
            .run(hangups)
            .boxed(),
    );

    let starting = Starting::new(stop.clone());
    let listeners = listen(&config, args.insecure, &host, &starting, stop.clone());
    let Some([client, peer, admin]) = listeners.await? else {
        return Ok(Ended::Stopped);
    };
    let transport = Transport::start(&config, &mut host)?;
    tokio::spawn(reload::certificates(transport.clone()).boxed());
    let joins = !config.membership.join.is_empty();
    let stated = Stated::new(&config, &provenance);
    let parts = Parts {
        config,
        client: movable_tcp(client),
        connections_max,
        peer: tcp(peer),
        admin: Some(admin),
        host,
        retention,
        spans,
    };
    let server = tokio::select! {
        biased;
        started = starting.follow(Server::start_with(parts, &transport, None)) => started?,
        // A node that joins may wait long for its cluster. Any other stops cleanly right after its start.
        () = stop.clone(), if joins => return Ok(Ended::Stopped),
    };
    let profiles = server.shards().profiles().clone();
    tokio::spawn(reload::profiles(profiles, profile_hangups).boxed());
    tokio::spawn(
        stated
            .warn_of_overruled(server.shards().groups().clone())
            .boxed(),
    );
    if args.child {
        parent::report_started();
    }
    let threads = server.shards().groups().host().threads.clone();
    let stop = systemd::report_until(stop, server.readiness(), threads);
    let ended = server.run(stop).await;
    if let Some(exporter) = exporter {
        exporter.close().await;
    }
    Ok(ended)
}

/// Resolves when the node is asked to stop.
fn stop_request(is_child: bool) -> std::io::Result<BoxFuture<'static, ()>> {
    Ok(if is_child {
        parent::gone()?.boxed()
    } else {
        signals::stop().boxed()
    })
}

/// Starts the threads besides this one, and returns them with the number of client connections that there are files for.
fn start_threads(config: &Config, host: &mut Host) -> Result<(ThreadPool, usize), ServeError> {
    let files = raise_limit();
    let plan = config.threads.plan(files);
    let connections_max = connections_max(files, plan.further())?;
    log_start(config, connections_max, plan);
    // As in `block_on`, a process that ends does not wait for blocking work.
    let pool = ThreadPool::start(&mut host.threads, plan, Duration::ZERO)?;
    Ok((pool, connections_max))
}

fn log_start(config: &Config, connections_max: usize, threads: ThreadPlan) {
    let listen = &config.listen;
    let data_dir = std::path::absolute(&config.data_dir);
    tracing::info!(
        target: LOG,
        node = config.node.0,
        cluster = config.cluster,
        client = listen.client,
        peer = listen.peer,
        admin = listen.admin,
        data_dir = %data_dir.as_ref().unwrap_or(&config.data_dir).display(),
        version = VERSION,
        commit = COMMIT,
        connections_max,
        shard_threads = threads.shards,
        client_threads = threads.clients,
        otlp_endpoint = config.trace.otlp_endpoint,
        "starting node"
    );
}

/// The listeners for clients, peers and probes; `starting` answers on the last. While the disk is full only that one is
/// open, so that callers are refused at once; `None` if `stop` resolves meanwhile.
async fn listen(
    config: &Config,
    insecure: bool,
    host: &Host,
    starting: &Starting,
    stop: impl Future<Output = ()>,
) -> Result<Option<[TcpListener; 3]>, ServeError> {
    let listen = &config.listen;
    let mode = config.tls.as_ref().map(|tls| tls.mode);
    let may_expose = insecure || mode == Some(TlsMode::Require);
    let open_admin = async || -> Result<TcpListener, ServeError> {
        Ok(starting.serve(bind("listen.admin", &listen.admin, may_expose).await?)?)
    };
    let mut admin = None;
    if let Some(full) = FullDisk::find(host, &config.data_dir, starting.space()) {
        starting.enter(Step::DiskFull);
        admin = Some(open_admin().await?);
        tokio::select! {
            () = full.wait() => {}
            () = stop => return Ok(None),
        }
        starting.enter(Step::Reading);
    }
    let client = bind("listen.client", &listen.client, may_expose).await?;
    let peer = bind("listen.peer", &listen.peer, may_expose).await?;
    let admin = match admin {
        Some(admin) => admin,
        None => open_admin().await?,
    };
    Ok(Some([client, peer, admin]))
}

/// File, variables and flags, in this order.
fn overlays(args: &ServerArgs) -> Result<Vec<Overlay>, ConfigError> {
    let file = args.config.as_deref().map(file_overlay);
    file.into_iter()
        .chain([env_overlay(std::env::vars_os()), flags(args)])
        .collect()
}

/// The keys that flags set.
fn flags(args: &ServerArgs) -> Result<Overlay, ConfigError> {
    let text = |value: &str| toml::Value::from(value);
    let mut flags = Overlay::default();
    if let Some(id) = args.node_id {
        flags.set("--node-id", "node.id", id)?;
    }
    for (flag, key, dir) in [
        ("--data-dir", "node.data_dir", &args.data_dir),
        ("--profiles-dir", "node.profiles_dir", &args.profiles_dir),
    ] {
        let Some(dir) = dir else { continue };
        let dir = dir.to_str().ok_or_else(|| ConfigError::Rule {
            key: key.into(),
            rule: format!("must be UTF-8, is {dir:?}"),
            sources: flag.into(),
        })?;
        flags.set(flag, key, text(dir))?;
    }
    if let Some(format) = args.log_format.and_then(|it| it.to_possible_value()) {
        flags.set("--log-format", "log.format", text(format.get_name()))?;
    }
    if let Some(url) = &args.otlp_endpoint {
        flags.set("--otlp-endpoint", "trace.otlp_endpoint", text(url))?;
    }
    args.membership.set(&mut flags)?;
    Ok(flags)
}

/// Starts the log, and the export of spans if it is configured and possible: a node is of use without it.
async fn start_tracing(config: &Config, spans: &SpanMetrics) -> Option<Exporter> {
    let service = Service {
        name: "weir",
        namespace: Some(config.cluster.clone()),
        instance: config.node.to_string(),
    };
    let started = match &config.trace.otlp_endpoint {
        Some(endpoint) => Some(Exporter::start(endpoint, service, spans.clone()).await),
        None => None,
    };
    logging::init(
        &config.log,
        started.as_ref().and_then(|it| it.as_ref().ok()),
    );
    started?
        .inspect_err(
            |error| tracing::warn!(target: LOG, %error, "the node runs without exporting spans"),
        )
        .ok()
}
