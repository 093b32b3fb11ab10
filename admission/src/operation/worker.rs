//! What workers send about their calls, and what they are told.

use crate::{
    Amounts, Billing, Booked, DimensionName, EstimateCause, LabelName, LabelValue, Labels,
    LimitName, Micros, PrepaidUse, Principal, PriorityName, Response, Routing, TargetName,
    TenantName,
};

/// An operation about one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkerOperation {
    /// Ask whether an attempt may start.
    Admit(Box<Admit>),
    /// End a grant and report the actual use.
    Release(Box<Release>),
    /// Give up the place or the unused grant of an attempt. Names the highest ask sent.
    Cancel(Box<AskName>),
    /// Keep a grant alive.
    Extend(Extend),
    /// Withdraw the [`wake`](Admit::wake) of a deferred ask: its caller is now due back by timer.
    ///
    /// Sent by the node that answered the ask when its session ends. Callers waiting for a wake get more
    /// time, and one that died with its session must not block the queue that long. No effect once a newer ask
    /// was seen.
    Unwake(Box<AskName>),
    /// Charge a call that a client sent ungated, without a decision.
    Report(Box<Report>),
}

impl WorkerOperation {
    /// The target of the call.
    pub fn target(&self) -> &TargetName {
        match self {
            WorkerOperation::Admit(ask) => &ask.target,
            WorkerOperation::Release(release) => &release.target,
            WorkerOperation::Cancel(ask) | WorkerOperation::Unwake(ask) => &ask.target,
            WorkerOperation::Extend(extend) => &extend.target,
            WorkerOperation::Report(report) => &report.target,
        }
    }
}

/// The answer to a [`WorkerOperation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkerOutcome {
    /// The answer to [`WorkerOperation::Admit`].
    Admit(AdmitOutcome),
    /// The answer to [`WorkerOperation::Release`].
    Release(Released),
    /// The answer to [`WorkerOperation::Cancel`].
    Cancel(CancelOutcome),
    /// The answer to [`WorkerOperation::Extend`].
    Extend(ExtendOutcome),
    /// The answer to [`WorkerOperation::Report`].
    Report(ReportOutcome),
    /// The answer to [`WorkerOperation::Unwake`], whether or not it had an effect.
    Unwoken,
}

/// Identifies a grant permanently, by the position of its ask in the shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrantId {
    /// Index of the log entry.
    pub index: u64,
    /// Offset of the operation in the entry.
    pub offset: u32,
}

/// Asks whether an attempt may start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admit {
    /// The target to call.
    pub target: TargetName,
    /// The tenant that is charged.
    pub tenant: TenantName,
    /// The caller.
    pub principal: Principal,
    /// A priority of the policy.
    pub priority: PriorityName,
    /// The caller's id for this logical call, 1-128 bytes. An idempotency key.
    pub admission_id: Box<[u8]>,
    /// The attempt: one intention to send.
    pub attempt: u64,
    /// Number of this ask within its attempt, from 1.
    pub ask: u32,
    /// Cost, or its lower bound in dimensions that `cost_max` has too.
    pub cost: Amounts,
    /// Upper bounds of the cost.
    pub cost_max: Amounts,
    /// Digest of the labels, 0 without any. Asks of one admission must agree on it.
    pub labels_digest: u64,
    /// Reject the ask if it cannot start within this time from now. `None`: no deadline.
    pub deadline: Option<Micros>,
    /// Answer without changing anything.
    pub dry_run: bool,
    /// The caller is woken when its earliest start is near ([`crate::State::near`]), so it may return later than by
    /// timer.
    pub wake: bool,
    /// The reply window that the caller wants; it gets at most [`crate::TargetView::reply_window_max`]. 0: it names
    /// none. Ignored by [`Rules::V1`](crate::Rules::V1).
    pub answer_within: Micros,
    /// The labels that have a value. Ignored before [`Rules::V4`](crate::Rules::V4).
    pub labels: Labels,
    /// With 2 or more, asks for a prepaid grant for up to this many calls, each with the costs above. Asks of one
    /// admission may differ in it. Ignored before [`Rules::V4`](crate::Rules::V4).
    pub calls: u32,
    /// Lets the rules choose the upstream. The ask then has no label `provider`, has at most
    /// [`ROUTED_LABELS_MAX`](crate::limits::ROUTED_LABELS_MAX) others, and gets no prepaid grant. Refused before
    /// [`Rules::V5`](crate::Rules::V5).
    pub routing: Option<Box<Routing>>,
    /// What is known of the caller. A leader leaves it out before [`Rules::V6`](crate::Rules::V6).
    pub asker: Asker,
}

