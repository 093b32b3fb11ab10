//! Bounds of replays on a node. Those of a recording and of a replay's work are in [`weir_replay::limits`].

use super::{CALL_DURATION_MAX, FORWARD_LEADER_WAIT_MAX};
use std::time::Duration;

/// Replays that run at once. Each takes a core and up to 200 MB; more are refused as overload.
pub const REPLAYS_AT_ONCE: usize = 2;
/// How long a replay may compute. It then ends early, and answers for the calls that it has reached.
pub const REPLAY_WITHIN: Duration = Duration::from_secs(3);
/// Targets in a policy file that is replayed over HTTP. They take turns, and the caller hears nothing until the last.
pub const REPLAY_TARGETS_MAX: usize = 16;
/// How often old events are freed. Recordings are bounded without that.
pub const RECORDING_EXPIRE_EVERY: Duration = Duration::from_secs(10);

const _: () = assert!(
    FORWARD_LEADER_WAIT_MAX.as_millis() + REPLAY_WITHIN.as_millis() < CALL_DURATION_MAX.as_millis()
);
