//! Bad days that are written down, not drawn: hard cases, and each bug that a seed has found.
//!
//! A seed means another run after almost any change of the code; a scenario keeps its meaning.

mod bills;
mod features;
mod overload;
mod peers;
mod rest;

use super::fault::{Aim, machine, network, replication};
use super::links::Impairment;
use super::plan::FAULTS;
use super::stage::{Stage, Undo};
use super::{Fault, Plan};
use crate::judge::Check;
use crate::mix::Mix;
use futures::future::{LocalBoxFuture, join};
use std::collections::BTreeSet;
use std::time::Duration;
use weir_admission::ShardId;
use weir_raft::{NodeId, Retention, TransferError};

/// The shard that scenarios aim at.
const SHARD: ShardId = ShardId(0);
const SECOND: Duration = Duration::from_secs(1);

/// A script for three nodes under the usual workload, judged like any other run.
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// What it shows.
    pub about: &'static str,
    /// The checks that it must fail, because it takes Weir beyond what it promises.
    pub(super) breaks: &'static [Check],
    /// Adds to its plan what the usual workload lacks.
    prepare: fn(&mut Plan),
    /// `None` if it did not get the cluster where it wanted it.
    pub(super) script: for<'a> fn(&'a Stage) -> LocalBoxFuture<'a, Option<()>>,
}

/// Every scenario.
pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "leader-killed",
        about: "a leader is killed, and returns ten seconds later",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(strike_leader(stage, Fault::Kill, 10 * SECOND)),
    },
    Scenario {
        name: "refused-after-unknown",
        about: "asks commit after their callers were refused in closed mode; none was told that nothing happened",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(refused_after_unknown(stage)),
    },
    Scenario {
        name: "drift-beyond-guard",
        about: "a leader's clock runs 50 % fast: windows exceed the cap, and nothing else breaks",
        breaks: &[Check::CapByArrivals, Check::TimeNotFast],
        prepare: as_usual,
        script: |stage| Box::pin(drift_beyond_guard(stage)),
    },
    Scenario {
        name: "purge-before-apply",
        about: "a deposed, starved leader gets a snapshot while it still has entries to apply; no shard dies",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(purge_before_apply(stage)),
    },
    Scenario {
        name: "transfer-to-dying-node",
        about: "the next leader dies in a transfer, and the third node is drained; the old leader leads again",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(transfer_to_dying_node(stage, false)),
    },
    Scenario {
        name: "drain-to-dying-node",
        about: "the same during a drain, which must fail and let its node lead again",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(transfer_to_dying_node(stage, true)),
    },
    Scenario {
        name: "empty-majority",
        about: "two nodes start on empty disks; they found no new cluster beside the third",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(empty_majority(stage)),
    },
    Scenario {
        name: "empty-disks-in-turn",
        about: "two nodes lose their disks, one after the other; they do not go on from an old snapshot",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(empty_disks_in_turn(stage)),
    },
    Scenario {
        name: "addresses-swapped",
        about: "nodes swap their addresses again and again; each time they find each other, and none stays refused",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(peers::again_and_again(stage, Fault::AddressSwap)),
    },
    Scenario {
        name: "names-stale",
        about: "for a while names lead to the wrong nodes; nodes and clients give up the connections that they made then",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(peers::again_and_again(stage, Fault::StaleNames)),
    },
    Scenario {
        name: "peer-port-closed",
        about: "nothing can connect to a leader's peer port; all nodes know it, and the others take over",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(peers::leader_behind_firewall(stage)),
    },
    Scenario {
        name: "quiet-rolling-restart",
        about: "leaders restart without a pause while nobody calls, and each gets its shards back",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(peers::quiet_rolling_restart(stage)),
    },
    Scenario {
        name: "leader-lost-at-rest",
        about: "the leader of a shard that rests gets slow links, is cut off, dies and goes deaf; each time another takes over",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(rest::leader_lost(stage)),
    },
    Scenario {
        name: "leader-kept-at-rest",
        about: "a shard that rests keeps its leader whatever a follower does, and writes and hands over at the first attempt",
        breaks: &[],
        prepare: as_usual,
        script: |stage| Box::pin(rest::leader_kept(stage)),
    },
    Scenario {
        name: "long-polls-lose-their-nodes",
        about: "the nodes under HTTP callers die, pause, stop, and lose their disks, power and quorum; each call is charged once",
        breaks: &[],
        prepare: features::with_http,
        script: |stage| Box::pin(features::long_polls_lose_their_nodes(stage)),
    },
    Scenario {
        name: "leader-misses-the-switch",
        about: "a leader dies as the feature level is raised and catches up by a snapshot, and then all lose power; replicas agree",
        breaks: &[],
        prepare: features::with_upgrade,
        script: |stage| Box::pin(features::leader_misses_the_switch(stage)),
    },
    Scenario {
        name: "bills-through-an-outage",
        about: "calls end in every way while a leader dies and nodes restart without a quorum; each is booked as invoiced, or marked",
        breaks: &[],
        prepare: bills::with_bills,
        script: |stage| Box::pin(bills::nodes_restart_in_outage(stage)),
    },
    Scenario {
        name: "crowd-at-throttled-nodes",
        about: "nodes under a CPU quota get more calls than they can decide; they shed, and no call goes out ungated",
        breaks: &[],
        prepare: overload::with_crowd,
        script: |stage| Box::pin(overload::throttle_around_crowd(stage)),
    },
];

