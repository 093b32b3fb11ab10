//! Adds nodes to a cluster in one process, and removes them.

use super::node::Sockets;
use super::{Cluster, ClusterError, LOOK_EVERY, ports};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use weir_admission::ShardId;
use weir_config::{Config, MembershipConfig};
use weir_raft::catalog::{CatalogError, MemberError};
use weir_raft::{Groups, NodeId};

/// Why a change of a cluster's members is not complete.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The catalog cannot be changed now.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The change is not possible.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// The change took longer than this, and goes on.
    #[error("replicas or leaders are still moving after {0:?}")]
    Timeout(Duration),
}

impl Cluster {
    /// Starts a node with the next id, which joins the cluster. `configure` may set, for example, its zone, its region
    /// or that it is an edge. Returns before the node has its replicas, see [`Cluster::settled`].
    pub async fn add(
        &mut self,
        configure: impl FnOnce(&mut Config),
    ) -> Result<NodeId, ClusterError> {
        let node = NodeId(self.nodes_created + 1);
        let like = self
            .configs
            .values()
            .next()
            .ok_or(ClusterError::NoNode(NodeId(1)))?;
        let number = u16::try_from(self.nodes_created).unwrap_or(u16::MAX);
        let sockets = Sockets::bind_first(ports::candidates(self.base_port, number)).await?;
        let listen = sockets.addresses()?;
        let mut config = Config {
            node,
            data_dir: like.data_dir.with_file_name(format!("node-{node}")),
            members: [(node, listen.clone())].into(),
            listen,
            membership: MembershipConfig {
                join: self
                    .configs
                    .values()
                    .map(|it| it.listen.peer.clone())
                    .collect(),
                ..MembershipConfig::default()
            },
            ..like.clone()
        };
        configure(&mut config);
        let node = config.node;
        self.nodes_created += 1;
        self.configs.insert(node, config);
        self.start_on(node, sockets).await?;
        Ok(node)
    }

    /// Removes a member, running or not, and waits until its replicas have moved to the others. Its data directory stays.
    pub async fn remove(&mut self, node: NodeId, within: Duration) -> Result<(), ChangeError> {
        let staying = self
            .groups()
            .max_by_key(|groups| groups.identity().node != node);
        let catalog = staying.ok_or(CatalogError::NoQuorum)?.catalog();
        catalog
            .update(|catalog| catalog.remove(node).map(|()| None))
            .await??;
        until(within, || {
            catalog
                .get()
                .is_some_and(|it| !it.members.contains_key(&node))
        })
        .await?;
        self.configs.remove(&node);
        if let Some(running) = self.running.remove(&node) {
            running.stop().await;
        }
        Ok(())
    }

    /// Waits until all running nodes know that every replica and leader is where it is wanted.
    pub async fn settled(&self, within: Duration) -> Result<(), ChangeError> {
        let is_settled = |groups: &Groups| {
            groups.catalog().get().is_some_and(|catalog| {
                let mut shards = (0..).map(ShardId).zip(&catalog.shards);
                catalog.is_settled()
                    && self
                        .running
                        .keys()
                        .all(|node| catalog.members.contains_key(node))
                    && shards.all(|(shard, placement)| self.leader_of(shard) == placement.leader)
            })
        };
        until(within, || self.groups().all(is_settled)).await
    }

    fn groups(&self) -> impl Iterator<Item = &Groups> {
        self.running.values().map(|node| node.shards().groups())
    }
}

async fn until(within: Duration, holds: impl Fn() -> bool) -> Result<(), ChangeError> {
    let looking = async {
        while !holds() {
            sleep(LOOK_EVERY).await;
        }
    };
    timeout(within, looking)
        .await
        .map_err(|_| ChangeError::Timeout(within))
}
