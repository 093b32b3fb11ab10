//! Chooses which fault strikes next, when and where.

use super::fault::Aim;
use super::plan::FAULTS;
use super::stage::Stage;
use super::{Fault, Plan};
use futures::future::join_all;
use std::time::Duration;

/// How long before the end the faults that have not taken hold get the cluster to themselves. Others may have been in
/// their way: no leader can be moved while there is none.
const LAST_CHANCE: Duration = Duration::from_secs(20);
/// The part of all faults that aim at a leader.
const AT_LEADERS: f64 = 0.6;

/// Injects the faults of a plan, several at once. Never returns, unless there are none.
pub(super) async fn run(stage: &Stage, plan: &Plan) {
    join_all((0..plan.overlap).map(|lane| one_after_another(stage, plan, lane == 0))).await;
}

async fn one_after_another(stage: &Stage, plan: &Plan, is_first: bool) {
    let is_missing =
        |fault: &Fault| stage.report.borrow().faults.get(&fault.to_string()) == Some(&0);
    loop {
        let faults = stage.shuffled(
            plan.faults
                .iter()
                .copied()
                .filter(|fault| !fault.is_of_workload()),
        );
        let missing = faults.iter().find(|fault| is_missing(fault));
        let Some(&fault) = missing.or(faults.first()) else {
            return;
        };
        let hurry = missing.is_some() && stage.now() + LAST_CHANCE >= FAULTS.end;
        stage
            .sleep(stage.draw_ms(if hurry { 1..300 } else { 1..3_000 }))
            .await;
        if let Some(aim) = aim(stage).filter(|_| is_first || !hurry) {
            fault.strike(stage, aim).await;
        }
    }
}

/// `None` while no node runs.
fn aim(stage: &Stage) -> Option<Aim> {
    let cluster = &stage.cluster;
    let shard = stage.shuffled(cluster.shards()).pop()?;
    let any = stage
        .shuffled(
            stage
                .replicas(shard)
                .filter(|node| cluster.is_running(*node)),
        )
        .pop()?;
    let leader = cluster.leader(shard).filter(|_| stage.chance(AT_LEADERS));
    // From shorter than an election timeout to longer than a client's patience.
    Some(Aim {
        node: leader.unwrap_or(any),
        shard,
        lasts: stage.draw_ms(200..4_500),
    })
}
