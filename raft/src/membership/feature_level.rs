//! Feature levels: what the nodes of a cluster may store and send.
//!
//! To add a level, give it a constant in [`FeatureLevel`] and a row in [`LEVELS`]. Founding, joining,
//! [raising](super::raise), restoring and the shards' switch to new rules all follow from that table.

use serde::{Deserialize, Serialize};
use std::fmt;
use weir_admission::Rules;

/// Every level that this program knows, the oldest first, with the rules that shards use at it.
const LEVELS: &[(FeatureLevel, Rules)] = &[
    (FeatureLevel::FIRST, Rules::V1),
    (FeatureLevel::REPLY_WINDOWS, Rules::V2),
    (FeatureLevel::CATALOG, Rules::V3),
    (FeatureLevel::ACCOUNTS, Rules::V4),
    (FeatureLevel::PROVIDER_RESETS, Rules::V5),
    (FeatureLevel::FULL_WINDOWS, Rules::V6),
];

const _: () = assert!(
    FeatureLevels::KNOWN.newest_rules().number() == Rules::NEWEST.number(),
    "no shard can switch to the newest rules until a feature level names them"
);

/// The number that says which rules, formats and features all nodes of a cluster understand. A level never goes back;
/// until it is raised, any node can be rolled back to a program that knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Fixed members, and the first rules.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// Fixed members, and the second rules. Each shard gets there by itself once all its voters allow it.
    pub const REPLY_WINDOWS: FeatureLevel = FeatureLevel(2);
    /// The [catalog](crate::catalog), and the third rules. From here on the catalog holds the level, and an operator
    /// [raises](crate::Groups::raise_level) it.
    pub const CATALOG: FeatureLevel = FeatureLevel(3);
    /// The fourth rules: scoped limits, fixed windows, slots, strict priorities, bounded queues and prices.
    pub const ACCOUNTS: FeatureLevel = FeatureLevel(4);
    /// The fifth rules and the fifth format of batches: the leader prices each call, an estimate is marked and can be corrected,
    /// and a followed limit forgets the use that its provider has reset.
    pub const PROVIDER_RESETS: FeatureLevel = FeatureLevel(5);
    /// The sixth rules and the sixth format of batches: a tenant's calls cost only that tenant, and some decisions are corrected.
    /// Shards are placed by load, and a home may be a node.
    pub const FULL_WINDOWS: FeatureLevel = FeatureLevel(6);
    /// The highest level that this program knows.
    pub const NEWEST: FeatureLevel = FeatureLevels::KNOWN.newest();

    /// The newest rules that shards may use at this level.
    pub fn rules(self) -> Rules {
        FeatureLevels::KNOWN.rules(self)
    }

    /// The level after this one.
    pub(crate) fn next(self) -> FeatureLevel {
        FeatureLevel(self.0.saturating_add(1))
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The levels that a node's program knows, and their rules.
///
/// A node always has [`FeatureLevels::KNOWN`]. It gets them from its [`Host`](crate::Host) only so that a test can run
/// programs of different ages side by side.
#[derive(Clone, Copy, Debug)]
pub struct FeatureLevels(&'static [(FeatureLevel, Rules)]);

impl FeatureLevels {
    /// The levels that this program knows.
    pub const KNOWN: FeatureLevels = FeatureLevels(LEVELS);

    /// The highest of these levels.
    pub const fn newest(self) -> FeatureLevel {
        match self.0 {
            [.., (level, _)] => *level,
            [] => FeatureLevel::FIRST,
        }
    }

    /// The rules of the highest level.
    pub(crate) const fn newest_rules(self) -> Rules {
        match self.0 {
            [.., (_, rules)] => *rules,
            [] => Rules::V1,
        }
    }

    /// The rules of a level; for one that is too new, the newest that are known.
    pub(crate) fn rules(self, level: FeatureLevel) -> Rules {
        let reached = self.0.iter().rfind(|(known, _)| *known <= level);
        reached.map_or(Rules::V1, |(_, rules)| *rules)
    }

    /// The lowest level at which a shard may use these rules.
    pub(crate) fn needed_for(self, rules: Rules) -> FeatureLevel {
        let first = self.0.iter().find(|(_, allowed)| *allowed >= rules);
        first.map_or(self.newest().next(), |(level, _)| *level)
    }

    /// Refuses a cluster's level that this program does not know.
    pub(crate) fn check(self, level: FeatureLevel) -> Result<(), UnknownLevel> {
        let newest = self.newest();
        if level > newest {
            return Err(UnknownLevel { level, newest });
        }
        Ok(())
    }
}

/// A cluster has been raised beyond what this program knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster has feature level {level}, but this program knows only {newest}, and a level never goes back; use a \
     newer program"
)]
#[non_exhaustive]
pub struct UnknownLevel {
    /// The cluster's level.
    pub level: FeatureLevel,
    /// The highest that this program knows.
    pub newest: FeatureLevel,
}

/// The levels of a program that a test makes up: the oldest first, each with its rules.
pub const fn feature_levels(levels: &'static [(FeatureLevel, Rules)]) -> FeatureLevels {
    FeatureLevels(levels)
}
