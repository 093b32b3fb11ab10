//! Ids of the grants that a branch gives before the leader does.
//!
//! They have the form of the leader's, so that every client can store and settle them. From the top, the index holds a mark
//! that no log reaches, the low 24 bits of the node's id, and a serial number.

use weir_admission::{ExtendOutcome, GrantId, Operation, ReleaseOutcome, WorkerOperation};
use weir_proto::call::Answer;
use weir_raft::NodeId;

/// The bit that marks a grant of a branch. It is not the highest, which some languages take for a sign.
const MARK: u64 = 1 << 62;
const SERIAL_BITS: u32 = 38;
const SERIAL: u64 = (1 << SERIAL_BITS) - 1;

/// A node's grant with this serial number, which wraps around.
pub(super) fn numbered(node: NodeId, serial: u64) -> GrantId {
    GrantId {
        index: MARK | (node.0 << SERIAL_BITS) & (MARK - 1) | serial & SERIAL,
        offset: 0,
    }
}

pub(in crate::region) fn is_from(id: GrantId, node: NodeId) -> bool {
    numbered(node, id.index).index == id.index
}

/// The grant that an operation settles or extends, if a branch numbered it.
pub(super) fn named_by(operation: &Operation) -> Option<GrantId> {
    let id = if let Operation::Worker(WorkerOperation::Release(release)) = operation {
        release.grant
    } else if let Operation::Worker(WorkerOperation::Extend(extend)) = operation {
        extend.grant
    } else {
        return None;
    };
    (id.index >= MARK).then_some(id)
}

/// The answer to a release or an extension whose branch is gone, or has forgotten the grant.
pub(in crate::region) fn unknown(operation: &Operation) -> Answer {
    if let Operation::Worker(WorkerOperation::Extend(_)) = operation {
        Answer::Extend(ExtendOutcome::Unknown)
    } else {
        Answer::Release(ReleaseOutcome::Unknown.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_id_names_its_node(node: u64, distance in 1..1_u64 << 24, serial: u64) {
            let id = numbered(NodeId(node), serial);
            prop_assert!((MARK..2 * MARK).contains(&id.index));
            prop_assert!(is_from(id, NodeId(node)));
            prop_assert!(!is_from(id, NodeId(node.wrapping_add(distance))));
        }
    }
}
