//! One attempt of one call: from its first ask to a guard, a rejection or an error.
//!
//! An attempt consists of *decisions*, with a pause between two of them ([`sleep`]). A decision ([`decision`]) is what one
//! `try_admit` does: it sends [`ask`]s until one has a usable answer or its time is used up.
//!
//! ```text
//!           +------------------- wake, or the deferral's time is over -------------------+
//!           v                                                                            |
//!   --> decision --> ask --+-- deferred -------------------------------------------> sleep
//!                     ^    +-- granted --> wait for its start --> in time --> Guard      ^
//!                     |    |                                  +-> too late --+           |
//!                     |    +-- failed <--------------------------------------+           |
//!                     +--- retry --+-- give up --+-- defer locally ----------------------+
//!                                                +-- the mode decides --> Guard or error
//! ```
//!
//! [`granted`] has the way from a grant to a guard, and [`unanswered`] what happens when the driver gives up. In an outage
//! the [`mode`] decides, unless the call is [`held`]. All are methods of [`AttemptDriver`], which does the I/O.
//! While its shard is in trouble, a call waits in [`line`](mod@line) before it asks.
//! What it has to remember in order to charge a call exactly once is in [`state`].

mod ask;
mod decision;
mod granted;
mod held;
mod line;
mod mode;
mod sleep;
mod state;
mod unanswered;

pub(crate) use self::granted::Resumption;
use self::state::{AttemptState, Cleanup, Start};
use crate::background::BackgroundJobKind;
use crate::call::CheckedCall;
use crate::call::guard::Guard;
use crate::call::wake_registry::Waiting;
use crate::client::{Owner, pause_before};
use crate::lock::lock;
use crate::outage::local_share::LocalSlots;
use crate::routing::shard_table::ShardKey;
use crate::{Answer, Deferral, Error, Ticket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::planted::Bug;
use weir_proto::v1::CancelRequest;

/// Sends the asks of one attempt, and sleeps between its decisions.
pub(crate) struct AttemptDriver {
    owner: Arc<Owner>,
    call: Arc<CheckedCall>,
    /// The shard, if it was known at the start. It never changes.
    shard: ShardKey,
    ticket: Ticket,
    /// The call's own deadline.
    deadline_at: Option<Instant>,
    /// The shortest reply window to ask for: zero, unless a grant came too late.
    window_min: Duration,
    /// Guards in a row that missed a window that cannot grow, and the pause that they cause before the next decision.
    futile_renewals: u32,
    first_pause: Option<Duration>,
    state: AttemptState,
    paced_by: PacedBy,
    next_try: NextTry,
    /// True if the ask is for prepaid calls and no caller waits for it, so that the mode has nothing to let through.
    is_refill: bool,
    /// Set if the caller waits in this process and can be woken.
    waiting: Option<Waiting>,
    /// Set if the client chose the last pause itself, for lack of a usable answer.
    local_pause: Option<LocalPause>,
    /// When this process first lacked the resources to ask, since the last usable answer.
    shortage_since: Option<Instant>,
    /// True if the caller came with a ticket.
    has_ticket: bool,
    /// When the place of the last deferral by the cluster expires.
    place_ends_at: Option<Instant>,
    /// When the first decision began that was not over at once. Calls leave the line in this order.
    waits_since: Option<Instant>,
    /// All asks up to this number were refused for overload, and so have left nothing to cancel.
    refused_up_to: u32,
    /// Set once the last pause was cut short: when it ends now.
    woken_until: Mutex<Option<Instant>>,
}

/// Who begins the next decision after a deferral.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PacedBy {
    /// The driver, which is certain to do so when the deferral says.
    Driver,
    /// The caller, who may come late or never.
    Caller,
}

/// How the retry budget counts the next decision.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextTry {
    /// The decision counts as a new try, which earns retries.
    New,
    /// The decision does not count: it follows a missing or late answer, or a deferral whose reason is unknown.
    Repeated,
}

/// A pause chosen by the client, for lack of a usable answer.
#[derive(Clone, Copy)]
struct LocalPause {
    shard: ShardKey,
    /// The node asked the client not to return before this.
    not_before: Instant,
}

