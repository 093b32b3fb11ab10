//! How a call has ended, by all that its response tells.

use crate::ended::GATEWAY_TIMEOUTS;
use crate::limits::ANNOUNCED_OUTPUT_MAX;
use crate::{Ended, Tables, Tier, Usage};
use weir_admission::Verdict;

/// The codes of error events by which a provider names a failure of its own. The quotes keep a message from passing for one.
#[rustfmt::skip]
const OWN_FAILURES: [&str; 8] = [
    "\"api_error\"", "\"server_error\"", "\"overloaded_error\"", "\"rate_limit_error\"", "\"timeout_error\"", "\"billing_error\"",
    "\"INTERNAL\"", "\"UNAVAILABLE\"",
];

/// The parts of a provider's response that decide the bill.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reply<'a> {
    /// The HTTP status; 0 if none came.
    pub status: u32,
    /// True if the body broke off or was not read to its end. A stream that ends with an error event is not cut.
    pub is_cut: bool,
    /// What the provider did with the call. With a status below 400, any verdict but `Ok` stands for an error event.
    pub verdict: Verdict,
    /// The beginning of an error's body or event.
    pub error: &'a str,
    /// The usage object as JSON, or a body that has one.
    pub usage: &'a str,
    /// The headers that count tokens, with names in any case. Others are passed over.
    pub headers: &'a [(&'a str, &'a str)],
    /// The service tier, if it is named outside the usage object. A region may follow it, as in `flex+regional`.
    pub service_tier: &'a str,
    /// Of a stream, the bytes of generated text, reasoning and arguments that have arrived.
    pub output_bytes: Option<u64>,
    /// True if the call has started work that ends later.
    pub is_background: bool,
    /// Whether the call's cost has allowed for any output, if that is known.
    pub allows_output: Option<bool>,
}

/// The ways in which a call can end that differ in its bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The provider has done all its work, whether or not it reports the use.
    Served,
    /// The response was stopped or broke off, so that its numbers may not be final.
    Cut,
    /// Nobody knows what the provider did.
    NoResponse,
    /// An error or a redirect came before any work.
    Unserved,
    /// An error event came, and the client does not say whether any output came before it.
    MaybeUnserved,
    /// The work goes on after the response.
    Background,
}

impl Tables {
    /// Reads a response, and judges how its call has ended.
    pub fn end(&self, reply: &Reply<'_>) -> Ended {
        let mut usage = self.read(reply.usage);
        if usage.is_none_or(|it| it.unsplit == it.total()) {
            usage = self.read_headers(reply.headers).or(usage);
        }
        usage = usage.filter(|it| !reply.has_only_announced(it));
        if let Some(usage) = usage
            .as_mut()
            .filter(|_| reply.allows_output == Some(false))
        {
            usage.rule_out_output();
        }
        let mut ended = Ended::judge(reply, usage);
        // An error that is known to be the first event counts as its status would.
        if ended.ending == Ending::Unserved && (100..400).contains(&reply.status) {
            ended.is_partial &= reply.output_bytes.is_none();
        }
        ended
    }
}

impl Reply<'_> {
    /// True if a stream has told this `usage` at its start, and its provider has then failed before any output. A refusal of the
    /// request itself is no such failure, since a caller can provoke it after the provider has worked.
    fn has_only_announced(&self, usage: &Usage) -> bool {
        let is_own_failure = match self.verdict {
            Verdict::Ok | Verdict::TooLarge => false,
            Verdict::Failed => OWN_FAILURES.iter().any(|it| self.error.contains(*it)),
            Verdict::Throttled | Verdict::Overloaded | Verdict::Exhausted | Verdict::Unpaid => true,
        };
        is_own_failure
            && (100..400).contains(&self.status)
            && self.output_bytes == Some(0)
            && !usage.is_final
            && usage.output <= ANNOUNCED_OUTPUT_MAX
            && !usage.has_use_beside_tokens()
    }

    pub(crate) fn tier(&self, usage: Option<&Usage>) -> Tier {
        let named = Tier::all_in(self.service_tier).next();
        let named = named.filter(|it| !it.is_standard());
        named.or(usage.map(|it| it.tier)).unwrap_or_default()
    }

    /// The region in the usage object, or else the one that follows the service tier.
    pub(crate) fn region(&self, usage: Option<&Usage>) -> Tier {
        let reported = usage.map(|it| it.region);
        let named = || Tier::all_in(self.service_tier).nth(1);
        let single = reported.filter(Tier::is_one_region).or_else(named);
        single.or(reported).unwrap_or_default()
    }

    pub(crate) fn ending(&self, usage: Option<&Usage>) -> Ending {
        let is_ok = self.verdict == Verdict::Ok;
        let has_failed = self.verdict == Verdict::Failed;
        let has_worked = usage.is_some() || self.output_bytes.is_some_and(|it| it > 0);
        if usage.is_some_and(|it| it.is_final && it.output > 0) {
            Ending::Served
        } else if matches!(self.status, 300..=303 | 305..=399) && usage.is_none() {
            // A redirect leaves the work to another request. A 304 is an answer.
            Ending::Unserved
        } else if is_ok && self.is_background {
            Ending::Background
        } else if is_ok && !self.is_cut {
            Ending::Served
        } else if self.status >= 400 && !is_ok {
            let has_timed_out = GATEWAY_TIMEOUTS.contains(&self.status)
                && (has_failed || self.verdict == Verdict::Overloaded);
            match usage {
                Some(_) => Ending::Served,
                None if has_timed_out => Ending::NoResponse,
                None => Ending::Unserved,
            }
        } else if has_worked {
            Ending::Cut
        } else if self.status < 100 {
            match is_ok || has_failed {
                true => Ending::NoResponse,
                false => Ending::Unserved,
            }
        } else if is_ok || (has_failed && self.is_cut) {
            Ending::Cut
        } else if self.output_bytes.is_some() {
            Ending::Unserved
        } else {
            Ending::MaybeUnserved
        }
    }
}
