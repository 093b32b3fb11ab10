//! What the mock providers of `weir demo` and `weir dev` have in common: how they count the tokens of a request, and OpenAI's
//! headers and errors. Each has a limiter of its own, since the demo measures windows and `weir dev` imitates buckets.

use axum::Json;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use serde_json::json;
use std::fmt::Display;
use std::time::Duration;

/// The `type` of OpenAI's error for a request that it cannot serve as it is.
pub(crate) const INVALID: &str = "invalid_request_error";
/// The `code` of OpenAI's error for a call that does not fit a limit.
pub(crate) const LIMITED: Option<&str> = Some("rate_limit_exceeded");

/// The tokens in a text of this many bytes. There is no tokenizer: four bytes are a token.
pub(crate) fn prompt_tokens(bytes: usize) -> u64 {
    bytes.div_ceil(4) as u64
}

/// Adds a header. Those of the mock providers consist of letters, digits and punctuation, and so are valid.
pub(crate) fn put(headers: &mut HeaderMap, name: &str, value: impl Display) {
    let (name, value) = (
        HeaderName::try_from(name),
        HeaderValue::try_from(value.to_string()),
    );
    if let (Ok(name), Ok(value)) = (name, value) {
        headers.insert(name, value);
    }
}

/// Adds OpenAI's headers for the limit on one `dimension`. `reset` is the time until all of it is available again.
pub(crate) fn put_limit(
    headers: &mut HeaderMap,
    dimension: &str,
    limit: u64,
    remaining: u64,
    reset: &str,
) {
    let name = |part| format!("x-ratelimit-{part}-{dimension}");
    put(headers, &name("limit"), limit);
    put(headers, &name("remaining"), remaining);
    put(headers, &name("reset"), reset);
}

/// Adds OpenAI's headers that tell a refused caller how long to `wait`.
pub(crate) fn put_retry_after(headers: &mut HeaderMap, wait: Duration) {
    put(headers, "retry-after", whole_seconds(wait));
    put(headers, "retry-after-ms", wait.as_millis());
}

/// A wait in whole seconds, as Retry-After has it.
pub(crate) fn whole_seconds(wait: Duration) -> u128 {
    wait.as_millis().div_ceil(1_000)
}

/// An error in the shape of OpenAI's API, whose field `type` has the `kind`.
pub(crate) fn error(status: StatusCode, kind: &str, code: Option<&str>, message: &str) -> Response {
    let error = json!({ "message": message, "type": kind, "param": null, "code": code });
    (status, Json(json!({ "error": error }))).into_response()
}
