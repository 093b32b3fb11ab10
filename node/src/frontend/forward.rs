//! The frontend for requests that other nodes forward, on the peer port: see `forward.proto`.

use super::peer::spawn_while_member;
use crate::limits::FORWARD_OPERATIONS_MAX;
use crate::operation::{Answered, Checked};
use crate::region::link::PASS_ON_HEADER;
use crate::region::link::message::{read_credential, write_answer};
use crate::request::Handler;
use crate::wakes::{Waiters, Waker};
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use weir_proto::error::WireError;
use weir_proto::peer::v1::forward_service_server::ForwardService;
use weir_proto::peer::v1::{ForwardRequest, ForwardResponse};
use weir_proto::v1::Wake;
use weir_raft::Groups;

/// Serves `ForwardService`.
pub(crate) struct Forwards {
    pub(crate) handler: Arc<Handler>,
    pub(crate) groups: Groups,
}

#[tonic::async_trait]
impl ForwardService for Forwards {
    type ForwardStream = BoxStream<'static, Result<ForwardResponse, Status>>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let (metadata, extensions, mut requests) = request.into_parts();
        let passes_on = metadata.contains_key(PASS_ON_HEADER);
        let Some(sender) = requests.message().await?.and_then(|first| first.sender) else {
            return Err(Status::invalid_argument("sender must be the first message"));
        };
        let node = self.groups.check_peer(&extensions, &sender)?;
        let (outbox, responses) = mpsc::channel(FORWARD_OPERATIONS_MAX);
        spawn_while_member(
            &self.groups,
            node,
            serve(self.handler.clone(), requests, outbox, passes_on),
        );
        Ok(Response::new(
            ReceiverStream::new(responses).map(Ok).boxed(),
        ))
    }
}

/// Serves one link until it ends. Its asks that are still queued then are dropped, and the rules learn that nobody
/// wakes its waiting calls. If it `passes_on`, requests that another node has to decide are sent there.
async fn serve(
    handler: Arc<Handler>,
    mut requests: Streaming<ForwardRequest>,
    outbox: mpsc::Sender<ForwardResponse>,
    passes_on: bool,
) {
    let waiters = handler.shared_waiters(Arc::new(outbox.clone()));
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(response) = in_flight.next() => {
                if outbox.send(response).await.is_err() {
                    return;
                }
            }
            request = requests.message(), if in_flight.len() < FORWARD_OPERATIONS_MAX => {
                let Ok(Some(request)) = request else { return };
                in_flight.push(respond(&handler, request, &waiters, passes_on));
            }
        }
    }
}

async fn respond(
    handler: &Handler,
    request: ForwardRequest,
    waiters: &Waiters,
    passes_on: bool,
) -> ForwardResponse {
    let sequence = request.sequence;
    let (answers, error) = match decide(handler, request, waiters, passes_on).await {
        Ok(answers) => (answers.into_iter().map(write_answer).collect(), None),
        Err(error) => (Vec::new(), Some(error.to_session())),
    };
    ForwardResponse {
        sequence,
        error,
        answers,
        wake: None,
    }
}

async fn decide(
    handler: &Handler,
    request: ForwardRequest,
    waiters: &Waiters,
    passes_on: bool,
) -> Result<Vec<Answered>, WireError> {
    let deadline = Instant::now().checked_add(Duration::from_micros(request.timeout_us));
    let credential = read_credential(request.credential.unwrap_or_default())?;
    let operations = Checked::read_forwarded(&request.operations.unwrap_or_default())?;
    handler
        .decide_forwarded(credential, operations, deadline, waiters, passes_on)
        .await
}

impl Waker for mpsc::Sender<ForwardResponse> {
    fn wake(&self, attempt: u64, spread: Duration) {
        let spread_us = u64::try_from(spread.as_micros()).unwrap_or(u64::MAX);
        // A wake is only a hint, so one that does not fit is dropped.
        let _sent = self.try_send(ForwardResponse {
            wake: Some(Wake { attempt, spread_us }),
            ..ForwardResponse::default()
        });
    }
}
