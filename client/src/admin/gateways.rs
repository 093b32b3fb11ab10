//! What gateways tell of themselves.

use crate::{Client, Error, wire};

impl Client {
    /// Sends a gateway's report to every node once. A node that misses it gets the next one.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no node says who the others are.
    pub async fn report_gateway(&self, gateway: wire::Gateway) -> Result<(), Error> {
        let (nodes, gateway) = (self.routes().await?.nodes, Some(gateway));
        let sends = self.ask_each(&nodes, &wire::ReportGatewayRequest { gateway });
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
