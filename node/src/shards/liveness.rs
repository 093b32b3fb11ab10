//! Whether a shard is live, as far as this node knows, and what follows for the errors that it gives.
//!
//! The group keeps the evidence of a working quorum. This file adds overload, which can cost a group its leader although no node
//! has failed. Callers must not take that for an outage, so overload counts as evidence while there is no leader, for at most
//! [`OVERLOAD_EXPLAINS_FOR`].
//!
//! But a real loss causes overload too, because callers retry. So an overload that began after the last evidence counts only
//! while the node hears from a majority of the voters, and so does that of a leader which has since gone.

use super::Shards;
use crate::limits::{EVIDENCE_RECENT_FOR, OVERLOAD_EXPLAINS_FOR};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_proto::error::{Reason, WireError};
use weir_raft::Group;

/// The pause for callers of a shard that overload has left without a leader: a part of an election.
const ELECTION_RETRY: Duration = Duration::from_millis(500);

/// What this node remembers of overload, for each shard. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Liveness(Arc<Mutex<BTreeMap<ShardId, Remembered>>>);

#[derive(Clone, Copy, Default)]
struct Remembered {
    /// When the leader last refused a forwarded request for overload.
    refused_at: Option<Instant>,
    /// The latest moment at which overload explained the lack of a leader.
    explained_at: Option<Instant>,
}

/// What a node knows of a shard without a leader.
#[derive(Clone, Debug)]
struct Leaderless {
    quorum_seen_at: Instant,
    majority_heard_at: Option<Instant>,
    /// The latest time for which this node was overloaded without a break.
    overloaded: Option<RangeInclusive<Instant>>,
    refused_at: Option<Instant>,
}

impl Leaderless {
    /// The latest moment at which overload explains that there is no leader.
    fn explained_at(&self) -> Option<Instant> {
        let by_own = self.overloaded.as_ref().and_then(|overloaded| {
            if *overloaded.start() <= self.quorum_seen_at {
                return Some(*overloaded.end());
            }
            self.majority_heard_at.min(Some(*overloaded.end()))
        });
        let was_refusing =
            (self.refused_at).is_some_and(|at| self.quorum_seen_at <= at + EVIDENCE_RECENT_FOR);
        let by_leader = self.majority_heard_at.filter(|_| was_refusing);
        let latest = self.quorum_seen_at + OVERLOAD_EXPLAINS_FOR;
        by_own.max(by_leader).map(|at| at.min(latest))
    }
}

impl Liveness {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, Remembered>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shards {
    /// When this node last had evidence that a shard has a working quorum, or had no leader only because of overload.
    pub(crate) fn live_at(&self, shard: ShardId) -> Option<Instant> {
        let group = self.groups.group(shard)?;
        let remembered = self.review_overload(group);
        let by_overload = remembered.explained_at.max(remembered.refused_at);
        group.quorum_seen_at().max(by_overload)
    }

    /// Notes that the shard's leader has refused a request of this node for overload.
    pub(crate) fn note_refusal_by_leader(&self, shard: ShardId) {
        self.liveness.lock().entry(shard).or_default().refused_at = Some(Instant::now());
    }

    /// Turns an error for the lack of a leader or a quorum into `OVERLOADED`, if overload explains that.
    pub(crate) fn blame_overload(&self, shard: ShardId, error: WireError) -> WireError {
        let lacks_leader = matches!(error.reason, Reason::NoQuorum | Reason::NotLeader)
            && error.leader.is_none()
            && error.unconfirmed_name().is_none();
        let group = self.groups.group(shard).filter(|_| lacks_leader);
        if !group.is_some_and(|it| is_recent(self.review_overload(it).explained_at)) {
            return error;
        }
        let message = "the shard has lost its leader under overload, and is electing one";
        WireError::new(Reason::Overloaded, message).retry_after(ELECTION_RETRY)
    }

    /// True if the shard has no recent evidence. A queue fills up then too, and its `OVERLOADED` would hide the outage.
    pub(crate) fn is_stalled(&self, shard: ShardId) -> bool {
        !is_recent(self.live_at(shard))
    }

