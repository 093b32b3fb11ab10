//! Tells whether an upstream's error is about the gateway's own key.
//!
//! Such an error may quote the key, and an SDK would tell its user that their own key is wrong. Other errors with the same statuses,
//! such as a 403 for a region or by a content filter, are for the caller to see.

use http::{HeaderMap, StatusCode};
use serde_json::Value;
use weir_proto::response::{self, ERROR_TYPE_HEADER};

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

#[cfg(test)]
mod tests {
    use super::*;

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
