//! What the value of each field that matters means, and which values are refused.

use super::guards::DIVERTS;
use super::schema::{Field, Rule, Shape};
use super::{Context, Facts, Mention, Output, Usage};
use crate::config::Api;
use crate::limits::{JSON_NAME_BYTES_MAX, MODEL_MENTIONS_MAX};
use crate::refusal::{Refusal, quoted};
use crate::request::endpoint::Work;
use crate::request::models;
use crate::upstream::Upstream;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use weir_client::limits::OUTPUT_TOKENS_DEFAULT;

/// The kind of state that the items of stored responses are.
const ITEMS: &str = "item_reference";
/// The kind whose items a tenant can list.
pub(super) const CONVERSATIONS: &str = "conversation";

/// A valid JSON value in a body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Value<'a> {
    pub(super) raw: &'a str,
    /// Its offset in the body.
    pub(super) start: usize,
    /// In an array, the number of items that are strings or arrays.
    pub(super) texts: u64,
    /// The upstream at which the tenant has got this id, if it is one with a seal.
    pub(super) sealed_at: Option<&'a Arc<Upstream>>,
}

impl<'a> Value<'a> {
    fn place(self) -> Range<usize> {
        self.start..self.start + self.raw.len()
    }

    /// False for the values with which SDKs say that they do not use a field.
    pub(super) fn is_set(self) -> bool {
        let has_content = || {
            !self
                .raw
                .get(1..self.raw.len() - 1)
                .unwrap_or_default()
                .trim_ascii()
                .is_empty()
        };
        match self.raw {
            "null" | "false" | "\"\"" => false,
            raw => !raw.starts_with(['{', '[']) || has_content(),
        }
    }

    /// The text of a string that is short enough for a name.
    pub(super) fn text(self) -> Option<Cow<'a, str>> {
        let inner = self.raw.strip_prefix('"')?.strip_suffix('"')?;
        if inner.len() > JSON_NAME_BYTES_MAX {
            None
        } else if inner.contains('\\') {
            serde_json::from_str(self.raw).ok().map(Cow::Owned)
        } else {
            Some(inner.into())
        }
    }

    /// Some servers take `"true"` and 1 for true, and others do not.
    fn flag(self, name: &str) -> Result<bool, Refusal> {
        match self.raw {
            "true" => Ok(true),
            "false" | "null" => Ok(false),
            _ => Err(self.mistyped(name, "true or false")),
        }
    }

    /// A whole number, which is 0 if it is negative; `None` for null.
    fn count(self, name: &str) -> Result<Option<u64>, Refusal> {
        match self.raw.parse::<f64>() {
            _ if self.raw == "null" => Ok(None),
            Ok(number) if number.fract() == 0.0 => Ok(Some(number as u64)),
            _ => Err(self.mistyped(name, "a whole number")),
        }
    }

    fn model(self, name: &str) -> Result<Option<Cow<'a, str>>, Refusal> {
        match self.text() {
            Some(text) => Ok(Some(text)),
            None if self.raw == "null" => Ok(None),
            None if self.raw.starts_with('"') && self.raw.len() > JSON_NAME_BYTES_MAX => {
                Err(models::too_long())
            }
            None => Err(self.mistyped(name, "a string")),
        }
    }

    fn mistyped(self, name: &str, wanted: &str) -> Refusal {
        let kind = match self.raw.as_bytes().first() {
            Some(b'"') => "a string",
            Some(b'[') => "an array",
            Some(b'{') => "an object",
            Some(b't' | b'f') => "a boolean",
            _ => "another number",
        };
        Refusal::malformed(format!(
            "the field `{name}` must be {wanted}, but is {kind}"
        ))
    }
}

/// What the fields of one object have said, as far as it means something only together. They may come in any order.
#[derive(Debug, Default)]
pub(super) struct Object<'a> {
    kind: Option<Value<'a>>,
    id: Option<Value<'a>>,
    has_role: bool,
    /// True if it has more than what names an item, or describes one.
    has_payload: bool,
    /// True if that is content, which is the only payload of reasoning.
    has_content: bool,
    /// The place of its id, from the key on and with a comma.
    id_member: Range<usize>,
    data_bytes: u64,
    /// For a request within a batch, the output of the request around it.
    outer: Option<Output>,
}

