//! What the steps of membership work with.

use super::founding::LOG;
use crate::consensus::Consensus;
use crate::membership::catalog::{Catalog, CatalogHandle, ClusterId, Member};
use crate::membership::gossip::Gossip;
use crate::transport::Connections;
use crate::{Config, Host};
use openraft::BasicNode;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admission::lean::IntoTree as _;

/// This node's ways to its cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MemberContext {
    pub(crate) config: Arc<Config>,
    pub(crate) host: Host,
    pub(crate) connections: Connections,
    pub(crate) gossip: Gossip,
    pub(crate) catalog: CatalogHandle,
}

impl MemberContext {
    /// Version 1 of the catalog, with the founders of the configuration.
    pub(super) fn first_catalog(&self, id: ClusterId) -> Catalog {
        let Config {
            cluster,
            members,
            shards,
            replicas,
            node: own,
            ..
        } = &*self.config;
        let known = &self.connections.me().known;
        let founders = members.iter().map(|(node, profile)| {
            let directory = if node == own {
                Some(known.own())
            } else {
                known.known(*node)
            };
            (*node, Member::founder(profile.clone(), directory))
        });
        let mut first = Catalog::new(id, cluster.clone(), founders.into_tree(), *shards);
        first.settings.replicas = replicas.unwrap_or(first.settings.replicas);
        first
    }

    /// Writes a group's first entry. Every founder may do this with the same members, which is safe in Raft.
    pub(super) async fn initialize(&self, group: &Consensus) {
        let members = self.config.members.iter();
        let members: BTreeMap<u64, BasicNode> = members
            .map(|(node, profile)| (node.0, BasicNode::new(&profile.peer)))
            .into_tree();
        if let Err(error) = group.raft().initialize(members).await {
            tracing::debug!(target: LOG, group = %group.id(), %error, "group was bootstrapped by another node");
        }
    }

    /// True if this many are a majority of the configured founders.
    pub(super) fn is_quorum_of_founders(&self, founders: usize) -> bool {
        2 * founders > self.config.members.len()
    }
}