/// What the rules have to know of the caller of an ask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker {
    /// True if it sends an [`Extend`] at least three times in each [`HEARTBEAT_TTL`](crate::limits::HEARTBEAT_TTL) while its call
    /// runs. When those stop, a call with a price is booked at its estimate, and its reservation is freed.
    pub sends_heartbeats: bool,
    /// See [`Billing::is_confined`]. Beside other tenants, one ask then gets at most half of a shared limit, unless its tenant
    /// has a limit of its own in that dimension.
    pub is_confined: bool,
}

impl Admit {
    /// True if the ask is for a prepaid grant. No caller sees the rejection of such an ask, so it is not counted as
    /// one.
    pub fn is_for_many(&self) -> bool {
        self.calls > 1
    }
}

/// The answer to an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmitOutcome {
    /// The call may start, after `start_in`.
    Admitted(Admitted),
    /// Ask again later.
    Deferred(Deferred),
    /// The call cannot be admitted like this.
    Rejected(Rejected),
}

/// Permission to send once, or as often as was prepaid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admitted {
    /// The grant's id. `None` in a dry run.
    pub grant: Option<GrantId>,
    /// Wait this long after receiving the answer, then send.
    pub start_in: Micros,
    /// If the answer took longer than this, measured from sending the ask, do not send: ask again.
    pub reply_window: Micros,
    /// If the call still runs this long after its start, send one [`Extend`] with `sent_late`. 0: no need.
    pub confirm_after: Micros,
    /// The call has slots: send an [`Extend`] this often until its release, or they are freed. 0: it has none.
    pub extend_every: Micros,
    /// The first limit that would have held the call, if it were enforced.
    pub would_hold: Option<LimitName>,
    /// The charge.
    pub charged: Amounts,
    /// Version of the policy used.
    pub policy_version: u64,
    /// The number of prepaid calls, which may start until the reply window ends; 0 for an ordinary grant. The charge is
    /// for all of them.
    pub calls: u32,
    /// The part of the reply window that was added for starting prepaid calls; 0 in an ordinary grant.
    pub validity: Micros,
    /// For a call with a price, the time until it is booked at its estimate unless it is released or extended; else 0.
    pub expires_in: Micros,
    /// The upstream to which a routed call has to go; `None` for any other call.
    pub upstream: Option<LabelValue>,
}

/// A place in the queue and when to return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deferred {
    /// Ask again after this.
    pub retry_in: Micros,
    /// First possible start if no other ask arrives, rounded up.
    pub earliest_in: Micros,
    /// Number of tickets ahead.
    pub place: u64,
    /// The limit that delays the call; `None` if another rule does, such as the hold after a Retry-After.
    pub limit: Option<LimitName>,
    /// Whom that limit counts together with the call, if we enforce it ourselves.
    pub own_limit: Option<Extent>,
    /// How long the place is kept.
    pub place_until: Micros,
    /// Number of the ticket, unique within its target while the admission waits; see [`crate::State::near`].
    /// `None` in a dry run.
    pub ticket: Option<u64>,
    /// Version of the policy used.
    pub policy_version: u64,
}

