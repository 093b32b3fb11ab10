//! The client side of a replication session: one stream of requests, one of answers in the same order.

use super::body;
use super::client::{ForcedPurge, unreachable, within};
use super::coalesce::Coalesce;
use super::connection::Connection;
use crate::limits::READY_LAG_ENTRIES;
use crate::types::{AppendAnswer, AppendRequest, AppendResult, RpcError};
use futures::{Stream, StreamExt, stream};
use openraft::OptionalSend;
use openraft::base::BoxStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tonic::{Status, Streaming};
use weir_proto::peer::v1::Envelope;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::peer::append";

/// Parameters of a session.
pub(super) struct Session {
    pub(super) group: u32,
    pub(super) open_within: Duration,
    pub(super) answer_within: Duration,
    pub(super) forced_purge: ForcedPurge,
}

/// Opens a stream to the peer and runs a session on it.
pub(super) async fn run<'s, S>(
    connection: Connection,
    session: Session,
    mut input: S,
) -> Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    // The first request names the group, so a peer would refuse a stream without one.
    let Some(first) = input.next().await else {
        return Ok(Box::pin(stream::empty()));
    };
    let stored = Arc::new(AtomicU64::new(0));
    let input = Coalesce::new(input, Arc::clone(&stored));
    let sent = Arc::new(AtomicU64::new(0));
    let requests = requests(&connection, session.group, first, input, Arc::clone(&sent));
    let mut client = connection.client();
    let opened = within(session.open_within, client.append(requests)).await;
    // A peer opens the session even of a node that it refuses. Only an answer shows that it accepts this one.
    if opened.is_err() {
        connection.note_answer(&opened);
    }
    let answers = opened.map_err(|status| unreachable(&status))?.into_inner();
    let reader = Reader {
        connection,
        session,
        answers,
        sent,
        stored,
        answered: 0,
    };
    Ok(Box::pin(stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        let answer = reader.next().await;
        reader.connection.note_answer(&answer);
        match answer {
            Ok(None) => None,
            Ok(Some(answer)) => Some((Ok(answer), Some(reader))),
            Err(status) => Some((Err(unreachable(&status)), None)),
        }
    })))
}

fn requests<S>(
    connection: &Connection,
    group: u32,
    first: AppendRequest,
    rest: S,
    sent: Arc<AtomicU64>,
) -> impl Stream<Item = Envelope> + Send + 'static
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    let (sender, to) = (connection.sender.clone(), connection.to);
    let encode = |request: &AppendRequest| {
        check(request)?;
        body::encode(request, body::append_bytes(request))
    };
    let encoded = move |request: AppendRequest| match encode(&request) {
        Ok(body) => {
            let sequence = sent.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
            Some(sender.envelope(to, group, sequence, body))
        }
        Err(status) => {
            tracing::error!(target: LOG, group, %status, "replication session ends");
            None
        }
    };
    let requests = stream::iter([first]).chain(rest);
    requests.scan(encoded, |encoded, request| {
        std::future::ready(encoded(request))
    })
}

/// Refuses entries that are not consecutive or do not follow the previous one: a gap in the log would be fatal for
/// its receiver.
pub(super) fn check(request: &AppendRequest) -> Result<(), Status> {
    let first = request
        .prev_log_id
        .map_or(0, |id| id.index.saturating_add(1));
    for (due, entry) in (first..).zip(&request.entries) {
        let found = entry.log_id.index;
        if found != due {
            return Err(Status::data_loss(format!(
                "entry {found} where {due} was expected"
            )));
        }
    }
    Ok(())
}

/// Bytes of a request whose entries were committed long ago; otherwise 0. No commit waits for these, so they may be delayed.
pub(super) fn backlog_bytes(request: &AppendRequest) -> usize {
    let committed = request.leader_commit.map_or(0, |id| id.index);
    let is_old = request
        .entries
        .last()
        .is_some_and(|last| last.log_id.index + READY_LAG_ENTRIES < committed);
    if is_old {
        body::append_bytes(request)
    } else {
        0
    }
}

/// Reads the answers of a session.
struct Reader {
    connection: Connection,
    session: Session,
    answers: Streaming<Envelope>,
    sent: Arc<AtomicU64>,
    /// Index of the last entry that the peer has acknowledged.
    stored: Arc<AtomicU64>,
    answered: u64,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<AppendResult>, Status> {
        let Some(envelope) = self.receive().await? else {
            return Ok(None);
        };
        self.connection
            .sender
            .check_answer(&envelope, self.connection.to)?;
        self.answered = self.answered.wrapping_add(1);
        if envelope.sequence != self.answered {
            let text = format!(
                "answer {} where {} was expected",
                envelope.sequence, self.answered
            );
            return Err(Status::data_loss(text));
        }
        let answer: AppendAnswer = body::decode(envelope.version, &envelope.body)?;
        if let Ok(Some(stored)) = &answer {
            self.stored.store(stored.index, Ordering::Relaxed);
            if self.session.forced_purge.overtakes(stored.index) {
                return Err(Status::out_of_range(
                    "the log is purged past what the peer has stored",
                ));
            }
        }
        Ok(Some(answer.map_err(Into::into)))
    }

    /// The next answer. Fails if the peer leaves a request unanswered for `answer_within`.
    async fn receive(&mut self) -> Result<Option<Envelope>, Status> {
        loop {
            let owed = self.sent.load(Ordering::Relaxed) > self.answered;
            let answer = tokio::time::timeout(self.session.answer_within, self.answers.message());
            match answer.await {
                Ok(answer) => return answer,
                Err(_) if owed => {
                    return Err(Status::deadline_exceeded("the peer did not answer in time"));
                }
                Err(_) => {}
            }
        }
    }
}
