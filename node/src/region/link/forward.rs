//! The links on which a node forwards requests, one for each [`Hop`]: see `forward.proto`.
//!
//! A link is opened before a request is put on it. So a leader that is dead or too old is found out while it is still
//! certain that nothing happened. Once a request is on the link, only the leader's answer can tell.

use super::detour::{Detours, Hop, PASS_ON_HEADER};
use super::message::{read_answer, unreadable, write_credential, write_operations};
use super::{Peers, forget_if_refused};
use crate::access::Credential;
use crate::limits::{
    FORWARD_ASKS_MAX, FORWARD_HASTY_BELOW, FORWARD_MARGIN_MAX, FORWARD_OPERATIONS_MAX,
    FORWARD_STALLED_AFTER, FORWARD_TOO_OLD_FOR, FORWARD_WAITING_MAX, LEADER_WAIT_MAX,
    RETRY_HINT_MIN,
};
use crate::operation::{Answered, Remarks};
use crate::shards::batch::frees_capacity;
use crate::wakes::{Sleepers, Waker};
use futures::{Stream, StreamExt};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};
use weir_admission::{Operation, ShardId};
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::forward_service_client::ForwardServiceClient;
use weir_proto::peer::v1::{ForwardRequest, ForwardResponse};
use weir_raft::NodeId;

/// Carries requests to the nodes that lead their shards.
pub(crate) struct Forwarder {
    peers: Peers,
    /// The lock of a link is taken while it opens, so that requests that arrive meanwhile wait for the same one.
    links: Mutex<BTreeMap<Hop, Arc<tokio::sync::Mutex<Link>>>>,
    pub(crate) rooms: Rooms,
    pub(crate) detours: Detours,
    /// The waiting calls to which the wakes go that come back.
    sleepers: Arc<Sleepers>,
    /// Cancelled when the node has ended.
    cut: CancellationToken,
}

/// What is known of the link to one node.
#[derive(Default)]
enum Link {
    #[default]
    Closed,
    /// The inbox of the task that serves it, which may have ended since.
    Open(mpsc::Sender<InFlight>),
    /// The node takes no forwarded requests. Until the given time, this error is returned without asking it again.
    TooOld(WireError, Instant),
}

/// Shares [`FORWARD_OPERATIONS_MAX`] among the requests that are being forwarded.
pub(crate) struct Rooms(Arc<Semaphore>);

impl Rooms {
    fn new() -> Rooms {
        Rooms(Arc::new(Semaphore::new(FORWARD_OPERATIONS_MAX)))
    }

    fn taken(&self) -> usize {
        FORWARD_OPERATIONS_MAX - self.0.available_permits()
    }

    /// Makes room for a request, or refuses it as overload.
    pub(crate) fn reserve(&self, operations: &[Operation]) -> Result<Room, WireError> {
        let may_enter = operations.iter().all(frees_capacity) || self.taken() < FORWARD_ASKS_MAX;
        let permits = u32::try_from(operations.len()).unwrap_or(u32::MAX);
        match self.0.clone().try_acquire_many_owned(permits) {
            Ok(permit) if may_enter => Ok(Room {
                _permit: Arc::new(permit),
            }),
            Ok(_) | Err(_) => {
                let message = "this node has too many forwarded requests in flight";
                Err(WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MIN))
            }
        }
    }

    /// True if a request may keep its room while it waits for a leader.
    pub(crate) fn may_wait(&self) -> bool {
        self.taken() <= FORWARD_WAITING_MAX
    }
}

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
    /// One for each operation.
    pub(crate) remarks: &'a [Remarks],
    pub(crate) credential: &'a Credential,
    /// When to stop waiting for the link to open.
    pub(crate) send_by: Instant,
    /// When to stop waiting for its answer.
    pub(crate) answer_by: Instant,
}

/// A request that has not left this node yet.
struct Outgoing {
    request: ForwardRequest,
    answer_by: Instant,
}

