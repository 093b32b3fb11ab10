//! Nodes under load are killed in the middle of a write, a sync, a rename or an apply.

use crate::rig::{Rig, TARGET, is_long, until};
use rustix::process::Signal;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;
use tokio::time::Instant;
use weir_chaos::trap::Moment::{Done, Synced, Torn, Written};
use weir_chaos::trap::Role::{Follower, Leader};
use weir_chaos::trap::{CrashPoint, Step, Trap};

/// The points of a short run. Purges come last, when the log is long enough for them.
const SAMPLE: [CrashPoint; 12] = [
    CrashPoint(Follower, Step::Append, Torn),
    CrashPoint(Leader, Step::Append, Written),
    CrashPoint(Follower, Step::Append, Synced),
    CrashPoint(Follower, Step::Apply, Done),
    CrashPoint(Leader, Step::Apply, Done),
    CrashPoint(Follower, Step::Vote, Torn),
    CrashPoint(Leader, Step::Vote, Synced),
    CrashPoint(Follower, Step::Snapshot, Torn),
    CrashPoint(Follower, Step::Snapshot, Synced),
    CrashPoint(Leader, Step::Snapshot, Done),
    CrashPoint(Follower, Step::Purge, Synced),
    CrashPoint(Leader, Step::Purge, Torn),
];
/// Timeout for a killed process to be gone.
const EXIT_MAX: Duration = Duration::from_secs(10);

#[tokio::test]
async fn a_kill_at_any_point_loses_no_charge_and_repeats_none() {
    run(&SAMPLE).await;
    if is_long() {
        for step in Step::ALL {
            run(&step.points()).await;
        }
    }
}

/// Kills and restarts a node of one cluster at each point in turn, and judges the run.
async fn run(points: &[CrashPoint]) {
    let (mut cluster, trap) = Rig::trapped_cluster();
    // Elections would take most of the time, and needless ones do no harm here.
    cluster.set_variable("WEIR__RAFT__HEARTBEAT_MS", "40");
    cluster.set_variable("WEIR__RAFT__ELECTION_MIN_MS", "120");
    cluster.set_variable("WEIR__RAFT__ELECTION_MAX_MS", "240");
    let mut rig = Rig::start_on(cluster, 300, Duration::from_secs(1)).await;
    let load = rig.load();
    for &point in points {
        let begun = Instant::now();
        let victim = reach(&mut rig, &trap, point).await;
        let ended = rig.cluster.take(victim).unwrap().exit(EXIT_MAX).await;
        assert_eq!(
            ended.unwrap().signal(),
            Some(Signal::KILL.as_raw()),
            "{point}"
        );
        println!("{point}: node {victim} died after {:.1?}", begun.elapsed());
        rig.cluster.start().await.unwrap();
        rig.wait_until_serving().await;
    }
    load.finish().await;
    rig.judge().await;
}

/// Leads the cluster to a point; returns the node that was caught there.
async fn reach(rig: &mut Rig, trap: &Trap, point: CrashPoint) -> u64 {
    let CrashPoint(_, step, _) = point;
    if step == Step::Install {
        let lagging = leave_behind(rig).await;
        trap.set(point).unwrap();
        rig.cluster.start_node(lagging).unwrap();
    } else {
        trap.set(point).unwrap();
    }
    let caught = async || rig.cluster.ids().into_iter().find(|id| trap.caught(*id));
    let what = format!("a node reaches {point}");
    tokio::select! {
        victim = until(&what, caught) => victim,
        () = hold_elections(rig), if step == Step::Vote => unreachable!("elections do not end"),
    }
}

/// Moves the leadership from node to node for ever.
async fn hold_elections(rig: &Rig) {
    for to in rig.cluster.ids().into_iter().cycle() {
        // Fails if a node dies of it, or lags.
        let _ = rig.client.transfer(0, to).await;
    }
}

/// Kills a follower, and returns it when the others have purged entries that it lacks.
async fn leave_behind(rig: &mut Rig) -> u64 {
    let leader = until("a leader", async || rig.cluster.leader(TARGET).await.ok()).await;
    let [follower, _] = rig.others(leader);
    rig.cluster.take(follower).unwrap().kill().await.unwrap();
    let groups = rig.groups().await;
    let end = groups
        .iter()
        .map(|group| group.last_log_index)
        .max()
        .unwrap();
    until("a purge beyond the follower's log", async || {
        let groups = rig.groups().await;
        groups
            .iter()
            .all(|group| group.purged_index > end)
            .then_some(follower)
    })
    .await
}
