//! Moves the history of a node that leaves to one that stays. Readers add the counts of all nodes, so it does not matter
//! which has a row, as long as only one does.

use super::row::{decode_counts, decode_key};
use super::store::Row;
use super::{Command, History};
use crate::limits::{
    HISTORY_ADD_WITHIN, HISTORY_BATCH_MAX, HISTORY_HAND_OVER_BYTES, HISTORY_HAND_OVER_WITHIN,
};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use weir_proto::peer::v1::history_hand_over_service_client::HistoryHandOverServiceClient;
use weir_proto::peer::v1::history_hand_over_service_server::{
    HistoryHandOverService, HistoryHandOverServiceServer,
};
use weir_proto::peer::v1::{AddRowsRequest, AddRowsResponse, HistoryRow};
use weir_raft::catalog::MemberState;
use weir_raft::{Groups, NodeId};

/// Why rows stay with the node that leaves.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandOverError {
    #[error("no other node takes it: they are older, keep no history, or do not answer")]
    NoSuccessor,
    #[error("its store is unavailable")]
    Store,
    #[error("node {0} did not confirm it: {1}")]
    Unconfirmed(NodeId, String),
    #[error("there was only time for the newest part")]
    TooLong,
}

impl History {
    /// Moves all rows to another node, the newest first, for about [`HISTORY_HAND_OVER_WITHIN`] at most.
    pub(crate) async fn hand_over(&self, groups: &Groups) -> Result<(), HandOverError> {
        if self.shared.is_none() {
            return Ok(());
        }
        let until = Instant::now() + HISTORY_HAND_OVER_WITHIN - HISTORY_ADD_WITHIN;
        let mut successor = None;
        while Instant::now() < until {
            let rows = self.ask(Command::TakeNewest).await;
            let rows = rows.ok_or(HandOverError::Store)?;
            if rows.is_empty() {
                return Ok(());
            }
            if successor.is_none() {
                successor = Successor::find(groups, until).await;
            }
            let sent = match &mut successor {
                Some(successor) => successor.add(groups, rows.clone()).await,
                None => Err(HandOverError::NoSuccessor),
            };
            if let Err(error) = sent {
                // The removal may yet be taken back. Rows that may have arrived would then count twice.
                if let (HandOverError::NoSuccessor, Some(rows)) = (&error, decode(&rows)) {
                    self.ask(|done| Command::Add(rows, done)).await;
                }
                return Err(error);
            }
        }
        Err(HandOverError::TooLong)
    }

    /// The service that takes over the history of other nodes, for the peer port.
    pub(crate) fn peer_service(&self, groups: Groups) -> HistoryHandOverServiceServer<Intake> {
        let history = self.clone();
        HistoryHandOverServiceServer::new(Intake { history, groups })
            .max_decoding_message_size(2 * HISTORY_HAND_OVER_BYTES)
    }

    /// The thread's answer to a command; `None` if it or its store is unavailable.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.commands.try_send(command(answer)).ok()?;
        answered.await.ok()
    }
}

fn decode(rows: &[HistoryRow]) -> Option<Vec<Row>> {
    let decode = |row: &HistoryRow| {
        let (minute, key) = decode_key(&row.key).ok()?;
        Some((minute, key, decode_counts(&row.counts).ok()?))
    };
    rows.iter().map(decode).collect()
}

/// The node that gets the rows.
struct Successor {
    node: NodeId,
    client: HistoryHandOverServiceClient<Channel>,
}

impl Successor {
    /// The first node that says that it would take them. Edge nodes come last: they are given up more lightly.
    async fn find(groups: &Groups, until: Instant) -> Option<Successor> {
        let answering = groups.peers();
        let mut members = Vec::from_iter(groups.members());
        members.retain(|(node, _)| answering.contains_key(node));
        members.sort_by_key(|(_, profile)| profile.edge);
        for (node, profile) in members.into_iter().take_while(|_| Instant::now() < until) {
            let Ok(endpoint) = Endpoint::from_shared(format!("http://{}", profile.peer)) else {
                continue;
            };
            let channel = (groups.host().connector)(endpoint, Some(node));
            let client = HistoryHandOverServiceClient::new(channel);
            let mut successor = Successor { node, client };
            if successor.add(groups, Vec::new()).await.is_ok() {
                return Some(successor);
            }
        }
        None
    }

    async fn add(&mut self, groups: &Groups, rows: Vec<HistoryRow>) -> Result<(), HandOverError> {
        let sender = Some(groups.introduce(self.node));
        let added = self.client.add_rows(AddRowsRequest { sender, rows });
        let why = match tokio::time::timeout(HISTORY_ADD_WITHIN, added).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(status)) => status.message().to_owned(),
            Err(elapsed) => elapsed.to_string(),
        };
        Err(HandOverError::Unconfirmed(self.node, why))
    }
}

/// Serves `HistoryHandOverService`.
pub(crate) struct Intake {
    history: History,
    groups: Groups,
}

#[tonic::async_trait]
impl HistoryHandOverService for Intake {
    async fn add_rows(
        &self,
        request: Request<AddRowsRequest>,
    ) -> Result<Response<AddRowsResponse>, Status> {
        let (_, extensions, AddRowsRequest { sender, rows }) = request.into_parts();
        self.groups
            .check_peer(&extensions, &sender.unwrap_or_default())?;
        let (own, catalog) = (self.groups.identity().node, self.groups.catalog().get());
        let state = catalog.and_then(|it| Some(it.members.get(&own)?.state));
        if state != Some(MemberState::Active) {
            return Err(Status::failed_precondition("this node is leaving too"));
        }
        let rows = decode(&rows).filter(|rows| rows.len() <= HISTORY_BATCH_MAX);
        let rows = rows.ok_or_else(|| {
            Status::invalid_argument(format!(
                "rows must be at most {HISTORY_BATCH_MAX}, in a format that this node knows"
            ))
        })?;
        let added = self.history.ask(|done| Command::Add(rows, done)).await;
        added.ok_or_else(|| Status::unavailable("this node cannot store a history"))?;
        Ok(Response::new(AddRowsResponse {}))
    }
}