impl Outgoing {
    /// The message, at the moment when the connection takes it. Time spent waiting for that counts against its timeout, or
    /// a link that stalled would have grants made for callers who have long left.
    fn leave(self) -> ForwardRequest {
        let left = self.answer_by.saturating_duration_since(Instant::now());
        // The leader gives up a little sooner, so that its "nothing happened" can arrive in time.
        let margin = left / if left < FORWARD_HASTY_BELOW { 20 } else { 5 };
        let patience = left - margin.min(FORWARD_MARGIN_MAX);
        let timeout_us = u64::try_from(patience.as_micros()).unwrap_or(u64::MAX);
        ForwardRequest {
            timeout_us,
            ..self.request
        }
    }
}

struct InFlight {
    request: Outgoing,
    /// Gets `None` if the request was certainly not sent, and is dropped if its answer is lost.
    reply: oneshot::Sender<Option<ForwardResponse>>,
    room: Room,
}

impl Forwarder {
    /// Opens no link until one is needed. All of them end when `cut` is cancelled.
    pub(crate) fn new(peers: Peers, sleepers: Arc<Sleepers>, cut: CancellationToken) -> Forwarder {
        Forwarder {
            detours: Detours::new(peers.groups.clone()),
            peers,
            links: Mutex::default(),
            rooms: Rooms::new(),
            sleepers,
            cut,
        }
    }

    /// Sends a request once, and returns an answer for each of its operations.
    ///
    /// # Errors
    /// Those of the leader; `NOT_LEADER` if it cannot be reached and `RULES_TOO_OLD` if it takes no forwarded requests, in
    /// both of which cases nothing was sent; `OUTCOME_UNKNOWN` if the request was sent and not answered in time.
    pub(crate) async fn send(
        &self,
        hop: Hop,
        forwarded: Forwarded<'_>,
        room: &Room,
    ) -> Result<Vec<Answered>, WireError> {
        let leader = hop.node();
        let open_by = forwarded.send_by.min(Instant::now() + LEADER_WAIT_MAX);
        let link = timeout_at(open_by, self.link(hop)).await;
        let link = link.unwrap_or_else(|_| Err(unsent(leader)))?;
        let request = ForwardRequest {
            operations: Some(write_operations(forwarded.operations, forwarded.remarks)?),
            credential: Some(write_credential(forwarded.credential)),
            ..ForwardRequest::default()
        };
        let (reply, response) = oneshot::channel();
        let room = room.clone();
        let request = Outgoing {
            request,
            answer_by: forwarded.answer_by,
        };
        link.try_send(InFlight {
            request,
            reply,
            room,
        })
        .map_err(|_| unsent(leader))?;
        let sent_at = Instant::now();
        match timeout_at(forwarded.answer_by, response).await {
            Ok(Ok(Some(response))) => read_response(response, &forwarded),
            Ok(Ok(None)) => Err(unsent(leader)),
            Ok(Err(_)) | Err(_) => {
                if hop == Hop::To(leader) && sent_at.elapsed() >= FORWARD_STALLED_AFTER {
                    self.detours.note_stall(leader);
                }
                Err(lost(leader))
            }
        }
    }

    /// The link to a node, which is opened if there is none or the last one has ended.
    async fn link(&self, hop: Hop) -> Result<mpsc::Sender<InFlight>, WireError> {
        let link = {
            let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
            if !links.contains_key(&hop) {
                let members = self.peers.groups.members();
                links.retain(|hop, _| members.contains_key(&hop.node()));
            }
            links.entry(hop).or_default().clone()
        };
        let mut link = link.lock().await;
        match &*link {
            Link::Open(inbox) if !inbox.is_closed() => return Ok(inbox.clone()),
            Link::TooOld(error, until) if Instant::now() < *until => return Err(error.clone()),
            Link::Closed | Link::Open(_) | Link::TooOld(..) => {}
        }
        let opened = self.open(hop).await;
        *link = match &opened {
            Ok(inbox) => Link::Open(inbox.clone()),
            Err(error) if error.reason == Reason::RulesTooOld => {
                Link::TooOld(error.clone(), Instant::now() + FORWARD_TOO_OLD_FOR)
            }
            Err(_) => Link::Closed,
        };
        opened
    }

