//! The use that a response reports.

use crate::word::Word;
use crate::{Kind, Tier};
use weir_admission::limits::UNITS_MAX;

/// The use of one call, in the same terms for all providers. Each count is at most [`UNITS_MAX`].
///
/// No token is in two of `input`, `cache_read`, `cache_write`, `output` and `unsplit`. The other counts of tokens are
/// parts of those.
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
    /// All tokens, if the provider gives only their sum. The other counts of tokens are then 0.
    pub unsplit: u64,
    /// What the provider says the call cost, in pico-USD.
    pub cost_pico_usd: Option<u64>,
    /// The service tier that the usage object names.
    pub tier: Tier,
    /// The region that has served the call, which rows of prices name as they name a tier.
    pub(crate) region: Tier,
    pub(crate) cache_write_1h: u64,
    pub(crate) cache_read_audio: u64,
    pub(crate) cache_read_image: u64,
    pub(crate) input_audio: u64,
    pub(crate) input_image: u64,
    pub(crate) input_video: u64,
    pub(crate) output_audio: u64,
    pub(crate) output_image: u64,
    pub(crate) web_searches: Option<u64>,
    pub(crate) server_tool_calls: Option<u64>,
    pub(crate) image_tool_input: Option<u64>,
    pub(crate) image_tool_output: Option<u64>,
    pub(crate) seconds: Option<u64>,
    pub(crate) pages: Option<u64>,
    /// The tokens of the shortest and of the longest prompt, if the object lists each time that the model has run.
    pub(crate) step_prompts: Option<(u64, u64)>,
    /// True if the object has only the output, as the last event of some streams does.
    pub(crate) lacks_input: bool,
    /// True if the object has neither a usable count of the output nor a total from which that follows.
    pub(crate) lacks_output: bool,
    /// True if the provider bills some of the use at prices for which there is no kind.
    pub(crate) has_unpriced: bool,
    /// The first key with a number above 0 that the profile neither reads nor knows to be free; empty if there is none.
    pub(crate) unknown: Word,
    /// True if the numbers cannot be those of a response that was still under way.
    pub(crate) is_final: bool,
}

impl Usage {
    /// Tokens of all kinds.
    pub fn total(&self) -> u64 {
        let kinds = [self.input, self.cache_read, self.cache_write, self.output];
        kinds.into_iter().fold(self.unsplit, u64::saturating_add)
    }

    /// Tokens of input, cached ones included.
    pub(crate) fn prompt(&self) -> u64 {
        (self.input.saturating_add(self.cache_read)).saturating_add(self.cache_write)
    }

    /// The units of a kind, without those of the kinds that descend from it.
    pub fn units(&self, kind: Kind) -> u64 {
        let less = |all: u64, parts: &[u64]| parts.iter().fold(all, |a, b| a.saturating_sub(*b));
        match kind {
            Kind::Input => less(
                self.input,
                &[self.input_audio, self.input_image, self.input_video],
            ),
            Kind::Output => less(
                self.output,
                &[self.output_audio, self.output_image, self.reasoning],
            ),
            Kind::CacheRead => less(
                self.cache_read,
                &[self.cache_read_audio, self.cache_read_image],
            ),
            Kind::CacheWrite => less(self.cache_write, &[self.cache_write_1h]),
            Kind::CacheWrite1h => self.cache_write_1h,
            Kind::CacheReadAudio => self.cache_read_audio,
            Kind::CacheReadImage => self.cache_read_image,
            Kind::InputAudio => self.input_audio,
            Kind::InputImage => self.input_image,
            Kind::InputVideo => self.input_video,
            Kind::OutputAudio => self.output_audio,
            Kind::OutputImage => self.output_image,
            Kind::Reasoning => self.reasoning,
            Kind::WebSearches => self.web_searches.unwrap_or(0),
            Kind::GroundedPrompts => self.web_searches.unwrap_or(0).min(1),
            Kind::ServerToolCalls => self.server_tool_calls.unwrap_or(0),
            Kind::ImageToolInput => self.image_tool_input.unwrap_or(0),
            Kind::ImageToolOutput => self.image_tool_output.unwrap_or(0),
            Kind::Seconds => self.seconds.unwrap_or(0),
            Kind::Pages => self.pages.unwrap_or(0),
        }
    }

    /// False if all numbers are 0.
    pub(crate) fn has_use(&self) -> bool {
        self.total() > 0 || self.has_use_beside_tokens()
    }

    /// True if the call has used a tool, seconds or pages, or has a stated cost.
    pub(crate) fn has_use_beside_tokens(&self) -> bool {
        let others = [
            self.web_searches,
            self.server_tool_calls,
            self.image_tool_input,
            self.image_tool_output,
            self.seconds,
            self.pages,
            self.cost_pico_usd,
        ];
        others.into_iter().flatten().any(|it| it > 0)
    }

    /// For a call that cannot have output: takes a sum alone for input, and a missing count of the output for 0.
    pub(crate) fn rule_out_output(&mut self) {
        self.lacks_output = false;
        // A form may take an answer without output for one that was declined.
        self.has_unpriced &= self.output > 0 || self.total() == 0;
        self.input = (self.input + std::mem::take(&mut self.unsplit)).min(UNITS_MAX);
    }

    /// Lowers each count to [`UNITS_MAX`], and the parts to what their whole has left.
    pub(crate) fn fit(&mut self) {
        fn fit<const N: usize>(whole: &mut u64, parts: [&mut u64; N]) {
            *whole = UNITS_MAX.min(*whole);
            let mut left = *whole;
            for part in parts {
                *part = left.min(*part);
                left -= *part;
            }
        }
        let (audio, image) = (&mut self.input_audio, &mut self.input_image);
        fit(&mut self.input, [audio, image, &mut self.input_video]);
        let (audio, image) = (&mut self.output_audio, &mut self.output_image);
        fit(&mut self.output, [audio, image, &mut self.reasoning]);
        let (audio, image) = (&mut self.cache_read_audio, &mut self.cache_read_image);
        fit(&mut self.cache_read, [audio, image]);
        fit(&mut self.cache_write, [&mut self.cache_write_1h]);
        fit(&mut self.unsplit, []);
    }

    /// Adds the use of another step of the same call.
    pub(crate) fn add(&mut self, other: &Usage) {
        macro_rules! add {
            ($($count:ident)*; $($optional:ident)*) => {
                $(self.$count += other.$count;)*
                $(if let Some(more) = other.$optional {
                    self.$optional = Some((self.$optional.unwrap_or(0) + more).min(UNITS_MAX));
                })*
            };
        }
        add!(
            input cache_read cache_write output reasoning unsplit cache_write_1h cache_read_audio cache_read_image
            input_audio input_image input_video output_audio output_image;
            web_searches server_tool_calls image_tool_input image_tool_output seconds pages
        );
        if let (Some(cost), Some(more)) = (&mut self.cost_pico_usd, other.cost_pico_usd) {
            *cost = cost.saturating_add(more);
        }
        self.fit();
    }
}
