//! The API for the usage history of this node.

use crate::access::Caller;
use crate::history::{Answer, History, ReadError};
use crate::limits::RETRY_HINT_MAX;
use crate::request::normalize::normalize;
use crate::request::shards::Shards;
use tonic::{Request, Response, Status};
use weir_proto::convert;
use weir_proto::error::{Reason, WireError};
use weir_proto::limits::HISTORY_POINTS_MAX;
use weir_proto::v1 as wire;
use weir_proto::v1::history_service_server::HistoryService;

/// Serves the usage history of one node.
pub struct HistoryApi {
    history: History,
    shards: Shards,
}

impl HistoryApi {
    /// Methods with large responses.
    pub const LARGE: &'static [&'static str] = &["ReadHistory"];

    /// Serves the history of the node that has `shards`.
    pub fn new(history: History, shards: Shards) -> HistoryApi {
        HistoryApi { history, shards }
    }
}

#[tonic::async_trait]
impl HistoryService for HistoryApi {
    async fn read_history(
        &self,
        mut request: Request<wire::ReadHistoryRequest>,
    ) -> Result<Response<wire::ReadHistoryResponse>, Status> {
        Caller::of(&request)?.confine(request.get_mut())?;
        // The history is served without a quorum too; names are then taken as they are.
        drop(normalize(&self.shards, request.get_mut()));
        let read = convert::history::read(request.get_ref()).map_err(WireError::from)?;
        let Answer {
            points,
            oldest_minute,
            trouble,
        } = self.history.read(read).await.map_err(wire_error)?;
        Ok(Response::new(wire::ReadHistoryResponse {
            node_id: self.shards.identity().node.0,
            points,
            oldest_unix_s: oldest_minute.map_or(0, |minute| u64::from(minute) * 60),
            trouble,
        }))
    }
}

fn wire_error(error: ReadError) -> WireError {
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
