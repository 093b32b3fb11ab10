//! The bodies of gossip. Their fields and variants, in their order, are on the wire, and released programs read them.

use crate::NodeId;
use crate::membership::catalog::{Catalog, MemberState};
use crate::membership::dismissal::Dismissal;
use crate::membership::fencing::known_peers::PeerRefused;
use crate::membership::peer_view::{Leads, PeerStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The gossip that one node sends to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GossipMessage {
    pub(crate) status: PeerStatus,
    /// The sender's peer address.
    pub(crate) address: String,
    pub(crate) leads: Leads,
    /// The addresses at which the sender reaches peers that are not at their address in the catalog. If most nodes move
    /// at once, they need this to form the quorum that can change it.
    pub(crate) moved: BTreeMap<NodeId, String>,
}

/// The answer to a [`GossipMessage`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum GossipResponse {
    Member(GossipMessage),
    /// The sender has an empty directory, and its id is invited: it should join.
    Invited,
    Dismissed(Dismissal),
}

/// The answer that tells a refused node that it is dismissed or invited; `None` if this node cannot tell.
pub(super) fn verdict(
    refused: &PeerRefused,
    status: PeerStatus,
    catalog: Option<&Catalog>,
) -> Option<GossipResponse> {
    let peer = match refused {
        PeerRefused::OldCopy(_) => return Some(GossipResponse::Dismissed(Dismissal::OldCopy)),
        PeerRefused::NoMember(peer) | PeerRefused::Replaced { peer, .. } => peer,
        PeerRefused::NoDirectory | PeerRefused::NotRecorded { .. } => return None,
    };
    let catalog = catalog?;
    let member = catalog.members.get(peer);
    // The peer was a member in its version of the catalog, and is none in a later one. A founder's id has had no other
    // holder.
    let is_gone = member.is_none_or(|member| {
        !member.has_joined() || (!member.founder && matches!(refused, PeerRefused::Replaced { .. }))
    });
    if is_gone && status.founded && status.catalog_version <= catalog.version {
        return Some(GossipResponse::Dismissed(Dismissal::Removed));
    }
    (!status.founded && matches!(member?.state, MemberState::Invited { .. }))
        .then_some(GossipResponse::Invited)
}
