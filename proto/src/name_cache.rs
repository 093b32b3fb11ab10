//! Caches the names of a batch or frame, so that repeated ones share memory.
//!
//! Operations that arrive together use few targets, priorities and dimensions. A cached name costs a comparison
//! instead of a check and an allocation.

use crate::name::Name;
use weir_admission::limits::DIMENSIONS_MAX;
use weir_admission::{
    DimensionName, LabelName, LabelValue, LimitName, NameError, Principal, PriorityName,
    ProviderName, RegionName, TargetName, TenantName, TierName, ZoneName, same_bytes,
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
    /// The names, each with whether it is ASCII.
    slots: [Option<(N, bool)>; SLOTS],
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
    #[inline(always)]
    pub(crate) fn find(&self, text: &[u8]) -> Option<N> {
        self.slot(text).map(|(name, _)| name.clone())
    }

    /// The name with these bytes, cached or not; `None` unless it is valid and ASCII.
    #[inline(always)]
    pub(crate) fn ascii(&mut self, text: &[u8]) -> Option<N> {
        match self.slot(text) {
            Some((name, is_ascii)) => is_ascii.then(|| name.clone()),
            None if text.is_ascii() => self.check(str::from_utf8(text).ok()?).ok(),
            None => None,
        }
    }

    #[inline(always)]
    fn slot(&self, text: &[u8]) -> Option<&(N, bool)> {
        let mut known = self.slots.iter().map_while(Option::as_ref);
        known.find(|(name, _)| same_bytes(name.text().as_bytes(), text))
    }

    /// Checks a text that is not cached, and caches its name.
    #[inline(never)]
    pub(crate) fn check(&mut self, text: &str) -> Result<N, NameError> {
        let name = N::check(text)?;
        if let Some(slot) = self.slots.get_mut(self.oldest) {
            *slot = Some((name.clone(), text.is_ascii()));
            self.oldest = (self.oldest + 1) % SLOTS;
        }
        Ok(name)
    }
}
