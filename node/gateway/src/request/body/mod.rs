//! Reads and checks a request's body, and makes the gateway's own changes to it: the model's name, `include_usage`, and ids
//! without their seals.

// `walk` goes through JSON and `form` through a form. Both look names up in `schema`, and `rules` says what each value means.
// `guards` has the fields that the API's description names, and `batch` walks the calls within an uploaded file.
// `opening` finds the start of a conversation on the way, and `edit` makes the changes.
mod batch;
mod edit;
mod form;
mod guards;
mod opening;
mod rules;
mod schema;
mod walk;

pub(super) use edit::Edited;
pub(super) use schema::is_field;

use self::edit::Edit;
use self::opening::Opening;
use super::endpoint::{Endpoint, Work};
use crate::config::{Api, Route};
use crate::limits::MENTION_BYTES;
use crate::refusal::Refusal;
use crate::seal::Sealer;
use crate::upstream::Upstream;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Method};
use std::ops::Range;
use std::sync::Arc;
use weir_client::limits::{ESTIMATE_TOKENS_MAX, OUTPUT_TOKENS_DEFAULT};

/// What a body is checked against.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) route: &'a Route,
    pub(super) endpoint: &'a Endpoint,
    pub(super) permits_model: &'a dyn Fn(&str) -> bool,
    /// `None` if the gateway has no secret for seals.
    pub(super) sealer: Option<&'a Sealer>,
    /// False if the call's target has no prices, so that a call needs no usage.
    pub(super) is_priced: bool,
}

/// What a body that has passed its checks says. Places are offsets in its bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    /// The call's one model, from the path or the body.
    pub(super) model: Option<String>,
    /// True if the body names the model itself, and not only in requests that it contains.
    pub(super) names_own_model: bool,
    /// True if the body refers to requests that are stored elsewhere, with their models.
    pub(super) hides_model: bool,
    /// True if the request refers to something that the provider stores for all tenants.
    pub(super) uses_shared_state: bool,
    /// The upstream that has the tenant's own state to which the request refers.
    pub(super) state_at: Option<Arc<Upstream>>,
    /// The upstream of the body's last sealed id, which may only be repeated.
    pub(super) last_sealed_at: Option<Arc<Upstream>>,
    /// Of the fields on which the seals of the answer depend, those that the body has, with whether each is false.
    pub(super) conditions: Vec<(String, bool)>,
    /// The places of the seals.
    seals: Vec<Range<usize>>,
    /// True if the body sends back reasoning or results that a provider has signed or encrypted, and another may not accept.
    pub(super) is_signed: bool,
    pub(super) is_stream: bool,
    /// True if the body asks for a response that goes on after its answer.
    pub(super) in_background: bool,
    pub(super) output: Output,
    pub(super) opening: Opening,
    /// The bytes of the strings that a model certainly reads as text.
    pub(super) text_bytes: u64,
    /// The bytes of inline documents, as they are encoded.
    pub(super) document_bytes: u64,
    /// The type as which the body was read, and the upstream has to read it; `None` if it was not read.
    pub(super) content_type: Option<HeaderValue>,
    /// The most tokens of the answers to the requests that a batch contains.
    batch_output_max: u64,
    mentions: Vec<Mention>,
    is_form: bool,
    /// Where the value of `stream` ends.
    stream_end: usize,
    usage: Usage,
}

/// A place at which a body names its model.
#[derive(Clone, Debug)]
struct Mention {
    /// In JSON, this includes the quotes.
    at: Range<usize>,
    /// What Google puts before the name.
    prefix: &'static str,
    /// True if the name is not the call's model, which the path then names.
    is_overridden: bool,
}

/// Whether a body asks for the usage of a stream, or else what it has of that wish.
#[derive(Clone, Debug, Default)]
enum Usage {
    #[default]
    NoOptions,
    NullOptions(Range<usize>),
    /// `stream_options` lacks it. The place is after the opening brace.
    Options {
        at: usize,
        is_empty: bool,
    },
    Declined(Range<usize>),
    Asked,
}

/// The fields of one request that bound its output.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Output {
    /// The greatest maximum in a field that the API certainly obeys.
    maximum: Option<u64>,
    /// The greatest in one that only some servers obey, which therefore can raise the bound but not lower it.
    other_maximum: u64,
    choices: u64,
    best_of: u64,
    prompts: u64,
    has_prompt: bool,
}

impl Output {
    pub(super) fn has_maximum(self) -> bool {
        self.maximum.is_some()
    }

    /// The number of answers that the caller gets.
    pub(super) fn answers(self) -> u64 {
        self.choices.max(1).saturating_mul(self.prompts.max(1))
    }

    fn tokens_max(self) -> u64 {
        let each = self
            .maximum
            .unwrap_or(OUTPUT_TOKENS_DEFAULT)
            .max(self.other_maximum);
        let generated = self
            .best_of
            .saturating_mul(self.prompts.max(1))
            .max(self.answers());
        each.saturating_mul(generated)
    }
}