    /// Brings what is remembered of a shard up to date.
    fn review_overload(&self, group: &Group) -> Remembered {
        let shard = group.shard();
        let known = self.liveness.lock().get(&shard).copied();
        let (known, overloaded) = (known.unwrap_or_default(), self.overload.last_overloaded());
        // With a leader, it is not overload that keeps entries from committing.
        if (overloaded.is_none() && known.refused_at.is_none()) || group.has_leader() {
            return known;
        }
        let explained_at = group.quorum_seen_at().and_then(|quorum_seen_at| {
            let leaderless = Leaderless {
                quorum_seen_at,
                majority_heard_at: group.majority_heard_at(),
                overloaded,
                refused_at: known.refused_at,
            };
            leaderless.explained_at()
        });
        let mut all = self.liveness.lock();
        let remembered = all.entry(shard).or_default();
        remembered.explained_at = remembered.explained_at.max(explained_at);
        *remembered
    }
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < EVIDENCE_RECENT_FOR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::{Cluster, ClusterOptions};
    use weir_raft::NodeId;

    /// Seconds: the node's own overload, the leader's last refusal, when a majority was last heard, and the result. The last
    /// evidence is at 20.
    type Case = (
        &'static str,
        Option<(u64, u64)>,
        Option<u64>,
        u64,
        Option<u64>,
    );

    #[rustfmt::skip]
    const CASES: &[Case] = &[
        ("no overload", None, None, 25, None),
        ("an overload that ended long before", Some((5, 8)), None, 25, Some(8)),
        ("too slow even to hear its peers", Some((18, 25)), None, 19, Some(25)),
        ("an overload that never ends", Some((18, 90)), None, 90, Some(30)),
        ("the crowd of a dead leader arrives", Some((21, 25)), None, 24, Some(24)),
        ("retries after a real loss", Some((21, 25)), None, 20, Some(20)),
        ("the leader was refusing", None, Some(20), 23, Some(23)),
        ("it was refusing, and the others died", None, Some(20), 20, Some(20)),
        ("it was refusing, and none follows it", None, Some(20), 90, Some(30)),
        ("it had recovered", None, Some(15), 23, None),
    ];

    #[test]
    fn overload_explains_a_lost_leader_but_not_a_lost_majority() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        for (what, overloaded, refused, heard, expected) in CASES.iter().copied() {
            let leaderless = Leaderless {
                quorum_seen_at: at(20),
                majority_heard_at: Some(at(heard)),
                overloaded: overloaded.map(|(from, to)| at(from)..=at(to)),
                refused_at: refused.map(at),
            };
            assert_eq!(leaderless.explained_at(), expected.map(at), "{what}");
        }
    }

    #[tokio::test]
    async fn a_follower_of_a_refusing_leader_says_overloaded_until_the_majority_is_gone() {
        const SHARD: ShardId = ShardId(0);
        const PATIENCE: Duration = Duration::from_secs(40);
        let options = ClusterOptions {
            shards: 1,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::start(options).await.unwrap();
        cluster.ready(PATIENCE).await.unwrap();
        // Drained nodes do not campaign, so node 1 leads, and nobody follows it.
        for node in [NodeId(2), NodeId(3)] {
            let groups = cluster.shards(node).unwrap().groups();
            groups.drain(PATIENCE).await.unwrap();
        }
        let shards = cluster.shards(NodeId(2)).unwrap().clone();
        let reason = || {
            let error = WireError::new(Reason::NoQuorum, "no leader");
            shards.blame_overload(SHARD, error).reason
        };
        let began = Instant::now();
        let until = async |holds: &dyn Fn() -> bool| {
            while !holds() {
                assert!(began.elapsed() < PATIENCE);
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        until(&|| !shards.is_stalled(SHARD)).await;
        assert_eq!(reason(), Reason::NoQuorum);

        cluster.kill(NodeId(1)).await.unwrap();
        let lost_at = Instant::now();
        shards.note_refusal_by_leader(SHARD);
        until(&|| shards.live_at(SHARD) > Some(lost_at + 2 * EVIDENCE_RECENT_FOR)).await;
        until(&|| reason() == Reason::Overloaded).await;

        cluster.kill(NodeId(3)).await.unwrap();
        let gone_at = Instant::now();
        until(&|| reason() == Reason::NoQuorum).await;
        assert!(shards.live_at(SHARD) < Some(gone_at + EVIDENCE_RECENT_FOR / 2));
    }
}
