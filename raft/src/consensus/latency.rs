//! How slow disks and links are, and what follows from that for a group.
//!
//! Each node times the syncs of its log and its gossip with each peer, and tells both in its gossip. A round trip includes the time
//! for which either node waits for a processor. A group's timeouts grow with these times, and never fall below the configured ones.

use crate::NodeId;
use crate::limits::{
    ANSWER_ROUND_TRIPS, ELECTION_STEP_SYNCS, LEASE_ROUND_TRIPS, ROUND_TRIP_NEGLIGIBLE,
    ROUND_TRIP_PEAK_PERIOD, SYNC_AWAITED_MAX, SYNC_SLOW,
};
use crate::peak::Peak;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use weir_admission::lean::IntoTree as _;
use weir_proto::peer::v1 as wire;

/// What a node has measured in the last seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Latency {
    /// The longest write and sync of its log; zero if there was none.
    pub(crate) sync: Duration,
    /// The longest round trip to each peer that answers.
    pub(crate) round_trips: BTreeMap<NodeId, Duration>,
}

impl From<Latency> for wire::Latency {
    fn from(latency: Latency) -> Self {
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let round_trips = latency.round_trips.into_iter();
        wire::Latency {
            sync_us: us(latency.sync),
            round_trips_us: round_trips.map(|(to, it)| (to.0, us(it))).into_tree(),
        }
    }
}

impl From<&wire::Latency> for Latency {
    fn from(told: &wire::Latency) -> Self {
        let round_trips = told.round_trips_us.iter();
        let round_trips = round_trips.map(|(to, us)| (NodeId(*to), Duration::from_micros(*us)));
        Latency {
            sync: Duration::from_micros(told.sync_us),
            round_trips: round_trips.into_tree(),
        }
    }
}

/// The measurements of this node, and of the peers that answer it. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Latencies(Arc<Inner>);

struct Inner {
    own: NodeId,
    syncs: Peak,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// The round trip for each set of voters, since the last gossip. Every group asks for it several times at each pulse.
    known_round_trips: Mutex<BTreeMap<Vec<NodeId>, Duration>>,
    /// False while all of this node's round trips are negligible, so that requests need no lock.
    has_slow_link: AtomicBool,
}

struct Peer {
    round_trips: Peak,
    /// `None` from a release that tells nothing.
    told: Option<Latency>,
}

impl Latencies {
    /// `syncs` has the times of this node's log.
    pub(crate) fn new(own: NodeId, syncs: Peak) -> Latencies {
        Latencies(Arc::new(Inner {
            own,
            syncs,
            peers: Mutex::default(),
            known_round_trips: Mutex::default(),
            has_slow_link: AtomicBool::new(false),
        }))
    }

    /// A peer has answered after this `round_trip`.
    pub(crate) fn answered(&self, peer: NodeId, round_trip: Duration) {
        self.change(|peers| {
            let peer = peers.entry(peer).or_insert_with(|| Peer {
                round_trips: Peak::new(ROUND_TRIP_PEAK_PERIOD),
                told: None,
            });
            peer.round_trips.record(round_trip);
        });
    }

    /// A peer has told what it has measured.
    pub(crate) fn told(&self, peer: NodeId, latency: Option<&wire::Latency>) {
        self.change(|peers| {
            if let Some(peer) = peers.get_mut(&peer) {
                peer.told = latency.map(Latency::from);
            }
        });
    }

    /// A peer has not answered, or is no longer one.
    pub(crate) fn forget(&self, peer: NodeId) {
        self.change(|peers| drop(peers.remove(&peer)));
    }

    /// What this node has measured.
    pub(crate) fn own(&self) -> Latency {
        let peers = self.lock();
        let round_trips = peers.iter().map(|(to, it)| (*to, it.round_trips.get()));
        Latency {
            sync: self.0.syncs.get(),
            round_trips: round_trips.into_tree(),
        }
    }

    /// True if [`Latencies::round_trip`] may be more than zero.
    pub(crate) fn has_slow_link(&self) -> bool {
        self.0.has_slow_link.load(Ordering::Relaxed)
    }

    /// The time in which the best-connected voter of a group hears from a quorum; zero if that is negligible. A leader whose own
    /// links alone are slow thus gets no longer lease, and is replaced. `others` are the voters beside this node.
    pub(crate) fn round_trip(&self, others: &[NodeId]) -> Duration {
        if !self.has_slow_link() {
            return Duration::ZERO;
        }
        let mut known = self.known_round_trips();
        if let Some(round_trip) = known.get(others) {
            return *round_trip;
        }
        *(known.entry(others.to_vec())).or_insert(self.best_round_trip(others))
    }

    fn best_round_trip(&self, others: &[NodeId]) -> Duration {
        let (own, peers) = (self.own(), self.lock());
        let to_quorum = |latency| self.to_quorum(latency, others);
        let told = others.iter().filter_map(|it| peers.get(it)?.told.as_ref());
        let mut told = told.peekable();
        // Peers of a release that tells nothing may have quick links.
        let own = told.peek().and(Some(&own));
        let best = told.chain(own).filter_map(to_quorum).min();
        (best.filter(|it| *it > ROUND_TRIP_NEGLIGIBLE)).unwrap_or_default()
    }

