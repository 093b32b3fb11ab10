//! Shortens the time without a leader.
//!
//! openraft's followers campaign after a lease and an election timeout. The second wait protects a leader that is only
//! slow, as on a busy machine. One that refuses connections is gone, so its followers campaign as soon as the lease has
//! ended. They take turns, so that they do not split the vote, and begin with a pre-vote, so that one who is merely cut
//! off disturbs nobody.

use super::checks::next_multiple;
use super::{Consensus, voters};
use crate::NodeId;
use crate::limits::{SUCCESSION_ROUNDS, SUCCESSOR_WITHIN};
use crate::membership::catalog::GroupId;
use openraft::async_runtime::WatchReceiver;
use openraft::vote::RaftLeaderId;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// The `voters` beside the `leader`, in the order in which they campaign for its place. The `group` decides who is first, so that no
/// node inherits all groups.
pub(super) fn succession(
    group: GroupId,
    voters: impl IntoIterator<Item = NodeId>,
    leader: NodeId,
) -> Vec<NodeId> {
    let mut followers = Vec::from_iter(voters.into_iter().filter(|it| *it != leader));
    followers.sort_unstable();
    let first = (group.number() as usize).checked_rem(followers.len());
    followers.rotate_left(first.unwrap_or(0));
    followers
}

impl Consensus {
    /// Campaigns early whenever the leader is gone. Never returns.
    pub(crate) async fn succeed_dead_leaders(&self) {
        loop {
            let last_contact = self.contact().last_at();
            let lease_end = last_contact.map(|last_contact| last_contact + self.lease());
            match lease_end.filter(|end| *end > Instant::now()) {
                Some(lease_end) => {
                    sleep_until(lease_end).await;
                    if self.contact().last_at() == last_contact {
                        self.campaign_in_turn(lease_end).await;
                    }
                }
                None => self.await_leader().await,
            }
        }
    }

    /// Returns when another leader may have been heard, and before the end of its lease.
    async fn await_leader(&self) {
        let mut server = self.raft().server_metrics();
        // An error means that the core has ended.
        while !server.borrow_watched().state.is_follower() && server.changed().await.is_ok() {}
        let began = self.connections().began();
        sleep_until(next_multiple(began, Duration::ZERO, self.lease() / 2)).await;
    }

    async fn campaign_in_turn(&self, lease_end: Instant) {
        let before = self.metrics();
        let Some(leader) = before.current_leader.map(NodeId) else {
            return;
        };
        let followers = succession(self.id(), voters(&before), leader);
        let turns = (0..).zip(followers.repeat(SUCCESSION_ROUNDS));
        let turn = Duration::from_millis(self.config().timing.heartbeat_ms);
        for (number, _) in turns.filter(|(_, follower)| follower.0 == before.id) {
            // The others may have heard the leader a little later.
            sleep_until(lease_end + turn / 4 + turn * number).await;
            if !self.is_gone(leader, turn).await || self.metrics().vote != before.vote {
                return;
            }
            if self.may_campaign() {
                // An error means that the core has ended.
                drop(self.raft().trigger().elect(true).await);
            }
        }
    }

    /// True if a call to the node fails `within` this time. Silence is no proof.
    async fn is_gone(&self, node: NodeId, within: Duration) -> bool {
        let Ok(connection) = self.connections().to(node) else {
            return true;
        };
        matches!(
            timeout(within, connection.takes_lead(self.lease())).await,
            Ok(Err(_))
        )
    }

    /// Waits for the end of a transfer that has just begun. Until then old and new leader name each other or nobody,
    /// and callers would pause for much longer than it takes.
    pub(crate) async fn await_transfer(&self) {
        let Some((begun, term)) = self.contact().last_transfer() else {
            return;
        };
        if begun.elapsed() >= SUCCESSOR_WITHIN {
            return;
        }
        let mut server = self.raft().server_metrics();
        let elected = async {
            loop {
                let vote = server.borrow_watched().vote;
                let is_over = vote.committed && vote.leader_id.term() > term;
                if is_over || server.changed().await.is_err() {
                    return;
                }
            }
        };
        // If it takes longer, callers learn what is known by then.
        let _ = timeout_at(begun + SUCCESSOR_WITHIN, elected).await;
    }
}
