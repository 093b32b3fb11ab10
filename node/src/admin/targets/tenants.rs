//! What one tenant has left, and the terms that are set for it outside the policy.

use super::amounts::{Amount, check_amounts, is_same_name};
use super::clear::partly_done;
use super::summary::stays_closed;
use super::tenant_trail::TenantChange;
use super::unnamed::Omission;
use crate::admin::audit::as_intended;
use crate::admin::{Admin, Authorized};
use crate::error::malformed;
use crate::operation::choices::list_for_update;
use crate::operation::normalize::{normalize_labels, normalize_update};
use tokio::time::Instant;
use weir_admission::{
    Clearing, Labels, Operation, Policy, Principal, PriorityName, State, TargetName, TenantRefusal,
    Terms, UpdateTenant, WalkTenant,
};
use weir_proto::convert::accounts::{answer_update, read_quota, read_update, refused, write_quota};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_text::plural::quoted;

/// Both fail with `TARGET_UNKNOWN` if the target has no policy, and with `NOT_LEADER` or `NO_QUORUM` unless this node leads
/// its shard.
impl Admin {
    /// Each limit that can count a tenant's calls, with what is left of it.
    ///
    /// # Errors
    /// The target has no such priority.
    pub(crate) async fn get_quota(
        &self,
        Authorized { caller, .. }: Authorized,
        mut request: wire::GetQuotaRequest,
    ) -> Result<wire::GetQuotaResponse, WireError> {
        self.resolve_names(&caller, &mut request)?;
        let mut query = read_quota(&request)?;
        normalize_labels(&self.shards, &query.target, &mut query.labels)?;
        let (target, priority) = (&query.target, query.priority.as_ref());
        let read = |state: &State, now| {
            let policy = state.policy(target)?;
            let checked = check_priority(target, policy, priority);
            let mut quota =
                state.quota_with_held(target, &query.tenant, priority, &query.labels, now)?;
            let usual = || state.quota(target, &query.tenant, priority, &Labels::NONE, now);
            caller.redact_quota(&mut quota, policy, usual);
            Some(checked.map(|()| write_quota(&quota)))
        };
        let found = self.read_shard(target, read).await?;
        found.ok_or_else(|| self.unknown(&caller, target))?
    }

    /// Sets a tenant's terms, or resets its use. If that is not proposed by its `deadline`, it never will be.
    ///
    /// # Errors
    /// The policy has no such tier or limit; a cap in dollars is for a limit that counts something else; `FULL`;
    /// `RULES_TOO_OLD`; `OUTCOME_UNKNOWN` if the change has reached only some of the tenant's members.
    pub(crate) async fn update_tenant(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        mut request: wire::UpdateTenantRequest,
    ) -> Result<wire::UpdateTenantResponse, WireError> {
        // Otherwise a bound principal that names another tenant would change its own.
        caller.confine_to_tenant(&request.tenant)?;
        self.resolve_names(&caller, &mut request)?;
        let mut update = read_update(&request)?;
        normalize_update(&self.shards, &mut update)?;
        let (target, tenant) = (&update.target, &update.tenant);
        // Also keeps followers and unknown targets out of the trail.
        let read = |state: &State, now| {
            let quota = state.quota(target, tenant, None, &Labels::NONE, now)?;
            let policy = state.policy(target)?;
            let resets = request.all_values.then(|| check_resets(policy, &update));
            let checked = check_caps(policy, &update, &request.expect_budgets);
            let closed = closed_resets(policy, &update, &write_quota(&quota));
            Some((quota.terms, resets, checked, closed))
        };
        let found = self.read_shard(target, read).await?;
        let (before, resets, checked, closed) =
            found.ok_or_else(|| self.unknown(&caller, target))?;
        (resets.transpose()).map_err(|error| list_for_update(&self.shards, target, error))?;
        let mut warnings = checked?;
        warnings.extend(self.unused_billing_day(&update));
        warnings.extend(self.unknown_tenant(&update));
        if !self.groups().feature_level().rules().sells_credit() {
            warnings.extend(closed);
        }
        let steps = Steps::of(update.clone(), request.all_values);
        if let Some(walk) = &steps.walk {
            self.require_rules(target, &Operation::from(walk.clone()))
                .await?;
        }
        let change = TenantChange {
            who: caller.name(),
            target,
            tenant,
            before: replaced(&update, &before),
            after: changes(&update, request.all_values),
            is_adjustment: false,
        };
        let (who, changes) = (caller.name().clone(), change.after.join(", "));
        let perform = self.clone().apply_update(who, steps, changes, deadline);
        let answer = if change.after.is_empty() {
            perform.await?
        } else {
            let recorded = self.tenant_trail.record(change, perform, as_intended);
            recorded.await?
        };
        if request.all_values {
            warnings.extend(self.left_out(target, Omission::Clearing));
        }
        if update.billing_day.is_some() {
            warnings.extend(self.left_out(target, Omission::BillingDay));
        }
        Ok(wire::UpdateTenantResponse { warnings, ..answer })
    }

