//! The gateway's own errors, in the shape of each API, because an SDK may lose the message of any other shape.

use crate::config::Api;
use crate::limits::{QUOTED_BYTES_MAX, RETRY_ADVISED_MAX};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};
use std::time::Duration;
use weir_client::{Error, RejectReason, Rejection};

#[cfg(test)]
mod tests;

/// Stands between a sentence for the caller and the message of the cluster.
const DETAIL: &str = ". In detail: ";

/// Why the gateway itself answers a call with an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The cause, for programs.
    pub cause: Cause,
    /// What is wrong and what helps, for people. In a response it begins with "Weir".
    pub message: String,
    /// When the same call may succeed, if that is known.
    pub retry_after: Option<Duration>,
    /// The limit that is in the way, if one is.
    pub limit: Option<String>,
}

/// The kinds of refusal. Each has one status, because some SDKs decide by the status alone whether to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The call has no key.
    KeyMissing,
    /// The cluster does not know the key.
    KeyUnknown,
    /// The key has expired.
    KeyExpired,
    /// The call has two different keys.
    KeysDiffer,
    /// The key or the route does not permit the model, tenant, path or field.
    Forbidden,
    /// No route has the path, or no upstream the model.
    NoRoute,
    /// The call is malformed, or has no price.
    Malformed,
    /// The body is too large.
    TooLarge,
    /// The body has an encoding that the gateway cannot decode.
    Encoding,
    /// The request did not arrive in time.
    Timeout,
    /// The caller wants a WebSocket.
    Upgrade,
    /// The call costs more than a limit's cap.
    NeverFits,
    /// A budget is spent, or a limit with `refuse_with = 402`.
    Spent(RejectReason),
    /// A queue is full, or the call could not start in time.
    NoRoom(RejectReason),
    /// The call has waited for as long as it may.
    WaitOver,
    /// The tenant has its whole share of the gateway.
    TenantBusy,
    /// The gateway or the cluster has too much to do.
    Overloaded,
    /// The gateway is stopping.
    Draining,
    /// The cluster does not answer.
    ClusterSilent,
    /// The operator has to correct something.
    Misconfigured,
    /// A fault in Weir.
    Internal,
    /// The upstream cannot be reached.
    UpstreamUnreachable,
    /// The upstream refuses the gateway's own key.
    UpstreamRefusedKey,
    /// The upstream says that the gateway's account is unpaid, or has used up its quota.
    UpstreamRefusedAccount,
    /// The upstream has been silent for too long.
    UpstreamSilent,
}

