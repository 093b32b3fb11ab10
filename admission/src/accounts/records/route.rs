//! The accounts that count one call, in the order in which it waits for them.

use super::scope::AccountKey;
use crate::encoding::codec::canonical;
use crate::estimate::Bounds;
use crate::types::time::Time;
use crate::{LabelName, LabelValue, Labels, Policy, Routing, TenantName};

/// The value of `Stop::scope`, which is otherwise an index into the target's scopes, that marks the account as one that
/// follows the provider's limits. No policy has so many scopes that this could be a real index.
pub(crate) const PROVIDER_SCOPE: usize = u16::MAX as usize;

/// Identifies a queue of calls that wait for one account. It is a hash of that account and of all accounts that the
/// queue's calls have to pass after it.
pub(crate) type QueueId = u128;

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
    pub(in crate::accounts) scope: usize,
    pub(in crate::accounts) account: AccountKey,
    /// The queue in which the call waits for this account. Its id is a hash of this account and of all accounts that
    /// the call has to pass after it.
    pub(crate) queue: QueueId,
    /// True if the account counts the calls of all tenants together.
    pub(crate) is_shared: bool,
}

/// What is needed to choose a waiting call's upstream again while its caller is away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Routed {
    pub(crate) routing: Routing,
    /// The bounds that its caller has named, without prices or reservations, which differ between upstreams.
    pub(crate) stated: Bounds,
    /// When the call first asked.
    pub(crate) asked_at: Time,
    /// When the call last moved; `None` if its caller has asked since.
    pub(crate) moved_at: Option<Time>,
    /// True if the call waits for room at its upstream, and another one matches it too.
    pub(crate) is_movable: bool,
}

canonical!(Stop {
    scope,
    account,
    queue,
    is_shared
});
canonical!(Routed {
    routing,
    stated,
    asked_at,
    moved_at,
    is_movable
});
canonical!(Routing {
    upstreams,
    avoid,
    affinity
});
canonical!(Bounds { lower, upper });

impl Stop {
    pub(crate) fn is_providers(self) -> bool {
        self.scope == PROVIDER_SCOPE
    }
}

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

    pub(in crate::accounts) fn provider_stop(&self) -> Option<Stop> {
        self.stops.iter().copied().find(|stop| stop.is_providers())
    }
}
