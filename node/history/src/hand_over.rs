//! Moves the history of a node that leaves to one that stays. Readers add the counts of all nodes, so it does not matter
//! which has a row, as long as only one does.

use super::History;
use super::spend::Entry;
use super::spend::range::Ranges;
use super::store::spend::{decode_entries, decode_range};
use super::store::table::{Row, Table, roll_up};
use super::store::{Store, StoreError};
use crate::limits::{
    HISTORY_ADD_WITHIN, HISTORY_BATCH_MAX, HISTORY_HAND_OVER_BYTES, HISTORY_HAND_OVER_WITHIN,
};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use weir_admission::lean::LeanSort as _;
use weir_proto::peer::v1::history_hand_over_service_client::HistoryHandOverServiceClient;
use weir_proto::peer::v1::history_hand_over_service_server::{
    HistoryHandOverService, HistoryHandOverServiceServer,
};
use weir_proto::peer::v1::{AddRowsRequest, AddRowsResponse, HistoryRow};
use weir_raft::catalog::MemberState;
use weir_raft::{Groups, NodeId};

/// The name under which spend travels. Its rows have no key, and entries of the journal as their value.
const SPEND: &str = "spend";
/// The name under which the ranges of bookings travel, as they are stored.
const RANGES: &str = "spend-ranges";

/// What is handed over in one go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Spend,
    Ranges,
    Table(Table),
}

impl Part {
    /// The parts of the spend. Its ranges follow its rows, so that rows which do not arrive show as missing.
    pub(super) const SPEND: [Part; 2] = [Part::Spend, Part::Ranges];
}

/// Why rows stay with the node that leaves.
#[derive(Debug, thiserror::Error)]
pub enum HandOverError {
    /// No node that stays can take the rows.
    #[error("no other node takes it: they are older, keep no history, or do not answer")]
    NoSuccessor,
    /// This node cannot read its own rows.
    #[error("its store is unavailable")]
    Store,
    /// A request to this successor failed, for this reason.
    #[error("node {0} did not confirm it: {1}")]
    Unconfirmed(NodeId, String),
    /// [`HISTORY_HAND_OVER_WITHIN`] has passed.
    #[error("there was only time for the newest part")]
    TooLong,
    /// This successor's program knows only some of the tables.
    #[error("node {0} is too old to take the spend and the waits")]
    TooOld(NodeId),
    /// This successor keeps the spend for only so many days.
    #[error(
        "the spend is cut short: node {0} has history.spend_days = {1}, and no other that answers has more"
    )]
    FewerDays(NodeId, u32),
}

impl History {
    /// Moves all rows to another node, for about [`HISTORY_HAND_OVER_WITHIN`] at most: first the spend, and of each table
    /// first the newest.
    pub async fn hand_over(&self, groups: &Groups) -> Result<(), HandOverError> {
        if !self.has_store() {
            return Ok(());
        }
        let until = Instant::now() + HISTORY_HAND_OVER_WITHIN - HISTORY_ADD_WITHIN;
        let successor = Successor::find(groups, self.spend_days(), until).await;
        let mut successor = successor.ok_or(HandOverError::NoSuccessor)?;
        let parts = if successor.takes_tables {
            let spend = Part::SPEND.into_iter().filter(|_| successor.spend_days > 0);
            Vec::from_iter(spend.chain(Table::ALL.map(Part::Table)))
        } else {
            // The series is only dropped: it would count twice if the removal were taken back.
            vec![Part::Table(Table::Minutes), Part::Table(Table::Tenants)]
        };
        // Below feature level 5 the successor may run version 1.0, which would refuse the row.
        if successor.spend_days > 0 && groups.feature_level().rules().tells_estimates_apart() {
            let loss = |store: &mut Store| store.spend.unmeasured.loss_row();
            if let Ok(Some(Some((key, value)))) = self.ask(move |it| it.change(loss)).await {
                let row = HistoryRow {
                    key: key.into(),
                    counts: value.into(),
                    table: RANGES.into(),
                };
                successor.add(groups, vec![row]).await?;
            }
        }
        for part in parts {
            loop {
                if Instant::now() >= until {
                    return Err(HandOverError::TooLong);
                }
                let rows = self.take_newest(part).await.ok_or(HandOverError::Store)?;
                if rows.is_empty() {
                    break;
                }
                // The rows are not put back after an error. If they have arrived, they would count twice.
                if successor.takes_tables || part == Part::Table(Table::Tenants) {
                    successor.add(groups, rows).await?;
                }
            }
        }
        if !successor.takes_tables {
            Err(HandOverError::TooOld(successor.node))
        } else if successor.spend_days < self.spend_days() {
            Err(HandOverError::FewerDays(
                successor.node,
                successor.spend_days,
            ))
        } else {
            Ok(())
        }
    }

    fn spend_days(&self) -> u32 {
        self.shared.as_ref().map_or(0, |it| it.spend_days)
    }

