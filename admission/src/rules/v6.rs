//! What version 6 of the rules changed.

use super::Rules;

/// Version 6, for capacity that stayed idle.
impl Rules {
    /// Smaller calls pass one that is too large for the rest of a fixed window of our own. Before, such a call kept them
    /// from the rest of a budget until its reset, or from credit until a top-up.
    pub(crate) const fn fills_fixed_windows(self) -> bool {
        self.includes(Rules::V6)
    }

    /// An account queue claims no room while its calls get stuck at a later account. Before, it did if its oldest call waited
    /// behind a stuck one, so a tenant's slots could stay unused for as long as one model was used up.
    pub(crate) const fn frees_room_of_stuck_queues(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A caller sleeps only for seconds while an account keeps slots or a rate for it. Before, room that came early could stay
    /// unused for a minute.
    pub(crate) const fn bounds_awaited_sleep(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A routed call goes to another upstream if only that can be expected to serve it within its deadline. Before, it waited to
    /// be the probe of a long hold, and after a late grant it was rejected at that grant's upstream.
    pub(crate) const fn keeps_deadlines_elsewhere(self) -> bool {
        self.includes(Rules::V6)
    }

    /// An upstream that keeps answering 429 without a reason is down. Before, calls waited for its ever lower cap beside an idle fallback.
    pub(crate) const fn avoids_refusing_upstreams(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A caller that an account blocks is told to return before its deadline. Before, it could back off beyond that.
    pub(crate) const fn backs_off_within_deadlines(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A shared account allows for a waiting call's estimate as it does in an ask. Before, it could keep room in the call's other
    /// accounts, and wake its caller again and again, although each ask was deferred.
    pub(crate) const fn checks_with_estimates(self) -> bool {
        self.includes(Rules::V6)
    }

    /// An account's queue is checked when a running call tells how late it was sent. Before, the room that this freed could stay
    /// unused, and a bucket could keep room for more calls than fitted.
    pub(crate) const fn checks_after_confirmations(self) -> bool {
        self.includes(Rules::V6)
    }

    /// When the wall clock steps ahead, waiting calls get the earlier reset. Before, only those at a shared limit did, and the
    /// others slept on for up to a minute while new calls passed them.
    pub(crate) const fn follows_clock_steps(self) -> bool {
        self.includes(Rules::V6)
    }
}

/// Version 6, for changes that should be harmless.
impl Rules {
    /// A policy that only renames limits leaves the queues and the tenants' own caps as they are. Before, it made the account
    /// queues anew, which forgot whose turn it was, and limits that count alike all got the lowest of a tenant's caps.
    pub(crate) const fn keeps_turns_through_renaming(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A limit that a rollback brings back inherits only use that it can have missed, and a notice does not let a tenant keep
    /// a raised cap of credit. Before, a budget for all tenants could return with twice its use.
    pub(crate) const fn undoes_rollbacks(self) -> bool {
        self.includes(Rules::V6)
    }

    /// The heads of the due ones among an account's first queues are recorded before a call moves. Before, the queue that was
    /// checked first could take new room from an older call in another queue, unless a sweep had come in between.
    pub(crate) const fn records_heads_before_moves(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A lapsed ticket is kept for a time that begins when its caller is late. Before, that time began with the next sweep, so
    /// the asks of others decided how long a place was kept, and a ticket that a policy had made too large got none.
    pub(crate) const fn dates_lapses(self) -> bool {
        self.includes(Rules::V6)
    }
}

/// Version 6, for calls that a guess would have refused.
impl Rules {
    /// A provider account begins at 32 requests a second and without a cap on tokens, which it gets from the provider's reports
    /// or 429s. Before, it began at 1 request and 1,000 tokens a second, so long prompts to an idle provider timed out.
    pub(crate) const fn starts_quickly(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A cap stays at the provider's limit when an idle account forgets the report of it. Before, it could rise without bound.
    pub(crate) const fn keeps_caps_while_idle(self) -> bool {
        self.includes(Rules::V6)
    }
}

/// Version 6, for right counts.
impl Rules {
    /// A reported call that was sent near the reset of a provider's fixed window counts on both sides of it, as a granted one
    /// does. Before, it counted only in the old window.
    pub(crate) const fn carries_reports_over_resets(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A call that is reported at another upstream than that of its expired grant is one call in the ledger. Before, it was
    /// two, with the right price.
    pub(crate) const fn counts_moved_calls_once(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A call that is reported in place of a prepaid grant whose answer was lost counts as one call. Before, it ended the grant,
    /// so all of that grant's calls were charged and billed.
    pub(crate) const fn refunds_unheard_prepaid_grants(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A cancel refunds its attempt's grant even if the call's next attempt has overtaken it. Before, that grant expired and was
    /// billed, although nothing had been sent.
    pub(crate) const fn heeds_overtaken_cancels(self) -> bool {
        self.includes(Rules::V6)
    }

    /// Every target has the shard's secret. Before, one from rules without accounts got it only with its next policy, and
    /// then no longer found the charges and terms that operators had entered until then.
    pub(crate) const fn gives_all_targets_the_secret(self) -> bool {
        self.includes(Rules::V6)
    }
}

/// Version 6, for tenants that are not trusted.
impl Rules {
    /// What a provider counts of a call beyond its use, as after an error, counts in its tenant's turns and rates too. Before, it
    /// was refunded there, so free calls could use up a shared limit.
    pub(crate) const fn counts_failures_for_tenants(self) -> bool {
        self.includes(Rules::V6)
    }

    /// Small calls pass the pause that a large call causes in the limits of a target with a provider. Before, they waited for all of it.
    pub(crate) const fn confines_pauses(self) -> bool {
        self.includes(Rules::V6)
    }

    /// An ask says whether its caller is confined, and whether it sends heartbeats. A fixed window can have an overdraft.
    pub const fn knows_askers(self) -> bool {
        self.includes(Rules::V6)
    }

    /// An answer that was cut off is billed for what its leader estimates from that call alone. Before, that was raised to
    /// the mean of other calls.
    pub const fn bills_cut_answers_alone(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A call that was reported as running and never sent counts in no limit, and its grant not in the ledger. Before, it stayed in the
    /// provider's limits and in the ledger's number of calls.
    pub(crate) const fn forgets_unsent_reports(self) -> bool {
        self.includes(Rules::V6)
    }

    /// A call's use is taken to vary by no more than its bounds allow. Before, one tenant's huge calls raised the margin of all.
    pub(crate) const fn bounds_variance(self) -> bool {
        self.includes(Rules::V6)
    }

    /// Each tenant has its own ids of adjustments. Before, one tenant's id was refused for all others.
    pub(crate) const fn keeps_adjustment_ids_apart(self) -> bool {
        self.includes(Rules::V6)
    }
}