impl Cause {
    /// The name in `x-weir-reason` and in metrics. Rejections have the names that the clients' transports give them.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::KeyMissing => "key_missing",
            Cause::KeyUnknown => "key_unknown",
            Cause::KeyExpired => "key_expired",
            Cause::KeysDiffer => "keys_differ",
            Cause::Forbidden => "forbidden",
            Cause::NoRoute => "no_route",
            Cause::Malformed => "malformed",
            Cause::TooLarge => "too_large",
            Cause::Encoding => "encoding",
            Cause::Timeout => "timeout",
            Cause::Upgrade => "upgrade",
            Cause::NeverFits => "never_fits",
            Cause::Spent(reason) | Cause::NoRoom(reason) => reason.as_str(),
            Cause::WaitOver => "deadline_passed",
            Cause::TenantBusy => "tenant_busy",
            Cause::Overloaded => "overloaded",
            Cause::Draining => "draining",
            Cause::ClusterSilent => "cluster_silent",
            Cause::Misconfigured => "misconfigured",
            Cause::Internal => "internal",
            Cause::UpstreamUnreachable => "upstream_unreachable",
            Cause::UpstreamRefusedKey => "upstream_refused_key",
            Cause::UpstreamRefusedAccount => "upstream_refused_account",
            Cause::UpstreamSilent => "upstream_silent",
        }
    }

    /// The status of the response.
    pub fn status(self) -> StatusCode {
        match self {
            Cause::Malformed | Cause::NeverFits => StatusCode::BAD_REQUEST,
            Cause::KeyMissing | Cause::KeyUnknown | Cause::KeyExpired | Cause::KeysDiffer => {
                StatusCode::UNAUTHORIZED
            }
            Cause::Spent(_) => StatusCode::PAYMENT_REQUIRED,
            Cause::Forbidden => StatusCode::FORBIDDEN,
            Cause::NoRoute => StatusCode::NOT_FOUND,
            Cause::Timeout => StatusCode::REQUEST_TIMEOUT,
            Cause::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Cause::Encoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Cause::Upgrade => StatusCode::UPGRADE_REQUIRED,
            Cause::NoRoom(_)
            | Cause::WaitOver
            | Cause::TenantBusy
            | Cause::UpstreamRefusedAccount => StatusCode::TOO_MANY_REQUESTS,
            Cause::Misconfigured | Cause::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Cause::UpstreamUnreachable | Cause::UpstreamRefusedKey => StatusCode::BAD_GATEWAY,
            Cause::Overloaded | Cause::Draining | Cause::ClusterSilent => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Cause::UpstreamSilent => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    /// What the gateway's operator can do about it.
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Cause::KeyMissing | Cause::KeyUnknown | Cause::KeyExpired => {
                "Make a key for the caller."
            }
            Cause::Forbidden => {
                "Make a key that permits this, or add it to `allow` in the gateway's route."
            }
            Cause::NoRoute => "Correct the caller's base URL or model, or add an upstream for it.",
            Cause::Malformed => {
                "Give the model a price if it lacks one. Otherwise the caller has to correct its request."
            }
            Cause::KeysDiffer | Cause::Encoding | Cause::Timeout => {
                "The caller has to correct its request."
            }
            Cause::TooLarge => "Raise `body_max` in the gateway's file.",
            Cause::Upgrade => "Nothing, if the caller goes on over HTTP, as Codex does.",
            Cause::NeverFits => "Raise the limit, or have the caller make smaller calls.",
            Cause::Spent(_) => "Raise the tenant's cap or top it up, or wait for the reset.",
            Cause::NoRoom(_) | Cause::WaitOver => {
                "Raise the limit that the target's page shows to be full, or `wait_max` in the gateway's file."
            }
            Cause::TenantBusy | Cause::Overloaded | Cause::Draining => {
                "Add a gateway, or have the caller make fewer calls at once."
            }
            Cause::ClusterSilent => "Bring a majority of the nodes back.",
            Cause::Misconfigured | Cause::Internal => {
                "Read the gateway's log, and run `weir gateway --check`."
            }
            Cause::UpstreamUnreachable | Cause::UpstreamSilent => {
                "Check the upstream, its URL and the network."
            }
            Cause::UpstreamRefusedKey => "Replace the provider's key.",
            Cause::UpstreamRefusedAccount => {
                "Pay the provider or raise its quota, and run `weir ctl resume`."
            }
        }
    }

    /// True if the same call can succeed later without anybody changing anything.
    fn is_passing(self) -> bool {
        let is_lasting = matches!(
            self,
            Cause::Misconfigured
                | Cause::UpstreamRefusedAccount
                | Cause::NoRoom(RejectReason::NeverFits)
        );
        !is_lasting && matches!(self.status().as_u16(), 408 | 429 | 500..)
    }
}

impl Refusal {
    /// A refusal that names no wait and no limit.
    pub fn new(cause: Cause, message: impl Into<String>) -> Refusal {
        Refusal {
            cause,
            message: message.into(),
            retry_after: None,
            limit: None,
        }
    }

