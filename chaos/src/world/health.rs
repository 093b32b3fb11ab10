//! Keeps the nodes running, as systemd would, and checks what only a look inside them shows.

use super::plan::{END, FAULTS};
use super::stage::Stage;
use super::{Fault, Plan, Violation};
use crate::judge::Check;
use crate::sim::Exit;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admission::ShardId;
use weir_raft::catalog::MemberState;
use weir_raft::limits::PURGE_ENTRIES;
use weir_raft::{Group, Groups, NodeId, Reachability, Role};

/// Pause before a node that has failed is started again.
const RESTART_AFTER: Duration = Duration::from_millis(300);
/// How often leaders are looked for.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Time from the end of the faults until all nodes agree on a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(5);
/// Time for a healthy replica to apply what is committed, and to take a snapshot that is due.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(3);

/// Starts a node whenever it is down and no fault keeps it so. Only its disk is an excuse to fail. Never returns.
pub(super) async fn supervise(stage: &Stage, node: NodeId) {
    let cluster = &stage.cluster;
    loop {
        let disk = cluster.disk(node);
        let refusals = disk.refusals();
        stage.within(Duration::MAX, || cluster.is_down(node)).await;
        let is_graceful = cluster.exit(node) == Some(Exit::Stopped);
        stage
            .exits
            .borrow_mut()
            .push((node, stage.now(), is_graceful));
        if let Some(exit) = cluster.exit(node) {
            stage.note(format!("node {node} exits: {exit:?}"));
            match exit {
                Exit::Stopped => {}
                Exit::NotStarted(why) if why.contains("was removed") => stage.retire(node),
                // It joins at an address that the catalog still has for the node that it swapped with.
                Exit::NotStarted(why)
                    if why.contains("already has the address") && stage.has(Fault::AddressSwap) => {
                }
                Exit::NotStarted(_) | Exit::Failed(_) if disk.refusals() > refusals => {
                    stage.count("exit-for-disk", 1)
                }
                Exit::NotStarted(why) => stage.fail(
                    Check::Recovers,
                    format!("node {node} does not start: {why}"),
                ),
                Exit::Failed(why) => {
                    stage.violate(Violation::crash(format!("node {node} failed: {why}")))
                }
            }
            stage.kill(node);
            stage.sleep(RESTART_AFTER).await;
        }
        stage
            .within(Duration::MAX, || !stage.is_kept_down(node))
            .await;

        stage.note(format!("node {node} starts"));
        cluster.restart(&mut stage.sim.borrow_mut(), node);
    }
}

/// Notes each new leader of a shard, and checks that a term has only one. Never returns.
pub(super) async fn follow_leaders(stage: &Stage, shard: ShardId) {
    let mut leaders = BTreeMap::new();
    loop {
        stage.sleep(LOOK_EVERY).await;
        for node in stage.cluster.nodes() {
            let Some(leads) = stage
                .positions(node, shard)
                .filter(|it| it.role == Role::Leader)
            else {
                continue;
            };
            let claim = || format!("node {node} leads shard {} in term {}", shard.0, leads.term);
            match leaders.insert(leads.term, node) {
                None => {
                    stage.note(claim());
                    stage.count("leader-elected", 1);
                }
                Some(other) if other != node => stage.fail(
                    Check::OneVotePerTerm,
                    format!("{}, as node {other} did", claim()),
                ),
                Some(_) => {}
            }
        }
    }
}

/// Checks that in the end every node reaches all others at their present addresses, and remembers no trouble with any.
pub(super) async fn check_peers(stage: &Stage) {
    stage.sleep_until(END - CATCH_UP_WITHIN).await;
    let cluster = &stage.cluster;
    let addresses = stage.members().map(|it| (it, cluster.advertised(it).peer));
    let addresses: BTreeMap<NodeId, String> = addresses.collect();
    let problem = |groups: &Groups| {
        let listed = groups.members().into_iter();
        let listed: BTreeMap<_, _> = listed.map(|(node, it)| (node, it.peer)).collect();
        let answering = Vec::from_iter(groups.peers().into_keys());
        let refusing = groups.refused_by().borrow().clone();
        let reachability = groups.reachability().borrow().clone();
        let is_right = listed == addresses
            && answering.len() + 1 == addresses.len()
            && refusing.is_empty()
            && reachability == Reachability::default();
        (!is_right).then(|| {
            format!("lists {listed:?}, is answered by {answering:?} and refused by {refusing:?}, with {reachability:?}")
        })
    };
    for node in stage.members() {
        if let Some(problem) = cluster.inspect_node(node, problem).flatten() {
            stage.fail(Check::PeersKnown, format!("node {node} {problem}"));
        }
    }
}

/// Checks that a shard is whole again after the faults: one leader, no replica left behind, no log that only grows.
pub(super) async fn check_recovery(stage: &Stage, plan: &Plan, shard: ShardId) {
    let all = || {
        stage
            .replicas(shard)
            .map(|node| stage.positions(node, shard))
    };
    let shown = || {
        let each = stage.members().map(|it| (it, stage.positions(it, shard)));
        format!("shard {}: {:?}", shard.0, BTreeMap::from_iter(each))
    };
    let agreed = || {
        let leader = stage.cluster.leader(shard);
        // A node that is still joining or leaving need not know, but must not take itself for the leader.
        let catalog = leader.and_then(|it| stage.cluster.catalog(it));
        let is_leaving = |node| {
            let state = catalog
                .as_ref()
                .map(|it| Some(it.members.get(&node)?.state));
            matches!(state, Some(None | Some(MemberState::Leaving { .. })))
        };
        let knows = |node| {
            stage
                .positions(node, shard)
                .map_or(plan.changes_members(), |it| it.leader == leader)
        };
        let leads = |node| (stage.positions(node, shard)).is_some_and(|it| it.leader == Some(node));
        leader.is_some() && (stage.members()).all(|it| knows(it) || (is_leaving(it) && !leads(it)))
    };
    stage.sleep_until(FAULTS.end).await;
    if !stage.within(LEADER_WITHIN, agreed).await {
        stage.fail(Check::OneLeader, shown());
    }

    stage.sleep_until(END - 2 * CATCH_UP_WITHIN).await;
    let committed = all().flatten().map(|it| it.commit_index).max().unwrap_or(0);
    stage.sleep(CATCH_UP_WITHIN).await;
    if !all().all(|it| it.is_some_and(|it| it.applied_index >= committed)) {
        stage.fail(
            Check::Converged,
            format!("not all have applied {committed} of {}", shown()),
        );
    }
    let kept_max = plan.retention.snapshot_entries + plan.retention.tail_entries + PURGE_ENTRIES;
    for node in stage.replicas(shard) {
        let purged = stage
            .cluster
            .inspect(node, shard, Group::status)
            .map(|it| it.purged_index);
        // After a failed snapshot, the next is tried only a minute later.
        let excused = plan.faults.iter().any(|fault| fault.can_fail_a_snapshot());
        if let Some(purged) = purged.filter(|purged| purged + kept_max < committed && !excused) {
            let detail = format!(
                "node {node} keeps entries {purged} to {committed} of shard {}",
                shard.0
            );
            stage.fail(Check::LogBounded, detail);
        }
    }
}
