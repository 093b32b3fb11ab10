//! What a call counts for, by its response.

use crate::limits::BYTES_PER_TOKEN;
use crate::{Counting, Ending, Reply, Tier, Usage, Weights};
use weir_admission::limits::UNITS_MAX;
use weir_admission::{DimensionName, Verdict};

const CACHE_READ: &str = DimensionName::CACHE_READ;
const CACHE_WRITE: &str = DimensionName::CACHE_WRITE;
/// The statuses with which a gateway says that it has stopped waiting for the provider: HTTP's own, and Cloudflare's.
pub(crate) const GATEWAY_TIMEOUTS: [u32; 2] = [504, 524];

/// What a response says of its call's use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The reported use; `None` if the response has no usage that can be read.
    pub usage: Option<Usage>,
    /// What the provider did with the call.
    pub verdict: Verdict,
    /// True if the call may have used more, so that the provider's limits count at least its charge.
    pub is_partial: bool,
    /// How the call has ended, as far as that decides its bill.
    pub ending: Ending,
    /// The service tier that has served the call.
    pub tier: Tier,
    pub(crate) region: Tier,
    pub(crate) output_bytes: Option<u64>,
}

impl Ended {
    /// Judges a response with this HTTP status, or 0 if none came. `is_cut` says that its body was not read to its end.
    pub fn new(status: u32, is_cut: bool, verdict: Verdict, usage: Option<Usage>) -> Ended {
        let reply = Reply {
            status,
            is_cut,
            verdict,
            ..Reply::default()
        };
        Ended::judge(&reply, usage)
    }

    pub(crate) fn judge(reply: &Reply<'_>, usage: Option<Usage>) -> Ended {
        let (status, verdict) = (reply.status, reply.verdict);
        let ending = reply.ending(usage.as_ref());
        let has_failed = matches!(verdict, Verdict::Failed | Verdict::Overloaded);
        let has_error_event = (100..400).contains(&status) && verdict != Verdict::Ok;
        let has_broken_off =
            has_error_event && (has_failed || usage.is_some() || ending == Ending::Cut);
        // The provider goes on with a call that a gateway has given up, and bills it.
        let has_timed_out = GATEWAY_TIMEOUTS.contains(&status) && has_failed && usage.is_none();
        Ended {
            usage,
            verdict,
            // Without a status, nobody knows what the provider did.
            is_partial: reply.is_cut || status == 0 || has_broken_off || has_timed_out,
            ending,
            tier: reply.tier(usage.as_ref()),
            region: reply.region(usage.as_ref()),
            output_bytes: reply.output_bytes,
        }
    }

    /// True if the provider has worked on the call, so that it is billed even if an error event has then refused it.
    pub fn has_worked(&self) -> bool {
        matches!(
            self.ending,
            Ending::Served | Ending::Cut | Ending::Background
        )
    }

    /// Takes a call whose end is unseen to have generated at least so many `tokens`.
    pub fn assume_output(&mut self, tokens: u64) {
        if matches!(self.ending, Ending::Cut | Ending::NoResponse) {
            self.output_bytes = self
                .output_bytes
                .max(Some(tokens.saturating_mul(BYTES_PER_TOKEN)));
        }
    }

    /// The usage, if it counts tokens.
    fn tokens(&self) -> Option<Usage> {
        self.usage.filter(|it| it.total() > 0)
    }

    /// Before version 5 of the rules, what a policy counts of the call: 1 of `requests`, all `tokens`, `output_tokens` and
    /// `input_tokens`. `named` finds a dimension of the policy. Cached tokens are input, unless it has `cache_read` or
    /// `cache_write` for them. Without a provider, its prices may name `input` and `output`.
    ///
    /// Without usage, a call that was refused or failed has 0 tokens. One that may have been served names no tokens, so
    /// that its estimate stays.
    pub fn actual<D>(&self, named: impl Fn(&str) -> Option<D>) -> impl Iterator<Item = (D, u64)> {
        let is_unserved = self.verdict != Verdict::Ok && !self.is_partial && self.usage.is_none();
        let usage = self.tokens().or(is_unserved.then(Usage::default));
        let split = usage.filter(|it| it.unsplit == 0);
        let apart = |name| split.filter(|_| named(name).is_some());
        let cache_read = apart(CACHE_READ).map(|it| it.cache_read);
        let cache_write = apart(CACHE_WRITE).map(|it| it.cache_write);
        let input = split.map(|it| {
            let others = [cache_read, cache_write, Some(it.output)].into_iter();
            others.flatten().fold(it.total(), u64::saturating_sub)
        });
        let kinds = [
            (CACHE_READ, cache_read),
            (CACHE_WRITE, cache_write),
            (DimensionName::INPUT_TOKENS, input),
            (DimensionName::OUTPUT_TOKENS, split.map(|it| it.output)),
            (DimensionName::REQUESTS, Some(1)),
            (DimensionName::TOKENS, usage.map(|it| it.total())),
        ];
        kinds.into_iter().filter_map(move |(kind, units)| {
            let units = units?.min(UNITS_MAX);
            let dimension = named(kind).or_else(|| named(kind.strip_suffix("_tokens")?))?;
            Some((dimension, units))
        })
    }

    /// The units that the provider's limits count for the call in one dimension. `None` if that is unknown, so that the
    /// charge stands.
    pub fn counted(&self, counting: &Counting) -> Option<u64> {
        let keeps_charge = match self.verdict {
            _ if self.usage.is_some() || self.is_partial => None,
            Verdict::Ok => None,
            Verdict::Failed | Verdict::Overloaded => Some(counting.counts_failed),
            Verdict::Throttled | Verdict::Exhausted | Verdict::Unpaid | Verdict::TooLarge => {
                Some(counting.counts_refused)
            }
        };
        match keeps_charge {
            None => weigh(counting.weights?, self.tokens()),
            Some(true) => None,
            Some(false) => Some(0),
        }
    }
}

fn weigh(weights: Weights, usage: Option<Usage>) -> Option<u64> {
    let call = u64::from(weights.call);
    let kinds = [
        weights.input,
        weights.cache_read,
        weights.cache_write,
        weights.output,
    ];
    if kinds == [0; 4] {
        return Some(call);
    }
    let usage = usage?;
    if usage.unsplit > 0 && weights.input != weights.output {
        return None;
    }
    let tokens = [
        usage.input + usage.unsplit,
        usage.cache_read,
        usage.cache_write,
        usage.output,
    ];
    let parts = kinds.into_iter().zip(tokens);
    let parts = parts.map(|(weight, tokens)| tokens.saturating_mul(weight.into()));
    Some(parts.fold(call, u64::saturating_add).min(UNITS_MAX))
}
