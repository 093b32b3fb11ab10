//! The circuit breaker of one shard. No socket, no clock.

use crate::limits::{CONFIRMED_FOR, PROBE_IDLE, PROBES_TO_CLOSE, RECENT, SHORTAGE_MEMORY};
use std::time::Duration;
use tokio::time::Instant;

/// What one client knows about whether a shard answers.
///
/// *Answering* until an ask goes unanswered. Then *silent*: calls still ask, and become local deferrals. After
/// `ungated_after` without any answer, and if a [liveness check](super::liveness) has *confirmed* the silence, *out*: the mode
/// decides calls at once, and probes in the background detect when the shard is back. A silence is measured from the sending
/// of the first unanswered ask, or from the last answer or evidence of a quorum if that is later. Idle time does not count, nor
/// does time in which this process lacks the resources to ask.
#[derive(Debug)]
pub(crate) struct Breaker {
    state: State,
    /// When a call last needed the shard.
    last_call_at: Instant,
    /// Asks that were sent before this do not count as unanswered.
    shortage_until: Option<Instant>,
    /// The time of the last answer, or of the latest evidence of a quorum.
    pub(crate) heard_at: Instant,
    /// When a node has last dropped an ask whose time was over.
    pub(crate) expired_at: Option<Instant>,
}

#[derive(Debug)]
enum State {
    Answering,
    Silent(Silence),
    Out(Outage),
}

