//! Idle connections neither lock out clients nor harm a node.

use crate::rig::{Rig, TARGET, probe};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_chaos::load::idle_connections::{HandshakeStage, IdleConnections, affordable};
use weir_client::{Call, Client, Outcome};
use weir_kit::{Cluster, Port};

/// File descriptors per node: far fewer than the connections.
const FILES: u32 = 256;
/// Idle connections that stay open.
const IDLE: usize = 1_000;
/// Connections opened at the same time, if one process may have that many.
const RUSH: usize = 10_000;
/// Longest time to serve a client on a busy machine.
const SERVED_MAX: Duration = Duration::from_secs(3);
/// The same for a client that connects during the rush: it is in the same accept queue, and the system retries its
/// SYN after one and three seconds.
const SERVED_IN_RUSH_MAX: Duration = Duration::from_secs(10);
/// Connections without a complete handshake are closed after this.
const CLOSED_MAX: Duration = Duration::from_secs(15);

/// Makes one call; returns how long it took.
async fn serve(client: &Client, id: &str, within: Duration) -> Duration {
    let begun = Instant::now();
    let call = Call::new(TARGET, "acme", "interactive")
        .id(id)
        .cost("requests", 1);
    let costs = [("requests", 1)];
    let served = async {
        client
            .admit_wait(&call)
            .await?
            .settle(Outcome::Ok, costs)
            .await
    };
    let served = timeout(within, served).await;
    let served = served.unwrap_or_else(|_| panic!("{id}: not served in {within:?}"));
    served.unwrap();
    begun.elapsed()
}

/// Makes one call with a new client, which has its own connections.
async fn serve_one(cluster: &Cluster, id: &str) -> Duration {
    serve(&cluster.client().unwrap(), id, SERVED_MAX).await
}

#[tokio::test]
async fn idle_connections_do_not_lock_out_clients() {
    let mut rig = Rig::start_limited(1_000, Duration::from_secs(2), FILES).await;
    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let address = rig.cluster.address(leader);
    let idle = IdleConnections::connect(&address, IDLE, &HandshakeStage::ALL)
        .await
        .unwrap();
    let mut slowest = Duration::ZERO;
    for number in 0..10 {
        slowest = slowest.max(serve_one(&rig.cluster, &format!("new.{number}")).await);
    }
    println!(
        "{} idle connections are open, {} were refused; the slowest client took {slowest:?}",
        idle.open(),
        idle.refused
    );
    assert!(idle.open() < FILES as usize);
    // Connections without a handshake are closed even if there is room.
    let silent = [HandshakeStage::Silent, HandshakeStage::PartialPreface];
    let silent = IdleConnections::connect(&address, 50, &silent)
        .await
        .unwrap();
    let until = Instant::now() + CLOSED_MAX;
    while silent.open() > 0 {
        assert!(Instant::now() < until, "{} are still open", silent.open());
        sleep(Duration::from_millis(100)).await;
    }
    serve_one(&rig.cluster, "last").await;
    rig.cluster.wait_until_whole().await.unwrap();
}

#[tokio::test]
async fn a_rush_of_connections_stops_no_node() {
    let mut rig = Rig::start_limited(1_000, Duration::from_secs(2), FILES).await;
    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let address = rig.cluster.address(leader);
    let count = affordable(RUSH);
    let rush = IdleConnections::connect(&address, count, &[HandshakeStage::Complete]);
    let connected = async {
        let mut slowest = Duration::ZERO;
        for number in 0..50 {
            let id = format!("regular.{number}");
            slowest = slowest.max(serve(&rig.client, &id, SERVED_MAX).await);
        }
        slowest
    };
    let new_clients = async {
        let mut slowest = Duration::ZERO;
        for number in 0..10 {
            let client = rig.cluster.client().unwrap();
            let id = format!("new.{number}");
            slowest = slowest.max(serve(&client, &id, SERVED_IN_RUSH_MAX).await);
        }
        slowest
    };
    serve(&rig.client, "first", SERVED_MAX).await;
    let begun = Instant::now();
    let (rush, connected_max, new_max) = tokio::join!(rush, connected, new_clients);
    let rush = rush.unwrap();
    println!(
        "{count} connections in {:?}: {} are open, {} were refused; the slowest call of a connected client took \
         {connected_max:?}, of a new one {new_max:?}",
        begun.elapsed(),
        rush.open(),
        rush.refused
    );
    drop(rush);
    serve_one(&rig.cluster, "last").await;
    rig.cluster.wait_until_whole().await.unwrap();
}

#[tokio::test]
async fn idle_connections_at_peer_and_admin_ports_lock_out_nobody() {
    let mut rig = Rig::start_limited(1_000, Duration::from_secs(2), FILES).await;
    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let admin = rig.cluster.address_of(leader, Port::Admin);
    let at_admin = IdleConnections::connect(&admin, 200, &HandshakeStage::ALL)
        .await
        .unwrap();
    let peer = rig.cluster.address_of(leader, Port::Peer);
    let at_peer = IdleConnections::connect(&peer, 200, &HandshakeStage::ALL)
        .await
        .unwrap();
    assert_eq!(probe(rig.cluster.host(leader), "/readyz").await.0, 200);
    // A restarted node can reach its peers despite the idle connections.
    let other = *rig.cluster.ids().iter().find(|id| **id != leader).unwrap();
    rig.cluster.take(other).unwrap().kill().await.unwrap();
    serve_one(&rig.cluster, "two are left").await;
    rig.cluster.start().await.unwrap();
    println!("{} and {} are open", at_admin.open(), at_peer.open());
    assert_eq!(probe(rig.cluster.host(leader), "/readyz").await.0, 200);
    serve_one(&rig.cluster, "last").await;
}
