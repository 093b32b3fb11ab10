//! Many clients, each with its own connections, that need the next leader at the same time.

use crate::rig::{exclusive, program};
use std::time::Duration;
use tokio::time::Instant;
use weir_chaos::load::client_fleet::ClientFleet;
use weir_chaos::load::overload::{TARGET, policy};
use weir_kit::Cluster;
use weir_kit::stats::percentile;

/// Clients of the leader. The bench `reconnect` measures ten thousand.
const CLIENTS: usize = 200;
/// Clients if a node has room for only 96 connections.
const CLIENTS_OF_FEW: usize = 120;
/// All clients are served within this, including the time without a leader.
const SERVED_WITHIN: Duration = Duration::from_secs(20);
/// Allowed connection attempts per client, on average.
const TRIES_EACH_MAX: usize = 100;

async fn all_go_to_the_next_leader(files: Option<u32>, clients: usize) {
    let _exclusive = exclusive().await;
    // One shard, so that one node leads for all clients.
    let mut cluster = Cluster::new(program(), 1).unwrap();
    if let Some(files) = files {
        cluster.limit_files(files);
    }
    cluster.start().await.unwrap();
    let client = cluster.client().unwrap();
    client.put_target(TARGET, policy(), None).await.unwrap();
    let leader = cluster.leader(TARGET).await.unwrap();
    let fleet = ClientFleet::new(&cluster.addresses(), clients).unwrap();
    let spread = Duration::from_secs(2);
    let first = fleet.call(TARGET, "first", spread, SERVED_WITHIN).await;
    assert_eq!(first.unserved, 0, "{:?}", first.after.last());

    cluster.take(leader).unwrap().kill().await.unwrap();
    let begun = Instant::now();
    let second = fleet
        .call(TARGET, "second", Duration::ZERO, SERVED_WITHIN)
        .await;
    let attempts = fleet.connect_attempts_since(begun);
    let [half, last] = [50, 100].map(|rank| percentile(second.after.clone(), rank));
    println!(
        "{files:?} files: half was served after {half:.2?}, the last after {last:.2?}; {} connections tried from \
         {:.2?} to {:.2?} in the middle",
        attempts.len(),
        percentile(attempts.clone(), 25),
        percentile(attempts.clone(), 75)
    );
    assert_eq!(second.unserved, 0);
    assert!(
        attempts.len() <= clients * TRIES_EACH_MAX,
        "{}",
        attempts.len()
    );
    drop(fleet);
    // No other node has failed.
    cluster.start().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_clients_of_a_dead_leader_are_served_by_the_next() {
    all_go_to_the_next_leader(None, CLIENTS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_clients_are_served_even_with_few_connections_per_node() {
    all_go_to_the_next_leader(Some(256), CLIENTS_OF_FEW).await;
}
