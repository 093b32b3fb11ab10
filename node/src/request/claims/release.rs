//! Finds the claims in a release, and weakens them.

use weir_admission::{CallOutcome, Micros, Reading, Release, Verdict};

/// A kind of claim that slows the calls of all tenants. Only those of one kind confirm each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    Throttled,
    Overloaded,
    Exhausted,
    Unpaid,
    /// The headers have come after the policy's `slow_after`.
    Slow,
}

impl Trouble {
    pub(super) fn is_of_billing(self) -> bool {
        matches!(self, Trouble::Exhausted | Trouble::Unpaid)
    }
}

/// The claim that the provider has refused a call.
pub(super) struct Refused {
    pub(super) trouble: Trouble,
    /// `None` for a spent quota or a billing error that names no wait, and so holds for as long as the policy allows.
    pub(super) wait: Option<Micros>,
}

impl Refused {
    pub(super) fn of(release: &Release) -> Option<Refused> {
        let of_outcome = match release.outcome {
            CallOutcome::Throttled { retry_after } => Some(retry_after),
            CallOutcome::Ok | CallOutcome::Failed | CallOutcome::NotSent => None,
        };
        let response = release.response.as_deref();
        let trouble = match response.map(|it| it.verdict) {
            Some(Verdict::Throttled) => Trouble::Throttled,
            Some(Verdict::Overloaded) => Trouble::Overloaded,
            Some(Verdict::Exhausted) => Trouble::Exhausted,
            Some(Verdict::Unpaid) => Trouble::Unpaid,
            Some(Verdict::Ok | Verdict::Failed | Verdict::TooLarge) | None => {
                of_outcome.map(|_| Trouble::Throttled)?
            }
        };
        let wait = of_outcome.max(response.map(|it| it.wait)).unwrap_or(0);
        let is_open = wait == 0 && matches!(trouble, Trouble::Exhausted | Trouble::Unpaid);
        let wait = (!is_open).then_some(wait);
        Some(Refused { trouble, wait })
    }

    /// True if the rules may hold calls for it. The wait after an overload is only for its own caller.
    pub(super) fn may_hold(&self) -> bool {
        self.trouble != Trouble::Overloaded && self.wait != Some(0)
    }
}

/// Lets the wait in a release last `most` at most.
pub(super) fn shorten_wait(release: &mut Release, most: Micros) {
    // A wait of 0 would stand for the longest hold.
    let most = most.max(1);
    if let CallOutcome::Throttled { retry_after } = &mut release.outcome {
        *retry_after = most.min(*retry_after);
    }
    if let Some(response) = &mut release.response {
        let is_open =
            response.wait == 0 && matches!(response.verdict, Verdict::Exhausted | Verdict::Unpaid);
        response.wait = if is_open {
            most
        } else {
            most.min(response.wait)
        };
    }
}

/// Makes a refusal hold nothing and lower no limit. The outcome stays a refusal, so the call costs what a refused one does.
pub(super) fn withhold_refusal(release: &mut Release) {
    if let CallOutcome::Throttled { retry_after } = &mut release.outcome {
        *retry_after = 0;
    }
    if let Some(response) = &mut release.response {
        (response.verdict, response.wait, response.dimension) = (Verdict::Failed, 0, None);
    }
}

/// Lets a reading leave no less than the `other` principal's reading of the same limit. False if they differ in its size.
pub(super) fn reconcile(reading: &mut Reading, other: Reading) -> bool {
    if (reading.limit, reading.window, reading.counts) != (other.limit, other.window, other.counts)
    {
        return false;
    }
    if reading
        .remaining
        .is_some_and(|own| other.remaining.is_none_or(|it| own < it))
    {
        *reading = other;
    }
    true
}
