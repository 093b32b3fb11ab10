//! From a caller's request to the one that an upstream gets, without any I/O.
//!
//! The caller is not trusted. It must get no call without its charge, no model that its key lacks, and nothing that another tenant
//! has stored at the provider. Providers read requests in different ways, so whatever one of them could read otherwise than the
//! gateway does is refused or removed. Everything else passes as it came.
//!
//! [`route_of`], [`key_of`] and [`wishes_of`] need only the head. [`decode()`] and [`prepare`] follow once the body has arrived.

// `path` makes a path safe to compare, `defaults` knows those of each API, and `endpoint` says what one asks for. `query`, `headers` and
// `body` each check their part, and `checks` the whole. `prepared` puts them together with the `costs` and the `choice` of upstreams.
mod body;
mod checks;
mod choice;
mod costs;
mod decode;
mod defaults;
mod endpoint;
mod headers;
mod key;
mod media;
mod models;
mod path;
mod prepared;
mod query;
mod wishes;

#[cfg(test)]
mod tests;

pub use choice::Routing;
pub(crate) use costs::Overdraft;
pub use decode::{decode, is_encoded};
pub use endpoint::{Endpoint, route_of};
pub(crate) use headers::remove_hop_by_hop;
pub use key::key_of;
pub(crate) use models::{EMPTY_LIST, is_later_page, merged_models, names_none};
pub use models::{models_response, permits};
pub(crate) use path::is_version;
pub(crate) use prepared::Dialect;
pub use prepared::{Prepared, prepare};
pub use wishes::{Wishes, wishes_of};
