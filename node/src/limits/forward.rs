//! Bounds of a node that forwards requests to their leaders.

use super::{
    CALL_DURATION_MAX, COMMIT_WAIT_MAX, QUEUE_OPERATIONS_MAX, QUEUE_WAIT_MAX,
    REPORT_BODY_BYTES_MAX, SUBMISSION_OPERATIONS_MAX,
};
use std::time::Duration;
use weir_admission::limits::NAME_BYTES_MAX;

/// Unanswered operations that a node forwards, to all leaders together: half of a shard's queue. More are refused as
/// overload.
pub const FORWARD_OPERATIONS_MAX: usize = QUEUE_OPERATIONS_MAX / 2;
/// Asks are refused beyond this many, so that releases find room: a lost one ties up capacity.
pub const FORWARD_ASKS_MAX: usize = FORWARD_OPERATIONS_MAX / 4 * 3;
/// Beyond this many, a request does not wait for a leader. One shard without a leader then leaves room for the others.
pub const FORWARD_WAITING_MAX: usize = FORWARD_OPERATIONS_MAX / 2;
/// How long a node is believed to be too old for forwarded requests. Asking it again costs a new connection.
pub const FORWARD_TOO_OLD_FOR: Duration = Duration::from_secs(1);
/// How long a request looks for a leader, unless its deadline is sooner: about two elections.
pub const FORWARD_LEADER_WAIT_MAX: Duration = Duration::from_secs(4);
/// Pause before a request looks for a leader again, unless a new one is known sooner: a small part of an election.
pub const FORWARD_PAUSE: Duration = Duration::from_millis(250);
/// Nodes that a request is offered to, one after the other: enough to last for [`FORWARD_LEADER_WAIT_MAX`].
pub const FORWARD_TRIES_MAX: u32 = 16;
/// How long a forwarded request waits for a node's answer, unless its deadline is sooner: the leader's own bounds, and
/// a way around the world.
pub const FORWARD_ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);
/// A request that has had no answer for so long shows a link that stalls. Less is a caller in a hurry.
pub const FORWARD_STALLED_AFTER: Duration = Duration::from_millis(900);
/// For so long, requests then go through another node. A link that still stalls costs one try in this time.
pub const DETOUR_AFTER_STALL_FOR: Duration = Duration::from_secs(10);
/// A leader gets four fifths of a request's time, or nearly all of it below this. Such a caller is near, and needs what it has
/// for the commit.
pub const FORWARD_HASTY_BELOW: Duration = Duration::from_millis(100);
/// The most that is kept back from a leader's time: a way around the world. A commit on slow disks needs the rest.
pub const FORWARD_MARGIN_MAX: Duration = Duration::from_millis(400);
/// Bytes of one forwarded request: more than the largest report.
pub const FORWARD_MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

const _: () = assert!(
    FORWARD_PAUSE.as_millis() * FORWARD_TRIES_MAX as u128 >= FORWARD_LEADER_WAIT_MAX.as_millis()
);
const _: () = assert!(
    QUEUE_WAIT_MAX.as_millis() + COMMIT_WAIT_MAX.as_millis() < FORWARD_ANSWER_WAIT_MAX.as_millis()
);
const _: () = assert!(
    FORWARD_LEADER_WAIT_MAX.as_millis() + FORWARD_ANSWER_WAIT_MAX.as_millis()
        < CALL_DURATION_MAX.as_millis()
);
// A report travels in three formats, and its responses beside them. The node adds up to three names to each call.
const _: () = assert!(
    4 * REPORT_BODY_BYTES_MAX + SUBMISSION_OPERATIONS_MAX * 3 * 3 * (NAME_BYTES_MAX + 19)
        < FORWARD_MESSAGE_BYTES_MAX
);
