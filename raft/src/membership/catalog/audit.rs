//! Records of the audit trail.

use crate::NodeId;
use crate::limits::{AUDIT_NAME_BYTES, AUDIT_VALUE_BYTES};
use serde::{Deserialize, Serialize};

/// Ends a text that was too long.
const CUT: &str = " [cut]";

/// One action for the audit trail. Texts above [`AUDIT_NAME_BYTES`], or [`AUDIT_VALUE_BYTES`] for the values, are cut
/// and say so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// The principal, or a node as `node 3`.
    pub who: String,
    /// The operation and its subject, such as `member remove 3`.
    pub what: String,
    /// The subject's value before; empty if it had none.
    pub before: String,
    /// The subject's value afterwards.
    pub after: String,
}

/// An entry of the trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The record's number, from 1 and without gaps.
    pub number: u64,
    /// The node that took the request.
    pub node: NodeId,
    /// Microseconds since 1970, by that node's wall clock.
    pub at_us: u64,
    /// What was done.
    pub audit: Audit,
}

impl Audit {
    /// The audit of something that a node did by itself.
    pub fn by_node(node: NodeId, what: String, before: String, after: String) -> Audit {
        Audit {
            who: format!("node {node}"),
            what,
            before,
            after,
        }
    }

    pub(super) fn bounded(self) -> Audit {
        Audit {
            who: cut(self.who, AUDIT_NAME_BYTES),
            what: cut(self.what, AUDIT_NAME_BYTES),
            before: cut(self.before, AUDIT_VALUE_BYTES),
            after: cut(self.after, AUDIT_VALUE_BYTES),
        }
    }

    /// The total length of the audit's texts, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.who.len() + self.what.len() + self.before.len() + self.after.len()
    }
}

fn cut(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - CUT.len()));
        text.push_str(CUT);
    }
    text
}
