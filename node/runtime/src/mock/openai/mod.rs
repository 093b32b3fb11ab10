//! OpenAI's API: a file for each endpoint, and here the headers and errors that they share.

pub(super) mod chat;
pub(super) mod embeddings;
pub(super) mod responses;

use super::answer::Answer;
use super::call::{Dimension, Excess, Refusal};
use super::provider::{Buckets, Refused};
use crate::mock_api::{self, INVALID, LIMITED, put};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use std::time::Duration;

/// The body of `GET /v1/models`.
pub(super) fn models() -> Value {
    let model = json!({ "id": "mock", "object": "model", "created": 0, "owned_by": "weir" });
    json!({ "object": "list", "data": [model] })
}

pub(super) fn refuse(refused: &Refused) -> Response {
    let mut headers = limit_headers(&refused.buckets);
    let (status, kind, code, message) = match &refused.why {
        Refusal::Invalid(message) => (400, INVALID, None, message.clone()),
        Refusal::NotFound(message) => (404, INVALID, Some("unknown_url"), message.clone()),
        Refusal::BodyTooLarge => (
            413,
            INVALID,
            Some("request_too_large"),
            Refusal::body_rule(),
        ),
        Refusal::TooLarge(it) => {
            let message = format!(
                "Request too large for {}, Requested {}.",
                limit(it),
                it.requested
            );
            (429, it.dimension.words(), LIMITED, message)
        }
        Refusal::Throttled(it, wait) => {
            mock_api::put_retry_after(&mut headers, *wait);
            let message = format!(
                "Rate limit reached for {}, Used {}, Requested {}. Please try again in {}. Short bursts can exceed it too.",
                limit(it),
                it.used,
                it.requested,
                span(*wait),
            );
            (429, it.dimension.words(), LIMITED, message)
        }
        Refusal::Overloaded => {
            let message = "The server is overloaded. Please try again later.".into();
            (
                503,
                "service_unavailable_error",
                Some("server_is_overloaded"),
                message,
            )
        }
        Refusal::Unpaid => {
            let message =
                "You exceeded your current quota, please check your plan and billing details."
                    .into();
            (
                429,
                "insufficient_quota",
                Some("insufficient_quota"),
                message,
            )
        }
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    (headers, mock_api::error(status, kind, code, &message)).into_response()
}

/// How messages name a limit.
fn limit(it: &Excess) -> String {
    let short = if it.dimension == Dimension::Requests {
        "RPM"
    } else {
        "TPM"
    };
    let (model, words, limit) = (&it.model, it.dimension.words(), it.limit);
    format!("{model} in organization org-mock on {words} per min ({short}): Limit {limit}")
}

fn headers(answer: &Answer) -> HeaderMap {
    let mut headers = limit_headers(&answer.buckets);
    put(&mut headers, "x-request-id", answer.id("req_"));
    headers
}

fn limit_headers(buckets: &Buckets) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (dimension, bucket) in buckets {
        let (limit, remaining, reset) = (bucket.limit(), bucket.remaining(), span(bucket.reset()));
        mock_api::put_limit(&mut headers, dimension.words(), limit, remaining, &reset);
    }
    headers
}

/// A time of whole milliseconds, as Go writes it.
fn span(time: Duration) -> String {
    let millis = time.as_millis();
    let seconds = (millis % 60_000) as f64 / 1_000.0;
    match millis {
        1..1_000 => format!("{millis}ms"),
        0 | 1_000..60_000 => format!("{seconds}s"),
        _ => format!("{}m{seconds}s", millis / 60_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_at_openai() {
        for (millis, text) in [
            (0, "0s"),
            (6, "6ms"),
            (1_000, "1s"),
            (18_642, "18.642s"),
            (60_000, "1m0s"),
        ] {
            assert_eq!(span(Duration::from_millis(millis)), text);
        }
    }
}
