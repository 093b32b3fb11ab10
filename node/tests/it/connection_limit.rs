//! The error that clients get when a port is at its connection limit.

use crate::port::{Http2, post_once};
use crate::support::*;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use weir_node::listen::{Incoming, tcp};
use weir_node::metrics::Metrics;

/// A server that accepts a single connection.
async fn single_connection_server(for_clients: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (port_metrics, cut) = (
        Metrics::default().port_metrics("client"),
        CancellationToken::new(),
    );
    let mut incoming = Incoming::new(tcp(listener), 1, port_metrics, cut);
    if for_clients {
        incoming = incoming.for_clients(weir_node::no_room);
    }
    let (_reporter, service) = tonic_health::server::health_reporter();
    let server = Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(incoming));
    address
}

/// Makes one call on a connection of its own. On one that is being refused, only the first call learns the reason.
async fn ask(address: &str) -> Result<(), Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let channel = endpoint.connect_lazy();
    let mut client = HealthClient::new(channel);
    let asked = client.check(HealthCheckRequest::default());
    let answer = tokio::time::timeout(PATIENCE, asked).await.unwrap();
    answer.map(drop)
}

/// The refusal is distinguishable from a node that is down, and clear about nothing having happened.
async fn check_refusal() {
    for _ in 0..20 {
        // A server for each ask: the connection that takes its place makes no call, and is evicted after a second.
        let address = single_connection_server(true).await;
        let taken = TcpStream::connect(&address).await.unwrap();
        let status = ask(&address).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
        drop(taken);
        let began = tokio::time::Instant::now();
        while ask(&address).await.is_err() {
            assert!(began.elapsed() < PATIENCE);
        }
    }
}

#[tokio::test]
async fn a_refused_client_learns_the_reason() {
    check_refusal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_client_with_several_threads_learns_the_reason() {
    check_refusal().await;
}

#[tokio::test]
async fn other_ports_refuse_without_a_reason() {
    let address = single_connection_server(false).await;
    let _taken = TcpStream::connect(&address).await.unwrap();
    let status = ask(&address).await.unwrap_err();
    assert_ne!(status.code(), Code::ResourceExhausted, "{status:?}");
}

#[tokio::test]
async fn a_refused_caller_of_the_http_api_gets_a_problem() {
    let full = async || {
        let address = single_connection_server(true).await;
        let taken = TcpStream::connect(&address).await.unwrap();
        (taken, TcpStream::connect(&address).await.unwrap())
    };
    let overloaded = r#""reason":"OVERLOADED""#;
    let (_taken, refused) = full().await;
    let answer = post_once(refused, "/v1/admit", &" ".repeat(30_000)).await;
    for part in [
        "HTTP/1.1 503 ",
        "retry-after: 1\r\n",
        "application/problem+json",
        overloaded,
    ] {
        assert!(answer.contains(part), "{answer}");
    }
    let (_taken, refused) = full().await;
    let answer = Http2::over(refused)
        .await
        .post("/v1/admit", &[], "{}")
        .await;
    assert_eq!(answer.status(), 503);
    assert_eq!(answer.headers()["retry-after"], "1");
    assert!(answer.body().contains(overloaded), "{answer:?}");
}
