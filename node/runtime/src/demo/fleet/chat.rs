//! The HTTP call that all workers make, with or without admission.

use super::DemoCall;
use crate::demo::limits::HTTP_TIMEOUT;
use crate::mock_client::MockClient;
use serde::Deserialize;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use weir_client::provider::Response;

/// The released name of this module in log filters.
const LOG: &str = "weir::demo::chat";

/// HTTP client of one worker process.
#[derive(Clone, Debug)]
pub(crate) struct Chat {
    http: MockClient,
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
    pub(crate) fn new(provider: SocketAddr) -> Chat {
        Chat {
            http: MockClient::new(provider, HTTP_TIMEOUT),
        }
    }

    /// Sends one call.
    pub(crate) async fn send<M>(&self, call: &DemoCall<M>) -> Reply {
        self.exchange(call).await.0
    }

    /// Sends one call, and also returns what the cluster needs of the response.
    pub(crate) async fn exchange<M>(&self, call: &DemoCall<M>) -> (Reply, Response) {
        let answer = match self.http.complete(&body(call)).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::warn!(target: LOG, %error, "the provider did not answer");
                return (Reply::Failed, Response::missing());
            }
        };
        let reply = match answer.status {
            200 => match serde_json::from_slice::<Completion>(&answer.body) {
                Ok(completion) => Reply::Served {
                    total_tokens: completion.usage.total_tokens,
                },
                Err(error) => {
                    tracing::warn!(target: LOG, %error, "the provider's answer lacks the token usage");
                    Reply::Failed
                }
            },
            429 => Reply::Throttled {
                retry_after: retry_after(&answer.headers),
            },
            status => {
                tracing::warn!(target: LOG, status, "the provider returned an error");
                Reply::Failed
            }
        };
        (reply, answer.response)
    }
}

fn body<M>(call: &DemoCall<M>) -> serde_json::Value {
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
fn retry_after(headers: &http::HeaderMap) -> Duration {
    let number = |name| headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
    let finer = number("retry-after-ms").map(Duration::from_millis);
    finer
        .or_else(|| number("retry-after").map(Duration::from_secs))
        .unwrap_or_default()
}