/// Adds to the facts of a request's head what its body says as JSON or as a form. That of the API `http` passes unread, and so
/// does an uploaded file unless it is a batch's.
pub(super) fn read(
    context: Context<'_>,
    facts: Facts,
    parts: &Parts,
    body: &[u8],
) -> Result<Facts, Refusal> {
    let Context {
        route, endpoint, ..
    } = context;
    if !body.is_empty() && [Method::GET, Method::HEAD].contains(&parts.method) {
        return Err(Refusal::malformed(format!(
            "a {} must have no body",
            parts.method
        )));
    }
    let model = endpoint.model.as_ref().map(|it| it.name.clone());
    let facts = Facts { model, ..facts };
    let is_other = endpoint.work == Work::Other;
    if route.api == Api::Http || (is_other && body.is_empty()) {
        return Ok(facts);
    }
    let stated = parts
        .headers
        .get(CONTENT_TYPE)
        .and_then(|it| it.to_str().ok());
    let (kind, parameters) = stated.map_or(("", ""), |it| it.split_once(';').unwrap_or((it, "")));
    let kind = kind.trim().to_ascii_lowercase();
    if is_other && kind == "multipart/form-data" {
        return form::read(context, facts, parameters, body);
    }
    let is_upload = || {
        let path = endpoint.text();
        // What is added to a container may be a stored file, which JSON names.
        let is_own = facts.state_at.is_some();
        path.ends_with("/files")
            && !is_own
            && (kind != "application/json" || path.starts_with("/upload/"))
    };
    if is_other && is_upload() {
        // A provider may take it for a form all the same, and that for the file of a batch.
        let mut types = parts.headers.get_all(CONTENT_TYPE).iter();
        let is_form = |it: &[u8]| it.eq_ignore_ascii_case(b"multipart");
        if route.seals("file_id") && types.any(|it| it.as_bytes().windows(9).any(is_form)) {
            return Err(Refusal::malformed(
                "a form needs exactly one Content-Type, multipart/form-data, in ASCII",
            ));
        }
        return Ok(facts);
    }
    let mut facts = walk::read(context, facts, body)?;
    // With another type or character set, the same bytes could say something else.
    facts.content_type = Some(HeaderValue::from_static("application/json"));
    Ok(facts)
}

impl Facts {
    /// Takes a reference to the tenant's own state. An id is sent only to the upstream that has made it, since the same one
    /// could be another tenant's elsewhere.
    pub(super) fn note_state_at(&mut self, upstream: &Arc<Upstream>) -> Result<(), Refusal> {
        let first = &self.state_at.get_or_insert_with(|| upstream.clone()).name;
        if *first == upstream.name {
            return Ok(());
        }
        Err(Refusal::malformed(format!(
            "the call refers to state at two upstreams, {first:?} and {:?}, and neither has the other's. Send the content of \
             one instead. Or the gateway's operator can set `pin_responses = true`, which keeps all of a tenant's at one",
            upstream.name
        )))
    }

    /// Whether the field of a seal's condition is false; `None` if the body lacks it.
    pub(super) fn is_false(&self, field: &str) -> Option<bool> {
        self.conditions
            .iter()
            .find(|it| it.0 == field)
            .map(|it| it.1)
    }

    /// True if the body was read as JSON.
    pub(super) fn is_json(&self) -> bool {
        self.content_type.is_some() && !self.is_form
    }

    /// The most tokens that the model generates for all answers.
    pub(super) fn output_tokens_max(&self) -> u64 {
        let is_batch =
            self.batch_output_max > 0 && !self.names_own_model && !self.output.has_prompt;
        let own = if is_batch {
            0
        } else {
            self.output.tokens_max()
        };
        own.max(self.batch_output_max).min(ESTIMATE_TOKENS_MAX)
    }

    /// The memory that these facts and their edits take beyond that of a usual call.
    pub(super) fn extra_bytes(&self) -> usize {
        (self.mentions.len().saturating_sub(1) + self.seals.len()) * MENTION_BYTES
    }

    /// The edits, in order, that take the seals off, and give the body the upstream's name for the model and, if wanted and a stream lacks it,
    /// `include_usage`. The flag says whether that is added.
    pub(super) fn edits(&self, name: Option<&str>, asks_for_usage: bool) -> (Vec<Edit>, bool) {
        let usage = self
            .usage_edit()
            .filter(|_| asks_for_usage && self.is_stream);
        let adds_usage = usage.is_some();
        let mut edits = Vec::from_iter(usage.map(|(at, text)| (at, text.as_bytes().to_vec())));
        edits.extend(self.seals.iter().map(|at| (at.clone(), Vec::new())));
        if let Some(name) = name {
            let is_renamed = Some(name) != self.model.as_deref();
            for mention in self
                .mentions
                .iter()
                .filter(|it| is_renamed || it.is_overridden)
            {
                let name = format!("{}{name}", mention.prefix);
                let text = if self.is_form {
                    name
                } else {
                    serde_json::Value::from(name).to_string()
                };
                edits.push((mention.at.clone(), text.into_bytes()));
            }
        }
        edits.sort_unstable_by_key(|(at, _)| at.start);
        (edits, adds_usage)
    }

    /// The bytes to replace so that the body asks for the usage, and their replacement.
    fn usage_edit(&self) -> Option<(Range<usize>, &'static str)> {
        let end = self.stream_end;
        Some(match &self.usage {
            Usage::Asked => return None,
            Usage::NoOptions => (end..end, r#","stream_options":{"include_usage":true}"#),
            Usage::NullOptions(at) => (at.clone(), r#"{"include_usage":true}"#),
            Usage::Options { at, is_empty: true } => (*at..*at, r#""include_usage":true"#),
            Usage::Options { at, .. } => (*at..*at, r#""include_usage":true,"#),
            Usage::Declined(at) => (at.clone(), "true"),
        })
    }
}
