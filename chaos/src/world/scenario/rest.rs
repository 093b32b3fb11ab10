//! The scripts for shards that rest. Each step begins with a rest, and the run fails if none comes.

use super::SECOND;
use crate::judge::Check;
use crate::world::fault::network;
use crate::world::links::Impairment;
use crate::world::quiet;
use crate::world::stage::Stage;
use std::time::Duration;
use weir_admission::{Operation, ShardId, SystemOperation};
use weir_raft::catalog::GroupId;
use weir_raft::{Group, NodeId, seam};

/// Time for a leader to give up its quorum and its connections, and for an election with a split vote.
const REPLACED_WITHIN: Duration = Duration::from_secs(7);
/// Time until an election begins if its process has ended: less than a lease and the shortest election timeout.
const CAMPAIGN_WITHIN: Duration = Duration::from_millis(1_190);
/// One way over a link that carries entries, but no heartbeat before the next is due.
const TOO_SLOW: Duration = Duration::from_millis(75);

/// A shard that rests.
#[derive(Clone, Copy)]
struct Resting<'a> {
    stage: &'a Stage,
    shard: ShardId,
    leader: NodeId,
    term: u64,
}

impl<'a> Resting<'a> {
    /// Waits for one under its preferred leader. Any other would soon hand over.
    async fn find(stage: &'a Stage, only: Option<ShardId>) -> Option<Resting<'a>> {
        let suits = |shard, leader| {
            let catalog = stage.cluster.catalog(leader);
            let preferred = catalog.and_then(|it| it.placement(GroupId::Shard(shard))?.leader);
            preferred == Some(leader) && only.is_none_or(|only| only == shard)
        };
        let (shard, leader) = quiet::rested(stage, suits).await?;
        let term = stage.positions(leader, shard)?.term;
        Some(Resting {
            stage,
            shard,
            leader,
            term,
        })
    }

    fn expect(self, holds: bool, otherwise: &str) {
        if !holds {
            let Resting { shard, leader, .. } = self;
            let detail = format!("node {leader} led shard {} at rest, {otherwise}", shard.0);
            self.stage.fail(Check::OneLeader, detail);
        }
    }

    async fn expect_successor(self, fault: &str) {
        let Resting { stage, shard, .. } = self;
        let is_replaced = || (stage.cluster.leader(shard)).is_some_and(|it| it != self.leader);
        let otherwise = format!("and is not replaced in time when it {fault}");
        self.expect(stage.within(REPLACED_WITHIN, is_replaced).await, &otherwise);
    }

    /// Gives the lead back sooner than the cluster would, and waits for the next rest.
    async fn restored(self) -> Option<Resting<'a>> {
        let Resting { stage, shard, .. } = self;
        while stage.cluster.leader(shard) != Some(self.leader) {
            stage.sleep(SECOND / 5).await;
            if let Some(from) = stage.cluster.leader(shard) {
                transfer(stage, shard, from, self.leader).await;
            }
        }
        Resting::find(stage, Some(shard)).await
    }

    /// Waits for the next rest, which must be in the same term.
    async fn expect_same_term(self, event: &str) -> Option<()> {
        let next = Resting::find(self.stage, Some(self.shard)).await?;
        let otherwise = format!("and its term ends when {event}");
        self.expect(next.term == self.term, &otherwise);
        Some(())
    }
}

async fn transfer(stage: &Stage, shard: ShardId, from: NodeId, to: NodeId) -> bool {
    let order = |group: Group| async move { group.transfer(to).await };
    stage.ask(from, shard, order).await == Some(Ok(()))
}

pub(super) async fn leader_lost(stage: &Stage) -> Option<()> {
    let _quiet = quiet::begin(stage);
    let at = Resting::find(stage, None).await?;
    let (leader, links) = (at.leader, network::to_peers(stage, at.leader));

    let slow = stage.impair(&links, Impairment::Delay(TOO_SLOW));
    at.expect_successor("gets slow links").await;
    drop(slow);

    let at = at.restored().await?;
    let cut = stage.impair(&links, Impairment::Hold);
    at.expect_successor("is cut off").await;
    let gave_up = || (stage.positions(leader, at.shard)).is_some_and(|it| it.leader.is_none());
    let gave_up = stage.within(REPLACED_WITHIN, gave_up).await;
    at.expect(gave_up, "and still names itself without a quorum");
    drop(cut);

    let at = at.restored().await?;
    stage.kill(leader);
    let down = stage.keep_down(leader);
    let campaigns = |node| (stage.positions(node, at.shard)).is_some_and(|it| it.term > at.term);
    let is_early = stage.within(CAMPAIGN_WITHIN, || stage.cluster.nodes().any(campaigns));
    at.expect(is_early.await, "and its death begins no early election");
    at.expect_successor("dies").await;
    drop(down);

    let at = at.restored().await?;
    let inward = links
        .into_iter()
        .filter(|it| it.to == stage.address(leader));
    let _deaf = stage.impair(&Vec::from_iter(inward), Impairment::Drop);
    at.expect_successor("goes deaf").await;
    Some(())
}

pub(super) async fn leader_kept(stage: &Stage) -> Option<()> {
    let _quiet = quiet::begin(stage);
    let at = Resting::find(stage, None).await?;
    let (shard, leader) = (at.shard, at.leader);
    let follower = stage.others(leader).pop()?;

    let write = |group: Group| async move {
        let tick = vec![Operation::System(SystemOperation::Tick)];
        group.submit(tick).await?.await
    };
    let written = stage.ask(leader, shard, write).await?;
    at.expect(written.is_ok(), "and refuses the next entry");
    at.expect_same_term("it writes").await?;

    let campaign = |group| async move { seam::ask_for_votes(&group).await };
    stage.ask(follower, shard, campaign).await?;
    at.expect_same_term("a follower campaigns").await?;

    let links = network::between(stage, &[leader], &[follower]);
    let cut = stage.impair(&links, Impairment::Hold);
    stage.sleep(3 * SECOND).await;
    drop(cut);
    at.expect_same_term("a follower is cut off from it").await?;

    stage.kill(follower);
    at.expect_same_term("a follower restarts").await?;
    let is_ready = |group: &Group| group.has_caught_up() && group.positions().leader.is_some();
    let is_ready = stage.cluster.inspect(follower, shard, is_ready)?;
    at.expect(is_ready, "and leaves a restarted follower behind");

    // By now the last heartbeat is too old to show that the follower is there.
    stage.sleep(3 * SECOND).await;
    let has_moved = transfer(stage, shard, leader, follower).await;
    at.expect(has_moved, "and cannot hand over");
    Some(())
}
