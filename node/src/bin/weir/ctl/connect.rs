//! Connections to one certain node.

use super::CtlError;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tonic::transport::Endpoint;
use weir_client::{Channel, Client, Error};
use weir_proto::error::{Reason, WireError};

/// Timeout of a connection, and of looking up a name.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// Connects to a node, which `who` names in errors. On an error no request was sent.
pub(super) async fn connect(
    client: &Client,
    address: &str,
    who: &str,
    answer_within: Duration,
) -> Result<Channel, CtlError> {
    let endpoint = Endpoint::from_shared(weir_proto::address::url(address))
        .map_err(CtlError::usage)?
        .connect_timeout(CONNECT_WITHIN)
        .timeout(answer_within);
    match client.connect(endpoint).await {
        Ok(channel) => Ok(channel),
        Err(denied @ Error::Denied { .. }) => Err(denied.into()),
        Err(_) => Err(unreachable_error(address, who).await),
    }
}

/// Distinguishes a node that is down from an address that the operator's machine cannot resolve.
async fn unreachable_error(address: &str, who: &str) -> CtlError {
    let message = match timeout(CONNECT_WITHIN, lookup_host(address)).await {
        Ok(Err(error)) => {
            format!("the address {address} of {who} cannot be resolved on this machine: {error}")
        }
        Ok(Ok(_)) | Err(_) => format!("{who} at {address} cannot be reached"),
    };
    CtlError::Wire(WireError::new(Reason::NoQuorum, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn message(address: &str) -> String {
        let client = Client::new(weir_client::Options::new([address])).unwrap();
        let connected = connect(&client, address, "node 7", CONNECT_WITHIN).await;
        connected.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn an_unresolvable_name_is_not_reported_as_a_node_that_is_down() {
        // Longer than DNS allows, so no name server is asked.
        let name = format!("{}:7400", "n".repeat(64));
        let unknown = message(&name).await;
        let expected = format!("the address {name} of node 7 cannot be resolved on this machine");
        assert!(unknown.starts_with(&expected), "{unknown}");
        // Nothing listens on this port.
        let down = message("127.0.0.1:1").await;
        assert_eq!(down, "node 7 at 127.0.0.1:1 cannot be reached");
    }
}
