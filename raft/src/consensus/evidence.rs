//! When a group last had a working quorum, as far as this node knows.
//!
//! A quorum *works* if it commits what it is given, however slowly. Four things are evidence of that:
//!
//! | on which node | evidence |
//! |---|---|
//! | any replica | It has applied a further entry. |
//! | the leader | A quorum has answered a heartbeat or a pulse, and no entry waits. Heartbeats go on while disks hang, so they prove nothing beside an entry that does not commit. |
//! | any node | The leader's gossip names the age of its own evidence. Its heartbeats would not do: they also reach the minority with which it is cut off. |
//! | any node that does not lead | Another node's gossip names the age of such evidence. So a node that has lost only its link to the leader knows that the quorum works. |
//!
//! A node whose disk is full or hangs refuses all callers, although its log may still take the leader's own entries. So it has no
//! evidence of its own.
//!
//! The core is sampled at each beat of the [pacemaker](super::rest::pulse) and whenever somebody asks, so that an entry costs
//! nothing here. None of this bears on safety.
//!
//! Slow disks and links space the evidence out, and an election on them gives none for many seconds. So while a node hears a majority
//! of the voters, evidence lasts longer by the time that the measured [latency](super::latency) explains. That is not passed on.

use super::Consensus;
use crate::NodeId;
use crate::limits::{EVIDENCE_ELECTION_STEPS, EVIDENCE_FRESH_FOR, SYNC_USABLE_MAX};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// What a core shows at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// The index of the last applied entry.
    pub(super) applied: Option<u64>,
    pub(super) leads: bool,
    /// The leader of the core's term, if it knows one.
    pub(super) leader: Option<NodeId>,
    /// True if the log has entries that are not applied.
    pub(super) has_backlog: bool,
    /// When this leader sent the last message that a quorum has answered.
    pub(super) acknowledged_at: Option<Instant>,
}

/// One group's latest evidence. Shared with gossip, which exists before the group's handle does. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// This node's own evidence, or that of the leader which it follows.
    at: Option<Instant>,
    /// That of any other node. It is not passed on, so that hearsay cannot go round in a circle.
    hearsay_at: Option<Instant>,
    /// The sample before; `None` until there was one, since what a node applies as it starts proves nothing.
    last: Option<Sample>,
    /// How many [`Proposed`] there are.
    proposed: usize,
}

/// Stands for an entry that was handed to the core and has no result yet. A core that hangs does not show it in its log.
#[derive(Debug)]
pub(crate) struct Proposed(Evidence);

impl Drop for Proposed {
    fn drop(&mut self) {
        self.0.lock().proposed -= 1;
    }
}

impl Evidence {
    /// Counts an entry as waiting until the guard is dropped.
    pub(crate) fn propose(&self) -> Proposed {
        self.lock().proposed += 1;
        Proposed(self.clone())
    }

    /// Notes that another node has had evidence `age` ago.
    pub(crate) fn hear(&self, from: NodeId, age: Duration) {
        let (mut state, at) = (self.lock(), Instant::now().checked_sub(age));
        let last = state.last.unwrap_or_default();
        if last.leader == Some(from) {
            state.at = state.at.max(at);
        } else if !last.leads {
            state.hearsay_at = state.hearsay_at.max(at);
        }
    }

    /// The age of the evidence that this node tells others.
    pub(crate) fn age_to_tell(&self) -> Option<Duration> {
        self.lock().at.map(|at| at.elapsed())
    }

