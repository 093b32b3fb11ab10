//! Runs each simulation in a process of its own: a panic ends only that one, and none inherits state from another.

use crate::case::Case;
use anyhow::{Context, ensure};
use rustix::process::Signal;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use tempfile::TempDir;
use weir_chaos::world::{Report, Violation};

/// Lines of a crashed simulation's standard error that are reported: the first panic and its place.
const CRASH_LINES: usize = 4;

/// Begins the names of temporary directories. They hold only empty files, and stay if the runner is killed.
const SCRATCH: &str = "weir-chaos-";

/// Threads that each wait for one simulation at a time.
pub(crate) struct Pool {
    jobs: usize,
}

impl Pool {
    pub(crate) fn new(jobs: Option<u16>) -> Pool {
        let processors = || thread::available_parallelism().map_or(1, usize::from);
        Pool {
            jobs: jobs.map_or_else(processors, usize::from),
        }
    }

    /// Works on all items, and passes each result to `done` on this thread as it comes. Stops at the first error.
    pub(crate) fn each<T: Send, R: Send>(
        &self,
        items: impl Iterator<Item = T> + Send,
        work: impl Fn(&T) -> anyhow::Result<R> + Sync,
        mut done: impl FnMut(T, R),
    ) -> anyhow::Result<()> {
        let items = Mutex::new(items);
        let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
        let (results, received) = mpsc::sync_channel(self.jobs);
        thread::scope(|scope| {
            for results in vec![results; self.jobs] {
                let work = &work;
                scope.spawn(move || {
                    std::iter::from_fn(next).all(|item| results.send((work(&item), item)).is_ok())
                });
            }
            for (result, item) in received {
                done(item, result?);
            }
            Ok(())
        })
    }
}

/// Simulates a case in silence.
pub(crate) fn simulate(case: &Case) -> anyhow::Result<Report> {
    simulate_with(case, &[], Stdio::piped())
}

/// Simulates a case with more arguments of `replay`. What it has to tell goes to `told`.
pub(crate) fn simulate_with(
    case: &Case,
    arguments: &[String],
    told: Stdio,
) -> anyhow::Result<Report> {
    // Simulated disks mirror the names of their files, and raft-engine syncs that directory.
    let scratch =
        TempDir::with_prefix_in(SCRATCH, "/dev/shm").or_else(|_| TempDir::with_prefix(SCRATCH))?;
    // The link leads to this program even after a build has replaced its file.
    let program = if cfg!(target_os = "linux") {
        "/proc/self/exe".into()
    } else {
        std::env::current_exe()?
    };
    let output = Command::new(program)
        .arg("simulate")
        .args(case.to_string().split(' '))
        .args(arguments)
        .env("TMPDIR", scratch.path())
        .stderr(told)
        .output()
        .context("cannot start a simulation")?;
    if output.status.success() {
        return Ok(serde_json::from_slice(&output.stdout)?);
    }
    let from_outside =
        [Signal::HUP, Signal::INT, Signal::KILL, Signal::TERM].map(|it| Some(it.as_raw()));
    ensure!(
        !from_outside.contains(&output.status.signal()),
        "seed {case} was ended from outside ({}), so it has no verdict",
        output.status
    );
    let said = String::from_utf8_lossy(&output.stderr);
    let said: Vec<&str> = said.trim().lines().take(CRASH_LINES).collect();
    let crash = Violation::crash(format!("{} {}", output.status, said.join(" ")));
    Ok(Report {
        violations: vec![crash],
        ..Report::default()
    })
}
