//! A CPU quota for real nodes, by SIGSTOP and SIGCONT. Unlike a control group, it needs no privileges.

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use weir_kit::Cluster;

/// The time between two looks at the nodes' CPU clocks.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The longest stop that a node can run up, in seconds. It is far below an election timeout, even if a look comes late.
const STOP_MAX_S: f64 = 0.06;
/// The time for which a node can save its share, in seconds. On a busy machine it must be able to make up for a look that came
/// late, or for a wait for a core.
const SAVED_MAX_S: f64 = 0.2;

/// Holds the main thread of each node to a share of a core, until it is dropped.
pub struct Throttle<'a> {
    /// No node can be ended meanwhile, so no other process can get its id.
    _cluster: &'a Cluster,
    stop: SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

impl<'a> Throttle<'a> {
    /// Throttles the running nodes to `share`, from 0 to 1. They should have one thread for shards and clients.
    ///
    /// # Errors
    /// The kernel does not show the processor time of a node.
    pub fn start(cluster: &'a Cluster, share: f64) -> anyhow::Result<Throttle<'a>> {
        let quotas = cluster.pids().into_iter().map(Quota::of);
        let quotas = quotas.collect::<anyhow::Result<Vec<Quota>>>()?;
        let (stop, stopped) = sync_channel(1);
        Ok(Throttle {
            _cluster: cluster,
            stop,
            thread: Some(thread::spawn(move || enforce(quotas, share, &stopped))),
        })
    }
}

impl Drop for Throttle<'_> {
    fn drop(&mut self) {
        // Both fail only if the thread has ended, and then the nodes run.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn enforce(mut quotas: Vec<Quota>, share: f64, stopped: &Receiver<()>) {
    let mut looked_at = Instant::now();
    while stopped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
        let passed = looked_at.elapsed();
        looked_at += passed;
        for quota in &mut quotas {
            quota.settle(passed, share);
        }
    }
}

/// One node's account of processor time. Dropping it lets the node run.
struct Quota {
    pid: Pid,
    schedstat: File,
    used: Duration,
    /// In seconds. The node is stopped while this is negative.
    balance: f64,
}

impl Quota {
    fn of(pid: u32) -> anyhow::Result<Quota> {
        let path = format!("/proc/{pid}/schedstat");
        let schedstat = File::open(&path).with_context(|| path.clone())?;
        Ok(Quota {
            pid: Pid::from_raw(pid.cast_signed()).context("a node has no process id")?,
            used: time_used(&schedstat).context(path)?,
            schedstat,
            balance: 0.0,
        })
    }

    fn settle(&mut self, passed: Duration, share: f64) {
        let used = time_used(&self.schedstat).unwrap_or(self.used);
        let spent = used.saturating_sub(std::mem::replace(&mut self.used, used));
        let was_stopped = self.balance < 0.0;
        self.balance += passed.as_secs_f64() * share - spent.as_secs_f64();
        self.balance = self.balance.clamp(-STOP_MAX_S * share, SAVED_MAX_S * share);
        match (was_stopped, self.balance < 0.0) {
            (false, true) => self.signal(Signal::STOP),
            (true, false) => self.signal(Signal::CONT),
            (false, false) | (true, true) => {}
        }
    }

    fn signal(&self, signal: Signal) {
        // It fails only for a node that has died, which its callers notice.
        let _ = kill_process(self.pid, signal);
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        self.signal(Signal::CONT);
    }
}

/// The first field of `schedstat` is in nanoseconds. The hundredths of a second in `stat` would make each stop a long one.
fn time_used(schedstat: &File) -> Option<Duration> {
    let mut text = [0; 64];
    let length = schedstat.read_at(&mut text, 0).ok()?;
    let (nanos, _) = str::from_utf8(text.get(..length)?).ok()?.split_once(' ')?;
    nanos.parse().ok().map(Duration::from_nanos)
}
