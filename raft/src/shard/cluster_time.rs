//! Cluster time: stamps that never go back and never run faster than real time.
//!
//! A leader stamps an entry with `anchor's stamp + (now - anchor's instant)`. The anchor is set once per term, when
//! the term's first entry is applied. It pairs the last stamp with the instant at which this process applied the
//! entry that carried it, or loaded a state that contains it. That entry was stamped before this instant, on
//! whichever node, so at least as much real time passes between two stamps as between their values. An election can
//! lose time this way, but time is never gained or caught up.
//!
//! Resetting the anchor within a term would lose the delay between stamping and applying again, so it is not done.

use std::time::Duration;
use weir_admission::Stamp;
use weir_admission::planted::Bug;

/// The reference point for a term's stamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Anchor {
    /// The term.
    pub(crate) term: u64,
    /// The last stamp before the term.
    pub(crate) stamp: Stamp,
    /// When that stamp was applied or loaded on this node, on the local clock.
    at: Duration,
}

impl Anchor {
    /// The stamp of an entry that is proposed at `now`.
    pub(crate) fn stamp(&self, now: Duration) -> Stamp {
        let elapsed = now.saturating_sub(self.at).as_micros();
        self.stamp.after(u64::try_from(elapsed).unwrap_or(u64::MAX))
    }
}

/// Tracks cluster time while a replica applies the log.
#[derive(Debug)]
pub(crate) struct ClusterTime {
    /// Term of the last entry applied.
    term: u64,
    /// The last stamp, and when it was applied or loaded here.
    last: (Stamp, Duration),
    anchor: Option<Anchor>,
}

impl ClusterTime {
    /// A state was loaded at start, or from a leader's snapshot. Its last entry has term `term` and its last stamp
    /// is `stamp`.
    pub(crate) fn loaded(term: u64, stamp: Stamp, now: Duration) -> Self {
        Self {
            term,
            last: (stamp, now),
            anchor: None,
        }
    }

    /// An entry of `term` is about to be applied.
    pub(crate) fn entry(&mut self, term: u64) {
        if term > self.term {
            self.term = term;
            let (stamp, at) = self.last;
            self.anchor = Some(Anchor { term, stamp, at });
        }
    }

    /// An entry with a stamp was applied; the state's last stamp is now `stamp`.
    pub(crate) fn stamped(&mut self, stamp: Stamp, now: Duration) {
        self.last = (stamp, now);
        if Bug::ClockReanchored.is_planted()
            && let Some(anchor) = &mut self.anchor
        {
            (anchor.stamp, anchor.at) = self.last;
        }
    }

