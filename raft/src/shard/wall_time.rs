//! The wall time of a shard: the median of its voters' wall clocks, so that a minority of wrong ones changes nothing.
//!
//! The leader asks the voters whenever it needs the time, which only shards with fixed windows do. It keeps each answer
//! as an offset from its own monotonic clock, so answers that arrive at different times can be compared.

use super::Group;
use crate::NodeId;
use crate::consensus::voters;
use crate::limits::WALL_CLOCKS_AGREE;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use weir_admission::WallTime;

/// Microseconds by which a wall clock is ahead of this node's monotonic clock.
type Offset = i128;

/// The median of all voters' wall clocks, as far as the answers tell it. A voter that is silent might show any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Median {
    /// The latest time that a majority of the voters has reached.
    offset: Offset,
    /// How much later the median may be. 0 if an odd number of voters have all answered.
    pub(super) uncertainty: Duration,
}

impl Median {
    /// The median of the `answers` of so many `voters`; `None` unless a majority has answered.
    fn of(answers: &mut [Offset], voters: usize) -> Option<Median> {
        answers.sort_unstable();
        let majority = voters / 2 + 1;
        let earliest = *answers.get(answers.len().checked_sub(majority)?)?;
        let latest = *answers.get(majority - 1)?;
        Some(Median {
            offset: earliest,
            uncertainty: Duration::from_micros((latest - earliest).try_into().unwrap_or(u64::MAX)),
        })
    }

    /// The wall time at which the monotonic clock shows `now`. Within the uncertainty, it is the nearest to the time that was
    /// `known` before: the silent voters would most likely confirm that, and one wrong clock must not move it.
    pub(super) fn at(self, now: Duration, known: Option<WallTime>) -> WallTime {
        let earliest = self.offset + micros(now);
        let wall = known.map_or(earliest, |known| {
            Offset::from(known).clamp(earliest, earliest + micros(self.uncertainty))
        });
        wall.max(0).try_into().unwrap_or(WallTime::MAX)
    }
}

fn micros(time: Duration) -> Offset {
    time.as_micros().try_into().unwrap_or(u64::MAX).into()
}

impl Group {
    /// Asks the voters for their wall clocks; `None` unless a majority answers in time.
    pub(super) async fn wall_time(&self) -> Option<Median> {
        let voters = voters(&self.metrics());
        let asked = voters.iter().map(|voter| self.wall_clock_of(*voter));
        let mut asked: FuturesUnordered<_> = asked.collect();
        let (mut answers, mut median) = (Vec::new(), None);
        while let Some(answer) = asked.next().await {
            answers.extend(answer);
            median = Median::of(&mut answers, voters.len());
            // The others cannot change much, and a silent one would delay the first calendar of a new window.
            if median.is_some_and(|median| median.uncertainty <= WALL_CLOCKS_AGREE) {
                break;
            }
        }
        median
    }

    async fn wall_clock_of(&self, voter: NodeId) -> Option<Offset> {
        let (host, consensus) = (self.replica().host(), self.consensus());
        let asked_at = host.clock.now();
        let wall = if voter == consensus.node() {
            (host.wall)()
        } else {
            let peer = consensus.connections().to(voter).ok()?;
            peer.wall_clock(consensus.election_min()).await.ok()?
        };
        // The voter read its clock about halfway.
        Some(micros(wall) - micros(asked_at).midpoint(micros(host.clock.now())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_known_time_decides_between_clocks_that_disagree() {
        let median = Median::of(&mut [100, 900], 3).unwrap();
        let walls =
            [None, Some(5), Some(890), Some(5_000)].map(|known| median.at(Duration::ZERO, known));
        assert_eq!(walls, [100, 100, 890, 900]);
    }

    #[test]
    fn only_a_majority_moves_the_time_ahead() {
        // Voters, their answers, and the median's offset and uncertainty.
        let cases: [(usize, &[Offset], _); 9] = [
            (1, &[5], Some((5, 0))),
            (3, &[900, 5, 7], Some((7, 0))),
            (3, &[7, -900, 5], Some((5, 0))),
            (3, &[900, 5], Some((5, 895))),
            (3, &[5], None),
            (4, &[900, 5, 7, 6], Some((6, 1))),
            (4, &[5, 6], None),
            (5, &[900, 901, 5, 6, 7], Some((7, 0))),
            (5, &[900, 901, 5, 6], Some((6, 894))),
        ];
        for (voters, answers, expected) in cases {
            let median = Median::of(&mut answers.to_vec(), voters);
            let found = median.map(|it| (it.offset, it.uncertainty.as_micros()));
            assert_eq!(found, expected, "{answers:?} of {voters}");
        }
    }
}
