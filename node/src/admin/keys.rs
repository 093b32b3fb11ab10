//! The virtual keys with which callers use a gateway.

use super::{Admin, Authorized};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

impl Admin {
    /// Tells a gateway whose key has a hash.
    ///
    /// # Errors
    /// The caller is confined; this node does not know the key, and cannot confirm its copy of the policy.
    pub(crate) async fn look_up_key(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        request: wire::LookUpKeyRequest,
    ) -> Result<wire::LookUpKeyResponse, WireError> {
        let access = self.shards.access();
        access.look_up_key(&caller, &request.sha256, deadline).await
    }

    /// Makes a key, and waits briefly for the other nodes to learn of it.
    ///
    /// # Errors
    /// The request is invalid or reaches further than the caller; there is no room; the catalog has no quorum.
    pub(crate) async fn create_key(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::CreateKeyRequest,
    ) -> Result<wire::CreateKeyResponse, WireError> {
        if request.budget.is_some() {
            return Err(crate::error::malformed(
                "budget",
                "is only for HTTP; over gRPC, set the tenant's cap with UpdateTenant".into(),
            ));
        }
        let (version, mut answer) = self.shards.access().create_key(&caller, &request).await?;
        answer.nodes_behind = self.spread(version).await;
        Ok(answer)
    }

    /// The keys of the newest policy that lie within the caller's targets and tenants.
    ///
    /// # Errors
    /// The cluster has no catalog, or that has no quorum.
    pub(crate) async fn list_keys(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ListKeysRequest,
    ) -> Result<wire::ListKeysResponse, WireError> {
        self.shards.access().list_keys(&caller, &request).await
    }

    /// Revokes keys, and waits briefly for the other nodes to learn of it.
    ///
    /// # Errors
    /// The caller manages no such key; the catalog has no quorum.
    pub(crate) async fn revoke_key(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::RevokeKeyRequest,
    ) -> Result<wire::RevokeKeyResponse, WireError> {
        let (version, keys) = self.shards.access().revoke_keys(&caller, &request).await?;
        let nodes_behind = self.spread(version).await;
        Ok(wire::RevokeKeyResponse { keys, nodes_behind })
    }
}
