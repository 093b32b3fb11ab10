//! An authenticated caller, and the targets and tenants to which it is confined.

use super::credential::Credential;
use super::freshness::Freshness;
use super::isolation::CalledModels;
use super::policy::PrincipalRecord;
use super::rights::{Patterns, Rights, Role, Tenants};
use super::verifier::anonymous;

use std::sync::Arc;

use weir_admission::Principal;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_proto::call::{Form, NameField, Named};
use weir_proto::error::{Reason, WireError};
use weir_proto::spelling::composed;

/// Stands for a priority that a caller has left out, where the rules need a valid name.
pub(crate) const UNNAMED_PRIORITY: &str = "(unnamed)";

/// A caller whose role was checked. Its targets and tenants are left to check. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Caller {
    pub(super) credential: Credential,
    pub(super) name: Principal,
    pub(super) owner: Principal,
    /// The caller's principal with its rights; `None` while access control is off, and for a node, whose methods name
    /// no target.
    pub(super) record: Option<Arc<PrincipalRecord>>,
    /// See [`Caller::is_confined`].
    pub(super) is_confined: bool,
    /// The models that tenants have called, for a caller that may see only some tenants.
    pub(super) called: Option<CalledModels>,
    /// How current the policy with that record is; `None` for a caller to whom every refusal is final.
    pub(super) freshness: Option<Freshness>,
}

impl Caller {
    /// The credential that the caller presented.
    pub(crate) fn credential(&self) -> &Credential {
        &self.credential
    }

    /// A caller whose credential has not been verified. It has no role, and may use no target. The operators' methods need no
    /// more from a frontend, since each verifies the credential itself.
    pub(crate) fn without_rights(credential: Credential) -> Result<Caller, WireError> {
        let rights = Rights {
            targets: Patterns::new(&[]),
            ..Rights::of([])
        };
        Ok(Caller {
            credential,
            name: anonymous()?,
            owner: anonymous()?,
            record: Some(PrincipalRecord::new(rights).into()),
            is_confined: false,
            called: None,
            freshness: None,
        })
    }

    /// The caller's name, for logs and the audit trail.
    pub fn name(&self) -> &Principal {
        &self.name
    }

    /// The principal that owns the caller's places and grants. While access control is off that is `anonymous`, so that
    /// a call can move between workers that have their credentials and workers that do not yet.
    pub(crate) fn owner(&self) -> &Principal {
        &self.owner
    }

    /// The principal as which the caller looks at calls. Observers see the calls of all principals, as `anonymous`
    /// does.
    pub(crate) fn viewer(&self) -> Result<Principal, WireError> {
        match self.rights() {
            Some(rights) if rights.has(Role::Observer) => anonymous(),
            Some(_) | None => Ok(self.owner.clone()),
        }
    }

    /// True if the caller is bound to a tenant and not trusted, at feature level 5. It then has only a share of what the
    /// node can hold, and what it claims counts fully only for its own tenant.
    pub(crate) fn is_confined(&self) -> bool {
        self.is_confined
    }

    /// The principal whose share the caller draws on; `None` unless it is confined.
    pub(crate) fn holder(&self) -> Option<&Principal> {
        self.is_confined.then_some(&self.name)
    }

    pub(super) fn rights(&self) -> Option<&Rights> {
        self.record.as_ref().map(|record| &record.rights)
    }

    /// Checks the target and tenant of a request, and puts a bound tenant in the place of the request's.
    ///
    /// # Errors
    /// `FORBIDDEN`, or "not now" if the rights may have changed unnoticed. Call this before anything is looked up, so that
    /// the answer does not tell what exists.
    pub(crate) fn confine<F: Form>(&self, request: &mut impl Named<F>) -> Result<(), WireError> {
        let Some(rights) = self.rights() else {
            return Ok(());
        };
        let names = request.names();
        if !rights.targets.contains(names.target.text()) {
            return Err(self.forbidden("target", names.target.text()));
        }
        match (names.tenant, &rights.tenants) {
            (Some(tenant), Tenants::Bound(bound)) => tenant.set(bound.as_str()),
            (Some(tenant), Tenants::Among(own)) if !own.contains(tenant.text()) => {
                return Err(self.forbidden("tenant", tenant.text()));
            }
            (Some(_), Tenants::Among(_)) | (None, _) => {}
        }
        Ok(())
    }

    /// Like [`Caller::confine`], for a request about a call. It also confines the priority.
    pub(crate) fn confine_call<F: Form>(
        &self,
        request: &mut impl Named<F>,
    ) -> Result<(), WireError> {
        self.confine::<F>(request)?;
        match request.names().priority {
            Some(priority) => self.confine_priority(priority),
            None => Ok(()),
        }
    }

