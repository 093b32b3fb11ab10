//! The gRPC services for operators.
//!
//! They only translate. The `services` are made of the table in `proto/src/operators.rs`: each method has the caller that the
//! access layer has identified authorized, and passes its request to the method of [`Admin`] that the table names. Validation
//! and auditing happen there, so that another frontend gets them by calling the same methods. Only the stream of a `backup`
//! and the workers' `liveness` probe are written by hand.
//!
//! What is left here belongs to gRPC itself: the limits on the size of messages, the bound on `large_responses` that clients
//! do not read, and `reflection`.
//!
//! The HTTP API has the same messages. It calls these services with `encoded` ones, on its own node or `forwarded` to another.

mod backup;
mod encoded;
mod forwarded;
mod large_responses;
mod liveness;
mod reflection;
mod services;

pub(crate) use self::encoded::{call, descriptor_of, schema};
pub(crate) use self::forwarded::peer_service;
pub(crate) use self::large_responses::ResponseBudget;

use crate::access::{Caller, Method};
use crate::admin::{Admin, Authorized};
use crate::limits::CLIENT_MESSAGE_BYTES_MAX;
use tonic::Request;
use tonic::service::Routes;
use weir_net::deadline::deadline_of;
use weir_proto::error::WireError;
use weir_proto::v1::backup_service_server::BackupServiceServer;
use weir_proto::v1::liveness_service_server::LivenessServiceServer;

/// Implements each of the services.
struct AdminService(Admin);

impl AdminService {
    /// Checks the right of a request's caller.
    fn authorize<T>(&self, request: &Request<T>, method: Method) -> Result<Authorized, WireError> {
        let metadata = request.metadata();
        let agent = metadata.get("user-agent").and_then(|it| it.to_str().ok());
        let authorized = Authorized::check(&self.0, &Caller::of(request)?, method)?;
        Ok(authorized.for_client(agent.unwrap_or(""), deadline_of(metadata)))
    }
}

/// Adds all services for operators to those of the client port.
pub(crate) fn add_to(routes: Routes, admin: &Admin) -> Routes {
    let (service, small) = (|| AdminService(admin.clone()), CLIENT_MESSAGE_BYTES_MAX);
    let routes = services::add_to(routes, admin)
        .add_service(BackupServiceServer::new(service()).max_decoding_message_size(small))
        .add_service(LivenessServiceServer::new(service()).max_decoding_message_size(small));
    reflection::add_to(routes)
}
