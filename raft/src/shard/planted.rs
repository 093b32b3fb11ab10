//! The planted bug that takes more than a line. See [`weir_admission::planted`].

use super::{Group, LeaderTerm};
use crate::Pending;
use crate::types::{Applied, LogId};
use openraft::raft::ClientWriteResponse;
use tokio::sync::oneshot;
use weir_admission::{Operation, State};

impl Group {
    /// `Bug::AnswerBeforeCommit`: the answer that a batch will get if it becomes the next entry.
    pub(super) fn predict(&self, leader_term: &LeaderTerm, batch: &[Operation]) -> Option<Pending> {
        let (applied, state) = self
            .inner
            .replica
            .peek_at(|applied, state| (applied, state.encode()));
        let is_idle = self.inner.entries.available_permits() == crate::limits::IN_FLIGHT_ENTRIES;
        let mut state = State::decode(&state).ok().filter(|_| is_idle)?;
        let stamp = leader_term.anchor.stamp(self.inner.replica.now());
        let (outcomes, settlements) = state.apply_settling(applied + 1, stamp, batch);
        let (answer, result) = oneshot::channel();
        let response = ClientWriteResponse {
            log_id: LogId::new(leader_term.leader, applied + 1),
            data: Applied {
                stamp,
                operations: batch.to_vec(),
                outcomes,
                settlements,
            },
            membership: None,
        };
        answer.send(Ok(response)).ok()?;
        Some(Pending::new(result, self.lease()))
    }
}
