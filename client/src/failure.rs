//! The meaning of a failed try: the only place where a gRPC status is interpreted.
//!
//! Only a Weir node can say that a request is wrong. A status without a Weir reason comes from something in
//! between (a proxy, another server on that port, the connection itself) and counts as no answer, with one
//! exception: what looks like a refused credential or request is never taken for an outage, because an outage
//! may let calls through.

use crate::Error;
use crate::retry::{Leftover, TryFailure};
use crate::route::Hint;
use std::error::Error as _;
use std::time::Duration;
use tonic::{Code, ConnectError, Status};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::SessionError;

/// Why a try has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The node does not lead the shard, or is stopping. Nothing happened.
    NotLeader {
        /// The leader, if the node named one.
        hint: Option<Hint>,
    },
    /// No answer came for the shard.
    NoAnswer {
        /// What happened, for people.
        message: String,
        /// True if the request may have had an effect.
        may_have_happened: bool,
        /// How long the node asks the client to wait.
        retry_in: Option<Duration>,
        /// Why none came.
        cause: Cause,
    },
    /// The node is overloaded. Nothing happened.
    Overloaded {
        /// How long the node asks the client to wait.
        retry_in: Option<Duration>,
    },
    /// Retrying will not help.
    Fault(Error),
}

/// Why no answer came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The connection failed or broke, or the response was not from a Weir node.
    Node,
    /// The session broke, and another call in it has already counted that against the node.
    Session,
    /// The node did not answer within the timeout. Asking again costs as much time again.
    Timeout,
    /// A node of the shard answered that it cannot commit, or does not know the outcome.
    Shard,
    /// The node has no room for this client's connection, and said so.
    Full,
    /// The caller left too little time for a fair try.
    CutShort,
}

impl Failure {
    /// No answer came within `timeout`.
    pub(crate) fn timed_out(timeout: Duration) -> Failure {
        Failure::NoAnswer {
            message: format!("no answer within {} ms", timeout.as_millis()),
            may_have_happened: true,
            retry_in: None,
            cause: Cause::Timeout,
        }
    }

    /// No answer came within a `timeout` too short to hold it against the node.
    pub(crate) fn cut_short(timeout: Duration) -> Failure {
        let message = if timeout.is_zero() {
            "no time was left to ask".to_owned()
        } else {
            format!("no answer in the remaining {timeout:.1?}")
        };
        Failure::NoAnswer {
            message,
            may_have_happened: !timeout.is_zero(),
            retry_in: None,
            cause: Cause::CutShort,
        }
    }

    /// The request was not sent.
    pub(crate) fn unsendable(message: String) -> Failure {
        Failure::NoAnswer {
            message,
            may_have_happened: false,
            retry_in: None,
            cause: Cause::Node,
        }
    }

    /// The node did not accept it, through no fault of its own: the same request may be sent again at once.
    pub(crate) fn not_accepted() -> Failure {
        Failure::NoAnswer {
            message: "the session was full or had ended".to_owned(),
            may_have_happened: false,
            retry_in: None,
            cause: Cause::CutShort,
        }
    }

    /// The response contains no answer.
    pub(crate) fn invalid_answer() -> Failure {
        Failure::NoAnswer {
            message: "the response contains no answer".to_owned(),
            may_have_happened: true,
            retry_in: None,
            cause: Cause::Node,
        }
    }

    /// The same, for a request that was certainly not sent.
    pub(crate) fn unsent(mut self) -> Failure {
        if let Failure::NoAnswer {
            may_have_happened, ..
        } = &mut self
        {
            *may_have_happened = false;
        }
        self
    }

    /// Adds the node's address to the message, unless the message is the node's own.
    pub(crate) fn at(mut self, address: &str) -> Failure {
        let from_transport = self.is_from_transport();
        if let Failure::NoAnswer { message, .. } = &mut self
            && from_transport
        {
            *message = format!("{address}: {message}");
        }
        self
    }

