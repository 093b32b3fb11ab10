//! The only place where a gRPC status is interpreted.
//!
//! Only a Weir node can say that a request is wrong. A status without a Weir reason comes from something in
//! between (a proxy, another server on that port, the connection itself) and counts as no answer, with one
//! exception: what looks like a refused credential or request is never taken for an outage, because an outage
//! may let calls through.

use super::{Cause, Failure, Silence};
use crate::Error;
use crate::transport::shortage;
use std::error::Error as _;
use std::io;
use tonic::{Code, ConnectError, Status};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::SessionError;
use weir_tls::Untrusted;

impl Failure {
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
        if let Some(name) = error.unconfirmed_name() {
            return Failure::new(Cause::Unconfirmed(name.into()), error.message);
        }
        let (message, retry_in) = (error.message, error.retry_after);
        let silent = |silence, message: String| Failure {
            may_have_happened: error.reason.may_have_happened(),
            retry_in,
            ..Failure::new(Cause::Silent(silence), message)
        };
        match error.reason {
            Reason::NotLeader | Reason::Stopping => {
                Failure::not_leader(error.leader.map(|leader| leader.address.into()))
            }
            Reason::NoQuorum | Reason::OutcomeUnknown => silent(Silence::Shard, message),
            Reason::WrongCluster => silent(Silence::Node, message),
            Reason::Overloaded => Failure::overloaded(retry_in),
            Reason::DeadlineExceeded => Failure {
                retry_in,
                ..Failure::new(Cause::Expired, message)
            },
            Reason::Malformed
            | Reason::PriorityUnknown
            | Reason::DimensionUnknown
            | Reason::RulesTooOld => Failure::fault(match error.violations.as_slice() {
                [] => Error::invalid(message),
                fields => Error::of_violations(fields),
            }),
            Reason::TargetUnknown => {
                let target = error.resource.map(|it| it.name).unwrap_or_default();
                Failure::fault(Error::TargetUnknown { target })
            }
            Reason::Unauthenticated | Reason::Forbidden | Reason::NotOwner => Failure {
                lacks_token: error.reason == Reason::Unauthenticated,
                ..Failure::fault(Error::Denied { message })
            },
            Reason::VersionConflict | Reason::IdConflict | Reason::ChangeRefused => {
                let version = error.version.unwrap_or(0);
                Failure::fault(Error::Conflict { message, version })
            }
            Reason::Full => Failure::fault(Error::Full { message }),
            Reason::Internal => Failure::fault(Error::internal(message)),
        }
    }

    fn of_code(status: &Status) -> Failure {
        if let Some(why) = Untrusted::behind(status) {
            return Failure::new(Cause::Untrusted, why.to_string());
        }
        let unconnected = connect_error(status);
        if unconnected.is_some()
            && let Some(lack) = shortage::behind(status)
        {
            return Failure::shortage(&lack);
        }
        let message = || match (&unconnected, status.code().description(), status.message()) {
            (Some(cause), ..) => format!("cannot connect: {cause}"),
            (None, code, "") => code.to_owned(),
            (None, code, message) => format!("{code}: {message}"),
        };
        if unconnected.is_some() && has_timed_out(status) {
            // A node that is behind with accepting connections lets further ones time out.
            return Failure::new(Cause::Silent(Silence::Timeout), message());
        }
        match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => {
                Failure::fault(Error::Denied { message: message() })
            }
            // Out of range: the message is larger than the node accepts.
            Code::InvalidArgument | Code::NotFound | Code::OutOfRange => {
                Failure::fault(Error::Invalid { message: message() })
            }
            // A node without room for a connection ends it with HTTP/2's `ENHANCE_YOUR_CALM`, which is the status's source.
            Code::ResourceExhausted if status.source().is_some() => {
                Failure::sent(Cause::Full, message())
            }
            Code::ResourceExhausted => Failure::overloaded(None),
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
            | Code::DataLoss => Failure {
                may_have_happened: unconnected.is_none(),
                ..Failure::new(Cause::Silent(Silence::Node), message())
            },
        }
    }
}

fn has_timed_out(status: &Status) -> bool {
    let causes = std::iter::successors(status.source(), |error| (*error).source());
    let mut errors = causes.filter_map(|it| it.downcast_ref::<io::Error>());
    errors.any(|it| it.kind() == io::ErrorKind::TimedOut)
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
    use std::time::Duration;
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
            failure.may_have_happened, may_have_happened,
            "{reason:?} may have happened"
        );
        assert_eq!(!failure.is_fault(), repeats, "{reason:?} is retried");
    }

    #[test]
    fn every_reason_is_classified() {
        for reason in Reason::ALL.iter().copied() {
            let error = WireError::new(reason, "x");
            match reason {
                Reason::NotLeader
                | Reason::Stopping
                | Reason::NoQuorum
                | Reason::WrongCluster
                | Reason::DeadlineExceeded => {
                    check(error, true, false, false);
                }
                Reason::OutcomeUnknown => check(error, true, false, true),
                Reason::Overloaded => check(error, true, true, false),
                Reason::Malformed
                | Reason::TargetUnknown
                | Reason::PriorityUnknown
                | Reason::DimensionUnknown
                | Reason::Unauthenticated
                | Reason::Forbidden
                | Reason::NotOwner
                | Reason::VersionConflict
                | Reason::IdConflict
                | Reason::ChangeRefused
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
                assert!(failure.may_have_happened, "{:?}", status.code());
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
        assert!(!failure.may_have_happened);
        let message = failure.message;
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
        let address = "b:1".into();
        assert_eq!(failure.cause, Cause::NotLeader(Some(address)));
        let pause = Duration::from_millis(70);
        let error = WireError::new(Reason::Overloaded, "x").retry_after(pause);
        let failure = Failure::of(&error.to_status());
        assert_eq!(failure.cause, Cause::Overloaded);
        assert_eq!(failure.retry_in, Some(pause));
    }
}
