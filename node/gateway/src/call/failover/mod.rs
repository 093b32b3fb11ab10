//! Where a call goes next, as a pure function of its tries so far.
//!
//! A call goes through its upstreams, and returns to one only if that has asked for patience. An ask lists only the upstreams that
//! the call may be sent to at once. With `avoid` alone, the cluster could grant one that has asked for a pause or has refused the
//! gateway's key, whenever the others are down or do not take the call. `outcome` says what the end of one try means.

mod outcome;
#[cfg(test)]
mod tests;

pub(super) use self::outcome::{End, Outcome, Prospects, UpstreamError};

use crate::limits::{
    PREFERRED_WAIT_MAX, REFUSED_PAUSE_FIRST, SENDS_MAX, TWIN_REFUSALS_MAX, UNREACHABLE_PAUSE_FIRST,
};
use std::time::Duration;
use tokio::time::Instant;

/// An upstream of a call.
pub(super) struct Candidate {
    pub(super) name: String,
    /// Upstreams with the same number are twins: what one refuses, the others probably do.
    pub(super) family: usize,
}

/// The upstream that a call belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Home {
    None,
    /// It has the conversation so far, but another may do.
    Preferred(usize),
    /// It has state that the call needs. The others are tried only if it does not know that.
    Pinned(usize),
}

/// A call's upstreams, and what has happened at them.
pub(super) struct Tries {
    pub(super) upstreams: Vec<Candidate>,
    pub(super) home: Home,
    /// When the call's time to wait is over.
    pub(super) deadline: Instant,
    /// Each with the number of its upstream and the time of its end, in order.
    pub(super) past: Vec<(usize, Outcome, Instant)>,
}

/// What the ask for one try says about upstreams.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ask {
    /// The time to let pass before it.
    pub(super) pause: Duration,
    pub(super) upstreams: Vec<String>,
    pub(super) avoid: Vec<String>,
    /// Set if it is for the preferred upstream alone, and may wait only so long.
    pub(super) patience: Option<Duration>,
    /// True if all of its upstreams have had the call before.
    pub(super) is_repeat: bool,
}

impl Tries {
    /// The next ask; `None` if the caller is to get the best answer so far. `hanging` names the upstreams that seem to hang.
    pub(super) fn next(&self, hanging: &[String], now: Instant) -> Option<Ask> {
        match (self.past.last(), self.home) {
            (Some((_, Outcome::Served | Outcome::Final, _)), _) => return None,
            (Some((at, Outcome::Objected, _)), _) => return Some(self.ask(vec![*at], now, now)),
            (None, Home::Preferred(at)) if self.upstreams.len() > 1 => {
                let half = self.deadline.saturating_duration_since(now) / 2;
                let patience = Some(half.min(PREFERRED_WAIT_MAX));
                return Some(Ask {
                    patience,
                    ..self.ask(vec![at], now, now)
                });
            }
            _ => {}
        }
        // A request that may be wrong is not worth the wait at an upstream that hangs.
        let is_in_doubt = self.has(Outcome::Refused);
        let is_worth = |at: &usize| !is_in_doubt || !hanging.iter().any(|it| it == self.name(*at));
        let mut listed = Vec::from_iter(self.untried().filter(is_worth));
        let returns = || {
            self.numbers()
                .filter_map(|at| Some((at, self.returns_at(at)?)))
        };
        let due_at = match listed.is_empty() {
            true => returns().map(|it| it.1.max(now)).min()?,
            false => now,
        };
        listed.extend(returns().filter(|it| it.1 <= due_at).map(|it| it.0));
        (due_at <= self.deadline.max(now)).then(|| self.ask(listed, now, due_at))
    }

    /// The ask for a call that still waits for an answer of the upstream `at`, and is to go to none that is `hanging`.
    pub(super) fn beside(&self, at: &str, hanging: &[String]) -> Option<Ask> {
        let names = self.untried().map(|it| self.name(it).to_owned());
        let (avoid, upstreams): (_, Vec<String>) =
            names.partition(|it| it == at || hanging.contains(it));
        (!upstreams.is_empty()).then_some(Ask {
            upstreams,
            avoid,
            ..Ask::default()
        })
    }

    /// Where the call can still go if the try that now begins at this upstream fails.
    pub(super) fn prospects(&self, upstream: &str, is_repeatable: bool) -> Prospects {
        let sends = self.number_of(upstream).map_or(0, |at| self.sends(at));
        Prospects {
            is_repeatable,
            has_other: self.untried().any(|at| self.name(at) != upstream),
            may_return: sends + 1 < SENDS_MAX,
        }
    }

