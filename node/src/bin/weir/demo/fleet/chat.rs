//! The HTTP call that all workers make, with or without admission.

use super::Call;
use crate::demo::limits::HTTP_TIMEOUT;
use serde::Deserialize;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;
use weir_client::provider::Response;

/// The released name of this module in log filters.
const LOG: &str = "weir::demo::chat";

/// HTTP client of one worker process.
#[derive(Clone, Debug)]
pub(crate) struct Chat {
    http: reqwest::Client,
    url: String,
}

/// The provider's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// Served.
    Served {
        /// Tokens of prompt and completion.
        total_tokens: u64,
    },
    /// 429.
    Throttled {
        /// The Retry-After header; zero if there is none.
        retry_after: Duration,
    },
    /// Anything else.
    Failed,
}

#[derive(Deserialize)]
struct Completion {
    usage: Usage,
}

#[derive(Deserialize)]
struct Usage {
    total_tokens: u64,
}

impl Chat {
    /// Connects on the first call and reuses connections.
    pub(crate) fn new(provider: SocketAddr) -> reqwest::Result<Chat> {
        let http = reqwest::Client::builder()
            .timeout(HTTP_TIMEOUT)
            .no_proxy()
            .build()?;
        Ok(Chat {
            http,
            url: format!("http://{provider}/v1/chat/completions"),
        })
    }

    /// Sends one call.
    pub(crate) async fn send<M>(&self, call: &Call<M>) -> Reply {
        self.exchange(call).await.0
    }

    /// Sends one call, and also returns what the cluster needs of the response.
    pub(crate) async fn exchange<M>(&self, call: &Call<M>) -> (Reply, Response) {
        let began = Instant::now();
        let sent = self.http.post(&self.url).json(&body(call)).send().await;
        let answer = match sent {
            Ok(answer) => answer,
            Err(error) => {
                tracing::warn!(target: LOG, %error, "the provider did not answer");
                return (Reply::Failed, Response::missing());
            }
        };
        let (status, retry_after) = (answer.status().as_u16(), retry_after(answer.headers()));
        let mut response = Response::new("POST", status, answer.headers(), began.elapsed());
        let body = answer.bytes().await;
        if let Ok(body) = &body {
            response.feed(body);
            response.end();
        }
        let reply = match status {
            200 => match serde_json::from_slice::<Completion>(&body.unwrap_or_default()) {
                Ok(completion) => Reply::Served {
                    total_tokens: completion.usage.total_tokens,
                },
                Err(error) => {
                    tracing::warn!(target: LOG, %error, "the provider's answer lacks the token usage");
                    Reply::Failed
                }
            },
            429 => Reply::Throttled { retry_after },
            status => {
                tracing::warn!(target: LOG, status, "the provider returned an error");
                Reply::Failed
            }
        };
        (reply, response)
    }
}

fn body<M>(call: &Call<M>) -> serde_json::Value {
    // The provider counts four bytes as one token.
    let bytes = usize::try_from(call.prompt_tokens.saturating_mul(4)).unwrap_or(usize::MAX);
    json!({
        "model": "mock",
        "messages": [{ "role": "user", "content": "a".repeat(bytes) }],
        "max_tokens": call.max_tokens,
        "user": call.tenant,
        "metadata": { "priority": call.priority },
    })
}

/// `retry-after-ms` takes precedence, as in the provider's own SDKs.
fn retry_after(headers: &reqwest::header::HeaderMap) -> Duration {
    let number = |name| headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
    let finer = number("retry-after-ms").map(Duration::from_millis);
    finer
        .or_else(|| number("retry-after").map(Duration::from_secs))
        .unwrap_or_default()
}
