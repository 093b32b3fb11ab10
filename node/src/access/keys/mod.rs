//! Virtual keys: the tokens of principals with the role `caller`, which gateways accept in place of a provider's key.
//!
//! Tenant admins manage them, each only those that reach no further than its own targets and tenants. `create.rs` makes one.
//! This file lists and revokes them, and looks one up for a gateway.

mod create;
#[cfg(test)]
mod tests;

use super::admin::view;
use super::need::TENANT_ADMIN;
use super::policy::{Policy, PrincipalRecord, Token};
use super::rights::{Rights, Tenants};
use super::{Access, Caller, Credential, TokenHash, stored};
use crate::error::{catalog_error, malformed};
use tokio::time::Instant;
use weir_admission::{Principal, TenantName};
use weir_net::tls::Presented;
use weir_proto::error::{Reason, WireError};
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;
use weir_raft::catalog::Audit;

impl Access {
    /// Tells a gateway that waits until `deadline` whose key has a hash. A key that this node's copy knows costs no round trip.
    ///
    /// # Errors
    /// `FORBIDDEN` for a confined gateway; `NO_QUORUM` if the key is unknown to a copy that may be out of date.
    pub(crate) async fn look_up_key(
        &self,
        gateway: &Caller,
        sha256: &[u8],
        deadline: Option<Instant>,
    ) -> Result<wire::LookUpKeyResponse, WireError> {
        if gateway.is_confined() {
            let message = format!(
                "principal {:?} is bound to a tenant, and may not look up keys; give a gateway one that is not bound, or is trusted",
                gateway.name
            );
            return Err(WireError::new(Reason::Forbidden, message));
        }
        let hash = TokenHash::from_bytes(sha256)
            .ok_or_else(|| malformed("sha256", "must be 32 bytes".into()))?;
        if let Some(found) = self.find_key(&hash) {
            return Ok(found);
        }
        let key = Credential::hashed(Some(hash), Presented::Plain);
        let is_final = self.refresh(&key, deadline).await?;
        match (self.find_key(&hash), self.is_on()) {
            (Some(found), _) => Ok(found),
            (None, true) if !is_final => {
                let message =
                    "this node does not know the key, and cannot confirm its access policy";
                Err(WireError::new(Reason::NoQuorum, message))
            }
            (None, enabled) => Ok(wire::LookUpKeyResponse {
                enabled,
                ..wire::LookUpKeyResponse::default()
            }),
        }
    }

    fn find_key(&self, hash: &TokenHash) -> Option<wire::LookUpKeyResponse> {
        let verifier = self.verifier();
        let (name, token) = verifier.token(hash)?;
        let rights = &verifier.policy.principals.get(name)?.rights;
        let is_key = rights.is_caller();
        Some(wire::LookUpKeyResponse {
            enabled: verifier.policy.enabled,
            principal: is_key.then(|| view::without_credentials(name, rights)),
            token: is_key.then(|| view::token(token)),
            not_a_caller: !is_key,
        })
    }

    /// The own tenants of the keys for a target, by this node's copy of the policy.
    pub(crate) fn tenants_with_keys(&self, target: &str) -> Vec<TenantName> {
        let verifier = self.verifier();
        let all = verifier.policy.principals.iter();
        let keys =
            all.filter(|(_, it)| it.rights.is_caller() && it.rights.targets.contains(target));
        Vec::from_iter(keys.filter_map(|(name, it)| match &it.rights.tenants {
            Tenants::Bound(tenant) => Some(tenant.clone()),
            Tenants::Among(_) => TenantName::new(name.as_str()).ok(),
        }))
    }

    /// True if the cluster has keys, and none of them can call for a tenant.
    pub(crate) fn lacks_key_for(&self, tenant: &str) -> bool {
        let verifier = self.verifier();
        let mut keys = verifier
            .policy
            .principals
            .iter()
            .filter(|(_, it)| it.rights.is_caller())
            .peekable();
        keys.peek().is_some() && !keys.any(|(name, it)| calls_for(name, &it.rights, tenant))
    }

    /// The keys that `by` manages, by a linearizable read of the catalog.
    pub(crate) async fn list_keys(
        &self,
        by: &Caller,
        request: &wire::ListKeysRequest,
    ) -> Result<wire::ListKeysResponse, WireError> {
        let catalog = self.groups.catalog().read().await;
        let policy = stored::decode(&catalog.map_err(catalog_error)?.access);
        let now_unix_s = (self.groups.host().wall)().as_secs();
        Ok(wire::ListKeysResponse {
            enabled: policy.enabled,
            keys: policy.keys(by, request, now_unix_s),
        })
    }

    /// Revokes keys on behalf of `by`. Returns a version of the catalog that lacks them, and the keys.
    pub(crate) async fn revoke_keys(
        &self,
        by: &Caller,
        request: &wire::RevokeKeyRequest,
    ) -> Result<(u64, Vec<wire::Key>), WireError> {
        let mut revoked = Vec::new();
        let edit = |policy: &Policy, now: u64| {
            let (next, audit, keys) = policy.without_keys(request, &by.credential, now)?;
            revoked = keys;
            Ok::<_, WireError>((next, audit))
        };
        let (version, _) = self.update(edit).await?;
        Ok((version, revoked))
    }
}