fn as_usual(_: &mut Plan) {}

impl Scenario {
    /// Its plan. The seed decides all that the script leaves open.
    pub fn plan(&'static self, seed: u64) -> Plan {
        let drawn = Plan::draw(seed);
        let mut plan = Plan {
            nodes: 3,
            retention: Retention {
                snapshot_entries: 50,
                ..drawn.retention
            },
            faults: BTreeSet::new(),
            follows_providers: false,
            prepays: false,
            calls_over_http: false,
            bills: false,
            credit: false,
            routing: false,
            mix: Mix::default(),
            falls_quiet: false,
            scenario: Some(self),
            ..drawn
        };
        (self.prepare)(&mut plan);
        plan
    }
}

/// Lets the cluster work for a second, and aims at its leader.
async fn at_leader(stage: &Stage, lasts: Duration) -> Option<Aim> {
    stage.sleep(SECOND).await;
    stage
        .within(5 * SECOND, || stage.cluster.leader(SHARD).is_some())
        .await;
    Some(Aim {
        node: stage.cluster.leader(SHARD)?,
        shard: SHARD,
        lasts,
    })
}

/// Fails the run unless a node applies new entries within five seconds.
async fn expect_progress(stage: &Stage, node: NodeId) {
    let applied = || {
        stage
            .positions(node, SHARD)
            .map_or(0, |it| it.applied_index)
    };
    let written = stage
        .positions(node, SHARD)
        .map_or(0, |it| it.last_log_index);
    if !stage.within(5 * SECOND, || applied() > written).await {
        let detail = format!(
            "node {node} stands still beside a quorum: {:?}",
            stage.positions(node, SHARD)
        );
        stage.fail(Check::OneLeader, detail);
    }
}

async fn strike_leader(stage: &Stage, fault: Fault, lasts: Duration) -> Option<()> {
    fault
        .strike(stage, at_leader(stage, lasts).await?)
        .await
        .then_some(())
}

/// A leader without its peers first takes asks that it cannot commit, and then refuses those that follow.
async fn refused_after_unknown(stage: &Stage) -> Option<()> {
    let links: Vec<_> = stage
        .cluster
        .nodes()
        .flat_map(|node| network::to_peers(stage, node))
        .collect();
    while stage.now() + 9 * SECOND < FAULTS.end {
        stage.sleep(4 * SECOND).await;
        let _held = stage.impair(&links, Impairment::Hold);
        stage.sleep(5 * SECOND).await;
    }
    Some(())
}

