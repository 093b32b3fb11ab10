//! The HTTP client with which the fleets of `weir demo` and `weir dev --traffic` call a mock provider on loopback.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use weir_client::provider::Response;

/// Connects on the first call and reuses connections. Its clones share them.
#[derive(Clone, Debug)]
pub(crate) struct MockClient {
    http: Client<HttpConnector, Full<Bytes>>,
    url: String,
    timeout: Duration,
}

/// What a provider has answered.
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    /// Empty if it broke off or came too late.
    pub(crate) body: Bytes,
    /// What the cluster needs of all this.
    pub(crate) response: Response,
}

impl MockClient {
    /// The `timeout` is for a whole call, to the end of its answer.
    pub(crate) fn new(provider: SocketAddr, timeout: Duration) -> MockClient {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        MockClient {
            http: Client::builder(TokioExecutor::new()).build(connector),
            url: format!("http://{provider}/v1/chat/completions"),
            timeout,
        }
    }

    /// Asks for a chat completion. Fails if not even the answer's headers arrive.
    pub(crate) async fn complete(&self, body: &serde_json::Value) -> anyhow::Result<Answer> {
        let began = Instant::now();
        let deadline = began + self.timeout;
        let request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::from(serde_json::to_vec(body)?))?;
        let answer = timeout_at(deadline, self.http.request(request)).await??;
        let (head, incoming) = answer.into_parts();
        let status = head.status.as_u16();
        let mut response = Response::new("POST", status, &head.headers, began.elapsed());
        let mut body = Bytes::new();
        if let Ok(Ok(whole)) = timeout_at(deadline, incoming.collect()).await {
            body = whole.to_bytes();
            response.feed(&body);
            response.end();
        }
        Ok(Answer {
            status,
            headers: head.headers,
            body,
            response,
        })
    }
}
