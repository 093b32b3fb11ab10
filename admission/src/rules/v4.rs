//! What version 4 of the rules changed.

use super::Rules;

/// Version 4, which limits each customer and counts money.
impl Rules {
    /// A target has accounts, terms of tenants and a ledger, and calls carry their labels. Before, the rules saw only
    /// a digest of the labels.
    pub const fn has_accounts(self) -> bool {
        self.includes(Rules::V4)
    }
}

/// Version 4, for real providers.
impl Rules {
    /// A release can carry the provider's response, and a target with a `provider` follows what it says.
    pub const fn follows_providers(self) -> bool {
        self.includes(Rules::V4)
    }
}

/// Version 4, for costs that are known only when a call ends.
impl Rules {
    /// While a call runs, limits count what running calls turn out to use, and a sliding limit also counts the estimated
    /// part of a cost from the call's end. Before, they counted the mean of all calls from the start, which is too little
    /// if long calls cost more, and too early if the provider counts output as it is produced.
    pub(crate) const fn allows_for_late_costs(self) -> bool {
        self.includes(Rules::V4)
    }
}

/// Version 4, for callers and regions that left the cap idle.
impl Rules {
    /// Until the sleepers in a queue have shown themselves to be alive, a caller behind them returns soon after there is
    /// room without them. Before, it slept as if they would all return, for up to a minute.
    pub(crate) const fn suspects_sleepers(self) -> bool {
        self.includes(Rules::V4)
    }

    /// An upper bound beyond what a limit can admit says nothing about the cost, which is then guessed from the limit and
    /// the first releases. Before, each of the first calls was charged the whole cap, and so waited for a whole period.
    pub(crate) const fn guesses_within_caps(self) -> bool {
        self.includes(Rules::V4)
    }

    /// What is kept for a silent branch counts only as its own starts leave the log. Before, they counted twice, which
    /// stalled all other regions.
    pub(crate) const fn keeps_use_by_age(self) -> bool {
        self.includes(Rules::V4)
    }
}

/// Version 4, for callers with more calls than can be decided one by one.
impl Rules {
    /// One grant can be for many calls, and is then released in steps. Before, each call had a grant of its own.
    pub(crate) const fn prepays(self) -> bool {
        self.includes(Rules::V4)
    }
}

/// Version 4, for upgrades.
impl Rules {
    /// A key that this version adds to a table of a policy file has to be written with its name. Earlier keys also have a
    /// position in the short form of their table, which is a list of values.
    pub const fn adds_keys_by_name_only(self) -> bool {
        self.includes(Rules::V4)
    }

    /// The upgrade forgets how far callers have overslept. Before, a replica kept what it had measured under version 1,
    /// which does not store that, so it could differ from one that had begun with a snapshot.
    pub(crate) const fn forgets_unstored_returns(self) -> bool {
        self.includes(Rules::V4)
    }
}
