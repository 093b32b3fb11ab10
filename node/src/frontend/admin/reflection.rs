//! gRPC reflection, with which tools such as grpcurl call a node without its schema.

use std::sync::LazyLock;
use tonic::service::Routes;
use tonic_reflection::server::Builder;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::reflection";

type AddServices = Box<dyn Fn(Routes) -> Routes + Send + Sync>;

/// Decoding the schemas takes much of a node's start, so all nodes of a process share the result. A closure holds the
/// services, because their types have no names.
static ADD_SERVICES: LazyLock<AddServices> = LazyLock::new(build);

/// Adds both versions of the protocol: Python's library and older tools know only `v1alpha`.
pub(super) fn add_to(routes: Routes) -> Routes {
    (*ADD_SERVICES)(routes)
}

fn build() -> AddServices {
    match (schemas().build_v1(), schemas().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => Box::new(move |routes: Routes| {
            routes.add_service(v1.clone()).add_service(v1alpha.clone())
        }),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(target: LOG, %error, "gRPC reflection is unavailable");
            Box::new(std::convert::identity::<Routes>)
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
