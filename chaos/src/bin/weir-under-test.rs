//! The shipped `weir server` as a binary of this crate, so that cargo builds it together with the tests that run it, and
//! tells them its path. A test can make it heed a [trap](weir_chaos::trap), or put it in a [region](weir_chaos::regions).

use clap::Parser;
use weir_node::cli::restore::{RecoverArgs, RestoreArgs, recover, restore};
use weir_node::cli::{ServerArgs, serve_on};

#[derive(Parser)]
enum Command {
    /// Run one node.
    Server(ServerArgs),
    /// Restore a backup.
    Restore(RestoreArgs),
    /// Recover from survivors.
    Recover(RecoverArgs),
}

fn main() -> anyhow::Result<std::process::ExitCode> {
    let (mut host, retention) = weir_chaos::trap::host_from_env()?;
    if let Some(connector) = weir_chaos::regions::connector_from_env() {
        host.connector = connector;
    }
    let exit = match Command::parse() {
        Command::Server(args) => serve_on(args, host, retention),
        Command::Restore(args) => restore(args),
        Command::Recover(args) => recover(&args),
    };
    Ok(exit.into())
}
