//! Decides how long a leaving member is waited for once its replicas have moved away.

use crate::NodeId;
use crate::limits::{LEAVE_WITHIN, MOVE_SILENCE_MAX};
use crate::membership::catalog::Catalog;
use crate::membership::peer_view::PeerView;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;

/// The members that are about to be removed, as the scheduling node has seen them.
#[derive(Default)]
pub(super) struct Departures(BTreeMap<NodeId, Departure>);

/// When a member was first seen without replicas, and in which version of the catalog.
struct Departure {
    since: Instant,
    version: u64,
}

impl Departures {
    /// The members that are still handing over their duties.
    pub(super) fn awaited(&mut self, catalog: &Catalog, peer_view: &PeerView) -> BTreeSet<NodeId> {
        self.0.retain(|node, _| catalog.is_departing(*node));
        let peers = peer_view.peers();
        let is_awaited = |node: &NodeId| {
            let departure = self.0.entry(*node).or_insert_with(|| Departure {
                since: Instant::now(),
                version: catalog.version,
            });
            // A leaving node that cannot store the catalog, on a full disk for example, never begins to leave.
            let knows = peers
                .get(node)
                .is_some_and(|peer| peer.catalog_version >= departure.version);
            let patience = if knows {
                LEAVE_WITHIN
            } else {
                MOVE_SILENCE_MAX
            };
            peer_view.has_duties(*node) && departure.since.elapsed() < patience
        };
        let members = catalog.members.keys().copied();
        let departing = members.filter(|node| catalog.is_departing(*node));
        departing.filter(is_awaited).into_tree()
    }
}
