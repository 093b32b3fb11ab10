//! `HistoryService`: the usage history of this node.

use super::AdminService;
use crate::access::Caller;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::history_service_server::HistoryService;

/// The methods with large responses.
pub(super) const LARGE: &[&str] = &["ReadHistory"];

#[tonic::async_trait]
impl HistoryService for AdminService {
    async fn read_history(
        &self,
        request: Request<wire::ReadHistoryRequest>,
    ) -> Result<Response<wire::ReadHistoryResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.read_history(&caller, asked).await?))
    }
}
