//! The door for unary gRPC calls: ask, release, cancel, extend, report.

use crate::access::Caller;
use crate::frontend::metadata::{deadline_of, region_of};
use crate::request::{self, Handler};
use crate::telemetry::spans;
use crate::telemetry::traceparent::TraceParent;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use tracing::Instrument;
use weir_proto::v1 as wire;
use weir_proto::v1::admission_service_server::AdmissionService;

/// Serves `AdmissionService`.
pub(crate) struct Unary(pub(crate) Arc<Handler>);

type Reply<T> = Result<Response<T>, Status>;

impl Unary {
    async fn call<R: request::Request>(
        &self,
        rpc: &'static str,
        request: Request<R>,
    ) -> Reply<R::Response> {
        let span = spans::call(rpc, TraceParent::of(request.metadata()));
        let caller = Caller::of(&request)?;
        let region = region_of(request.metadata())?;
        let deadline = deadline_of(request.metadata());
        let response = self
            .0
            .perform(&caller, region.as_ref(), request.into_inner(), deadline);
        Ok(Response::new(response.instrument(span).await?))
    }
}

#[tonic::async_trait]
impl AdmissionService for Unary {
    async fn admit(&self, call: Request<wire::AdmitRequest>) -> Reply<wire::AdmitResponse> {
        self.call("admit", call).await
    }

    async fn release(&self, call: Request<wire::ReleaseRequest>) -> Reply<wire::ReleaseResponse> {
        self.call("release", call).await
    }

    async fn cancel(&self, call: Request<wire::CancelRequest>) -> Reply<wire::CancelResponse> {
        self.call("cancel", call).await
    }

    async fn extend(&self, call: Request<wire::ExtendRequest>) -> Reply<wire::ExtendResponse> {
        self.call("extend", call).await
    }

    async fn report(&self, call: Request<wire::ReportRequest>) -> Reply<wire::ReportResponse> {
        self.call("report", call).await
    }
}
