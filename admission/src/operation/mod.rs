//! Inputs and outputs of the state machine.
//!
//! A log entry is a batch of [`Operation`]s, and applying it gives one [`Outcome`] for each. Both are nested by their
//! audience, so that code for one audience matches the other two with one arm each, and a new operation concerns only the
//! code that handles its own:
//!
//! | audience | file | sends |
//! |---|---|---|
//! | workers | `worker.rs` | everything about one call: its asks with their upstreams (`routing.rs`), its release with the provider's response (`response.rs`), its price (`billing.rs`) or the use of a prepaid grant (`prepaid.rs`), a cancel |
//! | operators | `admin.rs` | changes to a target, such as a new policy, a tenant's terms and top-ups (`tenant.rs`) or a take of its ledger (`ledger.rs`) |
//! | nodes | `system.rs` | what the cluster needs for itself: the secret, newer rules, loans (`renewal.rs`), the wall time (`calendar.rs`) and the delivery of notices (`notice.rs`) |
//!
//! An operation is answered by the outcome of the same audience and name, or by [`Outcome::Refused`] if it is invalid. A
//! deferral or a version conflict is a regular answer and no refusal.

mod admin;
mod billing;
mod calendar;
mod ledger;
mod notice;
mod prepaid;
mod renewal;
mod response;
mod restrict;
mod routing;
mod system;
mod tenant;
mod worker;

pub use admin::{AdminOperation, AdminOutcome, DeletePolicy, PolicyOutcome, PutPolicy};
pub use billing::{Billing, EstimateCause, PrepaidBill};
pub use calendar::{Calendar, CalendarPeriod, WallTime};
pub use ledger::{LedgerRow, TakeLedger, TakeOutcome};
pub use notice::{Delivered, Notice, NoticeKey, Threshold};
pub use prepaid::PrepaidUse;
pub use renewal::{BranchId, Lent, Renew, RenewOutcome};
pub use response::{Certainty, Reading, Response, Verdict};
pub use routing::{LeftOut, Routing};
pub use system::{SystemOperation, SystemOutcome, UnwakeInherited};
pub use tenant::{
    AdjustTenant, Clearing, ResetLimit, TenantOutcome, TenantRefusal, TenantTable, Terms, Transfer,
    UpdateTenant, WalkTenant,
};
pub use worker::{
    Admit, AdmitOutcome, Admitted, AskName, Asker, CallOutcome, CancelOutcome, Deferred, Extend,
    ExtendOutcome, Extent, GrantId, Rejected, Release, ReleaseOutcome, Released, Report,
    ReportOutcome, WorkerOperation, WorkerOutcome,
};

use crate::{DimensionName, LabelName, LabelValue, PriorityName, Rules, TargetName};

/// One operation of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// About one call.
    Worker(WorkerOperation),
    /// An operator's change to a target.
    Admin(AdminOperation),
    /// A node's operation on behalf of the cluster.
    System(SystemOperation),
}

impl Operation {
    /// The target of the operation; `None` if it concerns the whole shard.
    pub fn target(&self) -> Option<&TargetName> {
        match self {
            Operation::Worker(operation) => Some(operation.target()),
            Operation::Admin(operation) => Some(operation.target()),
            Operation::System(operation) => operation.target(),
        }
    }

    /// The oldest rules that do not refuse the operation with [`Refusal::RulesTooOld`].
    pub fn rules_needed(&self) -> Rules {
        match self {
            Operation::Worker(WorkerOperation::Admit(ask)) if ask.routing.is_some() => Rules::V5,
            Operation::Worker(_) => Rules::V1,
            Operation::Admin(operation) => operation.rules_needed(),
            Operation::System(operation) => operation.rules_needed(),
        }
    }

    /// The operation, if it is about a call.
    pub fn as_worker(&self) -> Option<&WorkerOperation> {
        match self {
            Operation::Worker(operation) => Some(operation),
            Operation::Admin(_) | Operation::System(_) => None,
        }
    }
}

/// The answer to one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The answer to [`Operation::Worker`].
    Worker(WorkerOutcome),
    /// The answer to [`Operation::Admin`].
    Admin(AdminOutcome),
    /// The answer to [`Operation::System`].
    System(SystemOutcome),
    /// The operation is invalid; nothing changed.
    Refused(Refusal),
}

/// A caller's error that only the state can detect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The target has no policy.
    TargetUnknown,
    /// The policy has no such priority.
    PriorityUnknown(PriorityName),
    /// No limit of the policy counts this dimension, and none of an earlier policy did.
    DimensionUnknown(DimensionName),
    /// The policy has prices, but none for the call's value of their label.
    PriceUnknown {
        /// The priced label.
        label: LabelName,
        /// The call's value; `None` if it lacks the label.
        value: Option<LabelValue>,
    },
    /// The ask is routed, and no upstream of the policy is for its call.
    NoUpstream {
        /// What keeps the call from the upstream that comes closest: [`LeftOut::NotListed`], [`LeftOut::Model`] or
        /// [`LeftOut::Only`].
        cause: LeftOut,
        /// The call's label `model`, if it has one.
        model: Option<LabelValue>,
    },
    /// A zero cost, an upper bound below the cost, an id of the wrong length and so on. The edge checks these
    /// first; every replica refuses a log entry that has one anyway.
    Malformed {
        /// The field's name.
        field: &'static str,
        /// The rule that the field breaks.
        rule: &'static str,
    },
    /// The grant or admission belongs to another principal.
    NotOwner,
    /// The operation [needs newer rules](Operation::rules_needed) than those in force.
    RulesTooOld,
}

/// Implements `From` for the types that belong to only one operation or outcome, so that building one takes one step.
macro_rules! nest {
    ($($payload:ty => $outer:ident::$audience:ident($inner:path);)+) => {$(
        impl From<$payload> for $outer {
            fn from(payload: $payload) -> $outer {
                $outer::$audience($inner(payload.into()))
            }
        }
    )+};
}

nest! {
    Admit => Operation::Worker(WorkerOperation::Admit);
    Release => Operation::Worker(WorkerOperation::Release);
    Extend => Operation::Worker(WorkerOperation::Extend);
    Report => Operation::Worker(WorkerOperation::Report);
    PutPolicy => Operation::Admin(AdminOperation::PutPolicy);
    DeletePolicy => Operation::Admin(AdminOperation::DeletePolicy);
    UpdateTenant => Operation::Admin(AdminOperation::UpdateTenant);
    AdjustTenant => Operation::Admin(AdminOperation::AdjustTenant);
    WalkTenant => Operation::Admin(AdminOperation::WalkTenant);
    ResetLimit => Operation::Admin(AdminOperation::ResetLimit);
    Delivered => Operation::System(SystemOperation::Delivered);
    UnwakeInherited => Operation::System(SystemOperation::UnwakeInherited);
    TakeLedger => Operation::Admin(AdminOperation::TakeLedger);
    Calendar => Operation::System(SystemOperation::Calendar);
    Released => Outcome::Worker(WorkerOutcome::Release);
    Renew => Operation::System(SystemOperation::Renew);
    AdmitOutcome => Outcome::Worker(WorkerOutcome::Admit);
    ReleaseOutcome => Outcome::Worker(WorkerOutcome::Release);
    CancelOutcome => Outcome::Worker(WorkerOutcome::Cancel);
    ExtendOutcome => Outcome::Worker(WorkerOutcome::Extend);
    ReportOutcome => Outcome::Worker(WorkerOutcome::Report);
    PolicyOutcome => Outcome::Admin(AdminOutcome::Policy);
    RenewOutcome => Outcome::System(SystemOutcome::Renew);
}
