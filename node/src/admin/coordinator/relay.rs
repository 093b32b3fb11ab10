//! Takes a call to the node that can serve it.
//!
//! A call is tried here first. That checks it, and if it needs a leader, the error names that node. It is repeated only after an
//! error that says that nothing happened and that another node may lead. The other node never forwards it in turn.

use super::Coordinator;
use crate::access::{Caller, Method};
use crate::error::{internal, malformed};
use crate::limits::{
    CALL_DURATION_MAX, FORWARD_LEADER_WAIT_MAX, FORWARD_PAUSE, POLICY_MESSAGE_BYTES_MAX,
    RETRY_HINT_MAX,
};
use crate::region::link::OperatorCall;
use bytes::Bytes;
use prost::Message;
use tokio::time::{Instant, sleep, timeout_at};
use weir_proto::error::{Reason, Retry, WireError};
use weir_raft::NodeId;

/// Hints that are followed without a pause: to the leader, and on from one that has just handed over.
const HINTS_MAX: usize = 2;

/// One call of a method, from when it is made.
pub(crate) struct Relay<'a> {
    coordinator: &'a Coordinator,
    caller: &'a Caller,
    call: OperatorCall<'a>,
}

impl Coordinator {
    /// A call that changes nothing.
    pub(crate) fn read<'a>(
        &'a self,
        caller: &'a Caller,
        method: Method,
        request: &impl Message,
    ) -> Relay<'a> {
        let call = OperatorCall {
            method,
            request: request.encode_to_vec().into(),
            credential: caller.credential(),
            is_change: false,
            deadline: Instant::now() + CALL_DURATION_MAX,
        };
        Relay {
            coordinator: self,
            caller,
            call,
        }
    }

    /// A call that may change something.
    pub(crate) fn change<'a>(
        &'a self,
        caller: &'a Caller,
        method: Method,
        request: &impl Message,
    ) -> Relay<'a> {
        let mut relay = self.read(caller, method, request);
        relay.call.is_change = true;
        relay
    }
}

impl Relay<'_> {
    /// The response of this node, or of the leader that it names.
    pub(crate) async fn anywhere(&self) -> Result<Bytes, WireError> {
        let own = self.coordinator.shards.identity().node;
        self.follow(|| Some(own), Ok).await
    }

    /// Like [`Relay::anywhere`], but each round begins at the node that `first` names, and `accept` may refuse a response.
    pub(super) async fn follow<T>(
        &self,
        first: impl Fn() -> Option<NodeId>,
        accept: impl Fn(Bytes) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let own = self.coordinator.shards.identity().node;
        let give_up_at = Instant::now() + FORWARD_LEADER_WAIT_MAX;
        while Instant::now() < give_up_at {
            let mut next = first();
            for _ in 0..=HINTS_MAX {
                let Some(node) = next else { break };
                match self.try_at(node).await.and_then(&accept) {
                    Err(error) if error.reason == Reason::Stopping && node == own => {
                        return Err(error);
                    }
                    Err(error) if error.reason.retry() == Retry::AtLeader => {
                        next = error.leader.map(|it| NodeId(it.node_id));
                    }
                    done => return done,
                }
            }
            sleep(FORWARD_PAUSE).await;
        }
        let message = "this node cannot reach a leader of the shard; nothing happened";
        Err(WireError::new(Reason::NoQuorum, message))
    }

    /// The response of one node, which is asked once.
    pub(crate) async fn only_at(&self, node: NodeId) -> Result<Bytes, WireError> {
        let shards = &self.coordinator.shards;
        if node != shards.identity().node && !shards.members().contains_key(&node) {
            let rule = format!("must be a member of the cluster, node {node} is not");
            return Err(malformed("node_id", rule));
        }
        self.try_at(node).await.map_err(|error| {
            if error.reason != Reason::NotLeader {
                return error;
            }
            WireError::new(Reason::NoQuorum, error.message)
        })
    }

    async fn try_at(&self, node: NodeId) -> Result<Bytes, WireError> {
        let (coordinator, call) = (self.coordinator, &self.call);
        if call.request.len() > POLICY_MESSAGE_BYTES_MAX {
            let rule = format!("must take at most {POLICY_MESSAGE_BYTES_MAX} bytes in protobuf");
            return Err(malformed("body", rule));
        }
        if node != coordinator.shards.identity().node {
            let _room = coordinator.forwards.try_acquire().map_err(|_| {
                let message = "this node has too many forwarded calls in flight";
                WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MAX)
            })?;
            return coordinator.peers.operate(node, call).await;
        }
        let (method, request) = (call.method, call.request.clone());
        let patience = call.deadline.saturating_duration_since(Instant::now());
        let served =
            (coordinator.serve_locally)(&coordinator.admin, self.caller, method, request, patience);
        let served = timeout_at(call.deadline, served).await;
        served.unwrap_or_else(|_| Err(self.too_slow()))
    }

    fn too_slow(&self) -> WireError {
        let late = format!("the call was not served within {CALL_DURATION_MAX:?}");
        if self.call.is_change {
            WireError::new(
                Reason::OutcomeUnknown,
                format!("{late}; its outcome is unknown"),
            )
        } else {
            WireError::new(Reason::NoQuorum, late)
        }
    }
}

/// True if the request is at fault, and not the node.
pub(super) fn is_fault(error: &WireError) -> bool {
    error.reason.retry() == Retry::Never && error.reason != Reason::RulesTooOld
}

/// Reads what a node has encoded.
pub(crate) fn decode<T: Message + Default>(bytes: Bytes) -> Result<T, WireError> {
    T::decode(bytes).map_err(|error| internal(&error.to_string()))
}
