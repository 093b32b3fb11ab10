//! What an answer about a whole target loses for a caller that may see only some tenants.
//!
//! Lists choose their rows by [`Caller::sees`] and [`Caller::sees_tenant`] while they are made, because their pages and totals
//! depend on that. Every other field that can name a tenant, a model or a principal is filtered here.

use crate::access::Caller;
use crate::access::rights::Tenants;
use weir_admission::{
    LabelName, LedgerRow, LimitLeft, Policy, ProviderAccount, ProviderName, Quota,
};
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;

impl Caller {
    /// True if an answer may name this value of the label `model` or `provider`: the caller sees all tenants, or one of its own
    /// has lately asked for it.
    pub(crate) fn sees_model(&self, target: &str, model: &str) -> bool {
        let Some(tenants) = self
            .rights()
            .map(|it| &it.tenants)
            .filter(|it| !it.is_all())
        else {
            return true;
        };
        self.called.as_ref().is_some_and(|called| match tenants {
            Tenants::Bound(tenant) => called.has([target, model, &*composed(tenant.as_str())]),
            Tenants::Among(own) => called.has_any(target, model, |it| own.contains(it)),
        })
    }

    /// True if the caller may see one of the models of a provider account, or that counts the calls which name none.
    pub(crate) fn sees_account(&self, target: &str, account: &ProviderAccount) -> bool {
        self.sees_one_of(target, account.models.iter().map(|it| it.as_str()))
    }

    /// An account has several models only if the policy lists them, so one of them gives the others away no more than that does.
    fn sees_one_of<'a>(
        &self,
        target: &str,
        mut models: impl ExactSizeIterator<Item = &'a str>,
    ) -> bool {
        models.len() == 0 || models.any(|it| self.sees_model(target, it))
    }

    /// True if the caller may see a row of a ledger. The overflow row has the calls of any tenant.
    pub(crate) fn sees_row(&self, row: &LedgerRow) -> bool {
        match &row.tenant {
            Some(tenant) => self.sees_tenant(tenant.as_str()),
            None => self.sees_all_tenants(),
        }
    }

    /// Removes the names of other tenants from a policy that the caller is about to see.
    pub(crate) fn redact(&self, policy: &mut Option<wire::Policy>) {
        let Some(policy) = policy.as_mut().filter(|_| !self.sees_all_tenants()) else {
            return;
        };
        let weights = &mut policy.tenant_weights;
        weights.retain(|tenant, _| self.sees_tenant(tenant));
        for tier in policy.tiers.values_mut() {
            tier.names.retain(|tenant| self.sees_tenant(tenant));
        }
        for limit in &mut policy.scoped_limits {
            if limit.each() == LabelName::TENANT {
                limit.caps.retain(|tenant, _| self.sees_tenant(tenant));
            } else {
                // The keys of these caps name users or API keys, and do not say whose.
                limit.caps.clear();
            }
        }
    }

    /// Removes what the caller may not see of other tenants from a target and its policy.
    pub(crate) fn redact_target(&self, target: &mut wire::Target) {
        if self.sees_all_tenants() {
            return;
        }
        self.redact(&mut target.policy);
        if let Some(accounts) = &mut target.accounts {
            // Less its own spending, the total would be that of the others.
            accounts.booked_pico_usd = "0".into();
            (accounts.reversed_pico_usd, accounts.open_bookings) = ("0".into(), 0);
            (accounts.ledger_rows, accounts.ledger_overflow_calls) = (0, 0);
            accounts.adjustments = 0;
            for limit in &mut accounts.limits {
                let tenants = &mut limit.would_hold_tenants;
                tenants.retain(|it| self.sees_tenant(&it.tenant));
            }
        }
        let name = target.name.as_str();
        let provider = target.policy.as_ref().and_then(|it| it.provider.as_deref());
        let is_by_label = provider == Some(ProviderName::ANY);
        let sees = |value: &str| value.is_empty() || self.sees_model(name, value);
        // The policy names its upstreams to all, and the asks of a routed call have no label `provider`.
        let upstreams = &target.upstreams;
        let is_upstream = |name: &str| upstreams.iter().any(|it| it.name == name);
        target.provider_accounts.retain(|account| {
            (!is_by_label || is_upstream(&account.provider) || sees(&account.provider))
                && self.sees_one_of(name, account.models.iter().map(String::as_str))
        });
        target.waits.retain(|wait| sees(&wait.model));
        for wait in &mut target.waits {
            if wait.principal != self.name().as_str() {
                wait.principal.clear();
            }
        }
    }

    /// Removes the models that the caller may not see from a row of the overview.
    pub(crate) fn redact_summary(&self, row: &mut wire::TargetSummary) {
        if let Some(fullest) = &mut row.fullest {
            fullest.models.retain(|it| self.sees_model(&row.name, it));
        }
    }

    /// Hides the policy's cap for a value of a label under which the tenant has used nothing, since it may be another tenant's
    /// user or key that the caller has guessed. Such a limit gets its cap in the `usual` quota, which names no labels.
    pub(crate) fn redact_quota(
        &self,
        quota: &mut Quota,
        policy: &Policy,
        usual: impl FnOnce() -> Option<Quota>,
    ) {
        let is_guessed = |left: &LimitLeft| {
            let limit = policy.scoped_limits.iter().find(|it| it.name == left.name);
            let value = left.value.as_ref();
            let exception = limit
                .zip(value)
                .and_then(|(limit, value)| limit.caps.get(value));
            left.used == 0 && exception == Some(&left.cap)
        };
        if self.sees_all_tenants() || !quota.limits.iter().any(is_guessed) {
            return;
        }
        let usual = usual().map(|it| it.limits).unwrap_or_default();
        quota.limits.retain_mut(|left| {
            if !is_guessed(left) {
                return true;
            }
            let Some(usual) = usual.iter().find(|it| it.name == left.name) else {
                return false;
            };
            left.cap = usual.cap;
            left.remaining = if left.is_restored { 0 } else { usual.cap };
            true
        });
    }
}
