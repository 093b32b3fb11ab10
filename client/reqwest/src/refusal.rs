//! The response for a call that the policy wants refused with a status of its own.

use http::header::CONTENT_TYPE;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use reqwest::{Response, ResponseBuilderExt, Url};
use serde_json::json;
use weir_client::Error;

/// What is escaped in a limit's name, beside all that is not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// A 402 in the shape of both OpenAI's and Anthropic's errors, if a spent limit asks for one. Otherwise the error.
pub(crate) fn answer(error: Error, target: &str, url: &Url) -> Result<Response, Error> {
    let Error::Rejected(rejection) = &error else {
        return Err(error);
    };
    let Some(status) = rejection.refuse_with() else {
        return Err(error);
    };
    let limit = utf8_percent_encode(&rejection.limit, ENCODED);
    let reason = rejection.reason.as_str();
    let body = json!({"type": "error", "error": {
        "type": "billing_error",
        "code": format!("weir_{reason}"),
        "message": format!("Weir did not admit the call to {target}: {rejection}"),
        "param": null,
        "limit": rejection.limit,
    }});
    let response = http::Response::builder()
        .status(status)
        .url(url.clone())
        .header(CONTENT_TYPE, "application/json")
        .header("x-should-retry", "false")
        .header("x-weir-reason", reason)
        .header("x-weir-limit", limit.to_string())
        .extension(rejection.clone())
        .body(body.to_string());
    response.map(Response::from).map_err(|_| error)
}