/// Which other calls of a target a limit counts in the same account as a given one, at least.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The limit's `each`: those of the same tenant and, unless it is [`LabelName::TENANT`], with the same value of this
    /// label. `None`: those of all tenants.
    pub each: Option<LabelName>,
    /// The label of the limit's `only`: of these, the calls with the same value of it, or for [`LabelName::PRIORITY`]
    /// the same priority.
    pub only: Option<LabelName>,
    /// In an answer that names a scoped limit: the time until the account has room for the call with nobody ahead.
    /// It counts on no refund, so it may be longer than the answer's own wait.
    pub room_in: Option<Micros>,
    /// In an answer that names a scoped limit: the dimension that the limit counts.
    pub dimension: Option<DimensionName>,
    /// In an answer that names a scoped limit: the units that the call would reserve in it, if that is more than it is
    /// certain to use.
    pub reservation: Option<u64>,
    /// In an answer that names a scoped limit: that limit's `refuse_with`.
    pub refuse_with: Option<u32>,
    /// In an answer that names a scoped limit: true if the limit is credit, which no wait renews.
    pub is_credit: bool,
    /// In an answer that names a scoped limit: true if the account counts as used up because the cluster was restored.
    pub is_restored: bool,
}

/// Why an ask is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejected {
    /// The cost exceeds what this limit can ever admit.
    NeverFits {
        /// The limit.
        limit: LimitName,
        /// The largest cost that the limit can admit, in units.
        cap: u64,
        /// The call's cost in units.
        cost: u64,
        /// Version of the policy used.
        policy_version: u64,
    },
    /// Too many tickets wait at this target, or of this tenant.
    QueueFull {
        /// True if the tenant's own bound was reached.
        tenant: bool,
    },
    /// The call would have to wait, and as many wait as a `queue_max` allows.
    QueueMax {
        /// The scoped limit with that bound; `None` if it is the target's.
        limit: Option<LimitName>,
        /// Whom that limit counts together with the call, if we enforce it ourselves.
        own_limit: Option<Extent>,
        /// First possible start.
        earliest_in: Micros,
    },
    /// The call has lost its place in a full queue to a newer one.
    Shed,
    /// The call needs a new account, and the target has [`ACCOUNTS_MAX`](crate::limits::ACCOUNTS_MAX).
    AccountsFull {
        /// The time until the use of any account can expire.
        room_in: Micros,
    },
    /// The call is for a new model, and the target follows
    /// [`PROVIDER_ACCOUNTS_MAX`](crate::limits::PROVIDER_ACCOUNTS_MAX) already.
    ModelsFull {
        /// The time until one of them can be forgotten, unless it is called again.
        room_in: Micros,
    },
    /// The earliest start is after the deadline. The place in the queue is lost.
    Deadline {
        /// The scoped limit that delays the call and whom it counts together with it, if we enforce that ourselves.
        own_limit: Option<(LimitName, Extent)>,
        /// The limit or the hold of a provider account, if that delays it.
        of_provider: Option<LimitName>,
        /// First possible start.
        earliest_in: Micros,
    },
    /// The id was used for a different call: its priority, costs or labels differ.
    IdConflict,
    /// A newer ask or attempt was seen, or the earlier answer can no longer be used.
    Stale,
}

/// Ends a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The grant's target.
    pub target: TargetName,
    /// The caller.
    pub principal: Principal,
    /// The grant.
    pub grant: GrantId,
    /// Units used. Missing dimensions keep their estimate; dimensions that no limit counts are ignored.
    pub actual: Amounts,
    /// How the call ended.
    pub outcome: CallOutcome,
    /// How long after its start the call was sent, at most. It then counts for that time instead of its whole reply
    /// window. `None`: unknown. Ignored by [`Rules::V1`](crate::Rules::V1).
    pub sent_late: Option<Micros>,
    /// The provider's response to the call. Ignored before [`Rules::V4`](crate::Rules::V4). For a call that was not sent,
    /// it only tells by [`Response::is_fault`] that the connection has failed, and who says so.
    pub response: Option<Box<Response>>,
    /// What became of the calls of a prepaid grant. `actual` is then the total of those that have ended, and
    /// `sent_late` that of the last start. `outcome` and `response` describe one of them.
    /// Ignored before [`Rules::V4`](crate::Rules::V4).
    pub prepaid: Option<Box<PrepaidUse>>,
    /// How to bill the call. Ignored with `prepaid`, and before [`Rules::V5`](crate::Rules::V5).
    pub billing: Billing,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CallOutcome {
    /// The provider served the call.
    #[default]
    Ok,
    /// The provider answered 429.
    Throttled {
        /// The response's Retry-After.
        retry_after: Micros,
    },
    /// The call was sent and failed in another way.
    Failed,
    /// The call was certainly not sent, so the charge is refunded.
    NotSent,
}

