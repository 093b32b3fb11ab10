//! The circuit breaker of one shard. No socket, no clock.

use crate::limits::{PROBE_IDLE, PROBES_TO_CLOSE, SHORTAGE_MEMORY};
use std::time::Duration;
use tokio::time::Instant;

/// What one client knows about whether a shard answers.
///
/// *Answering* until an ask goes unanswered. Then *silent*: calls still ask, and become local deferrals. After
/// `ungated_after` without any answer, *out*: the mode decides calls at once, and probes in the background
/// detect when the shard is back. An outage is measured from the sending of the first unanswered ask; idle time
/// does not count, nor does time in which this process lacks the resources to ask.
#[derive(Debug)]
pub(crate) struct Breaker {
    state: State,
    /// When a call last needed the shard.
    last_call_at: Instant,
    /// Asks that were sent before this do not count as unanswered.
    shortage_until: Option<Instant>,
}

#[derive(Debug)]
enum State {
    Answering,
    Silent {
        since: Instant,
        last: Instant,
    },
    Out {
        since: Instant,
        probes_answered: u32,
        ungated: u64,
    },
}

/// Whether a call asks the shard, or is decided by the mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Ask; without an answer the call is deferred locally.
    Ask,
    /// Let the mode decide, without asking.
    UseMode {
        /// When the outage began.
        since: Instant,
    },
}

/// An outage that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndedOutage {
    /// The length of the outage, from the first unanswered ask.
    pub(crate) lasted: Duration,
    /// Calls let through without a decision.
    pub(crate) ungated: u64,
}

impl Breaker {
    pub(crate) fn new(now: Instant) -> Breaker {
        Breaker {
            state: State::Answering,
            last_call_at: now,
            shortage_until: None,
        }
    }

    /// What a call that needs the shard does now.
    pub(crate) fn verdict(&mut self, now: Instant) -> Verdict {
        self.last_call_at = now;
        match self.state {
            State::Answering | State::Silent { .. } => Verdict::Ask,
            State::Out { since, .. } => Verdict::UseMode { since },
        }
    }

    /// Records that an ask sent at `asked_at` went unanswered. If that begins an outage, returns since when the
    /// shard has been silent.
    pub(crate) fn missed(
        &mut self,
        asked_at: Instant,
        now: Instant,
        ungated_after: Duration,
    ) -> Option<Instant> {
        if self.shortage_until.is_some_and(|until| asked_at < until) {
            return None;
        }
        let since = match self.state {
            State::Answering => asked_at,
            State::Silent { last, .. }
                if asked_at.saturating_duration_since(last) >= PROBE_IDLE =>
            {
                asked_at
            }
            State::Silent { since, .. } => since.min(asked_at),
            State::Out { .. } => return None,
        };
        let out = now.saturating_duration_since(since) >= ungated_after;
        self.state = if out {
            State::Out {
                since,
                probes_answered: 0,
                ungated: 0,
            }
        } else {
            State::Silent { since, last: now }
        };
        out.then_some(since)
    }

    /// Records an answer to a real request, which ends an outage.
    pub(crate) fn answered(&mut self, now: Instant) -> Option<EndedOutage> {
        match std::mem::replace(&mut self.state, State::Answering) {
            State::Answering | State::Silent { .. } => None,
            State::Out { since, ungated, .. } => Some(EndedOutage {
                lasted: now.saturating_duration_since(since),
                ungated,
            }),
        }
    }

    /// Records that this process lacked the resources to ask. That ends a silence, and an outage too: the shard may be
    /// back, and no probe could tell.
    pub(crate) fn shortage(&mut self, now: Instant) -> Option<EndedOutage> {
        self.shortage_until = Some(now + SHORTAGE_MEMORY);
        self.answered(now)
    }

    /// Records an answered probe. Several in a row end an outage.
    pub(crate) fn probe_answered(&mut self, now: Instant) -> Option<EndedOutage> {
        if let State::Out {
            probes_answered, ..
        } = &mut self.state
        {
            *probes_answered += 1;
            if *probes_answered >= PROBES_TO_CLOSE {
                return self.answered(now);
            }
        }
        None
    }

    /// Records an unanswered probe.
    pub(crate) fn probe_missed(&mut self) {
        if let State::Out {
            probes_answered, ..
        } = &mut self.state
        {
            *probes_answered = 0;
        }
    }

    /// Counts a call let through without a decision.
    pub(crate) fn let_through(&mut self) {
        if let State::Out { ungated, .. } = &mut self.state {
            *ungated += 1;
        }
    }

