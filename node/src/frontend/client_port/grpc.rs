//! The gRPC services of the client port, with the bounds of a call.

use crate::access::AccessLayer;
use crate::access::grpc::{Checked, ENVOY_PATH};
use crate::frontend::envoy::Envoy;
use crate::frontend::http::{Api, Request};
use crate::frontend::unary;
use crate::limits::{CALL_DURATION_MAX, HEADER_BYTES_MAX};
use http::header::{CONTENT_TYPE, ORIGIN};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Status, TimeoutExpired};
use tower::{Layer, ServiceExt};
use weir_net::deadline::timeout_in;
use weir_net::listen::{TrackCalls, TrackCallsLayer};

/// The bytes that HTTP/2 adds to the length of each header (RFC 9113, 6.5.2).
const HEADER_OVERHEAD_BYTES: usize = 32;

/// The services, behind access control.
#[derive(Clone)]
pub(crate) struct Grpc {
    services: Checked<TrackCalls<Routes>>,
    own: &'static [&'static str],
}

impl Grpc {
    /// `own` has the prefixes of the services' paths.
    pub(crate) fn new(routes: Routes, own: &'static [&'static str], access: &AccessLayer) -> Grpc {
        // Access comes before calls are tracked, so that the connections of strangers are evicted first.
        let services = access.layer(TrackCallsLayer { own }.layer(routes.prepare()));
        Grpc { services, own }
    }

    /// True if a request over HTTP/2 is a gRPC call. A proxy that asks about such a call passes on its media type.
    ///
    /// A page from any site can have a browser post a body without a media type, with the browser's client certificate. Such a
    /// request has an `Origin`, and goes to the HTTP API, which refuses it. So does the preflight for gRPC's media type.
    pub(super) fn takes(&self, request: &Request) -> bool {
        let path = request.uri().path();
        match request.headers().get(CONTENT_TYPE) {
            Some(it) => it.as_bytes().starts_with(b"application/grpc") && !path.starts_with("/v1/"),
            None if request.headers().contains_key(ORIGIN) => false,
            None => self.own.iter().any(|service| path.starts_with(service)),
        }
    }

    /// Answers a call. It has until its deadline to begin its answer, and at most [`CALL_DURATION_MAX`].
    pub(super) async fn serve(&self, api: &Arc<Api>, mut request: Request) -> Response<Body> {
        // The connection's own bound is that of the HTTP API, but a session keeps its headers for as long as it lasts.
        let bytes = |(name, value): (&HeaderName, &HeaderValue)| {
            name.as_str().len() + value.len() + HEADER_OVERHEAD_BYTES
        };
        if request.headers().iter().map(bytes).sum::<usize>() > HEADER_BYTES_MAX as usize {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
            return response;
        }
        if request.uri().path() == ENVOY_PATH {
            // That service identifies its caller and keeps its deadline by itself.
            let Ok(response) = Envoy(api.clone()).oneshot(request).await;
            return response;
        }
        let wanted = request.headers().get("grpc-timeout");
        let wanted = wanted.and_then(|it| timeout_in(it.to_str().ok()?));
        let within = wanted.map_or(CALL_DURATION_MAX, |it| it.min(CALL_DURATION_MAX));
        let served = async {
            if api.shards.overload().is_shedding() && request.uri().path() == unary::ADMIT_PATH {
                request = match Box::pin(unary::screen(api, request)).await {
                    ControlFlow::Continue(request) => request,
                    ControlFlow::Break(refusal) => return Ok(refusal),
                };
            }
            self.services.clone().oneshot(request).await
        };
        match timeout(within, served).await {
            Ok(Ok(response)) => response,
            Err(_) => Status::from_error(Box::new(TimeoutExpired(()))).into_http(),
        }
    }
}
