//! One form of usage objects, as a profile's `[[usage]]` table describes it.

use crate::{Field, List};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

macro_rules! usage_format {
    (
        first { $($(#[$first_doc:meta])* $first:ident,)* }
        later { $($(#[$later_doc:meta])* $later:ident,)* }
    ) => {
        /// One form of usage objects. Of each list, the first that is present counts.
        #[derive(Clone, Debug, Default, Deserialize, Serialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct UsageFormat {
            $($(#[$first_doc])* #[serde(skip_serializing_if = "is_empty")] pub $first: List<Field>,)*
            $($(#[$later_doc])* #[serde(skip_serializing_if = "is_empty")] pub $later: List<Field>,)*
            /// The service tiers for which the values of `service_tier_number` stand, from 0 on.
            #[serde(skip_serializing_if = "is_empty")]
            pub service_tier_names: List<String>,
            /// True if `input` has the cached tokens too.
            pub input_includes_cache: bool,
            /// True if `reasoning` has to be added to `output`.
            pub output_excludes_reasoning: bool,
            /// True if the fields are the names of headers.
            #[serde(skip_serializing_if = "is_false")]
            pub in_headers: bool,
            /// True if a response has this form only once its numbers are final.
            #[serde(skip_serializing_if = "is_false")]
            pub is_final: bool,
        }

        impl UsageFormat {
            /// All fields of the form.
            pub fn fields(&self) -> impl Iterator<Item = &Field> {
                [$(&self.$first,)* $(&self.$later,)*].into_iter().flat_map(|it| it.iter())
            }

            /// This form with the fields of an `inherited` one after its own. A form that reads the input elsewhere stays as it is.
            pub(crate) fn completed(&self, inherited: &UsageFormat) -> UsageFormat {
                let has = |list: &[Field], field: &Field| list.iter().any(|it| it.as_str() == field.as_str());
                if !self.input.is_empty() && !self.input.iter().any(|it| has(&inherited.input, it)) {
                    return self.clone();
                }
                let both = |own: &[Field], other: &[Field]| {
                    List(own.iter().chain(other.iter().filter(|it| !has(own, it))).cloned().collect())
                };
                // A flag describes the fields beside which it stands.
                let caches = if self.cache_read.is_empty() && self.cache_write.is_empty() { inherited } else { self };
                let reasons = if self.reasoning.is_empty() { inherited } else { self };
                let tiers = if self.service_tier_number.is_empty() { inherited } else { self };
                let mut inherited = inherited.clone();
                if caches.input_includes_cache != inherited.input_includes_cache {
                    (inherited.cache_read, inherited.cache_write) = Default::default();
                }
                if reasons.output_excludes_reasoning != inherited.output_excludes_reasoning {
                    inherited.reasoning = List::default();
                }
                UsageFormat {
                    $($first: both(&self.$first, &inherited.$first),)*
                    $($later: both(&self.$later, &inherited.$later),)*
                    service_tier_names: tiers.service_tier_names.clone(),
                    input_includes_cache: caches.input_includes_cache,
                    output_excludes_reasoning: reasons.output_excludes_reasoning,
                    in_headers: self.in_headers,
                    is_final: self.is_final || inherited.is_final,
                }
            }

            /// The form with only the keys and paths that version 1.0 reads; `None` if it could not be recognized then.
            pub(crate) fn simplified(&self) -> Option<UsageFormat> {
                let simple = |all: &[Field]| List(all.iter().filter(|it| it.is_simple()).cloned().collect());
                let format = UsageFormat {
                    $($first: simple(&self.$first),)*
                    input_includes_cache: self.input_includes_cache,
                    output_excludes_reasoning: self.output_excludes_reasoning,
                    ..UsageFormat::default()
                };
                // A form that has lost its input or output would settle calls without it.
                let needed = [(&self.when, &format.when), (&self.input, &format.input), (&self.output, &format.output)];
                let is_kept = needed.iter().all(|(all, kept)| all.is_empty() == kept.is_empty());
                (is_kept && format.has_tokens() && !self.in_headers && self.unless.is_empty()).then_some(format)
            }
        }
    };
}

usage_format! {
    first {
        /// The form applies if one of these is present; without them, one of `input`, `output` and `total`.
        when,
        /// Tokens of the prompt.
        input,
        /// Fields with further input tokens, which are added to `input`.
        more_input,
        /// Input that was read from a cache.
        cache_read,
        /// Input that was written to one.
        cache_write,
        /// Tokens of the answer.
        output,
        /// Output that was reasoning.
        reasoning,
        /// All tokens.
        total,
        /// What the provider says the call cost.
        cost_usd,
    }
    later {
        /// The form does not apply if one of these is present.
        unless,
        /// The part of `cache_write` that is kept for an hour or longer.
        cache_write_1h,
        /// The audio in the prompt, cached or not.
        input_audio,
        /// The images in the prompt, cached or not.
        input_image,
        /// The video in the prompt, cached or not.
        input_video,
        /// The audio in `cache_read`.
        cache_read_audio,
        /// The images in `cache_read`.
        cache_read_image,
        /// The video in `cache_read`, which has no price of its own.
        cache_read_video,
        /// The audio in the answer.
        output_audio,
        /// The images in the answer.
        output_image,
        /// Searches that the provider has run.
        web_searches,
        /// Calls of the provider's other tools that have a fee. All of these count.
        server_tool_calls,
        /// Tokens that a tool for images has read, which `input` lacks.
        image_tool_input,
        /// Tokens that a tool for images has generated, which `output` lacks.
        image_tool_output,
        /// Seconds of audio or video.
        seconds,
        /// Pages of documents.
        pages,
        /// As `cost_usd`, in ten-billionths of a US dollar.
        cost_usd_ticks,
        /// A further cost, which is added to `cost_usd`.
        more_cost_usd,
        /// Texts that name the service tier. The first that is not the standard tier counts.
        service_tier,
        /// The service tier as a number, which `service_tier_names` translates.
        service_tier_number,
        /// Texts that name the region that has served the call.
        region,
        /// Use that the provider bills at prices for which there is no kind, such as the tokens of another model.
        unpriced,
        /// Objects of the same form whose numbers are added. All of these count.
        add,
        /// Objects of the same form, one for each time that the model has run. Each has a prompt of its own, which may be long.
        steps,
    }
}

impl UsageFormat {
    /// True if the form names a number by which a call can be counted or billed.
    pub fn has_use(&self) -> bool {
        let costs = [&self.cost_usd, &self.cost_usd_ticks];
        let mut others = [&self.web_searches, &self.seconds, &self.pages].into_iter();
        self.has_tokens()
            || others.any(|it| !it.is_empty())
            || costs.iter().any(|it| !it.is_empty())
    }

    /// True if the form reads the value at these `keys`, or if it is at or below a `free` key. Such a key counts only in a place that
    /// the form knows, since an unknown object may have any names.
    pub(crate) fn knows(&self, keys: &[&str], free: &BTreeSet<String>) -> bool {
        let is_known = |keys: &[&str]| {
            let is_place = |place: &[&str]| {
                matches!(place, [] | ["extras"]) || self.fields().any(|it| it.begins_with(place))
            };
            let mut places = (0..keys.len()).filter_map(|at| keys.split_at_checked(at));
            self.fields()
                .any(|it| it.strip(keys).is_some_and(<[_]>::is_empty))
                || places.any(|(place, rest)| {
                    rest.first().is_some_and(|it| free.contains(*it)) && is_place(place)
                })
        };
        let mut steps = self.add.iter().chain(self.steps.iter());
        is_known(keys) || steps.any(|it| it.strip(keys).is_some_and(is_known))
    }

    pub(crate) fn has_tokens(&self) -> bool {
        !(self.input.is_empty() && self.output.is_empty() && self.total.is_empty())
    }
}

fn is_empty<T>(list: &List<T>) -> bool {
    list.is_empty()
}

fn is_false(flag: &bool) -> bool {
    !flag
}
