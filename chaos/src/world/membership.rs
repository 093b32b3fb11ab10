//! An operator who changes the members while faults strike: a cluster of one or three grows to five, shrinks, loses disks for
//! good, and changes its number of replicas.

use super::Fault;
use super::plan::END;
use super::stage::Stage;
use crate::judge::Check;
use std::sync::Arc;
use std::time::Duration;
use weir_raft::NodeId;
use weir_raft::catalog::{Catalog, MemberError, MemberState};
use weir_raft::limits::REPLICAS;

/// Machines of a run in which the members change.
pub(super) const MACHINES: u64 = 5;
/// Members below which the operator only adds.
const MEMBERS_MIN: usize = 3;
/// The longest pause between two changes. Most begin while the one before is under way.
const PAUSE_MS_MAX: u64 = 2_500;
/// The same in a lull, in which a fault waits for the operator.
const LULL_PAUSE_MS_MAX: u64 = 300;
/// When every change must have ended; the replicas are checked afterwards.
const SETTLED_AT: Duration = END.saturating_sub(Duration::from_secs(7));

/// Leaves the founding to the first one or three machines. Call it before the first tick.
pub(super) fn found_with_few(stage: &Stage) {
    let last = NodeId(if stage.chance(0.5) { 1 } else { 3 });
    for node in stage.cluster.nodes() {
        if node <= last {
            stage.cluster.configure(node, |config| {
                config.members.retain(|founder, _| *founder <= last)
            });
        } else {
            stage.retire(node);
        }
    }
}

/// Makes one change after another. Never returns.
pub(super) async fn change_members(stage: &Stage) {
    loop {
        let is_lull = stage.is_lull();
        let change = if is_lull && stage.has_taken_hold(Fault::Membership) {
            strengthen(stage).await
        } else {
            change(stage).await
        };
        if let Some(change) = change {
            stage.count(change, 1);
            stage.count_fault(Fault::Membership, true);
        }
        let pause = stage.draw_ms(
            1..if is_lull {
                LULL_PAUSE_MS_MAX
            } else {
                PAUSE_MS_MAX
            },
        );
        stage.within(pause, || stage.is_lull() && !is_lull).await;
    }
}

/// True if nothing moves, and every group keeps its quorum without any one node. Many faults take hold only then.
pub(super) fn bears_a_loss(stage: &Stage) -> bool {
    newest_catalog(stage).is_some_and(|catalog| {
        let mut placements = catalog.placements();
        catalog.is_settled() && placements.all(|(_, it)| it.voters.len() >= MEMBERS_MIN)
    })
}

/// Orders what is missing for [`bears_a_loss`], and returns it.
async fn strengthen(stage: &Stage) -> Option<&'static str> {
    let catalog = newest_catalog(stage)?;
    let is_leaving = |node: &NodeId| {
        let member = catalog.members.get(node);
        member.is_some_and(|it| matches!(it.state, MemberState::Leaving { .. }))
    };
    if stage.members().filter(|node| !is_leaving(node)).count() < MEMBERS_MIN {
        add(stage).map(|()| "member-added")
    } else if (catalog.settings.replicas as usize) < MEMBERS_MIN {
        set_replicas(stage, MEMBERS_MIN as u32).await
    } else {
        None
    }
}

/// Returns what was ordered.
async fn change(stage: &Stage) -> Option<&'static str> {
    let catalog = newest_catalog(stage)?;
    let takers = catalog
        .joined()
        .filter(|(_, member)| member.takes_replicas());
    let takers = stage.shuffled(takers.map(|(node, _)| node));
    let leader = stage
        .cluster
        .leader(stage.shuffled(stage.cluster.shards()).pop()?);
    let node = leader
        .filter(|_| stage.chance(0.5))
        .or(takers.first().copied())?;
    match stage.draw(0..if takers.len() < MEMBERS_MIN { 1 } else { 8 }) {
        0..3 => add(stage).map(|()| "member-added"),
        3..5 => {
            let remove = move |catalog: &mut Catalog| catalog.remove(node);
            edit(stage, format!("remove node {node}"), remove)
                .await
                .map(|_| "member-removed")
        }
        5..7 => replace(stage, node).await.map(|()| "member-replaced"),
        _ => set_replicas(stage, stage.shuffled(REPLICAS).pop()?).await,
    }
}

