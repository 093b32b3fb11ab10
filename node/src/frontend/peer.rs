//! The frontend for branches, on the peer port: see `branch.proto`. Their operations were checked by their own handlers.

use crate::limits::LINK_REQUESTS_MAX;
use crate::operation::Checked;
use crate::region::branch::{Branches, old_loans};
use crate::region::link::message::write_answer;
use crate::request::{BranchReply, Handler};
use crate::shards::Shards;
use crate::wakes::{Waiters, Waker};
use futures::future::{BoxFuture, ready};
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt, TryFutureExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use weir_admission::{RegionName, ShardId};
use weir_proto::convert::renew::write_response;
use weir_proto::error::WireError;
use weir_proto::peer::v1::branch_service_server::BranchService;
use weir_proto::peer::v1::{
    CheckedOperation, LinkRequest, LinkResponse, ListLoansRequest, ListLoansResponse,
    SettleRequest, SettleResponse, link_request, link_response,
};
use weir_proto::v1::Wake;
use weir_raft::{Groups, NodeId};

/// Serves `BranchService`.
pub(crate) struct Links {
    pub(crate) handler: Arc<Handler>,
    pub(crate) shards: Shards,
}

#[tonic::async_trait]
impl BranchService for Links {
    type LinkStream = BoxStream<'static, Result<LinkResponse, Status>>;

    async fn link(
        &self,
        request: Request<Streaming<LinkRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let (_, extensions, mut requests) = request.into_parts();
        let first = requests.message().await?.and_then(|first| first.request);
        let Some(link_request::Request::Sender(sender)) = first else {
            return Err(Status::invalid_argument("sender must be the first message"));
        };
        let node = self.shards.groups().check_peer(&extensions, &sender)?;
        let member = self.shards.groups().members().remove(&node);
        let region = member.and_then(|it| RegionName::new(&it.region).ok());
        let (outbox, responses) = mpsc::channel(LINK_REQUESTS_MAX);
        let served = serve(self.handler.clone(), region, requests, outbox);
        spawn_while_member(self.shards.groups(), node, served);
        Ok(Response::new(
            ReceiverStream::new(responses).map(Ok).boxed(),
        ))
    }

    async fn settle(
        &self,
        request: Request<SettleRequest>,
    ) -> Result<Response<SettleResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        self.shards
            .groups()
            .check_peer(&extensions, &request.sender.unwrap_or_default())?;
        let request = Checked::read(&request.operation.unwrap_or_default())?;
        if !Branches::must_serve(&request.operation) {
            return Err(Status::invalid_argument(
                "operation must name a grant of a branch",
            ));
        }
        let answer = Some(write_answer(
            self.handler.branches().serve(request, None, None).await,
        ));
        Ok(Response::new(SettleResponse { answer }))
    }

    async fn list_loans(
        &self,
        request: Request<ListLoansRequest>,
    ) -> Result<Response<ListLoansResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        let sender = request.sender.unwrap_or_default();
        let node = self.shards.groups().check_peer(&extensions, &sender)?;
        Ok(Response::new(old_loans::list(&self.shards, node).await))
    }
}

/// Runs the task that serves a node's link, on a thread for clients so that Raft does not wait behind its requests. It is cut short if the node is removed from the cluster.
pub(super) fn spawn_while_member(
    groups: &Groups,
    node: NodeId,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let mut catalog = groups.catalog().watch();
    let threads = groups.host().threads.of_clients();
    let thread = threads.get(node.0 as usize % threads.len().max(1));
    thread.cloned().unwrap_or_default().spawn(async move {
        let removed = catalog.wait_for(|it| {
            it.as_ref()
                .is_some_and(|it| !it.members.contains_key(&node))
        });
        tokio::select! {
            biased;
            () = removed.map(drop) => {}
            () = task => {}
        }
    });
}

/// Serves one link until it ends, or sends what this node does not know.
async fn serve(
    handler: Arc<Handler>,
    region: Option<RegionName>,
    mut requests: Streaming<LinkRequest>,
    outbox: mpsc::Sender<LinkResponse>,
) {
    let waiters = handler.waiters(Arc::new(outbox.clone()));
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(response) = in_flight.next() => {
                if outbox.send(response).await.is_err() {
                    return;
                }
            }
            request = requests.message(), if in_flight.len() < LINK_REQUESTS_MAX => {
                let Ok(Some(LinkRequest { sequence, request: Some(request) })) = request else {
                    return;
                };
                let reply = match request {
                    link_request::Request::Operation(operation) => {
                        decide(&handler, &operation, region.as_ref(), &waiters)
                    }
                    link_request::Request::PositionOf(shard) => {
                        let position = handler.position(ShardId(shard));
                        position.map_ok(|it| it.map(link_response::Response::Position)).boxed()
                    }
                    link_request::Request::Sender(_) => return,
                };
                in_flight.push(reply.map(move |reply| {
                    let failed = |error| Some(link_response::Response::Answer(write_answer(Err(error))));
                    LinkResponse { sequence, response: reply.unwrap_or_else(failed) }
                }));
            }
        }
    }
}

/// Submits an operation at once, and resolves to its response.
fn decide<'a>(
    handler: &'a Handler,
    message: &CheckedOperation,
    region: Option<&'a RegionName>,
    waiters: &'a Waiters,
) -> BoxFuture<'a, Result<Option<link_response::Response>, WireError>> {
    use link_response::Response::{Answer, Renew};
    let write = |reply| match reply {
        BranchReply::Answer(answer) => Some(Answer(write_answer(Ok(answer)))),
        BranchReply::Loan(outcome) => Some(Renew(write_response(&outcome))),
        BranchReply::Applied => None,
    };
    match Checked::read(message) {
        Ok(checked) => handler
            .decide_for_branch(checked, region, waiters)
            .map_ok(write)
            .boxed(),
        Err(error) => ready(Err(error)).boxed(),
    }
}

impl Waker for mpsc::Sender<LinkResponse> {
    fn wake(&self, attempt: u64, spread: Duration) {
        let spread_us = u64::try_from(spread.as_micros()).unwrap_or(u64::MAX);
        // A wake is only a hint, so one that does not fit is dropped.
        let _sent = self.try_send(LinkResponse {
            sequence: 0,
            response: Some(link_response::Response::Wake(Wake { attempt, spread_us })),
        });
    }
}
