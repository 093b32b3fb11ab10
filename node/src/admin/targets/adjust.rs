//! Tops a tenant up, and charges or refunds it.

use super::amounts::{Amount, check_amounts, is_same_name};
use super::tenant_trail::TenantChange;
use crate::access::Caller;
use crate::admin::{Admin, Authorized};
use crate::error::malformed;
use crate::operation::choices::list_for_update;
use crate::operation::normalize::normalize_adjustment;
use std::collections::BTreeSet;
use tokio::time::Instant;
use weir_admission::lean::Tree as _;
use weir_admission::{
    AdjustTenant, DimensionName, LabelName, Labels, LimitLeft, Operation, Policy, Quota,
    ScopedKind, State, Transfer,
};
use weir_proto::convert::accounts::write_quota;
use weir_proto::convert::tenants::{answer_adjust, read_adjust};
use weir_proto::error::{Reason, WireError};
use weir_proto::money;
use weir_proto::v1::{self as wire, AdjustmentStatus};

impl Admin {
    /// Applies an adjustment, unless one with its id was applied before. If that is not proposed by its `deadline`, it never
    /// will be.
    ///
    /// # Errors
    /// `TARGET_UNKNOWN`; `MALFORMED` for a limit that is no fixed window of ours, for dollars in a limit that counts
    /// something else, or for a top-up of a new tenant whose name begins or ends with white space;
    /// `FORBIDDEN` if a caller with only some tenants would change what all share; `ID_CONFLICT`; `FULL`;
    /// `RULES_TOO_OLD`; `NOT_LEADER` or `NO_QUORUM` unless this node leads the shard.
    pub(crate) async fn adjust_tenant(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        mut request: wire::AdjustTenantRequest,
    ) -> Result<wire::AdjustTenantResponse, WireError> {
        // Otherwise a bound principal's payment for another tenant would go to its own.
        caller.confine_to_tenant(&request.tenant)?;
        self.resolve_names(&caller, &mut request)?;
        let wall = u64::try_from((self.groups().host().wall)().as_micros()).unwrap_or(0);
        let mut adjust = read_adjust(&request, caller.name(), wall)?;
        normalize_adjustment(&self.shards, &mut adjust)?;
        let (target, tenant) = (&adjust.target, &adjust.tenant);
        // Also keeps followers and unknown targets out of the trail.
        let read = |state: &State, now| {
            let policy = state.policy(target)?;
            let quota = state.quota(target, tenant, None, &adjust.labels, now)?;
            let is_known = || (state.tenant(target, tenant, now)).is_some_and(|it| it.is_known);
            let checked = check_payee(&adjust, is_known)
                .and_then(|()| check_transfer(&caller, &quota, &adjust))
                .and_then(|()| check(&caller, policy, &adjust, &request.expect_budgets));
            Some((
                checked,
                changes(policy, &adjust),
                refunds_cut(&adjust, &quota),
            ))
        };
        let found = self.read_shard(target, read).await?;
        let (checked, after, cut) = found.ok_or_else(|| self.unknown(&caller, target))?;
        let mut warnings = checked?;
        self.require_rules(target, &Operation::from(adjust.clone()))
            .await?;
        let perform = (self.clone()).apply_adjustment(adjust.clone(), after.join(", "), deadline);
        let change = TenantChange {
            who: caller.name(),
            target,
            tenant,
            before: Vec::new(),
            after,
            is_adjustment: true,
        };
        let status = self.tenant_trail.record(change, perform, describe).await?;
        warnings.extend(
            cut.into_iter()
                .filter(|_| status == AdjustmentStatus::Applied),
        );
        // A read that needs a quorum could fail, although the adjustment has been applied.
        let quota = self.peek_shard(target, |state, now| {
            let mut quota = state.quota_with_held(target, tenant, None, &adjust.labels, now)?;
            let usual = || state.quota(target, tenant, None, &Labels::NONE, now);
            caller.redact_quota(&mut quota, state.policy(target)?, usual);
            Some(quota)
        });
        let own_caps = quota.iter().flat_map(|it| &it.terms.caps);
        let suspended =
            own_caps.filter(|(limit, cap)| **cap == 0 && adjust.add.contains_key(*limit));
        warnings.extend(suspended.map(|(limit, _)| {
            format!(
                "the tenant's own cap of 0 in {limit:?} suspends it, so what was added counts only once that cap is removed"
            )
        }));
        Ok(wire::AdjustTenantResponse {
            status: status.into(),
            quota: quota.as_ref().map(write_quota),
            warnings,
        })
    }

