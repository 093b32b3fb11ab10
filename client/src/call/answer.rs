//! Answers to callers.

use crate::limits::{RESERVED_PAUSE_MAX, RESERVED_PAUSE_MIN, RETRY_IN_MAX};
use crate::outage::spent::Hold;
use crate::transport::retry::jittered;
use crate::{Guard, Ticket};
use std::time::Duration;
use weir_admission::DimensionName;
use weir_proto::v1;

/// The result of [`crate::Client::try_admit`].
#[derive(Debug)]
#[must_use]
pub enum Answer {
    /// Send now, and settle the guard after the call.
    Admitted(Guard),
    /// Not yet: free the slot and ask again later.
    Deferred(Deferral),
    /// The call cannot be admitted as it is.
    Rejected(Rejection),
}

impl Answer {
    /// True for a decision of the cluster that arrived in time.
    pub(crate) fn is_usable(&self) -> bool {
        match self {
            Answer::Admitted(guard) => !guard.is_ungated(),
            Answer::Deferred(deferral) => !deferral.is_local(),
            Answer::Rejected(_) => true,
        }
    }
}

/// The call must wait; its place in the queue is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deferral {
    /// Ask again after this, with the ticket.
    pub retry_in: Duration,
    /// Estimated earliest start. Zero if unknown, see `origin`.
    pub earliest_in: Duration,
    /// Calls in the queue before this one. Zero if unknown.
    pub place: u64,
    /// Name of the limit that binds. Empty if unknown.
    pub limit: String,
    /// How long the place in the queue is kept. Zero if unknown.
    pub place_until: Duration,
    /// The ticket to pass to the next [`crate::Client::try_admit`] of the same call.
    pub ticket: Ticket,
    /// What deferred the call.
    pub origin: Origin,
}

impl Deferral {
    /// A deferral by the cluster.
    pub(crate) fn decided(deferred: v1::Deferred, ticket: Ticket) -> Deferral {
        Deferral {
            retry_in: Duration::from_micros(deferred.retry_in_us)
                .clamp(Duration::from_millis(1), RETRY_IN_MAX),
            earliest_in: Duration::from_micros(deferred.earliest_in_us),
            place: deferred.place,
            limit: deferred.limit,
            place_until: Duration::from_micros(deferred.place_until_us),
            ticket,
            origin: Origin::Cluster,
        }
    }

    /// A deferral by the client itself, without information from the cluster.
    pub(crate) fn local(origin: Origin, retry_in: Duration, ticket: Ticket) -> Deferral {
        Deferral {
            retry_in: retry_in.min(RETRY_IN_MAX),
            earliest_in: Duration::ZERO,
            place: 0,
            limit: String::new(),
            place_until: Duration::ZERO,
            ticket,
            origin,
        }
    }

    /// True if the client deferred the call itself, without a decision by the cluster.
    pub fn is_local(&self) -> bool {
        self.origin != Origin::Cluster
    }
}

/// What deferred a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The cluster: the call is in the queue.
    Cluster,
    /// The cluster is overloaded. Nothing was decided.
    Overloaded,
    /// A grant came too late, and no time was left to replace it: it is returned, and the call may ask again almost
    /// at once. Or grants keep missing the longest reply window that the cluster gives: then pauses grow up to 6.4 s,
    /// and the grant is returned before a long one. With a grant goes the place in the queue.
    LateAnswer,
    /// No answer came, and the outage is shorter than [`crate::Options::ungated_after`]. Pauses grow as for
    /// [`Origin::LateAnswer`], unless the mode is about to take over.
    ///
    /// Or the outage is longer, but a limit that we enforce ourselves is known to be spent. The deferral then has an
    /// `earliest_in`, and its ticket is [held](Ticket::held_for).
    NoAnswer,
    /// In an outage, in [`crate::Mode::Local`]: this client's share is used up for now.
    LocalShare,
}

/// Why a call cannot be admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rejected: {message}")]
pub struct Rejection {
    /// The reason, for programs.
    pub reason: RejectReason,
    /// The limit whose cap is below the cost, or whose `queue_max` was reached. After a missed deadline, the provider's
    /// limit or hold that delays the call, if there is one. Otherwise empty.
    pub limit: String,
    /// If the call never fits: cap of that limit and cost in its dimension, in units; otherwise zero.
    pub cap: u64,
    /// See `cap`.
    pub cost: u64,
    /// Earliest possible start, if the deadline or a `queue_max` is the reason, and an hour for spent credit. With a full
    /// table of accounts or models, when that may have room. Otherwise zero.
    pub earliest_in: Duration,
    /// The reason in one sentence, for people.
    pub message: String,
}

