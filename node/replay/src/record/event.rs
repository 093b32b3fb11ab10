//! What is recorded of an operation.

use weir_admission::{
    Amounts, Billing, CallOutcome, DimensionName, GrantId, LabelValue, Labels, LimitName, Micros,
    PriorityName, Rejected, Routing, TenantName,
};

/// Stands for a tenant and the id of one of its calls.
pub(crate) type CallKey = u64;

/// All by which a policy tells calls apart.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) tenant: TenantName,
    pub(crate) priority: PriorityName,
    pub(crate) labels: Labels,
}

impl Caller {
    /// The caller as limits and prices see it once its call has gone to an `upstream`; the same without one.
    pub(crate) fn at(&self, upstream: Option<&LabelValue>) -> Caller {
        Caller {
            tenant: self.tenant.clone(),
            priority: self.priority.clone(),
            labels: upstream.map_or_else(|| self.labels.clone(), |it| self.labels.at_upstream(it)),
        }
    }
}

/// The costs and options of an ask.
#[derive(Clone, Debug)]
pub(crate) struct Wish {
    pub(crate) cost: Amounts,
    pub(crate) cost_max: Amounts,
    pub(crate) wake: bool,
    pub(crate) answer_within: Micros,
    pub(crate) routing: Option<Box<Routing>>,
}

#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) key: CallKey,
    /// Enough of the attempt's number to tell it from the one before.
    pub(crate) attempt: u16,
    /// False if the ask's number shows that the call has asked before.
    pub(crate) may_be_first: bool,
    pub(crate) caller: Caller,
    pub(crate) wish: Wish,
    /// The calls that were prepaid, or without a grant those that it wanted; 0 for an ordinary one.
    pub(crate) calls: u32,
    pub(crate) deadline: Option<Micros>,
    pub(crate) answer: Answer,
}

#[derive(Debug)]
pub(crate) enum Answer {
    Granted {
        grant: GrantId,
        start_in: Micros,
        extend_every: Micros,
        charged: Amounts,
        upstream: Option<LabelValue>,
    },
    Deferred(Deferral),
    Rejected(Option<LimitName>),
    /// The policy lacks the call's priority, its price, a dimension or an upstream for it.
    Refused,
}

#[derive(Debug)]
pub(crate) struct Deferral {
    pub(crate) retry_in: Micros,
    pub(crate) limit: Option<LimitName>,
}

/// How a call has ended.
#[derive(Clone, Debug)]
pub(crate) struct Ending {
    pub(crate) outcome: CallOutcome,
    pub(crate) actual: Amounts,
    pub(crate) sent_late: Option<Micros>,
    /// The units that the provider has counted, if its response was passed on.
    pub(crate) counted: Option<Amounts>,
    /// The dimensions in which the provider counts upper bounds.
    pub(crate) reserved: Vec<DimensionName>,
    /// How the leader has billed it. Its price holds only under the prices that were in force.
    pub(crate) billing: Billing,
}

impl Ending {
    /// The ending of a call of which nothing else is known.
    pub(crate) fn plain(outcome: CallOutcome, actual: Amounts) -> Ending {
        Ending {
            outcome,
            actual,
            sent_late: None,
            counted: None,
            reserved: Vec::new(),
            billing: Billing::default(),
        }
    }
}

#[derive(Debug)]
pub(crate) enum Event {
    Ask(Ask),
    Release(GrantId, Ending),
    /// A step of a prepaid grant on which this many calls have started. Its use includes the charge of those that run.
    Step(GrantId, u32, Ending),
    /// With the [attempt](Ask::attempt) that is given up.
    Cancel(CallKey, u16),
    Report {
        key: CallKey,
        caller: Caller,
        /// The call's `cost` and `cost_max`.
        costs: (Amounts, Amounts),
        ending: Ending,
        age: Micros,
        /// The call had a grant or an earlier report.
        settles: bool,
    },
    /// A later ask of a call that goes on waiting.
    Repeat(CallKey, Deferral),
    Heartbeat(GrantId),
}

/// The limit that a rejection names.
pub(crate) fn limit_of(rejected: &Rejected) -> Option<&LimitName> {
    match rejected {
        Rejected::NeverFits { limit, .. } => Some(limit),
        Rejected::QueueMax { limit, .. } => limit.as_ref(),
        Rejected::Deadline {
            own_limit,
            of_provider,
            ..
        } => (own_limit.as_ref().map(|it| &it.0)).or(of_provider.as_ref()),
        Rejected::QueueFull { .. }
        | Rejected::Shed
        | Rejected::AccountsFull { .. }
        | Rejected::ModelsFull { .. }
        | Rejected::IdConflict
        | Rejected::Stale => None,
    }
}
