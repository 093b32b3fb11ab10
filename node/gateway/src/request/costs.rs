//! A call's costs: the estimate of the clients' transports, raised where a caller could have made that too low.

use super::body::Facts;
use super::endpoint::Work;
use crate::config::{Api, Route};
use crate::limits::{
    DOCUMENT_BYTES_PER_TOKEN, DOCUMENT_TOKENS_MAX, IMAGE_TOKENS_MAX, TEXT_BYTES_PER_TOKEN_MAX,
    TEXT_BYTES_PER_TOKEN_USUAL,
};
use http::HeaderMap;
use memchr::memmem;
use weir_client::limits::{ESTIMATE_TOKENS_MAX, OUTPUT_TOKENS_DEFAULT};
use weir_client::provider::Estimate;

type Costs = [(&'static str, u64, u64); 3];

/// What a limit with an overdraft needs of a call's upper bounds, since it reserves them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overdraft {
    /// The tokens that an answer may have if its request names no maximum.
    pub(crate) output_max: u64,
    /// The tokens that a provider may add to a call's input.
    pub(crate) unseen_max: u64,
    /// True if the limit counts the sum of all tokens, by its dimension or by a price.
    pub(crate) is_in_sum: bool,
}

/// The bounds of a call's tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tokens {
    pub(super) input: u64,
    pub(super) input_max: u64,
    pub(super) output_max: u64,
    pub(super) sum_max: u64,
    /// A guess at the tokens of inline documents. It is reserved only where a limit needs a call's true maximum.
    pub(super) documents: u64,
}

impl Tokens {
    /// The costs of a call without a prompt, for a target that does not count requests.
    pub(super) const NONE: Costs = [
        ("tokens", 1, 1),
        ("input_tokens", 1, 1),
        ("output_tokens", 0, 0),
    ];

    /// `None` if the call gives no model a prompt. `has_cache_markers` is true for a model to which such markers mean something.
    pub(super) fn of(
        estimate: &Estimate,
        facts: &Facts,
        work: Work,
        has_cache_markers: bool,
    ) -> Option<Tokens> {
        let bounds = |name: &str| {
            estimate
                .costs()
                .find(|it| it.0 == name)
                .map(|it| (it.1, it.2))
        };
        let (mut input, mut input_max) = bounds("input_tokens")?;
        let (_, estimated_output) = bounds("output_tokens")?;
        let is_output_reserved = bounds("tokens")?.1 > input_max || facts.output.has_maximum();
        let generates = !matches!(work, Work::Reads | Work::Invoke | Work::Other);
        let output_max = if generates || estimated_output > 0 {
            facts.output_tokens_max()
        } else {
            0
        };
        // The estimate takes text that begins like base64 for an attachment, whatever its length.
        if generates || (work == Work::Invoke && output_max > 0) {
            input_max = input_max.max(facts.text_bytes / TEXT_BYTES_PER_TOKEN_USUAL);
            if !has_cache_markers {
                input = input.max(facts.text_bytes / TEXT_BYTES_PER_TOKEN_MAX);
            }
        }
        let is_output_reserved = is_output_reserved || estimated_output == 0;
        let sum_max = input_max + if is_output_reserved { output_max } else { 0 };
        Some(Tokens {
            input,
            input_max,
            output_max,
            sum_max,
            documents: (facts.document_bytes / DOCUMENT_BYTES_PER_TOKEN).min(DOCUMENT_TOKENS_MAX),
        })
    }

    /// The bounds of a request that names no maximum, whose output has been guessed. Unless the `overdraft` counts their sum, that
    /// keeps the guess, since only rates count it.
    pub(super) fn without_maximum(self, overdraft: Overdraft) -> Tokens {
        let answers = self.output_max / OUTPUT_TOKENS_DEFAULT;
        let output_max = answers
            .saturating_mul(overdraft.output_max)
            .min(ESTIMATE_TOKENS_MAX);
        Tokens {
            output_max: output_max.max(self.output_max),
            sum_max: self.sum_max.max(if overdraft.is_in_sum {
                self.input_max + output_max
            } else {
                0
            }),
            ..self
        }
    }

