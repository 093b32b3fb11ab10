//! How long a shard's answers take, and the reply window and timeouts that follow from it. No socket, no clock.

use crate::limits::{
    DECISION_STRETCH_MAX, LATENCY_OUTLIERS, LATENCY_SAMPLES, LATENCY_SAMPLES_PER_OUTLIER,
    REPLY_WINDOW_FIRST, REPLY_WINDOW_MAX, REPLY_WINDOW_MIN, ROUND_TRIPS_PER_FIRST_ANSWER,
    TRY_STRETCH_MAX,
};
use crate::routing::slowness::Slowness;
use std::collections::VecDeque;
use std::time::Duration;

/// The latency that a client has measured for one shard.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    /// Times from an ask to the use of its answer, in microseconds, the newest first.
    samples_us: VecDeque<u32>,
    /// The samples in ascending order, since every ask needs both ends.
    sorted_us: Vec<u32>,
    /// Samples ever taken.
    taken: u64,
    /// The last timeout since the last answer, or zero. It is no sample: most timeouts mean that a node is gone, and
    /// say nothing about its successor (P. Karn's rule, RFC 6298, 3 and 5).
    timed_out_ns: u64,
    /// True if a timeout since the last answer is known to mean that the shard is slow, and not that it is gone.
    is_slow: bool,
    pub(crate) slowness: Slowness,
    /// The round trip to a node, if it was measured since the last answer; or zero.
    round_trip_ns: u64,
    /// The time that a branch last said an ask needs if it goes to the leader, or zero. Answers from its block say
    /// nothing of that.
    home_within_ns: u64,
}

/// Identifies a sample of a [`Latency`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct SampleId(u64);

/// The times to expect of the next ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Forecast {
    /// The reply window to ask for.
    pub(crate) window: Duration,
    /// The time that one try needs.
    pub(crate) per_try: Duration,
    /// The time that a decision needs. Timeouts lengthen it only at a slow shard, so that other callers keep their slots no
    /// longer in an outage.
    pub(crate) per_decision: Duration,
}

impl Latency {
    /// Records that an answer came `took` after its ask.
    pub(crate) fn answered(&mut self, took: Duration) -> SampleId {
        self.timed_out_ns = 0;
        self.is_slow = false;
        self.round_trip_ns = 0;
        self.slowness.committed(took);
        self.push(took)
    }

    /// Records that an answer was used later than it came, `took` after its ask.
    pub(crate) fn used(&mut self, id: SampleId, took: Duration) -> SampleId {
        let age = usize::try_from(self.taken.saturating_sub(id.0)).unwrap_or(usize::MAX);
        let Some(sample_us) = self.samples_us.get_mut(age) else {
            // The longest delays outlast their samples, and matter most.
            return self.push(took);
        };
        let took_us = micros(took);
        if took_us > *sample_us {
            let replaced_us = std::mem::replace(sample_us, took_us);
            self.sort_in(took_us, Some(replaced_us));
        }
        id
    }

    fn push(&mut self, took: Duration) -> SampleId {
        let is_full = self.samples_us.len() == LATENCY_SAMPLES;
        let oldest_us = self.samples_us.pop_back_if(|_| is_full);
        self.sort_in(micros(took), oldest_us);
        self.samples_us.push_front(micros(took));
        self.taken += 1;
        SampleId(self.taken)
    }

    fn sort_in(&mut self, sample_us: u32, replaced_us: Option<u32>) {
        let sorted = &mut self.sorted_us;
        let rank = sorted.partition_point(|us| *us <= sample_us);
        let Some(Ok(gap)) = replaced_us.map(|us| sorted.binary_search(&us)) else {
            return sorted.insert(rank, sample_us);
        };
        // Only those between the two move.
        let rank = if gap < rank {
            sorted.copy_within(gap + 1..rank, gap);
            rank - 1
        } else {
            sorted.copy_within(rank..gap, rank + 1);
            rank
        };
        if let Some(us) = sorted.get_mut(rank) {
            *us = sample_us;
        }
    }

    /// Records that an ask got no answer within `timeout`.
    pub(crate) fn timed_out(&mut self, timeout: Duration) {
        self.timed_out_ns = nanos(timeout);
    }

    /// Records that the last timeout was the work of a slow shard. Until the next answer, decisions grow with their tries:
    /// otherwise a node that needs longer than one decision would serve nobody, and all would keep asking.
    pub(crate) fn slowed(&mut self) {
        self.is_slow = self.timed_out_ns > 0;
    }

    /// Records that the shard was working throughout the last timeout, so its commits need more time than load explains.
    pub(crate) fn outlived(&mut self) {
        (self.slowness).outlived(Duration::from_nanos(self.timed_out_ns));
    }

    /// True if an ask has timed out since the last answer.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.timed_out_ns > 0
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Records what an answer said about the way from a branch to the leader.
    pub(crate) fn home_within(&mut self, within: Duration) {
        self.home_within_ns = nanos(within).min(nanos(TRY_STRETCH_MAX));
    }

    /// Records the round trip to a node.
    pub(crate) fn measured(&mut self, round_trip: Duration) {
        self.round_trip_ns = nanos(round_trip);
    }

    /// The latency to assume for a shard that was never asked, if `self` is that of its cluster. Only the round trip
    /// carries over.
    pub(crate) fn inherited(&self) -> Latency {
        Latency {
            round_trip_ns: self.round_trip_ns,
            ..Latency::default()
        }
    }

    /// No recent answer took less than this.
    pub(crate) fn shortest(&self) -> Duration {
        Duration::from_nanos(self.shortest_ns())
    }