async fn set_replicas(stage: &Stage, replicas: u32) -> Option<&'static str> {
    let set = move |catalog: &mut Catalog| {
        catalog.settings.replicas = replicas;
        Ok(())
    };
    edit(stage, format!("keep {replicas} replicas"), set)
        .await
        .map(|_| "replicas-set")
}

/// Starts a spare machine, under an id that may have been a member's before.
fn add(stage: &Stage) -> Option<()> {
    let spare = stage.cluster.nodes().filter(|node| stage.is_spare(*node));
    stage.enlist(stage.shuffled(spare).pop()?);
    Some(())
}

/// Replaces a node under its own id. If every group can bear it, its disk is lost before any replica has left.
async fn replace(stage: &Stage, node: NodeId) -> Option<()> {
    let catalog = edit(stage, format!("replace node {node}"), move |catalog| {
        catalog.replace(node, node)
    })
    .await?;
    let can_bear = catalog
        .placements()
        .all(|(_, placement)| placement.moving.is_none() && placement.voters.len() >= 3);
    if can_bear {
        stage.count("disk-lost-for-good", 1);
        stage.enlist(node);
        let has_left = |now: Arc<Catalog>| {
            now.members
                .get(&node)
                .is_none_or(|member| !matches!(member.state, MemberState::Leaving { .. }))
        };
        stage
            .within(END, || {
                newest_catalog(stage)
                    .filter(|now| now.version > catalog.version)
                    .is_some_and(has_left)
            })
            .await;
    }
    Some(())
}

/// Changes the catalog through any running node; `None` unless that is confirmed.
async fn edit(
    stage: &Stage,
    what: String,
    edit: impl Fn(&mut Catalog) -> Result<(), MemberError> + Send + Sync + 'static,
) -> Option<Arc<Catalog>> {
    let cluster = &stage.cluster;
    let through = stage
        .shuffled(cluster.nodes().filter(|node| cluster.is_running(*node)))
        .pop()?;
    stage.note(format!("node {through} is told to {what}"));
    let edited = cluster.spawn_on(through, |groups| async move {
        groups
            .catalog()
            .update(|catalog| edit(catalog).map(|()| None))
            .await
    });
    edited?.await.ok()?.ok()?.ok()
}

pub(super) fn newest_catalog(stage: &Stage) -> Option<Arc<Catalog>> {
    let copies = stage
        .cluster
        .nodes()
        .filter_map(|node| stage.cluster.catalog(node));
    copies.max_by_key(|catalog| catalog.version)
}

/// Checks that every change has ended after the faults, and that nodes and replicas are what the catalog says.
pub(super) async fn check_settled(stage: &Stage) {
    stage.sleep_until(SETTLED_AT).await;
    let (cluster, catalog) = (&stage.cluster, newest_catalog(stage));
    let holds = |catalog: &Catalog, node| {
        cluster
            .shards()
            .zip(&catalog.shards)
            .all(|(shard, placement)| {
                cluster
                    .inspect(node, shard, weir_raft::Group::status)
                    .is_some_and(|status| {
                        if placement.voters.contains(&node) {
                            status.voters.iter().eq(&placement.voters)
                        } else {
                            status.last_log_index == 0
                        }
                    })
            })
    };
    let is_settled = catalog.as_deref().is_some_and(|newest| {
        newest.is_settled()
            && newest.joined().map(|(node, _)| node).eq(stage.members())
            && stage
                .members()
                .all(|node| cluster.catalog(node) == catalog && holds(newest, node))
    });
    if !is_settled {
        stage.fail(
            Check::Converged,
            format!(
                "nodes {:?} have not settled on {catalog:?}",
                Vec::from_iter(stage.members())
            ),
        );
    }
}
