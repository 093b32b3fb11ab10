//! Nodes are paused with SIGSTOP, then resumed.

use crate::rig::{Rig, TARGET, is_long, one_request, program, served, until};
use std::pin::pin;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};
use weir_chaos::load::duplicating_client::DuplicatingClient;
use weir_client::wire::admission_service_client::AdmissionServiceClient;
use weir_client::wire::targets_service_client::TargetsServiceClient;
use weir_client::wire::{AdmitRequest, GetTargetRequest};
use weir_client::{Answer, Call, Client, Mode, Options};
use weir_kit::Cluster;

const PAUSE: Duration = Duration::from_secs(5);
/// Longest time without any answer, which is shorter than the pause.
const SILENCE_MAX_US: u64 = 2_500_000;

#[tokio::test]
async fn a_paused_leader_is_replaced_and_gives_no_stale_answers() {
    let mut rig = Rig::start(40, Duration::from_secs(2)).await;
    let load = rig.load();
    sleep(Duration::from_secs(2)).await;

    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let channel = connect(&rig.cluster.address(leader)).await;
    let paused_us = rig.recorder.now_us();
    rig.cluster.node(leader).unwrap().pause().unwrap();
    // These requests wait in its socket during the pause and are the first that it reads afterwards.
    let questions = ask(&channel);
    sleep(PAUSE).await;
    let resumed_us = rig.recorder.now_us();
    rig.cluster.node(leader).unwrap().resume().unwrap();

    for status in questions.join_all().await {
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    }
    sleep(Duration::from_secs(2)).await;
    load.finish().await;
    rig.cluster.wait_until_whole().await.unwrap();
    let history = rig.judge().await;

    let (at_us, silence_us) = history.longest_silence_us(paused_us, resumed_us);
    println!(
        "silent for {} ms, {} ms after the fault",
        silence_us / 1_000,
        (at_us - paused_us) / 1_000
    );
    assert!(
        silence_us < SILENCE_MAX_US,
        "{silence_us} us without an answer"
    );
    assert!(
        served(&history, paused_us, resumed_us) > 0,
        "served while the old leader was paused"
    );
}

/// Longer than a lease and an election timeout together.
const BEYOND_ELECTION: Duration = Duration::from_millis(1_700);

#[tokio::test]
async fn one_paused_follower_changes_nothing_and_two_stop_all_grants() {
    let cluster = Cluster::new(program(), 1).unwrap();
    let mut rig = Rig::start_on(cluster, 100, Duration::from_secs(1)).await;
    let load = rig.load();
    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let followers = rig.others(leader);
    let term = rig.groups().await[0].term;

    rig.cluster.node(followers[0]).unwrap().pause().unwrap();
    sleep(BEYOND_ELECTION).await;
    rig.wait_until_serving().await;
    // Its election timer has run out, but it must not depose the leader.
    rig.cluster.node(followers[0]).unwrap().resume().unwrap();
    rig.cluster.wait_until_whole().await.unwrap();
    assert_eq!(rig.groups().await[0].term, term);

    for id in followers {
        rig.cluster.node(id).unwrap().pause().unwrap();
    }
    // The leader's lease still runs, but that is no licence to grant.
    let mut addresses = rig.cluster.addresses();
    addresses.swap(0, leader as usize - 1);
    let queue = ("probe", "interactive");
    let probe =
        DuplicatingClient::new(&addresses, &rig.recorder, TARGET, queue, &one_request()).unwrap();
    let mut call = pin!(probe.call("probe", 3));
    assert!(timeout(BEYOND_ELECTION, &mut call).await.is_err());
    let calls = rig.recorder.snapshot().calls;
    let probed = calls.iter().find(|call| call.admission == "probe");
    assert_eq!(probed.unwrap().arrivals, []);
    for id in followers {
        rig.cluster.node(id).unwrap().resume().unwrap();
    }
    timeout(2 * NORMAL_WITHIN, call).await.unwrap().unwrap();

    if is_long() {
        pause_around_the_timeouts(&mut rig).await;
    }
    load.finish().await;
    rig.judge().await;
}

