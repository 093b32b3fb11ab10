//! The service tier of a call, whose names differ between providers.

use crate::limits::TIER_BYTES_MAX;

/// What Google puts before the name of a tier.
const PREFIXES: [&str; 2] = ["on_demand_", "service_tier_"];
/// The names of the tier that a call gets unless it asks for another.
const STANDARD: [&str; 7] = [
    "standard",
    "default",
    "on_demand",
    "auto",
    "standard_only",
    "unspecified",
    "traffic_type_unspecified",
];

/// The tiers for which providers list other prices than the standard ones.
const WITH_LIST_PRICES: [&str; 6] = ["batch", "flex", "priority", "balanced", "fast", "ultrafast"];
/// What Anthropic reports as the region of a call that was not kept in one.
const ANY_REGION: [&str; 2] = ["global", "not_available"];

/// A service tier. The default is the standard one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Tier {
    /// The name in lower case, which is empty for the standard tier.
    bytes: [u8; TIER_BYTES_MAX],
    length: u8,
}

impl Default for Tier {
    fn default() -> Tier {
        Tier {
            bytes: [0; TIER_BYTES_MAX],
            length: 0,
        }
    }
}

impl Tier {
    /// The tier that transports name for a call to the Decisions API, whose output is free.
    pub const DECISIONS: &str = "decisions";
    /// The region that transports name for a call to a regional endpoint.
    pub const REGIONAL: &str = "regional";

    /// The tier with this name, in any case and any provider's spelling. Only [`TIER_BYTES_MAX`] bytes of it count.
    pub fn named(name: &str) -> Tier {
        let bare = PREFIXES.into_iter().find_map(|prefix| {
            let (start, rest) = name.split_at_checked(prefix.len())?;
            start.eq_ignore_ascii_case(prefix).then_some(rest)
        });
        let name = match bare.unwrap_or(name) {
            name if STANDARD.iter().any(|it| it.eq_ignore_ascii_case(name)) => "",
            name if name.eq_ignore_ascii_case("batches") => "batch",
            name => name,
        };
        let mut tier = Tier::default();
        let bytes = name.bytes().take(name.floor_char_boundary(TIER_BYTES_MAX));
        for (slot, byte) in tier.bytes.iter_mut().zip(bytes) {
            *slot = byte.to_ascii_lowercase();
            tier.length += 1;
        }
        tier
    }

    /// The tier's usual name, such as `standard`, `flex`, `priority` or `batch`.
    pub fn name(&self) -> &str {
        let bytes = self.bytes.get(..self.length.into()).unwrap_or_default();
        let name = std::str::from_utf8(bytes).ok().filter(|it| !it.is_empty());
        name.unwrap_or("standard")
    }

    /// True if a row's `service_tier` holds for a call in this tier and `region`. It names one of the two, or both, as in
    /// `batch+us`.
    pub(crate) fn meets(&self, region: &Tier, condition: &str) -> bool {
        Tier::all_in(condition).all(|it| it == *self || (it == *region && !region.is_standard()))
    }

    /// The tier and the region that a row's `service_tier` names.
    pub fn all_in(condition: &str) -> impl Iterator<Item = Tier> {
        condition.split('+').map(|it| Tier::named(it.trim()))
    }

    pub(crate) fn has_list_prices(&self) -> bool {
        WITH_LIST_PRICES.contains(&self.name())
    }

    /// Of a region: true if the call was kept in it, which has a surcharge.
    pub(crate) fn is_one_region(&self) -> bool {
        !self.is_standard() && !ANY_REGION.contains(&self.name())
    }

    pub(crate) fn is_standard(&self) -> bool {
        self.length == 0
    }
}

impl std::fmt::Debug for Tier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
