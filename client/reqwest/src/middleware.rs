//! The tries of one request: wait in the queue, send, and perhaps go round again.

use crate::limits::{
    ERROR_AHEAD_BYTES_MAX, ERROR_AHEAD_WITHIN, PAUSE_FIRST, RETRIES_MAX, RETRY_IN_MAX,
    SIGNED_WAIT_MAX, TIMEOUT_PER_WAIT,
};
use crate::{CallOptions, form, refusal};
use http::Extensions;
use http::header::{AUTHORIZATION, CONTENT_ENCODING};
use reqwest::{Request, Response, ResponseBuilderExt, Url};
use reqwest_middleware::{Middleware, Next};
use std::time::Duration;
use tokio::time::Instant;
use weir_client::limits::RESERVED_WAIT_MAX;
use weir_client::provider::watched::{Framing, Running, Watched};
use weir_client::provider::{self, Verdict};
use weir_client::{Call, Client, Error, Guard, ResponseReceipt};

/// Middleware that lets each request wait for its turn at a target of Weir.
///
/// Add it last, so that each try of a retrying middleware is admitted, and nothing delays a request that has been.
///
/// A response with a status of 400 or above has a [`ResponseReceipt`] among its extensions, unless its body is very long or
/// slow. Its verdict says whether trying again later can help.
///
/// A response also has the [`Handle`](weir_client::Handle) of its call there, unless that was prepaid. Keep it if the
/// call has started a batch, to [settle](Client::settle_response) that when it has ended.
#[derive(Clone, Debug)]
#[must_use]
pub struct WeirMiddleware {
    client: Client,
    target: String,
    defaults: CallOptions,
}

impl WeirMiddleware {
    /// Gates all requests by a target. They also need a tenant, from here or from their [`CallOptions`].
    pub fn new(client: Client, target: impl Into<String>) -> WeirMiddleware {
        WeirMiddleware {
            client,
            target: target.into(),
            defaults: CallOptions::new(),
        }
    }

    /// The tenant of requests that name none.
    pub fn tenant(self, tenant: impl Into<String>) -> WeirMiddleware {
        self.defaults(|it| it.tenant(tenant))
    }

    /// The priority of requests that name none.
    pub fn priority(self, priority: impl Into<String>) -> WeirMiddleware {
        self.defaults(|it| it.priority(priority))
    }

    /// Changes the options of all requests, as in `.defaults(|it| it.provider("openai"))`.
    pub fn defaults(mut self, change: impl FnOnce(CallOptions) -> CallOptions) -> WeirMiddleware {
        self.defaults = change(self.defaults);
        self
    }

    /// Waits in the queue, and leaves the request what remains of its timeout.
    async fn admit(
        &self,
        call: &Call,
        times: Times,
        request: &mut Request,
    ) -> Result<Guard, Error> {
        let asks_until = (times.sends_by).unwrap_or_else(|| Instant::now() + RESERVED_WAIT_MAX);
        let guard = loop {
            let admitted = match times.sends_by.map(left_until) {
                Some(left) => self.client.admit_wait(&call.clone().deadline(left)).await,
                None => self.client.admit_wait(call).await,
            };
            if let Err(Error::Rejected(rejection)) = &admitted
                && let Some(pause) = rejection.ask_again_in()
                && pause < left_until(asks_until)
            {
                tokio::time::sleep(pause).await;
            } else {
                break admitted?;
            }
        };
        if let Some(left) = times.ends_by.map(left_until) {
            if left.is_zero() {
                guard.not_sent().await?;
                return Err(Error::DeadlinePassed);
            }
            *request.timeout_mut() = Some(left);
        }
        Ok(guard)
    }
}

/// When a request must have ended, and when its last try must have gone out.
#[derive(Clone, Copy)]
struct Times {
    ends_by: Option<Instant>,
    sends_by: Option<Instant>,
}

impl Times {
    fn from_now(request: &Request, wait_max: Option<Duration>) -> Times {
        let timeout = request.timeout().copied();
        let wait_max = wait_max.or(timeout.map(|it| it / TIMEOUT_PER_WAIT));
        let authorization = request.headers().get(AUTHORIZATION);
        let is_signed = authorization.is_some_and(|it| it.as_bytes().starts_with(b"AWS4-"));
        let bounds = [timeout, wait_max, is_signed.then_some(SIGNED_WAIT_MAX)];
        let after = |time: Option<Duration>| Instant::now().checked_add(time?);
        Times {
            ends_by: after(timeout),
            sends_by: after(bounds.into_iter().flatten().min()),
        }
    }

