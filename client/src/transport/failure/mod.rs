//! What is known about a failed try. Routes, retries, backoff and the circuit breaker all decide by these facts.
//!
//! A [`Failure`] has a [`Cause`], and says whether the request may have taken effect all the same. [`status`] derives both from a
//! gRPC status, so that no other code has to know its codes and details.

mod status;

use crate::Error;
use crate::routing::leaders::Address;
use std::borrow::Cow;
use std::time::Duration;

/// A try without a usable answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    /// What happened, for people. Empty for a fault, whose error tells it.
    pub(crate) message: Cow<'static, str>,
    /// True if the request may have had an effect.
    pub(crate) may_have_happened: bool,
    /// How long the node asks the client to wait.
    pub(crate) retry_in: Option<Duration>,
    /// True for a fault that another token may mend.
    pub(crate) lacks_token: bool,
}

/// Why a try failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The node does not lead the shard, or is stopping. It may name the leader.
    NotLeader(Option<Address>),
    /// No answer came for the shard.
    Silent(Silence),
    /// The try had too little time to say anything about the node, or its session did not take it.
    CutShort,
    /// The node has no room for the connection, and said so. Connecting is what costs it most, so it must not be
    /// repeated soon.
    Full,
    /// This process lacks the resources for a connection, see [`crate::transport::shortage`].
    Shortage,
    /// The node is overloaded.
    Overloaded,
    /// The node has dropped the request, because its time was over before its turn. That does not say whether the shard is slow
    /// or cannot commit.
    Expired,
    /// The try has failed in a way that a crowd of clients explains. The client may go to another node after this time.
    Crowd(Duration),
    /// A grant came after the reply window that was asked for. The next ask undoes it, keeps the place in the queue, and
    /// asks for a longer window.
    WindowTooShort,
    /// A grant came after its reply window, and the cluster gives no longer one.
    Late,
    /// The cluster has seen a newer ask or attempt.
    Stale,
    /// The node has not proved who it is. Another one may; if none does, that is a refusal and no outage.
    Untrusted,
    /// The node would deny the request, but its access policy may be out of date. Another one may know better; if none
    /// does, that is a refusal and no outage. With the target or tenant that it would deny; empty for every request.
    Unconfirmed(Box<str>),
    /// Retrying will not help.
    Fault(Box<Error>),
}

/// Where an answer went missing. Each counts towards an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// The connection failed or broke, or the response was not from a Weir node.
    Node,
    /// The session broke, and another call in it has already counted that against the node.
    Session,
    /// The node did not answer within the timeout. Asking again costs as much time again.
    Timeout,
    /// A node of the shard answered that it cannot commit, or does not know the outcome.
    Shard,
}

impl Failure {
    /// A request that had no effect.
    pub(crate) fn new(cause: Cause, message: impl Into<Cow<'static, str>>) -> Failure {
        Failure {
            cause,
            message: message.into(),
            may_have_happened: false,
            retry_in: None,
            lacks_token: false,
        }
    }

    /// A request that may have had an effect.
    pub(crate) fn sent(cause: Cause, message: impl Into<Cow<'static, str>>) -> Failure {
        Failure {
            may_have_happened: true,
            ..Failure::new(cause, message)
        }
    }

    pub(crate) fn not_leader(hint: Option<Address>) -> Failure {
        Failure::new(Cause::NotLeader(hint), "no node leads the shard")
    }

    pub(crate) fn overloaded(retry_in: Option<Duration>) -> Failure {
        Failure {
            retry_in,
            ..Failure::new(Cause::Overloaded, "overloaded")
        }
    }

    pub(crate) fn fault(error: Error) -> Failure {
        Failure {
            may_have_happened: error.may_have_happened(),
            ..Failure::new(Cause::Fault(Box::new(error)), "")
        }
    }

    /// No answer came within `timeout`.
    pub(crate) fn timed_out(timeout: Duration) -> Failure {
        let message = format!("no answer within {} ms", timeout.as_millis());
        Failure::sent(Cause::Silent(Silence::Timeout), message)
    }

    /// No answer came within a `timeout` too short to hold it against the node.
    pub(crate) fn cut_short(timeout: Duration) -> Failure {
        if timeout.is_zero() {
            return Failure::new(Cause::CutShort, "no time was left to ask");
        }
        let message = format!("no answer in the remaining {timeout:.1?}");
        Failure::sent(Cause::CutShort, message)
    }

