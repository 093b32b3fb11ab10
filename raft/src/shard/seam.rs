//! Entry points for the simulation: what a group otherwise does or keeps to itself.

use super::Group;
use crate::NodeId;
use crate::types::Vote;

/// Begins a snapshot, due or not, unless the group has ended.
pub async fn take_snapshot(group: &Group) {
    drop(group.raft().trigger().snapshot().await);
}

/// Purges the log up to its newest snapshot without keeping a tail, unless the group has ended.
pub async fn purge_log(group: &Group) {
    let upto = group.metrics().snapshot.map_or(0, |id| id.index);
    drop(group.raft().trigger().purge_log(upto).await);
}

/// Asks for pre-votes, and campaigns if they are granted, unless the group has ended.
pub async fn ask_for_votes(group: &Group) {
    drop(group.raft().trigger().elect(true).await);
}

/// True while the group's core does not tick.
pub fn is_resting(group: &Group) -> bool {
    group.consensus().is_resting()
}

/// Term and candidate of the last vote that the log called durable.
pub fn durable_vote(group: &Group) -> (u64, NodeId) {
    term_and_candidate(&group.metrics().vote)
}

/// Term and candidate of the vote that the group acts on; `None` if it has ended.
pub async fn current_vote(group: &Group) -> Option<(u64, NodeId)> {
    let raft = group.raft();
    let vote = raft.with_raft_state(|state| term_and_candidate(state.vote_ref()));
    vote.await.ok()
}

fn term_and_candidate(vote: &Vote) -> (u64, NodeId) {
    (vote.leader_id.term, NodeId(vote.leader_id.voted_for))
}
