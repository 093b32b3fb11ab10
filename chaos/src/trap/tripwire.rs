//! A node's end of the trap: tells from its writes what the node is doing, and kills it.

use super::{CrashPoint, Moment, Role, Step, Trap};
use rustix::process::{Signal, getpid, kill_process};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use weir_raft::host::{AppliedEntry, Observer};
use weir_raft::seam::{LogWrite, read_log_write};

pub(super) struct Tripwire {
    trap: Trap,
    node: u64,
    /// The newest write to the log since the process started.
    last_write: Mutex<Option<LogWrite>>,
    /// Index of the last entry that was applied.
    applied: AtomicU64,
}

impl Tripwire {
    pub(super) fn new(trap: Trap, node: u64) -> Tripwire {
        Tripwire {
            trap,
            node,
            last_write: Mutex::default(),
            applied: AtomicU64::default(),
        }
    }

    pub(super) fn disk_is_full(&self) -> bool {
        self.trap.full_file(self.node).exists()
    }

    /// Does not return if the trap is set at this moment of one of the steps.
    pub(super) fn pass(&self, steps: &[Step], moment: Moment) {
        if self.springs(steps, moment) {
            die();
        }
    }

    /// True if the trap was set at this moment of one of the steps; the caller must [`die`] then.
    pub(super) fn springs(&self, steps: &[Step], moment: Moment) -> bool {
        let voted_for = self.last_write().and_then(|write| write.voted_for);
        let role = if voted_for == Some(self.node) {
            Role::Leader
        } else {
            Role::Follower
        };
        let mut points = steps.iter().map(|step| CrashPoint(role, *step, moment));
        points.any(|point| self.trap.springs(point, self.node))
    }

    /// The steps that a write belongs to. One write to the log may hold entries, a vote and a purge.
    pub(super) fn steps_of_write(&self, path: &Path, bytes: &[u8], offset: u64) -> Vec<Step> {
        if !is_log(path) {
            return Vec::from_iter(self.snapshot_step(path));
        }
        if offset == 0 {
            return vec![Step::Rotate];
        }
        let Some(now) = read_log_write(bytes) else {
            return Vec::new();
        };
        let Some(before) = self.last_write().replace(now) else {
            return Vec::new();
        };
        let steps = [
            (now.end > before.end.max(now.start)).then_some(Step::Append),
            (now.term > before.term && !now.elected).then_some(Step::Vote),
            (now.start > before.start).then_some(Step::Purge),
        ];
        steps.into_iter().flatten().collect()
    }

    /// The step that writes this file, if it is a snapshot. Its name has the index of the entry after it, and only
    /// the leader's can be ahead of what was applied here.
    pub(super) fn snapshot_step(&self, path: &Path) -> Option<Step> {
        let next: u64 = path
            .file_stem()?
            .to_str()?
            .split('-')
            .nth(1)?
            .parse()
            .ok()?;
        let ahead = next > self.applied.load(Ordering::Relaxed) + 1;
        Some(if ahead { Step::Install } else { Step::Snapshot })
    }

    fn last_write(&self) -> MutexGuard<'_, Option<LogWrite>> {
        self.last_write
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for Tripwire {
    fn applied(&self, entry: &AppliedEntry<'_>) {
        self.applied.store(entry.index, Ordering::Relaxed);
        if !entry.operations.is_empty() {
            self.pass(&[Step::Apply], Moment::Done);
        }
    }
}

/// True for the files to which the log appends.
pub(super) fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == "raftlog")
}

/// `kill -9` of this process.
pub(super) fn die() -> ! {
    // Returns only if it fails, and then the test sees another signal.
    let _ = kill_process(getpid(), Signal::KILL);
    std::process::abort()
}
