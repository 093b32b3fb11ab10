//! Logs the changes in the contact with peers: not every failed call of every group.

use super::{Connection, Connections};
use crate::Reachability;
use crate::membership::peer_view::Miss;
use tonic::Status;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::peer::contact_log";

/// Why the gossip with one peer was last said to fail; `None` while it answers.
#[derive(Default)]
pub(crate) struct MissLog(Option<Miss>);

impl MissLog {
    /// Takes the error of an exchange, or `None` if it was answered.
    pub(crate) fn note(&mut self, connection: &Connection, error: Option<Status>) {
        let miss = error.as_ref().map(|status| connection.miss(status));
        // An unusable peer is usual while a node joins or leaves. A refusal by this node is logged where it is made.
        if miss == Some(Miss::Unusable) || std::mem::replace(&mut self.0, miss) == miss {
            return;
        }
        let (peer, address) = (connection.to, &*connection.address);
        let why = error.as_ref().map_or("", Status::message);
        match miss {
            None => tracing::info!(target: LOG, %peer, "a peer answers again"),
            Some(Miss::Silent | Miss::Unusable) => {
                tracing::warn!(target: LOG, %peer, address, why, "a peer does not answer");
            }
            Some(Miss::OtherNode) => {
                tracing::warn!(target: LOG, %peer, address, why, "another node answers at a peer's address");
            }
            Some(Miss::Refused) => {
                tracing::error!(target: LOG, %peer, "a peer refuses this node: {why}")
            }
        }
    }
}

/// Logs each direction that becomes blocked, with its remedy, for as long as the node runs. `own` is its peer address.
pub(crate) async fn log_blocks(connections: &Connections, own: String) {
    let (mut changes, mut before) = (
        connections.peer_view().reachability(),
        Reachability::default(),
    );
    loop {
        let now = changes.borrow_and_update().clone();
        let new = now.blocked_to.difference(&before.blocked_to);
        for connection in new.filter_map(|peer| connections.to(*peer).ok()) {
            tracing::warn!(
                target: LOG,
                peer = %connection.to,
                address = &*connection.address,
                "this node cannot connect to a peer that connects to it; open the peer's address in the firewall, \
                 or correct its node.peer or listen.peer"
            );
        }
        for peer in now.blocked_from.difference(&before.blocked_from) {
            tracing::warn!(
                target: LOG,
                %peer,
                address = own.as_str(),
                "a peer cannot connect to this node, which connects to it; open this node's address in the firewall, \
                 or correct its node.peer or listen.peer"
            );
        }
        for peer in before.blocked_from.difference(&now.blocked_from) {
            if connections.peer_view().gossip_arrives(*peer) {
                tracing::info!(target: LOG, %peer, "a peer connects to this node again");
            }
        }
        before = now;
        if changes.changed().await.is_err() {
            return;
        }
    }
}
