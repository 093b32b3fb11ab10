//! The last report of each gateway, in this node's memory.

use super::{Admin, Authorized};
use crate::error::malformed;
use crate::limits::{GATEWAY_MEMORY, GATEWAY_REPORT_BYTES_MAX, GATEWAYS_MAX};
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use weir_admission::Principal;
use weir_proto::error::{Reason, WireError};
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;

type ByName = BTreeMap<(String, Principal), (Instant, Arc<wire::Gateway>)>;

#[derive(Clone, Default)]
pub(super) struct Reports(Arc<Mutex<ByName>>);

impl Reports {
    fn recent(&self) -> MutexGuard<'_, ByName> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (at, _)| at.elapsed() < GATEWAY_MEMORY);
        all
    }
}

impl Admin {
    /// Keeps a gateway's report. If there is no room, the oldest one goes.
    ///
    /// # Errors
    /// The caller is confined; the report is too large.
    pub(crate) async fn report_gateway(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ReportGatewayRequest,
    ) -> Result<wire::ReportGatewayResponse, WireError> {
        let mut gateway = request.gateway.unwrap_or_default();
        if caller.is_confined() {
            return Err(WireError::new(
                Reason::Forbidden,
                "a principal that is bound to a tenant cannot be a gateway",
            ));
        }
        if gateway.encoded_len() > GATEWAY_REPORT_BYTES_MAX {
            return Err(malformed(
                "gateway",
                format!("must take at most {GATEWAY_REPORT_BYTES_MAX} bytes"),
            ));
        }
        gateway.routes.retain(|it| caller.sees(&it.target));
        gateway
            .refusals
            .retain(|it| it.target.is_empty() || caller.sees(&it.target));
        let mut all = self.gateways.recent();
        all.insert(
            (gateway.name.clone(), caller.name().clone()),
            (Instant::now(), Arc::new(gateway)),
        );
        let oldest = all
            .iter()
            .min_by_key(|(_, (at, _))| *at)
            .filter(|_| all.len() > GATEWAYS_MAX);
        if let Some(name) = oldest.map(|(name, _)| name.clone()) {
            all.remove(&name);
        }
        Ok(wire::ReportGatewayResponse {})
    }

    /// The gateways, as far as they concern the caller's targets and tenants.
    pub(crate) async fn list_gateways(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ListGatewaysRequest,
    ) -> Result<wire::ListGatewaysResponse, WireError> {
        let wanted = composed(&request.tenant);
        let sees =
            |target: &str| caller.sees_all_targets() || (!target.is_empty() && caller.sees(target));
        let is_shown = |it: &&wire::GatewayRefusal| {
            (wanted.is_empty() || composed(&it.tenant) == wanted)
                && sees(&it.target)
                && (caller.sees_all_tenants()
                    || (!it.tenant.is_empty() && caller.sees_tenant(&it.tenant)))
        };
        let reports = Vec::from_iter(self.gateways.recent().values().cloned());
        let gateways = reports.iter().map(|(at, gateway)| {
            let silent_for_us = u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX);
            let aged = |it: &wire::GatewayRefusal| wire::GatewayRefusal {
                ago_us: it.ago_us.saturating_add(silent_for_us),
                ..it.clone()
            };
            wire::Gateway {
                name: gateway.name.clone(),
                version: gateway.version.clone(),
                routes: gateway
                    .routes
                    .iter()
                    .filter(|it| sees(&it.target))
                    .cloned()
                    .collect(),
                refusals: gateway.refusals.iter().filter(is_shown).map(aged).collect(),
                silent_for_us,
            }
        });
        Ok(wire::ListGatewaysResponse {
            gateways: gateways.filter(|it| !it.routes.is_empty()).collect(),
        })
    }
}
