//! The places at which a node can be killed.

use std::fmt;

/// Who dies, during what, and how far into it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoint(pub Role, pub Step, pub Moment);

/// A node's part in its shard, by the last vote that it wrote or is writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The vote is for itself. In [`Step::Vote`] it is still a candidate.
    Leader,
    /// The vote is for another node.
    Follower,
}

/// A piece of a node's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Adds entries to the log.
    Append,
    /// Applies an entry with operations; no caller has its answer yet.
    Apply,
    /// Stores its vote in an election.
    Vote,
    /// Saves a snapshot of its own state.
    Snapshot,
    /// Saves a snapshot that the leader sent.
    Install,
    /// Records in the log that its oldest entries are gone.
    Purge,
    /// Begins a new log file.
    Rotate,
    /// Removes a log file of purged entries, or renames it for reuse.
    Retire,
}

/// How far a step has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Nothing is written.
    Before,
    /// Half of a write is in the file.
    Torn,
    /// All is written, and the sync is next.
    Written,
    /// The sync has returned. The mark is not raised yet, a snapshot not renamed.
    Synced,
    /// The entry is applied, or the file renamed or removed; its directory is not synced yet.
    Done,
}

impl Step {
    /// Every step.
    pub const ALL: [Step; 8] = [
        Step::Append,
        Step::Apply,
        Step::Vote,
        Step::Snapshot,
        Step::Install,
        Step::Purge,
        Step::Rotate,
        Step::Retire,
    ];

    /// Every point of this step that a node can reach.
    pub fn points(self) -> Vec<CrashPoint> {
        use Moment::{Before, Done, Synced, Torn, Written};
        let moments: &[Moment] = match self {
            Step::Append | Step::Vote | Step::Purge | Step::Rotate => {
                &[Before, Torn, Written, Synced]
            }
            Step::Snapshot | Step::Install => &[Before, Torn, Written, Synced, Done],
            Step::Retire => &[Before, Done],
            Step::Apply => &[Done],
        };
        [Role::Follower, Role::Leader]
            .into_iter()
            .filter(|role| (*role, self) != (Role::Leader, Step::Install))
            .flat_map(|role| {
                moments
                    .iter()
                    .map(move |moment| CrashPoint(role, self, *moment))
            })
            .collect()
    }
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CrashPoint(role, step, moment) = self;
        write!(f, "{role:?}-{step:?}-{moment:?}")
    }
}