/// Why a queue has no place for a call: see [`Rejection::cause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueFullCause {
    /// As many calls wait as the `queue_max` of the target, or of [`Rejection::limit`], allows. The call would fit after
    /// [`Rejection::earliest_in`].
    QueueMax,
    /// The call waited, and has lost its place to a newer one.
    Shed,
    /// The call needs a new account, and the target has as many as it can have.
    AccountsFull,
    /// The call is for a new pair of provider and model, and the target follows as many as it can.
    ModelsFull,
}

impl QueueFullCause {
    const ALL: [QueueFullCause; 4] = [
        Self::QueueMax,
        Self::Shed,
        Self::AccountsFull,
        Self::ModelsFull,
    ];

    /// The cause's name: `queue_max`, `shed`, `accounts_full` or `models_full`.
    pub fn as_str(self) -> &'static str {
        match self {
            QueueFullCause::QueueMax => "queue_max",
            QueueFullCause::Shed => "shed",
            QueueFullCause::AccountsFull => "accounts_full",
            QueueFullCause::ModelsFull => "models_full",
        }
    }

    fn of(cause: v1::QueueFullCause) -> Option<QueueFullCause> {
        match cause {
            v1::QueueFullCause::Unspecified => None,
            v1::QueueFullCause::QueueMax => Some(QueueFullCause::QueueMax),
            v1::QueueFullCause::Shed => Some(QueueFullCause::Shed),
            v1::QueueFullCause::AccountsFull => Some(QueueFullCause::AccountsFull),
            v1::QueueFullCause::ModelsFull => Some(QueueFullCause::ModelsFull),
        }
    }
}

/// What this client appends to the message if the answer has `spent: false`. Programs build and destructure a [`Rejection`], so
/// it can get no further field.
const ONLY_RESERVED: &str = " (running calls have reserved it, and may leave some)";
/// What it appends if the answer has `spent: true`, for a limit that time renews and for credit.
const SPENT: &str = " (the limit is spent)";
const CREDIT_SPENT: &str = " (the credit is spent)";
/// The same for limits that count dollars.
const BUDGET_SPENT: &str = " (the budget is spent)";
const BUDGET_CREDIT_SPENT: &str = " (the budget's credit is spent)";
/// What precedes those if the limit is closed by a restore.
const RESTORED: &str = " (after a restore)";
/// What follows those if the limit has `refuse_with = 402`.
const PAYMENT_REQUIRED: &str = " (payment required)";
const PAYMENT_REQUIRED_STATUS: u16 = 402;

impl Rejection {
    /// If only the reservations of running calls are in the way, the pause after which to ask again. The limit is not spent
    /// then, and the call may fit as soon as one of them ends.
    ///
    /// The pause is drawn anew each time, from 0.1 s to 1 s, so that callers who were rejected together do not return together.
    pub fn ask_again_in(&self) -> Option<Duration> {
        let named = Some(self.earliest_in).filter(|it| !it.is_zero());
        let longest = named.unwrap_or(Duration::MAX).min(RESERVED_PAUSE_MAX);
        let pause = || jittered(longest / 2, longest, rand::random()).max(RESERVED_PAUSE_MIN);
        self.message.ends_with(ONLY_RESERVED).then(pause)
    }

    /// True if a limit that we enforce has no room for the call even without running calls, or has a cap of 0.
    pub fn is_spent(&self) -> bool {
        self.needs_top_up() || self.ends_with_any([SPENT, BUDGET_SPENT])
    }

    /// True if the spent limit counts dollars, as a budget or as credit.
    pub fn is_budget_spent(&self) -> bool {
        self.ends_with_any([BUDGET_SPENT, BUDGET_CREDIT_SPENT])
    }

    /// True if the spent limit is credit. No wait renews that, but a top-up may do so at any moment.
    pub fn needs_top_up(&self) -> bool {
        self.ends_with_any([CREDIT_SPENT, BUDGET_CREDIT_SPENT])
    }

    /// True if the limit counts as used up because the cluster was restored from a backup. An operator's reset opens it.
    pub fn is_restored(&self) -> bool {
        self.message.contains(RESTORED)
    }

    /// The HTTP status with which the policy wants the call's user to be refused: 402 if the limit is spent and has
    /// `refuse_with = 402`. Send no `Retry-After` with it.
    pub fn refuse_with(&self) -> Option<u16> {
        (self.message.ends_with(PAYMENT_REQUIRED)).then_some(PAYMENT_REQUIRED_STATUS)
    }

    fn ends_with_any(&self, notes: [&str; 2]) -> bool {
        let message = (self.message.strip_suffix(PAYMENT_REQUIRED)).unwrap_or(&self.message);
        notes.iter().any(|note| message.ends_with(note))
    }

