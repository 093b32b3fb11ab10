//! Calls the services by the name of a method, with encoded messages.

use super::AdminService;
use super::large_responses::Size;
use super::services::{dispatch, response_size};
use crate::access::{Caller, Method};
use crate::admin::Admin;
use crate::error::internal;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use prost::Message;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::sync::LazyLock;
use std::time::Duration;
use tonic::{Request, Response, Status};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

/// The descriptors of the whole schema. The build has checked them, and a test that they are read.
pub(crate) fn schema() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        DescriptorPool::decode(weir_proto::FILE_DESCRIPTOR_SET).unwrap_or_default()
    });
    &POOL
}

/// What the schema says of a method.
pub(crate) fn descriptor_of(method: Method) -> Result<MethodDescriptor, WireError> {
    let find = |(service, name): (&str, &str)| {
        let service = schema().get_service_by_name(&format!("weir.v1.{service}"))?;
        service.methods().find(|it| it.name() == name)
    };
    let found = method.name().split_once('/').and_then(find);
    found.ok_or_else(|| internal("the schema lacks a method"))
}

/// Serves a unary method on this node, for a caller that waits for `patience`. Returns the encoded response.
pub(crate) async fn call(
    admin: &Admin,
    caller: &Caller,
    method: Method,
    request: Bytes,
    patience: Duration,
) -> Result<Bytes, WireError> {
    let service = AdminService(admin.clone());
    let call = Encoded {
        caller,
        request,
        patience,
    };
    let encode = if method == Method::ExportSpend {
        let with_ledgers = |it| export_spend_with_ledgers(&service, it).boxed();
        call.to(with_ledgers).await?
    } else {
        dispatch(&service, method, call).await?
    };
    if response_size(method) != Size::Long {
        return Ok(encode());
    }
    let encoded = admin.threads().offload(move || Ok(encode())).await;
    encoded.map_err(|error| internal(&error.to_string()))
}

/// `ExportSpend` for a node that adds up the answers of all.
async fn export_spend_with_ledgers(
    service: &AdminService,
    request: Request<wire::ExportSpendRequest>,
) -> Result<Response<wire::ExportSpendResponse>, Status> {
    let authorized = service.authorize(&request, Method::ExportSpend)?;
    let answer = (service.0).export_spend_with_ledgers(authorized, request.into_inner());
    Ok(Response::new(answer.await?))
}

/// Encodes the response that it holds.
pub(super) type Encoder = Box<dyn FnOnce() -> Bytes + Send>;

/// An encoded request.
pub(super) struct Encoded<'a> {
    caller: &'a Caller,
    request: Bytes,
    patience: Duration,
}

impl Encoded<'_> {
    /// Decodes the request, and has a method of a service answer it.
    pub(super) async fn to<'a, Q: Message + Default, A: Message + 'static>(
        self,
        method: impl FnOnce(Request<Q>) -> BoxFuture<'a, Result<Response<A>, Status>>,
    ) -> Result<Encoder, WireError> {
        let message = Q::decode(self.request).map_err(|error| internal(&error.to_string()))?;
        let mut request = Request::new(message);
        request.extensions_mut().insert(self.caller.clone());
        request.set_timeout(self.patience);
        let response = method(request).await.map_err(|status| {
            WireError::from_status(&status).unwrap_or_else(|| internal(status.message()))
        })?;
        let response = response.into_inner();
        Ok(Box::new(move || response.encode_to_vec().into()))
    }
}