    pub(super) fn note(&mut self, upstream: &str, outcome: Outcome, now: Instant) {
        self.past
            .extend(self.number_of(upstream).map(|at| (at, outcome, now)));
    }

    /// Notes that the cluster has not granted an ask. Upstreams that it listed beside untried ones get an ask of their own.
    pub(super) fn note_refusal(&mut self, ask: &Ask, now: Instant) {
        let outcome = ask
            .patience
            .map_or(Outcome::NoRoom, |_| Outcome::PassedOver);
        for name in &ask.upstreams {
            if ask.is_repeat
                || self
                    .number_of(name)
                    .is_some_and(|at| self.outcomes(at).next().is_none())
            {
                self.note(name, outcome, now);
            }
        }
    }

    /// The upstream that the call cannot leave.
    pub(super) fn pinned_to(&self) -> Option<&str> {
        match self.home {
            Home::Pinned(at) if !self.has(Outcome::Disowned) => Some(self.name(at)),
            Home::Pinned(_) | Home::Preferred(_) | Home::None => None,
        }
    }

    /// The upstreams that have not had the call, and may get it.
    fn untried(&self) -> impl Iterator<Item = usize> {
        let family = |at: usize| self.upstreams.get(at).map(|it| it.family);
        let is_spared = move |at: usize| {
            let refusals = self.past.iter().filter(|it| it.1 == Outcome::Refused);
            refusals.filter(|it| family(it.0) == family(at)).count() >= TWIN_REFUSALS_MAX
        };
        let (pinned_to, is_filtered) = (self.pinned_to(), self.has(Outcome::Filtered));
        self.numbers().filter(move |at| {
            self.outcomes(*at).next().is_none()
                && pinned_to.is_none_or(|it| it == self.name(*at))
                && !is_filtered
                && !is_spared(*at)
        })
    }

    /// The time from which an upstream that has had the call may get it again, if it may.
    fn returns_at(&self, at: usize) -> Option<Instant> {
        let ((outcome, ended_at), sends) = (self.outcomes(at).last()?, self.sends(at));
        let doubled = |first: Duration| first * 2_u32.saturating_pow(sends.saturating_sub(1));
        let pause = match outcome {
            Outcome::Busy(Duration::ZERO) => doubled(REFUSED_PAUSE_FIRST),
            Outcome::Busy(asked) => asked,
            // A caller need not wait for that if another upstream has told it what is wrong.
            Outcome::Unreached if !self.has(Outcome::Refused) => doubled(UNREACHABLE_PAUSE_FIRST),
            Outcome::Interrupted => Duration::ZERO,
            Outcome::Served
            | Outcome::Final
            | Outcome::Failed
            | Outcome::Unreached
            | Outcome::Objected
            | Outcome::Unfit
            | Outcome::Disowned
            | Outcome::Refused
            | Outcome::Filtered
            | Outcome::NoRoom
            | Outcome::PassedOver => return None,
        };
        (sends < SENDS_MAX).then_some(ended_at + pause)
    }

    fn ask(&self, listed: Vec<usize>, now: Instant, due_at: Instant) -> Ask {
        let is_tried = |at: &usize| self.outcomes(*at).next().is_some();
        let name = |at: usize| self.name(at).to_owned();
        Ask {
            pause: due_at.saturating_duration_since(now),
            is_repeat: listed.iter().all(is_tried),
            upstreams: listed.into_iter().map(name).collect(),
            avoid: self.numbers().filter(is_tried).map(name).collect(),
            patience: None,
        }
    }

    fn outcomes(&self, at: usize) -> impl Iterator<Item = (Outcome, Instant)> {
        let own = self
            .past
            .iter()
            .filter(move |it| it.0 == at && it.1 != Outcome::PassedOver);
        own.map(|it| (it.1, it.2))
    }

    /// The tries at an upstream, without one that the gateway's own change to the request has spoilt.
    fn sends(&self, at: usize) -> u32 {
        self.outcomes(at)
            .map(|it| u32::from(it.0 != Outcome::Objected))
            .sum()
    }

    fn has(&self, outcome: Outcome) -> bool {
        self.past.iter().any(|it| it.1 == outcome)
    }

    fn numbers(&self) -> std::ops::Range<usize> {
        0..self.upstreams.len()
    }

    fn number_of(&self, name: &str) -> Option<usize> {
        self.upstreams.iter().position(|it| it.name == name)
    }

    fn name(&self, at: usize) -> &str {
        self.upstreams.get(at).map_or("", |it| &it.name)
    }
}