    /// Interprets an error in a session.
    pub(crate) fn of_session(error: SessionError) -> Failure {
        let code = Code::from_i32(error.code);
        let message = error.message.clone();
        match WireError::from_session(error) {
            Some(error) => Failure::of_reason(error),
            None => Failure::of_code(&Status::new(code, message)),
        }
    }

    /// Interprets a status.
    pub(crate) fn of(status: &Status) -> Failure {
        match WireError::from_status(status) {
            Some(error) => Failure::of_reason(error),
            None => Failure::of_code(status),
        }
    }

    fn of_reason(error: WireError) -> Failure {
        let silent = |error: WireError, cause| Failure::NoAnswer {
            may_have_happened: error.reason.may_have_happened(),
            retry_in: error.retry_after,
            cause,
            message: error.message,
        };
        match error.reason {
            Reason::NotLeader | Reason::Stopping => Failure::NotLeader {
                hint: error.leader.map(|leader| Hint {
                    address: leader.address.into(),
                }),
            },
            Reason::NoQuorum | Reason::OutcomeUnknown => silent(error, Cause::Shard),
            Reason::WrongCluster => silent(error, Cause::Node),
            // The node dropped a request that had been queued for too long: it is overloaded.
            Reason::Overloaded | Reason::DeadlineExceeded => Failure::Overloaded {
                retry_in: error.retry_after,
            },
            Reason::Malformed
            | Reason::PriorityUnknown
            | Reason::DimensionUnknown
            | Reason::RulesTooOld => Failure::Fault(Error::Invalid {
                message: describe(&error),
            }),
            Reason::TargetUnknown => {
                let target = error
                    .resource
                    .map_or_else(String::new, |resource| resource.name);
                Failure::Fault(Error::TargetUnknown { target })
            }
            Reason::Unauthenticated | Reason::Forbidden | Reason::NotOwner => {
                Failure::Fault(Error::Denied {
                    message: error.message,
                })
            }
            Reason::VersionConflict => Failure::Fault(Error::Conflict {
                message: error.message,
                version: error.version.unwrap_or(0),
            }),
            Reason::Full => Failure::Fault(Error::Full {
                message: error.message,
            }),
            Reason::Internal => Failure::Fault(Error::Internal {
                message: error.message,
            }),
        }
    }

