//! Tells what an error with a status of 3xx or 4xx says about its upstream.
//!
//! Providers word their errors as they like, so one that is not known here is in doubt, and another upstream decides it. The lists
//! of phrases only save that try, or forbid it.
//!
//! An error about the gateway's own key may quote that, and an SDK would tell its user that their own key is wrong. The others are for
//! the caller to see, unless another upstream serves the call.

use crate::limits::QUOTED_BYTES;
use http::{HeaderMap, StatusCode};
use serde_json::Value;
use weir_proto::response::{self, ERROR_TYPE_HEADER};
use weir_provider::Complaint;

/// How the messages of a 400 begin that another upstream may not give, but that a caller can provoke.
const UNFIT_STARTS: [&str; 5] = [
    "your organization must be verified",
    "operation not allowed",
    "invocation of model id",
    "invalid model",
    "gemini api free tier is not available",
];
/// Words of an error by a filter, which a call must not get round at another upstream.
#[rustfmt::skip]
const FILTER_WORDS: [&str; 17] = [
    "moderation", "flagged", "safety", "guardrail", "usage polic", "guidelines", "content_filter", "content filter", "_policy",
    "content polic", "content management", "content exists risk", "policy_violation", "inappropriate", "sensitive", "prohibited",
    "invalid_prompt",
];
/// Words of an error about a request's size. An upstream that takes less than another is not broken.
#[rustfmt::skip]
const SIZE_WORDS: [&str; 7] = ["context", "too long", "too large", "too_large", "max_tokens", "maximum", "too many tokens"];
/// Words by which an error within a success stands for a 400.
#[rustfmt::skip]
const REQUEST_WORDS: [&str; 6] = ["invalid_request", "invalid_argument", "badrequest", "validation", "context_length", "too_large"];
/// Words with which a provider refuses state that is not its own.
#[rustfmt::skip]
const STATE_WORDS: [&str; 11] = [
    "signature", "encrypted", "decrypt", "redacted", "not found", "not_found", "not be found", "not exist", "no such", "not persisted",
    "cannot find",
];

/// What is wrong with an upstream that has refused a call to a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It lacks the model, or does not serve the account. No request can provoke that, so it counts for the circuit breaker.
    Closed,
    /// It does not serve this call, as another may.
    Unfit,
    /// Either it or the request is at fault.
    Doubtful,
    /// Nothing: its filter has refused the request's content.
    Filtered,
    /// It does not know the file, response or signed reasoning that the call has.
    UnknownState,
}

impl Fault {
    /// `model` is the upstream's own name for it, and `has_state` says that the call depends on an earlier one.
    pub(super) fn of(
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
        (model, has_state): (&str, bool),
    ) -> Option<Fault> {
        let complaint = complaint_of(status, headers, body);
        let (status, code, message) = (status.as_u16(), complaint.code(), complaint.message());
        if matches!(status, 401 | 408 | 429 | 500..) {
            return None;
        }
        let has = |words: &[&str]| {
            words
                .iter()
                .any(|it| message.contains(*it) || code.contains(*it))
        };
        let begins = |starts: &[&str]| starts.iter().any(|it| message.starts_with(*it));
        let lacks_a_model = complaint.lacks_a_model();
        if complaint.closes_upstream(Some(model)) {
            Some(Fault::Closed)
        } else if has_state && !lacks_a_model && has(&STATE_WORDS) {
            Some(Fault::UnknownState)
        } else if lacks_a_model {
            Some(Fault::Unfit)
        } else {
            let mut words = message.split(|it: char| !it.is_ascii_alphabetic());
            Some(match status {
                404 | 405 | 410 => Fault::Unfit,
                _ if has(&FILTER_WORDS) => Fault::Filtered,
                403 | 451 if words.any(|it| it == "content") => Fault::Filtered,
                403 | 451 => Fault::Unfit,
                _ if begins(&UNFIT_STARTS) => Fault::Unfit,
                _ => Fault::Doubtful,
            })
        }
    }
}

/// The status that an error within a success stands for.
pub(super) fn status_within(error: &[u8]) -> StatusCode {
    let body: Value = serde_json::from_slice(error).unwrap_or_default();
    let own = body["error"]["code"].as_u64();
    let own = own.filter(|it| (400..600).contains(it));
    let own = own.and_then(|it| StatusCode::from_u16(u16::try_from(it).ok()?).ok());
    let text = String::from_utf8_lossy(error).to_ascii_lowercase();
    let mut words = REQUEST_WORDS.iter().chain(&FILTER_WORDS);
    own.unwrap_or(match words.any(|it| text.contains(*it)) {
        true => StatusCode::BAD_REQUEST,
        false => StatusCode::BAD_GATEWAY,
    })
}

