//! What version 3 of the rules changed.

use super::Rules;

/// Version 3: it serves several regions, and lets access control be switched on under load.
impl Rules {
    /// A target lends parts of its caps to branches, and stores these loans.
    pub(crate) const fn has_loans(self) -> bool {
        self.includes(Rules::V3)
    }

    /// [`ANONYMOUS`](crate::Principal::ANONYMOUS) may act on anyone's calls, and anyone on its calls. Before, it was a
    /// name like any other, so calls lost their owners when access control was switched on or off.
    pub(crate) const fn exempts_anonymous(self) -> bool {
        self.includes(Rules::V3)
    }

    /// A shard switches to this version only once the cluster's catalog has the feature level for it. Before, a shard
    /// switched as soon as all its voters knew the version.
    pub const fn needs_catalog(self) -> bool {
        self.includes(Rules::V3)
    }
}