#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Instant,
    /// When an ask was last found unanswered.
    last: Instant,
    confirmed_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Instant,
    began_at: Instant,
    probes_answered: u32,
    ungated: u64,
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
            heard_at: now,
            expired_at: None,
        }
    }

    /// Records that a call needs the shard. If that is out, the mode decides without asking, and this returns since when.
    pub(crate) fn needed(&mut self, now: Instant) -> Option<Instant> {
        self.last_call_at = now;
        match self.state {
            State::Answering | State::Silent(_) => None,
            State::Out(Outage { since, .. }) => Some(since),
        }
    }

    /// Records that an ask sent at `asked_at` went unanswered.
    pub(crate) fn missed(&mut self, asked_at: Instant, now: Instant, ungated_after: Duration) {
        if self.is_out() || self.shortage_until.is_some_and(|until| asked_at < until) {
            return;
        }
        let lasting = self.silence().filter(|it| asked_at < it.last + PROBE_IDLE);
        let since = lasting.map_or(asked_at, |it| it.since.min(asked_at));
        let since = since.max(self.heard_at);
        let holds = |at: &Instant| now < (since + ungated_after).max(*at) + CONFIRMED_FOR;
        self.state = State::Silent(Silence {
            since,
            last: now,
            confirmed_at: lasting.and_then(|it| it.confirmed_at).filter(holds),
        });
    }

    /// Begins an outage if the silence is long enough and confirmed, and then returns since when it has lasted. With an
    /// `ungated_after` of zero there is no time for a check.
    pub(crate) fn open_if_due(&mut self, now: Instant, ungated_after: Duration) -> Option<Instant> {
        let (since, confirmed_at) = self.silence().map(|it| (it.since, it.confirmed_at))?;
        if now < since + ungated_after || (confirmed_at.is_none() && !ungated_after.is_zero()) {
            return None;
        }
        self.state = State::Out(Outage {
            since,
            began_at: now,
            probes_answered: 0,
            ungated: 0,
        });
        Some(since)
    }

    /// Since when the shard is silent, if calls need it and no check has confirmed that.
    pub(crate) fn unconfirmed_since(&self, now: Instant) -> Option<Instant> {
        let silence = self.silence().filter(|it| it.confirmed_at.is_none())?;
        (now < silence.last + PROBE_IDLE).then_some(silence.since)
    }

    /// The time after which a check looks for evidence, and for how long from then.
    pub(crate) fn to_check(&self, ungated_after: Duration) -> Option<(Instant, Duration)> {
        match self.state {
            State::Answering => None,
            State::Silent(it) => Some((it.since, ungated_after)),
            State::Out(it) => Some((it.began_at.max(self.heard_at), Duration::ZERO)),
        }
    }

    /// True if calls need the shard, and nothing was heard of it after `since`.
    pub(crate) fn is_unheard(&self, since: Instant, now: Instant) -> bool {
        self.heard_at <= since && (self.is_out() || self.unconfirmed_since(now).is_some())
    }

    /// Records that a check has found no evidence after `since`.
    pub(crate) fn confirm(&mut self, since: Instant, now: Instant) {
        if let State::Silent(silence) = &mut self.state
            && self.heard_at <= since
        {
            silence.confirmed_at = Some(now);
        }
    }

    /// Records evidence that the shard had a quorum `at` that time. A silence begins no earlier, and recent evidence ends an
    /// outage. The silence goes on while calls wait, so that a loss of the quorum is noticed however rarely they ask.
    pub(crate) fn evidence(
        &mut self,
        at: Instant,
        calls_wait: bool,
        now: Instant,
    ) -> Option<EndedOutage> {
        self.heard_at = self.heard_at.max(at);
        match &mut self.state {
            State::Silent(it) if it.last <= at && !calls_wait => self.state = State::Answering,
            State::Silent(it) if it.since < at => (it.since, it.confirmed_at) = (at, None),
            State::Out(_) if now < at + RECENT => return self.answered(now),
            State::Answering | State::Silent(_) | State::Out(_) => {}
        }
        None
    }

    /// Records that a node has dropped an ask whose time was over. Only a new check can tell what that means.
    pub(crate) fn expired(&mut self, now: Instant) {
        self.expired_at = Some(now);
        if let State::Silent(silence) = &mut self.state {
            silence.confirmed_at = None;
        }
    }

    /// True if an ask was found unanswered a moment ago.
    pub(crate) fn has_just_missed(&self, now: Instant) -> bool {
        self.silence().is_some_and(|it| now < it.last + RECENT)
    }

    /// Records an answer to a real request, which ends an outage.
    pub(crate) fn answered(&mut self, now: Instant) -> Option<EndedOutage> {
        self.heard_at = now;
        match std::mem::replace(&mut self.state, State::Answering) {
            State::Answering | State::Silent(_) => None,
            State::Out(Outage { since, ungated, .. }) => Some(EndedOutage {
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
        if let State::Out(outage) = &mut self.state {
            outage.probes_answered += 1;
            if outage.probes_answered >= PROBES_TO_CLOSE {
                return self.answered(now);
            }
        }
        None
    }

    /// Records an unanswered probe.
    pub(crate) fn probe_missed(&mut self) {
        if let State::Out(outage) = &mut self.state {
            outage.probes_answered = 0;
        }
    }

    /// Counts a call let through without a decision.
    pub(crate) fn let_through(&mut self) {
        if let State::Out(outage) = &mut self.state {
            outage.ungated += 1;
        }
    }

    /// Since when asks have gone unanswered, while that is no outage yet.
    pub(crate) fn silent_since(&self) -> Option<Instant> {
        Some(self.silence()?.since)
    }

    fn silence(&self) -> Option<Silence> {
        match self.state {
            State::Silent(silence) => Some(silence),
            State::Answering | State::Out(_) => None,
        }
    }

    /// True while the shard is neither silent nor out.
    pub(crate) fn is_answering(&self) -> bool {
        matches!(self.state, State::Answering)
    }

    /// True while the shard is out.
    pub(crate) fn is_out(&self) -> bool {
        matches!(self.state, State::Out(_))
    }

    /// Forgets an outage if no call has needed the shard for a while, so that probing can stop. The next call
    /// asks again, as if the shard had answered.
    pub(crate) fn forget_if_idle(&mut self, now: Instant) -> Option<EndedOutage> {
        (self.is_out() && self.is_idle(now)).then(|| self.answered(now))?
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

    impl Breaker {
        /// Misses an ask, with nodes that know no liveness probe.
        fn unprobed(
            &mut self,
            asked_at: Instant,
            now: Instant,
            after: Duration,
        ) -> Option<Instant> {
            self.missed(asked_at, now, after);
            self.confirm(now, now);
            self.open_if_due(now, after)
        }
    }

    #[test]
    fn a_silence_begins_no_earlier_than_the_last_answer() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        breaker.answered(at(start, 2_400));
        let missed_at = |ms| breaker.unprobed(start, at(start, ms), AFTER);
        let outages = [2_500, 3_000, 5_399, 5_400].map(missed_at);
        assert_eq!(outages, [None, None, None, Some(at(start, 2_400))]);
    }

    #[test]
    fn only_a_check_of_the_same_silence_that_is_not_too_old_confirms_it() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        let is_out_at = |breaker: &mut Breaker, ms| {
            breaker.missed(start, at(start, ms), AFTER);
            breaker.open_if_due(at(start, ms), AFTER).is_some()
        };
        assert!(!is_out_at(&mut breaker, 4_000), "no check");
        breaker.evidence(at(start, 500), false, at(start, 4_000));
        breaker.confirm(start, at(start, 4_000));
        assert!(!is_out_at(&mut breaker, 4_100), "evidence since the check");
        breaker.confirm(at(start, 500), at(start, 4_200));
        assert!(!is_out_at(&mut breaker, 7_200), "an old check");
        breaker.confirm(at(start, 500), at(start, 7_300));
        assert!(is_out_at(&mut breaker, 7_400));
        assert_eq!(
            breaker.evidence(at(start, 8_000), false, at(start, 9_000)),
            None
        );
        let ended = breaker.evidence(at(start, 8_100), false, at(start, 9_000));
        assert!(ended.is_some(), "recent evidence");
    }

    #[tokio::test(start_paused = true)]
    async fn silence_becomes_an_outage_after_the_configured_time() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(breaker.needed(start), None);
        assert_eq!(
            None,
            breaker.unprobed(at(start, 1_000), at(start, 1_250), AFTER)
        );
        assert_eq!(breaker.needed(at(start, 1_300)), None);
        assert_eq!(
            None,
            breaker.unprobed(at(start, 3_700), at(start, 3_999), AFTER)
        );
        assert!(
            breaker
                .unprobed(at(start, 3_800), at(start, 4_000), AFTER)
                .is_some(),
            "3 s since the first ask"
        );
        assert_eq!(
            None,
            breaker.unprobed(at(start, 3_800), at(start, 4_050), AFTER),
            "begins only once"
        );
        let since = at(start, 1_000);
        assert_eq!(breaker.needed(at(start, 4_001)), Some(since));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_is_not_silence() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(breaker.answered(start), None);
        let later = at(start, 3_600_000);
        assert_eq!(None, breaker.unprobed(later, at(later, 250), AFTER));
        assert_eq!(breaker.needed(at(later, 300)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn misses_far_apart_are_separate_silences() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(None, breaker.unprobed(start, at(start, 250), AFTER));
        let later = at(start, 3_600_000);
        assert_eq!(None, breaker.unprobed(later, at(later, 250), AFTER));
        assert!(
            breaker
                .unprobed(at(later, 2_900), at(later, 3_100), AFTER)
                .is_some()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn any_answer_ends_a_silence() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        for second in 0..60 {
            let asked = at(start, second * 1_000);
            assert_eq!(None, breaker.unprobed(asked, at(asked, 250), AFTER));
            assert_eq!(None, breaker.unprobed(asked, at(asked, 900), AFTER));
            assert_eq!(breaker.answered(at(asked, 950)), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn with_zero_the_mode_decides_at_the_first_missing_answer() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert_eq!(breaker.needed(start), None);
        assert!(
            breaker
                .unprobed(start, at(start, 1), Duration::ZERO)
                .is_some()
        );
        assert_eq!(breaker.needed(at(start, 2)), Some(start));
    }

    #[tokio::test(start_paused = true)]
    async fn only_consecutive_answered_probes_end_an_outage() {
        let start = Instant::now();
        let mut breaker = Breaker::new(start);
        assert!(breaker.unprobed(start, at(start, 3_000), AFTER).is_some());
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
        assert!(breaker.unprobed(start, at(start, 3_000), AFTER).is_some());
        assert!(breaker.needed(at(start, 4_000)).is_some());
        assert_eq!(breaker.forget_if_idle(at(start, 33_999)), None);
        assert!(breaker.forget_if_idle(at(start, 34_000)).is_some());
        assert_eq!(breaker.needed(at(start, 34_001)), None);
    }
}
