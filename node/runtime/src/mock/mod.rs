//! The mock provider of `weir dev`: enough of OpenAI's and Anthropic's APIs for their SDKs, on loopback and without a key.
//!
//! This file routes requests. An endpoint of `openai` or `anthropic` reads the body as a `call::MockCall`, `provider`
//! counts it against the `bucket`s of its model, and the endpoint gives the `answer` or the refusal the shape of its
//! API. `/mock` shows and changes the `settings`, so that users can watch Weir follow.
//!
//! There is no tokenizer: four bytes are a token. An answer's length is drawn and counted when its call arrives.

mod answer;
mod anthropic;
mod bucket;
mod call;
mod limits;
mod openai;
mod provider;
mod settings;
#[cfg(test)]
mod tests;

use self::call::{Api, Body, Refusal};
use self::limits::BODY_BYTES_MAX;
use self::provider::{Provider, Refused};
pub use self::settings::Settings;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::serve::ListenerExt as _;
use axum::{Json, Router};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use std::io;
use tokio::net::TcpListener;

/// The released name of this module in log filters.
const LOG: &str = "weir::dev::mock";

/// Serves until the future is dropped.
pub fn serve(listener: TcpListener) -> BoxFuture<'static, io::Result<()>> {
    let listener = listener.tap_io(|stream| {
        // Otherwise the events of a stream would wait for each other.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::warn!(target: LOG, %error, "cannot set TCP_NODELAY");
        }
    });
    let app = Router::new()
        .route("/v1/chat/completions", post(openai::chat::complete))
        .route("/v1/responses", post(openai::responses::create))
        .route("/v1/embeddings", post(openai::embeddings::create))
        .route("/v1/messages", post(anthropic::create))
        .route("/v1/messages/count_tokens", post(anthropic::count_tokens))
        .route("/v1/models", get(models))
        .route("/mock", get(show).post(change))
        .fallback(unknown)
        .method_not_allowed_fallback(unknown)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(Provider::new());
    Box::pin(axum::serve(listener, app).into_future())
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        match self.api {
            Api::OpenAi => openai::refuse(&self),
            Api::Anthropic => anthropic::refuse(&self),
        }
    }
}

/// The API of a request to a path that is not of one alone.
fn api_of(headers: &HeaderMap) -> Api {
    if headers.contains_key("anthropic-version") {
        Api::Anthropic
    } else {
        Api::OpenAi
    }
}

async fn models(headers: HeaderMap) -> Response {
    match api_of(&headers) {
        Api::OpenAi => Json(openai::models()).into_response(),
        Api::Anthropic => Json(anthropic::models()).into_response(),
    }
}

async fn unknown(method: Method, uri: Uri, headers: HeaderMap) -> Refused {
    let message = format!(
        "The mock provider has no {method} {}. It has POST /v1/chat/completions, /v1/responses, /v1/embeddings, \
         /v1/messages and /v1/messages/count_tokens, GET /v1/models, and GET and POST /mock.",
        uri.path()
    );
    Refused::unread(api_of(&headers), Refusal::NotFound(message))
}

async fn show(State(provider): State<Provider>) -> Response {
    let (settings, calls) = provider.status();
    readable(
        StatusCode::OK,
        &json!({ "settings": settings, "calls": calls }),
    )
}

async fn change(State(provider): State<Provider>, body: Body) -> Response {
    let body = body.map_err(|error| error.body_text());
    match body.and_then(|body| provider.change(&body)) {
        Ok(()) => show(State(provider)).await,
        Err(rule) => readable(StatusCode::BAD_REQUEST, &json!({ "error": rule })),
    }
}

/// JSON for a terminal.
fn readable(status: StatusCode, body: &Value) -> Response {
    let headers = [("content-type", "application/json")];
    (status, headers, format!("{body:#}\n")).into_response()
}
