//! The scripts in which what nodes know of their peers goes out of date.

use super::{SECOND, at_leader, expect_progress};
use crate::judge::Check;
use crate::world::Fault;
use crate::world::fault::Aim;
use crate::world::plan::FAULTS;
use crate::world::stage::Stage;
use futures::future::join;
use weir_raft::Groups;

/// Strikes until the faults end. After each time the nodes must all answer each other again.
pub(super) async fn again_and_again(stage: &Stage, fault: Fault) -> Option<()> {
    let cluster = &stage.cluster;
    let is_in_contact = |it: &Groups| it.peers().len() == 2 && it.refused_by().borrow().is_empty();
    let all = || {
        let mut nodes = cluster.nodes();
        nodes.all(|node| cluster.inspect_node(node, is_in_contact) == Some(true))
    };
    while stage.now() + 14 * SECOND < FAULTS.end {
        let aim = at_leader(stage, SECOND).await?;
        fault.strike(stage, aim).await.then_some(())?;
        if !stage.within(5 * SECOND, all).await {
            let detail = format!("the nodes do not find each other after {fault}");
            stage.fail(Check::PeersKnown, detail);
        }
    }
    Some(())
}

pub(super) async fn leader_behind_firewall(stage: &Stage) -> Option<()> {
    let (cluster, aim) = (&stage.cluster, at_leader(stage, 16 * SECOND).await?);
    let look = async {
        stage.sleep(10 * SECOND).await;
        for node in cluster.nodes() {
            let seen = cluster.inspect_node(node, |it| it.reachability().borrow().clone())?;
            let is_closed = node == aim.node;
            if seen.is_unreachable != is_closed || seen.blocked_to.contains(&aim.node) == is_closed
            {
                stage.fail(Check::PeersKnown, format!("node {node} sees {seen:?}"));
            }
        }
        if cluster
            .shards()
            .any(|it| cluster.leader(it) == Some(aim.node))
        {
            let detail = format!("node {} leads although nothing reaches it", aim.node);
            stage.fail(Check::OneLeader, detail);
        }
        expect_progress(stage, stage.others(aim.node).pop()?).await;
        Some(())
    };
    let (took_hold, looked) = join(Fault::ClosedPeerPort.strike(stage, aim), look).await;
    looked.filter(|()| took_hold)
}

pub(super) async fn quiet_rolling_restart(stage: &Stage) -> Option<()> {
    let first = at_leader(stage, SECOND).await?;
    for shard in Vec::from_iter(stage.cluster.shards()).into_iter().cycle() {
        if stage.now() + 18 * SECOND > FAULTS.end {
            break;
        }
        // The restart should fall between two checks of the next leader, at least once.
        stage.sleep(stage.draw_ms(1..1_000)).await;
        let node = stage.cluster.leader(shard)?;
        let aim = Aim {
            node,
            shard,
            ..first
        };
        Fault::QuietRestart.strike(stage, aim).await.then_some(())?;
    }
    Some(())
}