    /// The bounds with the tokens of the documents, or with so many `unseen` ones that the provider adds if those are more.
    pub(super) fn with_documents(self, unseen: u64) -> Tokens {
        let more = self.documents.max(unseen);
        Tokens {
            input_max: self.input_max + more,
            sum_max: self.sum_max + more,
            documents: 0,
            ..self
        }
    }

    /// Bounds that hold for a call which makes this many `images`.
    pub(super) fn of_images(images: u32) -> Tokens {
        let output_max = (u64::from(images) * IMAGE_TOKENS_MAX).min(ESTIMATE_TOKENS_MAX);
        Tokens {
            input: 1,
            input_max: 1,
            output_max,
            sum_max: 1 + output_max,
            documents: 0,
        }
    }

    /// Bounds that hold at either of two upstreams.
    pub(super) fn covering(self, other: Tokens) -> Tokens {
        Tokens {
            input: self.input.min(other.input),
            input_max: self.input_max.max(other.input_max),
            output_max: self.output_max.max(other.output_max),
            sum_max: self.sum_max.max(other.sum_max),
            documents: self.documents.max(other.documents),
        }
    }

    /// Each dimension with its lower and its upper bound.
    pub(super) fn costs(self) -> Costs {
        [
            ("tokens", self.input, self.sum_max),
            ("input_tokens", self.input, self.input_max),
            ("output_tokens", 0, self.output_max),
        ]
    }
}

/// The first of an API's options with a fee that a request may have. A prompt that quotes one only marks its own bill.
pub(super) fn fee_of(route: &Route, headers: &HeaderMap, body: &[u8]) -> Option<String> {
    let is_in_body = |name: &str| memmem::find(body, format!("\"{name}\"").as_bytes()).is_some();
    let mut fees = route.description.fees.iter();
    fees.find(|it| headers.contains_key(it.as_str()) || is_in_body(it))
        .cloned()
}

/// True if a body in JSON has the service tier `flex`. A false alarm at worst leaves a 429 for the next call to report.
pub(super) fn asks_for_flex(body: &[u8]) -> bool {
    values_at(body, "\"service_tier\"").any(|it| it.starts_with(b"\"flex\""))
}

/// True if a body in JSON may have the provider fetch a file, or run a tool whose results the model reads. A false alarm only
/// reserves more.
pub(super) fn fetches_input(api: Api, body: &[u8]) -> bool {
    const TYPES: [&str; 6] = [
        "\"url\"",
        "\"web_",
        "\"file_search",
        "\"code_",
        "\"mcp",
        "\"image_generation",
    ];
    #[rustfmt::skip]
    let keys: &[&str] = match api {
        Api::OpenAi | Api::Azure => &["\"file_url\"", "\"web_search_options\""],
        Api::Gemini => &[
            "\"fileUri\"", "\"file_uri\"", "\"urlContext\"", "\"url_context\"", "\"codeExecution\"", "\"code_execution\"",
            "\"fileSearch\"", "\"file_search\"",
        ],
        Api::Bedrock => &["\"s3Location\""],
        Api::Anthropic | Api::Http => &[],
    };
    let fetches = |kind: &[u8]| TYPES.iter().any(|it| kind.starts_with(it.as_bytes()));
    // No encoder escapes a letter, so whoever does may be hiding one of these words.
    let is_letter = |at: usize| {
        let digits = body
            .get(at + "\\u00".len()..)
            .and_then(|it| str::from_utf8(it.get(..2)?).ok());
        let byte = digits.and_then(|it| u8::from_str_radix(it, 16).ok());
        byte.is_some_and(|it| it.is_ascii_alphabetic() || it == b'_')
    };
    values_at(body, "\"type\"").any(fetches)
        || keys.iter().any(|it| values_at(body, it).next().is_some())
        || memmem::find_iter(body, "\\u00").any(is_letter)
}

/// What follows each member with this `key`, which has its quotes. The body is not parsed, so members at any depth count.
fn values_at<'a>(body: &'a [u8], key: &'a str) -> impl Iterator<Item = &'a [u8]> {
    memmem::find_iter(body, key).filter_map(|at| {
        let after = body.get(at + key.len()..)?.trim_ascii_start();
        Some(after.strip_prefix(b":")?.trim_ascii_start())
    })
}