    /// The pause before a further try; `None` if there is to be none.
    fn pause_after(self, response: &Response, retries: u32) -> Option<Duration> {
        let read = response.extensions().get::<ResponseReceipt>()?;
        // The cluster holds others back only once several workers agree, but this one has heard the provider itself.
        let pause = match read.retry_in {
            Duration::ZERO => PAUSE_FIRST * (1 << retries),
            asked => asked,
        };
        let has_time = self.sends_by.is_none_or(|it| pause < left_until(it));
        (read.verdict == Verdict::Throttled && pause <= RETRY_IN_MAX && has_time).then_some(pause)
    }
}

fn left_until(end: Instant) -> Duration {
    end.saturating_duration_since(Instant::now())
}

#[async_trait::async_trait]
impl Middleware for WeirMiddleware {
    async fn handle(
        &self,
        mut request: Request,
        extensions: &mut Extensions,
        next: Next<'_>,
    ) -> reqwest_middleware::Result<Response> {
        let refused = reqwest_middleware::Error::middleware::<Error>;
        let own = extensions.get().unwrap_or(&self.defaults);
        let wait_max = own.wait_max.or(self.defaults.wait_max);
        let times = Times::from_now(&request, wait_max);
        let form = form::read_start(&mut request).await;
        let call = (self.defaults).call(own, &self.target, &request, form.as_deref());
        drop(form);
        let (call, answers) = call.map_err(refused)?;
        let (mut guard, mut retries) = match self.admit(&call, times, &mut request).await {
            Ok(guard) => (guard, 0),
            Err(error) => {
                return refusal::answer(error, &self.target, request.url()).map_err(refused);
            }
        };
        loop {
            // A body that is a stream cannot be sent again.
            let again = request.try_clone().filter(|_| retries < RETRIES_MAX);
            let response = send(guard, request, answers, extensions, next.clone()).await?;
            let Some((again, pause)) = again.zip(times.pause_after(&response, retries)) else {
                return Ok(response);
            };
            tokio::time::sleep(pause).await;
            (request, retries) = (again, retries + 1);
            // An error of Weir would say that the request never went out, which is no longer true.
            let Ok(next_guard) = self.admit(&call, times, &mut request).await else {
                return Ok(response);
            };
            guard = next_guard;
        }
    }
}

/// A call that waits for its response. If it is dropped meanwhile, its caller has left, which counts against no upstream.
struct Waiting(Running);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.abandon(0);
    }
}

/// Sends one try of a request that asks for so many `answers`. The response's body releases it.
async fn send(
    guard: Guard,
    request: Request,
    answers: u64,
    extensions: &mut Extensions,
    next: Next<'_>,
) -> reqwest_middleware::Result<Response> {
    let handle = guard.handle();
    let (mut waiting, method) = (Waiting(Running::new(guard)), request.method().clone());
    let sent_at = Instant::now();
    let answered = next.run(request, extensions).await;
    let running = waiting.0.take();
    let response = match answered {
        Ok(response) => response,
        Err(error) => {
            if error.is_connect() {
                running.connection_failed().await;
            } else if error.is_builder() {
                running.not_sent().await;
            }
            return Err(error);
        }
    };
    let url = response.url().clone();
    let (mut parts, body) = http::Response::from(response).into_parts();
    let (status, headers) = (parts.status.as_u16(), &parts.headers);
    let read = provider::Response::new(method.as_str(), status, headers, sent_at.elapsed());
    let read = read.at_endpoint(url.host_str().unwrap_or_default(), url.path());
    let read = read.with_answers(answers);
    let is_encoded = headers
        .get(CONTENT_ENCODING)
        .is_some_and(|it| it != "identity");
    let mut body = Watched::new(body, running, read, is_encoded, Framing::Protocol);
    if status >= 400
        && let Some(receipt) = body
            .read_error(ERROR_AHEAD_BYTES_MAX, ERROR_AHEAD_WITHIN)
            .await
    {
        parts.extensions.insert(receipt);
    }
    body.release_if_over();
    if let Some(handle) = handle {
        parts.extensions.insert(handle);
    }
    parts.extensions.extend(extension_for(url));
    Ok(http::Response::from_parts(parts, reqwest::Body::wrap(body)).into())
}

/// reqwest takes a response's URL from an extension that only its builder can make.
fn extension_for(url: Url) -> Extensions {
    let mut builder = http::Response::builder().url(url);
    let made = builder.extensions_mut();
    made.map(std::mem::take).unwrap_or_default()
}
