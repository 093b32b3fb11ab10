//! `weir`: a node, a gateway, a local test cluster, and the operator's command line.
//!
//! Only the profile `dist` optimizes this crate. Whatever runs for each call belongs in a library, such as [`weir_runtime`], behind
//! a function that is neither generic nor async: those would be compiled here.
#![expect(
    clippy::disallowed_methods,
    reason = "commands are not part of a node, and have no host"
)]

#[macro_use]
#[path = "../../stderr.rs"]
mod stderr;

mod certs;
mod command_line;
mod ctl;
mod dev;
mod gateway;
mod manual;
mod output;
#[cfg(test)]
mod reference;
mod shell;
mod strangers;

use clap::{CommandFactory as _, Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;
use weir_node::build_info::FULL_VERSION;
use weir_node::cli::restore::{RecoverArgs, RestoreArgs, recover, restore};
use weir_node::cli::{ServerArgs, block_on, serve};
use weir_node::config::DEFAULT_CONFIG;
use weir_node::exit::{EXIT_CODES, Exit};
use weir_node::trace;
use weir_runtime::demo;

/// Distributed admission for fleets of workers that call rate-limited APIs.
#[derive(Debug, Parser)]
#[command(name = "weir", version = FULL_VERSION, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a whole cluster, a mock LLM provider and a gateway in this process, on loopback, to try Weir out.
    Dev(dev::DevArgs),
    /// Compare a fleet that only retries with a fleet that uses Weir, against a rate-limited mock API. The cluster's leader is
    /// killed half way. The demo also shows a provider that halves its limit, and an upstream that dies.
    Demo(demo::DemoArgs),
    /// Run one node.
    Server {
        #[command(flatten)]
        args: ServerArgs,
        /// Print a documented configuration with every default, and exit.
        #[arg(long)]
        print_default_config: bool,
    },
    /// Run a gateway, through which programs call a provider with only a base URL and a key. With --data, it also runs a node.
    Gateway(gateway::GatewayArgs),
    /// Write the data directory of a new cluster from a backup. All nodes of the old cluster must be stopped for good.
    Restore(RestoreArgs),
    /// Write the data directory of a new cluster from the surviving nodes of a cluster that has lost its majority for good.
    Recover(RecoverArgs),
    /// Inspect and operate a cluster.
    Ctl(ctl::CtlArgs),
    /// Create a certificate authority, and issue certificates for nodes and clients.
    Certs(certs::CertsArgs),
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

fn main() -> ExitCode {
    let exit = match command_line::parse::<Cli>().command {
        Command::Dev(args) => block_on(async { report(dev::run(args).await) }),
        Command::Demo(args) => block_on(async {
            // The demo kills a leader on purpose: its peers' warnings are noise.
            trace::init_from_env("error");
            report(run_demo(args).await)
        }),
        Command::Server {
            print_default_config: true,
            ..
        } => report(manual::print(DEFAULT_CONFIG.as_bytes())),
        Command::Server { args, .. } => serve(args),
        Command::Gateway(args) => block_on(gateway::run(args)),
        Command::Restore(args) => restore(args),
        Command::Recover(args) => recover(&args),
        Command::Ctl(args) => block_on(ctl::run(args)),
        Command::Certs(args) => report(certs::run(&args)),
        Command::Completions { shell } => report(manual::completions(Cli::command(), shell)),
        Command::Man { dir } => report(manual::pages(Cli::command(), dir.as_deref())),
    };
    exit.into()
}

async fn run_demo(args: demo::DemoArgs) -> anyhow::Result<Exit> {
    output::print(demo::run(args).await?)?;
    Ok(Exit::Success)
}

fn report(result: anyhow::Result<Exit>) -> Exit {
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        Exit::Failed
    })
}
