//! Whether a routed call should go to another upstream after an error. A node says so in the answer to the call's release.

use crate::common::{OWN_CAUSES, OWN_STATUSES, PROXY_TIMEOUTS};
use crate::v1::ProviderResponse;

/// True for a status with which a proxy gives up on a call. The call may go on behind it and be billed, so it is not sent again.
pub fn is_proxy_timeout(status: u16) -> bool {
    PROXY_TIMEOUTS.contains(&status)
}

/// True if an upstream has turned a call down for a cause of its own. The body counts only with the status of an error.
pub fn is_refusal(status: u16, body: &[u8]) -> bool {
    let names_own_cause = || {
        let text = String::from_utf8_lossy(body).to_ascii_lowercase();
        OWN_CAUSES.iter().any(|it| text.contains(it))
    };
    status >= 400
        && !is_proxy_timeout(status)
        && (status >= 500 || OWN_STATUSES.contains(&status) || names_own_cause())
}

/// True if another upstream may serve the call that got this response, and its own certainly has not. An error within a
/// success counts like the status that it stands for, unless output has come before it.
pub fn follows(response: &ProviderResponse) -> bool {
    // Only a stream's output is measured. Any other answer shows its output by its usage.
    let has_output = (response.output_bytes).map_or(!response.usage.is_empty(), |it| it > 0);
    let status = match u16::try_from(response.status).unwrap_or_default() {
        200..300 if !response.error.is_empty() && !has_output => status_of_event(&response.error),
        status => status,
    };
    is_refusal(status, response.error.as_bytes())
}

/// Gemini and OpenRouter give the status as the error's code, and Anthropic and OpenAI have types for failures of their servers.
fn status_of_event(error: &str) -> u16 {
    let codes = error.split(r#""code":"#).skip(1);
    let digits = codes.filter_map(|it| it.split(|it: char| !it.is_ascii_digit()).next());
    let own = (digits.filter_map(|it| it.parse().ok())).find(|it| (400..600).contains(it));
    let is_servers = error.contains(r#""api_error""#) || error.contains(r#""server_error""#);
    own.unwrap_or(if is_servers { 500 } else { 400 })
}
