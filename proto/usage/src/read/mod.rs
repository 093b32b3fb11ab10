//! Finds the [`Usage`] in a usage object or in headers.
//!
//! `tree` parses the text, `format` declares a profile's forms, and `field` follows their paths.

mod field;
mod format;
mod tree;

pub use field::Field;
pub use format::UsageFormat;

use crate::limits::{PATH_KEYS_MAX, USAGE_BYTES_MAX};
use crate::word::Word;
use crate::{Tables, Tier, Usage};
use tree::Tree;
use weir_admission::limits::UNITS_MAX;

/// Where the body of an answer, or the last event of a stream, has its usage object.
const PLACES: [&[&str]; 11] = [
    &["usage"],
    &["usageMetadata"],
    &["usage_metadata"],
    &["usage_info"],
    &["meta"],
    &["response", "usage"],
    &["message", "usage"],
    &["metadata", "usage"],
    &["delta", "usage"],
    &["interaction", "usage"],
    &["x_groq", "usage"],
];
/// What the names of the headers that count tokens contain.
pub const COUNT_HEADER_PART: &str = "token-count";
const PICO_PER_USD: u64 = 1_000_000_000_000;
const PICO_PER_TICK: u64 = 100;

impl Tables {
    /// The use in a usage object, or in a body that has one. `None` if the text is no whole JSON, is too long, has no known
    /// form, or has only zeros.
    pub fn read(&self, text: &str) -> Option<Usage> {
        if text.is_empty() || text.len() > USAGE_BYTES_MAX {
            return None;
        }
        let nodes = tree::parse(text)?;
        let root = Tree(&nodes);
        let own = self.read_object(root, &[], false);
        if own.is_some_and(|it| it.total() > 0) {
            return own;
        }
        let within = PLACES.into_iter().find_map(|keys| {
            let (key, outer) = keys.split_last()?;
            let parent = outer.iter().try_fold(root, |at, key| at.get(key))?;
            self.read_object(parent.get(key)?, &[parent, root], false)
        });
        within.or(own)
    }

    /// The use that a response's headers count. Their names may have any case.
    pub(crate) fn read_headers(&self, headers: &[(&str, &str)]) -> Option<Usage> {
        if headers.is_empty() {
            return None;
        }
        let forms = self.usage.iter().filter(|it| it.in_headers);
        let names = forms.flat_map(UsageFormat::fields).map(Field::as_str);
        let nodes = tree::of_pairs(names.filter_map(|name| {
            let found = headers.iter().find(|it| it.0.eq_ignore_ascii_case(name));
            Some((name, found?.1.trim_ascii()))
        }));
        self.read_object(Tree(&nodes), &[], true)
    }

    /// The objects `around` the usage object may name the service tier and the use of tools, if it does not.
    fn read_object(
        &self,
        object: Tree<'_>,
        around: &[Tree<'_>],
        in_headers: bool,
    ) -> Option<Usage> {
        let added = self.further.as_ref().map_or(0, |it| it.added_forms);
        let (added, inherited) = self.usage.split_at_checked(added)?;
        let first = |forms| first_applying(forms, object, in_headers);
        let completed;
        let (format, mut usage) = match (first(added), first(inherited)) {
            (Some((own, _)), Some((other, _))) => {
                completed = own.completed(other);
                (&completed, read_as(&completed, object)?)
            }
            (own, other) => own.or(other)?,
        };
        if let Some(further) = self.further.as_ref().filter(|_| !in_headers) {
            let is_known = |keys: &[&str]| format.knows(keys, &further.free);
            let mut path = Vec::with_capacity(PATH_KEYS_MAX);
            if object.find_unknown(&mut path, &is_known) {
                usage.unknown = Word::new(&path.join("."));
            }
        }
        for field in format.add.iter() {
            field.visit(object, &mut |it| {
                let others = it.items().filter_map(|it| read_as(format, it));
                others.for_each(|other| usage.add(&other));
            });
        }
        usage.step_prompts = step_prompts(format, object, usage.prompt());
        usage.is_final = format.is_final;
        usage.has_unpriced = (format.unpriced.chunks(1)).any(|it| count(it, object) > Some(0));
        usage.region = tier(&format.region, object);
        usage.tier = service_tier(format, object);
        for outer in around {
            if usage.tier.is_standard() {
                usage.tier = service_tier(format, *outer);
            }
            read_tools(format, *outer, &mut usage);
        }
        // Gateways that do not know the usage send zeros.
        Some(usage).filter(Usage::has_use)
    }
}

/// The first of some `forms` that applies to an `object`, with what it reads there.
fn first_applying<'f>(
    forms: &'f [UsageFormat],
    object: Tree<'_>,
    in_headers: bool,
) -> Option<(&'f UsageFormat, Usage)> {
    let mut forms = forms.iter().filter(|it| it.in_headers == in_headers);
    forms.find_map(|format| {
        let is_met = format.when.is_empty() || count(&format.when, object).is_some();
        let applies = is_met && count(&format.unless, object).is_none();
        Some((format, applies.then(|| read_as(format, object))??))
    })
}

