//! `OverviewService`: summaries across targets, and brief policies.
//! `GatewaysService` has what gateways tell of themselves.

use super::AdminService;
use crate::access::Caller;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::gateways_service_server::GatewaysService;
use weir_proto::v1::overview_service_server::OverviewService;

/// The methods with large responses.
pub(super) const LARGE: &[&str] = &[
    "ReadOverview",
    "ReadTenant",
    "ReadBudgets",
    "GetBriefTarget",
    "ListBriefVersions",
];

/// Those of `GatewaysService`.
pub(super) const LARGE_OF_GATEWAYS: &[&str] = &["ListGateways"];

#[tonic::async_trait]
impl OverviewService for AdminService {
    async fn read_overview(
        &self,
        request: Request<wire::ReadOverviewRequest>,
    ) -> Result<Response<wire::ReadOverviewResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.read_overview(&caller, asked).await?))
    }

    async fn read_tenant(
        &self,
        request: Request<wire::ReadTenantRequest>,
    ) -> Result<Response<wire::ReadTenantResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.read_tenant(&caller, asked).await?))
    }

    async fn read_budgets(
        &self,
        request: Request<wire::ReadBudgetsRequest>,
    ) -> Result<Response<wire::ReadBudgetsResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.read_budgets(&caller, asked).await?))
    }

    async fn get_brief_target(
        &self,
        request: Request<wire::GetTargetRequest>,
    ) -> Result<Response<wire::ReadTargetResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let answer = self.0.get_brief_target(&caller, &asked.target).await?;
        Ok(Response::new(answer))
    }

    async fn list_brief_versions(
        &self,
        request: Request<wire::ListVersionsRequest>,
    ) -> Result<Response<wire::ReadVersionsResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let answer = self.0.list_brief_versions(&caller, &asked.target).await?;
        Ok(Response::new(answer))
    }
}

#[tonic::async_trait]
impl GatewaysService for AdminService {
    async fn report_gateway(
        &self,
        request: Request<wire::ReportGatewayRequest>,
    ) -> Result<Response<wire::ReportGatewayResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        self.0
            .report_gateway(&caller, asked.gateway.unwrap_or_default())?;
        Ok(Response::new(wire::ReportGatewayResponse {}))
    }

    async fn list_gateways(
        &self,
        request: Request<wire::ListGatewaysRequest>,
    ) -> Result<Response<wire::ListGatewaysResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.list_gateways(&caller, &asked)?))
    }
}
