//! Envoy's rate limit service, on the client port. `docs/reference/proxies.md` is its contract.
//!
//! Envoy asks before it sends a call, and tells its end when the stream is done. `descriptors` reads which of the two a request is,
//! and what call it means. The [`Delegate`](crate::delegate::Delegate) does the rest, and `answer` writes the result. The grant goes
//! from the first request to the second in Envoy's dynamic metadata, which its users can neither read nor write.
//!
//! # No errors, and no late answers
//!
//! Envoy takes an error or a timeout for an outage, and by default sends the call. Its users must not be able to bring that about,
//! so whatever goes wrong is answered as `OVER_LIMIT`, and before the timeout. That includes a message that is too large or has a
//! header's bytes where UTF-8 belongs, and a wrong credential. Generated code and the port's access layer would answer those with
//! errors, which is why this service identifies its caller and reads its message by itself.

mod answer;
mod descriptors;
#[cfg(test)]
pub(super) mod tests;
mod wire;

use self::descriptors::{Asked, Ended, Question, Skimmed};
use self::wire::RateLimitRequest;
use super::http::{Api, Failure, Refusal, Request};
use crate::access::Caller;
use crate::access::grpc::ENVOY_PATH;
use crate::delegate::Permit;
use crate::limits::{
    BODY_BYTES_MAX, CALL_DURATION_MAX, ENVOY_MARGIN_MAX, ENVOY_MARGIN_PART, RETRY_HINT_MAX,
};
use crate::telemetry::metrics::{Protocol, ProxyOutcome};
use crate::telemetry::spans;
use crate::telemetry::traceparent::TraceParent;
use futures::future::BoxFuture;
use prost::Message;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tracing::Instrument;
use weir_net::deadline::deadline_in;
use weir_proto::error::{Reason, WireError};

/// The name of the service, also for health checks.
pub(crate) const SERVICE: &str = "envoy.service.ratelimit.v3.RateLimitService";

/// Serves `RateLimitService`.
#[derive(Clone)]
pub(crate) struct Envoy(pub(crate) Arc<Api>);

impl NamedService for Envoy {
    const NAME: &'static str = SERVICE;
}

impl tower::Service<Request> for Envoy {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let clock = Clock::new(Instant::now(), deadline_in(request.headers()));
        let span = spans::call("envoy", TraceParent::in_headers(request.headers()));
        let service = self.clone();
        let served = async move {
            let served = service.serve(request, clock).await;
            Ok(served.unwrap_or_else(Status::into_http))
        };
        Box::pin(served.instrument(span))
    }
}

/// The times of one request.
#[derive(Clone, Copy, Debug)]
struct Clock {
    arrived: Instant,
    /// When the answer must leave, to reach Envoy before its timeout.
    answer_by: Instant,
    /// The longest wait that leaves time for a last ask.
    wait_max: Duration,
}

impl Clock {
    fn new(arrived: Instant, deadline: Option<Instant>) -> Clock {
        let timeout = deadline.map_or(CALL_DURATION_MAX, |it| CALL_DURATION_MAX.min(it - arrived));
        let margin = ENVOY_MARGIN_MAX.min(timeout / ENVOY_MARGIN_PART);
        Clock {
            arrived,
            answer_by: arrived + (timeout - margin),
            wait_max: timeout.saturating_sub(margin * 2),
        }
    }
}

impl Envoy {
    /// # Errors
    /// `UNAVAILABLE` while the node stops, so that Envoy asks another. `UNIMPLEMENTED` for another method.
    async fn serve(&self, request: Request, clock: Clock) -> Result<http::Response<Body>, Status> {
        if request.uri().path() != ENVOY_PATH {
            return Err(Status::unimplemented("the only method is ShouldRateLimit"));
        }
        let mut counted = Vec::new();
        let decided = match self.decide(request, clock, &mut counted).await {
            Ok(None) => return Ok(answer::framed(&answer::noted(&counted))),
            Ok(Some(permit)) => Ok(permit),
            Err(Refusal::Failed(failure))
                if failure.problem().reason == Reason::Stopping.as_str() =>
            {
                return Err(Status::unavailable("the node is stopping"));
            }
            Err(refusal) => Err(refusal),
        };
        let Api { metrics, .. } = &*self.0;
        self.0.note_proxied(Protocol::Envoy, decided.as_ref().err());
        metrics.proxies().answered_envoy(clock.arrived.elapsed());
        Ok(match decided {
            Ok(permit) => answer::framed(&answer::admitted(permit, &counted)),
            Err(Refusal::Failed(it)) => answer::framed(&answer::refused(it, metrics, &counted)),
            Err(Refusal::Shed(pause)) => answer::shed(pause, metrics, counted.len()),
        })
    }

