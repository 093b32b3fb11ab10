//! The frontend for unary gRPC calls: ask, release, cancel, extend, report.

use crate::access::Caller;
use crate::frontend::metadata::region_of;
use crate::request::{Context, Handler, Routing};
use crate::telemetry::spans;
use crate::telemetry::traceparent::TraceParent;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use tracing::{Instrument, Span};
use weir_net::deadline::deadline_of;
use weir_proto::convert::{admit, cancel, extend, release, report};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;
use weir_proto::v1::admission_service_server::AdmissionService;

/// Serves `AdmissionService`.
pub(crate) struct Unary(pub(crate) Arc<Handler>);

type Reply<T> = Result<Response<T>, Status>;

/// Starts the span of a call, and separates its message from its context.
fn open<T>(rpc: &'static str, call: Request<T>) -> Result<(Span, Context, T), WireError> {
    let span = spans::call(rpc, TraceParent::of(call.metadata()));
    let context = Context {
        caller: Caller::of(&call)?,
        routing: Routing::Redirect,
        region: region_of(call.metadata())?,
        deadline: deadline_of(call.metadata()),
    };
    Ok((span, context, call.into_inner()))
}

#[tonic::async_trait]
impl AdmissionService for Unary {
    async fn admit(&self, call: Request<wire::AdmitRequest>) -> Reply<wire::AdmitResponse> {
        let (span, context, message) = open("admit", call)?;
        let decision = self.0.admit(&context, message.into()).instrument(span);
        Ok(Response::new(admit::write(decision.await?)))
    }

    async fn release(&self, call: Request<wire::ReleaseRequest>) -> Reply<wire::ReleaseResponse> {
        let (span, context, message) = open("release", call)?;
        let outcome = self
            .0
            .release_with_price(&context, message.into())
            .instrument(span);
        Ok(Response::new(release::write(outcome.await?)))
    }

    async fn cancel(&self, call: Request<wire::CancelRequest>) -> Reply<wire::CancelResponse> {
        let (span, context, message) = open("cancel", call)?;
        let outcome = self.0.cancel(&context, message.into()).instrument(span);
        Ok(Response::new(cancel::write(outcome.await?)))
    }

    async fn extend(&self, call: Request<wire::ExtendRequest>) -> Reply<wire::ExtendResponse> {
        let (span, context, message) = open("extend", call)?;
        let outcome = self.0.extend(&context, message.into()).instrument(span);
        Ok(Response::new(extend::write(outcome.await?)))
    }

    async fn report(&self, call: Request<wire::ReportRequest>) -> Reply<wire::ReportResponse> {
        let (span, context, message) = open("report", call)?;
        let calls = message.calls.into_iter().map(Into::into).collect();
        let outcomes = self.0.report(&context, calls).instrument(span).await?;
        let statuses = outcomes.into_iter().map(|it| report::write(it).into());
        Ok(Response::new(wire::ReportResponse {
            statuses: statuses.collect(),
        }))
    }
}
