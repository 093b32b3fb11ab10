//! What nodes ask the leader of group 0, and how it answers.

use super::state::Change;
use super::{AuditRecord, Catalog, CatalogMachine, codec};
use crate::types::{Batch, Raft};
use openraft::ReadPolicy;
use serde::{Deserialize, Serialize};

/// Each may be sent again if its answer is lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// The catalog, if it is newer than this version.
    Read {
        known: u64,
    },
    Write(Change),
    Trail {
        before: u64,
        most: usize,
    },
    /// The operations that the asked node has decided, by shard. Any node answers this, from feature level 6 on.
    Operations,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The node does not lead, or has no quorum. A change may still be applied.
    Unavailable,
    Read(Option<Box<Catalog>>),
    Written,
    /// Another change came first. Nothing happened.
    Conflict,
    Trail(Vec<AuditRecord>),
    Operations(Vec<u64>),
}

impl Request {
    /// Performs the request as the leader of group 0; `None` if this node cannot confirm that it leads.
    pub(super) async fn perform(self, raft: &Raft, machine: &CatalogMachine) -> Option<Answer> {
        raft.ensure_linearizable(ReadPolicy::ReadIndex).await.ok()?;
        Some(match self {
            Request::Read { known } => machine.peek(|catalog_state| {
                let newer = catalog_state
                    .catalog
                    .as_ref()
                    .filter(|catalog| catalog.version > known);
                Answer::Read(newer.cloned().map(Box::new))
            }),
            Request::Trail { before, most } => {
                Answer::Trail(machine.peek(|catalog_state| catalog_state.page(before, most)))
            }
            Request::Operations => return None,
            Request::Write(change) => {
                if machine.peek(|catalog_state| catalog_state.accepts(&change)) {
                    let stored = codec::encode(&change).ok()?;
                    raft.client_write(Batch(stored.into())).await.ok()?;
                }
                if machine.peek(|catalog_state| catalog_state.has_applied(change.id)) {
                    Answer::Written
                } else {
                    Answer::Conflict
                }
            }
        })
    }
}
