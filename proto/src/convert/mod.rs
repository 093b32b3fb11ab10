//! Conversion between wire messages and domain types, one file per family of messages.
//!
//! `read` checks **everything** that can be checked without the state, so that later code need not; an error lists
//! all invalid fields. `answer` converts an outcome into a response or an error.

pub mod admit;
mod amounts;
pub mod cancel;
pub mod explain;
pub mod extend;
mod fields;
mod grant;
pub mod history;
mod labels;
pub mod link;
mod map;
mod outcome;
pub mod page;
pub mod policy;
pub mod release;
pub mod renew;
pub mod report;
pub mod session;
pub mod target;
mod violations;
mod weights;

pub use labels::labels_digest;
pub(crate) use map::Map;
pub use violations::Violations;

use weir_admission::Principal;

/// Context of a request besides its message.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// The authenticated principal.
    pub principal: &'a Principal,
    /// Number of shards of the cluster.
    pub shards: u32,
    /// True if the caller is connected by a session, so that it can be woken.
    pub wakes: bool,
}
