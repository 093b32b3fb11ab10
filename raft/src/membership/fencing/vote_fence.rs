//! The vote fence, which keeps a node that has forgotten a log from electing a stale leader.

use crate::types::LogId;
use serde::{Deserialize, Serialize};

/// A position in a group's log that is committed, with no change of its voters under way.
///
/// Raft assumes that a voter never forgets its log. One that deleted its replica has, and so has a new node under an old
/// id. A replica that slept through the move still counts them as voters, and together they could form a quorum of the
/// past. So no node votes for a log that ends below the fence, campaigns with one, or follows a leader of an earlier
/// term. That costs nothing: such a log lacks a committed entry, and must not win anyway.
pub type VoteFence = LogPosition;

/// The position of an entry in a group's log. Positions are ordered as Raft orders logs: by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl LogPosition {
    /// The position of an entry; the lowest for none.
    pub(crate) fn at(entry: Option<LogId>) -> LogPosition {
        entry.map_or_else(LogPosition::default, |id| LogPosition {
            term: id.committed_leader_id().term,
            index: id.index,
        })
    }
}