    /// True if the group's links and disks are slow, and a quorum answers this node.
    pub(crate) fn has_slow_quorum(&self, others: &[NodeId]) -> bool {
        !self.round_trip(others).is_zero()
            && self.sync(others) > SYNC_SLOW
            && self.to_quorum(&self.own(), others).is_some()
    }

    /// True if the group's links are slow, and this node's are no slower than its timeouts allow for.
    pub(crate) fn keeps_up_on_slow_links(&self, others: &[NodeId]) -> bool {
        let allowed = ANSWER_ROUND_TRIPS * self.round_trip(others);
        !allowed.is_zero() && (self.to_quorum(&self.own(), others)).is_some_and(|it| it <= allowed)
    }

    /// The time in which a quorum of this node and the `others` finishes a sync, up to [`SYNC_AWAITED_MAX`].
    pub(crate) fn sync(&self, others: &[NodeId]) -> Duration {
        self.unbounded_sync(others).min(SYNC_AWAITED_MAX)
    }

    /// Like [`Latencies::sync`], however long it is. If too few tell their times, it is the longest of those.
    pub(crate) fn unbounded_sync(&self, others: &[NodeId]) -> Duration {
        let peers = self.lock();
        let told = others.iter().filter_map(|it| peers.get(it)?.told.as_ref());
        let mut times = Vec::from_iter(told.map(|it| it.sync).chain([self.0.syncs.get()]));
        times.sort_unstable();
        let of_quorum = times.get(others.len().div_ceil(2)).or(times.last());
        of_quorum.copied().unwrap_or_default()
    }

    /// The longest time between two signs of progress that a voter gets in an election.
    pub(crate) fn election_step(&self, others: &[NodeId]) -> Duration {
        ELECTION_STEP_SYNCS * self.sync(others) + LEASE_ROUND_TRIPS * self.round_trip(others)
    }

    /// The least [step](Latencies::election_step) that this node's own disk explains. A sudden slowdown shows here before any sync has
    /// ended, and before the peers have told of it.
    pub(crate) fn own_election_step(&self) -> Duration {
        ELECTION_STEP_SYNCS * self.0.syncs.with_running().min(SYNC_AWAITED_MAX)
    }

    /// The time in which the voter that has measured this `latency` hears from a quorum; `None` if too few answer it.
    fn to_quorum(&self, latency: &Latency, others: &[NodeId]) -> Option<Duration> {
        let voters = others.iter().chain([&self.0.own]);
        let mut times = Vec::from_iter(voters.filter_map(|it| latency.round_trips.get(it)));
        times.sort_unstable();
        times
            .get(others.len().div_ceil(2).checked_sub(1)?)
            .map(|it| **it)
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<NodeId, Peer>)) {
        let (mut known, mut peers) = (self.known_round_trips(), self.lock());
        known.clear();
        change(&mut peers);
        let is_slow = |it: &Peer| it.round_trips.get() > ROUND_TRIP_NEGLIGIBLE;
        (self.0.has_slow_link).store(peers.values().any(is_slow), Ordering::Relaxed);
    }

    /// Locked before the peers.
    fn known_round_trips(&self) -> MutexGuard<'_, BTreeMap<Vec<NodeId>, Duration>> {
        (self.0.known_round_trips.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.0.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

    /// Node 1, with round trips of 300 ms to both peers, of which node 2 tells these milliseconds.
    fn node_1(sync_ms: u64, to_node_3_ms: u64) -> Latencies {
        let latencies = Latencies::new(NodeId(1), Peak::new(Duration::from_secs(1)));
        for peer in OTHERS {
            latencies.answered(peer, Duration::from_millis(300));
        }
        let told = wire::Latency {
            sync_us: sync_ms * 1_000,
            round_trips_us: [(1, 300_000), (3, to_node_3_ms * 1_000)].into(),
        };
        latencies.told(NodeId(2), Some(&told));
        latencies
    }

    #[tokio::test(start_paused = true)]
    async fn links_count_only_if_no_voter_has_quicker_ones() {
        assert_eq!(node_1(0, 1).round_trip(&OTHERS), Duration::ZERO);
        assert_eq!(node_1(0, 250).round_trip(&OTHERS).as_millis(), 250);
        let without_node_2 = node_1(0, 1);
        without_node_2.forget(NodeId(2));
        assert_eq!(without_node_2.round_trip(&OTHERS), Duration::ZERO);
        without_node_2.told(NodeId(3), Some(&wire::Latency::default()));
        assert_eq!(without_node_2.round_trip(&OTHERS).as_millis(), 300);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_counts_only_if_the_quorum_needs_it() {
        let latencies = node_1(60_000, 1);
        assert_eq!(latencies.sync(&OTHERS), SYNC_AWAITED_MAX);
        latencies.told(NodeId(3), Some(&wire::Latency::default()));
        assert_eq!(latencies.sync(&OTHERS), Duration::ZERO);
    }
}
