//! The links on which a node forwards requests, one to each leader: see `forward.proto`.
//!
//! A link is opened before a request is put on it. So a leader that is dead or too old is found out while it is still
//! certain that nothing happened. Once a request is on the link, only the leader's answer can tell.

use super::message::{read_answer, unreadable, write_credential, write_operations};
use super::{Peers, forget_if_refused};
use crate::access::Credential;
use crate::limits::{FORWARD_OPERATIONS_MAX, LEADER_WAIT_MAX, RETRY_HINT_MIN};
use crate::request::Answered;
use futures::{Stream, StreamExt};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use weir_admission::{DimensionName, Operation, ShardId};
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::forward_service_client::ForwardServiceClient;
use weir_proto::peer::v1::{ForwardRequest, ForwardResponse};
use weir_raft::NodeId;

/// Carries requests to the nodes that lead their shards.
pub(crate) struct Forwarder {
    peers: Peers,
    links: Mutex<BTreeMap<NodeId, Arc<Link>>>,
    /// Room for [`FORWARD_OPERATIONS_MAX`].
    room: Arc<Semaphore>,
    /// Cancelled when the node has ended.
    cut: CancellationToken,
}

/// The inbox of the task that serves a link, once there is one. The lock is held while the link opens, so that requests
/// that arrive meanwhile wait for the same one.
type Link = tokio::sync::Mutex<Option<mpsc::Sender<InFlight>>>;

/// The part of [`FORWARD_OPERATIONS_MAX`] that one request takes. Its link shares it, so that a request whose caller has
/// left still counts until the leader answers.
#[derive(Clone)]
pub(crate) struct Room {
    _permit: Arc<OwnedSemaphorePermit>,
}

/// A request for the leader.
pub(crate) struct Forwarded<'a> {
    pub(crate) shard: ShardId,
    pub(crate) operations: &'a [Operation],
    /// With a release after a 429: the dimension that the provider named.
    pub(crate) throttled: Option<&'a DimensionName>,
    pub(crate) credential: &'a Credential,
    /// When to stop waiting for its answer.
    pub(crate) answer_by: Instant,
}

struct InFlight {
    request: ForwardRequest,
    /// Gets `None` if the request was certainly not sent, and is dropped if its answer is lost.
    reply: oneshot::Sender<Option<ForwardResponse>>,
    room: Room,
}

impl Forwarder {
    /// Opens no link until one is needed. All of them end when `cut` is cancelled.
    pub(crate) fn new(peers: Peers, cut: CancellationToken) -> Forwarder {
        Forwarder {
            peers,
            links: Mutex::default(),
            room: Arc::new(Semaphore::new(FORWARD_OPERATIONS_MAX)),
            cut,
        }
    }

    /// Makes room for a request with so many operations, or refuses it as overload.
    pub(crate) fn reserve(&self, operations: usize) -> Result<Room, WireError> {
        let permits = u32::try_from(operations).unwrap_or(u32::MAX);
        match self.room.clone().try_acquire_many_owned(permits) {
            Ok(permit) => Ok(Room {
                _permit: Arc::new(permit),
            }),
            Err(_) => {
                let message = "this node has too many forwarded requests in flight";
                Err(WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MIN))
            }
        }
    }

    /// Sends a request to `leader` once, and returns an answer for each of its operations.
    ///
    /// # Errors
    /// Those of the leader; `NOT_LEADER` if it cannot be reached and `RULES_TOO_OLD` if it takes no forwarded requests, in
    /// both of which cases nothing was sent; `OUTCOME_UNKNOWN` if the request was sent and not answered in time.
    pub(crate) async fn send(
        &self,
        leader: NodeId,
        forwarded: Forwarded<'_>,
        room: &Room,
    ) -> Result<Vec<Answered>, WireError> {
        let open_by = forwarded.answer_by.min(Instant::now() + LEADER_WAIT_MAX);
        let link = timeout_at(open_by, self.link(leader)).await;
        let link = link.unwrap_or_else(|_| Err(unsent(leader)))?;
        // The leader gives up a little sooner, so that its "nothing happened" can arrive in time.
        let patience = forwarded
            .answer_by
            .saturating_duration_since(Instant::now())
            / 5
            * 4;
        let request = ForwardRequest {
            operations: Some(write_operations(forwarded.operations, forwarded.throttled)?),
            credential: Some(write_credential(forwarded.credential)),
            timeout_us: u64::try_from(patience.as_micros()).unwrap_or(u64::MAX),
            ..ForwardRequest::default()
        };
        let (reply, response) = oneshot::channel();
        let room = room.clone();
        link.try_send(InFlight {
            request,
            reply,
            room,
        })
        .map_err(|_| unsent(leader))?;
        match timeout_at(forwarded.answer_by, response).await {
            Ok(Ok(Some(response))) => read_response(response, &forwarded),
            Ok(Ok(None)) => Err(unsent(leader)),
            Ok(Err(_)) | Err(_) => Err(lost(leader)),
        }
    }

    /// The link to a node, which is opened if there is none or the last one has ended.
    async fn link(&self, node: NodeId) -> Result<mpsc::Sender<InFlight>, WireError> {
        let link = {
            let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
            if !links.contains_key(&node) {
                let members = self.peers.groups.members();
                links.retain(|node, _| members.contains_key(node));
            }
            links.entry(node).or_default().clone()
        };
        let mut link = link.lock().await;
        match link.as_ref().filter(|inbox| !inbox.is_closed()).cloned() {
            Some(inbox) => Ok(inbox),
            None => Ok(link.insert(self.open(node).await?).clone()),
        }
    }

    async fn open(&self, node: NodeId) -> Result<mpsc::Sender<InFlight>, WireError> {
        let channel = self.peers.channel(node).ok_or_else(|| unsent(node))?;
        let (requests, queued) = mpsc::channel(FORWARD_OPERATIONS_MAX);
        let first = ForwardRequest {
            sender: Some(self.peers.groups.introduce(node)),
            ..ForwardRequest::default()
        };
        let all = tokio_stream::once(first).chain(ReceiverStream::new(queued));
        let opened = ForwardServiceClient::new(channel).forward(all).await;
        let responses = opened.map_err(|status| {
            tracing::debug!(node = node.0, %status, "cannot open a link to forward requests");
            forget_if_refused(&self.peers.channels, node, &status);
            refused(node, &status)
        })?;
        let (inbox, incoming) = mpsc::channel(FORWARD_OPERATIONS_MAX);
        let task = serve_link(incoming, requests, responses.into_inner());
        tokio::spawn(self.cut.clone().run_until_cancelled_owned(task));
        Ok(inbox)
    }
}

