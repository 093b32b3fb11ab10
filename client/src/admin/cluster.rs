//! Requests about the running cluster: its routes, its status and its leaders.

use crate::limits::ADMIN_FIRST_TIMEOUTS;
use crate::routing::leaders::Address;
use crate::shared::Destination;
use crate::transport::operator::operator_rpc;
use crate::{Client, Error, wire};
use tokio::task::JoinSet;
use weir_admission::ShardId;

operator_rpc! {
    ClusterService.Routes(RoutesRequest) -> RoutesResponse, commits false;
    LivenessService.Liveness(LivenessRequest) -> LivenessResponse, commits false, on error crate::transport::rpc::too_old;
    ClusterService.Status(StatusRequest) -> StatusResponse, commits false;
    ClusterService.Transfer(TransferRequest) -> TransferResponse, commits false;
}

impl Client {
    /// Nodes, groups, leaders, terms and applied positions, collected by the first node that answers. If that reaches
    /// no majority, it may be the one that is cut off or has lost its data: then the seed that reaches the most counts.
    pub async fn status(&self) -> Result<wire::StatusResponse, Error> {
        let request = wire::StatusRequest { local: false };
        let reached = |status: &wire::StatusResponse| {
            status.nodes.iter().filter(|node| node.reachable).count()
        };
        let mut best = self.ask_any_node(request).await?;
        if 2 * reached(&best) > best.nodes.len() {
            return Ok(best);
        }
        let (shared, mut answers) = (&self.owner.shared, JoinSet::new());
        let asked = shared.node_for(None);
        for seed in shared.options.seeds.iter().filter(|it| ***it != *asked) {
            let (shared, seed) = (shared.clone(), Address::from(seed.as_str()));
            let [timeout, ..] = ADMIN_FIRST_TIMEOUTS;
            answers.spawn(async move { shared.send(None, &seed, &request, timeout).await });
        }
        for other in answers.join_all().await.into_iter().flatten() {
            if reached(&other) > reached(&best) {
                best = other;
            }
        }
        Ok(best)
    }

    /// The routes known to the first node that answers.
    pub async fn routes(&self) -> Result<wire::RoutesResponse, Error> {
        self.ask_any_node(wire::RoutesRequest {}).await
    }

    /// Transfers a shard's leadership to another node.
    pub async fn transfer(&self, shard: u32, to: u64) -> Result<(), Error> {
        let shards = self.learn_routes().await?.shards;
        if shard >= shards {
            let last = shards.saturating_sub(1);
            let message = format!("unknown shard {shard}, the cluster has shards 0 to {last}");
            return Err(Error::Invalid { message });
        }
        let destination = Destination::Shard(ShardId(shard));
        self.ask(&destination, wire::TransferRequest { shard, to })
            .await
            .map(|_| ())
    }

    /// Fetches the routes, and sends later requests by them.
    pub(crate) async fn learn_routes(&self) -> Result<wire::RoutesResponse, Error> {
        let routes = self.routes().await?;
        self.owner
            .shared
            .learn(&routes)
            .map_err(|error| Error::Internal {
                message: error.to_string(),
            })?;
        Ok(routes)
    }
}
