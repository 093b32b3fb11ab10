//! The command line of `weir`: parses arguments and runs commands.

use crate::config::{
    Config, ConfigError, DEFAULT_CONFIG, LogConfig, LogFormat, Overlay, env_overlay, file_overlay,
};
use crate::exit::{EXIT_CODES, Exit};
use crate::files::{TooFewFiles, connections_max, raise_limit};
use crate::history::wall;
use crate::listen::{BindError, bind, tcp};
use crate::metrics::SpanMetrics;
use crate::otlp::Exporter;
use crate::server::{Ended, Parts, Server};
use crate::{ctl, demo, dev, manual, signals, trace};
use clap::{Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use weir_raft::log::OpenError;
use weir_raft::{IdentityError, MonotonicClock, StartError};

/// Distributed admission for fleets of workers that call rate-limited APIs.
#[derive(Debug, Parser)]
#[command(name = "weir", version, after_help = EXIT_CODES)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a whole cluster in this process, on loopback, to try Weir out.
    Dev(dev::DevArgs),
    /// Run a fleet of workers against a rate-limited mock API: first with retries only, then through a cluster
    /// whose leader is killed half way, as a fleet that is woken beside one that sleeps.
    Demo(demo::DemoArgs),
    /// Run one node.
    Server(ServerArgs),
    /// Inspect and operate a cluster.
    Ctl(ctl::CtlArgs),
    /// Print the completion script of a shell.
    Completions {
        /// The shell.
        shell: manual::Shell,
    },
    /// Print the manual page, or write the pages of all commands.
    Man {
        /// Directory to write one page per command to. Without it, weir(1) is printed.
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

#[derive(Clone, Debug, clap::Args)]
struct ServerArgs {
    /// Configuration file. Environment variables WEIR__SECTION__KEY override it, and flags override both.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Id of this node (node.id).
    #[arg(long, value_name = "ID")]
    node_id: Option<u64>,
    /// Directory of log, snapshots, identity and usage history (node.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Log format (log.format).
    #[arg(long, value_enum)]
    log_format: Option<LogFormat>,
    /// Export spans to this OTLP collector over gRPC, given as http://host:port (trace.otlp_endpoint).
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// Listen beyond loopback without encryption or authentication. The network must be trusted.
    #[arg(long)]
    insecure: bool,
    /// Print a documented configuration with every default, and exit.
    #[arg(long)]
    print_default_config: bool,
}

/// Entry point: parses the arguments and runs the command.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    // One thread for raft, peers and clients measured faster than several on two cores; the log has its own
    // writer thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => {
            let exit = runtime.block_on(cli.run());
            // Dropping the runtime would wait for blocking work, such as a snapshot on a disk that hangs. The log is
            // closed, and an unfinished snapshot is removed at the next start.
            runtime.shutdown_background();
            exit.into()
        }
        Err(error) => {
            eprintln!("error: cannot start the async runtime: {error}");
            Exit::Failed.into()
        }
    }
}

impl Cli {
    /// Runs the command.
    pub async fn run(self) -> Exit {
        match self.command {
            Command::Dev(args) => {
                // All nodes start and stop together, so replication's messages about lost peers are noise.
                init_trace("warn,weir_raft=error");
                report(dev::run(args).await)
            }
            Command::Demo(args) => {
                // The demo kills a leader on purpose: its peers' warnings are noise.
                init_trace("error");
                report(demo::run(args).await)
            }
            Command::Server(args) if args.print_default_config => {
                report(manual::print(DEFAULT_CONFIG.as_bytes()))
            }
            Command::Server(args) => serve(args).await,
            Command::Ctl(args) => ctl::run(args).await,
            Command::Completions { shell } => report(manual::completions(shell)),
            Command::Man { dir } => report(manual::pages(dir.as_deref())),
        }
    }
}

/// Initializes logging for commands without a configuration, with the filter from RUST_LOG or this default.
fn init_trace(default: &str) {
    let mut filter = std::env::var("RUST_LOG").unwrap_or_else(|_| default.to_owned());
    // No error, since the variable may be meant for another program.
    if let Err(error) = trace::filter::parse(&filter) {
        eprintln!("warning: RUST_LOG is ignored; it {error}");
        default.clone_into(&mut filter);
    }
    let log = LogConfig {
        format: LogFormat::Text,
        filter,
    };
    trace::init(&log, None);
}

fn report(result: anyhow::Result<Exit>) -> Exit {
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        Exit::Failed
    })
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
}

