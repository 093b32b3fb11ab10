//! A tenant's own caps in limits that have left the policy, which hold again if those limits return.

use crate::encoding::codec::canonical;
use crate::{DimensionName, LabelName, LimitName, Micros, ScopedLimit, UpdateTenant};
use std::collections::BTreeMap;

/// A tenant's own caps, by the names of their limits.
pub(crate) type OwnCaps = BTreeMap<LimitName, u64>;

/// A tenant's own caps in limits that have left the policy.
#[derive(Clone, Debug, Default)]
pub(crate) struct PastCaps {
    /// The dormant caps, oldest first.
    pub(crate) dormant: Vec<PastCap>,
    /// One for each limit that left or got another period in the last change,
    /// if the tenant had any cap then and none was set since.
    pub(crate) before_change: Vec<PastCap>,
}

/// What a tenant had in a limit that has left the policy.
#[derive(Clone, Debug)]
pub(crate) struct PastCap {
    pub(crate) limit: LimitName,
    dimension: DimensionName,
    each: Option<LabelName>,
    per: Option<Micros>,
    /// `None` if it had no cap of its own.
    pub(crate) cap: Option<u64>,
}

canonical!(PastCaps {
    dormant,
    before_change
});
canonical!(PastCap {
    limit,
    dimension,
    each,
    per,
    cap
});

impl PastCaps {
    pub(crate) fn is_empty(&self) -> bool {
        self.dormant.is_empty() && self.before_change.is_empty()
    }

    /// Those that still hold after an operator's update of the tenant.
    pub(crate) fn after(&self, update: &UpdateTenant) -> PastCaps {
        let mut past = self.clone();
        (past.dormant).retain(|it| update.caps.get(&it.limit) != Some(&None));
        past.before_change.retain(|_| update.caps.is_empty());
        past
    }
}

impl PastCap {
    pub(crate) fn of(limit: &ScopedLimit, caps: &OwnCaps) -> PastCap {
        PastCap {
            limit: limit.name.clone(),
            dimension: limit.dimension.clone(),
            each: limit.each.clone(),
            per: limit.nominal_period(),
            cap: caps.get(&limit.name).copied(),
        }
    }

    pub(crate) fn is_for(&self, limit: &ScopedLimit) -> bool {
        self.limit == limit.name && self.fits(limit)
    }

    pub(crate) fn fits(&self, limit: &ScopedLimit) -> bool {
        (&self.dimension, &self.each) == (&limit.dimension, &limit.each)
            && (self.cap == Some(0) || self.per == limit.nominal_period())
    }
}