/// Numbers the requests of one link and hands each its response, until the link ends.
async fn serve_link(
    mut inbox: mpsc::Receiver<InFlight>,
    requests: mpsc::Sender<ForwardRequest>,
    mut responses: impl Stream<Item = Result<ForwardResponse, Status>> + Unpin,
) {
    let mut unanswered: BTreeMap<u64, (oneshot::Sender<_>, Room)> = BTreeMap::new();
    let mut sequence = 0;
    // A failed `reply.send` means that the caller has left.
    loop {
        tokio::select! {
            biased;
            response = responses.next() => {
                let Some(Ok(response)) = response else { break };
                if let Some((reply, _room)) = unanswered.remove(&response.sequence) {
                    let _sent = reply.send(Some(response));
                }
            }
            next = inbox.recv() => {
                let Some(InFlight { request, reply, room }) = next else { break };
                sequence += 1;
                if requests.try_send(ForwardRequest { sequence, ..request }).is_ok() {
                    unanswered.insert(sequence, (reply, room));
                } else {
                    let _sent = reply.send(None);
                }
            }
        }
    }
    inbox.close();
    while let Some(unsent) = inbox.recv().await {
        let _sent = unsent.reply.send(None);
    }
}

fn read_response(
    response: ForwardResponse,
    forwarded: &Forwarded<'_>,
) -> Result<Vec<Answered>, WireError> {
    if let Some(error) = response.error {
        return Err(WireError::from_session(error).unwrap_or_else(unreadable));
    }
    if response.answers.len() != forwarded.operations.len() {
        return Err(unreadable());
    }
    let answers = response.answers.into_iter();
    Ok(answers.map(|it| read_answer(it, forwarded.shard)).collect())
}

/// The error for a link that did not open.
fn refused(node: NodeId, status: &Status) -> WireError {
    if status.code() != Code::Unimplemented {
        return unsent(node);
    }
    let message = format!(
        "node {node} leads the shard and is too old to take forwarded requests: upgrade it; nothing happened"
    );
    WireError::new(Reason::RulesTooOld, message)
}

fn unsent(node: NodeId) -> WireError {
    let message = format!("this node cannot reach node {node}; nothing happened");
    WireError::new(Reason::NotLeader, message)
}

fn lost(node: NodeId) -> WireError {
    let message = format!("the request was forwarded to node {node}, but its outcome is unknown");
    WireError::new(Reason::OutcomeUnknown, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_method_is_blamed_on_the_leaders_age() {
        let old = refused(NodeId(2), &Status::unimplemented(""));
        assert_eq!(old.reason, Reason::RulesTooOld);
        assert!(
            old.message
                .starts_with("node 2 leads the shard and is too old")
        );
        let dead = refused(NodeId(2), &Status::unavailable(""));
        assert_eq!(dead.reason, Reason::NotLeader);
    }

    #[tokio::test]
    async fn a_link_that_ends_tells_lost_requests_from_unsent_ones() {
        let room = Arc::new(Semaphore::new(3));
        let (inbox, incoming) = mpsc::channel(3);
        let (requests, mut sent) = mpsc::channel(3);
        let (leader, responses) = mpsc::channel(3);
        let task = tokio::spawn(serve_link(
            incoming,
            requests,
            ReceiverStream::new(responses),
        ));
        let send = || {
            let (reply, response) = oneshot::channel();
            let _permit = Arc::new(room.clone().try_acquire_owned().unwrap());
            let (request, room) = (ForwardRequest::default(), Room { _permit });
            assert!(
                inbox
                    .try_send(InFlight {
                        request,
                        reply,
                        room
                    })
                    .is_ok()
            );
            response
        };
        let (lost, answered) = (send(), send());
        sent.recv().await.unwrap();
        let response = ForwardResponse {
            sequence: sent.recv().await.unwrap().sequence,
            ..ForwardResponse::default()
        };
        leader.send(Ok(response.clone())).await.unwrap();
        assert_eq!(answered.await, Ok(Some(response)));
        assert_eq!(room.available_permits(), 2);

        let unsent = send();
        drop(leader);
        task.await.unwrap();
        assert!(lost.await.is_err());
        assert_eq!(unsent.await, Ok(None));
        assert_eq!(room.available_permits(), 3);
    }
}