/// What errors of one kind have in common: their words, without ids and numbers. `None` for an error about a field or the size
/// of the request, since its upstream still serves other calls.
pub(super) fn wording(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<String> {
    let complaint = complaint_of(status, headers, body);
    let text = format!("{} {}", complaint.code(), complaint.message());
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let field = body["error"]["param"].as_str().unwrap_or_default();
    let is_about_request = !matches!(field, "" | "model")
        || status == StatusCode::PAYLOAD_TOO_LARGE
        || (status.is_client_error() && SIZE_WORDS.iter().any(|it| text.contains(*it)));
    let words = text.split_whitespace();
    let words = words.filter(|word| !word.contains(|it: char| it.is_ascii_digit()));
    (!is_about_request).then(|| words.collect())
}

/// True for an error about the wish for a stream's usage.
pub(super) fn names_stream_options(status: StatusCode, body: &[u8]) -> bool {
    let has = |name: &str| memchr::memmem::find(body, name.as_bytes()).is_some();
    matches!(status.as_u16(), 400 | 422) && (has("stream_options") || has("include_usage"))
}

fn complaint_of(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Complaint {
    let kind = headers.get(ERROR_TYPE_HEADER);
    let kind = kind.and_then(|it| it.to_str().ok());
    Complaint::new(status.as_u16().into(), kind, body)
}

pub(super) fn refuses_key(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> bool {
    let kind = headers
        .get(ERROR_TYPE_HEADER)
        .and_then(|it| it.to_str().ok());
    let refuses = |error: &str| {
        response::refuses_key(status.as_u16().into(), kind.unwrap_or_default(), error)
    };
    if !refuses(&String::from_utf8_lossy(body)) {
        return false;
    }
    if status != StatusCode::BAD_REQUEST {
        return true;
    }
    // Some servers repeat the caller's fields beside their error.
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let error = body.get(0).unwrap_or(&body).get("error");
    error.is_some_and(|it| refuses(&it.to_string()))
}

/// True if the message of an error about a request may begin with that request's own words, as it does for an unknown field.
/// Its caller could then make it say anything.
pub(super) fn quotes_request(status: StatusCode, error: &[u8], request: &[u8]) -> bool {
    if !matches!(
        status,
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY
    ) {
        return false;
    }
    let error: serde_json::Value = serde_json::from_slice(error).unwrap_or_default();
    let message = error.get("error").unwrap_or(&error).get("message");
    let Some(start) = message.and_then(|it| it.as_str()?.as_bytes().get(..QUOTED_BYTES)) else {
        return false;
    };
    let has = |text: &[u8], part: &[u8]| memchr::memmem::find(text, part).is_some();
    // JSON needs no escape for a space or a letter.
    let mut escapes = [b"\\u002", b"\\u004", b"\\u005", b"\\u006", b"\\u007"].into_iter();
    has(request, start) || (escapes.any(|it| has(request, it)) && has(&unescaped(request), start))
}

/// JSON in which each escape of the form `\u00XX` is replaced by its byte.
fn unescaped(mut json: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(json.len());
    while let Some((first, rest)) = json.split_first() {
        let escape = json.strip_prefix(b"\\u00").and_then(|it| {
            let (digits, rest) = it.split_at_checked(2)?;
            Some((
                u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?,
                rest,
            ))
        });
        let (byte, rest) = escape.unwrap_or((*first, rest));
        plain.push(byte);
        json = rest;
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_request_can_provoke_closes_an_upstream() {
        use Fault::{Closed, Doubtful, Filtered, Unfit, UnknownState};
        #[rustfmt::skip]
        let rows = [
            (404, "model_not_found", "The model `m` does not exist.", Some(Closed)),
            (404, "not_found_error", "model: m", Some(Closed)),
            (404, "DeploymentNotFound", "", Some(Closed)),
            (403, "model_not_found", "Project `p` does not have access to model `m`", Some(Closed)),
            (403, "", "You don't have access to the model with the specified model ID.", Some(Closed)),
            (400, "", "This organization has been disabled.", Some(Closed)),
            (403, "model_not_found", "Project `p` does not have access to model `of-a-tool`", Some(Unfit)),
            (404, "", "This is not a chat model", Some(Unfit)),
            (400, "", "messages.1.content.0: Invalid `signature` in `thinking` block", Some(UnknownState)),
            (404, "", "Item with id 'model m does not exist' not found.", Some(UnknownState)),
            (400, "", "Unknown parameter: this organization has been disabled", Some(Doubtful)),
            (400, "content_filter", "", Some(Filtered)),
            (403, "", "Requests to the method GenerateContent are blocked.", Some(Unfit)),
            (403, "", "Your input was flagged", Some(Filtered)),
            (429, "account_deactivated", "", None),
        ];
        for (status, code, message, expected) in rows {
            let body = serde_json::json!({"error": {"code": code, "message": message}}).to_string();
            let status = StatusCode::from_u16(status).unwrap();
            let found = Fault::of(status, &HeaderMap::new(), body.as_bytes(), ("m", true));
            assert_eq!(found, expected, "{body}");
        }
    }

    #[test]
    fn only_errors_about_the_key_are_the_gateways() {
        let rows = [
            (401, "", true),
            (
                403,
                r#"{"Message":"Authentication failed: Please make sure your API Key is valid."}"#,
                true,
            ),
            (
                403,
                r#"{"message":"The security token included in the request is expired"}"#,
                true,
            ),
            (
                403,
                r#"{"error":{"code":"unsupported_country_region_territory"}}"#,
                false,
            ),
            (
                403,
                r#"{"message":"You don't have access to the model with the specified model ID."}"#,
                false,
            ),
            (
                400,
                r#"{"error":{"message":"No.","details":[{"reason":"API_KEY_INVALID"}]}}"#,
                true,
            ),
            (
                400,
                r#"[{"error":{"message":"Please pass a valid API key"}}]"#,
                true,
            ),
            (
                400,
                r#"{"error":{"message":"Unknown name \"API_KEY_INVALID\": API key not valid"}}"#,
                false,
            ),
            (
                429,
                r#"{"error":{"message":"Rate limit reached for this API key"}}"#,
                false,
            ),
        ];
        for (status, body, expected) in rows {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(
                refuses_key(status, &HeaderMap::new(), body.as_bytes()),
                expected,
                "{body}"
            );
        }
    }
}
