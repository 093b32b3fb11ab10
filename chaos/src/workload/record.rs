//! What the callers of a simulated run saw. Times are microseconds of simulated time, unless they say otherwise.

use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;
use weir_client::provider::Verdict;
use weir_kit::history::{History, RecordedCall};
use weir_proto::error::Reason;
use weir_proto::v1::{self, admit_response::Decision};

/// The callers' side of a run. `Display` prints it in order of time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Record {
    /// Every request of gRPC that was sent without the library, in that order.
    pub exchanges: Vec<Exchange>,
    /// Likewise for the HTTP API.
    pub http: Vec<HttpExchange>,
    /// Every logical call. Those of raw and HTTP callers have no mode.
    pub history: History,
    /// Ungated calls that the library gave up reporting.
    pub reports_lost: u64,
    /// The responses that workers have passed on.
    pub responses: Vec<Responded>,
    /// The calls that were sent to the target for prepaid calls. They have no ids, and are not in the history.
    pub prepaid: Vec<Prepaid>,
    /// Releases and cancels that the clients of these calls gave up.
    pub prepaid_releases_lost: u64,
    /// The calls that a crowd has sent. They are not in the history.
    pub crowd: Vec<CrowdCall>,
    pub(super) counts: BTreeMap<&'static str, u64>,
}

/// A call of a client that prepays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepaid {
    /// Whose it is.
    pub tenant: &'static str,
    /// When it was sent.
    pub sent_us: u64,
    /// When it arrived, by the provider's clock.
    pub at_us: u64,
    /// The tokens that it has used.
    pub tokens: u64,
}

/// A call that a crowd has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrowdCall {
    /// When it was sent.
    pub sent_us: u64,
    /// When it arrived, by the provider's clock.
    pub at_us: u64,
    /// True if it had no grant.
    pub is_ungated: bool,
}

/// A provider's response to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Responded {
    /// The call.
    pub admission: String,
    /// What the provider did with it.
    pub meant: Verdict,
    /// The tokens that it has used.
    pub tokens: u64,
    /// The verdict that a node has told its worker, if one answered.
    pub told: Option<Verdict>,
}

/// When a caller did or saw something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Its rank among all moments. A simulation has one thread, so this is exact even within a tick.
    pub order: u64,
    /// Its time.
    pub at_us: u64,
}

/// One request to one node.
#[derive(Clone, Debug, PartialEq)]
pub struct Exchange {
    /// Index of the node among the endpoints.
    pub node: usize,
    /// Just before it was sent.
    pub sent: Moment,
    /// What was sent.
    pub request: Request,
    /// What its caller knows of the answer beforehand.
    pub expect: Expect,
    /// `None` if none came.
    pub reply: Option<(Moment, Reply)>,
}

/// One request of the HTTP API to one node.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpExchange {
    /// Index of the node among the endpoints.
    pub node: usize,
    /// Just before it was sent.
    pub sent: Moment,
    /// Where it was posted.
    pub path: &'static str,
    /// What was posted.
    pub body: Value,
    /// `None` if its caller has hung up, or the connection has ended.
    pub reply: Option<(Moment, HttpReply)>,
}

/// An answer of the HTTP API.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpReply {
    /// The HTTP status.
    pub status: u16,
    /// Its JSON, or else its text.
    pub body: Value,
}

impl HttpReply {
    /// True for a success, a deferral or a rejection.
    pub fn is_decided(&self) -> bool {
        matches!(self.status, 200 | 409 | 422 | 429)
    }

    /// True if it lets a call through in an outage.
    pub fn is_ungated(&self) -> bool {
        self.body["ungated"] == true
    }

    /// That of its problem; empty for a success.
    pub fn reason(&self) -> &str {
        self.body["reason"].as_str().unwrap_or("")
    }

    /// The value of a field in milliseconds; zero if it is missing.
    pub fn time(&self, field: &str) -> Duration {
        let millis = self.body[field].as_f64().unwrap_or(0.0);
        Duration::from_micros((millis * 1_000.0).round() as u64)
    }
}

impl fmt::Display for HttpReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.body)
    }
}

/// A request of the gRPC API.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "named after the methods")]
pub enum Request {
    Admit(v1::AdmitRequest),
    Release(v1::ReleaseRequest),
    Cancel(v1::CancelRequest),
    Extend(v1::ExtendRequest),
    Report(v1::UngatedCall),
    PutTarget(v1::PutTargetRequest),
    GetTarget(v1::GetTargetRequest),
    UpdateTenant(v1::UpdateTenantRequest),
    ReadLedger(v1::ReadLedgerRequest),
    TakeLedger(v1::TakeLedgerRequest),
}

