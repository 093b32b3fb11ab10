//! What the holder of a key may do.

use crate::refusal::{Cause, Refusal};
use crate::request::{self, Wishes};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use weir_client::wire::{Principal, Token};
use weir_proto::spelling::composed;

/// The name of a caller without a known key.
const ANONYMOUS: &str = "anonymous";

/// A valid key, without its secret.
#[derive(Debug)]
pub(crate) struct CallerKey {
    /// Empty for a caller that is let in because access control is off.
    pub(crate) id: String,
    /// Its principal's.
    pub(crate) name: Arc<str>,
    /// The tenant of calls that name none.
    pub(crate) tenant: Arc<str>,
    /// The patterns of further tenants that calls may name.
    tenants: Vec<String>,
    targets: Vec<String>,
    /// Empty if it may call all.
    pub(crate) models: Vec<String>,
    /// The default first. Empty if calls may name any.
    priorities: Vec<String>,
    /// 0 if it never expires.
    expires_unix_s: u64,
}

/// For whom a call asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) tenant: Arc<str>,
    /// Empty for the target's first.
    pub(crate) priority: String,
    /// The name of a key that may call for several tenants, which its calls have as a label.
    pub(crate) key_name: Option<Arc<str>>,
    /// The name of any key. It is that label where a policy tells a tenant's keys apart.
    pub(crate) holder: Arc<str>,
}

impl CallerKey {
    pub(super) fn new(principal: Principal, token: Token) -> CallerKey {
        let name = principal.name.as_str().into();
        let (tenant, tenants) = match principal.bound_tenant.is_empty() {
            true => (principal.name, principal.tenants),
            false => (principal.bound_tenant, Vec::new()),
        };
        CallerKey {
            id: token.id,
            name,
            tenant: tenant.into(),
            tenants,
            targets: principal.targets,
            models: principal.models,
            priorities: principal.priorities,
            expires_unix_s: token.expires_unix_s,
        }
    }

    pub(super) fn anonymous() -> CallerKey {
        let principal = Principal {
            name: ANONYMOUS.to_owned(),
            targets: vec!["*".to_owned()],
            tenants: vec!["*".to_owned()],
            ..Principal::default()
        };
        CallerKey::new(principal, Token::default())
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.id.is_empty()
    }

    /// Refuses a key whose time is over.
    pub(crate) fn check_expiry(&self, now: SystemTime) -> Result<(), Refusal> {
        let now_s = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        if (1..=now_s).contains(&self.expires_unix_s) {
            let message = format!(
                "the key {} has expired; ask its issuer for a new one",
                self.id
            );
            return Err(Refusal::new(Cause::KeyExpired, message));
        }
        Ok(())
    }

    pub(crate) fn permits_model(&self, model: &str) -> bool {
        request::permits(&self.models, model)
    }

    /// For whom a call to a target asks, if the key permits that.
    pub(crate) fn identity(&self, target: &str, wishes: &Wishes) -> Result<Identity, Refusal> {
        let tenant = wishes.tenant.as_deref().map(Arc::from);
        let priority = wishes.priority.as_ref().or(self.priorities.first());
        // Callers without a key are not one holder, so only their tenants tell them apart.
        let has_several = !self.tenants.is_empty() && !self.is_anonymous();
        let identity = Identity {
            tenant: tenant.unwrap_or_else(|| self.tenant.clone()),
            priority: priority.cloned().unwrap_or_default(),
            key_name: has_several.then(|| self.tenant.clone()),
            holder: self.name.clone(),
        };
        self.check(target, &identity).map(|()| identity)
    }

    /// Refuses a call that the key does not permit.
    pub(crate) fn check(&self, target: &str, identity: &Identity) -> Result<(), Refusal> {
        let Identity {
            tenant, priority, ..
        } = identity;
        let is_same = |own: &str, other: &str| own == other || composed(own) == composed(other);
        let mut priorities = self.priorities.iter();
        let message = if !has_match(&self.targets, target) {
            format!("this key may not use the target {target:?}, to which this route leads")
        } else if !is_same(&self.tenant, tenant) && !has_match(&self.tenants, tenant) {
            format!("this key may not call for the tenant {tenant:?}; leave out x-weir-tenant")
        } else if !self.priorities.is_empty() && !priorities.any(|it| is_same(it, priority)) {
            let permitted = self.priorities.join(", ");
            format!(
                "this key may not use the priority {priority:?}; x-weir-priority may be: {permitted}"
            )
        } else {
            return Ok(());
        };
        Err(Refusal::new(Cause::Forbidden, message))
    }
}

/// True if a name matches one of the patterns. As at a node, all spellings of a name get the same answer.
fn has_match(patterns: &[String], name: &str) -> bool {
    let name = composed(name);
    patterns.iter().any(|it| match it.strip_suffix('*') {
        Some(start) => name.starts_with(&*composed(start)),
        None => composed(it) == name,
    })
}
