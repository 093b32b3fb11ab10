//! The usage history of this node.

use super::Admin;
use crate::access::{Caller, Method};
use crate::history::{Answer, ReadError};
use crate::limits::RETRY_HINT_MAX;
use crate::request::normalize::normalize;
use std::collections::BTreeMap;
use weir_admission::DimensionName;
use weir_proto::error::{Reason, WireError};
use weir_proto::limits::HISTORY_POINTS_MAX;
use weir_proto::v1 as wire;
use weir_proto::{convert, money};

impl Admin {
    /// The use of a target that this node has counted. The cluster's is the sum over all nodes.
    ///
    /// # Errors
    /// The query is invalid or has too many points; `OVERLOADED` if too many wait; the node is stopping.
    pub(crate) async fn read_history(
        &self,
        caller: &Caller,
        mut query: wire::ReadHistoryRequest,
    ) -> Result<wire::ReadHistoryResponse, WireError> {
        let caller = self.authorize(caller, Method::ReadHistory)?;
        caller.confine(&mut query)?;
        // The history is served without a quorum too; names are then taken as they are.
        drop(normalize(&self.shards, &mut query));
        let read = convert::history::read(&query)?;
        let Answer {
            points,
            oldest_minute,
            trouble,
        } = self.history.read(read).await.map_err(read_error)?;
        Ok(wire::ReadHistoryResponse {
            node_id: self.shards.identity().node.0,
            points,
            oldest_unix_s: oldest_minute.map_or(0, |minute| u64::from(minute) * 60),
            trouble,
            recorded: Vec::new(),
        })
    }
}

/// Units used per dimension: charges, adjusted by releases. Negative if a step refunds more than it charges.
pub fn used(point: &wire::HistoryPoint) -> BTreeMap<&str, i64> {
    let mut used: BTreeMap<&str, i64> = BTreeMap::new();
    for (dimension, units) in &point.charged {
        let units = i64::try_from(*units).unwrap_or(i64::MAX);
        let sum = used.entry(dimension).or_default();
        *sum = sum.saturating_add(units);
    }
    for (dimension, units) in &point.corrected {
        let sum = used.entry(dimension).or_default();
        *sum = sum.saturating_add(*units);
    }
    used
}

/// The use of `micro_usd` as a number of dollars, such as `0.25` or `-1.50`; `None` if the step has none.
pub fn spent_usd(point: &wire::HistoryPoint) -> Option<String> {
    let micro_usd = *used(point).get(DimensionName::MICRO_USD)?;
    let sign = if micro_usd < 0 { "-" } else { "" };
    let usd = money::decimal(micro_usd.unsigned_abs().into(), money::MICRO);
    Some(format!("{sign}{usd}"))
}

fn read_error(error: ReadError) -> WireError {
    match error {
        ReadError::TooManyPoints => convert::history::too_many_points(HISTORY_POINTS_MAX).into(),
        ReadError::Busy => WireError::new(
            Reason::Overloaded,
            "too many reads of the usage history are waiting",
        )
        .retry_after(RETRY_HINT_MAX),
        ReadError::Stopped => WireError::new(Reason::Stopping, "the node is stopping"),
    }
}
