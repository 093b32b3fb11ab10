//! What nodes send on behalf of the cluster, and what they are told.

use crate::{Calendar, Delivered, Renew, RenewOutcome, Rules, Stamp, TargetName};

/// An operation that no user asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemOperation {
    /// Set the secret for the digests of ids. Only the first one has an effect.
    Seed([u8; 16]),
    /// Decide all later operations by these rules. No effect if they or newer ones are in force.
    Upgrade(Rules),
    /// Extend a branch's loan. Needs [`Rules::V3`].
    Renew(Box<Renew>),
    /// Tell the wall time to all fixed windows. Needs [`Rules::V4`].
    Calendar(Box<Calendar>),
    /// Free the slots whose heartbeats have stopped, and show that the log is alive: after a gap in it, slots are
    /// kept for a while, since their heartbeats could not arrive. Needs [`Rules::V4`].
    Tick,
    /// Record that notices were delivered. Needs [`Rules::V5`].
    Delivered(Box<Delivered>),
    /// Expect callers back by timer whom only an earlier leader could wake. Needs [`Rules::V5`].
    UnwakeInherited(Box<UnwakeInherited>),
}

/// An [unwake](crate::WorkerOperation::Unwake) for the tickets that a leader has inherited.
///
/// Only the leader that deferred a caller can wake it, and can tell when it has gone. The next leader does not even know its
/// name, so it selects the tickets by time. One operation changes the oldest
/// [`UNWAKES_PER_OPERATION_MAX`](crate::limits::UNWAKES_PER_OPERATION_MAX).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnwakeInherited {
    /// The target.
    pub target: TargetName,
    /// The last stamp before the leader's term.
    pub until: Stamp,
}

impl SystemOperation {
    /// The target of the operation; `None` if it concerns the whole shard.
    pub fn target(&self) -> Option<&TargetName> {
        match self {
            SystemOperation::Renew(renew) => Some(&renew.target),
            SystemOperation::Delivered(delivered) => Some(&delivered.target),
            SystemOperation::UnwakeInherited(unwake) => Some(&unwake.target),
            SystemOperation::Seed(_)
            | SystemOperation::Upgrade(_)
            | SystemOperation::Calendar(_)
            | SystemOperation::Tick => None,
        }
    }

    /// The oldest rules that know the operation.
    pub fn rules_needed(&self) -> Rules {
        match self {
            SystemOperation::Seed(_) | SystemOperation::Upgrade(_) => Rules::V1,
            SystemOperation::Renew(_) => Rules::V3,
            SystemOperation::Calendar(_) | SystemOperation::Tick => Rules::V4,
            SystemOperation::Delivered(_) | SystemOperation::UnwakeInherited(_) => Rules::V5,
        }
    }
}

/// The answer to a [`SystemOperation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemOutcome {
    /// The answer to [`SystemOperation::Seed`].
    Seeded,
    /// The answer to [`SystemOperation::Upgrade`], whether or not it had an effect.
    Upgraded,
    /// The answer to [`SystemOperation::Renew`].
    Renew(RenewOutcome),
    /// The answer to all other operations.
    Noted,
}
