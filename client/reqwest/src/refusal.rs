//! The response for a call that the policy wants refused with a status of its own.

use http::header::CONTENT_TYPE;
use reqwest::{Response, ResponseBuilderExt, Url};
use serde_json::json;
use weir_client::Error;

/// A 402 in the shape of both OpenAI's and Anthropic's errors, if a spent limit asks for one. Otherwise the error.
pub(crate) fn answer(
    error: Error,
    target: &str,
    url: &Url,
) -> reqwest_middleware::Result<Response> {
    let Error::Rejected(rejection) = &error else {
        return Err(reqwest_middleware::Error::middleware(error));
    };
    let Some(status) = rejection.refuse_with() else {
        return Err(reqwest_middleware::Error::middleware(error));
    };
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
        .header("x-weir-limit", percent_encoded(&rejection.limit))
        .extension(rejection.clone())
        .body(body.to_string());
    match response {
        Ok(response) => Ok(response.into()),
        Err(_) => Err(reqwest_middleware::Error::middleware(error)),
    }
}

fn percent_encoded(name: &str) -> String {
    let encoded = name.bytes().map(|byte| match byte {
        b'%' | ..=b' ' | 0x7f.. => format!("%{byte:02X}"),
        _ => char::from(byte).into(),
    });
    String::from_iter(encoded)
}
