//! Finds listed servers that belong to another cluster, as a node does that was started without `--join`.
//!
//! A client stays with the cluster that answers first. So a gateway could find no targets there, and a backup could be empty.

use futures::future::join_all;
use std::time::Duration;
use tokio::time::timeout;
use tonic::transport::Endpoint;
use weir_client::Client;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;
use weir_proto::v1::{RoutesRequest, RoutesResponse};

/// How long a server may take to name its cluster. A silent one delays a command by that much, and is no stranger.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Listed servers that are not all of one cluster.
pub(crate) struct Mixture {
    /// Those outside the cluster that has most of them, or else most members. None if no cluster has.
    pub(crate) strangers: Vec<String>,
    /// What is wrong, and the remedy.
    pub(crate) message: String,
}

/// `None` if all `servers` that answer are of one cluster. The `client` only lends its credentials.
pub(crate) async fn among(client: &Client, servers: &[String]) -> Option<Mixture> {
    if servers.len() < 2 {
        return None;
    }
    let asks = (servers.iter()).map(|it| timeout(ANSWER_WITHIN, routes_at(client, it)));
    let answers = servers.iter().zip(join_all(asks).await);
    let answers = Vec::from_iter(answers.filter_map(|(server, it)| Some((server, it.ok()??))));
    let size = |of: &RoutesResponse| {
        let alike = answers.iter().filter(|it| it.1.cluster_id == of.cluster_id);
        (alike.count(), of.nodes.len())
    };
    let (member, largest) = answers.iter().max_by_key(|it| size(&it.1))?;
    let others = Vec::from_iter(
        answers
            .iter()
            .filter(|it| it.1.cluster_id != largest.cluster_id),
    );
    let message = format!(
        "{} belongs to another cluster than {member}; list only the nodes of one. A node that begins without --join founds its own",
        others.first()?.0
    );
    let is_clear = others.iter().all(|it| size(&it.1) < size(largest));
    let strangers = others
        .iter()
        .filter(|_| is_clear)
        .map(|it| it.0.clone())
        .collect();
    Some(Mixture { strangers, message })
}

async fn routes_at(client: &Client, server: &str) -> Option<RoutesResponse> {
    let address = server.trim().rsplit("://").next()?;
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    let mut node = ClusterServiceClient::new(client.connect(endpoint).await.ok()?);
    Some(node.routes(RoutesRequest {}).await.ok()?.into_inner())
}
