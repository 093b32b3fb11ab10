//! `POST /v1/responses`.

use crate::mock::answer::{Answer, created, named_event};
use crate::mock::call::{Api, Body};
use crate::mock::provider::{Provider, Refused};
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

pub(in crate::mock) async fn create(
    State(provider): State<Provider>,
    body: Body,
) -> Result<Response, Refused> {
    let (answer, ()) = provider.arrive(Api::OpenAi, body, |request| {
        request.allows_text(&["tool_choice", "text.format"])?;
        let max_tokens = request.count("max_output_tokens")?;
        let call = request.call(Api::OpenAi, "input", &["instructions", "tools"], max_tokens)?;
        Ok((call, ()))
    })?;
    if answer.call.is_streamed {
        return Ok(stream(&answer));
    }
    Ok(answer
        .whole(super::headers(&answer), finished(&answer))
        .await)
}

fn stream(answer: &Answer) -> Response {
    let item_id = answer.id("msg_");
    let event = move |kind: &str, mut data: Value, number: u64| {
        data["type"] = format!("response.{kind}").into();
        data["sequence_number"] = number.into();
        if data.get("response").is_none() {
            data["output_index"] = 0.into();
            if data.get("item").is_none() {
                data["item_id"] = item_id.as_str().into();
                data["content_index"] = 0.into();
            }
        }
        named_event(&data)
    };
    let first = [
        ("created", json!({ "response": begun(answer) })),
        ("in_progress", json!({ "response": begun(answer) })),
        (
            "output_item.added",
            json!({ "item": item(answer, "in_progress", &[]) }),
        ),
        ("content_part.added", json!({ "part": part("") })),
    ];
    let (text, status) = (answer.text(), status(answer));
    let last = [
        ("output_text.done", json!({ "text": text, "logprobs": [] })),
        ("content_part.done", json!({ "part": part(&text) })),
        (
            "output_item.done",
            json!({ "item": item(answer, status, &[part(&text)]) }),
        ),
        (status, json!({ "response": finished(answer) })),
    ];
    let mut number = first.len() as u64;
    let [first, last] =
        [(first, 0), (last, number + answer.output_tokens)].map(|(events, from)| {
            let numbered = events.into_iter().zip(from..);
            numbered
                .map(|((kind, data), number)| event(kind, data, number))
                .collect()
        });
    let delta = move |text| {
        number += 1;
        event(
            "output_text.delta",
            json!({ "delta": text, "logprobs": [] }),
            number - 1,
        )
    };
    answer.stream(super::headers(answer), first, delta, last)
}

fn status(answer: &Answer) -> &'static str {
    if answer.is_cut {
        "incomplete"
    } else {
        "completed"
    }
}

fn begun(answer: &Answer) -> Value {
    json!({
        "id": answer.id("resp_"),
        "object": "response",
        "created_at": created(),
        "status": "in_progress",
        "error": null,
        "incomplete_details": null,
        "model": answer.call.model,
        "max_output_tokens": answer.call.max_tokens,
        "output": [],
        "parallel_tool_calls": true,
        "text": { "format": { "type": "text" } },
        "tool_choice": "auto",
        "tools": [],
        "usage": null,
    })
}

fn finished(answer: &Answer) -> Value {
    let mut response = begun(answer);
    response["status"] = status(answer).into();
    if answer.is_cut {
        response["incomplete_details"] = json!({ "reason": "max_output_tokens" });
    }
    response["output"] = json!([item(answer, status(answer), &[part(&answer.text())])]);
    response["usage"] = json!({
        "input_tokens": answer.call.input_tokens,
        "input_tokens_details": { "cached_tokens": 0, "cache_write_tokens": 0 },
        "output_tokens": answer.output_tokens,
        "output_tokens_details": { "reasoning_tokens": 0 },
        "total_tokens": answer.total_tokens(),
    });
    response
}

fn item(answer: &Answer, status: &str, content: &[Value]) -> Value {
    json!({ "id": answer.id("msg_"), "type": "message", "role": "assistant", "status": status, "content": content })
}

fn part(text: &str) -> Value {
    json!({ "type": "output_text", "text": text, "annotations": [], "logprobs": [] })
}
