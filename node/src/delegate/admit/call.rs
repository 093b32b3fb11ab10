//! What a frontend asks, and what it is answered.

use crate::delegate::identity::Naming;
use crate::delegate::seal::Ticket;
use crate::error::malformed;
use crate::limits::{LONG_POLL_MAX, SEND_WITHIN_MAX, SEND_WITHIN_MIN};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::error::WireError;
use weir_proto::v1;

/// A call, and how its caller waits for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DelegatedCall {
    pub(crate) target: String,
    pub(crate) tenant: String,
    /// The call's priority; empty if the policy has only one.
    pub(crate) priority: String,
    pub(crate) cost: BTreeMap<String, u64>,
    pub(crate) cost_max: BTreeMap<String, u64>,
    pub(crate) labels: BTreeMap<String, String>,
    /// Set if the call is routed. Boxed, so that other long polls do not carry the room for it.
    pub(crate) upstreams: Option<Box<Upstreams>>,
    pub(crate) naming: Naming,
    /// How long the caller waits for the call's turn.
    pub(crate) wait: Duration,
    /// The call is rejected if it cannot start within this time. With zero it never gets a place in the queue.
    pub(crate) deadline: Option<Duration>,
    /// How much time the caller needs from the answer until the call is sent.
    pub(crate) send_within: Duration,
    /// True if the caller would rather try another node than wait out an election, and has an outage mode of its own.
    pub(crate) fails_over: bool,
    /// True if the caller is a proxy, which sends the call however late the answer comes.
    pub(crate) is_proxied: bool,
    /// The last moment at which an answer is of use. A call that is not started by then is refused, and keeps no charge.
    pub(crate) answer_by: Option<Instant>,
    /// True to learn only whether the call would be admitted. Its permit has no grant.
    pub(crate) is_peek: bool,
    /// True if the caller never tells how the call ends. A prepaid or ungated call then ends at once, and the
    /// permit of a prepaid one has no grant.
    pub(crate) is_never_released: bool,
}

/// What a caller says about the upstreams of its call, not yet checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Upstreams {
    /// Those that the caller can reach.
    pub(crate) listed: Vec<String>,
    /// Those that have failed the call.
    pub(crate) avoid: Vec<String>,
    /// The hash of the call's conversation; 0 without one.
    pub(crate) affinity: u64,
}

/// What becomes of a call.
#[derive(Debug)]
pub(crate) enum Admission {
    /// The call is to be sent now.
    Granted(Permit),
    /// The call has a place in the queue, which the ticket keeps. A peek has neither.
    Deferred(v1::Deferred, Option<String>),
    /// The call is rejected, and has no place.
    Rejected(v1::Rejected),
}

/// Permission to send a call now.
#[derive(Debug)]
pub(crate) struct Permit {
    /// Signed text, of characters that are safe in headers and URLs.
    pub(crate) grant: String,
    /// When the permit was given.
    pub(crate) at: Instant,
    /// The time from `at` within which the call must be sent.
    pub(crate) send_within: Duration,
    /// The answer of the rules. For an ungated call it has only the charge, and for a prepaid one only the call's part.
    pub(crate) admitted: v1::Admitted,
    pub(crate) is_ungated: bool,
    pub(crate) is_prepaid: bool,
}

/// Refuses the ticket of a routed call without upstreams. The call would be granted for none, and escape their limits.
pub(super) fn check_ticket(call: &DelegatedCall, ticket: Option<&Ticket>) -> Result<(), WireError> {
    if ticket.is_some_and(|it| it.is_routed) && call.upstreams.is_none() {
        let rule = "must be repeated with the ticket of a routed call";
        return Err(malformed("upstreams", rule.into()));
    }
    Ok(())
}

/// Refuses a call whose times are out of their bounds.
pub(super) fn check_times(call: &DelegatedCall) -> Result<(), WireError> {
    if call.wait > LONG_POLL_MAX {
        let most = LONG_POLL_MAX.as_millis();
        let rule = format!("must be at most {most}; to wait longer, ask again with the ticket");
        return Err(malformed("wait_ms", rule));
    }
    if !(SEND_WITHIN_MIN..=SEND_WITHIN_MAX).contains(&call.send_within) {
        let (least, most) = (SEND_WITHIN_MIN.as_millis(), SEND_WITHIN_MAX.as_millis());
        return Err(malformed(
            "send_within_ms",
            format!("must be {least} to {most}"),
        ));
    }
    Ok(())
}
