//! What version 2 of the rules changed.

use super::Rules;

/// Version 2, for callers: it serves fleets whose workers are far away, sleep through their starts, or die.
impl Rules {
    /// A ticket whose caller sleeps is told apart from one whose caller is active, and capacity is kept only for the
    /// active ones. Before, every ticket counted until it lapsed, so dead callers left the cap unused.
    pub(crate) const fn tracks_presence(self) -> bool {
        self.includes(Rules::V2)
    }

    /// A target measures how many deferred callers return, how punctually, and how far they oversleep, and tells
    /// sleepers to return for the start that this lets it expect. Before, it measured only their lateness, and they
    /// slept as if everybody ahead would return.
    pub const fn learns_from_returns(self) -> bool {
        self.includes(Rules::V2)
    }

    /// A priority or tenant that waits keeps a claim to what others were served out of order, and a tenant is charged
    /// for each grant whichever place it had. Before, calls were served only in order, and all had the small credit
    /// of the idle.
    pub(crate) const fn credits_waiting(self) -> bool {
        self.includes(Rules::V2)
    }

    /// A caller may name its own reply window, and gets a longer one after a grant came too late. Before, all callers
    /// had the policy's.
    pub(crate) const fn has_own_reply_windows(self) -> bool {
        self.includes(Rules::V2)
    }

    /// Grants that came too late to be used are counted for operators.
    pub(crate) const fn counts_late_grants(self) -> bool {
        self.includes(Rules::V2)
    }

    /// While calls wait, the pacer of a sliding limit makes up for a caller's round trip and for one missed start.
    /// Before, that time was lost to the cap.
    pub(crate) const fn paces_for_slow_callers(self) -> bool {
        self.includes(Rules::V2)
    }

    /// The cost of a tenant's first calls is estimated from what all tenants have used. Before, each tenant began
    /// with half of the range that its calls left open.
    pub(crate) const fn learns_from_all_tenants(self) -> bool {
        self.includes(Rules::V2)
    }

    /// The hold after a 429 ends after the policy's `hold_max`. Before, one wrong Retry-After closed a target for as
    /// long as it said.
    pub(crate) const fn bounds_holds(self) -> bool {
        self.includes(Rules::V2)
    }

    /// An operator can end the hold after a 429.
    pub const fn resumes_targets(self) -> bool {
        self.includes(Rules::V2)
    }
}

/// Version 2, for changes of a policy: none may be a fresh cap, and none may break the calls under way.
impl Rules {
    /// Calls may go on naming a dimension whose limits were removed. Before, they were refused.
    pub(crate) const fn remembers_dimensions(self) -> bool {
        self.includes(Rules::V2)
    }

    /// A call whose priority was removed may ask in another under the same id. Before, that was a conflict of ids.
    pub(crate) const fn lets_calls_change_priority(self) -> bool {
        self.includes(Rules::V2)
    }

    /// Earlier starts count for at least the margin that they were granted with, and later ones with the new margin
    /// in retired limits too. Before, a smaller margin freed use early.
    pub(crate) const fn keeps_margins(self) -> bool {
        self.includes(Rules::V2)
    }

    /// Use that no log has recorded stays counted when the cap is raised, and a log of a shorter period is taken to
    /// lack one cap. Before, a raised cap or a period that grew in steps forgot such use.
    pub(crate) const fn counts_unlogged_use(self) -> bool {
        self.includes(Rules::V2)
    }

    /// A bucket of another size lacks as many units as the old one did. Before, it lacked the same time of refilling,
    /// which stands for other units.
    pub(crate) const fn keeps_bucket_levels(self) -> bool {
        self.includes(Rules::V2)
    }

    /// A retired limit that returns to the policy owes one period at most. Before, it owed all that higher caps had
    /// let through meanwhile.
    pub(crate) const fn bounds_returning_debt(self) -> bool {
        self.includes(Rules::V2)
    }
}
