//! Versions of the rules.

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
}

impl Rules {
    /// The newest version that this program knows.
    pub const NEWEST: Rules = Rules::V3;

    /// Its number, from 1: as stored, sent and shown.
    pub const fn number(self) -> u32 {
        match self {
            Rules::V1 => 1,
            Rules::V2 => 2,
            Rules::V3 => 3,
        }
    }

    /// The version with this number; `None` if this program does not know it.
    pub const fn from_number(number: u32) -> Option<Rules> {
        match number {
            1 => Some(Rules::V1),
            2 => Some(Rules::V2),
            3 => Some(Rules::V3),
            _ => None,
        }
    }
}

impl Rules {
    /// A caller may name its own reply window, and gets a longer one after a grant came too late. Before, all callers
    /// had the policy's.
    pub(crate) const fn has_own_reply_windows(self) -> bool {
        self.number() >= Rules::V2.number()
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
