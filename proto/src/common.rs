//! What has to be the same in all clients. Code generated from client/common.toml. DO NOT EDIT.

/// The statuses below 500 after which a routed call fails over, whatever the error says.
pub(crate) const OWN_STATUSES: [u16; 6] = [401, 402, 403, 404, 408, 429];
/// The statuses with which a proxy gives up on a call that may go on behind it.
pub(crate) const PROXY_TIMEOUTS: [u16; 2] = [504, 524];
/// Words of an upstream's own errors, which many providers send as a bad request or in a stream.
#[rustfmt::skip]
pub(crate) const OWN_CAUSES: [&str; 34] = [
    "credit balance", "usage limits", "insufficient_quota", "insufficient balance", "insufficient credit",
    "billing_hard_limit", "billing_not_active", "billing_error", "enable billing", "budget_exceeded", "spend_limit",
    "arrearage", "api key", "api_key_invalid", "invalid_api_key", "has been disabled", "deactivated", "suspended",
    "location is not supported", "overloaded", "rate_limit_error", "rate_limit_exceeded", "throttlingexception",
    "capacity_exceeded", "model_not_found", "model not found", "model not exist", "model_not_available",
    "model_decommissioned", "invalid model", "unknown model", "unknown_model", "not a valid model",
    "model identifier is invalid",
];

// The clients in other languages have copies of these bounds.
const _: () = assert!(weir_admission::limits::NAME_BYTES_MAX == 128);
const _: () = assert!(weir_admission::limits::DIMENSIONS_MAX == 8);
const _: () = assert!(weir_admission::limits::LABELS_MAX == 8);
const _: () = assert!(weir_admission::limits::UPSTREAMS_PER_ASK_MAX == 16);
const _: () = assert!(weir_admission::limits::UNITS_MAX == 70_368_744_177_664);
const _: () = assert!(crate::limits::REPORT_CALLS_MAX == 256);
const _: () = assert!(crate::limits::RESPONSE_HEADERS_MAX == 32);
const _: () = assert!(crate::limits::RESPONSE_HEADER_NAME_BYTES_MAX == 128);
const _: () = assert!(crate::limits::RESPONSE_HEADER_VALUE_BYTES_MAX == 512);
const _: () = assert!(crate::limits::RESPONSE_ERROR_BYTES_MAX == 4096);
const _: () = assert!(crate::limits::RESPONSE_USAGE_BYTES_MAX == 8192);
const _: () = assert!(crate::limits::RESPONSE_USAGE_BYTES_V4_MAX == 2048);
