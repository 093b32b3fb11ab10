//! `POST /v1/chat/completions`.

use crate::mock::answer::{Answer, created};
use crate::mock::call::{Api, Body, invalid};
use crate::mock::provider::{Provider, Refused};
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

pub(in crate::mock) async fn complete(
    State(provider): State<Provider>,
    body: Body,
) -> Result<Response, Refused> {
    let (answer, wants_usage) = provider.arrive(Api::OpenAi, body, |request| {
        request.allows_text(&["tool_choice", "response_format"])?;
        if request.count("n")?.is_some_and(|choices| choices > 1) {
            return Err(invalid("n", "must be 1 at the mock provider"));
        }
        let max_tokens = request
            .count("max_completion_tokens")?
            .or(request.count("max_tokens")?);
        let call = request.call(Api::OpenAi, "messages", &["tools"], max_tokens)?;
        Ok((call, request.flag("stream_options.include_usage")?))
    })?;
    let finish_reason = if answer.is_cut { "length" } else { "stop" };
    if answer.call.is_streamed {
        return Ok(stream(&answer, finish_reason, wants_usage));
    }
    let mut body = envelope(&answer, "chat.completion");
    let message = json!({ "role": "assistant", "content": answer.text(), "refusal": null });
    body["choices"] = json!([{ "index": 0, "message": message, "logprobs": null, "finish_reason": finish_reason }]);
    body["usage"] = usage(&answer);
    Ok(answer.whole(super::headers(&answer), body).await)
}

fn stream(answer: &Answer, finish_reason: &str, wants_usage: bool) -> Response {
    let mut empty = envelope(answer, "chat.completion.chunk");
    let mut end = String::new();
    if wants_usage {
        empty["usage"] = usage(answer);
        end = format!("data: {empty}\n\n");
        empty["usage"] = Value::Null;
    }
    let chunk = move |delta: Value, finish_reason: Option<&str>| {
        let mut chunk = empty.clone();
        chunk["choices"] = json!([{ "index": 0, "delta": delta, "logprobs": null, "finish_reason": finish_reason }]);
        format!("data: {chunk}\n\n")
    };
    let first = chunk(json!({ "role": "assistant", "content": "" }), None);
    let last = chunk(json!({}), Some(finish_reason)) + &end + "data: [DONE]\n\n";
    let event = move |text| chunk(json!({ "content": text }), None);
    answer.stream(super::headers(answer), first, event, last)
}

fn envelope(answer: &Answer, object: &str) -> Value {
    let (id, model) = (answer.id("chatcmpl-"), &answer.call.model);
    json!({ "id": id, "object": object, "created": created(), "model": model, "choices": [] })
}

fn usage(answer: &Answer) -> Value {
    json!({
        "prompt_tokens": answer.call.input_tokens,
        "completion_tokens": answer.output_tokens,
        "total_tokens": answer.total_tokens(),
        "prompt_tokens_details": { "cached_tokens": 0 },
        "completion_tokens_details": { "reasoning_tokens": 0 },
    })
}
