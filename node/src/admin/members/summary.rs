//! What tables, JSON and metrics conclude from a list of members.

use weir_proto::v1 as wire;

/// The numbers of shards in which a member votes, should vote, and leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Share {
    /// Shards in which the member votes.
    pub replicas: usize,
    /// Shards in which the member votes once all moves are done.
    pub wanted: usize,
    /// Shards that the member leads.
    pub leads: usize,
}

impl Share {
    /// The share of one of `all` members.
    pub fn of(all: &wire::Membership, wire::Member { node_id, .. }: &wire::Member) -> Share {
        let shards = || all.shards.iter();
        Share {
            replicas: shards().filter(|it| it.voters.contains(node_id)).count(),
            wanted: shards().filter(|it| it.wanted.contains(node_id)).count(),
            leads: shards().filter(|it| it.leader == *node_id).count(),
        }
    }
}

/// The most urgent thing to say of a group: `no leader`, `moving`, `waiting` (to move), `degraded` or `ok`.
pub fn group_state(all: &wire::Membership, group: &wire::GroupPlacement) -> &'static str {
    if group.leader == 0 {
        "no leader"
    } else if !group.moving_to.is_empty() {
        "moving"
    } else if has_to_move(group) {
        "waiting"
    } else if is_under_replicated(group, &all.members) {
        "degraded"
    } else {
        "ok"
    }
}

/// True until a group's replicas are where they are wanted.
pub fn has_to_move(group: &wire::GroupPlacement) -> bool {
    !group.moving_to.is_empty() || group.voters != group.wanted
}

/// True if fewer voters of a group answer than it should have.
pub fn is_under_replicated(group: &wire::GroupPlacement, members: &[wire::Member]) -> bool {
    let votes = |member: &&wire::Member| member.reachable && group.voters.contains(&member.node_id);
    members.iter().filter(votes).count() < group.wanted.len()
}

/// True for a member that has joined, but does not answer.
pub fn is_silent(member: &wire::Member) -> bool {
    !member.reachable && member.state() != wire::MemberState::Invited
}
