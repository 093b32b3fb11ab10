//! An operator who upgrades the cluster while faults strike: it is founded by nodes that know only feature level 3, 4 or 5, gets the
//! new program one node at a time, and then has its level raised.

use super::Fault;
use super::membership::newest_catalog;
use super::plan::{END, Plan};
use super::stage::Stage;
use crate::judge::Check;
use std::time::Duration;
use weir_admission::Rules;
use weir_raft::{FeatureLevel, FeatureLevels, Group, NodeId, Raise, RaiseError, seam};

/// The levels that the last release with level 3 knows.
const UP_TO_THIRD: FeatureLevels = seam::feature_levels(&[
    (FeatureLevel::FIRST, Rules::V1),
    (FeatureLevel::REPLY_WINDOWS, Rules::V2),
    (FeatureLevel::CATALOG, Rules::V3),
]);
/// The levels that release 1.0 knows.
const UP_TO_FOURTH: FeatureLevels = seam::feature_levels(&[
    (FeatureLevel::FIRST, Rules::V1),
    (FeatureLevel::REPLY_WINDOWS, Rules::V2),
    (FeatureLevel::CATALOG, Rules::V3),
    (FeatureLevel::ACCOUNTS, Rules::V4),
]);
/// The levels that release 1.1 knows.
const UP_TO_FIFTH: FeatureLevels = seam::feature_levels(&[
    (FeatureLevel::FIRST, Rules::V1),
    (FeatureLevel::REPLY_WINDOWS, Rules::V2),
    (FeatureLevel::CATALOG, Rules::V3),
    (FeatureLevel::ACCOUNTS, Rules::V4),
    (FeatureLevel::PROVIDER_RESETS, Rules::V5),
]);
/// How long the operator waits for a node to stop, and then for it to start. Other faults may hinder both.
const STEP_WITHIN: Duration = Duration::from_secs(2);
/// When every replica must have the new rules.
const SWITCHED_AT: Duration = END.saturating_sub(Duration::from_secs(3));

fn old_program(plan: &Plan) -> FeatureLevels {
    match plan.upgrades_from {
        FeatureLevel::PROVIDER_RESETS => UP_TO_FIFTH,
        FeatureLevel::ACCOUNTS => UP_TO_FOURTH,
        _ => UP_TO_THIRD,
    }
}

/// Gives all machines the old program. Call it before the first tick.
pub(super) fn found_with_old_program(stage: &Stage, plan: &Plan) {
    for node in stage.cluster.nodes() {
        stage.cluster.install(node, old_program(plan));
    }
}

/// Returns when the level is raised.
pub(super) async fn upgrade(stage: &Stage, plan: &Plan) {
    // The old rules get calls, queues and snapshots of their own first.
    stage.sleep(stage.draw_ms(500..4_000)).await;
    let is_old = || level(stage) == Some(old_program(plan).newest());
    stage.within(END, is_old).await;
    let mut nodes = stage.shuffled(stage.cluster.nodes());
    while let Some(node) = nodes.pop() {
        // If this one is no member, the raise is right to succeed.
        if nodes.is_empty() && !stage.has(Fault::Membership) {
            raise(stage).await;
            if is_raised(stage) {
                let detail = format!("the level is raised while node {node} has the old program");
                stage.fail(Check::UpgradeWaits, detail);
            }
        }
        replace_program(stage, node).await;
    }
    while !is_raised(stage) {
        stage.sleep(stage.draw_ms(1..500)).await;
        raise(stage).await;
    }
    stage.note("the feature level is raised".into());
    stage.count("level-raised", 1);
    stage.count(
        "level-raised-under-fault",
        stage.is_any_fault_in_force().into(),
    );
    stage.count_fault(Fault::Upgrade, true);
}

/// True once some node has a catalog of the newest level.
pub(super) fn is_raised(stage: &Stage) -> bool {
    level(stage) == Some(FeatureLevel::NEWEST)
}

fn level(stage: &Stage) -> Option<FeatureLevel> {
    newest_catalog(stage).map(|catalog| catalog.level)
}

/// Restarts a node with the new program. Half the time it first takes snapshots, which it then restores under the old rules.
async fn replace_program(stage: &Stage, node: NodeId) {
    let cluster = &stage.cluster;
    stage.note(format!("node {node} gets the new program"));
    cluster.install(node, FeatureLevels::KNOWN);
    if cluster.is_down(node) {
        return;
    }
    let _in_force = stage.begin_fault();
    if stage.chance(0.5) {
        for shard in cluster.shards() {
            let order = |group| async move { seam::take_snapshot(&group).await };
            stage.ask(node, shard, order).await;
        }
    }
    cluster.stop(node);
    let has_ended = || cluster.is_down(node);
    if !stage.within(STEP_WITHIN, has_ended).await {
        stage.kill(node);
    }
    stage.within(STEP_WITHIN, || cluster.is_running(node)).await;
    stage.count("program-replaced", 1);
}

/// Tells any running node to raise the level, and waits for its answer.
async fn raise(stage: &Stage) -> Option<()> {
    let cluster = &stage.cluster;
    let running = cluster.nodes().filter(|node| cluster.is_running(*node));
    let through = stage.shuffled(running).pop()?;
    let raised = cluster.spawn_on(through, |groups| async move {
        let who = "operator".to_owned();
        groups
            .raise_level(Raise {
                who,
                ..Raise::default()
            })
            .await
    });
    let raised = raised?.await.ok()?;
    stage.note(format!(
        "node {through} was told to raise the level: {raised:?}"
    ));
    let is_refused = matches!(raised, Err(RaiseError::Members { .. }));
    stage.count("raise-refused", is_refused.into());
    Some(())
}

/// Checks that all replicas have followed a raise to the newest rules.
pub(super) async fn check_switched(stage: &Stage) {
    stage.sleep_until(SWITCHED_AT).await;
    if !stage.has_taken_hold(Fault::Upgrade) {
        return;
    }
    for shard in stage.cluster.shards() {
        for node in stage.replicas(shard) {
            let rules = stage.cluster.inspect(node, shard, Group::rules);
            if rules != Some(Rules::NEWEST) {
                let detail = format!("node {node} has shard {} under {rules:?}", shard.0);
                stage.fail(Check::UpgradeEnds, detail);
            }
        }
    }
}
