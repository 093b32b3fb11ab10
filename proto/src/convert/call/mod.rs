//! The messages of workers, one file for each kind of request.
//!
//! Each file has the same parts. A `From` moves the fields of the generated message into the plain type of
//! [`crate::call`] without copying them. `check` tests every rule that needs no state and builds the operation, and `read`
//! does both at once. `write` turns the outcome into the response. [`session`] does this for a request of any kind, and
//! [`link`] reads responses back, for a node that has asked another on a worker's behalf.

pub mod admit;
pub mod billing;
pub mod cancel;
pub mod extend;
pub mod link;
pub mod prepaid;
mod rejection;
pub mod release;
pub mod renew;
pub mod report;
mod routing;
pub mod session;
