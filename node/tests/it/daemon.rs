//! What operators expect of any service and any command: signals, probes, pipes, lists, and a version that tells builds
//! apart.

mod build;
mod lists;
mod pipes;
mod probes;
mod signals;

use crate::command::{file, weir};
use crate::process::{logs, reports};
use crate::support::PATIENCE;
use std::fs::File;
use std::path::Path;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;
use weir_kit::{Addresses, Network, Port, Process, Signal, until};

fn make_fifo(path: &Path) {
    let made = std::process::Command::new("mkfifo").arg(path).status();
    assert!(made.unwrap().success());
}

/// The master side of a new pseudo-terminal.
fn terminal() -> File {
    let mut options = File::options();
    options.read(true).write(true).open("/dev/ptmx").unwrap()
}

/// A directory and an address, with at most one process. Dropping it kills that.
struct Machine {
    process: Option<Process>,
    host: Addresses,
    dir: TempDir,
}

impl Machine {
    fn new() -> Machine {
        Machine {
            process: None,
            host: Network::unused().host(1),
            dir: tempfile::tempdir().unwrap(),
        }
    }

    /// Writes `weir.toml` for a node with one shard, with these lines more.
    fn configure(&self, more: &str) {
        let [client, peer, admin] =
            [Port::Client, Port::Peer, Port::Admin].map(|it| self.host.of(it));
        let config = format!(
            "cluster.shards = 1\nnode.client = '{client}'\nnode.peer = '{peer}'\nnode.admin = '{admin}'\n{more}"
        );
        file(self.dir.path(), "weir.toml", &config);
    }

    /// A command that runs in the directory, and logs to a file there.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = weir(arguments);
        let log = File::create(self.dir.path().join("log")).unwrap();
        command.current_dir(&self.dir).stderr(log);
        command
    }

    fn server(&self) -> Command {
        self.command(&["server", "--config", "weir.toml"])
    }

    fn spawn(&mut self, command: &mut Command) {
        self.process = Some(Process::spawn(command, &self.dir.path().join("log")).unwrap());
    }

    fn process(&self) -> &Process {
        self.process.as_ref().unwrap()
    }

    fn log(&self) -> String {
        self.process().output()
    }

    async fn logs(&self, text: &str, times: usize) {
        logs(self.process(), text, times).await;
    }

    async fn reports(&self, status: u16, text: &str) {
        reports(self.process(), self.host, status, text).await;
    }

    fn signal(&self, signal: Signal) {
        self.process().signal(signal).unwrap();
    }

    /// Sends a signal, and returns the exit code.
    async fn code_after(&mut self, signal: Signal) -> Option<i32> {
        self.signal(signal);
        let process = self.process.as_mut().unwrap();
        process.exit(PATIENCE).await.unwrap().code()
    }

    /// Sends a signal, and checks that the process exits with 0.
    async fn ends_at(&mut self, signal: Signal) {
        assert_eq!(self.code_after(signal).await, Some(0), "{}", self.log());
    }
}
