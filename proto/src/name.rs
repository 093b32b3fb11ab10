//! A common interface for all kinds of names.

use crate::name_cache::NameCache;
use weir_admission::{
    DimensionName, LabelName, LabelValue, LimitName, NameError, Principal, PriorityName,
    ProviderName, RegionName, TargetName, TenantName, TierName, ZoneName,
};

/// A kind of name.
pub(crate) trait Name: Clone {
    /// Checks a text.
    fn check(text: &str) -> Result<Self, NameError>;
    /// The text.
    fn text(&self) -> &str;
    /// Gets the name from the cache, or checks the text.
    fn read(names: &mut NameCache, text: &str) -> Result<Self, NameError>;
}

macro_rules! name {
    ($($kind:ident: $among:ident),+) => {$(
        impl Name for $kind {
            fn check(text: &str) -> Result<Self, NameError> {
                $kind::new(text)
            }

            fn text(&self) -> &str {
                self.as_str()
            }

            fn read(names: &mut NameCache, text: &str) -> Result<Self, NameError> {
                let known = names.$among.find(text.as_bytes());
                known.map_or_else(|| names.$among.check(text), Ok)
            }
        }
    )+};
}

name!(
    TargetName: targets,
    TenantName: tenants,
    PriorityName: priorities,
    DimensionName: dimensions,
    LimitName: limits,
    RegionName: regions,
    LabelName: labels,
    LabelValue: values,
    TierName: tiers,
    ZoneName: zones,
    ProviderName: providers,
    Principal: principals
);
