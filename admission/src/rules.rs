//! The versions of the rules, and what each of them changed.
//!
//! A log has to replay to the same bytes for as long as anyone keeps it, so a released version never changes, not even
//! to correct it. A change of behaviour is a new version instead, and the code keeps both ways.
//!
//! Wherever the two ways part, the code asks a predicate that names the behaviour, such as `rules.tracks_presence()`.
//! It never compares versions itself. Each predicate is true from the version that brought it onwards, so a new version
//! inherits all earlier behaviour without an edit anywhere else, and this file is the history of the rules. A predicate is
//! public if another crate asks it.
//!
//! To change a rule, add a variant and its number, make it [`Rules::NEWEST`], and give the change a predicate below.
//! State that the change needs is stored behind the new version's mark in `canonical!`, and gets its first value in
//! `Target::upgrade`. The model keeps both ways too, since it judges upgrades. Frozen logs and states keep the older versions fixed.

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

    /// The first calls of all account queues that are due are recorded before any call moves. Before, the queue that was checked
    /// first could take all the room of a reset from an older call in another queue, unless a sweep had come in between.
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
