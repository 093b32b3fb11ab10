//! Caches the names of a batch or frame, so that repeated ones share memory.
//!
//! Operations that arrive together use few targets, priorities and dimensions. A cached name costs a comparison
//! instead of a check and an allocation.

use crate::name::Name;
use weir_admission::limits::DIMENSIONS_MAX;
use weir_admission::{
    DimensionName, LabelName, LabelValue, LimitName, NameError, Principal, PriorityName,
    ProviderName, RegionName, TargetName, TenantName, TierName, ZoneName,
};

/// Recently used names by kind, for reading operations one after another.
#[derive(Debug, Default)]
pub struct NameCache {
    pub(crate) targets: Recent<TargetName, 4>,
    pub(crate) tenants: Recent<TenantName, 8>,
    pub(crate) principals: Recent<Principal, 2>,
    pub(crate) priorities: Recent<PriorityName, 4>,
    pub(crate) dimensions: Recent<DimensionName, DIMENSIONS_MAX>,
    pub(crate) limits: Recent<LimitName, 1>,
    pub(crate) regions: Recent<RegionName, 1>,
    pub(crate) labels: Recent<LabelName, 4>,
    pub(crate) values: Recent<LabelValue, 4>,
    pub(crate) tiers: Recent<TierName, 1>,
    pub(crate) zones: Recent<ZoneName, 1>,
    pub(crate) providers: Recent<ProviderName, 1>,
}

/// The last `SLOTS` distinct names of one kind.
#[derive(Debug)]
pub(crate) struct Recent<N, const SLOTS: usize> {
    slots: [Option<N>; SLOTS],
    oldest: usize,
}

impl<N, const SLOTS: usize> Default for Recent<N, SLOTS> {
    fn default() -> Self {
        Recent {
            slots: [const { None }; SLOTS],
            oldest: 0,
        }
    }
}

impl<N: Name, const SLOTS: usize> Recent<N, SLOTS> {
    /// Looks up a name by its bytes.
    pub(crate) fn find(&self, text: &[u8]) -> Option<N> {
        let mut known = self.slots.iter().flatten();
        known.find(|name| name.text().as_bytes() == text).cloned()
    }

    /// Checks a text that is not cached, and caches its name.
    pub(crate) fn check(&mut self, text: &str) -> Result<N, NameError> {
        let name = N::check(text)?;
        if let Some(slot) = self.slots.get_mut(self.oldest) {
            *slot = Some(name.clone());
            self.oldest = (self.oldest + 1) % SLOTS;
        }
        Ok(name)
    }
}
