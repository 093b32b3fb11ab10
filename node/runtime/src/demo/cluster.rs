//! The cluster of the demo: in-process nodes, the policy, and the killing of the leader.

use super::fleet::gated::Gate;
use super::limits::{CLUSTER_START_MAX, POLICY_RETRY};
use super::plan::Plan;
use super::policy::policy;
use anyhow::Context as _;
use tokio::time::{Instant, sleep};
use weir_admission::TargetName;
use weir_client::{Client, Options, wire};
use weir_node::dev::{self, ClusterOptions};
use weir_raft::NodeId;

/// The released name of this module in log filters.
const LOG: &str = "weir::demo::cluster";

/// In-process nodes with the demo's policy.
pub(crate) struct Cluster {
    nodes: dev::Cluster,
    target: TargetName,
}

impl Cluster {
    /// Starts the nodes with the targets of the woken and the sleeping fleet.
    pub(crate) async fn start(nodes: usize, plan: &Plan) -> anyhow::Result<Cluster> {
        let policy = policy(&plan.workload, &plan.provider);
        let policies = [Gate::WOKEN, Gate::SLEEPING].map(|gate| (gate.target, policy.clone()));
        Cluster::with_policies(nodes, policies).await
    }

    /// Starts the nodes, waits for leaders and applies the policies of some targets, which must be of one pool.
    pub(crate) async fn with_policies<const N: usize>(
        nodes: usize,
        policies: [(&str, wire::Policy); N],
    ) -> anyhow::Result<Cluster> {
        let options = ClusterOptions {
            nodes,
            ..ClusterOptions::default()
        };
        let nodes = dev::Cluster::start(options).await?;
        nodes.ready(CLUSTER_START_MAX).await?;
        let cluster = Cluster {
            nodes,
            target: TargetName::new(policies.first().map_or("", |it| it.0))?,
        };
        for (target, policy) in policies {
            cluster.put_policy(target, policy).await?;
        }
        Ok(cluster)
    }

    /// One client per worker process, with default options.
    pub(crate) fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        (0..count).map(|_| self.client()).collect()
    }

    /// Kills the leader of the target's shard, and returns its id.
    pub(crate) async fn kill_leader(&mut self) -> anyhow::Result<NodeId> {
        let leader = self.nodes.leader_of_target(&self.target);
        let leader = leader.context("the target's shard has no leader")?;
        self.nodes.kill(leader).await?;
        Ok(leader)
    }

    /// Stops the nodes and removes their data.
    pub(crate) async fn shutdown(self) {
        self.nodes.shutdown().await;
    }

    /// A client with default options.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::new(Options::new(self.nodes.client_addresses()))?)
    }

    /// Applies the policy. Retries, since the cluster may not answer right after its start.
    async fn put_policy(&self, target: &str, policy: wire::Policy) -> anyhow::Result<()> {
        let client = self.client()?;
        let deadline = Instant::now() + CLUSTER_START_MAX;
        loop {
            match client.put_target(target, policy.clone(), None).await {
                Ok(_taken) => return Ok(()),
                Err(error) if error.is_retryable() && Instant::now() < deadline => {
                    tracing::debug!(target: LOG, %error, "the cluster is not ready");
                    sleep(POLICY_RETRY).await;
                }
                Err(error) => return Err(error).context("cannot apply the policy"),
            }
        }
    }
}