impl ServeError {
    /// `Exit::Failed` only if the cause may go away by itself, so that a restart can help.
    fn exit(&self) -> Exit {
        match self {
            ServeError::Config(_)
            | ServeError::Files(_)
            | ServeError::Bind(BindError::Exposed { .. })
            | ServeError::Start(StartError::Config(_) | StartError::Address(_)) => Exit::Usage,
            ServeError::Start(StartError::Identity(error)) => identity_exit(error),
            ServeError::Start(StartError::Log(error)) => log_exit(error),
            ServeError::Bind(BindError::Resolve { .. } | BindError::Bind { .. })
            | ServeError::Start(
                StartError::Snapshot(_) | StartError::State(_) | StartError::Group { .. },
            ) => Exit::Failed,
        }
    }
}

/// A directory that belongs to another node, cluster or version is a configuration error; so is a damaged one,
/// since a restart does not repair it.
fn identity_exit(error: &IdentityError) -> Exit {
    match error {
        IdentityError::Missing { .. }
        | IdentityError::LogMissing { .. }
        | IdentityError::Format { .. }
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

async fn serve(args: ServerArgs) -> Exit {
    match try_serve(args).await {
        Ok(Ended::Stopped) => Exit::Success,
        Ok(Ended::Failed(_)) => Exit::NodeFailed,
        Err(error) => {
            eprintln!("error: {error}");
            error.exit()
        }
    }
}

async fn try_serve(args: ServerArgs) -> Result<Ended, ServeError> {
    let mut overlays = Vec::new();
    if let Some(file) = &args.config {
        overlays.push(file_overlay(file)?);
    }
    overlays.push(env_overlay(std::env::vars_os())?);
    overlays.extend(flags(&args));
    let (config, provenance) = Config::with_provenance(overlays)?;
    let spans = SpanMetrics::default();
    let exporter = start_tracing(&config, &spans).await;
    let connections_max = connections_max(raise_limit())?;
    // Installed first: a signal during startup then stops the node cleanly right after it.
    let stop = signals::stop();
    let listen = &config.listen;
    let data_dir = std::path::absolute(&config.data_dir);
    tracing::info!(
        node = config.node.0,
        cluster = config.cluster,
        client = listen.client,
        peer = listen.peer,
        admin = listen.admin,
        data_dir = %data_dir.as_ref().unwrap_or(&config.data_dir).display(),
        version = env!("CARGO_PKG_VERSION"),
        connections_max,
        otlp_endpoint = config.trace.otlp_endpoint,
        "starting node"
    );
    provenance.log();
    let client = bind("listen.client", &listen.client, args.insecure).await?;
    let peer = bind("listen.peer", &listen.peer, args.insecure).await?;
    let admin = bind("listen.admin", &listen.admin, args.insecure).await?;
    let server = Server::start(Parts {
        config,
        client: tcp(client),
        connections_max,
        peer: tcp(peer),
        admin: Some(admin),
        connector: Arc::new(|endpoint| endpoint.connect_lazy()),
        clock: Arc::new(MonotonicClock::new()),
        wall: wall(),
        spans,
    })
    .await?;
    let ended = server.run(stop).await;
    if let Some(exporter) = exporter {
        exporter.close().await;
    }
    Ok(ended)
}

/// One overlay for each flag, empty unless the flag was given.
fn flags(args: &ServerArgs) -> [Overlay; 4] {
    let [mut id, mut dir, mut format, mut otlp]: [Overlay; 4] = Default::default();
    id.node.id = args.node_id;
    dir.node.data_dir.clone_from(&args.data_dir);
    format.log.format = args.log_format;
    otlp.trace.otlp_endpoint.clone_from(&args.otlp_endpoint);
    [
        id.set_by("--node-id"),
        dir.set_by("--data-dir"),
        format.set_by("--log-format"),
        otlp.set_by("--otlp-endpoint"),
    ]
}

/// Starts the log, and the export of spans if it is configured and possible: a node is of use without it.
async fn start_tracing(config: &Config, spans: &SpanMetrics) -> Option<Exporter> {
    let started = match &config.trace.otlp_endpoint {
        Some(endpoint) => Some(Exporter::start(endpoint, config, spans.clone()).await),
        None => None,
    };
    trace::init(
        &config.log,
        started.as_ref().and_then(|it| it.as_ref().ok()),
    );
    started?
        .inspect_err(|error| tracing::warn!(%error, "the node runs without exporting spans"))
        .ok()
}
