//! Bugs that can be planted in Weir, to show that its simulation finds them (docs/internals/testing.md).
//!
//! Only weir-chaos enables the feature `planted-bugs`. Without it [`Bug::is_planted`] is constantly false, and the
//! compiler removes the faulty branches. No flag, variable or file of `weir` plants a bug.

/// A mistake that a system like this one could have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bug {
    /// The log acknowledges writes without `fdatasync`.
    SyncSkipped,
    /// A vote reaches the disk only with the next entry.
    VoteNotSynced,
    /// Cluster time follows the wall clock.
    WallTimeUsed,
    /// Cluster time is anchored again at each entry, and so loses the time that each took to commit.
    ClockReanchored,
    /// The leader answers from its own state before the entry is committed.
    AnswerBeforeCommit,
    /// A leader serves reads without confirming that it still leads.
    DeposedLeaderAnswers,
    /// A node says that nothing happened when it does not know.
    UnknownCalledRefused,
    /// A snapshot lacks the admission ids.
    SnapshotWithoutIds,
    /// A snapshot lacks the places in the queue.
    SnapshotWithoutPlaces,
    /// A refund is not bounded by the charge.
    UnboundedRefund,
    /// A refund goes to the current window, not to that of the charge.
    RefundInWrongWindow,
    /// Only the first limit decides.
    SecondDimensionIgnored,
    /// An order of iteration differs between replicas.
    UnorderedIteration,
    /// A late cancel refunds the grant of a later ask.
    CancelHitsLaterGrant,
    /// The margin does not cover the time from a grant to its arrival.
    GuardTooSmall,
    /// The client sends when it is woken, without asking again.
    WakeTakenForGrant,
    /// The client uses a grant that came after its reply window.
    LateGrantUsed,
    /// What a tenant's own account has used does not count.
    AccountIgnored,
    /// A heartbeat does not keep a grant's slots.
    HeartbeatIgnored,
    /// A fixed window resets whenever a leader tells the time.
    ResetOnEveryCalendar,
    /// A call that does not report its use is missing from the ledger.
    EstimateNotBooked,
    /// After a step, limits count prepaid calls as if all were sent at the start of their grant.
    ValidityNotCounted,
    /// A step books its totals as if no earlier one had.
    StepCountedTwice,
    /// A step refunds the prepaid calls that still run, with those that never started.
    RunningCallsRefunded,
    /// The client starts calls on a prepaid grant after its window.
    PrepaidOutlivesWindow,
    /// A node takes on all asks, however far behind it is.
    NothingShed,
    /// A call that does not report its use is booked at its reservation, as settled.
    ReservationSettled,
    /// A late release books its price without reversing the estimate.
    CorrectionNotReversed,
    /// A report is forgotten as soon as any other call.
    ReportForgottenEarly,
    /// The spend does not show the bookings that no node has recorded.
    LostSpendHidden,
    /// An adjustment is applied each time that it is sent.
    AdjustmentRepeated,
    /// A threshold that is passed again gives a notice with the id of the first.
    NoticeIdReused,
    /// A routed call is not counted in the provider account of its upstream.
    RoutedCallNotCounted,
    /// A call has the target's prices, although its upstream has its own.
    UpstreamPriceIgnored,
    /// The pause after a large call holds all tenants.
    PauseShared,
    /// A call whose heartbeats have stopped keeps its reservation.
    SilenceIgnored,
    /// Every call overdraws a limit that has anything left for certain.
    OverdraftUnbounded,
}

#[cfg(not(feature = "planted-bugs"))]
impl Bug {
    /// Always false, since this build plants no bugs.
    #[inline(always)]
    pub fn is_planted(self) -> bool {
        false
    }
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "planted-bugs")]
impl Bug {
    /// The bugs that only a hostile tenant shows.
    pub const OF_TENANTS: [Bug; 3] = [
        Bug::PauseShared,
        Bug::SilenceIgnored,
        Bug::OverdraftUnbounded,
    ];

    /// Every other bug.
    pub const ALL: [Bug; 34] = [
        Bug::SyncSkipped,
        Bug::VoteNotSynced,
        Bug::WallTimeUsed,
        Bug::ClockReanchored,
        Bug::AnswerBeforeCommit,
        Bug::DeposedLeaderAnswers,
        Bug::UnknownCalledRefused,
        Bug::SnapshotWithoutIds,
        Bug::SnapshotWithoutPlaces,
        Bug::UnboundedRefund,
        Bug::RefundInWrongWindow,
        Bug::SecondDimensionIgnored,
        Bug::UnorderedIteration,
        Bug::CancelHitsLaterGrant,
        Bug::GuardTooSmall,
        Bug::WakeTakenForGrant,
        Bug::LateGrantUsed,
        Bug::AccountIgnored,
        Bug::HeartbeatIgnored,
        Bug::ResetOnEveryCalendar,
        Bug::EstimateNotBooked,
        Bug::ValidityNotCounted,
        Bug::StepCountedTwice,
        Bug::RunningCallsRefunded,
        Bug::PrepaidOutlivesWindow,
        Bug::NothingShed,
        Bug::ReservationSettled,
        Bug::CorrectionNotReversed,
        Bug::ReportForgottenEarly,
        Bug::LostSpendHidden,
        Bug::AdjustmentRepeated,
        Bug::NoticeIdReused,
        Bug::RoutedCallNotCounted,
        Bug::UpstreamPriceIgnored,
    ];

    /// Plants this bug, and no other, in all that runs on this thread from now on. A simulation has one thread.
    pub fn plant(self) {
        PLANTED.set(Some(self));
    }

    /// True if this bug was planted on this thread.
    #[inline]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}
