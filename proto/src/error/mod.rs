//! Errors. Deferred and rejected are answers, not errors.
//!
//! [`Reason`] is the table of all errors; [`WireError`] is one error as sent from a node to a client.

mod reason;
mod refusal;
mod session;
mod status;

pub use reason::{Reason, Retry};
pub use status::{DETAILS_DESCRIPTOR_SET, DOMAIN, LeaderHint, Resource, WireError};
