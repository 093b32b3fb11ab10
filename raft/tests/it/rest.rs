//! Idle groups cost next to nothing, and still decide, fail over and keep their leaders like busy ones.

use crate::world::{World, eventually, propose, put};
use futures::future::join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::ShardId;
use weir_raft::catalog::{Audit, GroupId};
use weir_raft::host::{Scheduler, Threads, Work};
use weir_raft::seam::is_resting;
use weir_raft::{NodeId, Timing};

/// Counts the steps of the tasks that run groups.
#[derive(Default)]
struct Steps(AtomicU64);

impl Scheduler for Steps {
    fn delay(&self, work: Work) -> Duration {
        let steps = u64::from(work == Work::Step);
        self.0.fetch_add(steps, Ordering::Relaxed);
        Duration::ZERO
    }
}

fn all_rest(world: &World) -> bool {
    let rests = |node| world.groups(node).all().all(is_resting);
    world.running().into_iter().all(rests)
}

/// Waits until the leases of the cores have run out in a rest, and returns the leader of the last shard.
async fn rested(world: &World) -> NodeId {
    let shard = world.config.shards - 1;
    let lease = Duration::from_millis(world.config.timing.election_max_ms);
    let mut since = Instant::now();
    eventually("a rest", async || {
        if !all_rest(world) {
            since = Instant::now();
        }
        let leader = world.group(world.running()[0], shard).route().leader;
        // Any other would soon hand over.
        let catalog = world.groups(leader?).catalog().get()?;
        let preferred = catalog.placement(GroupId::Shard(ShardId(shard)))?.leader;
        leader.filter(|_| since.elapsed() > lease && leader == preferred)
    })
    .await
}

/// One shard at rest.
async fn resting() -> (World, NodeId) {
    resting_in(World::unstarted(3, 1).await).await
}

/// Starts a cluster with a lease that outlasts the stalls of a busy machine, and lets it rest.
async fn resting_in(mut world: World) -> (World, NodeId) {
    world.config.timing = Timing {
        heartbeat_ms: 300,
        election_min_ms: 1_000,
        election_max_ms: 1_500,
    };
    world.start_all().await;
    world.commit(0, vec![put("a", 1)]).await;
    let leader = rested(&world).await;
    (world, leader)
}

/// They wait most of the time, so they do it together.
#[tokio::test]
async fn idle_groups_rest_and_lose_nothing_by_it() {
    tokio::join!(
        Box::pin(idle_groups_share_their_messages_and_hardly_run()),
        Box::pin(a_resting_group_reads_writes_and_hands_over_at_the_first_attempt()),
        Box::pin(a_resting_leader_that_falls_silent_is_replaced()),
        Box::pin(a_resting_leader_whose_thread_hangs_is_replaced()),
        Box::pin(a_follower_that_misses_pulses_does_not_depose_the_leader()),
        Box::pin(a_follower_that_restarts_during_a_rest_catches_up_and_rests_again()),
        Box::pin(resting_voters_refuse_a_candidate()),
    );
}

async fn idle_groups_share_their_messages_and_hardly_run() {
    const SHARDS: u32 = 12;
    let (mut world, steps) = (World::unstarted(3, SHARDS).await, Arc::<Steps>::default());
    world.threads = Threads::Simulated(steps.clone());
    world.start_all().await;
    let counts = || {
        let groups = world.groups(NodeId(1)).all();
        let entries = groups.map(|group| group.positions().last_log_index).sum();
        let [sessions, steps] = [&*world.sessions, &steps.0].map(|it| it.load(Ordering::Relaxed));
        [sessions, steps, entries]
    };
    // A stall of the machine wakes the groups, so not every second is a quiet one.
    eventually("a quiet second", async || {
        let (began, before) = (Instant::now(), counts());
        sleep(Duration::from_secs(1)).await;
        let (after, beats) = (counts(), began.elapsed().as_millis() as u64 / 100 + 1);
        let [sessions, steps, entries] = [0, 1, 2].map(|at| after[at] - before[at]);
        // Awake, each group has two sessions per beat, and each of its replicas more than ten steps.
        let replicas = 3 * u64::from(SHARDS + 1);
        let is_quiet = sessions <= 6 * beats && steps <= 2 * replicas * beats && entries == 0;
        (is_quiet && all_rest(&world)).then_some(())
    })
    .await;
}