    /// The warning about terms for a name that may be misspelt. Without keys, terms usually come before all else.
    fn unknown_tenant(&self, UpdateTenant { target, tenant, .. }: &UpdateTenant) -> Option<String> {
        let is_known = self.peek_shard(target, |state, now| {
            Some(
                state.tenant(target, tenant, now)?.is_known
                    || crate::admin::overview::is_named(state.policy(target)?, tenant),
            )
        })?;
        (!is_known && self.shards.access().lacks_key_for(tenant.as_str())).then(|| {
            format!("the tenant {:?} has no key, and has not called; check the spelling. The change is stored", tenant.as_str())
        })
    }

    /// The warning about a billing day that no limit follows. It is kept for a later policy.
    fn unused_billing_day(&self, update: &UpdateTenant) -> Option<String> {
        update.billing_day.flatten()?;
        let is_followed = self.peek_shard(&update.target, |state, _| {
            let mut limits = state.policy(&update.target)?.scoped_limits.iter();
            Some(limits.any(|it| it.follows_billing_day))
        })?;
        let warning = "the billing day is stored, but has no effect until a limit has starts = \"billing_day\"";
        (!is_followed).then(|| warning.to_owned())
    }

    async fn apply_update(
        self,
        principal: Principal,
        Steps { update, walk }: Steps,
        changes: String,
        deadline: Option<Instant>,
    ) -> Result<wire::UpdateTenantResponse, WireError> {
        let (target, tenant) = (&update.target, &update.tenant);
        let operation = Operation::from(update.clone());
        let outcome = self.submit(target, operation, deadline).await?;
        let answer = answer_update(outcome, &update)
            .map_err(|error| list_for_update(&self.shards, target, error))?;
        tracing::info!(%target, %tenant, %principal, changes, "tenant updated");
        if let Some(walk) = &walk {
            self.walk_tenant(walk, None).await.map_err(partly_done)?;
        }
        Ok(answer)
    }
}

/// The operations that make an update.
struct Steps {
    update: UpdateTenant,
    /// The first step through the accounts of all members, if they are reset or have to follow a billing day.
    walk: Option<WalkTenant>,
}

impl Steps {
    fn of(mut update: UpdateTenant, all_values: bool) -> Steps {
        let clearing = all_values.then(|| Clearing::Reset {
            limits: std::mem::take(&mut update.reset),
            all: std::mem::take(&mut update.reset_all),
        });
        let walk = (all_values || update.billing_day.is_some()).then(|| WalkTenant {
            target: update.target.clone(),
            tenant: update.tenant.clone(),
            clearing,
            from: 0,
        });
        Steps { update, walk }
    }
}

/// The warnings about an update. The caps of the limits in `budgets` were given in dollars, or as `null`.
fn check_caps(
    policy: &Policy,
    update: &UpdateTenant,
    budgets: &[String],
) -> Result<Vec<String>, WireError> {
    let own = update.caps.iter().map(|(limit, cap)| ("caps", limit, *cap));
    let of_members = update.value_caps.iter();
    let caps = own.chain(of_members.map(|((limit, _), cap)| ("value_caps", limit, *cap)));
    let has_cap = |name: &&String| caps.clone().any(|it| is_same_name(it.1.as_str(), name));
    let mut warnings = Vec::from_iter(budgets.iter().filter(|it| !has_cap(it)).map(|name| {
        format!(
            "caps has no amount for {name:?}, so that cap stays as it is; remove_caps removes one"
        )
    }));
    let amounts = caps.clone().filter_map(|(field, limit, cap)| {
        Some(Amount {
            field,
            noun: "cap",
            limit,
            units: cap?.into(),
        })
    });
    warnings.extend(check_amounts(policy, amounts, budgets)?);
    warnings.extend(weir_policy::literal_tenant(update.tenant.as_str()));
    Ok(warnings)
}

