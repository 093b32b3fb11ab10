//! The frontend for unary gRPC calls: ask, release, cancel, extend, report.

use crate::access::Caller;
use crate::frontend::http::Api;
use crate::frontend::metadata::{region_of, routing_of};
use crate::overload::PerPause;
use crate::request::{AskNames, Context, Handler};
use crate::telemetry::spans;
use crate::telemetry::traceparent::TraceParent;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use prost::Message;
use std::ops::ControlFlow;
use std::sync::Arc;
use tonic::body::Body;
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

/// The path of the method that asks.
pub(super) const ADMIT_PATH: &str = "/weir.v1.AdmissionService/Admit";
/// Bytes before each message of gRPC: a flag for compression, and the length.
const MESSAGE_HEAD_BYTES: usize = 5;

/// The fields of an `AdmitRequest` that decide whether it is shed.
#[derive(Message)]
struct Skimmed {
    #[prost(string, tag = "1")]
    target: String,
    #[prost(string, tag = "2")]
    tenant: String,
    #[prost(string, tag = "4")]
    admission_id: String,
}

/// Answers an ask that is shed, before it passes the port's layers. Any other is returned as it came, also if its caller is
/// unknown or its message cannot be skimmed.
pub(super) async fn screen(
    api: &Api,
    mut request: http::Request<Body>,
) -> ControlFlow<http::Response<Body>, http::Request<Body>> {
    static ANSWERS: PerPause<http::Response<()>> = PerPause::new();
    let Some(worker) = api.known_worker(&request) else {
        return ControlFlow::Continue(request);
    };
    let first = request.body_mut().frame().await;
    let data = first.as_ref().and_then(|it| it.as_ref().ok()?.data_ref());
    let ask = data.and_then(|it| Skimmed::decode(it.get(MESSAGE_HEAD_BYTES..)?).ok());
    if let Some(ask) = ask.filter(|it| !it.admission_id.is_empty()) {
        let names = AskNames {
            target: &ask.target,
            tenant: &ask.tenant,
            id: Some(&ask.admission_id),
        };
        if let Err(pause) = api.handler.screen_ask(&worker.caller, names) {
            let answer = ANSWERS.get(pause, |error| error.to_status().into_http());
            return ControlFlow::Break(answer.clone().map(|()| Body::empty()));
        }
    }
    let whole = |rest| StreamBody::new(stream::iter(first).chain(BodyStream::new(rest)));
    ControlFlow::Continue(request.map(|rest| Body::new(whole(rest))))
}

/// Starts the span of a call, and separates its message from its context.
fn open<T>(rpc: &'static str, call: Request<T>) -> Result<(Span, Context, T), WireError> {
    let span = spans::call(rpc, TraceParent::of(call.metadata()));
    let context = Context {
        caller: Caller::of(&call)?,
        routing: routing_of(call.metadata())?,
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
        Ok(Response::new(report::write_all(&outcomes)))
    }
}
