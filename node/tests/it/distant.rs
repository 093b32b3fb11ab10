//! Callers far from the cluster, with default settings on both sides.

use crate::support::*;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::transport::Endpoint;
use weir_client::{Call, Client, Options, Outcome, wire};

/// A client that reaches a single node over a link with this round trip.
async fn distant_client(node: String, round_trip: Duration) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let link = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let options = Options::new([&node]).connector(Arc::new(move |_| link.connect_lazy()));
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            tokio::spawn(relay(near, node.clone(), round_trip));
        }
    });
    Client::new(options).unwrap()
}

async fn relay(near: TcpStream, node: String, round_trip: Duration) -> std::io::Result<()> {
    // TCP's handshake.
    sleep(round_trip).await;
    let (near, far) = (
        near.into_split(),
        TcpStream::connect(node).await?.into_split(),
    );
    tokio::try_join!(
        delay(near.0, far.1, round_trip / 2),
        delay(far.0, near.1, round_trip / 2)
    )?;
    Ok(())
}

async fn delay(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    by: Duration,
) -> std::io::Result<()> {
    to.as_ref().set_nodelay(true)?;
    let (sent, mut under_way) = mpsc::channel(1_024);
    tokio::spawn(async move {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let _ = sent
                .send((Instant::now() + by, buffer[..read].to_vec()))
                .await;
        }
    });
    while let Some((arrives_at, bytes)) = under_way.recv().await {
        sleep_until(arrives_at).await;
        to.write_all(&bytes).await?;
    }
    Ok(())
}

async fn calls_start_and_are_charged_once(round_trip: Duration) {
    const CALLS: u64 = 4;
    let cluster = start(1).await;
    let node = cluster.client_addresses().remove(0);
    let operator = Client::new(Options::new([&node])).unwrap();
    let policy = wire::Policy {
        reply_window_us: None,
        ..policy()
    };
    operator.put_target(TARGET, policy, None).await.unwrap();
    let client = distant_client(node, round_trip).await;
    for _ in 0..CALLS {
        let call = Call::new(TARGET, "acme", "high").cost("requests", 1);
        let admitted = timeout(PATIENCE, client.admit_wait(&call)).await;
        let guard = admitted.expect("the call starts").unwrap();
        assert!(!guard.is_ungated());
        guard.settle(Outcome::Ok, [("requests", 1)]).await.unwrap();
    }
    let stats = client.shutdown().await;
    // Without a window of its own, the first grant of every call would be late.
    assert!(stats.late_answers < CALLS, "{stats:?}");
    assert_eq!(used(&cluster).await, [CALLS, 0]);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_caller_150_ms_away_starts() {
    calls_start_and_are_charged_once(Duration::from_millis(150)).await;
}

#[tokio::test]
async fn a_caller_300_ms_away_starts() {
    calls_start_and_are_charged_once(Duration::from_millis(300)).await;
}
