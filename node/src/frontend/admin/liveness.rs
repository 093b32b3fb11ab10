//! `LivenessService`: the probe of workers.

use super::AdminService;
use crate::access::Caller;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::liveness_service_server::LivenessService;

#[tonic::async_trait]
impl LivenessService for AdminService {
    async fn liveness(
        &self,
        request: Request<wire::LivenessRequest>,
    ) -> Result<Response<wire::LivenessResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.liveness(&caller, asked)?))
    }
}
