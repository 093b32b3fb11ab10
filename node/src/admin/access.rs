//! Principals and their credentials.

use super::{Admin, Authorized};
use crate::error::malformed;
use crate::limits::{ACCESS_SPREAD_POLL, ACCESS_SPREAD_WITHIN};
use tokio::time::{Instant, sleep};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;
use weir_proto::v1::change_access_request::Change;

impl Admin {
    /// The principal to which the caller's credential belongs, by this node's copy of the policy.
    pub(crate) async fn who_am_i(
        &self,
        Authorized { caller, .. }: Authorized,
        _: wire::WhoAmIRequest,
    ) -> Result<wire::WhoAmIResponse, WireError> {
        Ok(self.shards.access().describe(&caller))
    }

    /// All principals of the newest policy.
    ///
    /// # Errors
    /// The cluster has no catalog, or that has no quorum.
    pub(crate) async fn get_access(
        &self,
        _: Authorized,
        _: wire::GetAccessRequest,
    ) -> Result<wire::GetAccessResponse, WireError> {
        self.shards.access().describe_all().await
    }

    /// Changes who may do what, and waits briefly for the other nodes to learn of it.
    ///
    /// # Errors
    /// The change is invalid or would lock the caller out; the cluster has no catalog, or that has no quorum.
    pub(crate) async fn change_access(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ChangeAccessRequest,
    ) -> Result<wire::ChangeAccessResponse, WireError> {
        let unknown = || malformed("change", "must be of a kind that this node knows".into());
        let change = &request.change.ok_or_else(unknown)?;
        let (version, changed) = self.shards.access().change(&caller, change).await?;
        let nodes_behind = self.spread(version).await;
        let mut warnings = if let Change::SetPrincipal(set) = change {
            self.shards.access().warnings_for(&set.name)
        } else {
            Vec::new()
        };
        warnings.extend(self.shards.access().lock_out_warning());
        Ok(wire::ChangeAccessResponse {
            changed,
            nodes_behind,
            warnings,
        })
    }

    /// Waits for the nodes that answer to have this version of the catalog, so that a new token works, and a revoked one
    /// fails, once the change is confirmed. Returns the nodes that are not known to have it.
    pub(super) async fn spread(&self, version: u64) -> Vec<u64> {
        let groups = self.groups();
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