/// A warning for each limit that an update resets, and that is closed by a restore in the tenant's `quota`.
fn closed_resets(
    policy: &Policy,
    update: &UpdateTenant,
    quota: &wire::GetQuotaResponse,
) -> Vec<String> {
    let limits = policy.scoped_limits.iter();
    let reset = limits
        .filter(|it| it.each.is_some() && it.is_resettable())
        .filter(|it| update.reset_all || update.reset.contains(&it.name));
    let is_closed = |name: &&str| {
        quota
            .limits
            .iter()
            .any(|it| it.restored && it.name == *name)
    };
    let names = reset.map(|it| it.name.as_str());
    names.filter(is_closed).map(stays_closed).collect()
}

/// The rules would refuse the reset of all members only after the rest of the update has been made.
fn check_resets(policy: &Policy, update: &UpdateTenant) -> Result<(), WireError> {
    for name in &update.reset {
        let mut limits = policy.scoped_limits.iter();
        let refusal = match limits.find(|it| it.name == *name && it.each.is_some()) {
            Some(limit) if limit.is_resettable() => continue,
            Some(_) => TenantRefusal::NotResettable(name.clone()),
            None => TenantRefusal::LimitUnknown(name.clone()),
        };
        return Err(refused(&refusal, &update.target, |_| "reset"));
    }
    Ok(())
}

fn check_priority(
    target: &TargetName,
    policy: &Policy,
    priority: Option<&PriorityName>,
) -> Result<(), WireError> {
    let known = || policy.priorities.iter().map(|it| it.name.as_str());
    let Some(priority) = priority.filter(|it| !known().any(|known| known == it.as_str())) else {
        return Ok(());
    };
    let known = quoted(known());
    let rule =
        format!("must be a priority of target {target:?}, {priority:?} is not (it has {known})");
    Err(WireError {
        reason: Reason::PriorityUnknown,
        ..malformed("priority", rule)
    })
}

/// What an update sets and resets, for the audit trail.
fn changes(update: &UpdateTenant, all_values: bool) -> Vec<String> {
    let tier = update.tier.iter().map(|it| setting("tier", it.as_ref()));
    let day = update.billing_day.iter();
    let day = day.map(|it| setting("billing_day", it.as_ref()));
    let caps = update.caps.iter();
    let caps = caps.map(|(limit, cap)| setting(&format!("caps[{limit:?}]"), cap.as_ref()));
    let value_caps = update.value_caps.iter().map(|((limit, value), cap)| {
        setting(&format!("value_caps[{limit:?}][{value:?}]"), cap.as_ref())
    });
    let labels = update.labels.as_slice().iter();
    let of: String = labels
        .map(|(name, value)| format!(" {name:?}={value:?}"))
        .chain(all_values.then(|| " for all values".to_owned()))
        .collect();
    let reset = update.reset.iter().map(|it| format!("reset {it:?}{of}"));
    let reset_all = update.reset_all.then(|| format!("reset all{of}"));
    let terms = tier.chain(day).chain(caps).chain(value_caps);
    terms.chain(reset).chain(reset_all).collect()
}

/// The `terms` that an update replaces.
fn replaced(update: &UpdateTenant, terms: &Terms) -> Vec<String> {
    let tier = update.tier.iter();
    let tier = tier.map(|_| setting("tier", terms.tier.as_ref()));
    let day = update.billing_day.iter();
    let day = day.map(|_| setting("billing_day", terms.billing_day.as_ref()));
    let caps = update.caps.keys();
    let caps = caps.map(|limit| setting(&format!("caps[{limit:?}]"), terms.caps.get(limit)));
    tier.chain(day).chain(caps).collect()
}

fn setting(key: &str, value: Option<&impl std::fmt::Debug>) -> String {
    value.map_or_else(|| format!("{key} = none"), |it| format!("{key} = {it:?}"))
}
