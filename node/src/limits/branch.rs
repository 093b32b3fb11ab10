//! Bounds of a node as the branch of its region.

use std::time::Duration;
use weir_admission::limits::{RENEW_EVERY, UNRELEASED_MEMORY_MIN};
use weir_history::limits::HISTORY_HAND_OVER_WITHIN;
use weir_raft::limits::PEER_STREAMS;

/// Targets that a node serves as a branch at a time. Each has a stream to its leader, and all may share one connection.
/// Workers of further targets are sent to the leader.
pub const BRANCH_TARGETS_MAX: usize = 1000;
/// Calls that a node's branches remember, at about 1 KiB each: those they admitted, until 15 s after their release, and
/// those that wait for a wake. Further calls are decided on the leader, and not woken.
pub const BRANCH_CALLS_MAX: usize = 256 * 1024;
/// Unanswered requests at a node's branches: 100 000 a second, with the leader 300 ms away.
pub const BRANCH_REQUESTS_MAX: usize = 32 * 1024;
/// Unanswered requests of one target on their way to the leader: half of a shard's queue.
pub const LINK_REQUESTS_MAX: usize = super::QUEUE_OPERATIONS_MAX / 2;
/// Releases and cancels of one target that wait for the leader to come back. A call beyond them keeps its estimated charge.
pub const BRANCH_RETRIES_MAX: usize = LINK_REQUESTS_MAX;
/// How long releases and cancels wait for the leader to come back: by then most grants have expired.
pub const BRANCH_RETRY_AGE_MAX: Duration = Duration::from_micros(UNRELEASED_MEMORY_MIN);
/// Unreleased grants from the leader that a branch remembers per target, of ordinary and of prepaid ones each. Older ones do
/// not add to what it may use alone, or to its count of starts.
pub const RELAYED_GRANTS_MAX: usize = 16 * 1024;
/// The longest that a worker waits at a branch for another node, unless disks are slow: a new connection and a commit around the world.
pub const LEADER_WAIT_MAX: Duration = Duration::from_secs(2);
/// Silence of the leader after which a branch is cut off: about one election. Until then it defers what the leader would
/// decide.
pub const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// How long [`LEADER_WAIT_MAX`] gives way to a commit that took longer: a few commits on the slowest disks.
pub const SLOW_LEADER_FOR: Duration = Duration::from_secs(15);
/// Pause before a broken link is replaced, and before its asks return: a small part of an election.
pub const RELINK_AFTER: Duration = Duration::from_millis(100);
/// Pause before a call on the block asks again, if the leader gave it no place. Its ask numbers last for four minutes of
/// that.
pub const REPAY_RETRY: Duration = Duration::from_millis(250);
/// The assumed time to the leader and back until it is measured: another continent, and a commit there.
pub const ROUND_TRIP_FIRST: Duration = Duration::from_millis(250);
/// What the way between worker and branch adds to a reply window.
pub const WINDOW_IN_REGION: Duration = Duration::from_millis(10);
/// How often a branch looks for due loan extensions, reports and expired debts.
pub const BRANCH_TASK_TICK: Duration = Duration::from_millis(100);
/// How long a target without a loan keeps its link after the last request. Short, since unknown targets take up room too.
pub const BRANCH_TASK_LINGER: Duration = Duration::from_secs(10);
/// How often a branch looks through all waiting calls for those whose sessions have ended.
pub const SLEEPERS_SWEEP: Duration = Duration::from_secs(1);
/// How long a leaving node waits for the releases of the calls that it started: most calls, and short for an operator.
/// Longer ones keep their estimated charge.
pub const LEAVE_CALLS_WITHIN: Duration = Duration::from_secs(10);
/// How long a leaving node tries, after [`LEAVE_CALLS_WITHIN`], to report its other calls and to give its loans back:
/// through a few elections.
pub const LEAVE_LOANS_WITHIN: Duration = Duration::from_secs(20);
/// How long a drain waits for the node's branches to give their loans back: two loan extensions and their way. The node
/// goes on with that afterwards.
pub const DRAIN_LOANS_WITHIN: Duration = Duration::from_secs(3);
/// Pause before a node asks again for its old loans in shards whose leader did not answer. Nothing waits for it.
pub const OLD_LOANS_RETRY: Duration = Duration::from_secs(1);

const _: () = assert!(
    LEAVE_CALLS_WITHIN.as_secs()
        + LEAVE_LOANS_WITHIN.as_secs()
        + HISTORY_HAND_OVER_WITHIN.as_secs()
        < weir_raft::limits::LEAVE_WITHIN.as_secs()
);
const _: () = assert!(BRANCH_TARGETS_MAX < PEER_STREAMS as usize);
const _: () = assert!(4 * BRANCH_TASK_TICK.as_micros() < RENEW_EVERY as u128);
const _: () = assert!(CUT_OFF_AFTER.as_micros() < BRANCH_TASK_LINGER.as_micros());