impl Object<'_> {
    /// Takes any member of an item, whose key begins at `key_at` in the `body`.
    pub(super) fn note_member(
        &mut self,
        (key, key_at): (&str, usize),
        value: Value<'_>,
        body: &str,
    ) {
        if key == "id" {
            let (before, after) = (body.get(..key_at), body.get(value.place().end..));
            let rest = after.and_then(|it| it.trim_ascii_start().strip_prefix(','));
            let start = before.and_then(|it| it.trim_ascii_end().strip_suffix(','));
            self.id_member = match rest {
                Some(rest) => key_at..body.len() - rest.len(),
                None => start.map_or(key_at, str::len)..value.place().end,
            };
        }
        let describes = matches!(key, "id" | "type" | "role" | "status" | "summary" | "phase");
        self.has_payload |= !describes && value.is_set();
        self.has_content |= matches!(key, "content" | "encrypted_content") && value.is_set();
    }
}

/// Gathers the facts of a body.
pub(super) struct Reader<'c> {
    pub(super) context: Context<'c>,
    pub(super) facts: Facts,
    /// The number of requests around the one that is being read.
    depth: usize,
    /// The ids of items that have no seal, each with whether its item has a payload.
    unsealed_items: Vec<(Range<usize>, bool)>,
    /// The upstreams of the other items' seals, by name.
    items_at: BTreeMap<String, Arc<Upstream>>,
    /// True if the body names a conversation.
    pub(super) has_conversation: bool,
}

impl<'c> Reader<'c> {
    pub(super) fn new(context: Context<'c>, facts: Facts) -> Reader<'c> {
        Reader {
            context,
            facts,
            depth: 0,
            unsealed_items: Vec::new(),
            items_at: BTreeMap::new(),
            has_conversation: false,
        }
    }

    pub(super) fn is_in_batch(&self) -> bool {
        self.depth > 0
    }

    pub(super) fn open<'a>(&mut self, shape: Shape) -> Object<'a> {
        let mut object = Object::default();
        if shape == Shape::Inner {
            self.depth += 1;
            object.outer = Some(std::mem::take(&mut self.facts.output));
        }
        object
    }

    /// Takes a field whose value has been walked.
    pub(super) fn note<'a>(
        &mut self,
        (name, rule): Field,
        value: Value<'a>,
        object: &mut Object<'a>,
    ) -> Result<(), Refusal> {
        let output = &mut self.facts.output;
        match rule {
            Rule::Enter(_) => {}
            Rule::Input(_) => output.has_prompt = true,
            Rule::Settings(shape) => self.note_settings(name, shape, value)?,
            Rule::Prompt if self.context.endpoint.work == Work::Completions => {
                output.prompts = value.texts
            }
            Rule::Prompt => output.has_prompt = true,
            Rule::Model => {
                if let Some(model) = value.model(name)? {
                    self.note_model(&model, value.place())?;
                }
            }
            Rule::Replaces if value.raw == "null" => {}
            Rule::Replaces => {
                return Err(Refusal::forbidden(format!(
                    "the field `{name}` {DIVERTS}. Leave it out"
                )));
            }
            Rule::Stream | Rule::IncludeUsage => self.note_stream(rule, value.flag(name)?, value),
            Rule::Maximum(obeyed_by) => self.note_maximum(obeyed_by, value.count(name)?),
            Rule::Choices => output.choices = output.choices.max(value.count(name)?.unwrap_or(0)),
            Rule::BestOf => output.best_of = value.count(name)?.unwrap_or(0),
            // The API for images has a field of this name for the colour.
            Rule::Background if value.text().is_some_and(|it| is_backdrop(&it)) => {}
            Rule::Background if value.flag(name)? => self.check_background()?,
            Rule::Background => {}
            Rule::Format if value.is_set() => self.check_format(value.text().as_deref())?,
            Rule::Format => {}
            Rule::Type => object.kind = Some(value).filter(|it| it.is_set()),
            Rule::Id => object.id = Some(value).filter(|it| it.is_set()),
            Rule::Role => {
                object.has_role = value.is_set();
                self.facts.opening.note_role(value.raw);
            }
            Rule::Data => object.data_bytes = value.raw.len() as u64,
            Rule::Document => self.facts.document_bytes += value.raw.len() as u64,
        }
        Ok(())
    }