    fn of_code(status: &Status) -> Failure {
        let unconnected = connect_error(status);
        let message = || match (&unconnected, status.code().description(), status.message()) {
            (Some(cause), ..) => format!("cannot connect: {cause}"),
            (None, code, "") => code.to_owned(),
            (None, code, message) => format!("{code}: {message}"),
        };
        match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => {
                Failure::Fault(Error::Denied { message: message() })
            }
            // Out of range: the message is larger than the node accepts.
            Code::InvalidArgument | Code::NotFound | Code::OutOfRange => {
                Failure::Fault(Error::Invalid { message: message() })
            }
            Code::ResourceExhausted if ended_connection(status) => Failure::NoAnswer {
                message: message(),
                may_have_happened: true,
                retry_in: None,
                cause: Cause::Full,
            },
            Code::ResourceExhausted => Failure::Overloaded { retry_in: None },
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::Aborted
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => Failure::NoAnswer {
                message: message(),
                may_have_happened: unconnected.is_none(),
                retry_in: None,
                cause: Cause::Node,
            },
        }
    }

    /// True if it shows that the shard works: the request was read and judged.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            Failure::Overloaded { .. } => true,
            Failure::Fault(Error::Internal { .. }) => false,
            Failure::Fault(_) => true,
            Failure::NotLeader { .. } | Failure::NoAnswer { .. } => false,
        }
    }

    /// True if it did not come from a Weir node.
    pub(crate) fn is_from_transport(&self) -> bool {
        match self {
            Failure::NoAnswer {
                cause: Cause::Node | Cause::Session | Cause::Timeout,
                ..
            } => true,
            Failure::NoAnswer {
                cause: Cause::Shard | Cause::Full | Cause::CutShort,
                ..
            }
            | Failure::NotLeader { .. }
            | Failure::Overloaded { .. }
            | Failure::Fault(_) => false,
        }
    }

    /// True if it had too little time to say anything about the node.
    pub(crate) fn is_cut_short(&self) -> bool {
        match self {
            Failure::NoAnswer { cause, .. } => *cause == Cause::CutShort,
            Failure::NotLeader { .. } | Failure::Overloaded { .. } | Failure::Fault(_) => false,
        }
    }

    /// True if the node had a fair time to answer, and did not.
    pub(crate) fn is_timeout(&self) -> bool {
        match self {
            Failure::NoAnswer { cause, .. } => *cause == Cause::Timeout,
            Failure::NotLeader { .. } | Failure::Overloaded { .. } | Failure::Fault(_) => false,
        }
    }

    /// True if the node has no room for the connection.
    pub(crate) fn is_full(&self) -> bool {
        match self {
            Failure::NoAnswer { cause, .. } => *cause == Cause::Full,
            Failure::NotLeader { .. } | Failure::Overloaded { .. } | Failure::Fault(_) => false,
        }
    }

    /// True if it counts as a missing answer by itself. A node that does not lead counts only if no other is
    /// found.
    pub(crate) fn is_missing_answer(&self) -> bool {
        match self {
            Failure::NoAnswer {
                cause: Cause::Node | Cause::Session | Cause::Timeout | Cause::Shard,
                ..
            } => true,
            Failure::NoAnswer {
                cause: Cause::Full | Cause::CutShort,
                ..
            }
            | Failure::NotLeader { .. }
            | Failure::Overloaded { .. }
            | Failure::Fault(_) => false,
        }
    }

    /// True if the request may have had an effect.
    pub(crate) fn may_have_happened(&self) -> bool {
        match self {
            Failure::NotLeader { .. } | Failure::Overloaded { .. } => false,
            Failure::NoAnswer {
                may_have_happened, ..
            } => *may_have_happened,
            Failure::Fault(error) => error.may_have_happened(),
        }
    }

    /// Input for the retry logic, with a message for people; or the final error.
    pub(crate) fn into_try_failure(self) -> Result<(TryFailure, String), Error> {
        match self {
            Failure::NotLeader { hint } => {
                let message = "no node leads the shard".to_owned();
                Ok((
                    TryFailure::NotLeader {
                        hinted: hint.is_some(),
                    },
                    message,
                ))
            }
            Failure::NoAnswer {
                message,
                cause: Cause::Full,
                ..
            } => Ok((TryFailure::Full, message)),
            Failure::NoAnswer {
                message,
                may_have_happened,
                retry_in,
                cause,
            } => {
                let leftover = match cause {
                    Cause::Timeout => Leftover::Work,
                    Cause::Session if may_have_happened => Leftover::Session,
                    Cause::Node | Cause::Shard | Cause::CutShort if may_have_happened => {
                        Leftover::Work
                    }
                    Cause::Session | Cause::Node | Cause::Shard | Cause::Full | Cause::CutShort => {
                        Leftover::Nothing
                    }
                };
                Ok((TryFailure::NoAnswer { retry_in, leftover }, message))
            }
            Failure::Overloaded { retry_in } => {
                Ok((TryFailure::Overloaded { retry_in }, "overloaded".to_owned()))
            }
            Failure::Fault(error) => Err(error),
        }
    }
}

/// The message, or the invalid fields one by one.
fn describe(error: &WireError) -> String {
    let fields: Vec<String> = error
        .violations
        .iter()
        .map(|violation| format!("{} {}", violation.field, violation.description))
        .collect();
    if fields.is_empty() {
        error.message.clone()
    } else {
        fields.join("; ")
    }
}

/// True if the status is not an answer, but tells why the connection ended. A node without room for a
/// connection ends it with HTTP/2's `ENHANCE_YOUR_CALM`.
fn ended_connection(status: &Status) -> bool {
    status.source().is_some()
}