    /// Decides a request of Envoy, and returns the call's permit, or `None` for the end of a call. Sets `counted` to
    /// the dimensions of each descriptor.
    async fn decide(
        &self,
        request: Request,
        clock: Clock,
        counted: &mut Vec<Vec<String>>,
    ) -> Result<Option<Permit>, Refusal> {
        let opened = async {
            let worker = self.0.worker(&request).await?;
            Ok::<_, Failure>((worker, read(request).await?))
        };
        let opened = timeout_at(clock.answer_by, opened).await;
        let (worker, message) = opened.map_err(|_| Failure::from(too_slow()))??;
        if self.0.shards.overload().is_shedding() {
            counted.resize(message.descriptors.len(), Vec::new());
            match descriptors::skim(&message) {
                Skimmed::Asked { target, tenant, id } => {
                    let screened = self.0.screen(&worker.caller, target, tenant, id);
                    screened.map_err(Refusal::Shed)?;
                }
                Skimmed::EndOfRefused => return Ok(None),
                Skimmed::Other => {}
            }
        }
        *counted = descriptors::dimensions(&message);
        match descriptors::read(&message)? {
            Question::Asked(asked) => Ok(Some(self.admit(&worker.caller, *asked, clock).await?)),
            Question::Ended(ended, warnings) => {
                for warning in warnings {
                    (self.0.delegate).warn_of_proxy("the end of a call", &warning);
                }
                self.settle(&worker.caller, ended);
                Ok(None)
            }
        }
    }

    async fn admit(&self, caller: &Caller, asked: Asked, clock: Clock) -> Result<Permit, Failure> {
        let (delegate, Asked { mut call, id }) = (&self.0.delegate, asked);
        if call.wait > clock.wait_max {
            let detail = format!(
                "wait_ms is cut to {}, which the timeout of Envoy's filter allows",
                clock.wait_max.as_millis()
            );
            delegate.warn_of_proxy("wait_ms", &detail);
            call.wait = clock.wait_max;
        }
        // Envoy's timeout began while the request still waited to be read.
        let lag = self.0.shards.overload().lag();
        call.wait = call.wait.min(clock.wait_max.saturating_sub(lag));
        call.answer_by = Some(clock.answer_by.checked_sub(lag).unwrap_or(clock.arrived));
        delegate.name_proxied(&mut call, id);
        let target = call.target.clone();
        let tenant = caller.tenant_for(call.tenant.clone());
        let admission = delegate.admit(caller, Box::new(call)).await?;
        admission.permit_for_proxy(delegate, (&target, &tenant))
    }

    /// Envoy does not wait for this, and gives up on its request after the same short timeout.
    fn settle(&self, caller: &Caller, ended: Ended) {
        let delegate = &self.0.delegate;
        let outcome = match ended {
            Ended::Nothing => return,
            Ended::Granted(grant, release) => {
                delegate.release_later(caller, grant, *release);
                ProxyOutcome::Released
            }
            Ended::Ungated(call) => {
                delegate.charge_later(caller, *call);
                ProxyOutcome::Reported
            }
        };
        delegate.count_proxied(Protocol::Envoy, outcome);
    }
}

/// The only message of a call.
async fn read(request: Request) -> Result<RateLimitRequest, Failure> {
    let bytes = super::http::read_body(request, BODY_BYTES_MAX).await?;
    let message = match bytes.split_first_chunk::<5>() {
        Some(([0, length @ ..], rest)) if u32::from_be_bytes(*length) as usize == rest.len() => {
            RateLimitRequest::decode(rest).ok()
        }
        _ => None,
    };
    let rule = "must be one uncompressed message, whose values are all UTF-8";
    message.ok_or_else(|| Failure::malformed("descriptors", rule))
}

fn too_slow() -> WireError {
    let message = "the node could not identify the proxy and read its request in time";
    WireError::new(Reason::DeadlineExceeded, message).retry_after(RETRY_HINT_MAX)
}
