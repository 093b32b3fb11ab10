//! Changes many accounts at once: deletes a tenant, goes through all of its accounts, or resets a whole limit.

use super::change::dropping;
use super::submit::{Intent, TargetChange};
use super::tenant_trail::TenantChange;
use super::unnamed::Omission;
use crate::access::Caller;
use crate::admin::audit::as_intended;
use crate::admin::{Admin, Authorized};
use crate::operation::choices::list_for_update;
use crate::operation::normalize::normalize_reset;
use tokio::time::Instant;
use weir_admission::{
    AdminOperation, AdminOutcome, Operation, Outcome, ResetLimit, State, TargetName, TargetView,
    TenantView, WalkTenant,
};
use weir_proto::convert::tenants::{answer_reset, answer_walk, read_delete, read_reset};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;

/// Both methods fail with `TARGET_UNKNOWN` if the target has no policy, with `RULES_TOO_OLD` before feature level 5, and with
/// `NOT_LEADER` or `NO_QUORUM` unless this node leads its shard. What has not begun by its `deadline` never will.
impl Admin {
    /// Removes a tenant's terms and accounts.
    ///
    /// # Errors
    /// `MALFORMED` if credit or a debt would be lost without `drop_credit`; `OUTCOME_UNKNOWN` if only a part was removed.
    pub(crate) async fn delete_tenant(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        mut request: wire::DeleteTenantRequest,
    ) -> Result<wire::DeleteTenantResponse, WireError> {
        // Otherwise a bound principal that names another tenant would delete its own.
        caller.confine_to_tenant(&request.tenant)?;
        self.resolve_names(&caller, &mut request)?;
        let walk = read_delete(&request)?;
        let (target, tenant, principal) = (&walk.target, &walk.tenant, caller.name());
        let read = |state: &State, now| state.tenant(target, tenant, now);
        let found = self.read_shard(target, read).await?;
        let before = found.ok_or_else(|| self.unknown(&caller, target))?;
        self.require_rules(target, &Operation::from(walk.clone()))
            .await?;
        if !before.is_known {
            return Ok(wire::DeleteTenantResponse {
                existed: false,
                warnings: self.left_out(target, Omission::Clearing),
            });
        }
        if !request.drop_credit {
            self.check_no_credit(&caller, &walk).await?;
        }
        let mut after = vec!["delete".to_owned()];
        after.extend(dropping(request.drop_credit));
        let change = TenantChange {
            who: principal,
            target,
            tenant,
            before: removed(&before),
            after,
            is_adjustment: false,
        };
        let had = change.before.join(", ");
        let (this, walk, principal) = (self.clone(), walk.clone(), principal.clone());
        let perform = async move {
            this.walk_tenant(&walk, deadline).await?;
            let (target, tenant) = (&walk.target, &walk.tenant);
            tracing::info!(%target, %tenant, %principal, had, "tenant deleted");
            Ok::<_, WireError>(wire::DeleteTenantResponse {
                existed: true,
                warnings: this.left_out(target, Omission::Clearing),
            })
        };
        self.tenant_trail.record(change, perform, as_intended).await
    }

