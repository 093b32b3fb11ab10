//! Finds the accounts that count a call, from its tenant, its priority and its labels.

use super::provider::PROVIDER_SCOPE;
use super::{Accounts, QueueId, Routed};
use crate::collections::hash::keyed;
use crate::encoding::codec::canonical;
use crate::types::pattern::{have_common_match, matches_any};
use crate::{
    Extent, LabelName, LabelValue, Labels, Policy, PriorityName, Rules, ScopedLimit, TenantName,
};
use std::collections::BTreeSet;

/// Identifies an account, which holds the use of one scope's limits by one tenant, by one label value within a tenant, or
/// by all tenants together. A provider's account has such a key too.
/// It is made of hashes under a secret key, so callers cannot choose names that collide.
pub(super) type AccountKey = u128;

/// An odd multiplier with evenly mixed bits, which spreads small ids over the whole range of account keys.
const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// The multiplier that undoes [`SPREAD`]. Each step of Newton's method doubles the number of bits that are right.
const GATHER: u128 = {
    let mut inverse = SPREAD;
    while SPREAD.wrapping_mul(inverse) != 1 {
        inverse = inverse.wrapping_mul(2u128.wrapping_sub(SPREAD.wrapping_mul(inverse)));
    }
    inverse
};

/// Which calls some limits count together. `only` selects the calls, and `each` divides them into one account for each
/// tenant or label value. Limits with equal settings have the same scope.
#[derive(Clone, Debug)]
pub(super) struct Scope {
    /// The scope's id, which is part of the keys of its accounts. It survives a policy change that adds or removes some
    /// values of the `only` filter, so the accounts keep their use.
    pub(super) id: u64,
    /// What the scope keeps separate accounts for: each tenant if this is `tenant`, and otherwise each value of this
    /// label within each tenant. `None` for one account that all tenants share.
    pub(super) each: Option<LabelName>,
    /// A label, and the values of which a call must have one to be counted. The label `priority` stands for the call's
    /// priority. `None` if all calls are counted.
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
    /// The hash of the tenant's name under the target's secret key.
    pub(crate) digest: u128,
    pub(crate) labels: &'a Labels,
}

/// The accounts that count a call, in the order in which the call waits for them.
#[derive(Debug)]
pub(crate) struct AccountRoute {
    pub(crate) labels: Labels,
    /// The hash of the tenant's name under the target's secret key.
    pub(crate) digest: u128,
    /// The accounts that count the call, each with its queue, from the narrowest (one label value) to the broadest (all
    /// calls).
    pub(crate) stops: Vec<Stop>,
    /// A hash of the call's accounts that tenants share but that count only some calls, such as one model's; 0 if it
    /// has none. It is mixed into the tenant's key in the fair queue, so that a backlog for one model does not delay
    /// another.
    pub(crate) shared: u128,
    /// `None` unless the rules have chosen the label `provider`.
    pub(crate) routed: Option<Box<Routed>>,
}