    /// With [`RejectReason::QueueFull`], which rule refused the call. `None` if the queue has as many calls as any can have,
    /// and with other reasons.
    pub fn cause(&self) -> Option<QueueFullCause> {
        // Programs build and destructure this struct, so it can get no further field. Its message begins with the cause.
        let (name, _) = self.message.split_once(": ")?;
        let mut causes = QueueFullCause::ALL.into_iter();
        let cause = causes.find(|it| it.as_str() == name);
        cause.filter(|_| self.reason == RejectReason::QueueFull)
    }

    /// A rejection by the cluster.
    pub(crate) fn decided(reason: RejectReason, rejected: v1::Rejected) -> Rejection {
        let mut message = match QueueFullCause::of(rejected.cause()) {
            Some(cause) => format!("{}: {}", cause.as_str(), rejected.message),
            None => rejected.message,
        };
        let own_limit = rejected.own_limit.as_ref();
        if own_limit.is_some_and(|it| it.restored) {
            message += RESTORED;
        }
        match rejected.spent {
            Some(false) => message += ONLY_RESERVED,
            Some(true) => {
                let is_credit = own_limit.is_some_and(|it| it.credit);
                let is_money = own_limit.is_some_and(|it| it.dimension == DimensionName::MICRO_USD);
                message += match (is_money, is_credit) {
                    (false, false) => SPENT,
                    (false, true) => CREDIT_SPENT,
                    (true, false) => BUDGET_SPENT,
                    (true, true) => BUDGET_CREDIT_SPENT,
                };
                if own_limit.and_then(|it| it.refuse_with) == Some(PAYMENT_REQUIRED_STATUS.into()) {
                    message += PAYMENT_REQUIRED;
                }
            }
            None => {}
        }
        // With a cap of 0, the wait says only for how long an outage is to hold the call.
        let wait_us = Some(rejected.earliest_in_us).filter(|_| reason != RejectReason::NeverFits);
        Rejection {
            reason,
            limit: rejected.limit,
            cap: rejected.cap,
            cost: rejected.cost,
            earliest_in: Duration::from_micros(wait_us.unwrap_or(0)),
            message,
        }
    }

    /// A rejection in an outage, by what the cluster last said: a cap is 0, there is no place to wait, or the call cannot start
    /// before its deadline.
    pub(crate) fn of_hold(hold: &Hold, wait: Duration) -> Rejection {
        let mut rejected = hold.rejected(if hold.is_closed { Duration::ZERO } else { wait });
        let (reason, why) = if hold.is_closed {
            let why = format!("the cap of {:?} was 0", hold.limit);
            (RejectReason::NeverFits, why)
        } else if hold.rejects {
            rejected.set_cause(v1::QueueFullCause::QueueMax);
            let wait = wait.as_secs_f64();
            let why = format!("a limit was spent for another {wait:.1} s, with no place to wait");
            (RejectReason::QueueFull, why)
        } else {
            let why = "a limit was spent until after the deadline".to_owned();
            (RejectReason::Deadline, why)
        };
        rejected.message = format!("the cluster does not answer, but {why}");
        Rejection::decided(reason, rejected)
    }

    /// A newer attempt has taken over: every answer was stale.
    pub(crate) fn taken_over() -> Rejection {
        let rejected = v1::Rejected {
            message: "a newer attempt of this admission took over".to_owned(),
            ..v1::Rejected::default()
        };
        Rejection::decided(RejectReason::Stale, rejected)
    }
}

/// Why a call is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectReason {
    /// The cost exceeds a cap: it can never be admitted under this policy.
    NeverFits,
    /// Too many calls are waiting for this target, or for one of its limits: see [`Rejection::cause`].
    QueueFull,
    /// Too many calls of this tenant are waiting for this target.
    TenantQueueFull,
    /// The earliest start is after the call's deadline.
    Deadline,
    /// The admission id was already used for a different call.
    IdConflict,
    /// A newer attempt of the same admission took over.
    Stale,
    /// A reason that this client does not know, from a newer cluster.
    Other,
}

impl RejectReason {
    /// The reason's name, such as `queue_full`, as the header `x-weir-reason` has it.
    pub fn as_str(self) -> &'static str {
        match self {
            RejectReason::NeverFits => "never_fits",
            RejectReason::QueueFull => "queue_full",
            RejectReason::TenantQueueFull => "tenant_queue_full",
            RejectReason::Deadline => "deadline",
            RejectReason::IdConflict => "id_conflict",
            RejectReason::Stale => "stale",
            RejectReason::Other => "other",
        }
    }
}
