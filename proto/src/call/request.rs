//! The requests of workers before they are checked. `admission.proto` has the full contract of each field.

use super::{NameCache, Unparsed};
use crate::convert::call::{admit, cancel, extend, release, report};
use crate::convert::{RequestContext, Violations};
use std::collections::BTreeMap;
use weir_admission::{Admit, DimensionName, GrantId, Operation, ShardId, WorkerOperation};

/// A request for one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Asks whether a call may start.
    Admit(Ask),
    /// Ends a grant.
    Release(Release),
    /// Gives up a place in the queue or an unused grant.
    Cancel(Cancel),
    /// Keeps a grant alive.
    Extend(Extend),
    /// Charges a call that was sent without a grant.
    Report(UngatedCall),
}

impl Request {
    /// The operation that this request stands for. `names` spares repeated names their check and their allocation.
    /// It ignores the response in a release or a report: see [`Release::check`].
    ///
    /// # Errors
    /// Every field that breaks a rule.
    pub fn check(
        self,
        names: &mut NameCache,
        context: RequestContext<'_>,
    ) -> Result<Operation, Violations> {
        Ok(match self {
            Request::Admit(ask) => admit::check(Some(names), &ask, context)?.into(),
            Request::Release(it) => release::check(Some(names), it, context)?.0.into(),
            Request::Cancel(it) => {
                Operation::Worker(WorkerOperation::Cancel(cancel::check(it, context)?.into()))
            }
            Request::Extend(it) => extend::check(&it, context)?.into(),
            Request::Report(call) => call.check(context)?.0,
        })
    }

    /// The dimension that the provider named in its 429, if this is such a release.
    pub fn throttled_dimension(&self) -> Option<DimensionName> {
        let Request::Release(release) = self else {
            return None;
        };
        let name = &release.throttled_dimension;
        // The usual case is none.
        (!name.is_empty()).then(|| DimensionName::new(name).ok())?
    }
}

/// Asks whether an attempt of a call may start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ask {
    /// The target that is called.
    pub target: String,
    /// The tenant that is charged.
    pub tenant: String,
    /// A priority of the target's policy. May be empty if the policy has only one.
    pub priority: String,
    /// The caller's id of the call, the same in all its retries.
    pub admission_id: String,
    /// One intention to send: random and not 0.
    pub attempt: u64,
    /// The number of this ask within its attempt, from 1.
    pub ask: u32,
    /// Units by dimension: the estimate, or its lower bound where `cost_max` has the dimension too.
    pub cost: BTreeMap<String, u64>,
    /// Upper bounds of the cost, by dimension.
    pub cost_max: BTreeMap<String, u64>,
    /// Facts about the call, on which all asks with its id must agree.
    pub labels: BTreeMap<String, String>,
    /// The ask is rejected if the call cannot start within this time; 0 for no deadline.
    pub deadline_us: u64,
    /// True to get the decision without changing anything.
    pub dry_run: bool,
    /// True to be woken when the turn of a deferred call is near. Only a session can be.
    pub wake: bool,
    /// The reply window that the caller wants; 0 lets the cluster choose.
    pub answer_within_us: u64,
    /// With 2 or more, asks for a prepaid grant for up to this many calls, each with the costs above.
    pub calls: u32,
    /// True to be told with an admission what the caller has left.
    pub with_remaining: bool,
    /// The upstreams among which the rules choose; empty if the caller chooses.
    pub upstreams: Vec<String>,
    /// The upstreams that have failed this call.
    pub avoid: Vec<String>,
    /// A hash of the call's conversation; 0 without one.
    pub affinity: u64,
    /// True if the caller promises heartbeats while its call runs.
    pub sends_heartbeats: bool,
}

/// Identifies a grant to the caller that owns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grant {
    /// The shard of the grant's target.
    pub shard: ShardId,
    /// The grant's id within its shard.
    pub id: GrantId,
}

