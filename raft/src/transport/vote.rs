//! A request for a vote or a pre-vote, as nodes of all releases exchange it.
//!
//! A candidate to whom the lead was transferred may be elected while the old leader's lease still runs. openraft's request
//! names that leader, but the message only says that there is one. That is enough: a term has at most one leader, and the
//! candidate campaigns in the term after it.

use crate::types::{LogId, Vote, VoteRequest};
use serde::{Deserialize, Serialize};

/// A request for a vote or a pre-vote. Its fields, in their order, are on the wire.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct VoteMessage {
    vote: Vote,
    last_log_id: Option<LogId>,
    is_transfer: bool,
}

impl From<VoteRequest> for VoteMessage {
    fn from(request: VoteRequest) -> Self {
        VoteMessage {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteMessage {
    /// The request for a receiver whose vote is `own`. It is a transfer only if it comes from the leader that this follows.
    pub(super) fn into_request(self, own: Vote) -> VoteRequest {
        let is_successor = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let is_authorized = self.is_transfer && own.committed && is_successor;
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: is_authorized.then_some(own),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::VERSION;
    use crate::transport::body;

    /// Node 2 campaigns in term 4.
    fn message(leadership_transfer_from: Option<Vote>) -> VoteMessage {
        VoteMessage::from(VoteRequest {
            vote: Vote::new(4, 2),
            last_log_id: Some(LogId::new_term_index(3, 9)),
            leadership_transfer_from,
        })
    }

    #[test]
    fn a_request_keeps_its_bytes() {
        let leader = Vote::new_committed(3, 1);
        for (from, frozen) in [
            (None, [4, 1, 2, 0, 1, 3, 9, 0]),
            (Some(leader), [4, 1, 2, 0, 1, 3, 9, 1]),
        ] {
            assert_eq!(body::encode(&message(from), 0).unwrap()[..], frozen);
            let decoded: VoteMessage = body::decode(VERSION, &frozen).unwrap();
            assert_eq!(decoded.into_request(leader).leadership_transfer_from, from);
        }
    }

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_leader_that_ordered_it() {
        let transfer = message(Some(Vote::new_committed(3, 1)));
        for own in [
            Vote::new_committed(2, 3),
            Vote::new_committed(4, 3),
            Vote::new_committed(u64::MAX, 3),
            Vote::new(3, 1),
        ] {
            let request = transfer.into_request(own);
            assert_eq!(request.leadership_transfer_from, None, "{own}");
        }
    }
}
