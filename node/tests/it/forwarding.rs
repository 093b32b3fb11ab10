//! Clients of gRPC that reach followers, but not the leader.

use crate::frontend::secure;
use crate::support::*;
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint, Uri};
use weir_client::{Call, Client, Extension, Options, Outcome};
use weir_proto::FORWARD_HEADER;
use weir_proto::error::Reason;

/// A channel that works unless it leads to the `closed` address.
fn connect(endpoint: &Endpoint, closed: &str) -> Channel {
    let address = endpoint.uri().authority().unwrap();
    if address.as_str() != closed {
        return endpoint.connect_lazy();
    }
    endpoint.connect_with_connector_lazy(tower::service_fn(|_: Uri| async {
        Err::<TokioIo<TcpStream>, _>(io::Error::from(io::ErrorKind::ConnectionRefused))
    }))
}

#[tokio::test]
async fn a_client_that_reaches_only_followers_is_admitted_and_charged_for_its_use() {
    let cluster = start_with_target(3).await;
    // The leader judges a forwarded credential again.
    let ops = secure(&cluster).await;
    let cut_off = leader_now(&cluster).await;
    let (_, config) = cluster.nodes().find(|it| it.0 == cut_off).unwrap();
    let closed = config.listen.client.clone();
    let options = Options::new(cluster.client_addresses()).token("fleet");
    let options = options.connector(Arc::new(move |it: Endpoint| connect(&it, &closed)));
    let client = Client::new(options).unwrap();
    let call = Call::new(TARGET, "acme", "high");
    let call = call.cost("requests", 1).cost("tokens", 10);
    let admit = async || {
        let admitted = timeout(PATIENCE, client.admit_wait(&call)).await;
        let guard = admitted.expect("the call starts").unwrap();
        assert!(!guard.is_ungated());
        guard
    };

    let guard = admit().await;
    let extension = guard.extend().await.unwrap();
    let is_extended = matches!(extension, Extension::Extended { .. });
    assert!(is_extended, "{extension:?}");
    guard.settle(Outcome::Ok, [("tokens", 7)]).await.unwrap();
    admit().await.not_sent().await.unwrap();

    let stats = client.shutdown().await;
    assert_eq!((stats.outages, stats.releases_lost), (0, 0), "{stats:?}");
    let limits = ops.get_target(TARGET).await.unwrap().limits;
    assert_eq!(Vec::from_iter(limits.iter().map(|it| it.used)), [1, 7]);
    // Another leader would have needed no forwarding.
    assert_eq!(leader_now(&cluster).await, cut_off);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_client_that_names_a_region_without_a_branch_goes_through_a_follower_too() {
    let cluster = start_with_target(3).await;
    let cut_off = leader_now(&cluster).await;
    let (_, config) = cluster.nodes().find(|it| it.0 == cut_off).unwrap();
    let closed = config.listen.client.clone();
    let options = Options::new(cluster.client_addresses()).region("us");
    let options = options.connector(Arc::new(move |it: Endpoint| connect(&it, &closed)));
    let client = Client::new(options).unwrap();
    let call = Call::new(TARGET, "acme", "high").cost("requests", 1);
    let admitted = timeout(PATIENCE, client.admit_wait(&call)).await;
    assert!(!admitted.expect("the call starts").unwrap().is_ungated());
    assert_eq!(leader_now(&cluster).await, cut_off);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_follower_forwards_only_the_calls_that_ask_for_it() {
    let cluster = start_with_target(3).await;
    let mut node = admission(&cluster, follower(&cluster));
    let with_header = |value: &'static str| {
        let (mut request, value) = (Request::new(ask("job")), MetadataValue::from_static(value));
        request.metadata_mut().insert(FORWARD_HEADER, value);
        request
    };
    let redirected = node.admit(ask("job")).await.unwrap_err();
    assert_eq!(reason(&redirected), Reason::NotLeader);
    let refused = node.admit(with_header("true")).await.unwrap_err();
    assert_eq!(reason(&refused), Reason::Malformed);
    assert_eq!(used(&cluster).await, [0, 0]);

    let answer = retry(async || node.admit(with_header("1")).await).await;
    assert!(admitted(answer.get_ref()).grant.is_some());
    assert_eq!(used(&cluster).await, [1, 10]);
    cluster.shutdown().await;
}
