//! The service tier of a call, whose names differ between providers.

use crate::word::Word;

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

/// What Anthropic reports as the region of a call that was not kept in one.
const ANY_REGION: [&str; 2] = ["global", "not_available"];

/// A service tier. The default is the standard one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Tier(
    /// The name in lower case, which is empty for the standard tier.
    Word,
);

impl Tier {
    /// The tier that transports name for a call to the Decisions API, whose output is free.
    pub const DECISIONS: &str = "decisions";
    /// The region that transports name for a call to a regional endpoint.
    pub const REGIONAL: &str = "regional";

    /// The tier with this name, in any case and any provider's spelling. Only [`TIER_BYTES_MAX`](crate::limits::TIER_BYTES_MAX) bytes of it count.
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
        Tier(Word::new(name).lowercase())
    }

    /// The tier's usual name, such as `standard`, `flex`, `priority` or `batch`.
    pub fn name(&self) -> &str {
        if self.is_standard() {
            "standard"
        } else {
            self.0.as_str()
        }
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

    /// Of a region: true if the call was kept in it, which has a surcharge.
    pub(crate) fn is_one_region(&self) -> bool {
        !self.is_standard() && !ANY_REGION.contains(&self.name())
    }

    pub(crate) fn is_standard(&self) -> bool {
        self.0.is_empty()
    }
}

impl std::fmt::Debug for Tier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
