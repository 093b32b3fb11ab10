//! What to do when the cluster does not answer: finds out what is behind each `--server`.

use super::CtlError;
use futures::future::join_all;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Endpoint;
use weir_client::{Client, Error};
use weir_node::admin::cluster::summary::is_shut_out;
use weir_node::plural::named;
use weir_proto::error::WireError;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;
use weir_proto::v1::{StatusRequest, StatusResponse};

/// Timeout of each step.
const FOUND_WITHIN: Duration = Duration::from_secs(2);

/// What is behind an address.
enum Found {
    /// A node that serves clients, and what it knows of the cluster.
    Node(StatusResponse),
    /// A node that does not tell this caller its status, and why.
    Refusal(String),
    /// Another port of a node, or another program.
    OtherPort,
    /// Nothing that answers.
    Nothing,
    /// This machine cannot resolve the name.
    Unresolved(std::io::Error),
}

/// The error, and what to do about it.
pub(super) async fn explain(client: &Client, error: &CtlError, servers: &[String]) -> String {
    let found = join_all(servers.iter().map(|server| look(client, server))).await;
    let status = found.iter().find_map(|found| match found {
        Found::Node(status) => Some(status),
        Found::Refusal(_) | Found::OtherPort | Found::Nothing | Found::Unresolved(_) => None,
    });
    let silent = status.map_or_else(Vec::new, silent_nodes);
    let no_quorum = status.is_some_and(|status| is_shut_out(silent.len(), status.nodes.len()));
    // The client library reports its last try, which may have been at any node.
    let last_try = matches!(error, CtlError::Client(Error::Unavailable { .. }));
    let runs = |found: &Found| matches!(found, Found::Node(_) | Found::Refusal(_));
    let mut text = if last_try && !found.iter().any(runs) {
        format!("error: no node serves clients at {}\n", servers.join(", "))
    } else if last_try && no_quorum {
        "error: the cluster has no quorum\n".to_owned()
    } else {
        format!("error: {error}\n")
    };
    for (server, found) in servers.iter().zip(&found) {
        text += &match found {
            Found::OtherPort => format!(
                "--server {server} may be a peer or metrics port; the client port is 7400 by default\n"
            ),
            Found::Refusal(why) => format!("--server {server} shows no status: {why}\n"),
            Found::Unresolved(error) => {
                format!("--server {server} cannot be resolved on this machine: {error}\n")
            }
            Found::Node(_) | Found::Nothing => continue,
        };
    }
    if !silent.is_empty() {
        let silent = named("node", &silent);
        text += &format!("no answer from {silent}; `weir ctl status` shows more\n");
    } else if last_try && found.iter().all(|found| matches!(found, Found::Nothing)) {
        text += "start the cluster, or name other nodes: --server HOST:PORT,HOST:PORT\n";
    }
    text
}

fn silent_nodes(status: &StatusResponse) -> Vec<u64> {
    let silent = status.nodes.iter().filter(|node| !node.reachable);
    silent.map(|node| node.node_id).collect()
}

async fn look(client: &Client, server: &str) -> Found {
    // A URL is no name: looking it up would always fail.
    let address = server.strip_prefix("http://").unwrap_or(server);
    if let Ok(Err(error)) = timeout(FOUND_WITHIN, lookup_host(address)).await {
        return Found::Unresolved(error);
    }
    let Ok(endpoint) = Endpoint::from_shared(format!("http://{address}")) else {
        return Found::Nothing;
    };
    let mut node = match timeout(FOUND_WITHIN, client.connect(endpoint)).await {
        Ok(Ok(channel)) => ClusterServiceClient::new(channel),
        Ok(Err(Error::Denied { .. })) => return Found::OtherPort,
        Ok(Err(_)) | Err(_) => return Found::Nothing,
    };
    match timeout(FOUND_WITHIN, node.status(StatusRequest { local: false })).await {
        Ok(Ok(status)) => Found::Node(status.into_inner()),
        // The server hangs, or has no room for another connection.
        Err(_) => Found::Nothing,
        Ok(Err(status)) if status.code() == Code::ResourceExhausted => Found::Nothing,
        Ok(Err(status)) if WireError::from_status(&status).is_some() => {
            Found::Refusal(status.message().to_owned())
        }
        Ok(Err(_)) => Found::OtherPort,
    }
}
