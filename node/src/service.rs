//! The gRPC services: they decode requests, call the node and encode answers.

pub mod admission;
pub mod cluster;
mod deadline;
mod error;
pub mod history;
pub mod large_responses;
mod respell;
pub mod session;
pub mod targets;

pub(crate) use self::error::wire_error;

use tonic::{Request, Status};
use weir_admission::Principal;

/// Whose credential made a call. Clients are not authenticated, so all are `anonymous`; every service asks here.
fn principal_of<T>(_request: &Request<T>) -> Result<Principal, Status> {
    Principal::new("anonymous").map_err(|error| Status::internal(error.to_string()))
}