    async fn open(&self, hop: Hop) -> Result<mpsc::Sender<InFlight>, WireError> {
        let node = hop.node();
        let channel = self.peers.channel(node).ok_or_else(|| unsent(node))?;
        let (requests, queued) = mpsc::channel(FORWARD_OPERATIONS_MAX);
        let first = ForwardRequest {
            sender: Some(self.peers.groups.introduce(node)),
            ..ForwardRequest::default()
        };
        let all = tokio_stream::once(first).chain(ReceiverStream::new(queued).map(Outgoing::leave));
        let mut all = Request::new(all);
        if let Hop::Through(_) = hop {
            (all.metadata_mut()).insert(PASS_ON_HEADER, MetadataValue::from_static("1"));
        }
        let opened = ForwardServiceClient::new(channel).forward(all).await;
        let responses = opened.map_err(|status| {
            tracing::debug!(node = node.0, %status, "cannot open a link to forward requests");
            forget_if_refused(&self.peers.channels, node, &status);
            refused(node, &status)
        })?;
        let (inbox, incoming) = mpsc::channel(FORWARD_OPERATIONS_MAX);
        let task = serve_link(
            incoming,
            requests,
            responses.into_inner(),
            self.sleepers.clone(),
        );
        tokio::spawn(self.cut.clone().run_until_cancelled_owned(task));
        Ok(inbox)
    }
}

/// Numbers the requests of one link and hands each its response, until the link ends.
async fn serve_link(
    mut inbox: mpsc::Receiver<InFlight>,
    requests: mpsc::Sender<Outgoing>,
    mut responses: impl Stream<Item = Result<ForwardResponse, Status>> + Unpin,
    sleepers: Arc<Sleepers>,
) {
    let mut unanswered: BTreeMap<u64, (oneshot::Sender<_>, Room)> = BTreeMap::new();
    let mut sequence = 0;
    // A failed `reply.send` means that the caller has left.
    loop {
        tokio::select! {
            biased;
            response = responses.next() => {
                let Some(Ok(response)) = response else { break };
                if let Some(wake) = response.wake {
                    sleepers.wake(wake.attempt, Duration::from_micros(wake.spread_us));
                } else if let Some((reply, _room)) = unanswered.remove(&response.sequence) {
                    let _sent = reply.send(Some(response));
                }
            }
            next = inbox.recv() => {
                let Some(InFlight { mut request, reply, room }) = next else { break };
                sequence += 1;
                request.request.sequence = sequence;
                if requests.try_send(request).is_ok() {
                    unanswered.insert(sequence, (reply, room));
                } else {
                    let _sent = reply.send(None);
                }
            }
        }
    }
    inbox.close();
    // The leader has forgotten whom to wake.
    sleepers.wake_all(|_| true);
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
    use weir_admission::{Extend, GrantId, Principal, SystemOperation, TargetName};

    fn outgoing(within: Duration) -> Outgoing {
        Outgoing {
            request: ForwardRequest::default(),
            answer_by: Instant::now() + within,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_on_a_stalled_link_counts_against_the_timeout() {
        let (short, long) = (
            outgoing(Duration::from_millis(200)),
            outgoing(Duration::from_secs(2)),
        );
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(
            (short.leave().timeout_us, long.leave().timeout_us),
            (0, 800_000)
        );
    }

    #[test]
    fn waiting_ends_first_then_asks_and_what_frees_capacity_last() {
        let other = [Operation::System(SystemOperation::Seed([0; 16]))];
        let freeing = [Operation::from(Extend {
            target: TargetName::new("a/x").unwrap(),
            principal: Principal::new("p").unwrap(),
            grant: GrantId {
                index: 1,
                offset: 0,
            },
            sent_late: None,
        })];
        let rooms = Rooms::new();
        let mut taken = Vec::new();
        while rooms.may_wait() {
            taken.push(rooms.reserve(&other).unwrap());
        }
        assert_eq!(taken.len(), FORWARD_WAITING_MAX + 1);
        taken.extend(std::iter::from_fn(|| rooms.reserve(&other).ok()));
        assert_eq!(taken.len(), FORWARD_ASKS_MAX);
        taken.extend(std::iter::from_fn(|| rooms.reserve(&freeing).ok()));
        assert_eq!(taken.len(), FORWARD_OPERATIONS_MAX);
    }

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
            Arc::default(),
        ));
        let send = || {
            let (reply, response) = oneshot::channel();
            let _permit = Arc::new(room.clone().try_acquire_owned().unwrap());
            let (request, room) = (outgoing(Duration::ZERO), Room { _permit });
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
            sequence: sent.recv().await.unwrap().leave().sequence,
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
