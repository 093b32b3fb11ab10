//! Requests to the HTTP API, for what a node puts together from the whole cluster.

use super::CtlError;
use super::connect::connect;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::Bytes;
use tower::ServiceExt as _;
use weir_client::{Channel, Client};
use weir_proto::error::{Reason, WireError};

/// Longer than a node takes for any call.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

/// An answer, and whether it lacks something.
pub(super) struct Answer {
    pub(super) text: String,
    pub(super) is_incomplete: bool,
}

impl Answer {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }
}

/// Asks one node once: by a POST if there is a `body`, and otherwise by a GET.
pub(super) async fn request(
    client: &Client,
    path: &str,
    body: Option<Value>,
) -> Result<Answer, CtlError> {
    let unknown = |error: String| {
        CtlError::Wire(WireError::new(
            Reason::OutcomeUnknown,
            format!("the node's answer was lost: {error}"),
        ))
    };
    let method = if body.is_some() {
        Method::POST
    } else {
        Method::GET
    };
    let body = Full::new(Bytes::from(
        body.map(|it| it.to_string()).unwrap_or_default(),
    ));
    let request = Request::builder()
        .method(method)
        .uri(path)
        .body(Body::new(body))
        .map_err(CtlError::usage)?;
    let response = any_node(client)
        .await?
        .oneshot(request)
        .await
        .map_err(|it| unknown(it.to_string()))?;
    let (head, body) = response.into_parts();
    let body = body
        .collect()
        .await
        .map_err(|it| unknown(it.to_string()))?
        .to_bytes();
    let answer = Answer {
        text: String::from_utf8_lossy(&body).into_owned(),
        is_incomplete: head
            .headers
            .get("weir-incomplete")
            .is_some_and(|it| it == "true"),
    };
    if head.status.is_success() {
        return Ok(answer);
    }
    let message = answer
        .json()
        .get("message")
        .and_then(Value::as_str)
        .map_or_else(|| answer.text.clone(), str::to_owned);
    Err(match head.status {
        StatusCode::BAD_REQUEST => CtlError::Usage(message),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            weir_client::Error::Denied { message }.into()
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            CtlError::Wire(WireError::new(Reason::NoQuorum, message))
        }
        _ => CtlError::Refused(message),
    })
}

async fn any_node(client: &Client) -> Result<Channel, CtlError> {
    let mut failure = CtlError::usage("the cluster names no node");
    for node in client.routes().await?.nodes {
        match connect(
            client,
            &node.address,
            &format!("node {}", node.node_id),
            ANSWER_WITHIN,
        )
        .await
        {
            Ok(channel) => return Ok(channel),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