async fn drift_beyond_guard(stage: &Stage) -> Option<()> {
    machine::drift(stage, at_leader(stage, 20 * SECOND).await?, 500_000)
        .await
        .then_some(())
}

/// openraft panics if entries that callers wait for are purged between their commit and the command to apply them.
/// Only a snapshot from another leader purges that far.
async fn purge_before_apply(stage: &Stage) -> Option<()> {
    let mut installs = 0;
    while stage.now() + 12 * SECOND < FAULTS.end {
        let aim = at_leader(stage, 6 * SECOND).await?;
        let depose = async {
            stage.sleep(SECOND).await;
            let _cut = stage.impair(&network::to_peers(stage, aim.node), Impairment::Hold);
            stage.sleep(SECOND).await;
            let had = stage.positions(aim.node, SHARD)?.last_log_index;
            Some(replication::leave_behind(stage, aim.node, SHARD, had).await)
        };
        let slow = join(
            Fault::Starve.strike(stage, aim),
            Fault::SlowSync.strike(stage, aim),
        );
        installs += u64::from(join(depose, slow).await.0?);
    }
    stage.count("snapshot-for-deposed-leader", installs);
    (installs > 0).then_some(())
}

/// A transfer that an operator orders, or that is part of a drain.
async fn transfer_to_dying_node(stage: &Stage, by_drain: bool) -> Option<()> {
    let cluster = &stage.cluster;
    let leader = at_leader(stage, SECOND).await?.node;
    // In the order in which a drain tries them.
    let mut others = cluster.nodes().filter(|node| *node != leader);
    let (next, drained) = (others.next()?, others.next()?);
    cluster
        .spawn_on(drained, |groups| async move { groups.drain(SECOND).await })?
        .await
        .ok()?
        .ok()?;
    let _undrained =
        Undo::new(|| drop(cluster.spawn_on(drained, |groups| async move { groups.undrain() })));
    // With a slow link, the order to take over is on its way from 100 to 150 ms.
    let slow = stage.impair(
        &network::to_peers(stage, next),
        Impairment::Delay(SECOND / 20),
    );
    let _down = stage.keep_down(next);
    let transfer = cluster.spawn_on(leader, |groups| async move {
        match groups.group(SHARD) {
            Some(_) if by_drain => groups.drain(5 * SECOND).await.is_err(),
            Some(group) => group.transfer(next).await == Err(TransferError::Timeout(next)),
            None => false,
        }
    })?;
    let die = async {
        stage.sleep(SECOND / 7).await;
        stage.kill(next);
        drop(slow);
    };
    let (failed, ()) = join(transfer, die).await;
    expect_progress(stage, leader).await;
    failed.ok()?.then_some(())
}

async fn empty_majority(stage: &Stage) -> Option<()> {
    let survivor = at_leader(stage, 3 * SECOND).await?;
    let emptied = stage.others(survivor.node);
    let _empty: Vec<Undo<'_>> = emptied
        .iter()
        .map(|node| stage.mount_empty_disk(*node))
        .collect();
    stage.sleep(5 * SECOND).await;
    // They must remember that it refused them.
    Fault::Kill.strike(stage, survivor).await;
    emptied
        .iter()
        .all(|node| stage.cluster.is_running(*node))
        .then_some(())
}

async fn empty_disks_in_turn(stage: &Stage) -> Option<()> {
    let leader = at_leader(stage, SECOND).await?.node;
    let [first, second] = stage.others(leader).try_into().ok()?;
    let had = stage.positions(first, SHARD)?.last_log_index;
    // The first must not get to know the second's old disk.
    let apart = stage.impair(
        &network::between(stage, &[first], &[second]),
        Impairment::Drop,
    );
    let _first = stage.mount_empty_disk(first);
    let needs_snapshot = replication::leave_behind(stage, first, SHARD, had).await;
    stage.sleep(5 * SECOND).await;
    let _second = stage.mount_empty_disk(second);
    drop(apart);
    // Its heartbeats would keep the two from campaigning.
    stage.kill(leader);
    stage.sleep(10 * SECOND).await;
    needs_snapshot.then_some(())
}
