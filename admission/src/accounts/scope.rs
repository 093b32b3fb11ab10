//! Which accounts count a call.

use super::provider::PROVIDER_SCOPE;
use super::{Accounts, QueueId};
use crate::collections::hash::keyed;
use crate::encoding::codec::canonical;
use crate::{Extent, LabelName, LabelValue, Labels, Policy, PriorityName, ScopedLimit, TenantName};
use std::collections::BTreeSet;

/// Stands for a scope with a tenant and a value. It is made of keyed digests, so callers cannot cause collisions.
pub(super) type AccountKey = u128;

/// An odd number with evenly mixed bits, by which ids are spread over all keys.
const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// The `each` and `only` of some limits.
#[derive(Debug)]
pub(super) struct Scope {
    /// Part of the keys of its accounts. It stays when values are added to `only` or removed, and so does their use.
    pub(super) id: u64,
    pub(super) each: Option<LabelName>,
    pub(super) only: Option<(LabelName, BTreeSet<LabelValue>)>,
    /// Positions of its limits in the policy.
    pub(super) limits: Vec<usize>,
}

canonical!(Scope {
    id,
    each,
    only,
    limits
});

/// Whom a call is for, under the policy in force.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) tenant: &'a TenantName,
    /// Keyed digest of the tenant.
    pub(crate) digest: u128,
    pub(crate) labels: &'a Labels,
}

/// The accounts that count a call.
#[derive(Debug)]
pub(crate) struct AccountRoute {
    pub(crate) labels: Labels,
    /// Keyed digest of the tenant.
    pub(crate) digest: u128,
    /// In the order in which the call passes them.
    pub(crate) stops: Vec<Stop>,
    /// Stands for the accounts that it shares with other tenants, but not with all calls; 0 without any.
    pub(crate) shared: u128,
}

/// One account of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    /// Position of its scope.
    pub(super) scope: usize,
    pub(super) account: AccountKey,
    /// Stands for this account and all later ones.
    pub(crate) queue: QueueId,
    /// True if it counts the calls of all tenants.
    pub(crate) is_shared: bool,
}

canonical!(Stop {
    scope,
    account,
    queue,
    is_shared
});

impl AccountRoute {
    pub(crate) fn caller<'a>(&'a self, policy: &'a Policy, tenant: &'a TenantName) -> Caller<'a> {
        Caller {
            policy,
            tenant,
            digest: self.digest,
            labels: &self.labels,
        }
    }
}

impl Scope {
    /// The scope of a limit, which it does not list yet.
    pub(super) fn of(id: u64, limit: &ScopedLimit) -> Scope {
        let only = limit
            .selector()
            .map(|(label, values)| (label.clone(), values.clone()));
        Scope {
            id,
            each: limit.each.clone(),
            only,
            limits: Vec::new(),
        }
    }

    pub(super) fn is_that_of(&self, limit: &ScopedLimit) -> bool {
        self.each == limit.each
            && self.only.as_ref().map(|(label, values)| (label, values)) == limit.selector()
    }

    /// True if it divides calls as the other does, and has counted some that the other selects by name.
    pub(super) fn overlaps(&self, other: &Scope) -> bool {
        self.each == other.each
            && match (&self.only, &other.only) {
                (Some((label, values)), Some((other, others))) => {
                    label == other && !values.is_disjoint(others)
                }
                (None, _) | (_, None) => true,
            }
    }

    /// Orders the scopes of a route. A call waits for what is its own before it takes a place in what others need.
    pub(super) fn breadth(&self) -> u8 {
        match (&self.each, &self.only) {
            (Some(_), _) if self.label().is_some() => 0,
            (Some(_), _) => 1,
            (None, Some(_)) => 2,
            (None, None) => 3,
        }
    }

    /// False if it has one account for all calls.
    fn is_narrow(&self) -> bool {
        self.each.is_some() || self.only.is_some()
    }

    /// The label for each of whose values it has an account.
    pub(super) fn label(&self) -> Option<&LabelName> {
        self.each
            .as_ref()
            .filter(|each| each.as_str() != LabelName::TENANT)
    }

    pub(super) fn extent(&self) -> Extent {
        Extent {
            room_in: None,
            dimension: None,
            each: self.each.clone(),
            only: self.only.as_ref().map(|(label, _)| label.clone()),
        }
    }

    /// Whether it counts calls with this priority and these labels; `None` if they lack what it selects by.
    pub(super) fn selects(&self, priority: Option<&PriorityName>, labels: &Labels) -> Option<bool> {
        let Some((label, values)) = &self.only else {
            return Some(true);
        };
        if label.as_str() == LabelName::PRIORITY {
            return Some(values.contains(priority?.as_str()));
        }
        labels.get(label).map(|value| values.contains(value))
    }
}

/// The key of the one account of a scope without `each`.
pub(super) fn shared_account(scope: u64) -> AccountKey {
    u128::from(scope).wrapping_add(1).wrapping_mul(SPREAD)
}

impl Accounts {
    pub(crate) fn digest_of(&self, tenant: &TenantName) -> u128 {
        keyed(self.secret(), b't', [tenant.as_str().as_bytes()])
    }

    /// The account of a tenant, whose `digest` is given, in a scope.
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

    /// True if calls of one account can go on to different ones. Even a lone queue then needs its head, or calls of
    /// another route that always fit would pass it for ever.
    pub(crate) fn routes_fork(&self) -> bool {
        let mut scopes = self.setup.scopes.iter().filter(|it| !it.limits.is_empty());
        let has_first = scopes.next().is_some();
        (has_first && self.providers.is_following())
            || scopes.any(|scope| scope.only.is_some() || scope.label().is_some())
    }

    /// The route of a call.
    pub(crate) fn route(
        &self,
        tenant: &TenantName,
        priority: &PriorityName,
        labels: &Labels,
    ) -> AccountRoute {
        let digest = self.digest_of(tenant);
        let (mut stops, mut shared) = (Vec::new(), 0);
        for (position, scope) in self.setup.scopes.iter().enumerate() {
            if scope.limits.is_empty() || scope.selects(Some(priority), labels) != Some(true) {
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
        if let Some(account) = self.providers.key_of(labels) {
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
        }
    }
}

/// Stands for a list of accounts with one more.
fn chain(others: u128, account: AccountKey) -> u128 {
    (others ^ account).wrapping_mul(SPREAD).rotate_left(61)
}