    /// Takes a sample in, and returns the time of the latest evidence.
    fn note(&self, sample: Sample, has_disk_fault: bool) -> Option<Instant> {
        let mut state = self.lock();
        let before = state.last.replace(sample);
        let shown = if has_disk_fault {
            None
        } else if before.is_some_and(|it| it.applied < sample.applied) {
            Some(Instant::now())
        } else {
            let is_idle = !sample.has_backlog && state.proposed == 0;
            sample.acknowledged_at.filter(|_| is_idle)
        };
        state.at = state.at.max(shown);
        state.at.max(state.hearsay_at)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Consensus {
    pub(crate) fn evidence(&self) -> &Evidence {
        &self.inner.evidence
    }

    /// Samples the core. See [`Group::quorum_seen_at`](crate::Group::quorum_seen_at).
    pub(crate) fn quorum_seen_at(&self) -> Option<Instant> {
        let disk = self.gate().space().get();
        let has_disk_fault = disk.fault().is_some();
        // Under the lock of the rest, so that the samples of two threads arrive in their order.
        let shown_at = self.with_sample(|mut sample| {
            // A core that waits for its disk cannot learn that it has been replaced.
            sample.leads &= !disk.hangs();
            self.evidence().note(sample, has_disk_fault)
        })?;
        if has_disk_fault || shown_at.elapsed() < EVIDENCE_FRESH_FOR {
            return Some(shown_at);
        }
        let (latencies, mut others) = (self.connections().latencies(), self.placed_voters());
        others.retain(|it| *it != self.node());
        if latencies.unbounded_sync(&others) > SYNC_USABLE_MAX {
            return Some(shown_at);
        }
        let lasts_until = shown_at + EVIDENCE_ELECTION_STEPS * latencies.election_step(&others);
        Some(shown_at).max(self.majority_heard_at().min(Some(lasts_until)))
    }

    /// See [`Group::has_leader`](crate::Group::has_leader).
    pub(crate) fn has_leader(&self) -> bool {
        let sample = self.with_sample(|sample| sample);
        if sample.leads {
            return (sample.acknowledged_at).is_some_and(|at| at.elapsed() < self.lease());
        }
        self.route().leader.is_some()
    }

    /// See [`Group::majority_heard_at`](crate::Group::majority_heard_at).
    pub(crate) fn majority_heard_at(&self) -> Option<Instant> {
        let connections = self.connections();
        let heard_at = |voter: NodeId| {
            if voter == self.node() {
                return Some(Instant::now());
            }
            connections.peer_view().heard_at(voter)
        };
        let mut times = Vec::from_iter(self.placed_voters().into_iter().map(heard_at));
        times.sort_unstable();
        times.iter().rev().nth(times.len() / 2).copied().flatten()
    }

    /// The voters, which the catalog also tells a node without a replica.
    fn placed_voters(&self) -> Vec<NodeId> {
        let placed = (self.connections().catalog())
            .placement(self.id(), |it| Vec::from_iter(it.voters.iter().copied()));
        placed.unwrap_or_else(|| self.membership().voter_ids().map(NodeId).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const BEAT: Duration = Duration::from_millis(100);
    const LEADER: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn follower(applied: u64) -> Sample {
        Sample {
            applied: Some(applied),
            leader: Some(LEADER),
            ..Sample::default()
        }
    }

    /// A leader whose heartbeat has just been answered.
    fn leader(applied: u64, has_backlog: bool) -> Sample {
        Sample {
            leads: true,
            has_backlog,
            acknowledged_at: Some(Instant::now()),
            ..follower(applied)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_count_only_while_no_entry_waits() {
        let (evidence, idle_at) = (Evidence::default(), Instant::now());
        assert_eq!(evidence.note(leader(7, false), false), Some(idle_at));
        advance(BEAT).await;
        assert_eq!(evidence.note(leader(7, true), false), Some(idle_at));
        let unseen = evidence.propose();
        assert_eq!(evidence.note(leader(7, false), false), Some(idle_at));
        assert_eq!(evidence.age_to_tell(), Some(BEAT));
        // A slow quorum commits one entry while the next ones wait.
        assert_eq!(evidence.note(leader(8, true), false), Some(idle_at + BEAT));
        drop(unseen);
        advance(BEAT).await;
        assert_eq!(evidence.note(leader(8, false), false), Some(Instant::now()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_with_a_full_disk_has_only_the_word_of_another_leader() {
        let evidence = Evidence::default();
        for applied in [1, 1, 2] {
            assert_eq!(evidence.note(leader(applied, false), true), None);
        }
        evidence.hear(OTHER, Duration::ZERO);
        assert_eq!(evidence.note(follower(3), true), None);
        evidence.hear(LEADER, Duration::ZERO);
        assert_eq!(evidence.note(follower(3), true), Some(Instant::now()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_keeps_the_latest_evidence_and_passes_on_no_hearsay() {
        let evidence = Evidence::default();
        assert_eq!(evidence.note(follower(5), false), None);
        advance(BEAT * 9).await;
        evidence.hear(LEADER, BEAT);
        evidence.hear(LEADER, BEAT * 3);
        assert_eq!(
            evidence.note(follower(5), false),
            Some(Instant::now() - BEAT)
        );
        assert_eq!(evidence.note(follower(6), false), Some(Instant::now()));
        advance(BEAT * 9).await;
        evidence.hear(OTHER, BEAT);
        assert_eq!(
            evidence.note(follower(6), false),
            Some(Instant::now() - BEAT)
        );
        assert_eq!(evidence.age_to_tell(), Some(BEAT * 9));
    }
}
