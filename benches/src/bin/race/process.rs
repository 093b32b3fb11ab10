//! Child processes: their addresses, their CPU time, and waiting for them.

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest wait for servers to start, elect or move replicas; generous, for Valgrind and busy machines.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Lines of a server's output that an error shows.
const LINES_SHOWN: usize = 10;

/// A program with its first arguments.
#[derive(Clone)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    pub(crate) arguments: Vec<OsString>,
}

impl From<PathBuf> for Program {
    fn from(path: PathBuf) -> Program {
        Program {
            path,
            arguments: Vec::new(),
        }
    }
}

impl Program {
    /// One of this program's own commands.
    pub(crate) fn own(command: &str) -> anyhow::Result<Program> {
        Ok(Program::from(std::env::current_exe()?).arg(command))
    }

    pub(crate) fn arg(mut self, argument: impl Into<OsString>) -> Program {
        self.arguments.push(argument.into());
        self
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments);
        command
    }
}

/// A running server. Dropping it kills it.
pub(crate) struct Server {
    child: Child,
    program: String,
    log: PathBuf,
}

impl Server {
    pub(crate) fn start(command: &mut Command, log: &Path) -> anyhow::Result<Server> {
        let output = File::create(log)?;
        let child = command.stdout(output.try_clone()?).stderr(output).spawn();
        let program = command.get_program().display().to_string();
        Ok(Server {
            child: child.with_context(|| format!("starting {program}"))?,
            program,
            log: log.to_owned(),
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal that ends it, and waits for that.
    pub(crate) fn end(&mut self, signal: Signal) -> std::io::Result<()> {
        if self.child.try_wait()?.is_none() {
            kill_process(Pid::from_child(&self.child), signal)?;
        }
        self.child.wait().map(drop)
    }

    /// Fails with its last words if it has ended.
    fn check_runs(&mut self) -> anyhow::Result<()> {
        let Some(status) = self.child.try_wait()? else {
            return Ok(());
        };
        let output = std::fs::read_to_string(&self.log)?;
        let before = output.lines().count().saturating_sub(LINES_SHOWN);
        let last = Vec::from_iter(output.lines().skip(before));
        anyhow::bail!("{} ended with {status}\n{}", self.program, last.join("\n"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Nothing more can be done about one that does not end.
        let _ = self.end(Signal::KILL);
    }
}

/// Repeats an attempt until it succeeds, one of the servers ends, or [`PATIENCE`] is over.
pub(crate) async fn eventually<T>(
    servers: &mut [Server],
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let until = Instant::now() + PATIENCE;
    loop {
        servers.iter_mut().try_for_each(Server::check_runs)?;
        match attempt().await {
            Err(_) if Instant::now() < until => sleep(POLL_EVERY).await,
            result => return result,
        }
    }
}

/// A free port on a loopback address of its own, where nothing else takes it before its server starts.
pub(crate) fn free_address() -> std::io::Result<SocketAddr> {
    static NEXT: AtomicU8 = AtomicU8::new(0);
    let [.., high, low] = std::process::id().to_be_bytes();
    let host = NEXT.fetch_add(1, Ordering::Relaxed) % 254 + 1;
    TcpListener::bind((Ipv4Addr::new(127, high | 0x80, low, host), 0))?.local_addr()
}

/// CPU time of all threads of a process so far, in microseconds, to a hundredth of a second.
pub(crate) fn cpu_us(pid: u32) -> anyhow::Result<f64> {
    const TICK_US: f64 = 10_000.0;
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name may contain anything; user and system time are the 12th and 13th field after it.
    let (_, fields) = text.rsplit_once(')').context("a process without a name")?;
    let ticks = fields.split_whitespace().skip(11).take(2);
    Ok(TICK_US * ticks.map(str::parse::<f64>).sum::<Result<f64, _>>()?)
}
