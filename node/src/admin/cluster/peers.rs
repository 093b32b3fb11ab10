//! Asks the other nodes for their status, at their client ports.
//!
//! Each query opens a connection, because one that is kept could be dead without a sign and make a running node look down.
//! To bound the connections there is one query to a node at a time, and all who waited for its end share the next.

use crate::limits::{STATUS_WAIT, STATUS_WAIT_DISTANT};
use crate::shards::Shards;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tonic::transport::Endpoint;
use weir_proto::v1 as wire;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;
use weir_raft::NodeId;
use weir_raft::catalog::Profile;

/// The queries of one node. Cheap to clone.
#[derive(Clone)]
pub(in crate::admin) struct PeerStatus {
    shards: Shards,
    /// The last query to each node. Locked while one is in progress.
    queries: Arc<Mutex<BTreeMap<NodeId, Arc<Mutex<Query>>>>>,
}

/// When a node was asked for its status, and its answer.
#[derive(Default)]
struct Query {
    begun: Option<Instant>,
    status: Option<wire::NodeStatus>,
}

impl PeerStatus {
    pub(in crate::admin) fn new(shards: &Shards) -> PeerStatus {
        PeerStatus {
            shards: shards.clone(),
            queries: Arc::default(),
        }
    }

    /// The status of another node, from a query that began after this call. `None` if it does not answer in
    /// time, or if its address now belongs to another node.
    pub(super) async fn of(&self, node: NodeId) -> Option<wire::NodeStatus> {
        timeout(self.patience_with(node), self.shared_query(node))
            .await
            .ok()?
    }

    fn patience_with(&self, node: NodeId) -> Duration {
        let members = self.shards.members();
        let region_of = |node| members.get(&node).map(|it| &it.region);
        if region_of(node) == region_of(self.shards.identity().node) {
            STATUS_WAIT
        } else {
            STATUS_WAIT_DISTANT
        }
    }

    /// Forgets the queries to all nodes but these.
    pub(super) async fn retain(&self, members: &BTreeMap<NodeId, Profile>) {
        let mut queries = self.queries.lock().await;
        queries.retain(|node, _| members.contains_key(node));
    }

    async fn shared_query(&self, node: NodeId) -> Option<wire::NodeStatus> {
        let arrived = Instant::now();
        let query = self.queries.lock().await.entry(node).or_default().clone();
        let mut query = query.lock_owned().await;
        if query.begun.is_none_or(|begun| begun < arrived) {
            let this = self.clone();
            // A task of its own: if the caller leaves, the next query still waits for the end of this one.
            let ended = tokio::spawn(async move {
                query.begun = Some(Instant::now());
                query.status = this.query(node).await;
                query
            });
            query = ended.await.ok()?;
        }
        query.status.clone()
    }

    async fn query(&self, node: NodeId) -> Option<wire::NodeStatus> {
        let address = self.shards.client_address(node)?;
        let endpoint = Endpoint::from_shared(weir_proto::address::url(&address)).ok()?;
        let connect = &self.shards.groups().host().connector;
        let patience = self.patience_with(node);
        let channel = connect(endpoint.connect_timeout(patience), Some(node));
        let mut client = ClusterServiceClient::new(channel);
        let request = self
            .shards
            .access()
            .as_node(wire::StatusRequest { local: true });
        let answer = timeout(patience, client.status(request)).await.ok()?.ok()?;
        let answer = answer.into_inner();
        // A node that has no catalog yet knows only the lineage.
        let same_cluster = answer.cluster_id == self.shards.groups().cluster_id()
            || answer.cluster_id == self.shards.identity().cluster_id;
        answer
            .nodes
            .into_iter()
            .find(|status| same_cluster && status.node_id == node.0)
    }
}
