//! Which errors are an upstream's own, so that another upstream may serve the same call. All clients have to agree.

use weir_proto::response::is_proxy_timeout;

/// Many providers give these causes the status of a bad request.
const PHRASES: &[&str] = &[
    // Billing.
    "credit balance",
    "usage limits",
    "insufficient_quota",
    "insufficient balance",
    "insufficient credit",
    "billing_hard_limit",
    "billing_not_active",
    "billing_error",
    "enable billing",
    "budget_exceeded",
    "spend_limit",
    "arrearage",
    // The key or the account.
    "api key",
    "api_key_invalid",
    "invalid_api_key",
    "has been disabled",
    "deactivated",
    "suspended",
    "location is not supported",
    // Overload.
    "overloaded",
    "rate_limit_error",
    "rate_limit_exceeded",
    "throttlingexception",
    "capacity_exceeded",
    // The model.
    "model_not_found",
    "model not found",
    "model not exist",
    "model_not_available",
    "model_decommissioned",
    "invalid model",
    "unknown model",
    "unknown_model",
    "not a valid model",
    "model identifier is invalid",
];

/// True if an upstream has turned a call down for a cause of its own. The body counts only with the status of an error.
pub(super) fn blames_upstream(status: u16, body: &[u8]) -> bool {
    match status {
        0..=399 => false,
        401..=404 | 408 | 429 | 500.. => !is_proxy_timeout(status),
        _ => {
            let text = String::from_utf8_lossy(body).to_ascii_lowercase();
            PHRASES.iter().any(|it| text.contains(it))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::blames_upstream;

    #[test]
    fn an_upstream_is_blamed_as_in_the_other_clients() {
        for line in include_str!("../../conformance/failover.txt").lines() {
            let (expected, rest) = line.split_once(' ').unwrap();
            let (status, body) = rest.split_once(' ').unwrap();
            let is_blamed = blames_upstream(status.parse().unwrap(), body.as_bytes());
            assert_eq!(is_blamed, expected == "yes", "{line}");
            assert!(!blames_upstream(200, body.as_bytes()));
        }
    }
}
