//! A client that does not read its answers is disconnected, and memory for them is bounded.

use crate::rig::{Rig, TARGET};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};
use weir_chaos::load::frames::{
    INITIAL_WINDOW_SIZE, PREFACE, SETTINGS, call, frame, message, setting,
};
use weir_client::wire::Policy;

const LIST: &str = "/weir.v1.TargetsService/ListTargets";
/// Number of connections, and of calls on each.
const CONNECTIONS: usize = 4;
const CALLS: u32 = 250;
/// Tenants in the policy: enough for an answer of more than 1 MiB.
const TENANTS: u64 = 9_000;
/// Allowed memory growth: far less than the size of all answers.
const GROWTH_MAX: u64 = 256 * 1024 * 1024;
/// A connection with unread answers is closed within this.
const CLOSED_MAX: Duration = Duration::from_secs(15);

/// Makes many calls, but gives the node no flow-control window for the answers.
async fn call_without_reading(address: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let closed = setting(INITIAL_WINDOW_SIZE, 0);
    let mut bytes = [PREFACE, &frame(SETTINGS, 0, 0, &closed)].concat();
    for number in 0..CALLS {
        bytes.extend(call(2 * number + 1, LIST, &[], &message(false, 0, &[])));
    }
    stream.write_all(&bytes).await.unwrap();
    stream
}

/// True once the other side has closed the connection. Discards everything read.
fn is_closed(stream: &TcpStream) -> bool {
    let mut buffer = [0; 4096];
    loop {
        match stream.try_read(&mut buffer) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }
}

#[tokio::test]
async fn unread_answers_are_bounded_and_their_connections_closed() {
    let mut rig = Rig::start(1_000, Duration::from_secs(2)).await;
    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let target = rig.target().await;
    let weight = |number| (format!("{number:0120}"), 7);
    let large = Policy {
        tenant_weights: (0..TENANTS).map(weight).collect(),
        ..target.policy.unwrap()
    };
    rig.client.put_target(TARGET, large, None).await.unwrap();
    let node = rig.cluster.node(leader).unwrap();
    let before = node.resident_bytes().unwrap();
    let mut slow = Vec::new();
    for _ in 0..CONNECTIONS {
        slow.push(call_without_reading(&rig.cluster.address(leader)).await);
    }
    // Calls beyond the memory limit were refused and take no memory.
    let (begun, mut most) = (Instant::now(), 0);
    while !slow.iter().any(is_closed) {
        most = most.max(node.resident_bytes().unwrap());
        assert!(begun.elapsed() < CLOSED_MAX, "not closed");
        sleep(Duration::from_millis(50)).await;
    }
    println!(
        "closed after {:?}; {} KiB before, {} KiB at most",
        begun.elapsed(),
        before / 1024,
        most / 1024
    );
    assert!(most < before + GROWTH_MAX, "{before} -> {most} bytes");
    // A client that reads gets its answer.
    let listed = rig.client.list_targets().await.unwrap();
    assert_eq!(listed.targets.len(), 1);
    rig.cluster.wait_until_whole().await.unwrap();
}