async fn a_resting_group_reads_writes_and_hands_over_at_the_first_attempt() {
    let (world, leader) = resting().await;
    let group = world.group(leader, 0);
    let term = group.positions().term;
    propose(group, vec![put("a", 2)]).await.unwrap();
    assert_eq!(rested(&world).await, leader);
    let to = world.others(leader)[0];
    assert_eq!(group.positions().term, term);
    group.read(|_| ()).await.unwrap();
    group.transfer(to).await.unwrap();
}

async fn a_resting_leader_that_falls_silent_is_replaced() {
    let (world, leader) = resting().await;
    let others = world.others(leader);
    world.gate.isolate(leader, others.clone());
    let next = world.leader_among(&others, 0).await;
    world.commit_through(next, 0, vec![put("a", 2)]).await;
    assert!(world.group(leader, 0).read(|_| ()).await.is_err());
}

/// Its node's main thread, which sends the pulses, goes on running.
async fn a_resting_leader_whose_thread_hangs_is_replaced() {
    let mut world = World::unstarted(3, 2).await;
    world.shard_threads = 2;
    let (world, leader) = resting_in(world).await;
    let thread = world.groups(leader).host().threads.of_shard(ShardId(1), 2);
    let (_release, released) = std::sync::mpsc::channel::<()>();
    thread.spawn(async move { released.recv() });
    let next = world.leader_among(&world.others(leader), 1).await;
    world.commit_through(next, 1, vec![put("a", 2)]).await;
}

async fn a_follower_that_misses_pulses_does_not_depose_the_leader() {
    let (world, leader) = resting().await;
    let term = world.group(leader, 0).positions().term;
    let lonely = world.others(leader)[0];
    world.gate.block(leader, lonely);
    let group = world.group(lonely, 0);
    eventually("its campaign", async || (!is_resting(group)).then_some(())).await;
    let gave_up = || group.leadership().borrow().leader.is_none();
    eventually("its giving up", async || gave_up().then_some(())).await;
    propose(world.group(leader, 0), vec![put("a", 2)])
        .await
        .unwrap();
    assert_eq!(world.group(leader, 0).positions().term, term);

    // Only the other follower can win now.
    let others = world.others(leader);
    world.gate.isolate(leader, others.clone());
    assert_eq!(world.leader_among(&others, 0).await, others[1]);
}

async fn a_follower_that_restarts_during_a_rest_catches_up_and_rests_again() {
    let (mut world, leader) = resting().await;
    let term = world.group(leader, 0).positions().term;
    let follower = world.others(leader)[0];
    world.kill(follower).await;
    world.start(follower).await;
    assert_eq!(rested(&world).await, leader);
    assert!(world.group(follower, 0).has_caught_up());
    assert_eq!(world.group(leader, 0).positions().term, term);
}

async fn resting_voters_refuse_a_candidate() {
    let (world, leader) = resting().await;
    let term = world.group(leader, 0).positions().term;
    let [eager, other] = world.others(leader)[..] else {
        panic!("three nodes");
    };
    weir_raft::seam::ask_for_votes(world.group(eager, 0)).await;
    // Time for the election that must not happen.
    sleep(Duration::from_millis(500)).await;
    for node in [leader, eager, other] {
        assert_eq!(world.group(node, 0).positions().term, term);
    }
}

#[tokio::test]
async fn audit_records_that_are_written_at_once_share_entries() {
    const RECORDS: usize = 256;
    let world = World::new(3, 1).await;
    world.upgraded(0).await;
    let catalog = world.groups(NodeId(1)).catalog();
    let audit = Audit::by_node(NodeId(1), "it".into(), String::new(), String::new());
    let records = (0..RECORDS).map(|_| catalog.record(vec![audit.clone()]));
    assert!(join_all(records).await.iter().all(Result::is_ok));
    let mut trail = catalog.trail(u64::MAX, 2 * RECORDS).await.unwrap();
    trail.retain(|record| record.audit == audit);
    assert_eq!(trail.len(), RECORDS);
    // The records of an entry have the same time.
    trail.dedup_by_key(|record| record.at_us);
    assert!(trail.len() <= RECORDS / 8, "{} entries", trail.len());
}
