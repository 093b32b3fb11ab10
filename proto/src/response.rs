//! What a release may carry of a provider's response. A client trims before it sends, so that the release fits into any
//! message, and a node trims what it receives.

use crate::limits::{
    RESPONSE_ERROR_BYTES_MAX, RESPONSE_HEADER_NAME_BYTES_MAX, RESPONSE_HEADER_VALUE_BYTES_MAX,
    RESPONSE_HEADERS_MAX, RESPONSE_NAME_BYTES_MAX, RESPONSE_USAGE_BYTES_MAX,
};
use crate::v1;
use weir_admission::limits::CALLER_DURATION_MAX;

/// As the `error` of a response with the status 0, this says that the call was given up before any timeout. It is billed like any
/// call without an answer, but counts against no upstream.
pub const CALLER_LEFT: &str = "caller_left";

/// A header counts a call's tokens if its name contains this.
const TOKEN_COUNT: &str = "token-count";
/// A header concerns limits or usage if its name contains one of these.
const NAME_PARTS: [&str; 6] = [
    "ratelimit",
    "rate-limit",
    "retry-after",
    "call-limit",
    "errortype",
    TOKEN_COUNT,
];

/// The header in which AWS names the kind of an error.
pub const ERROR_TYPE_HEADER: &str = "x-amzn-errortype";

/// Words with which providers name a credential in a 403, in lower case.
const CREDENTIAL_WORDS: [&str; 18] = [
    "api key",
    "api-key",
    "api_key",
    "apikey",
    "subscription key",
    "access token",
    "bearer token",
    "security token",
    "expiredtoken",
    "invalid token",
    "credential",
    "authenticat",
    "signature",
    "unrecognizedclient",
    "unregistered callers",
    "is not authorized to perform",
    "consumer_suspended",
    "consumer_invalid",
];

/// The fields of Google's 400 about a key, without white space. Its API in OpenAI's form gives a message and no reason. A message
/// that repeats a caller's words has its quotes escaped, and so matches none.
const GOOGLE_KEY_FIELDS: [&str; 4] = [
    r#""reason":"API_KEY_INVALID""#,
    r#""message":"APIkeynotvalid"#,
    r#""message":"APIkeyexpired"#,
    r#""message":"PleasepassavalidAPIkey"#,
];

/// True if an error is about the key with which the call was made, and not about the request. `kind` is the value of
/// [`ERROR_TYPE_HEADER`], or empty.
pub fn refuses_key(status: u32, kind: &str, error: &str) -> bool {
    match status {
        401 => true,
        403 => {
            let text = [kind, " ", error].concat().to_ascii_lowercase();
            CREDENTIAL_WORDS.iter().any(|it| text.contains(it))
        }
        400 if error.contains("API") => {
            let text: String = error.split_ascii_whitespace().collect();
            GOOGLE_KEY_FIELDS.iter().any(|it| text.contains(it))
        }
        _ => false,
    }
}

/// True for the name, in any case, of a header that a release passes on: `date`, and those about limits and usage.
pub fn is_passed_on(header: &str) -> bool {
    header.eq_ignore_ascii_case("date") || NAME_PARTS.iter().any(|part| contains(header, part))
}

/// True for the name, in any case, of a header that counts tokens. A report passes on only those.
pub fn counts_tokens(header: &str) -> bool {
    contains(header, TOKEN_COUNT)
}

fn contains(header: &str, part: &str) -> bool {
    let mut windows = header.as_bytes().windows(part.len());
    windows.any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
}

impl v1::ProviderResponse {
    /// Leaves out the headers that are not [passed on](is_passed_on), and whatever is beyond its bound. Of too many headers
    /// the first by name stay, and of a long error its beginning. Half a header, name or usage object would give wrong
    /// numbers, so those go as a whole.
    pub fn trim(&mut self) {
        let mut kept = 0;
        self.headers.retain(|name, value| {
            let keeps = kept < RESPONSE_HEADERS_MAX
                && name.len() <= RESPONSE_HEADER_NAME_BYTES_MAX
                && value.len() <= RESPONSE_HEADER_VALUE_BYTES_MAX
                && is_passed_on(name);
            kept += usize::from(keeps);
            keeps
        });
        let end = self.error.floor_char_boundary(RESPONSE_ERROR_BYTES_MAX);
        if end < self.error.len() {
            // A release may wait long at a branch, and must not keep the whole text's memory.
            self.error = self.error.get(..end).unwrap_or_default().to_owned();
        }
        if self.usage.len() > RESPONSE_USAGE_BYTES_MAX {
            self.usage = String::new();
        }
        for name in [&mut self.model, &mut self.service_tier] {
            if name.len() > RESPONSE_NAME_BYTES_MAX {
                *name = String::new();
            }
        }
        if self.headers_after_us > CALLER_DURATION_MAX {
            self.headers_after_us = 0;
        }
    }
}
