//! What an operator sets for one tenant, without changing the policy.

use crate::{LabelName, Labels, LimitName, TargetName, TenantName, TierName};
use std::collections::{BTreeMap, BTreeSet};

/// Changes a tenant's terms and resets its use, all or nothing. Its terms outlast changes of the policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateTenant {
    /// The target.
    pub target: TargetName,
    /// The tenant. It need not have called yet.
    pub tenant: TenantName,
    /// The tenant's tier from now on, instead of the one in the policy. `Some(None)` returns to the policy's, and
    /// `None` changes nothing.
    pub tier: Option<Option<TierName>>,
    /// The tenant's own caps in limits with `each`; `None` removes one. Limits that are not listed keep theirs.
    pub caps: BTreeMap<LimitName, Option<u64>>,
    /// The limits with `each` whose use is forgotten.
    pub reset: BTreeSet<LimitName>,
    /// Whether that is done in all limits with `each`, except slots, which are held by running calls. Where a limit has an
    /// account for each value of a label that `labels` lacks, only the account of the calls without that label is reset.
    pub reset_all: bool,
    /// Selects the account that is reset where a limit has one for each value of a label.
    pub labels: Labels,
}

/// The tier and the caps that are set for one tenant outside the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The tenant's tier, instead of the one in the policy.
    pub tier: Option<TierName>,
    /// The tenant's own caps, in units.
    pub caps: BTreeMap<LimitName, u64>,
}

/// The answer to an [`UpdateTenant`]. All but the first have changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantOutcome {
    /// The tenant's terms from now on.
    Updated(Terms),
    /// The policy has no such tier.
    TierUnknown(TierName),
    /// The policy has no limit of this name with `each`.
    LimitUnknown(LimitName),
    /// This limit counts slots, which cannot be reset.
    NotResettable(LimitName),
    /// This limit has an account for each value of the label, and the update names none.
    LabelMissing(LimitName, LabelName),
    /// [`TENANT_TERMS_MAX`](crate::limits::TENANT_TERMS_MAX) other tenants have terms.
    Full,
}