/// Why no connection was made, so that nothing was sent. `None` if there was one.
fn connect_error(status: &Status) -> Option<String> {
    let mut causes = std::iter::successors(status.source(), |error| (*error).source());
    let failed = causes.find(|error| error.is::<ConnectError>())?;
    Some(causes.last().unwrap_or(failed).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::transport::Endpoint;
    use weir_proto::error::LeaderHint;
    use weir_proto::v1::RoutesRequest;
    use weir_proto::v1::cluster_service_client::ClusterServiceClient;

    /// Checks how the client treats a reason: whether it retries, takes it for an answer, and thinks it may
    /// have happened.
    fn check(error: WireError, repeats: bool, answer: bool, may_have_happened: bool) {
        let reason = error.reason;
        let failure = Failure::of(&error.to_status());
        let in_session = Failure::of_session(error.to_session());
        assert_eq!(
            in_session, failure,
            "{reason:?} means the same in a session"
        );
        assert_eq!(failure.is_answer(), answer, "{reason:?} is an answer");
        assert_eq!(
            failure.may_have_happened(),
            may_have_happened,
            "{reason:?} may have happened"
        );
        assert_eq!(
            failure.into_try_failure().is_ok(),
            repeats,
            "{reason:?} is retried"
        );
    }

    #[test]
    fn every_reason_is_classified() {
        for reason in Reason::ALL.iter().copied() {
            let error = WireError::new(reason, "x");
            match reason {
                Reason::NotLeader | Reason::Stopping | Reason::NoQuorum | Reason::WrongCluster => {
                    check(error, true, false, false);
                }
                Reason::OutcomeUnknown => check(error, true, false, true),
                Reason::Overloaded | Reason::DeadlineExceeded => check(error, true, true, false),
                Reason::Malformed
                | Reason::TargetUnknown
                | Reason::PriorityUnknown
                | Reason::DimensionUnknown
                | Reason::Unauthenticated
                | Reason::Forbidden
                | Reason::NotOwner
                | Reason::VersionConflict
                | Reason::Full
                | Reason::RulesTooOld => check(error, false, true, false),
                Reason::Internal => check(error, false, false, true),
            }
        }
    }

    #[test]
    fn foreign_errors_are_no_answer_unless_they_refuse_the_request() {
        for code in 0..17 {
            let status = Status::new(Code::from_i32(code), "from a proxy");
            let failure = Failure::of(&status);
            let refuses = matches!(
                status.code(),
                Code::Unauthenticated
                    | Code::PermissionDenied
                    | Code::InvalidArgument
                    | Code::NotFound
                    | Code::OutOfRange
                    | Code::ResourceExhausted
            );
            assert_eq!(failure.is_answer(), refuses, "{:?}", status.code());
            if !refuses {
                assert!(failure.may_have_happened(), "{:?}", status.code());
            }
        }
    }

    #[tokio::test]
    async fn an_error_says_which_node_cannot_be_reached_and_why() {
        // Nothing listens on this port.
        let address = "127.0.0.1:1";
        let node = Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
        let mut node = ClusterServiceClient::new(node);
        let status = node.routes(RoutesRequest {}).await.unwrap_err();
        let failure = Failure::of(&status).at(address);
        assert!(!failure.may_have_happened());
        let (_, message) = failure.into_try_failure().unwrap();
        let expected = "127.0.0.1:1: cannot connect: Connection refused";
        assert!(message.starts_with(expected), "{message}");
    }

    #[test]
    fn leader_hints_and_retry_times_are_read() {
        let leader = LeaderHint {
            node_id: 2,
            address: "b:1".into(),
        };
        let failure = Failure::of(&WireError::not_leader(Some(leader)).to_status());
        assert_eq!(
            failure,
            Failure::NotLeader {
                hint: Some(Hint {
                    address: "b:1".into()
                })
            }
        );
        let pause = Duration::from_millis(70);
        let error = WireError::new(Reason::Overloaded, "x").retry_after(pause);
        let failure = Failure::of(&error.to_status());
        assert_eq!(
            failure,
            Failure::Overloaded {
                retry_in: Some(pause)
            }
        );
    }
}
