//! The fields of a response's documents that mean something, by the names that providers give them.

use self::Field::{Choices, Grounding, Other, Queries, Sources};
use serde_json::{Map, Value};

/// The field whose value comes next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Field {
    Usage,
    /// What Bedrock adds to the last event of any model.
    Metrics,
    /// Cohere has its usage here, and other APIs anything.
    Meta,
    Error,
    /// GraphQL's list of errors.
    Errors,
    Type,
    /// The field in which OpenAI names the kind of a document.
    Object,
    Status,
    Background,
    Model,
    Tier,
    /// Why the model has stopped.
    Stop,
    Delta,
    /// The answer as a whole, within an event.
    Answer,
    /// The items of an answer of OpenAI's Responses API.
    Items,
    /// What the tools of that API have used.
    ToolUsage,
    /// The alternative answers to one request.
    Choices,
    Index,
    /// What one of Gemini's choices rests on.
    Grounding,
    /// The searches in that.
    Queries,
    /// The sources in that.
    Sources,
    /// A source that is a place in Google Maps.
    Maps,
    /// An object that shows some use beside the usage.
    Extra,
    /// How quickly Bedrock has served the call.
    Latency,
    #[default]
    Other,
}

impl Field {
    pub(super) fn named(key: &[u8]) -> Field {
        match key {
            b"usage" | b"usageMetadata" | b"usage_info" => Field::Usage,
            b"amazon-bedrock-invocationMetrics" => Field::Metrics,
            b"meta" => Field::Meta,
            b"error" => Field::Error,
            b"errors" => Field::Errors,
            b"type" | b"event_type" => Field::Type,
            b"object" => Field::Object,
            b"status" => Field::Status,
            b"background" => Field::Background,
            b"model" | b"modelVersion" => Field::Model,
            b"service_tier" | b"serviceTier" => Field::Tier,
            b"finish_reason" | b"finishReason" | b"stop_reason" | b"stopReason" => Field::Stop,
            b"delta" => Field::Delta,
            b"message" | b"response" | b"interaction" => Field::Answer,
            b"output" => Field::Items,
            b"tool_usage" => Field::ToolUsage,
            b"choices" | b"candidates" | b"generations" => Field::Choices,
            b"index" => Field::Index,
            b"groundingMetadata" => Field::Grounding,
            b"webSearchQueries" => Field::Queries,
            b"groundingChunks" => Field::Sources,
            b"maps" => Field::Maps,
            b"latency" => Field::Latency,
            b"container" | b"guardrail" | b"usage_breakdown" => Field::Extra,
            _ if key.ends_with(b"_usage") || key.ends_with(b"Usage") => Field::Extra,
            _ => Field::Other,
        }
    }
}

/// The containers from a document to one of its choices, and on from there to Gemini's searches. An item of a list has no name.
pub(super) const CHOICE: &[Field] = &[Choices, Other];
pub(super) const GROUNDING: &[Field] = &[Choices, Other, Grounding];
pub(super) const QUERIES: &[Field] = &[Choices, Other, Grounding, Queries];
/// The containers from a document to the sources of a choice, and to one of them.
pub(super) const SOURCES: &[Field] = &[Choices, Other, Grounding, Sources];
pub(super) const SOURCE: &[Field] = &[Choices, Other, Grounding, Sources, Other];

/// The part of a `meta` that is usage.
pub(super) fn usage_in_meta(mut meta: Map<String, Value>) -> Map<String, Value> {
    if let Some(Value::Object(usage)) = meta.remove("usage") {
        return usage;
    }
    let is_of_cohere = meta.get("billed_units").is_some_and(Value::is_object);
    let is_count = |name: &str| matches!(name, "billed_units" | "tokens" | "cached_tokens");
    meta.retain(|name, _| is_of_cohere && is_count(name));
    meta
}

/// True if an error of GraphQL says that the call was throttled. Others come with a partial answer, which was served.
pub(super) fn is_about_limits(error: &Map<String, Value>) -> bool {
    let extended = error.get("extensions").and_then(|it| it.get("code"));
    let codes = error.get("type").into_iter().chain(extended);
    codes
        .filter_map(Value::as_str)
        .any(|code| code.starts_with("RATE_LIMIT") || code == "THROTTLED")
}