/// Pauses leader and followers so that they return before, during and after an election.
async fn pause_around_the_timeouts(rig: &mut Rig) {
    for pause_ms in (400..=2_000).step_by(200) {
        for chosen in [0..1, 1..2, 0..2, 1..3] {
            let leader = until("a leader", async || rig.cluster.leader(TARGET).await.ok()).await;
            let [one, other] = rig.others(leader);
            let nodes = [leader, one, other].map(|id| rig.cluster.node(id).unwrap());
            let nodes = &nodes[chosen];
            nodes.iter().for_each(|node| node.pause().unwrap());
            sleep(Duration::from_millis(pause_ms)).await;
            nodes.iter().for_each(|node| node.resume().unwrap());
            rig.cluster.wait_until_whole().await.unwrap();
            rig.wait_until_serving().await;
        }
    }
}

async fn connect(address: &str) -> Channel {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
    endpoint.unwrap().connect().await.unwrap()
}

/// Reads and dry runs, which a leader would answer from its state.
fn ask(channel: &Channel) -> JoinSet<Status> {
    let mut questions = JoinSet::new();
    for number in 1..=8 {
        let mut admission = AdmissionServiceClient::new(channel.clone());
        let mut targets = TargetsServiceClient::new(channel.clone());
        questions.spawn(async move {
            let request = AdmitRequest {
                target: TARGET.into(),
                tenant: "acme".into(),
                priority: "bulk".into(),
                admission_id: format!("late.{number}"),
                attempt: number,
                ask: 1,
                cost: one_request(),
                dry_run: true,
                ..AdmitRequest::default()
            };
            refusal(admission.admit(request)).await
        });
        questions.spawn(async move {
            refusal(targets.get_target(GetTargetRequest {
                target: TARGET.into(),
            }))
            .await
        });
    }
    questions
}

/// The error of a request that must not be answered.
async fn refusal<T: std::fmt::Debug>(
    answer: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Status {
    let answer = timeout(PAUSE * 3, answer)
        .await
        .expect("an answer after the pause");
    answer.expect_err("a node that no longer leads must not answer")
}

/// How late after its deadline a call may be decided, on a busy machine.
const LATE_MAX: Duration = Duration::from_millis(500);
/// Everything is back to normal within this after the outage.
const NORMAL_WITHIN: Duration = Duration::from_secs(5);

#[tokio::test]
async fn with_all_nodes_paused_every_call_meets_its_deadline() {
    let rig = Rig::start(1_000, Duration::from_secs(2)).await;
    let options = Options::new(rig.cluster.addresses())
        .mode(Mode::Open)
        .ungated_after(Duration::from_millis(100));
    let client = Client::new(options).unwrap();
    let call = |id: String| {
        Call::new(TARGET, "acme", "interactive")
            .id(id)
            .cost("requests", 1)
            .deadline(DEADLINE)
    };
    let is_gated_soon = async |when: &str| {
        let until = Instant::now() + NORMAL_WITHIN;
        for number in 0.. {
            let call = call(format!("{when}.{number}"));
            match client.try_admit(&call, None).await {
                Ok(Answer::Admitted(guard)) if !guard.is_ungated() => break,
                answer => assert!(Instant::now() < until, "{answer:?}"),
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    is_gated_soon("before").await;
    for id in rig.cluster.ids() {
        rig.cluster.node(id).unwrap().pause().unwrap();
    }
    let mut calls = JoinSet::new();
    for number in 0..50 {
        let (client, call) = (client.clone(), call(format!("during.{number}")));
        calls.spawn(async move {
            let begun = Instant::now();
            let answer = client.try_admit(&call, None).await;
            (
                begun.elapsed(),
                answer.is_ok_and(|answer| is_ungated(&answer)),
            )
        });
    }
    let decided = calls.join_all().await;
    let slowest = decided.iter().map(|(took, _)| *took).max().unwrap();
    let ungated = decided.iter().filter(|(_, ungated)| *ungated).count();
    println!(
        "{ungated} of {} let through; the slowest took {slowest:?}",
        decided.len()
    );
    assert!(slowest < DEADLINE + LATE_MAX, "{slowest:?}");
    for id in rig.cluster.ids() {
        rig.cluster.node(id).unwrap().resume().unwrap();
    }
    is_gated_soon("after").await;
}

/// Deadline of the test's calls.
const DEADLINE: Duration = Duration::from_millis(200);

fn is_ungated(answer: &Answer) -> bool {
    matches!(answer, Answer::Admitted(guard) if guard.is_ungated())
}