    pub(super) fn close(&mut self, shape: Shape, object: Object<'_>) -> Result<(), Refusal> {
        if let Some(outer) = object.outer {
            self.depth -= 1;
            let inner = std::mem::replace(&mut self.facts.output, outer);
            let tokens = if inner.has_prompt {
                inner.tokens_max()
            } else {
                0
            };
            self.facts.batch_output_max = self.facts.batch_output_max.saturating_add(tokens);
        }
        let kind = object.kind.and_then(Value::text);
        let kind = kind.as_deref().unwrap_or_default();
        if kind == "text" {
            self.facts.text_bytes += object.data_bytes;
        }
        let is_reasoning = kind.eq_ignore_ascii_case("reasoning") && object.id.is_some();
        self.facts.is_signed |= kind == "redacted_thinking" || is_reasoning;
        if shape == Shape::Item {
            self.note_item(kind, &object)?;
        } else if shape == Shape::Top {
            self.check_unsealed_items()?;
        }
        Ok(())
    }

    /// Takes an item that may only name a stored one.
    fn note_item(&mut self, kind: &str, item: &Object<'_>) -> Result<(), Refusal> {
        let sealed_at = item.id.and_then(|it| it.sealed_at);
        // The type of a reference is optional.
        let is_bare = item.id.is_some() && item.kind.is_none() && !item.has_role;
        if is_bare || kind.eq_ignore_ascii_case(ITEMS) {
            return self.note_state(ITEMS, ITEMS, sealed_at);
        }
        let has_payload = match kind.eq_ignore_ascii_case("reasoning") {
            true => item.has_content,
            false => item.has_payload,
        };
        // Any other type can be checked only where its owner has a seal to show.
        match (
            item.id.filter(|_| self.context.route.seals(ITEMS)),
            sealed_at,
        ) {
            (Some(id), None) if !id.raw.starts_with('"') => {
                return Err(id.mistyped("id", "a string"));
            }
            (Some(_), None) => self
                .unsealed_items
                .push((item.id_member.clone(), has_payload)),
            (Some(_), Some(upstream)) if !has_payload => self.facts.note_state_at(upstream)?,
            (Some(_), Some(upstream)) => drop(
                self.items_at
                    .insert(upstream.name.clone(), upstream.clone()),
            ),
            (None, _) => {}
        }
        Ok(())
    }

    /// An item without a payload stands for a stored one, and so needs a seal. A call that stores nothing has got none, so that
    /// id is removed. So is any that would get into a conversation, whose lists would give it a seal.
    fn check_unsealed_items(&mut self) -> Result<(), Refusal> {
        if self.unsealed_items.is_empty() && self.items_at.is_empty() {
            return Ok(());
        }
        let path = self.context.endpoint.text().to_ascii_lowercase();
        let is_listed = self.has_conversation || path.contains("/conversations");
        // A seal of one upstream must not turn into that of another.
        for upstream in self.items_at.values().filter(|_| is_listed) {
            self.facts.note_state_at(upstream)?;
        }
        let is_stored = self.facts.is_false("store") != Some(true);
        for (member, has_payload) in std::mem::take(&mut self.unsealed_items) {
            if !has_payload && is_stored {
                self.note_state("id", ITEMS, None)?;
            } else if !has_payload || is_listed {
                self.remove(member)?;
            }
        }
        Ok(())
    }