    /// The times to expect of the next ask. Every ask needs them, so this reckons in nanoseconds: a `Duration` is slow
    /// to multiply.
    pub(crate) fn forecast(&self) -> Forecast {
        let with_margin = |ns: u64| ns * 3 / 2;
        let usual = (self.longest_ns()).map_or(nanos(REPLY_WINDOW_FIRST), with_margin);
        // Any try may be the first at a new leader.
        let round_trip = self.round_trip_ns.max(self.shortest_ns());
        let per_answer = usual
            .max(round_trip * u64::from(ROUND_TRIPS_PER_FIRST_ANSWER))
            .max(self.home_within_ns);
        let after_timeout = self.timed_out_ns * 2;
        let window = usual
            .max(with_margin(self.round_trip_ns))
            .max(after_timeout);
        let when_slow = after_timeout * u64::from(self.is_slow);
        let least = nanos(self.slowness.unusual());
        let at_most = |ns: u64, most| Duration::from_nanos(ns.min(nanos(most)).max(least));
        Forecast {
            window: at_most(window.max(nanos(REPLY_WINDOW_MIN)), REPLY_WINDOW_MAX),
            per_try: at_most(per_answer.max(after_timeout), TRY_STRETCH_MAX),
            per_decision: at_most(when_slow.max(per_answer * 2), DECISION_STRETCH_MAX),
        }
    }

    fn shortest_ns(&self) -> u64 {
        u64::from(self.sorted_us.first().copied().unwrap_or(0)) * 1_000
    }

    /// The longest sample, apart from outliers. `None` if there is none.
    fn longest_ns(&self) -> Option<u64> {
        let outliers = (self.samples_us.len() / LATENCY_SAMPLES_PER_OUTLIER).min(LATENCY_OUTLIERS);
        let us = self.sorted_us.iter().nth_back(outliers)?;
        Some(u64::from(*us) * 1_000)
    }
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

/// A time in nanoseconds. It is cut off at an hour, which is beyond every bound of a forecast and cannot overflow in
/// it.
fn nanos(time: Duration) -> u64 {
    time.as_secs().min(3_600) * 1_000_000_000 + u64::from(time.subsec_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MS: Duration = Duration::from_millis(1);

    fn in_ms(latency: &Latency) -> [u128; 3] {
        let forecast = latency.forecast();
        [forecast.window, forecast.per_try, forecast.per_decision].map(|time| time.as_millis())
    }

    #[test]
    fn timeouts_and_round_trips_count_until_the_next_answer() {
        let mut latency = Latency::default();
        assert_eq!(in_ms(&latency), [50, 50, 100]);
        latency.timed_out(MS * 250);
        assert_eq!(in_ms(&latency), [500, 500, 100]);
        latency.measured(MS * 300);
        assert_eq!(in_ms(&latency), [500, 1_200, 2_400]);
        assert_eq!(in_ms(&latency.inherited()), [450, 1_200, 2_400]);
        latency.answered(MS * 20);
        assert_eq!(in_ms(&latency), [30, 80, 160]);
        latency.answered(Duration::MAX);
        assert_eq!(in_ms(&latency), [10_000, 7_000, 7_000]);
    }

    #[test]
    fn timeouts_at_a_slow_shard_lengthen_decisions_until_the_next_answer() {
        let mut latency = Latency::default();
        latency.timed_out(MS * 500);
        latency.slowed();
        assert_eq!(in_ms(&latency), [1_000, 1_000, 1_000]);
        latency.timed_out(MS * 2_000);
        assert_eq!(in_ms(&latency), [4_000, 2_000, 2_500]);
        latency.outlived();
        assert_eq!(in_ms(&latency), [4_000, 4_000, 4_000]);
        latency.answered(MS * 20);
        latency.timed_out(MS * 500);
        assert_eq!(in_ms(&latency), [1_000, 1_000, 160]);
    }

    #[test]
    fn an_answer_is_one_sample_however_often_and_late_it_is_used() {
        for others in [30, 300] {
            let mut latency = Latency::default();
            let ids = [(); 3].map(|()| latency.answered(MS * 2));
            for _ in 0..others {
                latency.answered(MS * 2);
            }
            let windows = ids.map(|id| {
                [20, 30, 40]
                    .into_iter()
                    .fold(id, |id, ms| latency.used(id, MS * ms));
                latency.forecast().window
            });
            assert_eq!(windows, [MS * 3, MS * 3, MS * 60]);
        }
    }

    proptest! {
        #[test]
        fn late_uses_keep_both_orders_in_step(
            steps in prop::collection::vec((0_u32..50, 0_u64..150, 0_u32..80), 1..250),
        ) {
            let mut latency = Latency::default();
            for (answered_ms, age, used_ms) in steps {
                let newest = latency.answered(MS * answered_ms);
                latency.used(SampleId(newest.0.saturating_sub(age)), MS * used_ms);
                let mut expected = Vec::from(latency.samples_us.clone());
                expected.sort_unstable();
                prop_assert_eq!(&latency.sorted_us, &expected);
            }
        }

        #[test]
        fn the_window_follows_the_third_longest_of_the_last_hundred(
            times_us in prop::collection::vec(0_u64..5_000, 1..250),
        ) {
            let mut latency = Latency::default();
            for (at, us) in times_us.iter().enumerate() {
                latency.answered(Duration::from_micros(*us));
                let mut last = times_us[at.saturating_sub(99)..=at].to_vec();
                last.sort_unstable();
                let rank = if last.len() < 24 { last.len() / 8 + 1 } else { 3 };
                let expected = Duration::from_nanos(last[last.len() - rank] * 1_500);
                prop_assert_eq!(latency.forecast().window, expected.max(MS * 2));
            }
        }
    }
}
