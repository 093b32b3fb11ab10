//! The Rust client of Weir.
//!
//! A worker asks before each call to a rate-limited target, and reports afterwards what the call used:
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use weir_client::{Call, Client, Options, Outcome};
//!
//! let client = Client::new(Options::new(["127.0.0.1:7400"]))?;
//! let call = Call::new("openai/gpt-5", "acme", "interactive")
//!     .cost("requests", 1)
//!     .cost("tokens", 800)
//!     .cost_max("tokens", 4_000);
//! let guard = client.admit_wait(&call).await?;
//! // ... make the call, and read from the response what it used ...
//! guard.settle(Outcome::Ok, [("tokens", 1_234)]).await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Client::admit_wait`] returns when the call may start. Engines with durable timers use
//! [`Client::try_admit`] instead: a [`Deferral`] says when to retry and carries the [`Ticket`] that keeps the
//! place in the queue. Engines that can be resumed by a signal use [`Client::turn`], which resolves when a call's
//! turn is near.
//!
//! For HTTP calls, [`provider`] estimates the cost from the request and passes the response on, so that the cluster follows the
//! provider's limits.
//!
//! If several keys, deployments or replicas can serve a call, the cluster can choose among them: see [`Call::upstreams`].
//!
//! A process that makes hundreds of calls a second or more can take many in one grant: see [`Options::prepaid`].
//!
//! **If the cluster does not answer**, calls are deferred locally for [`Options::ungated_after`]; after that
//! [`Options::mode`] decides. Calls that go out without a decision are counted ([`Stats`]), and reported once,
//! when the cluster answers again. A limit that we enforce ourselves stays spent for as long as the cluster last said.
//! A cluster that is overloaded or slow is no outage while a node knows of its quorum: calls wait ([`OverloadStats`]).
//! A lack of file descriptors, memory or threads in this process is none either: calls
//! are deferred in every mode, and one that has waited [`limits::SHORTAGE_WAIT`] for that reason fails.
//!
//! **The cap holds** only if calls are sent in time. Each grant has a *reply window*, which limits how old it may be
//! when its call is sent. The client measures how long answers take and asks for a window that fits, so a slow or
//! distant caller needs no setting. It replaces grants that come too late, without losing the place in the queue. Send as
//! soon as you have the guard; if anything can wait in between, see [`Guard::is_current`].

mod admin;
mod background;
mod call;
mod client;
mod clock;
mod common;
mod error;
pub mod limits;
mod lock;
mod options;
mod outage;
/// Shared with the node, like [`spent`]. No part of the stable interface.
#[doc(hidden)]
pub mod prepaid;
pub mod provider;
mod rng;
mod routing;
mod shared;
mod stats;
mod transport;

pub use admin::TargetList;
pub use admin::adjustments::{Adjusted, Adjustment, PastAdjustment};
pub use admin::backup::Backup;
pub use admin::history::History;
pub use admin::keys::{Key, KeyInfo, NewKey};
pub use admin::ledger::{Ledger, LedgerRow};
pub use admin::tenant_lists::{LastRefusal, Members, TenantPage, TenantQuery, TenantSummary};
pub use admin::tenants::{HeldUse, LimitLeft, Quota, QuotaQuery, TenantUpdate, Terms};
pub use call::Call;
pub use call::answer::{Answer, Deferral, Origin, QueueFullCause, RejectReason, Rejection};
pub use call::grant::{Grant, GrantError};
pub use call::guard::{Extension, Guard, Outcome, Receipt, Remaining, ResponseReceipt, Settlement};
pub use call::handle::Handle;
pub use call::ticket::{Ticket, TicketError};
pub use call::turn::Turn;
pub use client::{Cancellation, Client};
pub use error::Error;
pub use options::{Connector, Mode, Options, OptionsError, Transport};
/// Shared with the node, like [`spent`]. No part of the stable interface.
#[doc(hidden)]
pub use outage::kept::aged as aged_release;
/// Shared with the node, which does a client's work for the callers of its HTTP API. No part of the stable interface.
#[doc(hidden)]
pub use outage::spent;
/// Shared with the node, like [`spent`]. No part of the stable interface.
#[doc(hidden)]
pub use routing::slowness::Slowness;
pub use stats::{OverloadStats, PrepaidStats, Stats};
pub use transport::credentials::Channel;
/// Shared with the node, like [`spent`]. No part of the stable interface.
#[doc(hidden)]
pub use transport::retry_budget::Budget;
pub use weir_admission::EstimateCause;
/// The generated wire types, for administrative requests.
pub use weir_proto::v1 as wire;
