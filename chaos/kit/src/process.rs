//! A child process: start, signal, wait, and what it wrote and used.

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::{Child, ChildStdout, Command};

/// Lines of a log that the report of a failure shows.
pub(crate) const LINES_SHOWN: usize = 40;

/// A child with a log file. Dropping it kills it, and waits until its files and ports are free.
#[derive(Debug)]
pub struct Process {
    child: Child,
    pid: Pid,
    log: PathBuf,
    /// Bytes that earlier processes have left in the log.
    log_start: usize,
}

impl Process {
    /// Starts a command without input, and appends all its output to `log`.
    pub fn start(command: &mut Command, log: &Path) -> anyhow::Result<Process> {
        let output = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?);
        Process::spawn(command.stderr(output), log)
    }

    /// Starts a command whose input and output the caller has directed. [`Process::output`] reads `log`.
    pub fn spawn(command: &mut Command, log: &Path) -> anyhow::Result<Process> {
        let log_start = log.metadata().map_or(0, |it| it.len()).try_into()?;
        let child = command.spawn();
        let child = child.with_context(|| format!("starting {:?}", command.as_std()))?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Process {
            pid: pid.context("the process has no id")?,
            child,
            log: log.to_owned(),
            log_start,
        })
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.pid.as_raw_nonzero().get().cast_unsigned()
    }

    /// What this process has written to its log so far.
    pub fn output(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.log_start..).unwrap_or_default()).into_owned()
    }

    /// Its standard output, once, if that is a pipe.
    pub fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Sends a signal. Fails if the process was seen to end, since another may have its id by now.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        self.child.id().context("the process has ended")?;
        Ok(kill_process(self.pid, signal)?)
    }

    /// SIGSTOP: the process stands still, but its sockets stay open. Returns when all its threads have stopped.
    pub fn pause(&self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)?;
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        rustix::io::retry_on_intr(|| waitid(WaitId::Pid(self.pid), options))?;
        Ok(())
    }

    /// SIGCONT: the process continues.
    pub fn resume(&self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGKILL and waits until the process is gone.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill().await.context("killing a process")
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn terminate(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::TERM)?;
        self.exit(within).await
    }

    /// Waits for the process to exit.
    pub async fn exit(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        match tokio::time::timeout(within, self.child.wait()).await {
            Ok(status) => Ok(status?),
            Err(_) => bail!("still running after {within:?}; {}", self.last_words()),
        }
    }

    /// Fails, with its last words, if the process has ended.
    pub fn check_runs(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("a process ended with {status}; {}", self.last_words()),
            None => Ok(()),
        }
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> anyhow::Result<u64> {
        let text = std::fs::read_to_string(format!("/proc/{}/status", self.pid()))?;
        let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kibibytes = line.and_then(|line| line.split_ascii_whitespace().next());
        Ok(kibibytes.context("no resident size")?.parse::<u64>()? * 1024)
    }

    /// Number of open file descriptors.
    pub fn open_files(&self) -> anyhow::Result<usize> {
        Ok(std::fs::read_dir(format!("/proc/{}/fd", self.pid()))?.count())
    }

    fn last_words(&self) -> String {
        let (log, end) = (self.log.display(), tail(&self.log, LINES_SHOWN));
        format!("{log} ends with:\n{end}")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.signal(Signal::KILL).is_ok() {
            // NOWAIT leaves the exit status for tokio to collect. Nothing can be done about an error.
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let _ = waitid(WaitId::Pid(self.pid), options);
        }
    }
}

/// CPU time that a process has used so far, to a hundredth of a second. Threads that have ended are included.
pub fn cpu_time(pid: u32) -> anyhow::Result<Duration> {
    /// The unit of `/proc`, whatever the kernel's scheduling tick.
    const TICK: Duration = Duration::from_millis(10);
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name may contain anything; user and system time are the 12th and 13th field after it.
    let (_, fields) = text.rsplit_once(')').context("a process without a name")?;
    let ticks = fields.split_whitespace().skip(11).take(2);
    Ok(TICK * ticks.map(str::parse::<u32>).sum::<Result<u32, _>>()?)
}

/// The last lines of a log; nothing if it cannot be read.
pub fn tail(log: &Path, lines: usize) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let before = text.lines().count().saturating_sub(lines);
    text.split_inclusive('\n').skip(before).collect()
}