impl Grant {
    /// The grant with this id in this shard.
    pub fn new(shard: ShardId, id: GrantId) -> Grant {
        Grant { shard, id }
    }
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// The provider served the call.
    Ok,
    /// The provider answered 429.
    Throttled,
    /// The call was sent and failed in another way.
    Failed,
    /// The call was certainly not sent, so its charge is refunded.
    NotSent,
}

/// Ends a grant, and says what its call used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Release {
    /// The target of the grant.
    pub target: String,
    /// The grant to end. It is required.
    pub grant: Option<Grant>,
    /// Units used, by dimension. A missing dimension keeps its estimate.
    pub actual: BTreeMap<String, u64>,
    /// How the call ended. It is required without a response or `prepaid`.
    pub outcome: Option<Ending>,
    /// With [`Ending::Throttled`], the provider's Retry-After.
    pub retry_after_us: u64,
    /// With [`Ending::Throttled`], the dimension that the provider named, if any.
    pub throttled_dimension: String,
    /// How long after its start the call was sent, at most; 0 if unknown.
    pub sent_late_us: u64,
    /// The provider's response. The other fields win over what it tells.
    pub response: Option<Box<ProviderResponse>>,
    /// A step of a prepaid grant. `actual` is then the total of its ended calls, and the outcome that of one of them.
    pub prepaid: Option<Box<PrepaidUse>>,
    /// With [`Ending::NotSent`], true if no connection to the upstream could be made.
    pub connection_failed: bool,
}

/// What has become of the calls of a prepaid grant, in totals since it began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PrepaidUse {
    /// The number of this report, from 1.
    pub step: u32,
    /// Calls started.
    pub started: u32,
    /// The started calls that have ended.
    pub ended: u32,
    /// The charge of the calls that still run, by dimension.
    pub running: BTreeMap<String, u64>,
    /// Ended calls that the provider answered with 429.
    pub throttled: u32,
    /// Ended calls that failed in another way.
    pub failed: u32,
    /// The sum of the costs of the ended calls that were served and have reported their use.
    pub cost: BTreeMap<String, u64>,
    /// The sum of the upper bounds of the calls in `cost`.
    pub cost_max: BTreeMap<String, u64>,
    /// The sum of the use of the calls in `cost`.
    pub used: BTreeMap<String, u64>,
    /// The number of calls in `cost`, `cost_max` and `used`. If it is 0 and `cost` has a sum, the sums are over all
    /// ended calls that were served.
    pub reported: u32,
    /// The part of the release's `actual` that falls to the throttled calls.
    pub refused: BTreeMap<String, u64>,
    /// The release's `actual` as the limits that follow the provider count it, in the dimensions where that differs.
    pub counted: BTreeMap<String, u64>,
    /// The prices of the ended calls, if the holder has billed each by itself.
    pub bill: Option<PrepaidBill>,
}

/// The totals of the ended calls of a prepaid grant, each priced by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PrepaidBill {
    /// The sum of the prices that are no estimates.
    pub settled_pico_usd: u64,
    /// The sum of the other prices.
    pub estimated_pico_usd: u64,
    /// The number of calls in `estimated_pico_usd`.
    pub estimated_calls: u32,
    /// The use of the calls as the limits that we enforce count it.
    pub own: BTreeMap<String, u64>,
}

impl Release {
    /// The operation that this release stands for, and its response if the call was sent. Until that is parsed and
    /// [completes](Unparsed::complete) the operation, a call without an outcome counts as failed.
    ///
    /// # Errors
    /// Every field that breaks a rule. The response breaks none: it is trimmed to its bounds.
    pub fn check(
        self,
        names: &mut NameCache,
        context: RequestContext<'_>,
    ) -> Result<(Operation, Option<Unparsed>), Violations> {
        let (release, unparsed) = release::check(Some(names), self, context)?;
        Ok((release.into(), unparsed))
    }
}

