//! Errors. Deferrals and rejections are answers, not errors.

use crate::Rejection;
use weir_admission::Violation;

/// Why a request failed. What to do next depends on [`Error::is_retryable`] and [`Error::may_have_happened`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is malformed: a name, a cost, a policy. Never retried.
    #[error("invalid request: {message}")]
    Invalid {
        /// What is wrong with the request, field by field.
        message: String,
    },
    /// No target has this name. Never retried.
    #[error("unknown target {target:?}; `weir ctl targets` lists those that exist")]
    TargetUnknown {
        /// The requested name.
        target: String,
    },
    /// The credential is missing, invalid or lacks permission, or the nodes' certificates are not trusted. Never
    /// retried.
    #[error("denied: {message}")]
    Denied {
        /// What is not allowed.
        message: String,
    },
    /// The current policy has another version than expected, or the cluster's state does not allow a change of its
    /// members. Read it again, then decide. From [`crate::Client::adjust`]: the id was used for another adjustment.
    #[error("conflict: {message}")]
    Conflict {
        /// One sentence, for people.
        message: String,
        /// The current version; 0 if there is none.
        version: u64,
    },
    /// A table has no room, such as that of a shard's targets. Never retried.
    #[error("full: {message}")]
    Full {
        /// One sentence, for people.
        message: String,
    },
    /// [`crate::Client::admit_wait`]: the call can never be admitted as it is.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The deadline passed before the call was admitted. Its place was given up.
    #[error("the deadline passed before the call was admitted")]
    DeadlinePassed,
    /// The cluster does not answer, and the mode does not let the call through.
    #[error("the cluster does not answer: {message}")]
    Unavailable {
        /// The last failure.
        message: String,
        /// True if a request was sent and its outcome is unknown.
        may_have_happened: bool,
    },
    /// The cluster is too busy for this request.
    #[error("the cluster is overloaded")]
    Overloaded,
    /// A bug in Weir. Never lets a call through.
    #[error("internal error: {message}")]
    Internal {
        /// What the node said.
        message: String,
    },
}

impl Error {
    pub(crate) fn invalid(message: impl Into<String>) -> Error {
        let message = message.into();
        Error::Invalid { message }
    }

    /// An [`Error::Invalid`] that tells the fields one by one.
    pub(crate) fn of_violations(violations: &[Violation]) -> Error {
        let told = violations
            .iter()
            .map(|it| format!("{} {}", it.field, it.description));
        Error::invalid(Vec::from_iter(told).join("; "))
    }

    pub(crate) fn internal(message: impl Into<String>) -> Error {
        let message = message.into();
        Error::Internal { message }
    }

    /// An [`Error::Unavailable`] of a request that had no effect.
    pub(crate) fn unavailable(message: impl Into<String>) -> Error {
        Error::Unavailable {
            message: message.into(),
            may_have_happened: false,
        }
    }

    /// True if the same request may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Error::Unavailable { .. } | Error::Overloaded | Error::Internal { .. }
        )
    }

    /// True if the request may have taken effect although it failed. Asks, releases, cancels, reports and
    /// adjustments are still safe to repeat; before repeating the put or delete of a target, read it.
    pub fn may_have_happened(&self) -> bool {
        matches!(
            self,
            Error::Unavailable {
                may_have_happened: true,
                ..
            } | Error::Internal { .. }
        )
    }
}
