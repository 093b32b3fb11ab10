//! The connections on which this node asks others on behalf of its workers.
//!
//! [`Peers`] keeps one HTTP/2 connection to each node's peer port, apart from those of Raft. On it, each branch task has a
//! [`Link`], a stream to the leader of its target, and the [`Forwarder`] has one stream for all requests that it forwards.
//! [`message`] has what both put on their streams. The call of an `operator` is a request of its own, and so is one for
//! another node's `delegate`. `detour` finds a way round a broken link. Nothing is retried here: only the sender knows whether that is safe.

mod delegate;
mod detour;
mod forward;
pub(crate) mod message;
mod operator;

pub(crate) use self::detour::{Hop, PASS_ON_HEADER};
pub(crate) use self::forward::{Forwarded, Forwarder, Room};
pub(crate) use self::operator::OperatorCall;

use self::message::read_answer;
use super::branch::grant;
use crate::limits::{LEADER_WAIT_MAX, LINK_REQUESTS_MAX};
use crate::operation::{Answered, Checked};
use futures::stream::BoxStream;
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use weir_admission::{GrantId, shard_of};
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::branch_service_client::BranchServiceClient;
use weir_proto::peer::v1::link_request::Request;
use weir_proto::peer::v1::{LinkRequest, LinkResponse, SettleRequest};
use weir_raft::limits::{PEER_KEEP_ALIVE_EVERY, PEER_KEEP_ALIVE_WITHIN};
use weir_raft::{Connector, Groups, NodeId};

/// One connection to each node that is needed, this one included, for all its links. Clones share them.
#[derive(Clone)]
pub(crate) struct Peers {
    groups: Groups,
    connector: Connector,
    channels: Arc<Channels>,
}

/// The channel to each node, with the address that it was made for.
type Channels = Mutex<BTreeMap<NodeId, (String, Channel)>>;

/// The stream of one branch task to the node that it takes for the leader. It opens when `responses` is polled.
pub(super) struct Link {
    pub(super) node: NodeId,
    pub(super) requests: mpsc::Sender<LinkRequest>,
    pub(super) responses: BoxStream<'static, Result<LinkResponse, Status>>,
}

impl Peers {
    pub(super) fn new(groups: Groups, connector: Connector) -> Peers {
        Peers {
            groups,
            connector,
            channels: Arc::default(),
        }
    }

    /// A client of another node's branch service; `None` if that node is no member.
    pub(super) fn client(&self, node: NodeId) -> Option<BranchServiceClient<Channel>> {
        self.channel(node).map(BranchServiceClient::new)
    }

    fn channel(&self, node: NodeId) -> Option<Channel> {
        let members = self.groups.members();
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        channels
            .retain(|node, (address, _)| members.get(node).is_some_and(|it| it.peer == *address));
        if let Some((_, channel)) = channels.get(&node) {
            return Some(channel.clone());
        }
        let address = members.get(&node)?.peer.clone();
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .ok()?
            .connect_timeout(LEADER_WAIT_MAX)
            .http2_keep_alive_interval(PEER_KEEP_ALIVE_EVERY)
            .keep_alive_timeout(PEER_KEEP_ALIVE_WITHIN);
        let channel = (self.connector)(endpoint, Some(node));
        channels.insert(node, (address, channel.clone()));
        Some(channel)
    }

    pub(super) fn link(&self, node: NodeId) -> Option<Link> {
        let mut client = self.client(node)?;
        let (requests, queued) = mpsc::channel(LINK_REQUESTS_MAX);
        let first = LinkRequest {
            sequence: 0,
            request: Some(Request::Sender(self.groups.introduce(node))),
        };
        let all = tokio_stream::once(first).chain(ReceiverStream::new(queued));
        let opened = async move { Ok::<_, Status>(client.link(all).await?.into_inner()) };
        let channels = Arc::clone(&self.channels);
        let failed = move |status: &Status| forget_if_refused(&channels, node, status);
        Some(Link {
            node,
            requests,
            responses: opened.try_flatten_stream().inspect_err(failed).boxed(),
        })
    }

    /// Takes a release or an extension to the node that numbered its grant.
    ///
    /// If that node does not answer, the grant counts as unknown, and its charge stays. A dead branch has taken it along,
    /// and its worker would try in vain.
    pub(super) async fn settle(&self, id: GrantId, request: Checked) -> Answered {
        let shard = shard_of(request.target()?, self.groups.identity().shards);
        let operation = Some(request.write()?);
        let answer = async {
            let node = self
                .groups
                .members()
                .into_keys()
                .find(|node| grant::is_from(id, *node))?;
            let sender = Some(self.groups.introduce(node));
            let settled = self
                .client(node)?
                .settle(SettleRequest { sender, operation })
                .await;
            let settled = settled.inspect_err(|it| forget_if_refused(&self.channels, node, it));
            settled.ok()?.into_inner().answer
        };
        match timeout(LEADER_WAIT_MAX, answer).await {
            Ok(Some(answer)) => read_answer(answer, shard),
            Ok(None) | Err(_) => Ok(grant::unknown(&request.operation)),
        }
    }
}

/// Drops a connection on which something else than the node may have answered, so that its name is resolved again.
fn forget_if_refused(channels: &Channels, node: NodeId, status: &Status) {
    if matches!(
        status.code(),
        Code::FailedPrecondition | Code::Unauthenticated | Code::Unimplemented
    ) {
        let mut channels = channels.lock().unwrap_or_else(PoisonError::into_inner);
        channels.remove(&node);
    }
}

/// The error for a request that may have reached the leader.
pub(super) fn lost() -> WireError {
    WireError::new(
        Reason::OutcomeUnknown,
        "the target's home did not answer this branch",
    )
}

/// The error for a request that was not sent.
pub(super) fn unsent() -> WireError {
    WireError::new(
        Reason::NoQuorum,
        "this branch cannot reach the target's home; nothing happened",
    )
}