/// What a node replied.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "named after the methods")]
pub enum Reply {
    Admit(v1::AdmitResponse),
    Release(v1::ReleaseResponse),
    Cancel(v1::CancelResponse),
    Extend(v1::ExtendResponse),
    Report(Vec<v1::ReportStatus>),
    PutTarget(v1::PutTargetResponse),
    GetTarget(Progress),
    UpdateTenant(v1::UpdateTenantResponse),
    ReadLedger(v1::ReadLedgerResponse),
    TakeLedger(v1::TakeLedgerResponse),
    Error(Reason),
}

/// The numbers of a target that only grow. They tell which part of the log a read has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress {
    /// The version of its policy.
    pub version: u64,
    /// Grants so far.
    pub admitted: u64,
}

/// What must become of an ask, if it is decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// It must be admitted.
    Pass,
    /// It must be rejected for this reason.
    Fail(v1::RejectReason),
    /// That depends on others, or the request is no ask.
    Either,
}

impl Request {
    /// The target that it names.
    pub fn target(&self) -> &str {
        match self {
            Request::Admit(it) => &it.target,
            Request::Release(it) => &it.target,
            Request::Cancel(it) => &it.target,
            Request::Extend(it) => &it.target,
            Request::Report(it) => &it.target,
            Request::PutTarget(it) => &it.target,
            Request::GetTarget(it) => &it.target,
            Request::UpdateTenant(it) => &it.target,
            Request::ReadLedger(it) => &it.target,
            Request::TakeLedger(it) => &it.target,
        }
    }
}

impl Reply {
    /// True if it comes from the replicated state: an answer, or an error that only the state can find.
    pub fn is_decided(&self) -> bool {
        let Reply::Error(reason) = self else {
            return true;
        };
        matches!(
            reason,
            Reason::TargetUnknown
                | Reason::PriorityUnknown
                | Reason::DimensionUnknown
                | Reason::NotOwner
                | Reason::VersionConflict
        )
    }

    /// The decision, if it answers an ask.
    pub fn decision(&self) -> Option<&Decision> {
        let Reply::Admit(response) = self else {
            return None;
        };
        response.decision.as_ref()
    }
}

impl Exchange {
    /// The reply, if it is [decided](Reply::is_decided).
    pub fn answer(&self) -> Option<&(Moment, Reply)> {
        self.reply.as_ref().filter(|(_, reply)| reply.is_decided())
    }

    /// True if the node said that the request has not reached the log, and never will.
    pub fn is_refused(&self) -> bool {
        self.answer().is_none()
            && matches!(self.reply, Some((_, Reply::Error(reason))) if !reason.may_have_happened())
    }
}

impl Record {
    /// How often each event really happened: `policy-change`, `overload`, each misbehaviour of a caller, and what
    /// the library did in outages. Events that never happened are missing.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.counts.clone()
    }

    /// One line for each event, with its time, in that order.
    pub fn lines(&self) -> Vec<(u64, String)> {
        let mut lines = Vec::new();
        for Exchange {
            node,
            sent,
            request,
            reply,
            ..
        } in &self.exchanges
        {
            let (number, node) = (sent.order, node + 1);
            lines.push((
                sent.at_us,
                format!("request {number} to node {node}: {request:?}"),
            ));
            if let Some((received, reply)) = reply {
                lines.push((
                    received.at_us,
                    format!("reply {number} of node {node}: {reply:?}"),
                ));
            }
        }
        for it in &self.http {
            let (number, node) = (it.sent.order, it.node + 1);
            let request = format!("request {number} to node {node}: {} {}", it.path, it.body);
            lines.push((it.sent.at_us, request));
            if let Some((received, reply)) = &it.reply {
                let reply = format!("reply {number} of node {node}: {reply}");
                lines.push((received.at_us, reply));
            }
        }
        for RecordedCall {
            admission,
            target,
            tenant,
            asked_us,
            arrivals,
            end,
            ..
        } in &self.history.calls
        {
            lines.push((
                *asked_us,
                format!("{admission} of {tenant} at {target} begins, and will end {end:?}"),
            ));
            lines.extend(
                arrivals
                    .iter()
                    .map(|it| (it.sent_us, format!("{admission} is sent: {it:?}"))),
            );
        }
        lines.sort_by_key(|(at_us, _)| *at_us);
        lines
    }
}

impl Hash for Record {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Wire types have no hash of their own.
        format!("{self:?}").hash(state);
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines()
            .iter()
            .try_for_each(|(at_us, line)| writeln!(f, "{at_us:>9} {line}"))
    }
}

/// A duration in microseconds.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// The simulated time of the current host.
pub(crate) fn now_us() -> u64 {
    turmoil::sim_elapsed().map_or(0, micros)
}
