//! The resident memory of real processes whose state does not grow.

use crate::accounts::parsed;
use crate::process::WEIR;
use crate::support::{PATIENCE, TARGET};
use futures::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep};
use weir_client::{Answer, Call, Client, Mode};
use weir_kit::http::Connection;
use weir_kit::{Cluster, until};

const WIDE: &str = "
    priority = [{ name = 'high', weight = 1 }]
    limit = [{ dimension = 'requests', cap = 1000000000, per = '24h', burst = '24h', initial_use = 'empty' }]";

/// Starts the nodes, and returns a client of their one target.
async fn start(cluster: &mut Cluster) -> Client {
    cluster.start().await.unwrap();
    let client = Client::new(cluster.options().mode(Mode::Closed)).unwrap();
    let put = async || Ok(client.put_target(TARGET, parsed(WIDE), None).await?);
    cluster.retry(PATIENCE, put).await.unwrap();
    client
}

/// Takes a grant that is never released.
async fn hold(client: &Client) {
    let call = Call::new(TARGET, "acme", "high").cost("requests", 1);
    if let Ok(Answer::Admitted(guard)) = client.try_admit(&call, None).await {
        let _kept = guard.detach();
    }
}

/// Makes the node take a snapshot, by a new entry and a backup. Returns its bytes.
async fn take_snapshot(client: &Client) -> u64 {
    hold(client).await;
    let (mut backup, mut bytes) = (client.backup().await.unwrap(), 0);
    while let Some(chunk) = backup.chunk().await.unwrap() {
        bytes += chunk.len() as u64;
    }
    bytes
}

#[tokio::test]
async fn snapshots_leave_no_memory_behind() {
    const GRANTS: u64 = 12_000;
    const SNAPSHOTS: u32 = 12;
    let mut cluster = Cluster::founded_by(1, WEIR, 1).unwrap();
    cluster.set_variable("WEIR__HISTORY__RETENTION_HOURS", "0");
    let client = start(&mut cluster).await;
    let resident = || cluster.node(1).unwrap().resident_bytes().unwrap();
    // Loads the code of snapshots.
    take_snapshot(&client).await;
    let is_filled = async || {
        join_all((0..500).map(|_| hold(&client))).await;
        client.get_target(TARGET).await.unwrap().limits[0].used >= GRANTS
    };
    assert!(until(PATIENCE, is_filled).await);

    let (before, mut bytes) = (resident(), 0);
    for _ in 0..SNAPSHOTS {
        bytes = take_snapshot(&client).await;
    }
    let is_back = until(PATIENCE, async || resident() < before + 3 * bytes).await;
    let seen = format!(
        "from {before} to {} bytes, with snapshots of {bytes}",
        resident()
    );
    println!("{seen}");
    assert!(is_back, "{seen}");
}

/// Makes 25 calls a second for ever and releases them, with a new connection for every hundred.
async fn call_steadily(address: String) {
    let call = json!({"target": TARGET, "cost": {"requests": 1}}).to_string();
    let mut pace = interval(Duration::from_millis(40));
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        let mut connection = Connection::open(&address).await.unwrap();
        for _ in 0..100 {
            pace.tick().await;
            let answer = connection.post("/v1/admit", &call).await.unwrap();
            let answer: Value = serde_json::from_str(answer.body).unwrap();
            if let Some(grant) = answer.get("grant") {
                let release = json!({"grant": grant}).to_string();
                connection.post("/v1/release", &release).await.unwrap();
            }
        }
    }
}

/// The mean resident bytes of each node over this many seconds.
async fn mean_resident(cluster: &Cluster, seconds: u64) -> Vec<u64> {
    let mut sums = vec![0; cluster.ids().len()];
    for _ in 0..seconds {
        sleep(Duration::from_secs(1)).await;
        for (sum, id) in sums.iter_mut().zip(cluster.ids()) {
            *sum += cluster.node(id).unwrap().resident_bytes().unwrap();
        }
    }
    sums.into_iter().map(|sum| sum / seconds).collect()
}

#[tokio::test]
#[ignore = "takes 40 minutes, so .ci/nightly runs it"]
async fn leader_and_followers_stay_the_same_size_under_a_steady_load() {
    const QUARTER_S: u64 = 600;
    const CALLERS: usize = 40;
    let mut cluster = Cluster::new(WEIR, 16).unwrap();
    let client = start(&mut cluster).await;
    // A caller that dies must not keep the node from forgetting the later calls.
    hold(&client).await;
    let addresses = cluster.addresses().into_iter().cycle().take(CALLERS);
    let load = join_all(addresses.map(call_steadily));
    let measure = async {
        let mut quarters = Vec::new();
        for _ in 0..4 {
            quarters.push(mean_resident(&cluster, QUARTER_S).await);
        }
        quarters
    };
    let quarters = tokio::select! {
        quarters = measure => quarters,
        _ = load => unreachable!("the callers never end"),
    };
    let calls = client.get_target(TARGET).await.unwrap().limits[0].used;
    println!("resident bytes in each quarter of {calls} calls: {quarters:?}");
    assert!(calls > 4 * QUARTER_S * 300, "too few calls to judge");
    for (second, last) in quarters[1].iter().zip(&quarters[3]) {
        assert!(*last <= second + second / 10, "from {second} to {last}");
    }
}