/// The shortest and the longest prompt of a call's steps; `None` unless they account for `all` its tokens of input.
fn step_prompts(format: &UsageFormat, object: Tree<'_>, all: u64) -> Option<(u64, u64)> {
    let (mut sum, mut shortest, mut longest) = (0_u64, u64::MAX, 0_u64);
    for field in format.steps.iter() {
        field.visit(object, &mut |it| {
            for step in it.items().filter_map(|it| read_as(format, it)) {
                let prompt = step.prompt();
                sum = sum.saturating_add(prompt);
                (shortest, longest) = (shortest.min(prompt), longest.max(prompt));
            }
        });
    }
    (sum > 0 && sum >= all).then_some((shortest, longest))
}

fn number(fields: &[Field], object: Tree<'_>) -> Option<f64> {
    let mut numbers = fields.iter().filter_map(|it| it.number(object));
    numbers.find(|it| *it <= UNITS_MAX as f64)
}

fn count(fields: &[Field], object: Tree<'_>) -> Option<u64> {
    number(fields, object).map(|it| it as u64)
}

fn tier(fields: &[Field], object: Tree<'_>) -> Tier {
    let mut tier = Tier::default();
    for field in fields {
        field.visit(object, &mut |it| {
            if let Some(name) = it.text().filter(|_| tier.is_standard()) {
                tier = Tier::named(name);
            }
        });
    }
    tier
}

fn service_tier(format: &UsageFormat, object: Tree<'_>) -> Tier {
    let numbered = count(&format.service_tier_number, object).map(|number| {
        let name = usize::try_from(number).ok();
        let name = name.and_then(|it| format.service_tier_names.get(it));
        name.map_or_else(|| Tier::named(&number.to_string()), |it| Tier::named(it))
    });
    let numbered = numbered.filter(|it| !it.is_standard());
    numbered.unwrap_or_else(|| tier(&format.service_tier, object))
}

/// Reads the use of the provider's tools, as far as `usage` lacks it.
fn read_tools(format: &UsageFormat, object: Tree<'_>, usage: &mut Usage) {
    let first = |fields| count(fields, object);
    let calls = format.server_tool_calls.chunks(1).filter_map(first);
    let calls = calls.reduce(|sum, more| (sum + more).min(UNITS_MAX));
    for (known, found) in [
        (&mut usage.web_searches, first(&format.web_searches)),
        (&mut usage.server_tool_calls, calls),
        (&mut usage.image_tool_input, first(&format.image_tool_input)),
        (
            &mut usage.image_tool_output,
            first(&format.image_tool_output),
        ),
    ] {
        *known = known.or(found);
    }
}

