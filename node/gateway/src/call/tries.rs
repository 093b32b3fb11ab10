//! Where a call may still go after its tries so far, and when.
//!
//! An ask lists only the upstreams that the call may be sent to at once. With `avoid` alone, the cluster could grant one that has
//! asked for a pause or has refused the gateway's key, whenever the others are down or do not take the call.

use crate::limits::SENDS_MAX;
use std::time::Duration;
use tokio::time::Instant;

/// Whether a further try may help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// The upstream has served the call.
    Needless,
    Never,
    /// Only at another upstream.
    Elsewhere,
    /// At another upstream, or at the same after this pause.
    After(Duration),
    /// Likewise, and the call has not left the gateway.
    Unreached(Duration),
    /// Only at another upstream, since this one cannot serve such a call at all.
    Unfit,
    /// Only at another upstream, since this one does not know the call's state. That ends a pin.
    Disowned,
    /// Once at another upstream, since the request itself may be at fault.
    Doubtful,
    /// Only at an upstream that has asked the call to come back, since a filter has refused it.
    Filtered,
}

impl Retry {
    /// True if an error of this kind tells the caller more than a `later` one of another upstream. A fallback's refusal must not
    /// hide an error that passes, and a fallback that is broken must not hide what is wrong with the request.
    pub(super) fn outranks(self, later: Retry) -> bool {
        match later {
            Retry::Unfit | Retry::Disowned | Retry::Doubtful | Retry::Filtered => true,
            Retry::Elsewhere | Retry::Unreached(_) => self == Retry::Doubtful,
            Retry::Needless | Retry::Never | Retry::After(_) => false,
        }
    }
}

/// What the ask for one try says about upstreams.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ask {
    /// The time to let pass before it.
    pub(super) pause: Duration,
    pub(super) upstreams: Vec<String>,
    pub(super) avoid: Vec<String>,
}

/// The upstreams of one call, by name.
pub(super) struct Tries {
    untried: Vec<String>,
    /// Those that are tried only if the upstream to which the call is pinned does not know its state.
    reserve: Vec<String>,
    pinned_to: Option<String>,
    /// The failed tries that count toward [`SENDS_MAX`].
    sends: u32,
    /// True once an upstream has given an error for which the request may be at fault.
    is_in_doubt: bool,
    /// Each with the time from which it may be tried again, if it may.
    failed: Vec<(String, Option<Instant>)>,
}

impl Tries {
    pub(super) fn new(untried: Vec<String>) -> Tries {
        Tries {
            untried,
            reserve: Vec::new(),
            pinned_to: None,
            sends: 0,
            is_in_doubt: false,
            failed: Vec::new(),
        }
    }

    /// Keeps the call at one of its upstreams, unless that does not know its state.
    pub(super) fn pin(&mut self, upstream: &str) {
        self.reserve = std::mem::replace(&mut self.untried, vec![upstream.to_owned()]);
        self.reserve.retain(|it| it != upstream);
        self.pinned_to = Some(upstream.to_owned());
    }

    pub(super) fn pinned_to(&self) -> Option<&str> {
        self.pinned_to.as_deref()
    }

    /// The number of the next send, from 1 on.
    pub(super) fn number(&self) -> u32 {
        self.sends + 1
    }

