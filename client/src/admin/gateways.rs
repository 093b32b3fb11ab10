//! What gateways tell of themselves.

use crate::limits::ADMIN_TIMEOUT;
use crate::routing::leaders::Address;
use crate::transport::operator::operator_rpc;
use crate::{Client, Error, wire};
use std::sync::Arc;
use tokio::task::JoinSet;

operator_rpc! {
    GatewaysService.ReportGateway(ReportGatewayRequest) -> ReportGatewayResponse, commits false;
    GatewaysService.ListGateways(ListGatewaysRequest) -> ListGatewaysResponse, commits false;
}

impl Client {
    /// Sends a gateway's report to every node once. A node that misses it gets the next one.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no node says who the others are.
    pub async fn report_gateway(&self, gateway: wire::Gateway) -> Result<(), Error> {
        let request = Arc::new(wire::ReportGatewayRequest {
            gateway: Some(gateway),
        });
        let mut sends = JoinSet::new();
        for node in self.routes().await?.nodes {
            let (shared, request) = (self.owner.shared.clone(), request.clone());
            let address = Address::from(node.address.as_str());
            sends.spawn(async move {
                drop(shared.send(None, &address, &*request, ADMIN_TIMEOUT).await)
            });
        }
        sends.join_all().await;
        Ok(())
    }

    /// Lists the gateways, with their routes and recent refusals.
    ///
    /// # Errors
    /// [`Error::Denied`] without the role `observer`. Nodes before version 1.2 refuse the request.
    pub async fn list_gateways(
        &self,
        request: wire::ListGatewaysRequest,
    ) -> Result<wire::ListGatewaysResponse, Error> {
        self.ask_any_node(request).await
    }
}
