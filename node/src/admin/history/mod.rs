//! The usage history of this node, and the arithmetic by which the coordinator adds up those of all nodes: `cluster` for the
//! use and its gaps, `shares` for what was owed, and `sheet` for the `spend`.

mod cluster;
mod shares;
mod sheet;
mod spend;

pub(crate) use self::cluster::ClusterSum;
pub(crate) use self::shares::shares;
pub(crate) use self::sheet::Sheet;
pub(crate) use self::spend::split_request;

use super::targets::summary::signed_usd;
use super::{Admin, Authorized};
use crate::access::{Caller, Method};
use crate::limits::RETRY_HINT_MAX;
use crate::operation::normalize::normalize;
use std::collections::BTreeMap;
use weir_admission::DimensionName;
use weir_history::spend::Amount;
use weir_history::{Answer, ReadError};
use weir_proto::convert;
use weir_proto::convert::history::ReadHistory;
use weir_proto::error::{Reason, WireError};
use weir_proto::limits::HISTORY_POINTS_MAX;
use weir_proto::v1 as wire;

impl Admin {
    /// The use of a target that this node has counted. The cluster's is the sum over all nodes.
    ///
    /// # Errors
    /// The query is invalid or has too many points; `OVERLOADED` if too many wait; the node is stopping.
    pub(crate) async fn read_history(
        &self,
        Authorized { caller, .. }: Authorized,
        mut query: wire::ReadHistoryRequest,
    ) -> Result<wire::ReadHistoryResponse, WireError> {
        caller.confine(&mut query)?;
        // The history is served without a quorum too; names are then taken as they are.
        drop(normalize(&self.shards, &mut query));
        let read = convert::history::read(&query)?;
        let shard = self.shards.shard_of(&read.target);
        let answer = self.history.read(read, shard).await;
        let Answer {
            points,
            recorded,
            oldest_minute,
            trouble,
        } = answer.map_err(|error| read_error(error, too_many_points))?;
        Ok(wire::ReadHistoryResponse {
            node_id: self.shards.identity().node.0,
            points,
            oldest_unix_s: oldest_minute.map_or(0, |minute| u64::from(minute) * 60),
            trouble,
            recorded,
            now_unix_s: self.now_unix_s(),
        })
    }

    /// What this node has counted for each tenant of a target, and what its copy of the policy says about shares.
    ///
    /// # Errors
    /// As [`Admin::read_history`].
    pub(crate) async fn read_tenant_sums(
        &self,
        Authorized { caller, .. }: Authorized,
        mut query: wire::ReadTenantSumsRequest,
    ) -> Result<wire::ReadTenantSumsResponse, WireError> {
        let read = self.check_tenant_sums(&caller, &mut query)?;
        let shard = self.shards.shard_of(&read.target);
        let replica = self.shards.replica(shard);
        let terms = replica.and_then(|it| it.peek(|state| shares::terms(state, &read.target)));
        let sums = self.history.read_sums(read, shard).await;
        let sums = sums.map_err(|error| read_error(error, too_many_points))?;
        Ok(wire::ReadTenantSumsResponse { terms, ..sums })
    }

    /// Checks a request for the sums of tenants. A share tells the use of all other tenants, so the caller must see
    /// them all.
    pub(crate) fn check_tenant_sums(
        &self,
        caller: &Caller,
        query: &mut wire::ReadTenantSumsRequest,
    ) -> Result<ReadHistory, WireError> {
        let caller = self.authorize(caller, Method::ReadTenantSums)?;
        caller.confine(query)?;
        if !caller.sees_all_tenants() {
            let name = caller.name();
            let message =
                format!("principal {name:?} may not read shares, which tell of all tenants");
            return Err(WireError::new(Reason::Forbidden, message));
        }
        drop(normalize(&self.shards, query));
        Ok(convert::history::read_sums(query)?)
    }

    /// The wall clock by which this node dates its history.
    pub(crate) fn now_unix_s(&self) -> u64 {
        (self.groups().host().wall)().as_secs()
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
    Some(signed_usd(Amount::of_micro_usd(micro_usd, 0).pico_usd))
}

fn too_many_points() -> WireError {
    convert::history::too_many_points(HISTORY_POINTS_MAX).into()
}

fn read_error(error: ReadError, too_many: fn() -> WireError) -> WireError {
    match error {
        ReadError::TooManyPoints => too_many(),
        ReadError::Busy => WireError::new(
            Reason::Overloaded,
            "too many reads of the usage history are waiting; try again in a moment",
        )
        .retry_after(RETRY_HINT_MAX),
        ReadError::Stopped => WireError::new(Reason::Stopping, "the node is stopping"),
    }
}
