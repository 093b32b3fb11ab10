//! The checks of a simulated run, and what they find.

use std::collections::BTreeMap;
use std::fmt;

/// Findings kept of one check. Later ones mostly follow from the first.
const FINDINGS_PER_CHECK_MAX: usize = 3;

macro_rules! checks {
    ($($(#[$doc:meta])+ $check:ident, $name:literal, $kind:ident;)+) => {
        /// A promise of Weir.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Check {
            $($(#[$doc])+ $check,)+
        }

        impl Check {
            /// Every check.
            pub const ALL: &'static [Check] = &[$(Check::$check),+];

            /// Its name in reports, such as `one-effect`.
            pub const fn name(self) -> &'static str {
                match self { $(Check::$check => $name),+ }
            }

            /// True if it promises progress, false if it promises that something never happens.
            pub const fn is_liveness(self) -> bool {
                matches!(match self { $(Check::$check => Kind::$kind),+ }, Kind::Liveness)
            }
        }
    };
}

enum Kind {
    Safety,
    Liveness,
}

checks! {
    /// By the provider's clock, granted calls exceed no cap in any window.
    CapByArrivals, "cap-by-arrivals", Safety;
    /// Nor would they, at whichever times their grants allow.
    CapByCharges, "cap-by-charges", Safety;
    /// No account exceeds the cap that the policy, its tenant's tier and its terms give it.
    AccountCaps, "account-caps", Safety;
    /// Whatever providers report, no model's served calls exceed a cap that the policy gives a followed limit.
    FollowedCaps, "followed-caps", Safety;
    /// The log has the verdict and the use that a provider's response meant, and its worker is told that verdict.
    ResponsesTrue, "responses-true", Safety;
    /// No call gets a slot beyond the cap, and none loses its slot within a TTL of its last heartbeat.
    SlotsHeld, "slots-held", Safety;
    /// No fixed window exceeds its cap with its additions. Whatever the wall clocks say, half a period holds no more than two
    /// caps, and in a window of ours one more for each new leader that ends a downtime.
    WindowCaps, "window-caps", Safety;
    /// Wrong wall clocks of a minority do not get into a calendar, and only one in a term ends a downtime. Weeks and billing
    /// months end on their days.
    CalendarTrue, "calendar-true", Safety;
    /// After each entry, the ledger and its takes are the prices of all ended calls, to the last unit. A take counts once.
    LedgerAddsUp, "ledger-adds-up", Safety;
    /// Each settled booking is its call's invoice, to the last unit, and no call has two bookings that stay.
    SettledAsInvoiced, "settled-as-invoiced", Safety;
    /// A call on the invoice lacks a booking only if all who knew of it have died or given up.
    AllBooked, "all-booked", Safety;
    /// An estimate is between the prices of what arrived and of the upper bounds, and stays only if no whole usage was told.
    EstimatesBounded, "estimates-bounded", Safety;
    /// A budget counts the bookings and the reservations of expired grants, and a quota the calls that were not refused.
    QuotasAddUp, "quotas-add-up", Safety;
    /// The spend and what it says it lacks are all that the ledgers have booked.
    SpendAddsUp, "spend-adds-up", Safety;
    /// In the end each account has its first cap, each acknowledged adjustment once, and the provider's bill as its use.
    BalancesExact, "balances-exact", Safety;
    /// No call is admitted whose reservation exceeds what is left of its credit or of another hard budget.
    WithinBudgets, "within-budgets", Safety;
    /// A notice names a cap and a use that its account has had, while it was past that threshold.
    NoticesTrue, "notices-true", Safety;
    /// One passing of a threshold has one id, and two have two.
    NoticeIds, "notice-ids", Safety;
    /// By its own count, no upstream has more granted calls or tokens in a period, or at once, than the policy allows it.
    UpstreamCaps, "upstream-caps", Safety;
    /// A routed call has one booking if an upstream has served it, however many it has tried, and none if it has reached none.
    BilledOnce, "billed-once", Safety;
    /// That booking is what its upstream has invoiced, at the price of the time of its grant.
    UpstreamPrices, "upstream-prices", Safety;
    /// An attempt is charged and sent once, and an ask that was overtaken changes nothing.
    OneEffect, "one-effect", Safety;
    /// A waiting call keeps its one place.
    OnePlace, "one-place", Safety;
    /// A grant ends once, and only by a message that is meant for it.
    GrantEndsOnce, "grant-ends-once", Safety;
    /// A grant charges its cost in every dimension.
    AllOrNothing, "all-or-nothing", Safety;
    /// After each entry, a sliding limit counts the charges in its window less their own refunds, and nothing else.
    UseAddsUp, "use-adds-up", Safety;
    /// A call is sent within the reply window of a grant that stays charged.
    SentInTime, "sent-in-time", Safety;
    /// The library and the HTTP API let calls go without a grant only in an outage, and only as their modes allow.
    OutageMode, "outage-mode", Safety;
    /// No call goes out ungated before a fault has taken a node or a link away, however slow the nodes are.
    GatedWithQuorum, "gated-with-quorum", Safety;
    /// Asks that must pass do, and those that must fail do. Others are held or rejected only as the policy allows.
    Expected, "expected", Safety;
    /// Each answer is that of an operation in the log.
    AcknowledgedSurvives, "acknowledged-survives", Safety;
    /// If a node says that nothing happened, the request is not in the log; if the library does, it got no grant.
    RefusedNeverHappens, "refused-never-happens", Safety;
    /// The log has no operation more often than it was sent.
    NoPhantom, "no-phantom", Safety;
    /// What was answered before a request was sent precedes it in the log, and a read sees it.
    RealTimeOrder, "real-time-order", Safety;
    /// Cluster time runs no faster than real time, beyond the drift that the margin covers.
    TimeNotFast, "time-not-fast", Safety;
    /// Replicas apply the same entry at each index, and none is skipped by all.
    LogsAgree, "logs-agree", Safety;
    /// They arrive at the same outcomes and digests.
    ReplicasAgree, "replicas-agree", Safety;
    /// The naive model arrives at the same outcomes.
    ModelAgrees, "model-agrees", Safety;
    /// A node votes once in a term. The world checks this.
    OneVotePerTerm, "one-vote-per-term", Safety;
    /// A node starts from whatever a crash left on its disk. The world checks this.
    Recovers, "recovers", Safety;
    /// The feature level is not raised while a member has the old program. The world checks this.
    UpgradeWaits, "upgrade-waits", Safety;
    /// Under one leader, cluster time runs no slower than real time, beyond the same drift.
    TimeNotSlow, "time-not-slow", Liveness;
    /// Each shard admits a new call within 5 s of the end of the faults.
    FreshAdmission, "fresh-admission", Liveness;
    /// Each call that keeps asking is served.
    AllServed, "all-served", Liveness;
    /// After the faults the library asks again, and reports what it sent without a grant.
    GatedAgain, "gated-again", Liveness;
    /// Throttled nodes refuse a part of a crowd's asks for overload, and go on granting others.
    CrowdShed, "crowd-shed", Liveness;
    /// After the faults each tenant gets its share of the cap.
    Shares, "shares", Liveness;
    /// The slot of a dead worker is free one TTL after its last heartbeat, or soon after a gap in the log.
    SlotsReturn, "slots-return", Liveness;
    /// After the faults the library sends the heartbeats of running calls.
    HeartbeatsSent, "heartbeats-sent", Liveness;
    /// A fixed window forgets the use of earlier ones.
    WindowsReset, "windows-reset", Liveness;
    /// The receiver accepts a notice of each threshold that stays passed.
    NoticesDelivered, "notices-delivered", Liveness;
    /// A shard forgets the calls that have ended.
    StateBounded, "state-bounded", Liveness;
    /// After a raise of the feature level, all replicas have the new rules, and the targets that need them exist.
    UpgradeEnds, "upgrade-ends", Liveness;
    /// In the end each shard has one leader. The world checks this.
    OneLeader, "one-leader", Liveness;
    /// In the end all replicas have caught up. The world checks this.
    Converged, "converged", Liveness;
    /// What a node says of its peers is what holds now, in both directions. The world checks this.
    PeersKnown, "peers-known", Liveness;
    /// A node that has restarted leads its shards again, also without traffic. The world checks this.
    LeadersReturn, "leaders-return", Liveness;
    /// Logs are purged. The world checks this.
    LogBounded, "log-bounded", Liveness;
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Finding {
    /// The promise.
    pub check: Check,
    /// Where and how it was broken, for people.
    pub detail: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check.name(), self.detail)
    }
}

/// The first findings of each check.
#[derive(Default)]
pub(super) struct Findings(BTreeMap<Check, Vec<Finding>>);

impl Findings {
    pub(super) fn add(&mut self, check: Check, detail: String) {
        let findings = self.0.entry(check).or_default();
        if findings.len() < FINDINGS_PER_CHECK_MAX {
            findings.push(Finding { check, detail });
        }
    }

    pub(super) fn into_vec(self) -> Vec<Finding> {
        self.0.into_values().flatten().collect()
    }
}