impl Policy {
    fn keys(&self, by: &Caller, filter: &wire::ListKeysRequest, now_unix_s: u64) -> Vec<wire::Key> {
        let mut keys = Vec::new();
        for (name, record) in self.callers_of(by) {
            let is_wanted = (filter.name.is_empty() || filter.name == name.as_str())
                && (filter.tenant.is_empty() || calls_for(name, &record.rights, &filter.tenant));
            let tokens = record.tokens.iter().filter(|_| is_wanted);
            keys.extend(tokens.map(|it| shown(name, &record.rights, it, now_unix_s)));
        }
        keys
    }

    /// The policy without the keys that a request names, what to record of that, and the keys.
    fn without_keys(
        &self,
        request: &wire::RevokeKeyRequest,
        by: &Credential,
        now_unix_s: u64,
    ) -> Result<(Policy, Audit, Vec<wire::Key>), WireError> {
        let author = self.verify_at(by, TENANT_ADMIN, now_unix_s)?;
        let field = match (request.id.is_empty(), request.name.is_empty()) {
            (false, true) => "id",
            (true, false) => "name",
            (true, true) | (false, false) => {
                return Err(malformed(
                    "id",
                    "or else name must be given, and not both".into(),
                ));
            }
        };
        let is_named = |name: &Principal, token: &Token| {
            name.as_str() == request.name || token.hash.id().eq_ignore_ascii_case(&request.id)
        };
        let has_key = |name: &Principal, record: &PrincipalRecord| {
            record.tokens.iter().any(|it| is_named(name, it))
        };
        let found = self.callers_of(&author).find(|it| has_key(it.0, it.1));
        // The text is not repeated: it may be the key itself. Nor does the answer tell whether others have such a key.
        let rule = "must be that of a key, as `weir ctl key list` shows them";
        let (name, record) = found.ok_or_else(|| malformed(field, rule.into()))?;
        let (mut next, mut keys) = (self.clone(), Vec::new());
        for token in record.tokens.iter().filter(|it| is_named(name, it)) {
            next.revoke_token(&token.hash.id())?;
            keys.push(shown(name, &record.rights, token, now_unix_s));
        }
        let audit = view::audit(author.name.as_str(), "revoke", Some(name), self, &next);
        Ok((next, audit, keys))
    }

    /// The principals whose keys `admin` manages.
    fn callers_of<'a>(
        &'a self,
        admin: &'a Caller,
    ) -> impl Iterator<Item = (&'a Principal, &'a PrincipalRecord)> {
        let all = self.principals.iter().map(|(name, it)| (name, &**it));
        all.filter(move |(name, record)| manages(admin, name, &record.rights))
    }
}

/// True if a principal is a caller, and reaches no further than `admin`.
fn manages(admin: &Caller, name: &Principal, rights: &Rights) -> bool {
    rights.is_caller() && beyond(admin, name, rights).is_none()
}

/// The first target or tenant of a caller that `admin` lacks, after which of the two it is.
fn beyond<'a>(
    admin: &Caller,
    name: &'a Principal,
    key: &'a Rights,
) -> Option<(&'static str, &'a str)> {
    let own = admin.rights()?;
    // A `*` stands only at the end, so a pattern that matches another as a name matches all that the other stands for.
    let mut targets = key.targets.entries().iter();
    if let Some(target) = targets.find(|it| !own.targets.contains(it)) {
        return Some(("target", target.as_str()));
    }
    let tenant = match &key.tenants {
        Tenants::Bound(tenant) => Some(tenant.as_str()).filter(|it| !own.tenants.contains(it)),
        Tenants::Among(patterns) => {
            let is_bound = matches!(own.tenants, Tenants::Bound(_));
            // A call that names no tenant counts for the key's name.
            let entries = patterns.entries().iter().map(String::as_str);
            (entries.chain([name.as_str()]))
                .find(|it| !own.tenants.contains(it) || (is_bound && it.ends_with('*')))
        }
    };
    tenant.map(|it| ("tenant", it))
}

/// True if a caller's calls can count for this tenant.
fn calls_for(name: &Principal, rights: &Rights, tenant: &str) -> bool {
    let is_unbound = matches!(rights.tenants, Tenants::Among(_));
    rights.tenants.contains(tenant) || (is_unbound && composed(name.as_str()) == composed(tenant))
}

fn shown(name: &Principal, rights: &Rights, token: &Token, now_unix_s: u64) -> wire::Key {
    let principal = view::without_credentials(name, rights);
    wire::Key {
        name: principal.name,
        id: token.hash.id(),
        tenant: principal.bound_tenant,
        tenants: principal.tenants,
        targets: principal.targets,
        models: principal.models,
        priorities: principal.priorities,
        added_unix_s: token.added_unix_s,
        expires_unix_s: token.expires_unix_s,
        expired: token.is_expired(now_unix_s),
    }
}
