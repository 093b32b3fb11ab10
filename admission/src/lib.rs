//! The admission rules of Weir, as a deterministic state machine.
//!
//! Nothing here reads a clock, draws random numbers, logs or blocks. A [`State`] applies batches of
//! [`Operation`]s in log order, each batch with the [`Stamp`] of its leader, and returns one [`Outcome`] per
//! operation. The same log produces the same bytes on every replica.
//!
//! A *target* has a [`Policy`] of *limits*. A worker *asks* ([`Admit`]) for a *grant*, waits with a *ticket*
//! if it is deferred, and ends the grant with a [`Release`]. Waiting calls are ordered by weighted fair
//! queueing, first among priorities, then among the tenants of a priority. A call's length is its *dominant
//! share*: the largest fraction of any limit's cap that it takes, expressed as time.
//!
//! Far from the leader, a [`branch`] starts calls on units that the state has lent to it ([`Renew`]).
#![cfg_attr(
    not(test),
    deny(
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::float_arithmetic
    )
)]

pub mod branch;
mod calls;
mod collections;
mod encoding;
mod estimate;
mod gate;
mod grants;
mod invariant;
pub mod limits;
mod loans;
mod meters;
mod operation;
#[doc(hidden)]
pub mod planted;
mod policy;
mod queue;
mod rules;
mod state;
mod types;
mod view;

pub use encoding::codec::DecodeError;
pub use operation::{
    AdminOperation, AdminOutcome, Admit, AdmitOutcome, Admitted, AskName, BranchId, CallOutcome,
    CancelOutcome, Deferred, DeletePolicy, Extend, ExtendOutcome, GrantId, Lent, Operation,
    Outcome, PolicyOutcome, PutPolicy, Refusal, Rejected, Release, ReleaseOutcome, Renew,
    RenewOutcome, Report, ReportOutcome, SystemOperation, SystemOutcome, WorkerOperation,
    WorkerOutcome,
};
pub use policy::{
    Blocks, EnforcedBy, Estimate, Headroom, InitialUse, Key, KeyDefault, KeyRange, KeySink,
    KeySource, Kind, Limit, Policy, Priority, ProviderCounts, Violation,
};
pub use rules::Rules;
pub use state::{Checkpoint, CheckpointStep, State};
pub use types::amounts::{Amounts, AmountsError};
pub use types::name::{
    DimensionName, LimitName, NameError, Principal, PriorityName, RegionName, TargetName,
    TenantName, first_control,
};
pub use types::shard::{ShardId, pool_of, shard_of};
pub use types::time::{Micros, Stamp};
pub use view::{
    Explanation, Holds, KnownAdmission, LimitAhead, LimitUse, LoanView, PolicyVersion,
    PriorityAhead, PriorityUse, Settlement, TargetView,
};
