//! `weir gateway`: the gateway as a process.
//!
//! The crate `weir_gateway` serves the calls. This folder has what surrounds it. `serve` starts the log, obeys signals and talks
//! to systemd, with the same parts as a node's process. `check` compares a file with its cluster. `machine` is the form for one
//! machine, which also runs a node, and writes both configuration files.

mod check;
mod limits;
mod machine;
mod serve;

pub(crate) use self::machine::Contact;

use self::machine::MachineArgs;
use self::serve::{Signals, Source};
use crate::ctl::CtlError;
use crate::manual;
use std::fmt::Display;
use std::path::PathBuf;
use weir_gateway::StartError;
use weir_node::exit::Exit;
use weir_node::listen::BindError;

/// Names the configuration file if no flag does.
const CONFIG_VARIABLE: &str = "WEIR_GATEWAY_CONFIG";

const AFTER_HELP: &str = "\
On one machine:  weir gateway --upstream https://api.openai.com/v1 --key-env OPENAI_API_KEY --data DIR --budget '$20/month'
With a cluster:  weir gateway --config FILE

SIGHUP reads the file again. SIGTERM and Ctrl-C let running calls end, and a second one stops at once.

Exit codes: 0 success, 1 failed or --check found a disagreement, 2 wrong usage or file, 3 cluster unavailable, \
4 permission denied, 70 the node failed.";

/// Arguments of `weir gateway`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct GatewayArgs {
    /// Configuration file, which SIGHUP reads again. Default: the file that the variable WEIR_GATEWAY_CONFIG names.
    #[arg(long, value_name = "FILE", conflicts_with = "MachineArgs")]
    config: Option<PathBuf>,
    /// Read the file, ask the cluster, print what disagrees, and exit.
    #[arg(long, conflicts_with = "MachineArgs")]
    check: bool,
    /// Listen beyond loopback without TLS. With --data, also reach the upstream and run the node without it. The network must be
    /// trusted.
    #[arg(long)]
    insecure: bool,
    /// Print a documented configuration with every key, and exit.
    #[arg(long, exclusive = true)]
    print_default_config: bool,
    #[command(flatten)]
    machine: MachineArgs,
}

/// Why the command ends without success.
#[derive(Clone, Debug)]
struct Failure {
    exit: Exit,
    /// What is wrong, and the remedy. It never has a key.
    message: String,
}

impl Failure {
    fn new(exit: Exit, message: impl Display) -> Failure {
        let message = message.to_string();
        Failure { exit, message }
    }

    /// A wrong flag or file, which no restart mends.
    fn usage(message: impl Display) -> Failure {
        Failure::new(Exit::Usage, message)
    }

    /// A cause that may go away by itself.
    fn failed(message: impl Display) -> Failure {
        Failure::new(Exit::Failed, message)
    }

    /// The same failure, after a few words on what was being done.
    fn during(self, step: impl Display) -> Failure {
        Failure::new(self.exit, format!("{step}: {}", self.message))
    }
}

impl From<CtlError> for Failure {
    fn from(error: CtlError) -> Failure {
        Failure::new(error.exit(), error)
    }
}

impl From<weir_client::Error> for Failure {
    fn from(error: weir_client::Error) -> Failure {
        let message = error.to_string();
        Failure::new(CtlError::Client(error).exit(), message)
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Failure {
        match &error {
            StartError::Config(_)
            | StartError::Cluster(_)
            | StartError::Tls(_)
            | StartError::TooFewFiles { .. }
            | StartError::Bind(BindError::Exposed { .. }) => Failure::usage(&error),
            StartError::Bind(BindError::Bind { .. } | BindError::Resolve { .. }) => {
                Failure::failed(format!(
                    "{error}; stop the program that has this address, or choose another in the file"
                ))
            }
            StartError::System(_) => Failure::failed(&error),
        }
    }
}

/// Runs the command. Errors are printed to stderr.
pub(crate) async fn run(args: GatewayArgs) -> Exit {
    match try_run(args).await {
        Ok(()) => Exit::Success,
        Err(Failure { exit, message }) => {
            eprintln!("error: {message}");
            exit
        }
    }
}

async fn try_run(args: GatewayArgs) -> Result<(), Failure> {
    if args.print_default_config {
        let printed = manual::print(weir_gateway::config::EXAMPLE.as_bytes());
        return printed
            .map(drop)
            .map_err(|error| Failure::failed(format!("{error:#}")));
    }
    if args.machine.is_chosen() {
        return machine::run(args.machine, args.insecure, Signals::install()).await;
    }
    let from_variable = std::env::var_os(CONFIG_VARIABLE);
    let from_variable = from_variable.filter(|it| !it.to_string_lossy().trim().is_empty());
    let Some(file) = args.config.or(from_variable.map(PathBuf::from)) else {
        return Err(Failure::usage(
            "name a file with --config; or, to run a node too, give --upstream, --key-env and --data. `weir gateway --help` \
             has an example",
        ));
    };
    let insecure = args.insecure;
    let source = Source { file, insecure };
    if args.check {
        check::run(&source).await
    } else {
        serve::run(&source, Signals::install()).await
    }
}

/// Reads and writes files on another thread, so that a pipe or a disk that hangs does not keep a signal from being obeyed.
async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(Failure::failed)?
}
