//! A mock provider on loopback: a chat endpoint like OpenAI's, with limits on requests and tokens per window.
//!
//! It differs from a real provider in three ways. Tokens are counted as bytes divided by four, without a tokenizer. The
//! length of a completion is drawn and counted when the call arrives, so that the counts are exact at every instant.
//! And the limits apply to all callers together. The report is based on its [`CallLog`].

pub(super) mod call_log;
pub(super) mod window;

use super::limits::{LABEL_BYTES_MAX, REQUEST_BYTES_MAX};
use super::provider::call_log::{CallLog, Counts};
use super::provider::window::{Limiter, Verdict, Window, WindowKind};
use crate::mock_api::{self, INVALID, LIMITED, prompt_tokens, put};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::serve::ListenerExt;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde::Deserialize;
use serde_json::{Value, json};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The released name of this module in log filters.
const LOG: &str = "weir::demo::provider";

/// Which tokens of a call count against the provider's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ProviderCounts {
    /// The tokens of the prompt and the completion.
    Use,
    /// The larger of max_tokens and the prompt's estimate, whatever the call uses.
    Reservation,
}

impl ProviderCounts {
    /// The tokens that a call counts for.
    pub(crate) fn tokens(self, prompt: u64, completion: u64, max_tokens: u64) -> u64 {
        match self {
            ProviderCounts::Use => prompt + completion,
            ProviderCounts::Reservation => prompt.max(max_tokens),
        }
    }
}

/// The provider's limits and speed.
#[derive(Clone, Debug)]
pub(crate) struct ProviderConfig {
    /// Calls per window.
    pub(crate) cap_requests: u64,
    /// Tokens per window.
    pub(crate) cap_tokens: u64,
    /// Length of the window.
    pub(crate) window: Duration,
    /// How the window advances.
    pub(crate) kind: WindowKind,
    /// Which tokens count.
    pub(crate) counts: ProviderCounts,
    /// True if a call answered with 429 counts as a request.
    pub(crate) rejected_counts: bool,
    /// Shortest and longest service time; drawn uniformly for each call.
    pub(crate) latency: (Duration, Duration),
    /// Lowest and highest share of `max_tokens` that a completion uses, in percent.
    pub(crate) completion_percent: (u64, u64),
    /// The time after which the cap on calls is [`halved`]. Such a provider reports that cap in the IETF's fields, because
    /// OpenAI's cannot state a window other than a minute.
    pub(crate) halves_after: Option<Duration>,
    /// Seed for service times, completions and the phase of fixed windows.
    pub(crate) seed: u64,
}

impl ProviderConfig {
    /// The window in seconds, rounded up.
    pub(crate) fn window_s(&self) -> u64 {
        micros(self.window).div_ceil(1_000_000)
    }
}

/// Half of a cap, rounded up.
pub(crate) fn halved(cap: u64) -> u64 {
    cap.div_ceil(2)
}

/// A running provider. Dropping it stops it.
#[derive(Debug)]
pub(crate) struct Provider {
    address: SocketAddr,
    shared: Arc<Shared>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    config: ProviderConfig,
    epoch: Instant,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    call_log: CallLog,
    rng: StdRng,
    calls: u64,
    is_dead: bool,
    calls_while_dead: u64,
}

