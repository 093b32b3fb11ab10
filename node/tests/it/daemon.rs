//! What operators expect of any service and any command: signals, probes, pipes, lists, and a version that tells builds
//! apart.

mod build;
mod lists;
mod pipes;
mod probes;
mod signals;

use crate::command::{file, weir};
use crate::process::host;
use crate::support::PATIENCE;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

async fn eventually(mut holds: impl AsyncFnMut() -> bool, or_else: impl Fn() -> String) {
    let deadline = Instant::now() + PATIENCE;
    while !holds().await {
        assert!(Instant::now() < deadline, "{}", or_else());
        sleep(Duration::from_millis(20)).await;
    }
}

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
    process: Option<Child>,
    host: String,
    dir: TempDir,
}

impl Machine {
    fn new() -> Machine {
        Machine {
            process: None,
            host: host(),
            dir: tempfile::tempdir().unwrap(),
        }
    }

    /// Writes `weir.toml` for a node with one shard, with these lines more.
    fn configure(&self, more: &str) {
        let host = &self.host;
        let config = format!(
            "cluster.shards = 1\nnode.client = '{host}:7400'\nnode.peer = '{host}:7401'\nnode.admin = '{host}:7402'\n{more}"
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
        self.process = Some(command.spawn().unwrap());
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    /// Waits until the log has this text so many times.
    async fn logs(&self, text: &str, times: usize) {
        let has = async || self.log().matches(text).count() >= times;
        eventually(has, || format!("no {text:?} in {}", self.log())).await;
    }

    /// Status and text from the admin port.
    async fn get(&self, path: &str) -> Option<(u16, String)> {
        let request = reqwest::get(format!("http://{}:7402{path}", self.host));
        let answer = timeout(PATIENCE, request).await.expect("no answer").ok()?;
        Some((answer.status().as_u16(), answer.text().await.ok()?))
    }

    /// Waits until `/readyz` has this status and text.
    async fn reports(&self, status: u16, text: &str) {
        let fits = |found: (u16, String)| found.0 == status && found.1.contains(text);
        let holds = async || self.get("/readyz").await.is_some_and(fits);
        eventually(holds, || format!("never {text:?}: {}", self.log())).await;
    }

    fn signal(&self, signal: Signal) {
        let id = self.process.as_ref().unwrap().id().unwrap();
        kill_process(Pid::from_raw(id.try_into().unwrap()).unwrap(), signal).unwrap();
    }

    /// Sends a signal, and checks that the process exits with 0.
    async fn ends_at(&mut self, signal: Signal) {
        self.signal(signal);
        let ended = timeout(PATIENCE, self.process.as_mut().unwrap().wait()).await;
        let status = ended.unwrap().unwrap();
        assert!(status.success(), "{status}: {}", self.log());
    }
}