    /// Since when asks have gone unanswered, while that is no outage yet.
    pub(crate) fn silent_since(&self) -> Option<Instant> {
        match self.state {
            State::Silent { since, .. } => Some(since),
            State::Answering | State::Out { .. } => None,
        }
    }

    /// True while the shard is neither silent nor out.
    pub(crate) fn is_answering(&self) -> bool {
        matches!(self.state, State::Answering)
    }

    /// True while the shard is out.
    pub(crate) fn is_out(&self) -> bool {
        match self.state {
            State::Answering | State::Silent { .. } => false,
            State::Out { .. } => true,
        }
    }

    /// Forgets an outage if no call has needed the shard for a while, so that probing can stop. The next call
    /// asks again, as if the shard had answered.
    pub(crate) fn forget_if_idle(&mut self, now: Instant) -> Option<EndedOutage> {
        if self.is_out() && self.is_idle(now) {
            self.answered(now)
        } else {
            None
        }
    }

    /// True if no call has needed the shard for a while.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_call_at) >= PROBE_IDLE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(3);

    fn at(start: Instant, ms: u64) -> Instant {
        start + Duration::from_millis(ms)
    }

    #[tokio::test(start_paused = true)]
    async fn silence_becomes_an_outage_after_the_configured_time() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(breaker.verdict(start), Verdict::Ask);
        assert_eq!(
            None,
            breaker.missed(at(start, 1_000), at(start, 1_250), AFTER)
        );
        assert_eq!(breaker.verdict(at(start, 1_300)), Verdict::Ask);
        assert_eq!(
            None,
            breaker.missed(at(start, 3_700), at(start, 3_999), AFTER)
        );
        assert!(
            breaker
                .missed(at(start, 3_800), at(start, 4_000), AFTER)
                .is_some(),
            "3 s since the first ask"
        );
        assert_eq!(
            None,
            breaker.missed(at(start, 3_800), at(start, 4_050), AFTER),
            "begins only once"
        );
        let since = at(start, 1_000);
        assert_eq!(
            breaker.verdict(at(start, 4_001)),
            Verdict::UseMode { since }
        );
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_is_not_silence() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(breaker.answered(start), None);
        let later = at(start, 3_600_000);
        assert_eq!(None, breaker.missed(later, at(later, 250), AFTER));
        assert_eq!(breaker.verdict(at(later, 300)), Verdict::Ask);
    }

    #[tokio::test(start_paused = true)]
    async fn misses_far_apart_are_separate_silences() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(None, breaker.missed(start, at(start, 250), AFTER));
        let later = at(start, 3_600_000);
        assert_eq!(None, breaker.missed(later, at(later, 250), AFTER));
        assert!(
            breaker
                .missed(at(later, 2_900), at(later, 3_100), AFTER)
                .is_some()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn any_answer_ends_a_silence() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        for second in 0..60 {
            let asked = at(start, second * 1_000);
            assert_eq!(None, breaker.missed(asked, at(asked, 250), AFTER));
            assert_eq!(None, breaker.missed(asked, at(asked, 900), AFTER));
            assert_eq!(breaker.answered(at(asked, 950)), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn with_zero_the_mode_decides_at_the_first_missing_answer() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(breaker.verdict(start), Verdict::Ask);
        assert!(
            breaker
                .missed(start, at(start, 1), Duration::ZERO)
                .is_some()
        );
        assert_eq!(
            breaker.verdict(at(start, 2)),
            Verdict::UseMode { since: start }
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_consecutive_answered_probes_end_an_outage() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert!(breaker.missed(start, at(start, 3_000), AFTER).is_some());
        breaker.let_through();
        breaker.let_through();
        assert_eq!(breaker.probe_answered(at(start, 4_000)), None);
        breaker.probe_missed();
        assert_eq!(breaker.probe_answered(at(start, 5_000)), None);
        assert!(breaker.is_out());
        let ended = breaker.probe_answered(at(start, 5_500));
        assert_eq!(
            ended,
            Some(EndedOutage {
                lasted: Duration::from_millis(5_500),
                ungated: 2
            })
        );
        assert!(!breaker.is_out());
        assert_eq!(
            breaker.probe_answered(at(start, 6_000)),
            None,
            "ends only once"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_outage_is_forgotten() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert!(breaker.missed(start, at(start, 3_000), AFTER).is_some());
        assert!(matches!(
            breaker.verdict(at(start, 4_000)),
            Verdict::UseMode { .. }
        ));
        assert_eq!(breaker.forget_if_idle(at(start, 33_999)), None);
        assert!(breaker.forget_if_idle(at(start, 34_000)).is_some());
        assert_eq!(breaker.verdict(at(start, 34_001)), Verdict::Ask);
    }
}