impl Provider {
    /// Serves on a free loopback port, on its own thread so that a busy fleet does not disturb its timing.
    pub(crate) fn start(config: ProviderConfig) -> io::Result<Provider> {
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let shared = Arc::new(Shared::new(config));
        let (stop, stopped) = oneshot::channel();
        let served = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("provider".into())
            .spawn(move || {
                if let Err(error) = runtime.block_on(serve(listener, served, stopped)) {
                    tracing::error!(target: LOG, %error, "the mock provider stopped");
                }
            })?;
        Ok(Provider {
            address,
            shared,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// The provider's address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The provider's counts so far.
    pub(crate) fn counts(&self) -> Counts {
        self.shared.lock().call_log.counts()
    }

    /// A dead provider answers every call with 502, as the proxy in front of a real one would.
    pub(crate) fn set_dead(&self, is_dead: bool) {
        self.shared.lock().is_dead = is_dead;
    }

    /// The calls that it has answered so. They are not in its [counts](Provider::counts).
    pub(crate) fn calls_while_dead(&self) -> u64 {
        self.shared.lock().calls_while_dead
    }

    /// The start of the provider's first second.
    pub(crate) fn epoch(&self) -> Instant {
        self.shared.epoch
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        if let Some(stop) = self.stop.take() {
            // Fails only if the server has stopped on its own.
            let _stopped = stop.send(());
        }
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!(target: LOG, "the mock provider's thread panicked");
        }
    }
}

async fn serve(
    listener: std::net::TcpListener,
    shared: Arc<Shared>,
    stopped: oneshot::Receiver<()>,
) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?.tap_io(|stream| {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::warn!(target: LOG, %error, "cannot set TCP_NODELAY");
        }
    });
    let app = Router::new()
        .route("/v1/chat/completions", post(complete))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(shared);
    tokio::select! {
        served = axum::serve(listener, app).into_future() => served,
        _ = stopped => Ok(()),
    }
}

impl Shared {
    fn new(config: ProviderConfig) -> Shared {
        let mut rng = StdRng::seed_from_u64(config.seed);
        let period_us = micros(config.window);
        let phase_us = rng.random_range(0..period_us.max(1));
        let window = |cap| Window::new(config.kind, cap, period_us, phase_us);
        let call_log = CallLog::new(Limiter {
            requests: window(config.cap_requests),
            tokens: window(config.cap_tokens),
            rejected_counts: config.rejected_counts,
        });
        let inner = Mutex::new(Inner {
            call_log,
            rng,
            calls: 0,
            is_dead: false,
            calls_while_dead: 0,
        });
        Shared {
            config,
            epoch: Instant::now(),
            inner,
        }
    }

    /// Plain counters are valid even if a thread panicked while holding the lock.
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// True if the provider is dead. The call is then counted as one that has met it so.
    fn arrive_if_dead(&self) -> bool {
        let inner = &mut *self.lock();
        inner.calls_while_dead += u64::from(inner.is_dead);
        inner.is_dead
    }

    /// Counts one call at the current time and decides it.
    fn arrive(&self, request: &ChatRequest, prompt_tokens: u64) -> Arrival {
        let (least, most) = self.config.completion_percent;
        let (shortest, longest) = self.config.latency;
        let inner = &mut *self.lock();
        let percent = inner.rng.random_range(least..=most.max(least));
        let completion_tokens = (request.max_tokens * percent / 100).max(1);
        let service = inner.rng.random_range(shortest..=longest.max(shortest));
        inner.calls += 1;
        // Read under the lock, so that arrivals are counted in order of time.
        let now = micros(self.epoch.elapsed());
        let counts = self.config.counts;
        let tokens = counts.tokens(prompt_tokens, completion_tokens, request.max_tokens);
        let (tenant, priority) = (label(&request.user), label(&request.metadata.priority));
        if self.config.halves_after.is_some_and(|at| now >= micros(at)) {
            let requests = &mut inner.call_log.limiter().requests;
            requests.set_cap(halved(self.config.cap_requests));
        }
        let verdict = inner.call_log.arrive(now, tenant, priority, tokens);
        let limiter = inner.call_log.limiter();
        let headers = match self.config.halves_after {
            Some(_) => ietf_headers(&mut limiter.requests, self.config.window_s(), now),
            None => limit_headers(limiter, now),
        };
        Arrival {
            verdict,
            completion_tokens,
            service,
            headers,
            number: inner.calls,
        }
    }
}

/// A counted call.
struct Arrival {
    verdict: Verdict,
    completion_tokens: u64,
    service: Duration,
    headers: HeaderMap,
    number: u64,
}