    pub(super) fn are_used_up(&self) -> bool {
        self.sends >= SENDS_MAX
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    pub(super) fn has_untried_beside(&self, upstream: &str) -> bool {
        self.untried.iter().any(|it| it != upstream)
    }

    pub(super) fn fail(&mut self, upstream: &str, retry: Retry, now: Instant) {
        let again_at = match retry {
            Retry::After(pause) => Some(now + pause),
            Retry::Unreached(pause) => (!self.is_in_doubt).then_some(now + pause),
            Retry::Needless
            | Retry::Never
            | Retry::Elsewhere
            | Retry::Unfit
            | Retry::Disowned
            | Retry::Doubtful
            | Retry::Filtered => None,
        };
        if retry == Retry::Filtered || (retry == Retry::Doubtful && self.is_in_doubt) {
            self.untried.clear();
        }
        self.is_in_doubt |= retry == Retry::Doubtful;
        if retry == Retry::Disowned {
            self.untried.append(&mut self.reserve);
            self.pinned_to = None;
        }
        let was_untried = self.untried.iter().any(|it| it == upstream);
        self.untried.retain(|it| it != upstream);
        // Each upstream has at most one such try, so their number bounds the tries that do not count.
        let is_free = matches!(retry, Retry::Unreached(_) | Retry::Unfit | Retry::Disowned);
        self.sends += u32::from(!(is_free && was_untried && !self.untried.is_empty()));
        self.failed.retain(|it| it.0 != upstream);
        self.failed.push((upstream.to_owned(), again_at));
    }

    pub(super) fn first(&self) -> Ask {
        Ask {
            pause: Duration::ZERO,
            upstreams: self.untried.clone(),
            avoid: Vec::new(),
        }
    }

    /// The ask for an upstream that has not been tried, if there is one.
    pub(super) fn elsewhere(&self, now: Instant) -> Option<Ask> {
        let mut ask = self.of_failed(now, now);
        ask.upstreams.extend(self.untried.iter().cloned());
        (!self.untried.is_empty()).then_some(ask)
    }

    /// The ask for an upstream that has not been tried and is not `hanging`, if there is one.
    pub(super) fn beside(&self, mut hanging: Vec<String>) -> Option<Ask> {
        hanging.retain(|it| self.untried.contains(it));
        let others = self.untried.iter().filter(|it| !hanging.contains(it));
        let upstreams = Vec::from_iter(others.cloned());
        (!upstreams.is_empty()).then_some(Ask {
            pause: Duration::ZERO,
            upstreams,
            avoid: hanging,
        })
    }

    /// The ask for the failed upstream whose pause ends first, if it does so by the `deadline`.
    pub(super) fn again(&self, now: Instant, deadline: Instant) -> Option<Ask> {
        let at = self.failed.iter().filter_map(|it| it.1).min()?.max(now);
        (at <= deadline.max(now)).then(|| self.of_failed(now, at))
    }

    /// The ask at the time `at` for the failed upstreams whose pauses are over by then.
    fn of_failed(&self, now: Instant, at: Instant) -> Ask {
        let due = self
            .failed
            .iter()
            .filter(|it| it.1.is_some_and(|it| it <= at));
        Ask {
            pause: at.saturating_duration_since(now),
            upstreams: due.map(|it| it.0.clone()).collect(),
            avoid: self.failed.iter().map(|it| it.0.clone()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_try_at_an_upstream_that_is_not_reached_is_no_send() {
        let mut tries = Tries::new(["a", "b", "c", "d"].map(str::to_owned).to_vec());
        let numbers = ["a", "b", "c", "a", "d"].map(|it| {
            tries.fail(it, Retry::Unreached(Duration::ZERO), Instant::now());
            tries.number()
        });
        assert_eq!(numbers, [1, 1, 1, 2, 3]);
    }

    #[test]
    fn a_pin_ends_only_if_its_upstream_does_not_know_the_state() {
        for (retry, moves) in [(Retry::Elsewhere, false), (Retry::Disowned, true)] {
            let mut tries = Tries::new(vec!["a".to_owned(), "b".to_owned()]);
            tries.pin("b");
            assert_eq!(tries.first().upstreams, ["b"]);
            tries.fail("b", retry, Instant::now());
            assert_eq!(tries.elsewhere(Instant::now()).is_some(), moves);
        }
    }

    #[test]
    fn a_failed_upstream_is_listed_again_only_after_its_pause() {
        use Retry::{After, Doubtful, Elsewhere, Filtered};
        let (now, ms) = (Instant::now(), Duration::from_millis);
        let shown = |ask: Option<Ask>| {
            let text = |it: Ask| {
                format!(
                    "{} -{} {:?}",
                    it.upstreams.concat(),
                    it.avoid.concat(),
                    it.pause
                )
            };
            ask.map(text).unwrap_or_default()
        };
        #[rustfmt::skip]
        let rows = [
            (vec![("a", Elsewhere)], "b -a 0ns", ""),
            (vec![("a", Doubtful)], "b -a 0ns", ""),
            (vec![("a", Filtered)], "", ""),
            (vec![("a", After(ms(300))), ("b", Doubtful)], "", "a -ab 300ms"),
            (vec![("a", After(ms(300)))], "b -a 0ns", "a -a 300ms"),
            (vec![("a", After(ms(0)))], "ab -a 0ns", "a -a 0ns"),
            (vec![("a", After(ms(1_001)))], "b -a 0ns", ""),
            (vec![("a", After(ms(300))), ("b", After(ms(100)))], "", "b -ab 100ms"),
            (vec![("a", After(ms(300))), ("b", Elsewhere)], "", "a -ab 300ms"),
            (vec![("a", After(ms(0))), ("a", Elsewhere)], "b -a 0ns", ""),
        ];
        for (failures, elsewhere, again) in rows {
            let mut tries = Tries::new(vec!["a".to_owned(), "b".to_owned()]);
            assert_eq!(shown(Some(tries.first())), "ab - 0ns");
            for (upstream, retry) in &failures {
                tries.fail(upstream, *retry, now);
            }
            let found = [tries.elsewhere(now), tries.again(now, now + ms(1_000))];
            assert_eq!(found.map(shown), [elsewhere, again], "{failures:?}");
        }
    }
}
