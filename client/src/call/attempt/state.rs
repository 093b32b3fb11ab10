//! The state of an attempt, apart from its I/O.
//!
//! Three questions decide what an attempt may do, and each has its own answer:
//!
//! - [`Progress`]: what may the cluster have done for it?
//! - [`KnownTo`]: who else can use its id?
//! - [`Cleanup`]: who gives back what it has, if its future is dropped?
//!
//! The driver reports events through the methods of [`AttemptState`], and cannot set a state directly.

/// What the cluster may have done for the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The cluster has done nothing that the caller was not told of: nothing was asked, or the last answer was a
    /// deferral.
    Clear,
    /// The attempt may have a grant or a place that its caller does not know of, because the outcome of an ask is
    /// unknown or a grant came too late.
    InDoubt,
    /// The call was admitted, and so may have been sent. A further ask of this attempt would refund it.
    Admitted,
}

/// Who knows the attempt's id, and so can send asks or cancels for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KnownTo {
    /// Only the driver: no ticket for the attempt came from the caller or went there.
    DriverOnly,
    /// The caller has the attempt's ticket, or may have.
    Caller,
    /// The ticket came from the caller, and no answer has shown yet that no other run of the same work has used it.
    PerhapsAnotherRun,
}

/// Who gives back the attempt's grant or place if the driver is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    /// The driver, by a cancel in the background.
    Driver,
    /// Whoever has the ticket or the guard; or there is nothing to give back.
    Caller,
}

/// What is known of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AttemptState {
    progress: Progress,
    known_to: KnownTo,
    cleanup: Cleanup,
}

/// How an attempt came to its driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The attempt is new, and has no ticket.
    Fresh,
    /// The caller gave a ticket, whose attempt goes on.
    Ticket,
    /// The caller gave a ticket that was stored as text. A new attempt inherits its place, because an earlier run of
    /// the work may have sent the call.
    StoredTicket,
}

impl AttemptState {
    pub(super) fn new(start: Start) -> AttemptState {
        let (known_to, cleanup) = match start {
            Start::Fresh => (KnownTo::DriverOnly, Cleanup::Driver),
            Start::Ticket => (KnownTo::PerhapsAnotherRun, Cleanup::Caller),
            Start::StoredTicket => (KnownTo::DriverOnly, Cleanup::Caller),
        };
        AttemptState {
            progress: Progress::Clear,
            known_to,
            cleanup,
        }
    }

    /// The driver has drawn a new id for the same call.
    pub(super) fn replaced(&mut self) {
        self.known_to = KnownTo::DriverOnly;
        if self.progress == Progress::Admitted {
            self.progress = Progress::Clear;
        }
    }

    /// The outcome of an ask is unknown, or its grant came too late.
    pub(super) fn mark_in_doubt(&mut self) {
        self.progress = Progress::InDoubt;
    }

    /// The cluster has granted or deferred an ask, which it does only for the newest ask of an attempt.
    pub(super) fn confirmed(&mut self) {
        if self.known_to == KnownTo::PerhapsAnotherRun {
            self.known_to = KnownTo::Caller;
        }
    }

    /// The cluster has deferred the call, and the caller gets the ticket.
    pub(super) fn deferred(&mut self) {
        self.progress = Progress::Clear;
        self.confirmed();
        self.handed_over();
    }

    /// The caller gets a guard, with or without a grant.
    pub(super) fn admitted(&mut self) {
        self.progress = Progress::Admitted;
        self.handed_over();
    }

    /// The caller gets an answer, and with it the duty to give back what the attempt has.
    pub(super) fn handed_over(&mut self) {
        self.cleanup = Cleanup::Caller;
        if self.known_to == KnownTo::DriverOnly {
            self.known_to = KnownTo::Caller;
        }
    }

    /// The driver begins to sleep until a grant starts. Returns the cleanup to [restore](Self::cleaned_up_by) afterwards.
    ///
    /// If it is dropped meanwhile and nobody else knows the attempt, the next try could not find this grant and would be
    /// charged again, so the driver cancels. If a ticket names the attempt, that try may be getting the same grant, and a
    /// cancel would refund a call that is sent.
    pub(super) fn awaits_start(&mut self) -> Cleanup {
        let before = self.cleanup;
        if self.known_to == KnownTo::DriverOnly {
            self.cleanup = Cleanup::Driver;
        }
        before
    }

    /// The duty to give back what the attempt has passes to `cleanup`.
    pub(super) fn cleaned_up_by(&mut self, cleanup: Cleanup) {
        self.cleanup = cleanup;
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.progress == Progress::Admitted
    }

    /// True if the attempt may have a grant or a place that its caller was not told of.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.progress == Progress::InDoubt
    }

    /// True if nobody else can send an ask of this attempt.
    pub(super) fn is_private(&self) -> bool {
        self.known_to == KnownTo::DriverOnly
    }

    /// True if a stale answer means that an earlier run used the ticket, rather than that a later one has taken over.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.known_to == KnownTo::PerhapsAnotherRun
    }

    pub(super) fn cancels_on_drop(&self) -> bool {
        self.cleanup == Cleanup::Driver
    }
}

#[cfg(test)]
mod tests {
    use super::{AttemptState as State, Start};

    type Event = fn(&mut State);
    const AWAITS_START: Event = |state| _ = state.awaits_start();

    fn after(start: Start, events: &[Event]) -> State {
        let mut state = State::new(start);
        events.iter().for_each(|event| event(&mut state));
        state
    }

    #[test]
    fn a_dropped_driver_cancels_only_what_nobody_else_can_use() {
        let cases: [(Start, &[Event], bool); 9] = [
            (Start::Fresh, &[], true),
            (Start::Fresh, &[State::mark_in_doubt], true),
            (Start::Fresh, &[State::admitted], false),
            (Start::Fresh, &[State::deferred], false),
            (Start::Fresh, &[State::deferred, AWAITS_START], false),
            (Start::Ticket, &[State::confirmed, AWAITS_START], false),
            (Start::Ticket, &[State::replaced, AWAITS_START], true),
            (Start::StoredTicket, &[], false),
            (Start::StoredTicket, &[State::confirmed, AWAITS_START], true),
        ];
        for (row, (start, events, cancels)) in cases.into_iter().enumerate() {
            assert_eq!(after(start, events).cancels_on_drop(), cancels, "row {row}");
        }
    }

    #[test]
    fn only_the_cluster_or_an_admission_resolves_an_ask_in_doubt() {
        let cases: [(&[Event], bool); 4] = [
            (&[State::mark_in_doubt, State::handed_over], true),
            (&[State::mark_in_doubt, State::replaced], true),
            (&[State::mark_in_doubt, State::deferred], false),
            (
                &[State::mark_in_doubt, State::admitted, State::replaced],
                false,
            ),
        ];
        for (row, (events, in_doubt)) in cases.into_iter().enumerate() {
            assert_eq!(
                after(Start::Fresh, events).is_in_doubt(),
                in_doubt,
                "row {row}"
            );
        }
    }

    #[test]
    fn only_the_cluster_confirms_a_ticket() {
        assert!(after(Start::Ticket, &[State::handed_over]).is_unconfirmed());
        assert!(!after(Start::Ticket, &[State::deferred]).is_unconfirmed());
    }
}