/// The answer to a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released {
    /// What became of the grant.
    pub outcome: ReleaseOutcome,
    /// The price booked in the ledger for the call, in pico-USD, also if it was booked before. `None` if the call had
    /// no price or is unknown.
    pub price: Option<u64>,
    /// Why that price is an estimate; `None` if it is settled, or the grant is prepaid.
    pub estimated: Option<EstimateCause>,
}

impl Released {
    /// The answer for a call of which this was booked.
    pub(crate) fn new(outcome: ReleaseOutcome, booked: Option<Booked>) -> Released {
        Released {
            outcome,
            price: booked.map(|it| it.pico_usd),
            estimated: booked.and_then(|it| it.estimated),
        }
    }
}

impl From<ReleaseOutcome> for Released {
    /// The answer for a call without a price.
    fn from(outcome: ReleaseOutcome) -> Released {
        Released {
            outcome,
            price: None,
            estimated: None,
        }
    }
}

/// What a release did to its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseOutcome {
    /// The grant was settled now, or its estimate was corrected.
    Applied,
    /// The grant had been settled before.
    Already,
    /// The grant had expired and cannot be corrected; its charge stays.
    Expired,
    /// The grant is unknown or forgotten.
    Unknown,
}

/// Identifies one ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AskName {
    /// The admission's target.
    pub target: TargetName,
    /// The admission's tenant.
    pub tenant: TenantName,
    /// The caller.
    pub principal: Principal,
    /// The admission's id.
    pub admission_id: Box<[u8]>,
    /// The attempt.
    pub attempt: u64,
    /// Number of the ask within the attempt.
    pub ask: u32,
}

/// The answer to a cancel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelOutcome {
    /// The place in the queue was given up.
    PlaceDropped,
    /// The attempt's grant was given up and its charge refunded. A newer attempt keeps what it has.
    GrantRefunded,
    /// There was nothing to cancel. The attempt's asks up to this number are now stale; all of its asks, if
    /// another attempt of the admission is known.
    Nothing,
    /// A newer ask or attempt was seen, and nothing was left to give up.
    Stale,
}

/// Keeps a grant alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extend {
    /// The grant's target.
    pub target: TargetName,
    /// The caller.
    pub principal: Principal,
    /// The grant.
    pub grant: GrantId,
    /// How late the call was sent, as in [`Release::sent_late`].
    pub sent_late: Option<Micros>,
}

/// The answer to an extend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtendOutcome {
    /// The grant was extended.
    Extended {
        /// The time from now until the grant expires.
        expires_in: Micros,
    },
    /// The grant was released or expired before.
    Ended,
    /// The grant is unknown or forgotten.
    Unknown,
}

/// Charges one call that a client sent ungated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The target that was called.
    pub target: TargetName,
    /// The tenant that is charged.
    pub tenant: TenantName,
    /// The caller.
    pub principal: Principal,
    /// A priority of the policy.
    pub priority: PriorityName,
    /// The admission's id.
    pub admission_id: Box<[u8]>,
    /// The attempt that was sent.
    pub attempt: u64,
    /// Units used. A missing dimension is estimated from `cost` and `cost_max`. Dimensions without a limit are ignored.
    pub actual: Amounts,
    /// How long ago the call was sent.
    pub age: Micros,
    /// The call's labels, as in [`Admit::labels`].
    pub labels: Labels,
    /// How the call ended. This and the fields below are ignored before [`Rules::V5`](crate::Rules::V5).
    pub outcome: CallOutcome,
    /// As in [`Admit::cost`]; may be empty.
    pub cost: Amounts,
    /// As in [`Admit::cost_max`].
    pub cost_max: Amounts,
    /// How to bill the call. With [`EstimateCause::Running`], a later report of the same attempt corrects this one.
    pub billing: Billing,
}

/// The answer to a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportOutcome {
    /// The call was charged now.
    Charged,
    /// The attempt had a grant after all, or was booked at an estimate; that was settled instead.
    Settled,
    /// The call had been reported or settled before.
    Already,
}
