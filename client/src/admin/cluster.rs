//! Requests about the running cluster: its routes, its status and its leaders.

use crate::limits::SECOND_OPINION_WITHIN;
use crate::routing::leaders::Address;
use crate::shared::Destination;
use crate::transport::connections::Try;
use crate::{Client, Error, wire};
use tokio::task::JoinSet;
use weir_admission::ShardId;

/// How much of the cluster a status shows: whether no other can be better, whether it has a leader, and how many nodes answered.
/// Edge nodes that are cut off together can outnumber the voters, but lead nothing.
fn reach_of(status: &wire::StatusResponse) -> (bool, bool, usize) {
    let reached = status.nodes.iter().filter(|node| node.reachable).count();
    let mut groups = status.nodes.iter().flat_map(|node| &node.groups);
    let has_leader = groups.any(|it| it.role() == wire::GroupRole::Leader);
    let is_whole = reached == status.nodes.len();
    let has_majority = has_leader && 2 * reached > status.nodes.len();
    (is_whole || has_majority, has_leader, reached)
}

impl Client {
    /// Nodes, groups, leaders, terms and applied positions, collected by a node that reaches a majority. The first node that
    /// answers may be one that is cut off or has lost its data: then all seeds are asked, and the one that sees the most counts.
    pub async fn status(&self) -> Result<wire::StatusResponse, Error> {
        let request = wire::StatusRequest { local: false };
        let mut best = self.ask_any_node(request).await?;
        let (shared, mut answers) = (&self.owner.shared, JoinSet::new());
        for seed in shared.options.seeds.iter().filter(|_| !reach_of(&best).0) {
            let (shared, seed) = (shared.clone(), Address::from(seed.as_str()));
            answers.spawn(async move {
                let at = Try::at(&seed, SECOND_OPINION_WITHIN);
                shared.send(None, at, &request).await
            });
        }
        while !reach_of(&best).0
            && let Some(answer) = answers.join_next().await
        {
            if let Ok(Ok(other)) = answer
                && reach_of(&other) > reach_of(&best)
            {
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
            return Err(Error::invalid(message));
        }
        let destination = Destination::Shard(ShardId(shard));
        let request = wire::TransferRequest { shard, to };
        self.ask(&destination, request).await.map(drop)
    }

    /// Fetches the routes, and sends later requests by them.
    pub(crate) async fn learn_routes(&self) -> Result<wire::RoutesResponse, Error> {
        let routes = self.routes().await?;
        let learned = self.owner.shared.learn(&routes);
        learned.map_err(|error| Error::internal(error.to_string()))?;
        Ok(routes)
    }
}