    async fn apply_adjustment(
        self,
        adjust: AdjustTenant,
        changes: String,
        deadline: Option<Instant>,
    ) -> Result<AdjustmentStatus, WireError> {
        let (target, tenant, principal) = (&adjust.target, &adjust.tenant, &adjust.principal);
        let operation = Operation::from(adjust.clone());
        let outcome = self.submit(target, operation, deadline).await?;
        let status = answer_adjust(outcome, target)
            .map_err(|error| list_for_update(&self.shards, target, error))?;
        if status == AdjustmentStatus::Applied {
            tracing::info!(%target, %tenant, %principal, changes, "tenant adjusted");
        }
        Ok(status)
    }
}

/// A warning for each of the tenant's budgets, other than credit, that has counted less than a refund, and so gets back only that.
fn refunds_cut(adjust: &AdjustTenant, before: &Quota) -> Vec<String> {
    let Some(Transfer::Refund(refund)) = adjust.transfer else {
        return Vec::new();
    };
    let gets_refund = |it: &&LimitLeft| {
        let only = it.extent.only.as_ref();
        (it.kind == ScopedKind::Fixed && it.dimension.as_str() == DimensionName::MICRO_USD)
            && only.is_none_or(|label| adjust.labels.get(label).is_some())
    };
    let refunded = || before.limits.iter().filter(gets_refund);
    let credit = refunded().find(|it| it.is_credit);
    let budgets = refunded().filter(|it| {
        let is_selected =
            |each: &LabelName| each.as_str() == LabelName::TENANT || it.value.is_some();
        !it.is_credit && it.extent.each.as_ref().is_some_and(is_selected)
    });
    let warning = |it: &LimitLeft| {
        let [refund, used, rest] = [refund, it.used, refund - it.used].map(money::micro_usd);
        let (name, whole) = (&it.name, format!("the whole refund of {refund}"));
        let whole = match credit.map(|it| &it.name) {
            Some(credit) => {
                format!(
                    "the ledger and limit {credit:?} have {whole}, so add nothing to that limit"
                )
            }
            None => format!("the ledger has {whole}"),
        };
        format!(
            "{whole}; limit {name:?} gets back only the {used} that it has counted. To raise its cap by the other {rest} until it \
             resets, send that as add for {name:?} alone"
        )
    };
    budgets.filter(|it| it.used < refund).map(warning).collect()
}

fn describe(status: &AdjustmentStatus) -> String {
    let repeated = (*status == AdjustmentStatus::Already).then(|| "already".to_owned());
    repeated.unwrap_or_default()
}

/// Refuses a top-up that would open an account under a name that no key can have. Asks may have such names, so a tenant that
/// `is_known` can be topped up, and any can be charged or corrected.
fn check_payee(adjust: &AdjustTenant, is_known: impl FnOnce() -> bool) -> Result<(), WireError> {
    let (name, trimmed) = (adjust.tenant.as_str(), adjust.tenant.as_str().trim());
    let is_top_up = adjust.add.values().any(|units| *units > 0);
    if name == trimmed || !is_top_up || is_known() {
        return Ok(());
    }
    let rule = format!(
        "must not begin or end with a space, since no key could spend the top-up; send it for {trimmed:?}, or, if {name:?} is \
         meant, first give that tenant a cap or a tier with `weir ctl tenant`"
    );
    Err(malformed("tenant", rule))
}

