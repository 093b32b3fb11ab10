//! Carries out the move of a group. Its leader does this, one step at a time.

use super::Move;
use crate::NodeId;
use crate::consensus::Consensus;
use crate::limits::{CATALOG_WITHIN, MOVE_CHECK_EVERY};
use crate::membership::catalog::{Catalog, CatalogHandle, VoteFence};
use crate::types::{CommittedLeaderId, Metrics};
use openraft::{BasicNode, ChangeMembers, Precondition, ReadPolicy};
use std::collections::BTreeSet;
use tokio::time::{sleep, timeout};
use weir_admission::lean::IntoTree as _;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::placement::mover";

type Nodes = BTreeSet<NodeId>;

/// A group's committed membership, as its leader sees it.
#[derive(Clone, Debug)]
struct Now {
    leader: NodeId,
    /// During a joint consensus, the new ones.
    voters: Nodes,
    is_joint: bool,
    learners: Nodes,
    /// Nodes that answer and have nearly all of the log, the leader included.
    ready: Nodes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    AddLearners(Nodes),
    RemoveLearners(Nodes),
    SetVoters(Nodes),
    /// The next leader goes on.
    HandOver,
    Finish,
}

/// The next step towards these voters; `None` while there is only waiting to do.
fn next_step(now: &Now, to: &Nodes) -> Option<Step> {
    if now.is_joint {
        return Some(Step::SetVoters(now.voters.clone()));
    }
    let new = to - &now.voters;
    let (surplus, missing) = (&now.learners - to, &new - &now.learners);
    if !surplus.is_empty() {
        return Some(Step::RemoveLearners(surplus));
    }
    if !missing.is_empty() {
        return Some(Step::AddLearners(missing));
    }
    if now.voters == *to {
        return Some(Step::Finish);
    }
    if !new.is_subset(&now.ready) || 2 * to.intersection(&now.ready).count() <= to.len() {
        return None;
    }
    // A leader that removed itself would leave the group without one until the next election.
    let mut voters = to.clone();
    let leaves = voters.insert(now.leader);
    Some(if leaves && new.is_empty() {
        Step::HandOver
    } else {
        Step::SetVoters(voters)
    })
}

/// Moves one group.
pub(crate) struct Mover<'a> {
    pub(crate) consensus: &'a Consensus,
    pub(crate) catalog: &'a CatalogHandle,
}