    /// The anchor of the newest term, if the term's first entry was applied here.
    pub(crate) fn anchor(&self) -> Option<Anchor> {
        self.anchor
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn us(us: u64) -> Duration {
        Duration::from_micros(us)
    }

    fn anchor(time: &ClusterTime) -> Anchor {
        time.anchor().unwrap()
    }

    #[test]
    fn a_term_is_anchored_once_at_the_last_stamp() {
        let mut time = ClusterTime::loaded(0, Stamp::ZERO, us(1_000));
        assert_eq!(
            time.anchor(),
            None,
            "no stamps before the term's first entry"
        );
        time.entry(1);
        assert_eq!(anchor(&time).stamp(us(1_500)), Stamp::from_micros(500));
        // The entry is applied 300 us after it was stamped; the term's anchor stays.
        time.entry(1);
        time.stamped(Stamp::from_micros(500), us(1_800));
        assert_eq!(anchor(&time).stamp(us(2_000)), Stamp::from_micros(1_000));
        // The next term loses those 300 us.
        time.entry(2);
        assert_eq!(anchor(&time).term, 2);
        assert_eq!(anchor(&time).stamp(us(2_000)), Stamp::from_micros(700));
    }

    #[test]
    fn a_loaded_state_anchors_the_next_term() {
        let mut time = ClusterTime::loaded(7, Stamp::from_micros(900), us(50));
        time.entry(7);
        assert_eq!(
            time.anchor(),
            None,
            "the term's first entry is inside the snapshot"
        );
        time.entry(8);
        assert_eq!(anchor(&time).stamp(us(60)), Stamp::from_micros(910));
    }

    #[test]
    fn stamps_saturate_at_both_ends() {
        let mut time = ClusterTime::loaded(0, Stamp::MAX, us(50));
        time.entry(1);
        assert_eq!(anchor(&time).stamp(us(40)), Stamp::MAX);
        assert_eq!(anchor(&time).stamp(Duration::MAX), Stamp::MAX);
    }

    /// One step of a cluster of three.
    #[derive(Clone, Debug)]
    enum Event {
        Pass { us: u64 },
        Apply { node: usize, entries: usize },
        Elect { node: usize },
        Propose,
        Restart { node: usize, loses: usize },
    }

    fn event() -> impl Strategy<Value = Event> {
        let node = 0..3_usize;
        prop_oneof![
            (0..5_000_000_u64).prop_map(|us| Event::Pass { us }),
            (node.clone(), 0..9_usize).prop_map(|(node, entries)| Event::Apply { node, entries }),
            node.clone().prop_map(|node| Event::Elect { node }),
            Just(Event::Propose),
            (node, 0..6_usize).prop_map(|(node, loses)| Event::Restart { node, loses }),
        ]
    }

    /// Nodes with separate clocks, one log, and the real time of each stamp.
    struct Cluster {
        real: u64,
        log: Vec<(u64, Option<Stamp>)>,
        stamped: Vec<(Stamp, u64)>,
        nodes: Vec<(ClusterTime, usize)>,
        term: u64,
        leader: Option<usize>,
    }

    impl Cluster {
        fn new() -> Self {
            let nodes = (0..3).map(|node| {
                (
                    ClusterTime::loaded(0, Stamp::ZERO, us(Self::origin(node))),
                    0,
                )
            });
            Self {
                real: 0,
                log: Vec::new(),
                stamped: Vec::new(),
                nodes: nodes.collect(),
                term: 0,
                leader: None,
            }
        }

        fn origin(node: usize) -> u64 {
            1_000_000_007 * node as u64
        }

        fn now(&self, node: usize) -> Duration {
            us(Self::origin(node) + self.real)
        }

        fn apply(&mut self, node: usize, entries: usize) {
            let now = self.now(node);
            let (time, applied) = &mut self.nodes[node];
            for (term, stamp) in self.log.iter().skip(*applied).take(entries) {
                time.entry(*term);
                if let Some(stamp) = stamp {
                    time.stamped(*stamp, now);
                }
                *applied += 1;
            }
        }

        fn propose(&mut self) {
            let Some(leader) = self.leader else { return };
            self.apply(leader, usize::MAX);
            let now = self.now(leader);
            let anchor = anchor(&self.nodes[leader].0);
            assert_eq!(anchor.term, self.term);
            let stamp = anchor.stamp(now);
            self.log.push((self.term, Some(stamp)));
            self.stamped.push((stamp, self.real));
        }

        fn restart(&mut self, node: usize, loses: usize) {
            let now = self.now(node);
            let (time, applied) = &mut self.nodes[node];
            *applied = applied.saturating_sub(loses);
            let kept = &self.log[..*applied];
            let term = kept.last().map_or(0, |(term, _)| *term);
            let stamp = kept
                .iter()
                .rev()
                .find_map(|(_, stamp)| *stamp)
                .unwrap_or(Stamp::ZERO);
            *time = ClusterTime::loaded(term, stamp, now);
            // Leadership does not survive a restart.
            self.leader = self.leader.filter(|leader| *leader != node);
        }

        fn run(&mut self, event: &Event) {
            match *event {
                Event::Pass { us } => self.real += us,
                Event::Apply { node, entries } => self.apply(node, entries),
                Event::Elect { node } => {
                    self.term += 1;
                    self.leader = Some(node);
                    self.log.push((self.term, None));
                }
                Event::Propose => self.propose(),
                Event::Restart { node, loses } => self.restart(node, loses),
            }
        }
    }

    proptest! {
        #[test]
        fn stamps_never_run_faster_than_real_time(
            events in proptest::collection::vec(event(), 1..120)
        ) {
            let mut cluster = Cluster::new();
            for event in &events {
                cluster.run(event);
            }
            // If it holds for neighbours, it holds for all pairs.
            for [(before, then), (after, now)] in cluster.stamped.array_windows() {
                prop_assert!(after >= before, "time went back");
                let by_stamps = after.as_micros() - before.as_micros();
                prop_assert!(by_stamps <= now - then, "{by_stamps} us in {} us", now - then);
            }
        }
    }
}