#[derive(Deserialize)]
struct ChatRequest {
    model: String,
    messages: Vec<Message>,
    max_tokens: u64,
    #[serde(default)]
    user: String,
    #[serde(default)]
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Message {
    content: String,
}

#[derive(Default, Deserialize)]
struct Metadata {
    #[serde(default)]
    priority: String,
}

async fn complete(State(shared): State<Arc<Shared>>, body: Bytes) -> Response {
    if shared.arrive_if_dead() {
        return StatusCode::BAD_GATEWAY.into_response();
    }
    let request: ChatRequest = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => return bad_request(&error.to_string()),
    };
    if request.max_tokens == 0 || request.max_tokens > REQUEST_BYTES_MAX as u64 {
        return bad_request("max_tokens is out of range");
    }
    let prompt = request
        .messages
        .iter()
        .map(|message| prompt_tokens(message.content.len()))
        .sum();
    let arrival = shared.arrive(&request, prompt);
    match arrival.verdict {
        Verdict::Accepted => {
            tokio::time::sleep(arrival.service).await;
            let body = completion(&request.model, &arrival, prompt);
            (StatusCode::OK, arrival.headers, axum::Json(body)).into_response()
        }
        Verdict::Rejected {
            dimension,
            retry_after_us,
        } => too_many(
            &shared.config,
            arrival.headers,
            dimension.name(),
            retry_after_us,
        ),
        Verdict::Overrun => {
            let message = "the mock provider's records are full";
            mock_api::error(
                StatusCode::SERVICE_UNAVAILABLE,
                "server_error",
                None,
                message,
            )
        }
    }
}

fn completion(model: &str, arrival: &Arrival, prompt_tokens: u64) -> Value {
    json!({
        "id": format!("chatcmpl-{:016x}", arrival.number),
        "object": "chat.completion",
        "model": model,
        "choices": [{
            "index": 0,
            "message": { "role": "assistant", "content": "…" },
            "finish_reason": "stop",
        }],
        "usage": {
            "prompt_tokens": prompt_tokens,
            "completion_tokens": arrival.completion_tokens,
            "total_tokens": prompt_tokens + arrival.completion_tokens,
        },
    })
}

fn too_many(
    config: &ProviderConfig,
    mut headers: HeaderMap,
    dimension: &'static str,
    retry_after_us: u64,
) -> Response {
    let retry_after_ms = retry_after_us.div_ceil(1_000);
    mock_api::put_retry_after(&mut headers, Duration::from_millis(retry_after_ms));
    let message = format!(
        "Rate limit reached on {dimension} per {} s. Please try again in {retry_after_ms}ms.",
        config.window.as_secs_f64(),
    );
    let error = mock_api::error(StatusCode::TOO_MANY_REQUESTS, dimension, LIMITED, &message);
    (headers, error).into_response()
}

fn bad_request(message: &str) -> Response {
    mock_api::error(StatusCode::BAD_REQUEST, INVALID, None, message)
}

fn limit_headers(limiter: &mut Limiter, now: u64) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (dimension, window) in [
        ("requests", &mut limiter.requests),
        ("tokens", &mut limiter.tokens),
    ] {
        let (cap, remaining) = (window.cap(), window.remaining(now));
        let reset = format!("{}ms", window.reset_in(now).div_ceil(1_000));
        mock_api::put_limit(&mut headers, dimension, cap, remaining, &reset);
    }
    headers
}

fn ietf_headers(requests: &mut Window, window_s: u64, now: u64) -> HeaderMap {
    let (cap, remaining) = (requests.cap(), requests.remaining(now));
    let reset_s = requests.reset_in(now).div_ceil(1_000_000);
    let policy = format!(r#""requests";q={cap};w={window_s}"#);
    let state = format!(r#""requests";r={remaining};t={reset_s}"#);
    let mut headers = HeaderMap::new();
    put(&mut headers, "ratelimit-policy", policy);
    put(&mut headers, "ratelimit", state);
    headers
}

/// Truncates a caller's label at a character boundary.
fn label(text: &str) -> &str {
    text.get(..text.floor_char_boundary(LABEL_BYTES_MAX))
        .unwrap_or(text)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