    /// The request was not sent.
    pub(crate) fn unsendable(message: String) -> Failure {
        Failure::new(Cause::Silent(Silence::Node), message)
    }

    /// The request was not sent, for lack of something in this process.
    pub(crate) fn shortage(lack: &str) -> Failure {
        let message = format!("this process lacks the resources to connect: {lack}");
        Failure::new(Cause::Shortage, message)
    }

    /// The node did not accept it, through no fault of its own: the same request may be sent again at once.
    pub(crate) fn not_accepted() -> Failure {
        Failure::new(Cause::CutShort, "the session was full or had ended")
    }

    /// The try was given up, because its shard answers over another connection.
    pub(crate) fn overtaken() -> Failure {
        let message = "no answer over a connection that is no longer used";
        Failure::sent(Cause::CutShort, message)
    }

    pub(crate) fn invalid_answer() -> Failure {
        let message = "the response contains no answer";
        Failure::sent(Cause::Silent(Silence::Node), message)
    }

    /// Marks this failure as that of a request that was certainly not sent. A fault stays as its error says.
    pub(crate) fn unsent(mut self) -> Failure {
        self.may_have_happened &= self.is_fault();
        self
    }

    /// Adds the node's address to the message, unless the message is the node's own.
    pub(crate) fn at(mut self, address: &str) -> Failure {
        if self.is_from_transport() {
            self.message = format!("{address}: {}", self.message).into();
        }
        self
    }

    /// True if retrying will not help.
    pub(crate) fn is_fault(&self) -> bool {
        matches!(self.cause, Cause::Fault(_))
    }

    /// True if a node has refused a field of the request.
    pub(crate) fn is_invalid(&self) -> bool {
        matches!(&self.cause, Cause::Fault(error) if matches!(**error, Error::Invalid { .. }))
    }

    /// True if either side has refused the other's credentials.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.cause, Cause::Untrusted | Cause::Unconfirmed(_))
            || matches!(&self.cause, Cause::Fault(error) if matches!(**error, Error::Denied { .. }))
    }

    /// True if the failure did not come from a Weir node.
    pub(crate) fn is_from_transport(&self) -> bool {
        matches!(self.cause, Cause::Silent(silence) if silence != Silence::Shard)
    }

    /// True if the failure shows that the shard works: the request was read and judged.
    pub(crate) fn is_answer(&self) -> bool {
        match &self.cause {
            Cause::Overloaded | Cause::WindowTooShort | Cause::Late | Cause::Stale => true,
            // Nothing was read, but it must not count towards an outage.
            Cause::Untrusted | Cause::Unconfirmed(_) => true,
            Cause::Fault(error) => !matches!(**error, Error::Internal { .. }),
            Cause::NotLeader(_)
            | Cause::Silent(_)
            | Cause::CutShort
            | Cause::Full
            | Cause::Expired
            | Cause::Crowd(_)
            | Cause::Shortage => false,
        }
    }

    /// True if the try may have cost the node work for nothing, so that more of them would keep a slow node slow.
    pub(crate) fn is_wasted(&self) -> bool {
        let may_have_cost = match self.cause {
            Cause::Silent(Silence::Timeout)
            | Cause::Full
            | Cause::Overloaded
            | Cause::Expired
            | Cause::Crowd(_)
            | Cause::Late => true,
            Cause::Silent(Silence::Node | Silence::Shard) | Cause::CutShort => {
                self.may_have_happened
            }
            // Nodes drop the asks of ended sessions, and the first call to learn of the end has counted for all.
            Cause::Silent(Silence::Session) => false,
            Cause::NotLeader(_)
            | Cause::Shortage
            | Cause::WindowTooShort
            | Cause::Stale
            | Cause::Untrusted
            | Cause::Unconfirmed(_)
            | Cause::Fault(_) => false,
        };
        // A node that names a pause knows its own capacity.
        may_have_cost && self.retry_in.is_none()
    }

    /// The error that the caller gets if this is the last try.
    pub(crate) fn into_error(self) -> Error {
        if let Cause::Fault(error) = self.cause {
            *error
        } else if self.is_denial() {
            let message = self.message.into_owned();
            Error::Denied { message }
        } else if matches!(
            self.cause,
            Cause::Overloaded | Cause::Expired | Cause::Crowd(_) | Cause::Full
        ) && !self.may_have_happened
        {
            Error::Overloaded
        } else {
            Error::Unavailable {
                message: self.message.into_owned(),
                may_have_happened: self.may_have_happened,
            }
        }
    }
}
