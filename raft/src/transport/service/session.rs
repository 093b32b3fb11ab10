//! The server side of a replication session.

use super::{ANSWER_BYTES, Answers, PeerHandler, certified_stream, check_leader, stopped};
use crate::NodeId;
use crate::transport::envelope::PULSE_GROUP;
use crate::transport::{append, body};
use crate::types::{AppendAnswer, AppendRequest};
use futures::{Stream, StreamExt, stream};
use std::sync::{Arc, Mutex, PoisonError};
use tonic::{Request, Status, Streaming};
use weir_proto::peer::v1::Envelope;

/// Runs one replication session. The first envelope names the group.
pub(super) async fn append_session(
    handler: PeerHandler,
    request: Request<Streaming<Envelope>>,
) -> Result<Answers, Status> {
    let (first, mut requests) = certified_stream(request).await?;
    if first.group == PULSE_GROUP {
        // Dropping a stream before its end would reset it.
        if requests.message().await?.is_some() {
            return Err(Status::invalid_argument("a pulse is one message"));
        }
        return Ok(stream::iter([handler.pulse(&first)]).boxed());
    }
    let (raft, from, id) = (
        handler.open_stream(&first).await?.raft(),
        NodeId(first.from),
        first.group,
    );
    let refused = Refused::default();
    let appends = appends(handler.clone(), first, requests, refused.clone());
    let answers = raft
        .stream_append(appends)
        .enumerate()
        .map(move |(number, answer)| {
            let answer: AppendAnswer = answer.map_err(stopped)?.map_err(Into::into);
            let body = body::encode(&answer, ANSWER_BYTES)?;
            Ok(handler
                .inner
                .connections
                .me()
                .envelope(from, id, number as u64 + 1, body))
        });
    let end = stream::iter([()]).filter_map(move |()| std::future::ready(refused.take().map(Err)));
    Ok(answers.chain(end).boxed())
}

/// The requests of a session, up to the first invalid one.
fn appends(
    handler: PeerHandler,
    first: Envelope,
    rest: Streaming<Envelope>,
    refused: Refused,
) -> impl Stream<Item = AppendRequest> + Send + 'static {
    let session = (first.from, first.group);
    stream::iter([Ok(first)])
        .chain(rest)
        .enumerate()
        .map(move |(number, envelope)| {
            let envelope = envelope?;
            let group = handler.check_next(session, &envelope)?;
            if envelope.sequence != number as u64 + 1 {
                return Err(Status::invalid_argument("out of order"));
            }
            let request = body::decode(envelope.version, &envelope.body)?;
            append::check(&request)?;
            check_leader(group, &request.vote)?;
            group.contact().record();
            Ok(request)
        })
        .scan((), move |(), request| {
            let request = match request {
                Ok(request) => Some(request),
                Err(status) => {
                    refused.set(status);
                    None
                }
            };
            std::future::ready(request)
        })
}

/// Why a session was ended before its requests ended.
#[derive(Clone, Default)]
struct Refused {
    status: Arc<Mutex<Option<Status>>>,
}

impl Refused {
    fn set(&self, status: Status) {
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = Some(status);
    }

    fn take(&self) -> Option<Status> {
        self.status
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }
}
