//! The shipped `weir server` as a binary of this crate, so that cargo builds it together with the tests that run it, and
//! tells them its path. A test can make it heed a [trap](weir_chaos::trap).

use clap::Parser;
use weir_node::cli::{ServerArgs, serve_on};

#[derive(Parser)]
enum Command {
    /// Run one node.
    Server(ServerArgs),
}

fn main() -> anyhow::Result<std::process::ExitCode> {
    let Command::Server(args) = Command::parse();
    let (host, retention) = weir_chaos::trap::host_from_env()?;
    Ok(serve_on(args, host, retention).into())
}
