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

/// The `servers` outside the cluster that has most of them, or else most members. The `client` only lends its credentials.
pub(crate) async fn among(client: &Client, servers: &[String]) -> Vec<String> {
    if servers.len() < 2 {
        return Vec::new();
    }
    let asks = (servers.iter()).map(|it| timeout(ANSWER_WITHIN, routes_at(client, it)));
    let answers = servers.iter().zip(join_all(asks).await);
    let answers = Vec::from_iter(answers.filter_map(|(server, it)| Some((server, it.ok()??))));
    let size = |of: &RoutesResponse| {
        let alike = answers.iter().filter(|it| it.1.cluster_id == of.cluster_id);
        (alike.count(), of.nodes.len())
    };
    // Of equal ones, that of the first server wins.
    let ours = answers.iter().rev().max_by_key(|it| size(&it.1));
    let is_stranger = |of: &RoutesResponse| ours.is_some_and(|it| it.1.cluster_id != of.cluster_id);
    let strangers = answers.iter().filter(|it| is_stranger(&it.1));
    strangers.map(|it| it.0.clone()).collect()
}

/// What is wrong with a stranger, and the remedy.
pub(crate) fn explain(server: &str) -> String {
    format!(
        "{server} belongs to another cluster than the other servers; leave it out, or if it should be a member, start it again \
         with an empty data directory and --join"
    )
}

async fn routes_at(client: &Client, server: &str) -> Option<RoutesResponse> {
    let address = server.trim().rsplit("://").next()?;
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    let mut node = ClusterServiceClient::new(client.connect(endpoint).await.ok()?);
    Some(node.routes(RoutesRequest {}).await.ok()?.into_inner())
}