/// The stated cost in pico-USD.
fn cost(format: &UsageFormat, object: Tree<'_>) -> Option<u64> {
    // Below $2,000, a float is within a quarter of a pico-dollar of the decimal that it was read from. Scaling only its
    // fraction adds nothing to speak of, so rounding gives that decimal back.
    let pico = |usd: f64| {
        let fraction = (usd.fract() * PICO_PER_USD as f64).round() as u64;
        (usd as u64)
            .checked_mul(PICO_PER_USD)?
            .checked_add(fraction)
    };
    let ticks = || count(&format.cost_usd_ticks, object)?.checked_mul(PICO_PER_TICK);
    let cost = number(&format.cost_usd, object).map_or_else(ticks, pico)?;
    cost.checked_add(number(&format.more_cost_usd, object).map_or(Some(0), pico)?)
}

/// `None` if the form does not apply.
fn read_as(format: &UsageFormat, object: Tree<'_>) -> Option<Usage> {
    let mut usage = match format.has_tokens() {
        true => read_tokens(format, object)?,
        false => Usage::default(),
    };
    read_tools(format, object, &mut usage);
    usage.seconds = number(&format.seconds, object).map(|it| it.ceil() as u64);
    usage.pages = count(&format.pages, object);
    usage.cost_pico_usd = cost(format, object);
    (format.has_tokens() || usage.has_use()).then_some(usage)
}

fn read_tokens(format: &UsageFormat, object: Tree<'_>) -> Option<Usage> {
    let (input, output) = (count(&format.input, object), count(&format.output, object));
    let total = count(&format.total, object);
    if input.or(output).is_none() {
        return Some(Usage {
            unsplit: total?,
            ..Usage::default()
        });
    }
    let tokens = |fields| count(fields, object).unwrap_or(0);
    let mut usage = Usage {
        input: input.unwrap_or(0) + tokens(&format.more_input),
        cache_read: tokens(&format.cache_read),
        cache_write: tokens(&format.cache_write),
        output: output.unwrap_or(0),
        reasoning: tokens(&format.reasoning),
        input_audio: tokens(&format.input_audio),
        lacks_input: input.or(total).is_none() && !format.input.is_empty(),
        // Gemini leaves out a count of 0, but then its total covers the input.
        lacks_output: output.is_none() && total < input && !format.output.is_empty(),
        ..Usage::default()
    };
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
    // Some compatible servers have reasoning only in the total, Mistral has audio only there, and some name just one of
    // input and output.
    let rest = total.unwrap_or(0).saturating_sub(usage.total());
    let is_audio = rest == usage.input_audio && rest != usage.reasoning;
    match input.is_none() || is_audio {
        true => usage.input += rest,
        false => usage.output += rest,
    }
    // Gateways estimate the reasoning, so a total overrules it.
    let least = if total.is_some() { 0 } else { usage.reasoning };
    usage.output = usage.output.max(least);
    read_parts(format, object, &mut usage);
    usage.fit();
    Some(usage)
}

/// Reads the kinds within the cache, the input and the output.
fn read_parts(format: &UsageFormat, object: Tree<'_>, usage: &mut Usage) {
    let tokens = |fields| count(fields, object).unwrap_or(0);
    let mut cached_video = 0;
    if usage.cache_read > 0 {
        usage.cache_read_audio = tokens(&format.cache_read_audio);
        usage.cache_read_image = tokens(&format.cache_read_image);
        cached_video = tokens(&format.cache_read_video);
    }
    if usage.cache_write > 0 {
        usage.cache_write_1h = tokens(&format.cache_write_1h);
    }
    let uncached = |all: u64, cached| match format.input_includes_cache {
        true => all.saturating_sub(cached),
        false => all,
    };
    usage.input_audio = uncached(usage.input_audio, usage.cache_read_audio);
    usage.input_image = uncached(tokens(&format.input_image), usage.cache_read_image);
    usage.input_video = uncached(tokens(&format.input_video), cached_video);
    usage.output_audio = tokens(&format.output_audio);
    usage.output_image = tokens(&format.output_image);
}