    /// Takes a model's name and its place.
    pub(super) fn note_model(&mut self, name: &str, at: Range<usize>) -> Result<(), Refusal> {
        let in_path = self.context.endpoint.model.as_ref();
        let prefixes: &[&'static str] = match (self.context.route.api == Api::Gemini, in_path) {
            (true, Some(_)) => &["models/", "tunedModels/"],
            (true, None) => &["models/"],
            (false, _) => &[],
        };
        let split = prefixes
            .iter()
            .find_map(|it| Some((*it, name.strip_prefix(it)?)));
        let (prefix, name) = split.unwrap_or(("", name));
        let model = self.facts.model.get_or_insert_with(|| name.to_owned());
        let is_overridden = model != name;
        if is_overridden && !in_path.is_some_and(|it| it.overrides_body) {
            return Err(Refusal::malformed(format!(
                "the call names two models, {} and {}, but can have only one",
                quoted(model),
                quoted(name)
            )));
        }
        if self.facts.mentions.len() == MODEL_MENTIONS_MAX {
            let message =
                format!("the body has more than {MODEL_MENTIONS_MAX} requests. Split the batch");
            return Err(Refusal::malformed(message));
        }
        self.facts.names_own_model |= self.depth == 0;
        self.facts.mentions.push(Mention {
            at,
            prefix,
            is_overridden,
        });
        Ok(())
    }

    fn note_settings(&mut self, name: &str, shape: Shape, value: Value<'_>) -> Result<(), Refusal> {
        let is_null = value.raw == "null";
        if !is_null && !value.raw.starts_with('{') {
            return Err(value.mistyped(name, "an object"));
        }
        if shape == Shape::StreamOptions
            && self.depth == 0
            && matches!(self.facts.usage, Usage::NoOptions)
        {
            self.facts.usage = if is_null {
                Usage::NullOptions(value.place())
            } else {
                Usage::Options {
                    at: value.start + 1,
                    is_empty: !value.is_set(),
                }
            };
        }
        Ok(())
    }

    fn note_stream(&mut self, rule: Rule, flag: bool, value: Value<'_>) {
        if self.is_in_batch() {
            return;
        }
        if rule == Rule::Stream {
            (self.facts.is_stream, self.facts.stream_end) = (flag, value.place().end);
        } else {
            self.facts.usage = if flag {
                Usage::Asked
            } else {
                Usage::Declined(value.place())
            };
        }
    }

    fn note_maximum(&mut self, obeyed_by: &[Work], tokens: Option<u64>) {
        let (work, output) = (self.context.endpoint.work, &mut self.facts.output);
        match tokens {
            None => {}
            // Some servers take 0 and -1 for no limit.
            Some(0) => output.other_maximum = output.other_maximum.max(OUTPUT_TOKENS_DEFAULT),
            Some(_) if obeyed_by.contains(&work) || matches!(work, Work::Invoke | Work::Other) => {
                output.maximum = output.maximum.max(tokens);
            }
            Some(tokens) => output.other_maximum = output.other_maximum.max(tokens),
        }
    }

    /// Refuses a format in which a transcription has no usage, if it has to be billed and the route's `allow` lacks the field.
    pub(super) fn check_format(&self, format: Option<&str>) -> Result<(), Refusal> {
        let has_usage = matches!(format, Some("" | "json" | "verbose_json" | "diarized_json"));
        if has_usage
            || !self.context.is_priced
            || !self.context.endpoint.ends_with("transcriptions")
            || self.context.route.allows_field("response_format")
        {
            return Ok(());
        }
        Err(Refusal::forbidden(
            "with this `response_format`, a transcription has no usage and cannot be billed. Use json, or verbose_json for the \
             times of subtitles. Or the gateway's operator can add \"response_format\" to the route's `allow`",
        ))
    }

    /// Refuses work that goes on after its answer, unless it needs no bill and its tenant can fetch it, or `allow` has it.
    pub(super) fn check_background(&mut self) -> Result<(), Refusal> {
        let Context {
            route,
            endpoint,
            is_priced,
            ..
        } = self.context;
        let is_sealed = endpoint
            .entry
            .as_ref()
            .is_some_and(|it| !it.seals.is_empty());
        self.facts.uses_shared_state |= !is_sealed;
        self.facts.in_background = true;
        if route.allows_field("background") || (is_sealed && !is_priced) {
            return Ok(());
        }
        Err(Refusal::forbidden(
            "with `background`, the gateway may never learn what the call has used. Leave it out, and stream the answer. Or the \
             gateway's operator can add \"background\" to the route's `allow`",
        ))
    }
}

pub(super) fn is_backdrop(text: &str) -> bool {
    matches!(text, "transparent" | "opaque" | "auto")
}
