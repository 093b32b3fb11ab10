//! What the mock provider needs of a request, in any API, and why it may refuse one.

use super::limits::{BODY_BYTES_MAX, MODEL_BYTES_MAX};
use crate::mock_api::prompt_tokens;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::http::StatusCode;
use serde_json::Value;
use std::time::Duration;

/// The tokens that an image, a sound or a file in a prompt counts for, whatever its size.
const ATTACHMENT_TOKENS: u64 = 1_000;

/// A request's body, or why it could not be read.
pub(super) type Body = Result<Bytes, BytesRejection>;

/// The provider whose headers, errors and limits a call gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Api {
    OpenAi,
    Anthropic,
}

/// What a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dimension {
    Requests,
    Tokens,
    InputTokens,
    OutputTokens,
}

impl Dimension {
    /// The dimension's name in messages. In headers it has hyphens.
    pub(super) fn words(self) -> &'static str {
        match self {
            Dimension::Requests => "requests",
            Dimension::Tokens => "tokens",
            Dimension::InputTokens => "input tokens",
            Dimension::OutputTokens => "output tokens",
        }
    }
}

/// A valid request for a model's work.
#[derive(Debug)]
pub(super) struct MockCall {
    pub(super) api: Api,
    pub(super) model: String,
    pub(super) input_tokens: u64,
    /// The most tokens that the answer may have, if the request says.
    pub(super) max_tokens: Option<u64>,
    pub(super) is_streamed: bool,
}

/// Why a request is not served.
#[derive(Debug)]
pub(super) enum Refusal {
    Invalid(String),
    NotFound(String),
    BodyTooLarge,
    /// The request exceeds a limit by itself.
    TooLarge(Excess),
    /// The request fits after this time.
    Throttled(Excess, Duration),
    Overloaded,
    Unpaid,
}

/// The limit that a call does not fit.
#[derive(Debug)]
pub(super) struct Excess {
    pub(super) model: String,
    pub(super) dimension: Dimension,
    pub(super) limit: u64,
    pub(super) used: u64,
    pub(super) requested: u64,
}

impl Refusal {
    /// The message for [`Refusal::BodyTooLarge`].
    pub(super) fn body_rule() -> String {
        format!("Request too large: the body may have at most {BODY_BYTES_MAX} bytes.")
    }
}

/// The JSON of a request.
pub(super) struct Request(Value);

impl Request {
    pub(super) fn read(body: Body) -> Result<Request, Refusal> {
        let body = body.map_err(|error| match error.status() {
            StatusCode::PAYLOAD_TOO_LARGE => Refusal::BodyTooLarge,
            _ => Refusal::Invalid(error.body_text()),
        })?;
        let json = serde_json::from_slice(&body);
        json.map(Request)
            .map_err(|error| Refusal::Invalid(format!("The body is not JSON: {error}.")))
    }

    /// The value at a path like `text.format.type`, unless it is missing or null.
    pub(super) fn get(&self, path: &str) -> Option<&Value> {
        let value = path
            .split('.')
            .try_fold(&self.0, |value, key| value.get(key));
        value.filter(|value| !value.is_null())
    }

    pub(super) fn flag(&self, path: &str) -> Result<bool, Refusal> {
        let flag = self.get(path).map_or(Some(false), Value::as_bool);
        flag.ok_or_else(|| invalid(path, "must be true or false"))
    }

    /// A number of at least 1, if there is one.
    pub(super) fn count(&self, path: &str) -> Result<Option<u64>, Refusal> {
        let read = |value: &Value| {
            let count = value.as_u64().filter(|count| *count > 0);
            count.ok_or_else(|| invalid(path, "must be a whole number of at least 1"))
        };
        self.get(path).map(read).transpose()
    }

    /// Refuses a request that demands what plain text cannot be: at these paths, a word other than those that allow it.
    pub(super) fn allows_text(&self, paths: &[&str]) -> Result<(), Refusal> {
        for path in paths {
            let word = self.get(path).map(|it| it.get("type").unwrap_or(it));
            if word.is_some_and(|word| !matches!(word.as_str(), Some("auto" | "none" | "text"))) {
                return Err(invalid(
                    path,
                    "must allow plain text, which is all that the mock provider answers",
                ));
            }
        }
        Ok(())
    }

    /// The call, whose prompt is at the path `prompt`, with more of it perhaps at the `others`.
    pub(super) fn call(
        &self,
        api: Api,
        prompt: &str,
        others: &[&str],
        max_tokens: Option<u64>,
    ) -> Result<MockCall, Refusal> {
        let model = self.get("model").and_then(Value::as_str);
        let model = model.filter(|name| (1..=MODEL_BYTES_MAX).contains(&name.len()));
        let rule = || format!("must be a name of 1 to {MODEL_BYTES_MAX} bytes; any will do");
        let model = model.ok_or_else(|| invalid("model", &rule()))?;
        let is_filled =
            |it: &&Value| it.is_string() || it.as_array().is_some_and(|it| !it.is_empty());
        let first = self.get(prompt).filter(is_filled);
        let first = first.ok_or_else(|| invalid(prompt, "is required, and must not be empty"))?;
        let others = others.iter().filter_map(|path| self.get(path));
        Ok(MockCall {
            api,
            model: model.to_owned(),
            input_tokens: others.chain([first]).map(tokens).sum::<u64>().max(1),
            max_tokens,
            is_streamed: self.flag("stream")?,
        })
    }
}

pub(super) fn invalid(path: &str, rule: &str) -> Refusal {
    Refusal::Invalid(format!("{path}: {rule}."))
}

/// The tokens in part of a prompt. The parser bounds the depth.
fn tokens(value: &Value) -> u64 {
    match value {
        Value::Null | Value::Bool(_) => 0,
        // Prompts for embeddings can be lists of tokens.
        Value::Number(_) => 1,
        Value::String(text) => prompt_tokens(text.len()),
        Value::Array(items) => items.iter().map(tokens).sum(),
        Value::Object(fields) => match fields.get("type").and_then(Value::as_str) {
            Some(
                "image" | "image_url" | "input_image" | "input_audio" | "input_file" | "file"
                | "document",
            ) => ATTACHMENT_TOKENS,
            Some(_) | None => fields.values().map(tokens).sum(),
        },
    }
}
