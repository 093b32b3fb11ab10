//! What version 5 of the rules changed.

use super::Rules;

/// Version 5, for providers with fixed windows.
impl Rules {
    /// When a followed limit turns out to have a longer period than it was read with, it drops the use that the provider no
    /// longer counts. Before, the calls of the provider's first window counted against the second, which left up to all of
    /// that one unused.
    pub(crate) const fn forgets_reset_use(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for providers with token buckets.
impl Rules {
    /// What a provider's bucket lacks counts as outside use only while it loses more than our calls explain, or is nearly
    /// empty. Before, it always did, so a bucket that had been drained once slowed its target for several periods.
    pub(crate) const fn watches_bucket_levels(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for overloaded nodes.
impl Rules {
    /// What a pacer makes up for a slow caller is bounded by its burst after idle time, or by the longest real round trip. Before,
    /// it grew with the reply window, so that a backlog was served in bursts, with a standstill in every period.
    pub(crate) const fn bounds_credit_of_slow_callers(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for the memory of busy targets.
impl Rules {
    /// The schedule of expiries drops the log entries whose grants have all ended. Before, it kept each for ten minutes or
    /// the longest period, up to 400,000 of them.
    pub(crate) const fn compacts_expiries(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for token buckets with short bursts.
impl Rules {
    /// A provider's bucket whose burst is shorter than its margin starts at most its depth within any margin. Before, calls
    /// that bunched up on their way could find it short.
    pub(crate) const fn spaces_shallow_buckets(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for fair queues.
impl Rules {
    /// A new leader stops keeping room for callers whom only its predecessors could wake. Before, those who had gone kept a
    /// cap idle until they were due.
    pub(crate) const fn unwakes_inherited_tickets(self) -> bool {
        self.includes(Rules::V5)
    }

    /// A new call that is rejected for its deadline leaves the tag of its priority alone. Before, it could forfeit the credit
    /// of a caller that had overslept.
    pub(crate) const fn keeps_credit_through_rejections(self) -> bool {
        self.includes(Rules::V5)
    }

    /// The credit of a waiting tenant counts at its own weight, if that is below the default. Before, it counted at the default,
    /// so a tenant with a hundredth of that weight could catch up only a hundredth of the credit.
    pub(crate) const fn credits_at_own_weight(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for callers that name a model's largest output as their upper bound.
impl Rules {
    /// A call to a followed provider is charged an estimate if only a profile reserves its upper bound, and that could never
    /// fit. Before, it was rejected, although the provider might have served it.
    pub(crate) const fn waives_reservations(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for bills that are right or say that they are guesses.
impl Rules {
    /// A call whose use is unknown is billed for an estimate, apart from what it has reserved, and the limits that we enforce
    /// count what it is billed for. Only a limit that reserves makes its dimension reserved. Before, one charge served for
    /// all, so a stopped stream cost its maximum, and a 429 used up a customer's quota.
    pub const fn tells_estimates_apart(self) -> bool {
        self.includes(Rules::V5)
    }

    /// A call that was booked before its end was known is corrected by a late release or report, and reports are remembered
    /// for as long. Before, the first booking was final, and a report that was repeated after 15 s was booked again.
    pub const fn corrects_bookings(self) -> bool {
        self.includes(Rules::V5)
    }

    /// Prices and `only` match a label's value also without its date, or by a name that ends in `*`. Before, they matched
    /// only equal names.
    pub const fn matches_patterns(self) -> bool {
        self.includes(Rules::V5)
    }

    /// In a provider's limit with a typed cap, a success whose response names no use keeps its charge. Before, headers that
    /// showed a lower total refunded it if the provider counts reservations, so that more than the cap could start.
    pub(crate) const fn keeps_unnamed_use_under_typed_caps(self) -> bool {
        self.includes(Rules::V5)
    }

    /// An account queue is checked when the end of a call moves the turn of its priority. Before, a call that this had put
    /// first stayed blocked until something else changed in the account.
    pub(crate) const fn checks_reordered_queues(self) -> bool {
        self.includes(Rules::V5)
    }

    /// In a limit of which nothing is used, an eligible call does not give way to the first call of another queue.
    /// Before, the turn could pass back and forth between the queues, and never be with a caller when it asked.
    pub(crate) const fn keeps_turns_in_unused_limits(self) -> bool {
        self.includes(Rules::V5)
    }

    /// An account queue keeps its turn while the first call of any priority has passed all accounts. Before, a call that
    /// overtook the queue's oldest one in a later account lost the turn for both.
    pub(crate) const fn keeps_turns_of_moving_queues(self) -> bool {
        self.includes(Rules::V5)
    }

    /// A blocked call whose caller sleeps stays blocked until the caller is due. Before, a top-up or a new
    /// policy moved it on, and it then held up other tenants for up to a minute.
    pub(crate) const fn holds_back_blocked_sleepers(self) -> bool {
        self.includes(Rules::V5)
    }

    /// A call that is blocked behind others that do not start asks less and less often. Before, a full bucket could tell
    /// it to return every millisecond for as long as the calls ahead were held further on, or their callers slept.
    pub(crate) const fn backs_off_behind_held_calls(self) -> bool {
        self.includes(Rules::V5)
    }

    /// In a change of the policy, each limit inherits from its predecessors. Before, the first limit of the same shape took
    /// the use of an old one, and every new limit inherited from one that left.
    pub const fn inherits_from_predecessors(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for services that sell credit to customers whom they do not trust.
impl Rules {
    /// An account with `each` stores its tenant and its value, so that tenants and members can be listed. A call from before
    /// its reset or deletion changes none of its windows.
    pub const fn names_accounts(self) -> bool {
        self.includes(Rules::V5)
    }

    /// Accounts can be topped up, have more periods and give notices. A tenant's own cap of 0 comes before all else, and a
    /// reset opens what a restore has closed. Before, the policy's cap for a member came first, and only time did that.
    pub const fn sells_credit(self) -> bool {
        self.includes(Rules::V5)
    }

    /// No tenant can fill a table for the others, or use up shared limits by what it claims. Before, every table went to
    /// whoever came first, and every claim counted fully.
    pub const fn isolates_tenants(self) -> bool {
        self.includes(Rules::V5)
    }
}

/// Version 5, for several keys, deployments and providers behind one target.
impl Rules {
    /// A policy can have upstreams, an ask can leave the choice among them to the rules, and a response can say that its upstream
    /// has failed. Before, each caller chose for itself.
    pub const fn routes_calls(self) -> bool {
        self.includes(Rules::V5)
    }

    /// In the queue of a provider account, a tenant's finish tag follows its start tag when it forfeits credit, and when a call is
    /// granted for another share than its place had. Before, only the start tag moved, so the places of a lasting backlog drifted
    /// in front of other tenants. The credit there is larger too.
    pub(crate) const fn keeps_provider_tags_in_step(self) -> bool {
        self.includes(Rules::V5)
    }
}
