//! The versions of the rules, and what each of them changed.
//!
//! A log has to replay to the same bytes for as long as anyone keeps it, so a released version never changes, not even
//! to correct it. A change of behaviour is a new version instead, and the code keeps both ways.
//!
//! Wherever the two ways part, the code asks a predicate that names the behaviour, such as `rules.tracks_presence()`.
//! It never compares versions itself. Each predicate is true from the version that brought it onwards, so a new version
//! inherits all earlier behaviour without an edit anywhere else, and this module is the history of the rules. A predicate is
//! public if another crate asks it.
//!
//! To change a rule, add a variant and its number, make it [`Rules::NEWEST`], and give the change a predicate in its file.
//! State that the change needs is stored behind the new version's mark in `canonical!`, and gets its first value in
//! `Target::upgrade`. The model keeps both ways too, since it judges upgrades. Frozen logs and states keep the older versions fixed.

mod v2;
mod v3;
mod v4;
mod v5;
mod v6;

use std::fmt;

/// A version of the rules: how operations are decided, and how the state is encoded.
///
/// Replicas agree only if they apply each entry under the same version. So every log begins under [`Rules::V1`],
/// and the version changes by an entry of the log, [`SystemOperation::Upgrade`](crate::SystemOperation::Upgrade). A released
/// version never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rules {
    /// All callers have the policy's reply window, and capacity is kept for all who wait.
    V1,
    /// Each caller has its own reply window, and capacity goes to the callers who are active. Holds are bounded and
    /// can be ended; limits can count reservations.
    V2,
    /// Branches get loans, and [`ANONYMOUS`](crate::Principal::ANONYMOUS) is exempt from ownership. All else is decided
    /// as under [`Rules::V2`].
    V3,
    /// Scoped limits, fixed windows, slots, strict priorities, bounded queues, prices, and limits that follow the provider.
    V4,
    /// A call's reservation, estimate and booking are three amounts, and an estimate can be corrected. Names of models match
    /// by patterns, and a changed limit inherits by one rule. A followed limit forgets the use that its provider has reset.
    /// Calls can be routed among upstreams.
    V5,
    /// A tenant's calls cost only that tenant. The order in accounts and some counts are corrected.
    V6,
}

impl Rules {
    /// The newest version that this program knows.
    pub const NEWEST: Rules = Rules::V6;

    /// The version's number, from 1, as it is stored, sent and shown.
    pub const fn number(self) -> u32 {
        match self {
            Rules::V1 => 1,
            Rules::V2 => 2,
            Rules::V3 => 3,
            Rules::V4 => 4,
            Rules::V5 => 5,
            Rules::V6 => 6,
        }
    }

    /// The version with this number; `None` if this program does not know it.
    pub const fn from_number(number: u32) -> Option<Rules> {
        match number {
            1 => Some(Rules::V1),
            2 => Some(Rules::V2),
            3 => Some(Rules::V3),
            4 => Some(Rules::V4),
            5 => Some(Rules::V5),
            6 => Some(Rules::V6),
            _ => None,
        }
    }
}

/// The comparisons of versions.
impl Rules {
    /// True if this version has all that `since` brought: its behaviour, its operations and its stored fields.
    pub const fn includes(self, since: Rules) -> bool {
        self as u8 >= since as u8
    }

    /// True for the version that every program knows, and under which every log begins.
    pub const fn is_first(self) -> bool {
        !self.includes(Rules::V2)
    }

    /// True for the newest version that this program knows, under which no operation has to be restricted.
    pub const fn is_newest(self) -> bool {
        self.includes(Rules::NEWEST)
    }

    /// True if this is the first version for which a predicate holds.
    ///
    /// ```
    /// use weir_admission::Rules;
    ///
    /// assert!(!Rules::V1.introduces(Rules::resumes_targets));
    /// assert!(Rules::V2.introduces(Rules::resumes_targets));
    /// assert!(!Rules::V3.introduces(Rules::resumes_targets));
    /// ```
    pub fn introduces(self, predicate: fn(Rules) -> bool) -> bool {
        let earlier = Rules::from_number(self.number().saturating_sub(1));
        predicate(self) && !earlier.is_some_and(predicate)
    }
}

impl Default for Rules {
    /// The newest.
    fn default() -> Self {
        Rules::NEWEST
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}
