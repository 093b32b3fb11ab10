//! An operator who brings a cluster from the feature level of release 1.1 to the newest, one node at a time.

use super::SECOND;
use tokio::time::sleep;
use turmoil::Sim;
use weir_admission::ShardId;
use weir_chaos::sim::{Cluster, NodeId};
use weir_client::Client;
use weir_raft::{FeatureLevel, Group};

/// Has the nodes found their cluster at level 5. Call it before the first step.
pub(super) fn found_at_level_5(cluster: &Cluster) {
    for node in cluster.nodes() {
        cluster.configure(node, |it| {
            it.membership.feature_level_max = Some(FeatureLevel::PROVIDER_RESETS);
        });
    }
}

/// An upgrade under way. The simulation does not end before the level is raised.
pub(super) struct Upgrade {
    /// The nodes that still have to restart.
    old: Vec<NodeId>,
    stopping: Option<NodeId>,
}

impl Upgrade {
    pub(super) fn begin(sim: &mut Sim<'_>, cluster: &Cluster) -> Upgrade {
        let level = cluster.catalog(NodeId(1)).map(|it| it.level);
        assert_eq!(level, Some(FeatureLevel::PROVIDER_RESETS));
        let options = cluster.client_options();
        sim.client("upgrader", async move {
            let client = Client::new(options)?;
            while !(client.upgrade(&[]).await)
                .is_ok_and(|it| it.feature_level == FeatureLevel::NEWEST.0)
            {
                sleep(SECOND / 4).await;
            }
            Ok(())
        });
        Upgrade {
            old: cluster.nodes().collect(),
            stopping: None,
        }
    }

    /// Stops the next node once all have a leader, and starts it again once it has ended. Call it after each step.
    pub(super) fn go_on(&mut self, sim: &mut Sim<'_>, cluster: &Cluster) {
        let has_leader = |node| cluster.inspect(node, ShardId(0), Group::has_leader) == Some(true);
        if let Some(node) = self.stopping.take_if(|it| cluster.exit(*it).is_some()) {
            cluster.configure(node, |it| {
                it.membership.feature_level_max = Some(FeatureLevel::NEWEST)
            });
            cluster.restart(sim, node);
        } else if self.stopping.is_none() && cluster.nodes().all(has_leader) {
            self.stopping = self.old.pop().inspect(|it| cluster.stop(*it));
        }
    }
}
