//! The API for principals and their credentials.

use crate::access::{Access, Caller, stored, view};
use crate::limits::{ACCESS_SPREAD_POLL, ACCESS_SPREAD_WITHIN};
use crate::request::error::{catalog_error, malformed};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::access_service_server::AccessService;

/// Serves `AccessService`.
pub(crate) struct AccessApi(pub(crate) Access);

impl AccessApi {
    /// Methods with large responses.
    pub(crate) const LARGE: &'static [&'static str] = &["GetAccess"];

    /// Waits for the nodes that answer to have this version of the catalog, so that a new token works, and a revoked one
    /// fails, once the change is confirmed. Returns the nodes that are not known to have it.
    async fn spread(&self, version: u64) -> Vec<u64> {
        let groups = &self.0.groups;
        let deadline = Instant::now() + ACCESS_SPREAD_WITHIN;
        let mut peers = groups.peers();
        while peers.values().any(|it| it.catalog_version < version) && Instant::now() < deadline {
            sleep(ACCESS_SPREAD_POLL).await;
            peers = groups.peers();
        }
        peers.retain(|_, peer| peer.catalog_version >= version);
        let mut behind = groups.members();
        behind.retain(|node, _| *node != groups.identity().node && !peers.contains_key(node));
        behind.keys().map(|node| node.0).collect()
    }
}

#[tonic::async_trait]
impl AccessService for AccessApi {
    async fn who_am_i(
        &self,
        request: Request<wire::WhoAmIRequest>,
    ) -> Result<Response<wire::WhoAmIResponse>, Status> {
        let verifier = self.0.verifier();
        let known = verifier.identify(&Caller::of(&request)?.credential);
        Ok(Response::new(wire::WhoAmIResponse {
            enabled: verifier.policy.enabled,
            principal: known.map(|(name, account)| view::principal(name, account)),
        }))
    }

    async fn get_access(
        &self,
        _request: Request<wire::GetAccessRequest>,
    ) -> Result<Response<wire::GetAccessResponse>, Status> {
        let catalog = self.0.groups.catalog().read().await;
        let policy = stored::decode(&catalog.map_err(catalog_error)?.access);
        let all = policy.principals.iter();
        Ok(Response::new(wire::GetAccessResponse {
            enabled: policy.enabled,
            principals: all.map(|(name, it)| view::principal(name, it)).collect(),
        }))
    }

    async fn change_access(
        &self,
        request: Request<wire::ChangeAccessRequest>,
    ) -> Result<Response<wire::ChangeAccessResponse>, Status> {
        let by = Caller::of(&request)?.credential;
        let unknown = || malformed("change", "must be of a kind that this node knows".into());
        let change = request.into_inner().change.ok_or_else(unknown)?;
        let updated = self
            .0
            .update(|policy, now| policy.edited(&change, &by, now));
        let (version, changed) = updated.await?;
        Ok(Response::new(wire::ChangeAccessResponse {
            changed,
            nodes_behind: self.spread(version).await,
        }))
    }
}