/// The parts of a provider's HTTP response that concern limits and usage, not yet parsed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProviderResponse {
    /// The HTTP status; 0 if none came.
    pub status: u32,
    /// The time from sending the call to the headers; 0 if unknown.
    pub headers_after_us: u64,
    /// The date, and the headers about limits and usage.
    pub headers: BTreeMap<String, String>,
    /// The beginning of the body of an error, or of an error event.
    pub error: String,
    /// The usage object, as JSON.
    pub usage: String,
    /// True if the body was not read to its end.
    pub partial: bool,
    /// The model that the response names, if any.
    pub model: String,
    /// The service tier that the response names, if any.
    pub service_tier: String,
    /// Of a stream, the bytes of generated text, reasoning and arguments that have arrived.
    pub output_bytes: Option<u64>,
    /// True if the call has started a batch or other work that ends later.
    pub background: bool,
    /// What a gateway knows from the call's request.
    pub request: Option<crate::v1::SentRequest>,
}

/// Gives up the place in the queue or the unused grant of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cancel {
    /// The target of the ask.
    pub target: String,
    /// The tenant of the ask.
    pub tenant: String,
    /// The call's id, as in the ask.
    pub admission_id: String,
    /// The attempt, as in the ask.
    pub attempt: u64,
    /// The number of the last ask that was sent. Newer ones are not affected.
    pub ask: u32,
}

/// Keeps the grant of a long call alive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extend {
    /// The target of the grant.
    pub target: String,
    /// The grant to extend. It is required.
    pub grant: Option<Grant>,
    /// How late the call was sent, as in a [`Release`].
    pub sent_late_us: u64,
}

/// A call that was sent without a grant, and is charged afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UngatedCall {
    /// The target that was called.
    pub target: String,
    /// The tenant that is charged.
    pub tenant: String,
    /// The call's priority; empty for the lowest of the target's policy.
    pub priority: String,
    /// The call's id, as in an [`Ask`].
    pub admission_id: String,
    /// The call's attempt, as in an [`Ask`].
    pub attempt: u64,
    /// Units used, by dimension. They win over what the response tells.
    pub actual: BTreeMap<String, u64>,
    /// How long ago the call was sent.
    pub age_us: u64,
    /// The call's labels, as in an [`Ask`].
    pub labels: BTreeMap<String, String>,
    /// How the call ended. By default what the response says, or else [`Ending::Ok`].
    pub outcome: Option<Ending>,
    /// The provider's response, as in a [`Release`].
    pub response: Option<Box<ProviderResponse>>,
    /// As in an [`Ask`], but it may be empty. A dimension whose use is unknown is estimated from it.
    pub cost: BTreeMap<String, u64>,
    /// As in an [`Ask`].
    pub cost_max: BTreeMap<String, u64>,
    /// True if the call has not ended. A later report of the same attempt corrects its estimate.
    pub running: bool,
}

impl UngatedCall {
    /// Like [`Release::check`], for a reported call.
    ///
    /// # Errors
    /// Every field that breaks a rule.
    pub fn check(
        self,
        context: RequestContext<'_>,
    ) -> Result<(Operation, Option<Unparsed>), Violations> {
        let (report, unparsed) = report::check_one(self, context)?;
        Ok((report.into(), unparsed))
    }
}

/// One of many requests on a stream.
#[derive(Debug, PartialEq)]
pub struct Numbered {
    /// Identifies the request in its answer.
    pub sequence: u64,
    /// How long the caller waits for the answer; 0 for no limit.
    pub timeout_us: u64,
    /// The operation that is requested.
    pub operation: Requested,
}

/// What a request on a stream asks for.
#[derive(Debug, PartialEq)]
pub enum Requested {
    /// A valid ask that the caller may make as it is. Its names are ASCII, and so have no other spelling.
    Checked(Box<Admit>),
    /// Anything else, still to be checked; `None` for a kind that this node does not know.
    Unchecked(Option<Box<Request>>),
}

impl Requested {
    /// True for an ask, checked or not.
    pub fn is_ask(&self) -> bool {
        match self {
            Requested::Checked(_) => true,
            Requested::Unchecked(request) => matches!(request.as_deref(), Some(Request::Admit(_))),
        }
    }
}
