//! What the end of one try means for the call's next.

use crate::call::fault::Fault;
use crate::limits::STALE_WITHIN;
use http::StatusCode;
use std::time::Duration;
use weir_client::provider::Verdict;
use weir_proto::failover::is_proxy_timeout;

/// How a try has ended without any output.
#[derive(Clone, Copy, Debug)]
pub(in crate::call) enum End {
    /// The request has not left the gateway.
    NotSent,
    /// The connection was closed so long after the send.
    Closed(Duration),
    /// `upstream_silence` is over.
    Silent,
    /// A success has broken off, or has nothing in it.
    Void,
    Error(UpstreamError),
}

/// What is known of an upstream's error.
#[derive(Clone, Copy, Debug)]
pub(in crate::call) struct UpstreamError {
    pub(in crate::call) status: StatusCode,
    /// The profile's verdict with the wait that the upstream names; `None` if no profile has read the error.
    pub(in crate::call) verdict: Option<(Verdict, Duration)>,
    pub(in crate::call) fault: Option<Fault>,
    /// True if it has come in the body of a success.
    pub(in crate::call) is_within_success: bool,
    pub(in crate::call) refuses_key: bool,
    /// True if it names the field that the gateway has added.
    pub(in crate::call) objects: bool,
}

/// Where a call can go after a try.
#[derive(Clone, Copy, Debug)]
pub(in crate::call) struct Prospects {
    /// True if a request that the upstream may have worked on can be sent again. A plain API may act on it twice, whereas a
    /// model's only answers twice.
    pub(in crate::call) is_repeatable: bool,
    /// True if the call has another upstream that it has not tried.
    pub(in crate::call) has_other: bool,
    /// True if this upstream may get the call once more.
    pub(in crate::call) may_return: bool,
}

/// What has become of a call at an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::call) enum Outcome {
    Served,
    /// No further try can help, or none is safe.
    Final,
    /// The upstream has failed.
    Failed,
    /// It has asked for this pause, which is zero if it names none.
    Busy(Duration),
    /// The call has not left the gateway.
    Unreached,
    /// Its idle connection was being closed, or the call was taken from it although it may only be slow.
    Interrupted,
    /// It refuses a field that the gateway has added, and can do without.
    Objected,
    /// It cannot serve such a call at all.
    Unfit,
    /// It does not know the call's state.
    Disowned,
    /// Either it or the request is at fault.
    Refused,
    /// Its filter has refused the content, and a call must not get round that.
    Filtered,
    /// The cluster has not admitted the call there in time.
    NoRoom,
    /// Likewise, but only within the short wait for a preferred upstream.
    PassedOver,
}

impl End {
    pub(in crate::call) fn outcome(self, prospects: Prospects) -> Outcome {
        match self {
            End::NotSent => Outcome::Unreached,
            End::Error(error) => error.outcome(prospects.is_repeatable),
            _ if !prospects.is_repeatable => Outcome::Final,
            End::Closed(after) if after < STALE_WITHIN && prospects.may_return => {
                Outcome::Interrupted
            }
            End::Closed(_) | End::Silent | End::Void => Outcome::Failed,
        }
    }
}

impl UpstreamError {
    fn outcome(self, is_repeatable: bool) -> Outcome {
        let status = self.status;
        let has_failed = status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT;
        match (self.verdict, self.fault) {
            // The model behind that proxy may still be working on the call, and bills it.
            _ if is_proxy_timeout(status.as_u16()) => Outcome::Final,
            _ if self.objects => Outcome::Objected,
            // The cluster holds others back only once several calls agree, but this one has heard the provider itself.
            (Some((Verdict::Throttled | Verdict::Overloaded, wait)), _) => Outcome::Busy(wait),
            (Some((Verdict::Exhausted, _)), _) => Outcome::Failed,
            _ if self.refuses_key || status == StatusCode::TOO_MANY_REQUESTS => Outcome::Failed,
            _ if has_failed && is_repeatable => Outcome::Failed,
            (_, Some(Fault::Closed | Fault::Unfit)) => Outcome::Unfit,
            (_, Some(Fault::UnknownState)) => Outcome::Disowned,
            (_, Some(Fault::Doubtful)) => Outcome::Refused,
            (_, Some(Fault::Filtered)) => Outcome::Filtered,
            (_, None) if self.is_within_success => Outcome::Failed,
            (_, None) => Outcome::Final,
        }
    }
}

impl Outcome {
    /// True if its error would tell the caller that the request is at fault, although only the upstream was the wrong one.
    pub(in crate::call) fn misleads(self) -> bool {
        matches!(self, Outcome::Unfit | Outcome::Disowned | Outcome::Objected)
    }

    /// True if an error of this kind tells the caller more than a `later` one of another upstream. A fallback's refusal must not
    /// hide an error that passes, and a fallback that is broken must not hide what is wrong with the request.
    pub(in crate::call) fn outranks(self, later: Outcome) -> bool {
        !self.misleads()
            && match later {
                Outcome::Unfit
                | Outcome::Disowned
                | Outcome::Refused
                | Outcome::Filtered
                | Outcome::Objected
                | Outcome::NoRoom => true,
                Outcome::Failed | Outcome::Unreached => self == Outcome::Refused,
                Outcome::Served
                | Outcome::Final
                | Outcome::Busy(_)
                | Outcome::Interrupted
                | Outcome::PassedOver => false,
            }
    }
}