/// Keeps a caller that may change only some tenants from using up or emptying a budget of all. `quota` is that of the
/// adjustment's tenant and labels.
fn check_transfer(caller: &Caller, quota: &Quota, adjust: &AdjustTenant) -> Result<(), WireError> {
    if adjust.transfer.is_none() || caller.sees_all_tenants() {
        return Ok(());
    }
    let is_shared_budget = |it: &&LimitLeft| {
        // A quota also has the limits whose `only` needs a label that is not given. Those do not count the amount.
        let only = it.extent.only.as_ref();
        it.extent.each.is_none()
            && it.kind == ScopedKind::Fixed
            && it.dimension.as_str() == DimensionName::MICRO_USD
            && only.is_none_or(|label| adjust.labels.get(label).is_some())
    };
    let Some(budget) = quota.limits.iter().find(is_shared_budget) else {
        return Ok(());
    };
    let (name, limit) = (caller.name(), &budget.name);
    let message = format!(
        "principal {name:?} may change only some tenants, and a charge or a refund would change the budget {limit:?}, which \
         all share; add to the tenant's own limit instead, or use a principal with all tenants"
    );
    Err(WireError::new(Reason::Forbidden, message))
}

/// The warnings about an adjustment. The additions to the limits in `budgets` were given in dollars.
fn check(
    caller: &Caller,
    policy: &Policy,
    adjust: &AdjustTenant,
    budgets: &[String],
) -> Result<Vec<String>, WireError> {
    let mut shared = policy.scoped_limits.iter().filter(|it| it.each.is_none());
    if !caller.sees_all_tenants()
        && let Some(limit) = shared.find(|it| adjust.add.contains_key(&it.name))
    {
        let (name, limit) = (caller.name(), &limit.name);
        let message = format!(
            "principal {name:?} may change only some tenants, and all share the limit {limit:?}"
        );
        return Err(WireError::new(Reason::Forbidden, message));
    }
    let is_added = |name: &&String| (adjust.add.keys()).any(|it| is_same_name(it.as_str(), name));
    if let Some(name) = budgets.iter().find(|it| !is_added(it)) {
        let rule = format!("must have an amount for {name:?}, which is in expect_budgets");
        return Err(malformed("add", rule));
    }
    let amounts = adjust.add.iter().map(|(limit, units)| Amount {
        field: "add",
        noun: "addition",
        limit,
        units: (*units).into(),
    });
    let mut warnings = check_amounts(policy, amounts, budgets)?;
    warnings.extend(weir_policy::literal_tenant(adjust.tenant.as_str()));
    warnings.extend(unused_labels(policy, &adjust.labels));
    Ok(warnings)
}

/// A warning for each label that selects neither an account nor a row of the ledger, as a misspelt one does not.
fn unused_labels(policy: &Policy, labels: &Labels) -> Vec<String> {
    let of_limits = policy.scoped_limits.iter();
    let of_limits = of_limits.flat_map(|it| it.member_label().into_iter().chain(it.only.keys()));
    let used = of_limits
        .chain(policy.priced_label())
        .chain(&policy.ledger_label);
    let used = BTreeSet::of(used);
    let unused = labels
        .as_slice()
        .iter()
        .filter(|(name, _)| !used.contains(name));
    let warning = |(name, _): &(LabelName, _)| {
        format!("the label {name:?} has had no effect, since the policy uses only {used:?}")
    };
    unused.map(warning).collect()
}

/// What an adjustment does, for the audit trail and the log.
fn changes(policy: &Policy, adjust: &AdjustTenant) -> Vec<String> {
    let mut lines = vec![format!("id = {:?}", adjust.id)];
    for (name, units) in &adjust.add {
        let mut limits = policy.scoped_limits.iter();
        let is_money =
            limits.any(|it| it.name == *name && it.dimension.as_str() == DimensionName::MICRO_USD);
        let amount = if is_money {
            money::signed_micro_usd(*units)
        } else {
            units.to_string()
        };
        lines.push(format!("add[{name:?}] = {amount}"));
    }
    lines.extend(adjust.transfer.map(|transfer| match transfer {
        Transfer::Charge(units) => format!("charge = {}", money::micro_usd(units)),
        Transfer::Refund(units) => format!("refund = {}", money::micro_usd(units)),
    }));
    let labels = adjust.labels.as_slice().iter();
    lines.extend(labels.map(|(name, value)| format!("labels[{name:?}] = {value:?}")));
    lines
}
