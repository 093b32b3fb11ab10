//! `GatewaysService`: what gateways tell of themselves.

use super::AdminService;
use crate::access::Caller;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::gateways_service_server::GatewaysService;

/// The methods whose responses can be large.
pub(super) const LARGE: &[&str] = &["ListGateways"];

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
