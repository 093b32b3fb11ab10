//! gRPC reflection, with which tools such as grpcurl call a node without its schema.

use tonic::service::Routes;
use tonic_reflection::server::Builder;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::reflection";

/// Adds both versions of the protocol: Python's library and older tools know only `v1alpha`.
pub(super) fn add_to(routes: Routes) -> Routes {
    match (schemas().build_v1(), schemas().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => routes.add_service(v1).add_service(v1alpha),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(target: LOG, %error, "gRPC reflection is unavailable");
            routes
        }
    }
}

/// Every message that a node may send, the details of its errors included.
fn schemas() -> Builder<'static> {
    Builder::configure()
        .register_encoded_file_descriptor_set(weir_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(weir_proto::error::DETAILS_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}
