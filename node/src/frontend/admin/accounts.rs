//! `AccountsService`: quotas and terms of tenants, and ledgers.

use super::AdminService;
use crate::access::Caller;
use tonic::{Request, Response, Status};
use weir_net::deadline::deadline_of;
use weir_proto::v1 as wire;
use weir_proto::v1::accounts_service_server::AccountsService;

/// The methods with large responses.
pub(super) const LARGE: &[&str] = &["ReadLedger"];

#[tonic::async_trait]
impl AccountsService for AdminService {
    async fn get_quota(
        &self,
        request: Request<wire::GetQuotaRequest>,
    ) -> Result<Response<wire::GetQuotaResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.get_quota(&caller, asked).await?))
    }

    async fn update_tenant(
        &self,
        request: Request<wire::UpdateTenantRequest>,
    ) -> Result<Response<wire::UpdateTenantResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let answer = self.0.update_tenant(&caller, asked, deadline).await?;
        Ok(Response::new(answer))
    }

    async fn read_ledger(
        &self,
        request: Request<wire::ReadLedgerRequest>,
    ) -> Result<Response<wire::ReadLedgerResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.read_ledger(&caller, asked).await?))
    }

    async fn take_ledger(
        &self,
        request: Request<wire::TakeLedgerRequest>,
    ) -> Result<Response<wire::TakeLedgerResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let answer = self.0.take_ledger(&caller, asked, deadline).await?;
        Ok(Response::new(answer))
    }
}