    /// Checks the priority of a call, and gives one that names none the caller's default, if it has one.
    ///
    /// # Errors
    /// As [`Caller::confine`].
    #[inline]
    pub(crate) fn confine_priority(&self, priority: &mut impl NameField) -> Result<(), WireError> {
        let Some(default) = self.rights().and_then(|it| it.priorities.first()) else {
            return Ok(());
        };
        if !self.allows_priority(priority.text()) {
            return Err(self.forbidden("priority", priority.text()));
        }
        if is_unnamed(priority.text()) {
            priority.set(default);
        }
        Ok(())
    }

    /// True if [`Caller::confine_priority`] would not refuse this priority.
    pub(crate) fn allows_priority(&self, priority: &str) -> bool {
        let own = self.rights().map_or(&[][..], |it| it.priorities.as_slice());
        own.is_empty()
            || is_unnamed(priority)
            || own.iter().any(|it| composed(priority) == it.as_str())
    }

    /// Like [`Caller::confine`], for a request that names a tenant but no target.
    pub(crate) fn confine_to_tenant(&self, tenant: &str) -> Result<(), WireError> {
        if !self.sees_tenant(tenant) {
            return Err(self.forbidden("tenant", tenant));
        }
        Ok(())
    }

    /// Like [`Caller::confine`], for a request that covers all of the caller's targets or tenants unless it names one.
    pub(crate) fn confine_filters(
        &self,
        target: &str,
        tenant: &mut String,
    ) -> Result<(), WireError> {
        if !target.is_empty() && !self.sees(target) {
            return Err(self.forbidden("target", target));
        }
        *tenant = self.tenant_for(std::mem::take(tenant));
        if !tenant.is_empty() && !self.sees_tenant(tenant) {
            return Err(self.forbidden("tenant", tenant));
        }
        Ok(())
    }

    /// A text that two callers have in common only if they see the same targets and tenants.
    pub(crate) fn confinement(&self) -> String {
        format!("{:?}", self.rights().map(|it| (&it.targets, &it.tenants)))
    }

    /// True if the caller is not confined to some targets.
    pub(crate) fn sees_all_targets(&self) -> bool {
        self.rights().is_none_or(|it| it.targets.is_all())
    }

    /// The tenant that is charged when it names this one.
    pub(crate) fn tenant_for(&self, named: String) -> String {
        match self.rights().map(|it| &it.tenants) {
            Some(Tenants::Bound(bound)) => bound.to_string(),
            Some(Tenants::Among(_)) | None => named,
        }
    }

    /// True if [`Caller::confine`] would neither refuse nor change a request with these names.
    pub(crate) fn allows(&self, target: &str, tenant: &str) -> bool {
        self.rights().is_none_or(|rights| {
            let is_own = match &rights.tenants {
                Tenants::Bound(bound) => bound.as_str() == tenant,
                Tenants::Among(own) => own.contains(tenant),
            };
            is_own && rights.targets.contains(target)
        })
    }

    /// True if a list may show this target to the caller.
    pub(crate) fn sees(&self, target: &str) -> bool {
        self.rights().is_none_or(|it| it.targets.contains(target))
    }

    /// True if the caller may see some target of this pool.
    pub(crate) fn sees_pool(&self, pool: &str) -> bool {
        let start = format!("{pool}/");
        let mut patterns = self
            .rights()
            .into_iter()
            .flat_map(|it| it.targets.entries());
        self.sees(pool) || self.sees(&start) || patterns.any(|it| it.starts_with(&start))
    }

    /// True if a policy may show this tenant to the caller.
    pub(crate) fn sees_tenant(&self, tenant: &str) -> bool {
        self.rights().is_none_or(|it| it.tenants.contains(tenant))
    }

    /// True if the caller is not confined to some tenants.
    pub(crate) fn sees_all_tenants(&self) -> bool {
        self.rights().is_none_or(|it| it.tenants.is_all())
    }

    fn forbidden(&self, kind: &str, given: &str) -> WireError {
        let name = &self.name;
        // The length of `given` has not been checked yet.
        let (given, _) = given.split_at(given.floor_char_boundary(NAME_BYTES_MAX));
        let message = match given {
            "" => format!("principal {name:?} must name one of its {kind}s"),
            _ => format!("principal {name:?} may not use {kind} {given:?}"),
        };
        let refusal = WireError::new(Reason::Forbidden, message);
        match &self.freshness {
            Some(freshness) if freshness.may_be_stale() => refusal.unconfirmed(given),
            Some(_) | None => refusal,
        }
    }
}

fn is_unnamed(priority: &str) -> bool {
    priority.is_empty() || priority == UNNAMED_PRIORITY
}
