//! The state of group 0: the newest catalog and the audit trail.

use super::{Audit, AuditRecord, Catalog};
use crate::NodeId;
use crate::limits::{CHANGES_REMEMBERED, TRAIL_BYTES, TRAIL_PAGE_BYTES, TRAIL_RECORDS};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// One log entry of group 0. All of it is applied, or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    /// Random, so that a change that is sent twice is applied once.
    pub(super) id: u64,
    /// The new catalog, if any. The change is refused unless its version is the next one.
    pub(super) catalog: Option<Box<Catalog>>,
    /// Where the change was made ...
    pub(super) node: NodeId,
    /// ... and when, in microseconds since 1970.
    pub(super) at_us: u64,
    pub(super) audits: Vec<Audit>,
}

/// The state that group 0 replicates: the catalog and the audit trail. Applying a [`Change`] is its only operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CatalogState {
    pub(super) catalog: Option<Catalog>,
    trail: VecDeque<AuditRecord>,
    /// Bytes of the trail's texts.
    trail_bytes: usize,
    /// Ids of the last changes that were applied.
    applied: VecDeque<u64>,
}

impl CatalogState {
    /// The catalog state of a restored cluster.
    pub(crate) fn from_parts(catalog: Catalog, trail: Vec<AuditRecord>) -> CatalogState {
        let mut catalog_state = CatalogState {
            catalog: Some(catalog),
            ..CatalogState::default()
        };
        trail
            .into_iter()
            .for_each(|record| catalog_state.push(record));
        catalog_state
    }

    pub(crate) fn into_parts(self) -> (Option<Catalog>, Vec<AuditRecord>) {
        (self.catalog, self.trail.into())
    }

    /// The catalog's version; 0 if there is none.
    pub(super) fn version(&self) -> u64 {
        self.catalog.as_ref().map_or(0, |catalog| catalog.version)
    }

    pub(super) fn has_applied(&self, id: u64) -> bool {
        self.applied.contains(&id)
    }

    /// False if applying the change would do nothing.
    pub(super) fn accepts(&self, change: &Change) -> bool {
        let next = self.version().saturating_add(1);
        !self.has_applied(change.id)
            && change
                .catalog
                .as_ref()
                .is_none_or(|catalog| catalog.version == next)
    }

    pub(super) fn apply(&mut self, change: Change) {
        if !self.accepts(&change) {
            return;
        }
        let Change {
            id,
            catalog,
            node,
            at_us,
            audits,
        } = change;
        if self.applied.len() >= CHANGES_REMEMBERED {
            self.applied.pop_front();
        }
        self.applied.push_back(id);
        if let Some(catalog) = catalog {
            self.catalog = Some(*catalog);
        }
        for audit in audits {
            self.record(node, at_us, audit);
        }
    }

    /// Adds the next record to the trail.
    pub(crate) fn record(&mut self, node: NodeId, at_us: u64, audit: Audit) {
        let number = self.trail.back().map_or(1, |last| last.number + 1);
        self.push(AuditRecord {
            number,
            node,
            at_us,
            audit,
        });
    }

    fn push(&mut self, record: AuditRecord) {
        self.trail_bytes += record.audit.bytes();
        while (self.trail.len() >= TRAIL_RECORDS || self.trail_bytes > TRAIL_BYTES)
            && let Some(oldest) = self.trail.pop_front()
        {
            self.trail_bytes -= oldest.audit.bytes();
        }
        self.trail.push_back(record);
    }

    /// See [`CatalogHandle::trail`](super::CatalogHandle::trail).
    pub(super) fn page(&self, before: u64, most: usize) -> Vec<AuditRecord> {
        let mut bytes = 0;
        let fits = |record: &&AuditRecord| {
            bytes += record.audit.bytes();
            bytes <= TRAIL_PAGE_BYTES
        };
        let end = self.trail.partition_point(|record| record.number < before);
        self.trail
            .range(..end)
            .rev()
            .take(most)
            .take_while(fits)
            .cloned()
            .collect()
    }
}
