//! The client port, which gRPC and the HTTP API share.

use crate::process::WEIR;
use crate::support::{PATIENCE, TARGET, policy};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use weir_kit::http::Connection;
use weir_kit::{Cluster, until};
use weir_proto::v1 as wire;

/// The least that a node starts with: enough for 16 connections, of which 12 may speak HTTP/1.
const FEW_FILES: u32 = 176;

/// A connection over HTTP/2.
pub(crate) struct Http2(SendRequest<Bytes>);

impl Http2 {
    pub(crate) async fn over(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Http2 {
        let (sender, connection) = h2::client::handshake(io).await.unwrap();
        tokio::spawn(connection);
        Http2(sender)
    }

    pub(crate) async fn to(address: &str) -> Http2 {
        Http2::over(TcpStream::connect(address).await.unwrap()).await
    }

    /// Dropping the result resets the stream.
    async fn send(&self, path: &str, headers: &[(&str, &str)], body: &str) -> ResponseFuture {
        let mut request = http::Request::post(format!("http://localhost{path}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut sender = self.0.clone().ready().await.unwrap();
        let (answer, mut stream) = sender
            .send_request(request.body(()).unwrap(), false)
            .unwrap();
        // A refusal may have ended the stream.
        let _ = stream.send_data(body.to_owned().into(), true);
        answer
    }

    pub(crate) async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> http::Response<String> {
        let answer = self.send(path, headers, body).await.await;
        let (head, mut body) = answer.unwrap().into_parts();
        let mut text = String::new();
        while let Some(Ok(data)) = body.data().await {
            text += &String::from_utf8_lossy(&data);
        }
        http::Response::from_parts(head, text)
    }
}

/// Posts over HTTP/1.1, and returns all that is answered.
pub(crate) async fn post_once(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    body: &str,
) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close");
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    io.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    io.read_to_string(&mut answer).await.unwrap();
    answer
}

/// A call that takes all tokens of a minute.
fn call(wait_ms: u64) -> String {
    json!({"target": TARGET, "priority": "high", "cost": {"requests": 1, "tokens": 9000}, "wait_ms": wait_ms}).to_string()
}

/// One node whose target has no room for an hour, and the grant that has taken it.
async fn full_node(files: u32) -> (Cluster, String) {
    let mut cluster = Cluster::founded_by(1, WEIR, 1).unwrap();
    cluster.limit_files(files);
    cluster.set_variable("WEIR__HTTP__UNGATED_AFTER_MS", "3600000");
    cluster.start().await.unwrap();
    let mut policy = policy();
    for wire::Limit {
        per_us, burst_us, ..
    } in &mut policy.limits
    {
        (*per_us, *burst_us) = (3_600_000_000, Some(3_600_000_000));
    }
    let client = cluster.client().unwrap();
    client.put_target(TARGET, policy, None).await.unwrap();
    let mut connection = Connection::open(&cluster.address(1)).await.unwrap();
    let answer = connection.post("/v1/admit", &call(10_000)).await.unwrap();
    let answer: Value = serde_json::from_str(answer.body).unwrap();
    (cluster, answer["grant"].as_str().unwrap().into())
}

async fn are_waiting(cluster: &Cluster, calls: u32) -> bool {
    let metrics = cluster.host(1).metrics().await.unwrap();
    let sum = |name| metrics.sum(name, "").unwrap_or(0.0);
    ["weir_long_polls", "weir_queue_depth"].map(sum) == [f64::from(calls); 2]
}

async fn until_waiting(cluster: &Cluster, calls: u32) {
    let wait = async || are_waiting(cluster, calls).await;
    assert!(until(PATIENCE, wait).await, "{calls} calls never wait");
}

#[tokio::test]
async fn one_connection_carries_grpc_and_json_each_within_its_own_bounds() {
    let (cluster, _) = full_node(1024).await;
    let both = Http2::to(&cluster.address(1)).await;
    let (grpc, empty) = (("content-type", "application/grpc"), "\0\0\0\0\0");
    let routes = "/weir.v1.ClusterService/Routes";
    let cookie = ("cookie", &*"x".repeat(40_000));
    let answer = both.post(routes, &[grpc], empty).await;
    assert!(answer.body().contains(&cluster.address(1)), "{answer:?}");
    assert_eq!(
        both.post(routes, &[grpc, cookie], empty).await.status(),
        431
    );
    // A proxy passes on the headers of the call that it asks about.
    let passed_on = [grpc, cookie, ("grpc-timeout", "1m")];
    let answer = both.post("/v1/admit", &passed_on, &call(200)).await;
    assert_eq!(answer.status(), 429, "{answer:?}");

    let unfinished = http::Request::post(format!("http://localhost{routes}"));
    let unfinished = unfinished
        .header(grpc.0, grpc.1)
        .header("grpc-timeout", "50m");
    let mut sender = both.0.clone().ready().await.unwrap();
    let (answer, _open) = sender
        .send_request(unfinished.body(()).unwrap(), false)
        .unwrap();
    let status = tonic::Status::from_header_map(answer.await.unwrap().headers()).unwrap();
    assert_eq!(
        (status.code(), status.message()),
        (tonic::Code::Cancelled, "Timeout expired")
    );
}

#[tokio::test]
async fn a_page_of_another_site_cannot_call_grpc() {
    let (cluster, _) = full_node(1024).await;
    let browser = Http2::to(&cluster.address(1)).await;
    let (routes, empty) = ("/weir.v1.ClusterService/Routes", "\0\0\0\0\0");
    let answer = browser.post(routes, &[], empty).await;
    assert!(answer.body().contains(&cluster.address(1)), "{answer:?}");
    // All that a page may send without asking first.
    let origin = ("origin", "https://example.com");
    for headers in [&[origin][..], &[origin, ("content-type", "text/plain")]] {
        let answer = browser.post(routes, headers, empty).await;
        assert_eq!(answer.status(), 403, "{answer:?}");
    }
}

#[tokio::test]
async fn every_way_to_hang_up_gives_up_the_place() {
    let (cluster, _) = full_node(1024).await;
    let (address, poll) = (cluster.address(1), call(120_000));
    let request = format!(
        "POST /v1/admit HTTP/1.1\r\ncontent-length: {}\r\n\r\n{poll}",
        poll.len()
    );
    let mut streams = Vec::new();
    for behind in ["", "GET / HTTP/1.1\r\n\r\n", ""] {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream
            .write_all((request.clone() + behind).as_bytes())
            .await
            .unwrap();
        streams.push(stream);
    }
    let http2 = Http2::to(&address).await;
    let stream = http2.send("/v1/admit", &[], &poll).await;
    until_waiting(&cluster, 4).await;
    drop(stream);
    until_waiting(&cluster, 3).await;
    streams.pop().unwrap().set_zero_linger().unwrap();
    until_waiting(&cluster, 2).await;
    for stream in &mut streams {
        stream.shutdown().await.unwrap();
    }
    until_waiting(&cluster, 0).await;
}

#[tokio::test]
async fn a_node_full_of_long_polls_serves_grpc_and_releases_and_tells_all_when_it_stops() {
    let (mut cluster, grant) = full_node(FEW_FILES).await;
    let address = cluster.address(1);
    let closed = async || {
        let metrics = cluster.host(1).metrics().await.unwrap();
        metrics.sum("weir_connections", "port=\"client\"") <= Some(2.0)
    };
    assert!(until(PATIENCE, closed).await);
    let mut polls = Vec::new();
    for _ in 0..12 {
        let mut poll = Connection::open(&address).await.unwrap();
        poll.send("/v1/admit", &call(120_000)).await.unwrap();
        polls.push(poll);
    }
    until_waiting(&cluster, 12).await;
    let post = async |path, body: String| {
        post_once(TcpStream::connect(&address).await.unwrap(), path, &body).await
    };
    let refusal = post("/v1/admit", call(0)).await;
    for part in [
        "HTTP/1.1 503 ",
        "retry-after: 1\r\n",
        r#""reason":"OVERLOADED""#,
    ] {
        assert!(refusal.contains(part), "{refusal}");
    }
    let released = post("/v1/release", json!({"grant": grant}).to_string()).await;
    assert!(released.contains(r#""status":"applied""#), "{released}");
    cluster.client().unwrap().routes().await.unwrap();

    let stopped = cluster.take(1).unwrap().terminate(PATIENCE).await;
    assert!(stopped.unwrap().success());
    for poll in &mut polls {
        let answer = poll.answer().await.unwrap();
        assert!(
            answer.status == 503 && answer.body.contains("STOPPING"),
            "{answer:?}"
        );
    }
}

#[tokio::test]
async fn a_long_poll_takes_at_most_20_kb() {
    const POLLS: u32 = 2_000;
    const WAVE: u32 = 100;
    weir_node::files::raise_limit();
    let (cluster, _) = full_node(4096).await;
    let resident = || cluster.node(1).unwrap().resident_bytes().unwrap();
    let (mut sizes, mut polls) = (vec![resident()], Vec::new());
    let new_poll = async || {
        let mut poll = Connection::open(&cluster.address(1)).await.unwrap();
        poll.send("/v1/admit", &call(120_000)).await.unwrap();
        poll
    };
    for count in 1..=POLLS {
        polls.push(new_poll().await);
        if count % WAVE == 0 {
            let all_wait = async || {
                // A node that lags on a busy machine refuses some, which then ask again.
                for poll in polls.iter_mut().filter(|it| it.has_answer()) {
                    let answer = poll.answer().await.unwrap();
                    assert!(answer.body.contains("OVERLOADED"), "{answer:?}");
                    *poll = new_poll().await;
                }
                are_waiting(&cluster, count).await
            };
            assert!(until(PATIENCE, all_wait).await, "{count} calls never wait");
            sizes.push(resident());
        }
    }
    // The median, because a young node also grows by megabytes at once for reasons of its own.
    let mut growth = Vec::from_iter(sizes.windows(2).map(|it| it[1].saturating_sub(it[0])));
    growth.sort_unstable();
    let each = growth[growth.len() / 2] / u64::from(WAVE);
    println!("{each} bytes for each, of {growth:?}");
    assert!((1..=20_000).contains(&each), "{each} bytes for each");
}
