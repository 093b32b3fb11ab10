//! The errors that a node sends to its callers.
//!
//! An ask that is deferred or rejected has been decided, so that is an answer and no error. An error says that the request
//! was not decided, or that nobody knows whether it was. Its caller then has two questions: may the same request succeed
//! later, and may it already have had an effect? The second matters because a call must not be charged twice, nor be sent
//! on a grant that does not exist.
//!
//! [`Reason`] is the one table that answers both. Each row has a name that never changes, a gRPC code, whether to
//! [`Retry`], and whether the request [may have happened](Reason::may_have_happened). Nodes and clients share the table,
//! so they cannot disagree, and programs look at the reason, never at the message.
//!
//! A [`WireError`] is a reason together with what helps the caller on: the invalid fields, the leader to turn to, the time
//! to wait. It travels in one of two forms:
//!
//! - A unary call fails with a gRPC status that has the standard `google.rpc` details (`status.rs`). A client in any
//!   language can read them, and one that does not know the reason still has the code.
//! - In a session, the error of one operation must not end the stream, so it is a message among the answers
//!   (`session.rs`).
//!
//! `refusal.rs` gives each refusal of the rules its reason and its words.

mod reason;
mod refusal;
mod session;
mod status;

pub use reason::{Reason, Retry};
pub use status::{DETAILS_DESCRIPTOR_SET, DOMAIN, LeaderHint, Resource, WireError};
