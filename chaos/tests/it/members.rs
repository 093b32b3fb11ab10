//! Members come and go under load: nothing is charged twice, the cap holds, and every shard keeps admitting.

use crate::rig::{Load, Rig, SHARDS, TARGET, program, until};
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weir_admission::{TargetName, shard_of};
use weir_client::wire::cluster_service_client::ClusterServiceClient;
use weir_client::wire::{DrainRequest, MemberState};
use weir_client::{Call, Client};
use weir_kit::Cluster;
use weir_kit::tail;

/// The longest that a call waits for a target with room.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Timeout for a process to end, or a probe to be admitted at all.
const PATIENCE: Duration = Duration::from_secs(20);
/// Nodes run at the addresses of ids 1 to this.
const HOSTS: u64 = 5;

/// A cluster under the usual load, with a probe of every shard.
struct Run {
    rig: Rig,
    load: Load,
    probes: JoinSet<(Duration, &'static str)>,
    /// What the test is doing; dropped to end the probes.
    step: watch::Sender<&'static str>,
}

impl Run {
    async fn start(founders: u64) -> Run {
        let cluster = Cluster::founded_by(founders, program(), SHARDS).unwrap();
        let rig = Rig::start_on(cluster, 40, Duration::from_secs(1)).await;
        let policy = rig.target().await.policy.unwrap();
        let (step, mut probes) = (watch::Sender::new("start"), JoinSet::new());
        for shard in 0..SHARDS {
            let is_there =
                |name: &String| shard_of(&TargetName::new(name).unwrap(), SHARDS).0 == shard;
            let target = (0..1000)
                .map(|number| format!("probe{number}"))
                .find(is_there)
                .unwrap();
            rig.client
                .put_target(&target, policy.clone(), None)
                .await
                .unwrap();
            probes.spawn(probe(rig.client.clone(), target, step.subscribe()));
        }
        let load = rig.load_at(&Vec::from_iter(
            (1..=HOSTS).map(|id| rig.cluster.address(id)),
        ));
        rig.wait_until_serving().await;
        Run {
            rig,
            load,
            probes,
            step,
        }
    }

    /// Makes a change, then waits until exactly the expected nodes are members and have their replicas.
    async fn step(&mut self, name: &'static str, change: impl AsyncFnOnce(&mut Cluster, &Client)) {
        self.step.send_replace(name);
        let Rig {
            cluster, client, ..
        } = &mut self.rig;
        change(cluster, client).await;
        let expected = cluster
            .ids()
            .into_iter()
            .map(|id| (id, cluster.address(id), true));
        let expected = Vec::from_iter(expected);
        until(name, async || {
            let now = client.members().await.ok()?;
            let members = now
                .members
                .into_iter()
                .map(|it| (it.node_id, it.address, it.reachable));
            (now.settled && Vec::from_iter(members) == expected).then_some(())
        })
        .await;
        cluster.wait_until_whole().await.unwrap();
        self.rig.wait_until_serving().await;
    }

    async fn judge(mut self) {
        drop(self.step);
        let (waited, step) = self.probes.join_all().await.into_iter().max().unwrap();
        self.load.finish().await;
        let calls = self.rig.judge().await.calls.len();
        println!("{calls} calls; the longest wait was {waited:?}, in step {step:?}");
        assert!(waited < WAIT_MAX);
    }
}

/// Calls a target far below its cap. Returns the longest wait, and the step in which it began.
async fn probe(
    client: Client,
    target: String,
    step: watch::Receiver<&'static str>,
) -> (Duration, &'static str) {
    let mut longest = Default::default();
    while step.has_changed().is_ok() {
        let call = Call::new(&target, "probe", "bulk").cost("requests", 1);
        let (asked, step) = (Instant::now(), *step.borrow());
        let guard = timeout(PATIENCE, client.admit_wait(&call))
            .await
            .expect(step)
            .unwrap();
        longest = (asked.elapsed(), step).max(longest);
        drop(guard);
        sleep(Duration::from_millis(100)).await;
    }
    longest
}

async fn stop(cluster: &mut Cluster, id: u64) {
    let stopped = cluster.take(id).unwrap().terminate(PATIENCE).await;
    assert!(stopped.unwrap().success());
}

async fn remove(cluster: &mut Cluster, client: &Client, id: u64) {
    client.remove_member(id, false).await.unwrap();
    cluster.see_off(id).await.unwrap();
}

#[tokio::test]
async fn a_cluster_grows_from_one_node_to_five_and_shrinks_to_three() {
    let mut run = Run::start(1).await;
    for (name, ids) in [("1 -> 3", [2, 3]), ("3 -> 5", [4, 5])] {
        run.step(name, async |cluster, _| {
            for id in ids {
                cluster.join(id).unwrap();
            }
        })
        .await;
    }
    run.step("remove the client's only seed", async |cluster, client| {
        remove(cluster, client, 1).await;
    })
    .await;
    run.step("remove the leader", async |cluster, client| {
        let leader = until("a leader", async || cluster.leader(TARGET).await.ok()).await;
        remove(cluster, client, leader).await;
    })
    .await;
    run.judge().await;
}

#[tokio::test]
async fn a_node_is_drained_moves_to_another_address_and_is_replaced() {
    let mut run = Run::start(3).await;
    let node_id = run.rig.cluster.leader(TARGET).await.unwrap();
    run.step("drain", async |cluster, _| {
        let node = ClusterServiceClient::connect(format!("http://{}", cluster.address(node_id)));
        node.await
            .unwrap()
            .drain(DrainRequest { node_id })
            .await
            .unwrap();
    })
    .await;
    run.step("another address", async |cluster, client| {
        stop(cluster, node_id).await;
        cluster.start_elsewhere(node_id, HOSTS).unwrap();
        let shard = client.get_target(TARGET).await.unwrap().shard;
        until("it leads there", async || {
            client.transfer(shard, node_id).await.ok()
        })
        .await;
    })
    .await;
    run.step("replace", async |cluster, client| {
        client.replace_member(node_id, 4, false).await.unwrap();
        cluster.join(4).unwrap();
        cluster.see_off(node_id).await.unwrap();
    })
    .await;
    run.judge().await;
}

#[tokio::test]
async fn an_old_copy_of_a_directory_is_refused_and_its_id_returns_with_an_empty_one() {
    let mut run = Run::start(3).await;
    let data = run.rig.cluster.data(3);
    let copy = data.with_extension("copy");
    run.step("copy", async |cluster, _| {
        stop(cluster, 3).await;
        let copied = Command::new("cp").arg("-a").args([&data, &copy]).status();
        assert!(copied.await.unwrap().success());
        cluster.start_node(3).unwrap();
    })
    .await;
    run.step("replace", async |cluster, client| {
        stop(cluster, 3).await;
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(&copy, &data).unwrap();
        cluster.start_node(3).unwrap();
        let exit = cluster.take(3).unwrap().exit(PATIENCE).await.unwrap();
        let log = tail(&cluster.log(3), 20);
        assert!(
            exit.code() == Some(70) && log.contains("old copy"),
            "{exit}: {log}"
        );

        std::fs::remove_dir_all(&data).unwrap();
        until("the id is invited", async || {
            let node = client
                .replace_member(3, 3, false)
                .await
                .ok()?
                .members
                .pop()?;
            (node.state() == MemberState::Invited).then_some(())
        })
        .await;
        cluster.join(3).unwrap();
    })
    .await;
    run.judge().await;
}
