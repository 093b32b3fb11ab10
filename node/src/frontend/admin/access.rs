//! `AccessService`: principals and their credentials.

use super::AdminService;
use crate::access::Caller;
use crate::error::malformed;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::access_service_server::AccessService;

/// The methods with large responses.
pub(super) const LARGE: &[&str] = &["GetAccess"];

#[tonic::async_trait]
impl AccessService for AdminService {
    async fn who_am_i(
        &self,
        request: Request<wire::WhoAmIRequest>,
    ) -> Result<Response<wire::WhoAmIResponse>, Status> {
        let caller = Caller::of(&request)?;
        Ok(Response::new(self.0.who_am_i(&caller)?))
    }

    async fn get_access(
        &self,
        request: Request<wire::GetAccessRequest>,
    ) -> Result<Response<wire::GetAccessResponse>, Status> {
        let caller = Caller::of(&request)?;
        Ok(Response::new(self.0.get_access(&caller).await?))
    }

    async fn change_access(
        &self,
        request: Request<wire::ChangeAccessRequest>,
    ) -> Result<Response<wire::ChangeAccessResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let unknown = || malformed("change", "must be of a kind that this node knows".into());
        let change = asked.change.ok_or_else(unknown)?;
        Ok(Response::new(self.0.change_access(&caller, &change).await?))
    }
}