    /// Removes the newest rows of a part. `None` if the store is unavailable.
    pub(super) async fn take_newest(&self, part: Part) -> Option<Vec<HistoryRow>> {
        let row = |table: &str, key: Vec<u8>, counts: Vec<u8>| HistoryRow {
            key: key.into(),
            counts: counts.into(),
            table: table.into(),
        };
        let take = move |store: &mut Store| match part {
            Part::Table(table) => {
                let rows = store.take_newest(table)?.into_iter();
                Ok(rows.map(|it| row(table.name(), it.key, it.value)).collect())
            }
            Part::Ranges => {
                let rows = store.spend.take_ranges()?.into_iter();
                Ok(rows.map(|(key, value)| row(RANGES, key, value)).collect())
            }
            Part::Spend => {
                let rows = store.spend.take_newest()?.into_iter();
                Ok(rows.map(|it| row(SPEND, Vec::new(), it)).collect())
            }
        };
        self.ask(move |worker| worker.change(take)).await.ok()?
    }

    /// Adds the rows of another node.
    pub(super) async fn take_over(&self, rows: &[HistoryRow]) -> Result<(), Status> {
        let decoded = decode(rows).filter(|_| rows.len() <= HISTORY_BATCH_MAX);
        let (rows, entries, ranges) = decoded.ok_or_else(|| {
            Status::invalid_argument(format!(
                "rows must be at most {HISTORY_BATCH_MAX}, in a format that this node knows"
            ))
        })?;
        let add = move |store: &mut Store| -> Result<(), StoreError> {
            store.add(&rows)?;
            store.spend.add(&entries, &ranges)
        };
        let added = self.ask(move |worker| worker.change(add)).await;
        (added.ok().flatten())
            .ok_or_else(|| Status::unavailable("this node cannot store a history"))
    }

    /// The service that takes over the history of other nodes, for the peer port.
    pub fn peer_service(&self, groups: Groups) -> HistoryHandOverServiceServer<Intake> {
        let history = self.clone();
        HistoryHandOverServiceServer::new(Intake { history, groups })
            .max_decoding_message_size(2 * HISTORY_HAND_OVER_BYTES)
    }
}

fn decode(sent: &[HistoryRow]) -> Option<(Vec<Row>, Vec<Entry>, Ranges)> {
    let mut ranges = Ranges::default();
    let (mut rows, mut older, mut entries) = (Vec::new(), Vec::new(), Vec::new());
    for row in sent {
        let (table, list) = match row.table.as_str() {
            SPEND => {
                entries.extend(decode_entries(&row.counts).ok()?);
                continue;
            }
            RANGES => {
                let (ledger, range) = decode_range(&row.key, &row.counts).ok()?;
                ranges.add(ledger, range);
                continue;
            }
            "" => (Table::Tenants, &mut older),
            name => (*Table::ALL.iter().find(|it| it.name() == name)?, &mut rows),
        };
        let (key, value) = (row.key.to_vec(), row.counts.to_vec());
        table.check(&key, &value).ok()?;
        list.push(Row { table, key, value });
    }
    let series = roll_up(&older).ok()?;
    Some(([rows, older, series].concat(), entries, ranges))
}

/// The node that gets the rows.
struct Successor {
    node: NodeId,
    client: HistoryHandOverServiceClient<Channel>,
    /// False if the node runs an older program, which takes only the table of tenants.
    takes_tables: bool,
    /// For how many days the node keeps spend.
    spend_days: u32,
}

impl Successor {
    /// The first node that says that it would take them, and keeps spend for `spend_days`. Edge nodes come later, since they
    /// are given up more lightly. Then come those that keep less, and older programs last.
    async fn find(groups: &Groups, spend_days: u32, until: Instant) -> Option<Successor> {
        let answering = groups.peers();
        let mut members = Vec::from_iter(groups.members());
        members.retain(|(node, _)| answering.contains_key(node));
        members.lean_sort_by_key(|(_, profile)| profile.edge);
        let mut best: Option<Successor> = None;
        for (node, profile) in members.into_iter().take_while(|_| Instant::now() < until) {
            let Ok(endpoint) = Endpoint::from_shared(format!("http://{}", profile.peer)) else {
                continue;
            };
            let channel = (groups.host().connector)(endpoint, Some(node));
            let client = HistoryHandOverServiceClient::new(channel);
            let mut successor = Successor {
                node,
                client,
                takes_tables: false,
                spend_days: 0,
            };
            if successor.add(groups, Vec::new()).await.is_err() {
                continue;
            }
            if successor.keeps() >= (true, spend_days) {
                return Some(successor);
            }
            if best
                .as_ref()
                .is_none_or(|it| it.keeps() < successor.keeps())
            {
                best = Some(successor);
            }
        }
        best
    }

    /// A rank that is greater for a node that keeps more of the history.
    fn keeps(&self) -> (bool, u32) {
        (self.takes_tables, self.spend_days)
    }

    async fn add(&mut self, groups: &Groups, rows: Vec<HistoryRow>) -> Result<(), HandOverError> {
        let sender = Some(groups.introduce(self.node));
        let added = self.client.add_rows(AddRowsRequest { sender, rows });
        let why = match tokio::time::timeout(HISTORY_ADD_WITHIN, added).await {
            Ok(Ok(answer)) => {
                self.takes_tables = answer.get_ref().takes_tables;
                self.spend_days = answer.get_ref().spend_days;
                return Ok(());
            }
            Ok(Err(status)) => status.message().to_owned(),
            Err(elapsed) => elapsed.to_string(),
        };
        Err(HandOverError::Unconfirmed(self.node, why))
    }
}

/// Serves `HistoryHandOverService`.
pub struct Intake {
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
        self.history.take_over(&rows).await?;
        Ok(Response::new(AddRowsResponse {
            takes_tables: true,
            spend_days: self.history.spend_days(),
        }))
    }
}
