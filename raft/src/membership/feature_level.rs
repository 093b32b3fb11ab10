//! Feature levels: what the nodes of a cluster may store and send.

use serde::{Deserialize, Serialize};
use std::fmt;
use weir_admission::Rules;

/// What all nodes of a cluster understand. A level never goes back; until it is raised, any node can be rolled back to a
/// program that knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Fixed members, and the first rules.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// Fixed members, and the second rules. Each shard gets there by itself once all its voters allow it.
    pub const REPLY_WINDOWS: FeatureLevel = FeatureLevel(2);
    /// The [catalog](crate::membership::catalog), and the third rules. New clusters begin here; others are
    /// [raised](crate::Groups::raise_level).
    pub const CATALOG: FeatureLevel = FeatureLevel(3);
    /// The highest level that this program knows.
    pub const NEWEST: FeatureLevel = FeatureLevel::CATALOG;

    /// The newest rules that shards may use at this level.
    pub fn rules(self) -> Rules {
        Rules::from_number(self.0.max(1)).unwrap_or(Rules::NEWEST)
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
