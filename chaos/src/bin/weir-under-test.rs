//! The shipped `weir server` as a binary of this crate, so that cargo builds it together with the tests that run it, and
//! tells them its path.

use clap::Parser;
use weir_node::cli::{ServerArgs, serve};

#[derive(Parser)]
enum Command {
    /// Run one node.
    Server(ServerArgs),
}

fn main() -> std::process::ExitCode {
    let Command::Server(args) = Command::parse();
    serve(args).into()
}
