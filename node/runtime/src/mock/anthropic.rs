//! Anthropic's API: messages, with its headers and errors.

use super::answer::{Answer, named_event};
use super::call::{Api, Body, Dimension, MockCall, Refusal, Request, invalid};
use super::provider::{Buckets, Provider, Refused};
use crate::mock_api::{put, whole_seconds};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use std::time::Duration;
use time::UtcDateTime;

/// `POST /v1/messages`.
pub(super) async fn create(
    State(provider): State<Provider>,
    body: Body,
) -> Result<Response, Refused> {
    let (answer, ()) = provider.arrive(Api::Anthropic, body, |request| {
        request.allows_text(&["tool_choice", "output_format", "output_config.format"])?;
        let max_tokens = request.count("max_tokens")?;
        let max_tokens = max_tokens.ok_or_else(|| invalid("max_tokens", "is required"))?;
        Ok((read(request, Some(max_tokens))?, ()))
    })?;
    let mut headers = headers(&answer.buckets);
    put(&mut headers, "request-id", answer.id("req_"));
    let stop_reason = if answer.is_cut {
        "max_tokens"
    } else {
        "end_turn"
    };
    if !answer.call.is_streamed {
        let content = json!([{ "type": "text", "text": answer.text() }]);
        let body = message(&answer, &content, Some(stop_reason), answer.output_tokens);
        return Ok(answer.whole(headers, body).await);
    }
    let first = [
        json!({ "type": "message_start", "message": message(&answer, &json!([]), None, 1) }),
        json!({ "type": "content_block_start", "index": 0, "content_block": { "type": "text", "text": "" } }),
        json!({ "type": "ping" }),
    ];
    let event = |text| {
        let delta = json!({ "type": "text_delta", "text": text });
        named_event(&json!({ "type": "content_block_delta", "index": 0, "delta": delta }))
    };
    let last = [
        json!({ "type": "content_block_stop", "index": 0 }),
        json!({
            "type": "message_delta",
            "delta": { "stop_reason": stop_reason, "stop_sequence": null },
            "usage": usage(&answer, answer.output_tokens),
        }),
        json!({ "type": "message_stop" }),
    ];
    let [first, last] = [first, last].map(|events| events.iter().map(named_event).collect());
    Ok(answer.stream(headers, first, event, last))
}

/// `POST /v1/messages/count_tokens`, which counts against no limit.
pub(super) async fn count_tokens(body: Body) -> Result<Json<Value>, Refused> {
    let call = Request::read(body).and_then(|request| read(&request, None));
    let call = call.map_err(|why| Refused::unread(Api::Anthropic, why))?;
    Ok(Json(json!({ "input_tokens": call.input_tokens })))
}

fn read(request: &Request, max_tokens: Option<u64>) -> Result<MockCall, Refusal> {
    request.call(Api::Anthropic, "messages", &["system", "tools"], max_tokens)
}

fn message(
    answer: &Answer,
    content: &Value,
    stop_reason: Option<&str>,
    output_tokens: u64,
) -> Value {
    json!({
        "id": answer.id("msg_"),
        "type": "message",
        "role": "assistant",
        "model": answer.call.model,
        "content": content,
        "stop_reason": stop_reason,
        "stop_sequence": null,
        "usage": usage(answer, output_tokens),
    })
}

fn usage(answer: &Answer, output_tokens: u64) -> Value {
    json!({
        "input_tokens": answer.call.input_tokens,
        "cache_creation_input_tokens": 0,
        "cache_read_input_tokens": 0,
        "output_tokens": output_tokens,
    })
}

/// The body of `GET /v1/models`.
pub(super) fn models() -> Value {
    let model = json!({ "type": "model", "id": "mock", "display_name": "Mock", "lifecycle": "active", "created_at": "1970-01-01T00:00:00Z" });
    json!({ "data": [model], "has_more": false, "first_id": "mock", "last_id": "mock" })
}

pub(super) fn refuse(refused: &Refused) -> Response {
    let mut headers = headers(&refused.buckets);
    let (status, kind, message) = match &refused.why {
        Refusal::Invalid(message) => (400, "invalid_request_error", message.clone()),
        Refusal::NotFound(message) => (404, "not_found_error", message.clone()),
        Refusal::BodyTooLarge => (413, "request_too_large", Refusal::body_rule()),
        Refusal::TooLarge(it) => {
            let (requested, words, limit) = (it.requested, it.dimension.words(), it.limit);
            let message = format!(
                "Request too large: it may take {requested} {words}, and the limit is {limit} per minute."
            );
            (413, "request_too_large", message)
        }
        Refusal::Throttled(it, wait) => {
            put(&mut headers, "retry-after", whole_seconds(*wait));
            let (limit, words) = (it.limit, it.dimension.words());
            let message = format!(
                "This request would exceed the rate limit for your organization of {limit} {words} per minute. \
                 Short bursts can exceed it too."
            );
            (429, "rate_limit_error", message)
        }
        Refusal::Overloaded => (529, "overloaded_error", "Overloaded".into()),
        Refusal::Unpaid => {
            let message = "Your credit balance is too low to access the API.";
            (400, "invalid_request_error", message.into())
        }
    };
    put(&mut headers, "x-should-retry", matches!(status, 429 | 529));
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    let body = json!({ "type": "error", "error": { "type": kind, "message": message } });
    (status, headers, Json(body)).into_response()
}

fn headers(buckets: &Buckets) -> HeaderMap {
    let (mut headers, now) = (HeaderMap::new(), UtcDateTime::now());
    let mut state = |words: &str, limit: u64, remaining: u64, reset: Duration| {
        let name = format!("anthropic-ratelimit-{}", words.replace(' ', "-"));
        let at = now + reset;
        let (hour, minute, second) = at.as_hms();
        let at = format!("{}T{hour:02}:{minute:02}:{second:02}Z", at.date());
        put(&mut headers, &format!("{name}-limit"), limit);
        put(&mut headers, &format!("{name}-remaining"), remaining);
        put(&mut headers, &format!("{name}-reset"), at);
    };
    for (dimension, it) in buckets {
        state(dimension.words(), it.limit(), it.remaining(), it.reset());
    }
    // The headers about all tokens are sums, and no limit of their own.
    let tokens = buckets.iter().filter(|(it, _)| *it != Dimension::Requests);
    let tokens = tokens.map(|(_, it)| (it.limit(), it.remaining(), it.reset()));
    if let Some((limit, remaining, reset)) =
        tokens.reduce(|a, b| (a.0 + b.0, a.1 + b.1, a.2.min(b.2)))
    {
        state("tokens", limit, remaining, reset);
    }
    headers
}
