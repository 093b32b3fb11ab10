//! What a node answers when a request succeeds.

use crate::Millis;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Send the call now.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct Admitted {
    /// Opaque text with which to release the call, at any node.
    pub grant: String,
    /// The call must be sent within this time after the node has answered.
    pub send_within_ms: Millis,
    /// How long the node had the request.
    pub waited_ms: Millis,
    /// The units that were charged, by dimension.
    pub charged: BTreeMap<String, u64>,
    /// If the request has `upstreams`: the one to which the call has to go.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<String>,
    /// The call has slots: extend it this often until its release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extend_every_ms: Option<Millis>,
    /// If the call still runs after this time, extend it once with `sent_late_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm_after_ms: Option<Millis>,
    /// The first limit with `enforce = false` that would have held the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub would_hold: Option<String>,
    /// True if there is an outage, and nothing has decided this call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ungated: Option<bool>,
    /// True if the call runs on a grant that the node has taken for many calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prepaid: Option<bool>,
    /// For a call with a price: unless it is released or extended within this time, it is booked at its estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<Millis>,
    /// The four fullest of the caller's own limits, fullest first. Missing if it has none, and for a prepaid or ungated call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remaining: Vec<Remaining>,
    /// The cluster's feature level, as far as the node knows. Send the fields that need level 5 only after seeing it here.
    pub feature_level: u32,
}

/// What a caller has left of an enforced limit with `each`, after a call's charge.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct Remaining {
    /// The limit's name.
    pub limit: String,
    /// What the limit counts. `micro_usd` is money, in millionths of a US dollar.
    pub dimension: String,
    /// The account's cap in units, with what was added to it.
    pub cap: u64,
    /// The units that are left.
    pub remaining: u64,
    /// The time until a fixed window is reset, or else until all present use has expired. Missing for credit and slots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resets_in_ms: Option<Millis>,
}

/// What a node knows of the quorum of a target's shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Liveness {
    /// The time since the node's latest evidence of a working quorum, however old. Missing if it has had none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum_age_ms: Option<Millis>,
    /// The cluster's feature level, as far as the node knows. Send the fields that need level 5 only after seeing it here.
    pub feature_level: u32,
}

/// What became of a grant at its release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseStatus {
    /// It has ended now, or its estimate was corrected.
    Applied,
    /// It was released before.
    Already,
    /// It had expired, and its charge remains.
    Expired,
    /// It is forgotten.
    Unknown,
}

/// What a provider did with a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It served it.
    Ok,
    /// It failed for a reason that has nothing to do with limits.
    Failed,
    /// A rate limit refused it. Ask for a new grant, and send it again.
    Throttled,
    /// The provider as a whole has too much to do.
    Overloaded,
    /// Billing refused it, or a quota for a day or longer.
    Exhausted,
    /// It is larger than a limit.
    TooLarge,
}

/// The answer to a release.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Released {
    /// What became of the grant.
    pub status: ReleaseStatus,
    /// What the provider's response means, if the release had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    /// The wait that the provider asks for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_in_ms: Option<Millis>,
    /// After the response of a failure, if the target has upstreams: whether to ask for the call again, avoiding its upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fail_over: Option<bool>,
    /// What the ledger has booked, in US dollars with up to twelve exact decimals.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>)]
    pub price_usd: Option<Box<RawValue>>,
    /// Why that price is an estimate: `no_usage`, `partial`, `no_response`, `expired`, `running`, `background` or
    /// `default_price`. Later releases may add more. Missing if the price is settled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated: Option<&'static str>,
    /// The names in `actual` that no limit counts and no price concerns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignored: Vec<String>,
    /// The cluster's feature level, as far as the node knows. Send the fields that need level 5 only after seeing it here.
    pub feature_level: u32,
}

/// What became of a grant at its extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExtendStatus {
    /// It lives on.
    Extended,
    /// It was released, or has expired.
    Ended,
    /// It is forgotten.
    Unknown,
}

/// The answer to an extension.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct Extended {
    /// What became of the grant.
    pub status: ExtendStatus,
    /// When it now expires; 0 unless it was extended.
    pub expires_in_ms: Millis,
}

/// What a cancel has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CancelStatus {
    /// A place in the queue.
    PlaceDropped,
    /// An unused grant, whose charge is refunded.
    GrantRefunded,
    /// Nothing, because the call had nothing.
    Nothing,
    /// Nothing, because a newer attempt has taken over.
    Stale,
}

/// The answer to a cancel.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct Cancelled {
    /// What was given up.
    pub status: CancelStatus,
}

/// How a reported call was charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReportStatus {
    /// By this report.
    Charged,
    /// By a grant or an estimate that it had already, which is now settled.
    Settled,
    /// By an earlier report or release.
    Already,
    /// Not at all: its target or priority is gone, or it belongs to another principal.
    Dropped,
}

/// The answer to a report.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct Reported {
    /// One for each call, in order.
    pub statuses: Vec<ReportStatus>,
    /// The names in any call's `actual` that no limit counts and no price concerns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignored: Vec<String>,
    /// The cluster's feature level, as far as the node knows. Send the fields that need level 5 only after seeing it here.
    pub feature_level: u32,
}
