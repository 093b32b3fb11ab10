//! Takes an operator's call to another node: see `operator.proto`.
//!
//! A probe goes with each call, and finds a node that is dead, hung or too old. A change waits for the probe's answer, so that
//! it is then certain that nothing happened. A read does not need to.

use super::message::{unreadable, write_credential};
use super::{Peers, forget_if_refused};
use crate::access::{Credential, Method};
use crate::limits::{ANSWER_BYTES_MAX, OPERATOR_PROBE_WITHIN};
use bytes::Bytes;
use futures::future::{Either, select};
use std::pin::pin;
use tokio::time::{Instant, timeout_at};
use tonic::Code;
use tonic::transport::Channel;
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::operator_service_client::OperatorServiceClient;
use weir_proto::peer::v1::{OperateRequest, OperateResponse};
use weir_raft::NodeId;

/// The call of an operators' method.
pub(crate) struct OperatorCall<'a> {
    pub(crate) method: Method,
    /// The call's encoded request.
    pub(crate) request: Bytes,
    pub(crate) credential: &'a Credential,
    /// False if the call changes nothing, and so may be repeated at any time.
    pub(crate) is_change: bool,
    /// When to stop waiting.
    pub(crate) deadline: Instant,
}

impl Peers {
    /// Has `node` serve a call, once. Returns the encoded response.
    ///
    /// # Errors
    /// Those of the method; `NOT_LEADER` if the node does not answer and `RULES_TOO_OLD` if it takes no such calls, in both of
    /// which cases nothing happened; `OUTCOME_UNKNOWN` if a change was sent and not answered.
    pub(crate) async fn operate(
        &self,
        node: NodeId,
        call: &OperatorCall<'_>,
    ) -> Result<Bytes, WireError> {
        let channel = self.channel(node).ok_or_else(|| silent(node))?;
        let probed = pin!(self.probe(node, channel.clone(), call.deadline));
        let sent = pin!(self.send(node, channel, call));
        let response = if call.is_change {
            probed.await?;
            sent.await.ok_or_else(|| lost(node))?
        } else {
            let response = match select(probed, sent).await {
                Either::Left((probed, sent)) => probed.map(|()| sent)?.await,
                Either::Right((None, probed)) => probed.await.map(|()| None)?,
                Either::Right((response, _)) => response,
            };
            response.ok_or_else(|| silent(node))?
        };
        match response.error {
            None => Ok(response.response),
            Some(error) => Err(WireError {
                version: response.version,
                ..WireError::from_session(error).unwrap_or_else(unreadable)
            }),
        }
    }

    async fn probe(
        &self,
        node: NodeId,
        channel: Channel,
        deadline: Instant,
    ) -> Result<(), WireError> {
        let request = OperateRequest {
            sender: Some(self.groups.introduce(node)),
            ..OperateRequest::default()
        };
        let until = deadline.min(Instant::now() + OPERATOR_PROBE_WITHIN);
        let mut client = OperatorServiceClient::new(channel);
        let answer = timeout_at(until, client.operate(request)).await;
        let answer = answer.map_err(|_| silent(node))?;
        answer.map(drop).map_err(|status| {
            tracing::debug!(node = node.0, %status, "cannot forward an operator's call");
            forget_if_refused(&self.channels, node, &status);
            if status.code() != Code::Unimplemented {
                return silent(node);
            }
            let message = format!(
                "node {node} has to serve this call and is too old to take it from another: upgrade it; nothing happened"
            );
            WireError::new(Reason::RulesTooOld, message)
        })
    }

    /// Sends an operator's call to a node; `None` if no answer comes.
    async fn send(
        &self,
        node: NodeId,
        channel: Channel,
        call: &OperatorCall<'_>,
    ) -> Option<OperateResponse> {
        // The other node gives up a little sooner, so that its "nothing happened" can arrive in time.
        let patience = call.deadline.saturating_duration_since(Instant::now()) / 5 * 4;
        let request = OperateRequest {
            sender: Some(self.groups.introduce(node)),
            method: call.method.name().into(),
            request: call.request.clone(),
            credential: Some(write_credential(call.credential)),
            timeout_us: u64::try_from(patience.as_micros()).unwrap_or(u64::MAX),
        };
        let client = OperatorServiceClient::new(channel);
        let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
        let answer = timeout_at(call.deadline, client.operate(request)).await;
        Some(answer.ok()?.ok()?.into_inner())
    }
}

fn silent(node: NodeId) -> WireError {
    let message = format!("node {node} does not answer this node; nothing happened");
    WireError::new(Reason::NotLeader, message)
}

fn lost(node: NodeId) -> WireError {
    let message = format!("the change was forwarded to node {node}, but its outcome is unknown");
    WireError::new(Reason::OutcomeUnknown, message)
}