    /// Looks for credit and debts in all of a tenant's accounts, so that its deletion is not refused half way. Each read is
    /// short, and calls are decided in between.
    async fn check_no_credit(&self, caller: &Caller, walk: &WalkTenant) -> Result<(), WireError> {
        let (target, mut next) = (&walk.target, Some(0));
        while let Some(from) = next {
            let read = |state: &State, now| state.check_deletion(target, (&walk.tenant, from), now);
            let found = self.read_shard(target, read).await?;
            let checked = found.ok_or_else(|| self.unknown(caller, target))?;
            next = answer_walk(Outcome::Admin(AdminOutcome::Tenant(checked)), target)?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Forgets the use of a limit that we enforce.
    ///
    /// # Errors
    /// `FORBIDDEN` for a caller that is confined to some tenants; `MALFORMED` if the policy has no such limit, or if that
    /// counts slots or credit.
    pub(crate) async fn reset_limit(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        mut request: wire::ResetLimitRequest,
    ) -> Result<wire::ResetLimitResponse, WireError> {
        self.resolve_names(&caller, &mut request)?;
        let principal = caller.name();
        if !caller.sees_all_tenants() {
            let message = format!(
                "principal {principal:?} may change only some tenants, and the reset of a limit concerns all"
            );
            return Err(WireError::new(Reason::Forbidden, message));
        }
        let mut reset = read_reset(&request)?;
        normalize_reset(&self.shards, &mut reset)?;
        let (target, limit) = (reset.target.clone(), reset.limit.clone());
        let answer = self.change_target(principal, reset, deadline).await;
        let answer = answer.map_err(|error| list_for_update(&self.shards, &target, error))?;
        tracing::info!(%target, %limit, %principal, "limit reset");
        Ok(answer)
    }

    /// Takes all steps through a tenant's accounts, beginning with `first`. Each is a log entry, so calls are decided in between.
    ///
    /// # Errors
    /// Those of the first step, which then has changed nothing; `OUTCOME_UNKNOWN` if a later one fails.
    pub(super) async fn walk_tenant(
        &self,
        first: &WalkTenant,
        deadline: Option<Instant>,
    ) -> Result<(), WireError> {
        let mut next = self.step(first.clone(), deadline).await?;
        while let Some(from) = next {
            let walk = WalkTenant {
                from,
                ..first.clone()
            };
            next = self.step(walk, None).await.map_err(partly_done)?;
        }
        Ok(())
    }

    async fn step(
        &self,
        walk: WalkTenant,
        deadline: Option<Instant>,
    ) -> Result<Option<u128>, WireError> {
        let target = walk.target.clone();
        let outcome = self
            .submit(&target, Operation::from(walk), deadline)
            .await?;
        answer_walk(outcome, &target)
    }
}

/// The error of a change that has failed after some of its steps.
pub(super) fn partly_done(error: WireError) -> WireError {
    let reason = error.reason.as_str();
    let message = format!(
        "the change has reached only some of the tenant's accounts ({reason}); send it again to finish it"
    );
    WireError::new(Reason::OutcomeUnknown, message)
}

/// The terms and the balances of credit that a deletion removes, for the audit trail.
fn removed(tenant: &TenantView) -> Vec<String> {
    let terms = &tenant.terms;
    let tier = terms.tier.iter().map(|it| format!("tier = {it:?}"));
    let day = terms.billing_day.map(|it| format!("billing_day = {it}"));
    let caps = terms.caps.iter();
    let caps = caps.map(|(limit, cap)| format!("caps[{limit:?}] = {cap}"));
    let credit = tenant.limits.iter().filter(|it| it.is_credit).map(|it| {
        let balance = i128::from(it.cap) - i128::from(it.used);
        format!("balance[{:?}] = {balance}", it.name)
    });
    tier.chain(day).chain(caps).chain(credit).collect()
}

impl TargetChange for ResetLimit {
    type Answer = wire::ResetLimitResponse;

    fn operation(&self) -> AdminOperation {
        AdminOperation::ResetLimit(self.clone())
    }

    /// Records the use that is forgotten, if all tenants share it.
    fn intent(&self, now: Option<&TargetView>) -> Intent {
        let used = now.and_then(|target| {
            let plain = target.limits.iter().find(|it| it.name == self.limit);
            let mut scoped = target.accounts.limits.iter();
            (plain.map(|it| it.used)).or_else(|| scoped.find(|it| it.name == self.limit)?.used)
        });
        Intent {
            verb: "reset",
            before: Vec::from_iter(used.map(|used| format!("used = {used}"))),
            after: vec![format!("limit = {:?}", self.limit)],
        }
    }

    fn answer(outcome: Outcome, target: &TargetName) -> Result<Self::Answer, WireError> {
        answer_reset(outcome, target)
    }
}
