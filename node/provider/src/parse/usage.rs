//! The tokens of a call, and what they count for.

use super::json::{self, Leaf};
use crate::Profile;
use crate::limits::USAGE_BYTES_MAX;
use crate::profile::file::{Dimension, UsageFormat, Weights};
use crate::profile::values::Field;
use std::sync::LazyLock;
use weir_admission::limits::UNITS_MAX;
use weir_admission::{Amounts, DimensionName, Response, Verdict};

/// The tokens of one call, in the same terms for all providers. Each number is at most [`UNITS_MAX`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Input that was neither read from a cache nor written to one.
    pub input: u64,
    /// Input that was read from a cache.
    pub cache_read: u64,
    /// Input that was written to a cache.
    pub cache_write: u64,
    /// Output, with `reasoning`.
    pub output: u64,
    /// The part of the output that was reasoning.
    pub reasoning: u64,
    /// All tokens, if the provider gives only their sum. The other numbers are then 0.
    pub unsplit: u64,
    /// What the provider says the call cost, in millionths of a US dollar.
    pub cost_micro_usd: Option<u64>,
}

impl Usage {
    /// Tokens of all kinds.
    pub fn total(&self) -> u64 {
        let kinds = [self.input, self.cache_read, self.cache_write, self.output];
        kinds.into_iter().fold(self.unsplit, u64::saturating_add)
    }
}

pub(super) fn read(profile: &Profile, text: &str) -> Option<Usage> {
    if text.is_empty() || text.len() > USAGE_BYTES_MAX {
        return None;
    }
    // A number that is cut off would be too small.
    let (leaves, true) = json::leaves(text) else {
        return None;
    };
    let mut formats = profile.file.usage.iter();
    let usage = formats.find_map(|format| read_as(format.get_ref(), &leaves));
    // Gateways that do not know the usage send zeros.
    usage.filter(|it| it.total() > 0)
}

fn read_as(format: &UsageFormat, leaves: &[Leaf<'_>]) -> Option<Usage> {
    let number = |fields: &[Field]| {
        fields.iter().find_map(|Field { parent, key }| {
            let depth = if parent.is_empty() { 1 } else { 2 };
            let mut leaves = leaves.iter().rev();
            let found = leaves.find(|Leaf { place, .. }| {
                place.key == key && place.depth == depth && place.parent == parent
            });
            found?.number().filter(|it| *it <= UNITS_MAX as f64)
        })
    };
    let tokens = |fields| number(fields).map(|it| it as u64);
    if !format.when.is_empty() {
        tokens(&format.when)?;
    }
    let (input, output) = (tokens(&format.input), tokens(&format.output));
    let total = tokens(&format.total);
    input.or(output).or(total)?;
    let cost = number(&format.cost_usd).map(|usd| (usd * 1e6).round() as u64);
    let mut usage = Usage {
        cost_micro_usd: cost.filter(|it| *it <= UNITS_MAX),
        ..Usage::default()
    };
    if input.or(output).is_none() {
        usage.unsplit = total?;
        return Some(usage);
    }
    usage.cache_read = tokens(&format.cache_read).unwrap_or(0);
    usage.cache_write = tokens(&format.cache_write).unwrap_or(0);
    usage.reasoning = tokens(&format.reasoning).unwrap_or(0);
    usage.input = input.unwrap_or(0) + tokens(&format.more_input).unwrap_or(0);
    usage.output = output.unwrap_or(0);
    if format.input_includes_cache {
        // A call that fills a cache and then reads it may report the same tokens as both.
        let is_within = (usage.cache_write..=usage.input).contains(&usage.cache_read);
        if is_within && usage.cache_read + usage.cache_write > usage.input {
            usage.cache_read -= usage.cache_write;
        }
        let cached = usage.cache_read + usage.cache_write;
        usage.input = usage.input.saturating_sub(cached);
    }
    if format.output_excludes_reasoning {
        usage.output += usage.reasoning;
    }
    // Some compatible servers have reasoning only in the total, and some name just one of input and output.
    let rest = total.unwrap_or(0).saturating_sub(usage.total());
    match input {
        Some(_) => usage.output += rest,
        None => usage.input += rest,
    }
    usage.input = usage.input.min(UNITS_MAX);
    // Gateways estimate the reasoning, so a total overrules it.
    let least = if total.is_some() { 0 } else { usage.reasoning };
    usage.output = usage.output.max(least).min(UNITS_MAX);
    usage.reasoning = usage.reasoning.min(usage.output);
    Some(usage)
}

/// What the provider's limits count of a call. Where that is unknown the dimension is left out, so the charge stands.
pub(super) fn counted(profile: &Profile, response: &Response, usage: Option<Usage>) -> Amounts {
    let units = |dimension: &Dimension| {
        let is_counted = match response.verdict {
            _ if usage.is_some() || response.is_partial => None,
            Verdict::Ok => None,
            Verdict::Failed | Verdict::Overloaded => Some(dimension.counts_failed),
            Verdict::Throttled | Verdict::Exhausted | Verdict::Unpaid | Verdict::TooLarge => {
                Some(dimension.counts_refused)
            }
        };
        match is_counted {
            None => weigh(dimension.weights?, usage),
            Some(Some(true)) => None,
            Some(Some(false) | None) => Some(0),
        }
    };
    let dimensions = profile.file.dimension.iter();
    let list = dimensions.filter_map(|(name, it)| Some((name.0.clone(), units(it)?)));
    Amounts::new(list.collect()).unwrap_or_default()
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

/// See [`Parsed::actual`](super::Parsed::actual).
pub(super) fn actual(usage: Option<Usage>, has_dimension: impl Fn(&str) -> bool) -> Amounts {
    const CACHE_READ: &str = "cache_read";
    const CACHE_WRITE: &str = "cache_write";
    // Names are shared, since making one allocates.
    static NAMES: LazyLock<[Option<DimensionName>; 6]> = LazyLock::new(|| {
        let names = [
            CACHE_READ,
            CACHE_WRITE,
            DimensionName::INPUT_TOKENS,
            DimensionName::OUTPUT_TOKENS,
            DimensionName::REQUESTS,
            DimensionName::TOKENS,
        ];
        names.map(|it| DimensionName::new(it).ok())
    });
    let split = usage.filter(|it| it.unsplit == 0);
    let cache_read = split
        .filter(|_| has_dimension(CACHE_READ))
        .map(|it| it.cache_read);
    let cache_write = split
        .filter(|_| has_dimension(CACHE_WRITE))
        .map(|it| it.cache_write);
    let input = split.map(|it| {
        let apart = [cache_read, cache_write, Some(it.output)];
        apart
            .into_iter()
            .flatten()
            .fold(it.total(), u64::saturating_sub)
    });
    let (output, tokens) = (split.map(|it| it.output), usage.map(|it| it.total()));
    let units = [cache_read, cache_write, input, output, Some(1), tokens];
    let list = NAMES.iter().zip(units);
    let list = list.filter_map(|(name, units)| Some((name.clone()?, units?.min(UNITS_MAX))));
    Amounts::new(list.collect()).unwrap_or_default()
}