    pub(crate) fn malformed(message: impl Into<String>) -> Refusal {
        Refusal::new(Cause::Malformed, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Refusal {
        Refusal::new(Cause::Forbidden, message)
    }

    /// Says when the same call may succeed.
    #[must_use]
    pub fn retry_after(mut self, wait: Duration) -> Refusal {
        self.retry_after = Some(wait);
        self
    }

    /// Replaces the cluster's own words about a spent limit, if the message has any.
    pub(crate) fn replace_detail(&mut self, plain: &str) {
        if let Some((start, _)) = self.message.split_once(DETAIL) {
            self.message = format!("{start}. {plain}");
        }
    }

    /// Stands for an error about the gateway's account at `upstream`, whose text would tell the caller to buy credit. `wait` is
    /// zero unless the provider names one.
    pub(crate) fn of_account(upstream: &str, wait: Duration) -> Refusal {
        let message = format!(
            "the upstream {upstream:?} says that the gateway's account is unpaid or has used up its quota. Your budget is not at \
             fault; the gateway's operator has to pay or to raise the quota, and can then run `weir ctl resume`"
        );
        Refusal {
            retry_after: Some(wait).filter(|it| !it.is_zero()),
            ..Refusal::new(Cause::UpstreamRefusedAccount, message)
        }
    }

    /// The refusal of a call whose admission to `target` has failed.
    pub fn of_client(error: &Error, target: &str) -> Refusal {
        let not_yours = "Your key is not at fault; the gateway's operator has to correct this";
        let (cause, why) = match error {
            Error::Rejected(rejection) => return Refusal::of_rejection(rejection, target),
            Error::Invalid { message } => (Cause::Malformed, message.clone()),
            Error::DeadlinePassed => (
                Cause::WaitOver,
                "its turn did not come within the time that it may wait".to_owned(),
            ),
            Error::TargetUnknown { .. } => (
                Cause::Misconfigured,
                format!("the cluster has no such target. {not_yours}, with `weir ctl apply`"),
            ),
            Error::Denied { message } => (
                Cause::Misconfigured,
                format!(
                    "the cluster refuses the gateway's own credential ({message}). {not_yours}"
                ),
            ),
            // The client's message names the addresses of nodes, which are no business of callers.
            Error::Unavailable { .. } => (
                Cause::ClusterSilent,
                "the cluster does not answer".to_owned(),
            ),
            Error::Overloaded | Error::Full { .. } => (Cause::Overloaded, error.to_string()),
            Error::Conflict { .. } | Error::Internal { .. } => (Cause::Internal, error.to_string()),
        };
        Refusal::new(cause, not_admitted(target, &why))
    }

    fn of_rejection(rejection: &Rejection, target: &str) -> Refusal {
        let reason = rejection.reason;
        let cause = match reason {
            _ if rejection.is_budget_spent() || rejection.refuse_with().is_some() => {
                Cause::Spent(reason)
            }
            RejectReason::NeverFits if !rejection.is_spent() => Cause::NeverFits,
            // The gateway draws the ids, so no caller can cause these.
            RejectReason::IdConflict | RejectReason::Stale => Cause::Internal,
            RejectReason::NeverFits
            | RejectReason::QueueFull
            | RejectReason::TenantQueueFull
            | RejectReason::Deadline
            | RejectReason::Other => Cause::NoRoom(reason),
        };
        let earliest_in = Some(rejection.earliest_in).filter(|it| !it.is_zero());
        let wait = rejection.ask_again_in().or(earliest_in);
        Refusal {
            cause,
            message: not_admitted(target, &explained(rejection)),
            retry_after: wait.filter(|_| cause.is_passing()),
            limit: Some(rejection.limit.clone()).filter(|it| !it.is_empty()),
        }
    }

    /// The response in the shape of the API's own errors.
    pub fn response(&self, api: Api) -> Response<Bytes> {
        let status = self.cause.status();
        let is_busy = matches!(status.as_u16(), 429 | 503) && self.cause.is_passing();
        let wait = (self.retry_after).or(is_busy.then_some(Duration::from_secs(1)));
        let seconds = wait.map(|it| it.as_millis().div_ceil(1_000).max(1));
        let seconds = seconds.map(|it| u64::try_from(it).unwrap_or(u64::MAX));
        let mut response = Response::new(Bytes::from(self.body(api, seconds).to_string()));
        *response.status_mut() = status;
        let (headers, text) = (response.headers_mut(), HeaderValue::from_static);
        headers.insert(CONTENT_TYPE, text("application/json"));
        headers.insert("x-weir-reason", text(self.cause.as_str()));
        if let Some(limit) = &self.limit {
            headers.insert("x-weir-limit", header_text(limit));
        }
        if let Some(seconds) = seconds {
            headers.insert(RETRY_AFTER, seconds.into());
        }
        if !self.cause.is_passing() || wait.is_some_and(|it| it > RETRY_ADVISED_MAX) {
            headers.insert("x-should-retry", text("false"));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, text("Bearer"));
        }
        if api == Api::Bedrock {
            headers.insert("x-amzn-errortype", text(kind_of(api, status)));
        }
        response
    }

    fn body(&self, api: Api, retry_after_s: Option<u64>) -> Value {
        let begins_well = self.message.starts_with("Weir");
        let start = if begins_well { "" } else { "Weir: " };
        let message = format!("{start}{}", self.message);
        let status = self.cause.status();
        let kind = kind_of(api, status);
        match api {
            // The SDKs of OpenAI and Anthropic both read this shape, which the clients' transports use too.
            Api::OpenAi | Api::Azure | Api::Anthropic | Api::Http => {
                let code = format!("weir_{}", self.cause.as_str());
                json!({"type": "error", "error": {
                    "type": kind, "code": code, "message": message, "param": null, "limit": self.limit,
                }})
            }
            Api::Gemini => {
                let details = Vec::from_iter(retry_after_s.map(|it| {
                    json!({"@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": format!("{it}s")})
                }));
                json!({"error": {"code": status.as_u16(), "message": message, "status": kind, "details": details}})
            }
            Api::Bedrock => json!({"message": message}),
        }
    }
}

/// The cluster's message, which speaks of the policy's keys, after a sentence for a caller who has never seen those.
fn explained(rejection: &Rejection) -> String {
    // The client's last notes call a limit spent even if it has room for a smaller call.
    let notes = (rejection.message.rsplit_once(" (the ")).filter(|_| rejection.is_spent());
    let detail = notes.map_or(rejection.message.as_str(), |(detail, _)| detail);
    // The gateway derives `cost_max` from the request, and only an operator can change the policy.
    let detail = detail.replace(
        "a lower cost_max or reserve_max",
        "a lower maximum of output tokens, such as max_tokens,",
    );
    let plain = match rejection.limit.as_str() {
        "provider:unpaid" => {
            "the provider has refused the bill of the gateway's account, so calls to it are held. Your budget is not at fault; \
             the gateway's operator has to pay, and can then run `weir ctl resume`"
        }
        "provider:exhausted" => {
            "the provider says that the quota of the gateway's account is used up"
        }
        "provider:retry-after" => "the provider has asked for a pause",
        _ if rejection.needs_top_up() => "too little credit is left for this call",
        _ if rejection.is_budget_spent() => "too little of the budget is left for this call",
        _ if rejection.is_spent() => "too little of the quota is left for this call",
        _ => return detail,
    };
    format!("{plain}{DETAIL}{detail}")
}

fn not_admitted(target: &str, why: &str) -> String {
    format!("Weir did not admit the call to {target}: {why}")
}

/// What an API calls an error with this status.
#[rustfmt::skip]
fn kind_of(api: Api, status: StatusCode) -> &'static str {
    let [common, gemini, bedrock] = match status.as_u16() {
        401 => ["authentication_error", "UNAUTHENTICATED", "UnrecognizedClientException"],
        402 => ["billing_error", "FAILED_PRECONDITION", "ServiceQuotaExceededException"],
        403 => ["permission_error", "PERMISSION_DENIED", "AccessDeniedException"],
        404 => ["not_found_error", "NOT_FOUND", "ResourceNotFoundException"],
        408 => ["timeout_error", "DEADLINE_EXCEEDED", "RequestTimeoutException"],
        413 => ["request_too_large", "INVALID_ARGUMENT", "ValidationException"],
        429 => ["rate_limit_error", "RESOURCE_EXHAUSTED", "ThrottlingException"],
        502 | 503 => ["api_error", "UNAVAILABLE", "ServiceUnavailableException"],
        504 => ["timeout_error", "DEADLINE_EXCEEDED", "ModelTimeoutException"],
        500.. => ["api_error", "INTERNAL", "InternalServerException"],
        _ => ["invalid_request_error", "INVALID_ARGUMENT", "ValidationException"],
    };
    match api {
        Api::OpenAi | Api::Azure | Api::Anthropic | Api::Http => common,
        Api::Gemini => gemini,
        Api::Bedrock => bedrock,
    }
}

/// Any name as the value of a header, in percent-encoding.
pub(crate) fn header_text(name: &str) -> HeaderValue {
    const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');
    let text = utf8_percent_encode(name, ENCODED).to_string();
    HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""))
}

/// A caller's text for a message: in quotes, without control characters, and cut if it is long.
pub(crate) fn quoted(text: &str) -> String {
    let (start, rest) = text.split_at(text.floor_char_boundary(QUOTED_BYTES_MAX));
    format!("{start:?}{}", if rest.is_empty() { "" } else { "..." })
}
