//! Finds the accounts that count a call, from its tenant, its priority and its labels.

use super::provider::PROVIDER_SCOPE;
use super::{Accounts, QueueId};
use crate::collections::hash::keyed;
use crate::encoding::codec::canonical;
use crate::{Extent, LabelName, LabelValue, Labels, Policy, PriorityName, ScopedLimit, TenantName};
use std::collections::BTreeSet;

/// Identifies an account by its scope, tenant and label value. It is made of keyed digests, so callers cannot choose
/// names that collide.
pub(super) type AccountKey = u128;

/// An odd multiplier with evenly mixed bits, which spreads small ids over the whole range of account keys.
const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// Which calls some limits count together: the `each` and `only` that those limits have in common.
#[derive(Debug)]
pub(super) struct Scope {
    /// The scope's id, which is part of the keys of its accounts. It stays the same when values are added to `only` or
    /// removed from it, so the accounts keep their use.
    pub(super) id: u64,
    /// The label, or `tenant`, for each of whose values the scope has an account. `None` for one shared account.
    pub(super) each: Option<LabelName>,
    /// The label and the values that a call must have to be counted. `None` if all calls are counted.
    pub(super) only: Option<(LabelName, BTreeSet<LabelValue>)>,
    /// The indexes, in the policy's `scoped_limits`, of the limits that have this scope.
    pub(super) limits: Vec<usize>,
}

canonical!(Scope {
    id,
    each,
    only,
    limits
});

/// The tenant and the labels of a call, with the policy in force. Together they determine the caps of the call's
/// accounts.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) tenant: &'a TenantName,
    /// The keyed digest of the tenant's name.
    pub(crate) digest: u128,
    pub(crate) labels: &'a Labels,
}

/// The accounts that count a call, in the order in which the call waits for them.
#[derive(Debug)]
pub(crate) struct AccountRoute {
    pub(crate) labels: Labels,
    /// The keyed digest of the tenant's name.
    pub(crate) digest: u128,
    /// One stop for each account, from the narrowest to the broadest.
    pub(crate) stops: Vec<Stop>,
    /// A hash of the accounts that the call shares with other tenants but not with all calls, such as a model's. It is
    /// 0 if the call has no such account.
    pub(crate) shared: u128,
}

/// One account on a call's route, with the queue in which the call waits for that account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    /// The index of the account's scope in `Setup::scopes`, or [`PROVIDER_SCOPE`] for a provider account.
    pub(super) scope: usize,
    pub(super) account: AccountKey,
    /// The queue in which the call waits here. Its id is a hash of this account and of all later ones on the route.
    pub(crate) queue: QueueId,
    /// True if the account counts the calls of all tenants together.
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
    /// Creates a scope with the `each` and `only` of a limit. Its list of limits is still empty.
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

    /// True if the limit has exactly this scope's `each` and `only`.
    pub(super) fn is_that_of(&self, limit: &ScopedLimit) -> bool {
        self.each == limit.each
            && self.only.as_ref().map(|(label, values)| (label, values)) == limit.selector()
    }

    /// True if both scopes have the same `each`, and their `only` select common calls: one of them has no `only`, or
    /// they name the same label and have a value in common.
    pub(super) fn overlaps(&self, other: &Scope) -> bool {
        self.each == other.each
            && match (&self.only, &other.only) {
                (Some((label, values)), Some((other, others))) => {
                    label == other && !values.is_disjoint(others)
                }
                (None, _) | (_, None) => true,
            }
    }

    /// The scope's rank on a route, from 0 (an account for each label value) to 3 (one account for all calls). Narrow
    /// scopes come first, so that a call waits for its own accounts before it takes a place in one that others need.
    pub(super) fn breadth(&self) -> u8 {
        match (&self.each, &self.only) {
            (Some(_), _) if self.label().is_some() => 0,
            (Some(_), _) => 1,
            (None, Some(_)) => 2,
            (None, None) => 3,
        }
    }

    /// True if the scope has an `each` or an `only`, and false if it has one account for all calls.
    fn is_narrow(&self) -> bool {
        self.each.is_some() || self.only.is_some()
    }

    /// The label for each of whose values the scope has an account. `None` if `each` is missing or is `tenant`.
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

    /// Whether the scope's `only` matches a call with this priority and these labels. `None` if the label or the
    /// priority that `only` names is not given.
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

/// The key of the single account of a scope without `each`, from the scope's id.
pub(super) fn shared_account(scope: u64) -> AccountKey {
    u128::from(scope).wrapping_add(1).wrapping_mul(SPREAD)
}

impl Accounts {
    pub(crate) fn digest_of(&self, tenant: &TenantName) -> u128 {
        keyed(self.secret(), b't', [tenant.as_str().as_bytes()])
    }

    /// The key of the account in which a scope counts the calls of this tenant with these labels. `digest` is the keyed
    /// digest of the tenant's name.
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

    /// True if calls that share an account can have different accounts later on their routes, so that one account can
    /// have several queues. Each queue must then publish its [`Head`](super::Head), even while it is the only one.
    /// Otherwise calls on another route that always fit would overtake it for ever.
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

/// Adds one account to the hash of a list of accounts. The hash of the empty list is 0.
fn chain(others: u128, account: AccountKey) -> u128 {
    (others ^ account).wrapping_mul(SPREAD).rotate_left(61)
}
