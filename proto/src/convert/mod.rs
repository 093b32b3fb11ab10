//! Conversion between wire messages and domain types, one file per family of messages.
//!
//! `read` checks **everything** that can be checked without the state, so that later code need not; an error lists
//! all invalid fields. `answer` converts an outcome into a response or an error.

pub(crate) mod admin;
mod amounts;
pub(crate) mod call;
mod fields;
mod grant;
mod labels;
mod map;
pub(crate) mod outcome;
mod violations;

// The paths by which other crates know these modules.
pub use admin::explain;
pub use admin::history;
pub use admin::page;
pub use admin::policy;
pub use admin::target;
pub use call::admit;
pub use call::cancel;
pub use call::extend;
pub use call::link;
pub use call::release;
pub use call::renew;
pub use call::report;
pub use call::session;

pub use labels::labels_digest;
pub(crate) use map::Map;
pub use violations::Violations;

use weir_admission::Principal;

/// Context of a request besides its message.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    /// The authenticated principal.
    pub principal: &'a Principal,
    /// Number of shards of the cluster.
    pub shards: u32,
    /// True if the caller is connected by a session, so that it can be woken.
    pub wakes: bool,
}
