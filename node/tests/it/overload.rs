//! An overloaded node refuses requests at once, and allows for its own lag.

use crate::process::WEIR;
use crate::support::*;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use weir_admission::{
    Admit, Amounts, DimensionName, Operation, Principal, PriorityName, TargetName, TenantName,
};
use weir_node::dev::{Cluster, ClusterOptions};
use weir_node::limits::{LAG_SAMPLE_IDLE_EVERY, SUBMISSION_OPERATIONS_MAX};
use weir_node::shards::Shards;
use weir_node::shards::batch::SubmitError;
use weir_proto::error::Reason;
use weir_raft::{NodeId, Timing};

fn operation(number: u64) -> Operation {
    let requests = DimensionName::new("requests").unwrap();
    Operation::from(Admit {
        target: TargetName::new(TARGET).unwrap(),
        tenant: TenantName::new("acme").unwrap(),
        principal: Principal::new("anonymous").unwrap(),
        priority: PriorityName::new("low").unwrap(),
        admission_id: number.to_string().into_bytes().into(),
        attempt: 1,
        ask: 1,
        cost: Amounts::new(vec![(requests, 1)]).unwrap(),
        cost_max: Amounts::default(),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        labels: weir_admission::Labels::NONE,
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

fn others(cluster: &Cluster, leader: NodeId) -> Vec<NodeId> {
    cluster
        .nodes()
        .map(|(node, _)| node)
        .filter(|node| *node != leader)
        .collect()
}

/// Fills the queue of the target's shard until it refuses.
async fn fill(shards: &Shards, tasks: &mut JoinSet<Result<usize, SubmitError>>) {
    let shard = shards.shard_of(&TargetName::new(TARGET).unwrap());
    for frame in 0.. {
        let from = frame * SUBMISSION_OPERATIONS_MAX as u64;
        let operations = (from..from + SUBMISSION_OPERATIONS_MAX as u64)
            .map(operation)
            .collect();
        let shards = shards.clone();
        let mut submitted = Box::pin(async move {
            shards
                .submit(shard, operations, None)
                .await
                .map(|outcomes| outcomes.len())
        });
        // The first poll queues or refuses it.
        let first = futures::poll!(&mut submitted);
        match first {
            std::task::Poll::Ready(Err(SubmitError::Overloaded { .. })) => return,
            std::task::Poll::Ready(other) => panic!("{other:?}"),
            std::task::Poll::Pending => {
                tasks.spawn(submitted);
            }
        }
    }
}

/// Time within which a full node must answer.
const AT_ONCE: Duration = Duration::from_millis(50);

#[tokio::test]
async fn a_full_queue_refuses_at_once() {
    // With a long lease the leader notices late that it has no quorum, so its queue stays full.
    let timing = Timing {
        heartbeat_ms: 1_000,
        election_min_ms: 10_000,
        election_max_ms: 20_000,
    };
    let mut cluster = start_with(ClusterOptions {
        timing,
        ..options()
    })
    .await;
    let leader = leader(&cluster);
    let mut client = admission(&cluster, leader);
    let grant = client.admit(ask("before")).await.unwrap().into_inner();
    let grant = admitted(&grant).grant.unwrap();
    for other in others(&cluster, leader) {
        cluster.kill(other).await.unwrap();
    }
    let mut accepted = JoinSet::new();
    let mut waits = Vec::new();
    while waits.len() < 11 {
        fill(cluster.shards(leader).unwrap(), &mut accepted).await;
        let begun = Instant::now();
        let refused = client.admit(ask("refused")).await.unwrap_err();
        let error = error(&refused);
        // Asks that waited for a second are dropped, which makes room; then the queue is filled again.
        if error.reason != Reason::NoQuorum {
            waits.push(begun.elapsed());
            assert_eq!(error.reason, Reason::Overloaded, "{error}");
            let pause = error.retry_after.unwrap();
            assert!(
                pause > Duration::ZERO && pause <= Duration::from_secs(1),
                "{error}"
            );
        }
    }
    waits.sort_unstable();
    assert!(waits[waits.len() / 2] < AT_ONCE, "{waits:?}");
    // A release is not refused, but cannot be decided without a quorum.
    let unanswered = client.release(release(grant)).await.unwrap_err();
    assert!(
        matches!(
            reason(&unanswered),
            Reason::NoQuorum | Reason::OutcomeUnknown
        ),
        "{unanswered:?}"
    );
    while let Some(answer) = accepted.join_next().await {
        let error = answer.unwrap().unwrap_err();
        assert!(
            matches!(error, SubmitError::NoQuorum | SubmitError::Unknown),
            "{error}"
        );
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_full_queue_drains_and_lets_releases_through() {
    let cluster = start_with_target(3).await;
    let leader = leader(&cluster);
    let mut client = admission(&cluster, leader);
    let grant = client.admit(ask("before")).await.unwrap().into_inner();
    let grant = admitted(&grant).grant.unwrap();
    let mut accepted = JoinSet::new();
    fill(cluster.shards(leader).unwrap(), &mut accepted).await;
    // On a busy machine the shard may briefly lack a quorum, but it never refuses a release as overloaded.
    retry(async || {
        let released = client.release(release(grant)).await;
        if let Err(status) = &released {
            assert_ne!(reason(status), Reason::Overloaded, "{status:?}");
        }
        released
    })
    .await;
    // Everything accepted is answered, one outcome per operation.
    while let Some(answer) = accepted.join_next().await {
        match answer.unwrap() {
            Ok(outcomes) => assert_eq!(outcomes, SUBMISSION_OPERATIONS_MAX),
            Err(error) => assert!(
                matches!(
                    error,
                    SubmitError::Overloaded { .. } | SubmitError::NoQuorum
                ),
                "{error}"
            ),
        }
    }
    retry(async || client.admit(ask("after")).await).await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn without_a_quorum_calls_fail_quickly() {
    let mut cluster = start_with_target(3).await;
    let leader = leader(&cluster);
    let mut client = admission(&cluster, leader);
    client.admit(ask("before")).await.unwrap();
    for other in others(&cluster, leader) {
        cluster.kill(other).await.unwrap();
    }
    let deadline = Instant::now() + PATIENCE;
    for number in 0.. {
        let begun = Instant::now();
        let refused = client
            .admit(ask(&format!("lost-{number}")))
            .await
            .unwrap_err();
        assert!(
            begun.elapsed() < Duration::from_millis(4_000),
            "{:?}",
            begun.elapsed()
        );
        let reason = reason(&refused);
        // Proposed before the leader noticed the loss of its quorum.
        if reason == Reason::OutcomeUnknown {
            assert!(Instant::now() < deadline, "{refused:?}");
            continue;
        }
        assert!(
            matches!(reason, Reason::NoQuorum | Reason::NotLeader),
            "{refused:?}"
        );
        // From now on the leader knows, and refuses at once.
        let begun = Instant::now();
        client.admit(ask("at once")).await.unwrap_err();
        assert!(
            begun.elapsed() < Duration::from_millis(250),
            "{:?}",
            begun.elapsed()
        );
        break;
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_that_lags_counts_the_call_of_a_proxy_for_longer() {
    // The long reply window of the other tests' policies would space the calls by itself.
    const ONE_PER_PERIOD: &str = "
        [[target]]
        name = 't'
        priority = [{ name = 'high', weight = 1 }]
        limit = [{ dimension = 'requests', cap = 1, per = '2s', initial_use = 'empty' }]";
    const PERIOD: Duration = Duration::from_secs(2);
    // A node remembers a lag for longer than this, so a slow decision cannot fail the test.
    const LAG: Duration = Duration::from_millis(400);
    let mut cluster = weir_kit::Cluster::founded_by(1, WEIR, 1).unwrap();
    cluster.start().await.unwrap();
    let client = cluster.client().unwrap();
    let policy = weir_policy::parse(ONE_PER_PERIOD).unwrap().remove(0).policy;
    let put = async || Ok(client.put_target(TARGET, policy.clone(), None).await?);
    cluster.retry(PATIENCE, put).await.unwrap();
    let (node, http) = (cluster.node(1).unwrap(), reqwest::Client::new());
    let url = format!("http://{}/v1/check", cluster.address(1));

    node.pause().unwrap();
    // The lag counts from when the next sample is due.
    tokio::time::sleep(LAG + 2 * LAG_SAMPLE_IDLE_EVERY).await;
    let resumed_at = Instant::now();
    node.resume().unwrap();
    for _ in 0..2 {
        let check = (http.get(&url).header("weir-target", TARGET)).header("weir-wait-ms", "60000");
        assert_eq!(check.send().await.unwrap().status(), 200);
    }
    let second_after = resumed_at.elapsed();
    assert!(second_after >= PERIOD + LAG, "{second_after:?}");
}
