//! Finds peers that are no longer at the address that this node has for them.

use super::{Gossip, Reply};
use crate::NodeId;
use crate::limits::{CONTACT_WITHIN, DISCOVER_EVERY};
use crate::membership::catalog::{GroupId, Profile};
use crate::transport::Method;
use crate::transport::envelope::ANY_NODE;
use futures::future::join_all;
use std::collections::BTreeSet;
use tokio::time::sleep;
use weir_admission::lean::IntoTree as _;

impl Gossip {
    /// While a peer is missing, gossips with whoever is at the other addresses of the configuration, and after a move at
    /// those of the catalog.
    pub(super) async fn discover_peers(&self) {
        let own = self.config.profile().peer;
        loop {
            let (connections, answering) =
                (self.connections.all(), self.connections.peer_view().peers());
            if answering.len() < connections.len() {
                let is_reached = |address: &str| {
                    connections.iter().any(|connection| {
                        *connection.address == *address && answering.contains_key(&connection.to)
                    })
                };
                let has_moved = |(node, profile): &(&NodeId, &Profile)| {
                    self.connections
                        .to(**node)
                        .is_ok_and(|connection| *connection.address != profile.peer)
                };
                let moved = self
                    .config
                    .members
                    .iter()
                    .filter(has_moved)
                    .map(|(_, profile)| &profile.peer);
                let mut seeds = self.addresses_before_move();
                seeds.extend(moved.chain(&self.config.join).cloned());
                seeds.retain(|address| *address != own && !is_reached(address));
                join_all(seeds.iter().map(|address| self.discover(address))).await;
            }
            sleep(DISCOVER_EVERY).await;
        }
    }

    /// All addresses in the catalog, if this node's own is out of date there: the members may have swapped them.
    fn addresses_before_move(&self) -> BTreeSet<String> {
        let own = self.config.profile().peer;
        let catalog = self.connections.catalog().get().filter(|catalog| {
            let entry = catalog.members.get(&self.config.node);
            entry.is_some_and(|entry| entry.profile.peer != own)
        });
        let members = catalog.iter().flat_map(|catalog| catalog.joined());
        members.map(|(_, it)| it.profile.peer.clone()).into_tree()
    }

    /// Sends gossip to an address. The node that answers tells its own address, at which it is then reached like any
    /// peer.
    async fn discover(&self, address: &str) -> Option<Reply> {
        let connection = self.connections.to_unlisted(ANY_NODE, address)?;
        let answer = connection
            .send(
                Method::Gossip,
                GroupId::Catalog,
                &self.message(),
                |_| (),
                CONTACT_WITHIN,
            )
            .await;
        self.take_response(&answer.ok()?).ok()
    }
}
