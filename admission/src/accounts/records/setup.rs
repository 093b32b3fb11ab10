//! A target's scoped limits and scopes, without the use of single accounts.

use super::limit::Tracked;
use super::scope::{AccountKey, Scope};
use crate::TenantName;
use crate::encoding::codec::canonical;
use crate::types::time::Time;
use std::collections::BTreeSet;

/// A target's scoped limits and their scopes, which say which calls count together. The use of single accounts is not
/// here, but in [`Table`](crate::accounts::table::Table).
#[derive(Debug, Default)]
pub(crate) struct Setup {
    /// The secret key with which tenant names and label values are hashed. It is copied from the shard at the target's
    /// first policy under rules that have accounts, or by an upgrade. It is `None` until then, and never changes afterwards.
    pub(crate) secret: Option<u128>,
    /// The scopes (`each` and `only`) of the current policy's limits, narrowest first, as a call waits for them. After
    /// them come the scopes that only removed limits still have.
    pub(crate) scopes: Vec<Scope>,
    /// The state of each scoped limit, at the same index as the limit has in `policy.scoped_limits`.
    pub(crate) limits: Vec<Tracked>,
    /// Limits that a policy change has removed, each with the time by which its use has expired. Calls are not charged
    /// to them. They are kept so that a later policy that brings one back continues with its use.
    pub(crate) retired: Vec<(Time, Tracked)>,
    /// The last id that was given to a scope or a limit. The next one gets this plus one.
    pub(crate) next_id: u64,
    /// The days other than the first that any tenant has had as its billing day.
    pub(crate) billing_days: BTreeSet<u8>,
    /// `None` once all accounts have been compared with the thresholds of the policy in force.
    pub(crate) review: Option<Review>,
}

/// How far the accounts have been compared with the thresholds of a new policy.
#[derive(Debug, Default)]
pub(crate) struct Review {
    /// The last account that was; `None` before the first.
    pub(crate) last: Option<(TenantName, AccountKey)>,
}

canonical!(Setup {
    secret,
    scopes,
    limits,
    retired,
    next_id; V5: billing_days, review
});
canonical!(Review { last });

impl Setup {
    pub(crate) fn scope(&self, limit: &Tracked) -> Option<&Scope> {
        self.scopes.iter().find(|scope| scope.id == limit.scope)
    }

    /// Finds the limit with this id among the limits in force and the retired ones.
    pub(crate) fn limit(&self, id: u64) -> Option<&Tracked> {
        let retired = self.retired.iter().map(|(_, limit)| limit);
        self.limits
            .iter()
            .chain(retired)
            .find(|limit| limit.id == id)
    }
}
