//! Finds the accounts that count a call, from its tenant, its priority and its labels.

use super::records::{AccountKey, PROVIDER_SCOPE, Scope, chain, shared_account};
use super::{AccountRoute, Accounts, Caller, Stop};
use crate::collections::hash::keyed;
use crate::{LabelValue, Labels, Policy, PriorityName, TenantName};

fn tenant_digest(secret: u128, tenant: &TenantName) -> u128 {
    keyed(secret, b't', [tenant.as_str().as_bytes()])
}

impl Accounts {
    pub(crate) fn digest_of(&self, tenant: &TenantName) -> u128 {
        tenant_digest(self.secret(), tenant)
    }

    pub(crate) fn caller<'a>(
        &self,
        policy: &'a Policy,
        tenant: &'a TenantName,
        labels: &'a Labels,
    ) -> Caller<'a> {
        Caller {
            policy,
            tenant,
            digest: self.digest_of(tenant),
            labels,
        }
    }

    /// Takes the shard's `secret` unless the target has one, and moves the tenants' terms to their keys. Returns the secret.
    pub(crate) fn adopt_secret(&mut self, secret: u128) -> u128 {
        let secret = *self.setup.secret.get_or_insert(secret);
        self.terms.rekey(|tenant| tenant_digest(secret, tenant));
        secret
    }

    /// The key of the account in which `scope` counts the calls of this tenant with these labels. A missing label
    /// counts as an empty value. `digest` is the hash of the tenant's name, from [`Accounts::digest_of`].
    pub(super) fn account_in(
        &self,
        scope: &Scope,
        tenant: &TenantName,
        digest: u128,
        labels: &Labels,
    ) -> AccountKey {
        let owner = match scope.label() {
            Some(label) => {
                let value = labels.get(label).map_or("", LabelValue::as_str);
                keyed(
                    self.secret(),
                    b'v',
                    [tenant.as_str().as_bytes(), value.as_bytes()],
                )
            }
            None if scope.each.is_some() => digest,
            None => 0,
        };
        owner ^ shared_account(scope.id)
    }

    /// True if calls that wait for the same account may have to pass different accounts after it, so that one account
    /// can have several queues. Each queue must then record its first call as its [`Head`](super::Head), even while it
    /// is the only queue. Otherwise calls with other later accounts that always fit would overtake it for ever.
    pub(crate) fn routes_fork(&self) -> bool {
        let mut scopes = self.setup.scopes.iter().filter(|it| !it.limits.is_empty());
        let has_first = scopes.next().is_some();
        (has_first && self.providers.is_following())
            || scopes.any(|scope| scope.only.is_some() || scope.label().is_some())
    }

    /// Lists the accounts that count a call with this tenant, priority and labels, narrowest first.
    pub(crate) fn route(
        &self,
        tenant: &TenantName,
        priority: &PriorityName,
        labels: &Labels,
    ) -> AccountRoute {
        let (digest, provider) = (self.digest_of(tenant), self.providers.key_of(labels));
        let (mut stops, mut shared) = self.stops((tenant, priority), digest, labels, provider);
        if self.providers.names_upstream(labels) {
            shared = self.shared_by_model(priority, labels);
        }
        let mut later = 0;
        for stop in stops.iter_mut().rev() {
            later = chain(later, stop.account);
            stop.queue = later;
        }
        AccountRoute {
            labels: labels.clone(),
            digest,
            stops,
            shared,
            routed: None,
        }
    }

    /// The stops of a call with this `provider` account, still without their queues, and its [`AccountRoute::shared`].
    #[inline(always)]
    pub(super) fn stops(
        &self,
        (tenant, priority): (&TenantName, &PriorityName),
        digest: u128,
        labels: &Labels,
        provider: Option<AccountKey>,
    ) -> (Vec<Stop>, u128) {
        let (mut stops, mut shared) = (Vec::new(), 0);
        for (position, scope) in self.setup.scopes.iter().enumerate() {
            if scope.limits.is_empty()
                || scope.selects(Some(priority), labels, self.rules) != Some(true)
            {
                continue;
            }
            let account = self.account_in(scope, tenant, digest, labels);
            let is_shared = scope.each.is_none();
            if is_shared && scope.only.is_some() {
                shared = chain(shared, account);
            }
            stops.push(Stop {
                scope: position,
                account,
                queue: 0,
                is_shared,
            });
        }
        if let Some(account) = provider {
            let is_narrower = |stop: &Stop| {
                self.setup
                    .scopes
                    .get(stop.scope)
                    .is_some_and(Scope::is_narrow)
            };
            let stop = Stop {
                scope: PROVIDER_SCOPE,
                account,
                queue: 0,
                is_shared: true,
            };
            stops.insert(stops.partition_point(is_narrower), stop);
            shared = chain(shared, account);
        }
        (stops, shared)
    }
}
