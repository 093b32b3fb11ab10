//! What a provider's response says about its limits, in numbers. A node parses the response before the log.

use crate::limits::{CALLER_DURATION_MAX, PERIOD_MAX, PERIOD_MIN, READINGS_MAX, UNITS_MAX};
use crate::{Amounts, CallOutcome, DimensionName, Micros, ProviderCounts, ProviderWindow};

/// A provider's response to one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// Stands for the worker that passes it on: a digest of its principal and address. What only one of several
    /// reporters says is not believed.
    pub reporter: u64,
    /// What the provider did with the call.
    pub verdict: Verdict,
    /// How long the provider asks to wait; 0 if it does not say.
    pub wait: Micros,
    /// The dimension in which the provider refused the call, if it names one.
    pub dimension: Option<DimensionName>,
    /// The time from sending the call to the response's headers; 0 if none came, or its caller passed on only an outcome.
    pub headers_after: Micros,
    /// True if the body broke off. The call then counts for at least its charge.
    pub is_partial: bool,
    /// The units that the provider's limits count for the call, which may differ from what it bills. In other
    /// dimensions the charge stands.
    pub counted: Amounts,
    /// The state of the provider's limits, in at most [`READINGS_MAX`] readings.
    pub readings: Vec<Reading>,
    /// True if the upstream itself seems broken: it could not be reached, gave no answer, refused the key, or answered 500, 502, 503,
    /// 504 or 524. Its circuit breaker counts that. Ignored with [`Verdict::Ok`], and before [`Rules::V5`](crate::Rules::V5).
    pub is_fault: bool,
}

/// What a provider did with a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// The provider served the call.
    #[default]
    Ok,
    /// The call failed for a reason that has nothing to do with limits.
    Failed,
    /// A rate limit of ours refused it.
    Throttled,
    /// The provider as a whole has too much to do.
    Overloaded,
    /// A quota for a day or longer is used up.
    Exhausted,
    /// The provider's billing refused the call, as it will every other.
    Unpaid,
    /// The call is larger than a limit, so no wait would help.
    TooLarge,
}

/// The state of one of the provider's limits when a call arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The dimension that the limit counts.
    pub dimension: DimensionName,
    /// The limit's period, from [`PERIOD_MIN`] to [`PERIOD_MAX`].
    pub per: Micros,
    /// How well that is known.
    pub per_is: Certainty,
    /// How the limit's capacity returns.
    pub window: ProviderWindow,
    /// Whether the limit counts what a call uses or what it may use.
    pub counts: ProviderCounts,
    /// Units per period: 1 to [`UNITS_MAX`].
    pub limit: u64,
    /// Units that were left, at most `limit`.
    pub remaining: Option<u64>,
    /// The time from the call's arrival until all units are back.
    pub reset: Option<Micros>,
    /// By how many units `remaining` may be off because the provider rounds it.
    pub rounding: u64,
}

/// Where the period of a [`Reading`] comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    /// The response names the period, or the period follows from its numbers.
    Stated,
    /// The period is the provider's usual one.
    Usual,
    /// The period is the shortest that the reset allows.
    AtLeast,
}

impl Response {
    /// How a call with this response has ended, for the limits that do not follow the provider.
    pub fn outcome(&self) -> CallOutcome {
        match self.verdict {
            Verdict::Ok => CallOutcome::Ok,
            Verdict::Failed | Verdict::Overloaded | Verdict::TooLarge => CallOutcome::Failed,
            Verdict::Throttled | Verdict::Exhausted | Verdict::Unpaid => CallOutcome::Throttled {
                retry_after: self.wait,
            },
        }
    }

    /// The first field that is out of its range, with the rule that it breaks.
    pub fn violation(&self) -> Option<(&'static str, &'static str)> {
        if self.readings.len() > READINGS_MAX {
            return Some(("readings", "must be at most 8"));
        }
        if self.wait.max(self.headers_after) > CALLER_DURATION_MAX {
            return Some(("response", "must have times of at most 31 days"));
        }
        let is_valid = self.readings.iter().all(Reading::is_valid);
        (!is_valid).then_some(("readings", "must have periods, units and times in range"))
    }
}

impl Reading {
    /// True if all numbers of the reading are in their ranges.
    pub fn is_valid(&self) -> bool {
        (PERIOD_MIN..=PERIOD_MAX).contains(&self.per)
            && (1..=UNITS_MAX).contains(&self.limit)
            && self.remaining.is_none_or(|units| units <= self.limit)
            && self.reset.is_none_or(|time| time <= CALLER_DURATION_MAX)
            && self.rounding <= UNITS_MAX
    }
}