/// One of the accounts that a call has to pass in turn, with the queue in which the call waits for that account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    /// The index of the account's scope in `Setup::scopes`, or [`PROVIDER_SCOPE`] for an account that follows the
    /// provider's limits and so has no scope.
    pub(super) scope: usize,
    pub(super) account: AccountKey,
    /// The queue in which the call waits for this account. Its id is a hash of this account and of all accounts that
    /// the call has to pass after it.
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
    /// The upstream that the rules have chosen; `None` if the call is not routed.
    pub(crate) fn upstream(&self) -> Option<&LabelValue> {
        self.routed.as_ref()?;
        self.labels.named(LabelName::PROVIDER)
    }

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

    /// True if the limit belongs to this scope: it selects the same calls (`only`) and divides them into accounts in
    /// the same way (`each`).
    pub(super) fn is_that_of(&self, limit: &ScopedLimit) -> bool {
        self.each == limit.each
            && self.only.as_ref().map(|(label, values)| (label, values)) == limit.selector()
    }

    /// True if both scopes divide calls into accounts in the same way (`each`), and their `only` filters overlap: one
    /// has no filter, or both name the same label and have a value in common. Filters on different labels do not
    /// overlap.
    pub(super) fn overlaps(&self, other: &Scope) -> bool {
        self.each == other.each
            && match (&self.only, &other.only) {
                (Some((label, values)), Some((other, others))) => {
                    label == other && !values.is_disjoint(others)
                }
                (None, _) | (_, None) => true,
            }
    }

    /// Like [`Scope::overlaps`], but the filters may also have a value in common through a date or a pattern.
    pub(super) fn shares_calls(&self, other: &Scope, rules: Rules) -> bool {
        let mut filters = self.only.iter().zip(&other.only);
        self.overlaps(other)
            || (rules.matches_patterns()
                && self.each == other.each
                && filters
                    .any(|(one, other)| one.0 == other.0 && have_common_match(&one.1, &other.1)))
    }

    /// How many calls share one of the scope's accounts: 0 for one label value, 1 for one tenant, 2 for all that `only`
    /// selects, 3 for all calls. A call waits for narrow accounts first, before it takes a place in one that others
    /// need.
    pub(super) fn breadth(&self) -> u8 {
        match (&self.each, &self.only) {
            (Some(_), _) if self.label().is_some() => 0,
            (Some(_), _) => 1,
            (None, Some(_)) => 2,
            (None, None) => 3,
        }
    }

    /// True if the scope has separate accounts for tenants or label values (`each`), or counts only some calls
    /// (`only`). False if it has one account for all calls.
    fn is_narrow(&self) -> bool {
        self.each.is_some() || self.only.is_some()
    }

    /// The label for each of whose values the scope has an account. `None` if it has one account for each tenant, or a
    /// single one for all.
    pub(super) fn label(&self) -> Option<&LabelName> {
        self.each
            .as_ref()
            .filter(|each| each.as_str() != LabelName::TENANT)
    }

    pub(super) fn extent(&self) -> Extent {
        Extent {
            each: self.each.clone(),
            only: self.only.as_ref().map(|(label, _)| label.clone()),
            ..Extent::default()
        }
    }

    /// Whether the scope counts a call with this priority and these labels; always true if it has no `only` filter.
    /// `None` if the filter needs a label or a priority that is not given.
    pub(super) fn selects(
        &self,
        priority: Option<&PriorityName>,
        labels: &Labels,
        rules: Rules,
    ) -> Option<bool> {
        let Some((label, values)) = &self.only else {
            return Some(true);
        };
        if label.as_str() == LabelName::PRIORITY {
            return Some(values.contains(priority?.as_str()));
        }
        let value = labels.get(label)?;
        Some(if rules.matches_patterns() {
            matches_any(values, value.as_str())
        } else {
            values.contains(value)
        })
    }
}

/// The key of the single account that all tenants share in the scope with the id `scope`. In a scope with separate
/// accounts, each key is this value XOR the hash of the account's owner.
pub(super) fn shared_account(scope: u64) -> AccountKey {
    u128::from(scope).wrapping_add(1).wrapping_mul(SPREAD)
}

/// True if this is the [`shared_account`] of some scope, even of one that is gone. Any other key is a keyed hash, which passes
/// with a chance of 2^-64.
pub(super) fn is_shared_account(key: AccountKey) -> bool {
    u64::try_from(key.wrapping_mul(GATHER)).is_ok()
}

fn tenant_digest(secret: u128, tenant: &TenantName) -> u128 {
    keyed(secret, b't', [tenant.as_str().as_bytes()])
}

impl Accounts {
    pub(crate) fn digest_of(&self, tenant: &TenantName) -> u128 {
        tenant_digest(self.secret(), tenant)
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

/// Adds `account` to `others`, the hash of a list of accounts, and returns the new hash. The hash of the empty list is
/// 0.
pub(super) fn chain(others: u128, account: AccountKey) -> u128 {
    (others ^ account).wrapping_mul(SPREAD).rotate_left(61)
}
