//! The caps that an operator has set for single members of one tenant.
//!
//! They follow their limit through changes of the policy as a tenant's own caps do. Those that no limit takes are dormant,
//! and hold again when a limit of their name, dimension, label and period returns.

use crate::encoding::codec::canonical;
use crate::{DimensionName, LabelName, LabelValue, LimitName, Micros, ScopedLimit};
use std::collections::BTreeMap;

/// The caps of a tenant's members. No list is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct ValueCaps {
    lists: BTreeMap<SetIn, BTreeMap<LabelValue, u64>>,
}

/// The limit for which some caps were set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SetIn {
    limit: LimitName,
    dimension: DimensionName,
    each: Option<LabelName>,
    per: Option<Micros>,
}

canonical!(ValueCaps { lists });
canonical!(SetIn {
    limit,
    dimension,
    each,
    per
});

impl SetIn {
    fn of(limit: &ScopedLimit) -> SetIn {
        SetIn {
            limit: limit.name.clone(),
            dimension: limit.dimension.clone(),
            each: limit.each.clone(),
            per: limit.nominal_period(),
        }
    }

    fn is(&self, limit: &ScopedLimit) -> bool {
        (&self.limit, &self.dimension, &self.each) == (&limit.name, &limit.dimension, &limit.each)
            && self.per == limit.nominal_period()
    }
}

impl ValueCaps {
    /// The number of caps, dormant ones included.
    pub(crate) fn len(&self) -> usize {
        self.lists.values().map(BTreeMap::len).sum()
    }

    /// The caps that hold in a limit.
    pub(crate) fn of(&self, limit: &ScopedLimit) -> Option<&BTreeMap<LabelValue, u64>> {
        let mut lists = self.lists.iter();
        lists.find(|(it, _)| it.is(limit)).map(|(_, caps)| caps)
    }

    pub(crate) fn get(&self, limit: &ScopedLimit, value: &LabelValue) -> Option<u64> {
        self.of(limit)?.get(value).copied()
    }

    pub(crate) fn set(&mut self, limit: &ScopedLimit, value: &LabelValue, cap: u64) {
        let caps = self.lists.entry(SetIn::of(limit)).or_default();
        caps.insert(value.clone(), cap);
    }

    /// Removes a member's cap under this name, dormant or not.
    pub(crate) fn remove(&mut self, limit: &LimitName, value: &LabelValue) {
        self.lists.retain(|it, caps| {
            if it.limit == *limit {
                caps.remove(value);
            }
            !caps.is_empty()
        });
    }

    /// Passes the caps on in a change of the policy. `successions` has each new limit with each of its predecessors. A member
    /// with caps in several of those gets the lowest.
    pub(crate) fn pass_on(&mut self, successions: &[(&ScopedLimit, &ScopedLimit)]) {
        let mut passed = ValueCaps::default();
        for (new, old) in successions {
            for (value, cap) in self.of(old).into_iter().flatten() {
                if new.takes_cap(old, *cap) && passed.get(new, value).is_none_or(|it| *cap < it) {
                    passed.set(new, value, *cap);
                }
            }
        }
        // A list that has moved as a whole leaves nothing behind that could come back out of date.
        let moved = successions
            .iter()
            .filter(|(new, old)| new.takes_cap(old, 1));
        moved.for_each(|(_, old)| _ = self.lists.remove(&SetIn::of(old)));
        for (limit, caps) in passed.lists {
            self.lists.entry(limit).or_default().extend(caps);
        }
    }
}
