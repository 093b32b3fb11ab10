//! The records of which the accounts are made. None of them knows the table, the queues or `Accounts`.
//!
//! A `setup` lists each `scope` and each `limit`, whose fixed `window` is common to all accounts. An account has a `counter` for each
//! limit, a `mark` for each threshold, and `terms`, which keep a tenant's `value_caps` and `past_caps`. A call has a `route`,
//! `positions` while it waits, and `debits` with a `lease` once it is granted.

mod counter;
mod debits;
mod lease;
mod limit;
mod mark;
mod past_caps;
mod positions;
mod reply_windows;
mod route;
mod scope;
mod setup;
mod terms;
mod value_caps;
mod window;

pub(crate) use counter::{Counter, Gauge, Need, product};
pub(crate) use debits::{Basis, Debit, Debits, Granted};
pub(crate) use lease::{AllLeases, Lease};
pub(crate) use limit::{Cycle, Shape, Tracked};
pub(crate) use mark::{Mark, Stage};
pub(crate) use past_caps::{OwnCaps, PastCap, PastCaps};
pub(crate) use positions::{AccountPlace, AccountPositions, Waiter};
pub(crate) use reply_windows::{ReplyWindows, with_limits};
pub(crate) use route::{AccountRoute, Caller, PROVIDER_SCOPE, QueueId, Routed, Stop};
pub(crate) use scope::{AccountKey, Scope, chain, is_shared_account, shared_account};
pub(crate) use setup::{Review, Setup};
pub(crate) use terms::{AccountTerms, TenantTerms, TermsTable, Whose};
pub(crate) use window::Rhythm;
