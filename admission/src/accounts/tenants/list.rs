//! Lists the tenants that have terms or accounts, and the members of one of them.

use crate::accounts::Accounts;
use crate::accounts::records::Whose;
use crate::lean::Tree as _;
use crate::types::time::Time;
use crate::{Labels, LimitLeft, Page, Policy, TenantName, TenantView, ValueCap};
use std::collections::BTreeSet;

impl Accounts {
    /// See [`State::tenant_names`](crate::State::tenant_names).
    pub(crate) fn tenant_names(&self, from: Option<&TenantName>, most: usize) -> Vec<&TenantName> {
        let with_accounts = self.table.by_tenant().tenants(from).take(most);
        let all = with_accounts.chain(self.terms.names().tenants(from).take(most));
        BTreeSet::of(all).into_iter().take(most).collect()
    }

    /// See [`State::unnamed_accounts`](crate::State::unnamed_accounts).
    pub(crate) fn unnamed(&self) -> u64 {
        self.table.unnamed() as u64
    }

    /// See [`State::tenant`](crate::State::tenant).
    pub(crate) fn tenant(&self, now: Time, policy: &Policy, tenant: &TenantName) -> TenantView {
        let caller = self.caller(policy, tenant, &Labels::NONE);
        let record = self.terms.get(caller.digest);
        let limits = self.setup.limits.iter().zip(&policy.scoped_limits);
        let own = limits.filter(|(_, it)| it.each.is_some() && it.member_label().is_none());
        let has_account = |key: &u128| {
            self.table
                .get(*key)
                .is_some_and(|it| !it.all_kept().is_empty())
        };
        TenantView {
            name: tenant.clone(),
            is_known: record.is_some()
                || self.table.by_tenant().count(tenant, 1) > 0
                || self.own_accounts(caller).iter().any(has_account),
            tier: self.tier(policy, (tenant, caller.digest)).cloned(),
            terms: record.map(|it| it.terms.clone()).unwrap_or_default(),
            limits: own
                .filter_map(|it| self.left_for(now, caller, it))
                .collect(),
        }
    }

    /// See [`State::members`](crate::State::members).
    pub(crate) fn members(
        &self,
        now: Time,
        policy: &Policy,
        tenant: &TenantName,
        (from, most): (u128, usize),
    ) -> Page<LimitLeft> {
        let (digest, mut items) = (self.digest_of(tenant), Vec::new());
        let mut keys = self.table.by_tenant().of(tenant, from);
        let accounts = keys.by_ref().take(most.max(1));
        for account in accounts.filter_map(|key| self.table.get(key)) {
            let whose = Whose {
                tenant,
                digest,
                value: account.names().and_then(|it| it.value.as_ref()),
            };
            let limits = self.setup.limits.iter().zip(&policy.scoped_limits);
            let limits = limits.filter(|(tracked, limit)| {
                limit.member_label().is_some() && account.kept(tracked.id).is_some()
            });
            items.extend(
                limits.filter_map(|it| self.left_in(now, policy, it, (whose, Some(account)))),
            );
        }
        let next = keys.next();
        Page { items, next }
    }

    /// See [`State::value_caps`](crate::State::value_caps).
    pub(crate) fn value_caps(&self, policy: &Policy, tenant: &TenantName) -> Vec<ValueCap> {
        let record = self.terms.get(self.digest_of(tenant));
        let lists = policy.scoped_limits.iter().filter_map(|limit| {
            let caps = record?.value_caps.of(limit)?.iter();
            Some(caps.map(|(value, cap)| ValueCap {
                limit: limit.name.clone(),
                value: value.clone(),
                cap: *cap,
            }))
        });
        lists.flatten().collect()
    }
}