impl Mover<'_> {
    /// Works on the group's move whenever it has one and this node leads. Never returns.
    pub(crate) async fn run(self) {
        let mut changes = self.catalog.watch();
        loop {
            let catalog = changes.borrow_and_update().clone();
            let Some(moving) = catalog.as_deref().and_then(|catalog| self.move_in(catalog)) else {
                drop(changes.changed().await);
                continue;
            };
            // Whatever became of a step, the next one follows from the membership.
            if !matches!(
                timeout(CATALOG_WITHIN, self.step(moving)).await,
                Ok(Some(()))
            ) {
                sleep(MOVE_CHECK_EVERY).await;
            }
        }
    }

    fn move_in<'c>(&self, catalog: &'c Catalog) -> Option<&'c Move> {
        catalog.placement(self.consensus.id())?.moving.as_ref()
    }

    /// Makes the next step of a move; `None` if no step was made.
    async fn step(&self, moving: &Move) -> Option<()> {
        let raft = self.consensus.raft();
        let leader = raft.as_leader().ok()?.to_committed_leader_id();
        next_step(&self.now(&self.consensus.metrics())?, &moving.to)?;
        // This node's copy may hold a move that an earlier leader has finished, and this node may no longer lead.
        if self.move_in(&*self.catalog.read().await.ok()?) != Some(moving) {
            return None;
        }
        let _awake = self.consensus.keep_awake();
        raft.ensure_linearizable(ReadPolicy::ReadIndex).await.ok()?;
        let metrics = self.consensus.metrics();
        let step = next_step(&self.now(&metrics)?, &moving.to)?;
        tracing::debug!(target: LOG, group = %self.consensus.id(), ?step, "moving");
        let ids = |nodes: Nodes| nodes.into_iter().map(|node| node.0);
        let change = match step {
            // Addresses are in the catalog.
            Step::AddLearners(nodes) => {
                ChangeMembers::AddNodes(ids(nodes).map(|id| (id, BasicNode::default())).collect())
            }
            Step::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(ids(nodes).collect()),
            Step::SetVoters(nodes) => ChangeMembers::ReplaceAllVoters(ids(nodes).collect()),
            Step::HandOver => {
                self.consensus
                    .hand_over_to(|node| moving.to.contains(&node))
                    .await;
                return None;
            }
            Step::Finish => {
                return self
                    .finish(moving, VoteFence::at(metrics.local_committed))
                    .await;
            }
        };
        // A leader whose removal is committed goes on leading for a moment, but must not change the membership again.
        let membership = metrics.membership_config.membership();
        membership.get_node(&self.consensus.node().0)?;
        self.change(change, leader).await
    }

    /// The group's present membership; `None` unless this node leads, with no change of the membership under way.
    fn now(&self, metrics: &Metrics) -> Option<Now> {
        if !metrics.state.is_leader()
            || metrics.membership_config != metrics.committed_membership_config
        {
            return None;
        }
        let (leader, membership) = (
            self.consensus.node(),
            metrics.membership_config.membership(),
        );
        let nodes = membership.nodes().map(|(id, _)| NodeId(*id));
        Some(Now {
            leader,
            voters: membership
                .get_joint_config()
                .last()?
                .iter()
                .copied()
                .map(NodeId)
                .into_tree(),
            is_joint: membership.get_joint_config().len() > 1,
            learners: membership.non_write_voter_ids().map(NodeId).into_tree(),
            ready: nodes
                .filter(|node| *node == leader || self.consensus.is_ready(metrics, *node))
                .into_tree(),
        })
    }

    async fn change(
        &self,
        change: ChangeMembers<u64, BasicNode>,
        committed_leader_id: CommittedLeaderId,
    ) -> Option<()> {
        let same_term = [Precondition::CommittedLeaderId {
            committed_leader_id,
        }];
        self.consensus
            .raft()
            .change_membership_if(change, false, same_term)
            .await
            .ok()
            .map(drop)
    }

    /// Records the new voters, unless the move was turned meanwhile.
    async fn finish(&self, moving: &Move, vote_fence: VoteFence) -> Option<()> {
        let group = self.consensus.id();
        let finished = self.catalog.update(|catalog| {
            let placement = catalog.placement_mut(group).ok_or(())?;
            placement.voters = placement.moving.take_if(|now| now == moving).ok_or(())?.to;
            placement.vote_fence = vote_fence;
            Ok::<_, ()>(None)
        });
        finished.await.ok()?.ok()?;
        let voters: Vec<u64> = moving.to.iter().map(|node| node.0).collect();
        tracing::info!(target: LOG, %group, ?voters, "a group has moved");
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    fn nodes(least: usize) -> impl Strategy<Value = Nodes> {
        btree_set((1..8u64).prop_map(NodeId), least..6)
    }

    proptest! {
        #[test]
        fn from_any_membership_a_move_ends_and_never_risks_the_quorum(
            voters in nodes(1), learners in nodes(0), down in nodes(0), to in nodes(1), is_joint: bool,
        ) {
            let leader = *voters.first().unwrap();
            let ready: Nodes = (1..8).map(NodeId).filter(|node| *node == leader || !down.contains(node)).collect();
            let mut now = Now { leader, learners: &learners - &voters, voters, is_joint, ready };
            for _ in 0..7 {
                match next_step(&now, &to) {
                    Some(Step::AddLearners(nodes)) => now.learners.extend(nodes),
                    Some(Step::RemoveLearners(nodes)) => now.learners = &now.learners - &nodes,
                    Some(Step::SetVoters(voters)) => {
                        prop_assert!(voters.contains(&now.leader));
                        prop_assert!((&voters - &now.voters).is_subset(&(&now.learners & &now.ready)));
                        prop_assert!(now.is_joint || 2 * (&voters & &now.ready).len() > voters.len());
                        (now.learners, now.voters, now.is_joint) = (&now.learners - &voters, voters, false);
                    }
                    Some(Step::HandOver) => now.leader = *(&(&to & &now.voters) & &now.ready).first().unwrap(),
                    Some(Step::Finish) => {
                        prop_assert!(now.voters == to && now.learners.is_empty() && !now.is_joint);
                        return Ok(());
                    }
                    None => {
                        prop_assert!(!to.is_subset(&now.ready), "it waits for nothing");
                        return Ok(());
                    }
                }
            }
            prop_assert!(false, "no end: {now:?}");
        }
    }
}