impl AttemptDriver {
    /// A new attempt, or the attempt of a ticket. Dropping a new attempt midway cancels it; one with a ticket
    /// belongs to the holder of the ticket.
    ///
    /// A ticket that was stored as text continues as a new attempt, which inherits the place: an earlier run of the
    /// work may have sent the call, and the next ask of the same attempt would refund it.
    pub(crate) fn new(
        owner: Arc<Owner>,
        call: Arc<CheckedCall>,
        ticket: Option<Ticket>,
        deadline_at: Option<Instant>,
    ) -> AttemptDriver {
        let (start, next_try) = match ticket {
            None => (Start::Fresh, NextTry::New),
            Some(ticket) if ticket.stored => (Start::StoredTicket, NextTry::Repeated),
            Some(_) => (Start::Ticket, NextTry::Repeated),
        };
        let held = ticket.and_then(|it| it.held);
        let ticket = ticket.filter(|_| start == Start::Ticket);
        let ticket = ticket.unwrap_or_else(|| Ticket::new(&owner.shared.rng));
        AttemptDriver {
            shard: owner.shared.shard_of(&call.target),
            owner,
            call,
            ticket: Ticket { held, ..ticket },
            deadline_at,
            window_min: Duration::ZERO,
            futile_renewals: 0,
            first_pause: None,
            state: AttemptState::new(start),
            paced_by: PacedBy::Caller,
            next_try,
            is_refill: false,
            waiting: None,
            local_pause: None,
            shortage_since: None,
            has_ticket: start != Start::Fresh,
            place_ends_at: None,
            waits_since: None,
            refused_up_to: 0,
            woken_until: Mutex::new(None),
        }
    }

    /// Continues as a new attempt of the same admission. It inherits the place in the queue, and leaves the charge of a
    /// call that may have been sent.
    fn start_new_attempt(&mut self) {
        self.ticket = Ticket {
            held: self.ticket.held,
            ..Ticket::new(&self.owner.shared.rng)
        };
        self.refused_up_to = 0;
        self.state.replaced();
        if self.waiting.is_some() {
            self.enable_wakes();
        }
    }

    /// Marks the ask as one that only gets more prepaid calls, for which no caller waits. It fails in an outage.
    pub(crate) fn for_refill(mut self) -> AttemptDriver {
        self.is_refill = true;
        self
    }

    /// Gives up the place of a deferral whose ticket nobody gets.
    pub(crate) fn abandon(mut self) {
        self.state.cleaned_up_by(Cleanup::Driver);
    }

    /// Leaves it to the background task to cancel what the asks so far have got.
    fn cancel_later(&self, kind: fn(CancelRequest) -> BackgroundJobKind) {
        let kind = kind(self.call.cancel(self.ticket));
        self.owner.queue_job(self.call.target.clone(), kind, false);
    }

    pub(crate) fn deadline_at(&self) -> Option<Instant> {
        self.deadline_at
    }

    /// Decides and sleeps in turn, until the call is admitted or cannot be. Dropping the future cancels the attempt.
    pub(crate) fn wait(self) -> impl Future<Output = Result<Guard, Error>> {
        self.wait_with(|_| {})
    }

    /// Like [`AttemptDriver::wait`], and shows each deferral to `deferred`.
    pub(crate) async fn wait_with(mut self, deferred: impl Fn(&Deferral)) -> Result<Guard, Error> {
        self.enable_wakes();
        self.paced_by = PacedBy::Driver;
        loop {
            let deferral = match self.decide().await? {
                Answer::Admitted(guard) => return Ok(guard),
                Answer::Rejected(rejection) => return Err(Error::Rejected(rejection)),
                Answer::Deferred(deferral) => deferral,
            };
            self.state.cleaned_up_by(Cleanup::Driver);
            deferred(&deferral);
            let pause = pause_before(&deferral, self.deadline_at).ok_or(Error::DeadlinePassed)?;
            self.sleep(pause).await;
            if Bug::WakeTakenForGrant.is_planted()
                && !self.is_refill
                && lock(&self.woken_until).is_some()
                && let Answer::Admitted(guard) = self.go_ungated(
                    self.owner.shared.shard_of(&self.call.target),
                    self.call.ask(),
                    LocalSlots::default(),
                )
            {
                return Ok(guard);
            }
        }
    }

    /// True if the caller brought the attempt's ticket, or got it with a deferral.
    fn caller_has_ticket(&self) -> bool {
        self.has_ticket || (self.paced_by == PacedBy::Caller && !self.state.is_private())
    }
}

impl Drop for AttemptDriver {
    fn drop(&mut self) {
        if self.state.cancels_on_drop() && self.ticket.ask > self.refused_up_to {
            self.cancel_later(match self.caller_has_ticket() {
                true => BackgroundJobKind::Cancel,
                false => BackgroundJobKind::CancelPrivate,
            });
        }
    }
}
