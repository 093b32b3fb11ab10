//! Policies of targets, their holds and their current use.
//!
//! A target is kept in its shard, so these methods are served by that shard's leader, and every `read` is linearizable. Each
//! `change` says what it is for the rules, for the audit trail and for its caller; `submit` takes all of them through the
//! same steps. A take of the `ledger` and the reset of a limit are such changes. A `replay` tries a policy without putting it.
//!
//! Changes of one tenant are far more frequent, so they neither wait for each other nor get audit records of their own
//! (`tenant_trail`). They set its terms (`tenants`), `adjust` its accounts, or `clear` them. `amounts` checks their units, and
//! `tenant_lists` reads them page by page. `unnamed` warns of the accounts that these cannot find.

mod adjust;
mod amounts;
mod change;
mod clear;
mod ledger;
mod read;
mod replay;
mod submit;
pub mod summary;
mod tenant_lists;
mod tenant_trail;
mod tenants;
pub(super) mod unnamed;

pub(super) use self::read::write_view;
pub(super) use self::submit::TargetLocks;
pub(super) use self::tenant_trail::TenantTrail;

use super::Admin;
use crate::access::Caller;
use crate::operation::normalize::{Named, normalize};
use weir_admission::{Principal, TargetName};
use weir_proto::convert::{self, RequestContext};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

impl Admin {
    /// Checks that the caller may use the names in a request, and normalizes them.
    fn resolve_names(&self, caller: &Caller, request: &mut impl Named) -> Result<(), WireError> {
        caller.confine(request)?;
        normalize(&self.shards, request)
    }

    /// The target that the caller means, if it may use it and the name is valid. The target need not exist.
    pub(super) fn resolve_target(
        &self,
        caller: &Caller,
        target: &str,
    ) -> Result<TargetName, WireError> {
        let mut named = only(target);
        self.resolve_names(caller, &mut named)?;
        Ok(convert::target::read_name(&named.target)?)
    }

    /// The name of a target or a pool as it is stored, or would be.
    pub(super) fn normalize_target(&self, target: &str) -> Result<String, WireError> {
        let mut named = only(target);
        normalize(&self.shards, &mut named)?;
        Ok(named.target)
    }

    fn context<'a>(&self, principal: &'a Principal) -> RequestContext<'a> {
        RequestContext {
            principal,
            shards: self.shards.identity().shards,
            wakes: false,
        }
    }
}

/// A request that names nothing but a target.
fn only(target: &str) -> wire::GetTargetRequest {
    let target = target.to_owned();
    wire::GetTargetRequest { target }
}
