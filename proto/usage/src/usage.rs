//! The tokens in a usage object.

use crate::json::{self, Leaf};
use crate::{Field, Tables, UsageFormat};
use weir_admission::limits::UNITS_MAX;

/// Bytes of a usage object, four times the largest that was seen.
pub const USAGE_BYTES_MAX: usize = 2048;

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

impl Tables {
    /// The tokens in a usage object. `None` if it is no whole JSON, is too long, has no known form, or has only zeros.
    pub fn read(&self, text: &str) -> Option<Usage> {
        if text.is_empty() || text.len() > USAGE_BYTES_MAX {
            return None;
        }
        // A number that is cut off would be too small.
        let (leaves, true) = json::leaves(text) else {
            return None;
        };
        let mut formats = self.usage.iter();
        let usage = formats.find_map(|format| read_as(format, &leaves));
        // Gateways that do not know the usage send zeros.
        usage.filter(|it| it.total() > 0)
    }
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
