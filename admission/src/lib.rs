//! The admission rules of Weir, as a deterministic state machine.
//!
//! A fleet of workers shares an API whose provider limits its rate. Before each call a worker asks whether it may
//! start. This crate answers, so that the provider never sees more than its limits allow, the whole limit is used while
//! there is work, and those who wait are served in proportion to their weights.
//!
//! Nothing here reads a clock, draws random numbers, logs or blocks, and no input causes a panic. A [`State`] applies
//! batches of [`Operation`]s in log order, each batch with the [`Stamp`] of its leader, and returns one [`Outcome`] per
//! operation. The same log produces the same bytes on every replica. The crate has no dependencies; replication,
//! networking and waiting are the work of others.
//!
//! # The life of a call
//!
//! 1. An operator gives a *target*, one rate-limited API, a [`Policy`]. It has *limits*, each a *cap* of units in one
//!    *dimension* per period, and the *priorities* and *tenants* that share them.
//! 2. A worker *asks* ([`Admit`]) with the cost of its call. The call takes a place in the target's queue, and the
//!    limits say when it could start behind all calls ahead of it.
//! 3. If that earliest start is near, the call gets a *grant* ([`Admitted`]) and is charged to every limit. Otherwise
//!    it is [`Deferred`]: it keeps its place with a *ticket*, is charged nothing, and its worker is told when to ask
//!    again.
//! 4. The worker sends the call and ends the grant with a [`Release`], which corrects the charge to what the call has
//!    really used. If the provider answered 429, the release also *holds* the target for the time that it asked for.
//!
//! A busy worker may ask for many calls at once. It gets one *prepaid* grant with a longer reply window, starts calls on it
//! by itself, and releases it in steps (`gate/prepaid/`).
//!
//! Messages may be lost, repeated or late. Every call has an id and every ask a number, so each takes effect once. A
//! worker may also die at any step, so every ticket and grant expires by itself.
//!
//! # A tour of the source
//!
//! Read from the top down. Each folder begins with a page on how its parts work together.
//!
//! | folder | what it decides |
//! |---|---|
//! | `operation/`, `policy/` | what goes in and comes out, and what an operator can set |
//! | `state/` | how a batch is applied to the targets of a shard |
//! | `gate/` | how one target answers; `gate/ask/mod.rs` is the heart of the crate |
//! | `queue/` | who is ahead of whom: weighted fair queueing among priorities, then among tenants |
//! | `meters/` | when a cost fits under the limits, and why the cap holds at the provider |
//! | `accounts/` | limits for each tenant, user or model, fixed windows and slots, and who waits for them |
//! | `providers/` | limits that follow what the provider's responses say |
//! | `ledger/` | what calls cost, and what each tenant has spent |
//! | `estimate/` | what to assume of costs that are known only when a call ends |
//! | `calls/`, `grants/` | what is remembered of each call, so that retries are safe |
//! | `loans/`, [`branch`] | how a region far from the leader starts calls on units that were lent to it |
//! | `encoding/` | how a state becomes bytes, also while it changes |
//! | `collections/`, `types/` | the containers and values from which the rest is built |
//!
//! [`limits`] has every bound with its reason.
//! `rules` is the history of the [`Rules`]: logs of older versions have to replay exactly, so the code keeps their
//! behaviour, each difference behind a named predicate.
//!
//! # How it is checked
//!
//! The scripts in `tests/scripts` tell one rule each, as operations with their exact answers, and are the quickest way
//! to learn the behaviour. Properties over generated histories check the promises above. The crate in `model/` is a
//! second, naive implementation that has to give the same answers for a target's own limits. For the accounts that Weir
//! enforces it only audits the answers, and it does not cover following a provider. Frozen states and logs keep the
//! released versions fixed.
#![cfg_attr(
    not(test),
    deny(
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::float_arithmetic
    )
)]

mod accounts;
pub mod branch;
mod calls;
mod collections;
mod encoding;
mod estimate;
mod gate;
mod grants;
mod invariant;
mod ledger;
pub mod limits;
mod loans;
mod meters;
mod operation;
#[doc(hidden)]
pub mod planted;
mod policy;
mod providers;
mod queue;
mod rules;
mod state;
mod types;
mod view;

pub use collections::lean;
pub use encoding::codec::DecodeError;
pub use estimate::{Booked, Expected, Forecast, KnownEnd};
pub use meters::provider_margin;
pub use operation::{
    AdjustTenant, AdminOperation, AdminOutcome, Admit, AdmitOutcome, Admitted, AskName, Asker,
    Billing, BranchId, Calendar, CalendarPeriod, CallOutcome, CancelOutcome, Certainty, Clearing,
    Deferred, DeletePolicy, Delivered, EstimateCause, Extend, ExtendOutcome, Extent, GrantId,
    LedgerRow, LeftOut, Lent, Notice, NoticeKey, Operation, Outcome, PolicyOutcome, PrepaidBill,
    PrepaidUse, PutPolicy, Reading, Refusal, Rejected, Release, ReleaseOutcome, Released, Renew,
    RenewOutcome, Report, ReportOutcome, ResetLimit, Response, Routing, SystemOperation,
    SystemOutcome, TakeLedger, TakeOutcome, TenantOutcome, TenantRefusal, TenantTable, Terms,
    Threshold, Transfer, UnwakeInherited, UpdateTenant, Verdict, WalkTenant, WallTime,
    WorkerOperation, WorkerOutcome,
};
pub use policy::{
    Blocks, CalendarUnit, EnforcedBy, Estimate, Headroom, InitialUse, KeyDefault, KeyRange,
    KeySink, KeySource, Kind, Limit, Policy, PolicyKey, PriceDetails, PriceEntry, PriceRow, Prices,
    Priority, ProviderCounts, ProviderLimit, ProviderWindow, ScopedKind, ScopedLimit, UnitPrices,
    Upstream, Violation, WhenFull,
};
pub use rules::Rules;
pub use state::{Checkpoint, CheckpointStep, State};
pub use types::amounts::{Amounts, AmountsError};
pub use types::home::{HomeCandidate, home_among};
pub use types::labels::Labels;
pub use types::name::{
    AdjustmentId, DimensionName, LabelName, LabelValue, LimitName, NameError, Principal,
    PriorityName, ProviderName, RegionName, TargetName, TenantName, TierName, ZoneName,
};
pub use types::shard::{ShardId, pool_of, shard_of};
pub use types::text::{first_control, is_printable_ascii, same_bytes};
pub use types::time::{Micros, Stamp};
pub use view::{
    AccountsView, Booking, Bound, Explanation, FollowedLimit, Health, HeldUse, HoldCause, Holds,
    KnownAdmission, LedgerPage, LedgerTotals, LimitAhead, LimitLeft, LimitUse, LoanView, Page,
    PolicyVersion, PrepaidCalls, PricingBasis, PriorityAhead, PriorityUse, ProviderAccount, Quota,
    QuotaChange, ReportedWait, ScopedUse, Settlement, TargetView, TenantCalls, TenantView,
    UpstreamUse, UpstreamWait, ValueCap,
};
