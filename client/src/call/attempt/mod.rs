//! One attempt of one call. It makes decisions ([`decision`]) of one or more asks ([`ask`]), and sleeps between them.

mod ask;
mod decision;
mod granted;
mod sleep;
mod unanswered;

pub(crate) use self::granted::Resumption;
use crate::call::CheckedCall;
use crate::call::guard::Guard;
use crate::call::wake_registry::Waiting;
use crate::client::{Owner, pause_before};
use crate::lock::lock;
use crate::routing::shard_table::ShardKey;
use crate::{Answer, Error, Ticket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::planted::Bug;

/// Drives one attempt; see the module.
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
    /// True if the next decision is certain to follow when a deferral says so.
    is_punctual: bool,
    /// True while nothing tells whether another run of the same work has used the attempt: its ticket came from
    /// the caller, and no ask was answered yet.
    unconfirmed: bool,
    /// True while nobody else knows the attempt: no ticket for it came from the caller or went there.
    unshared: bool,
    /// True once the call was admitted, and so may have been sent.
    admitted: bool,
    /// True while the attempt may hold something that its caller was not told of: since the last deferral by the
    /// cluster, an ask had an unknown outcome or a grant came too late.
    may_have_happened: bool,
    /// True while dropping this cancels whatever the attempt may have got.
    cancel_on_drop: bool,
    /// True if the next decision counts as a new try for the retry budget: not after a missing or late answer.
    is_new: bool,
    /// Set if the caller waits in this process and can be woken.
    waiting: Option<Waiting>,
    /// Set if the client chose the last pause itself, for lack of a usable answer.
    local_pause: Option<LocalPause>,
    /// When this process first lacked the resources to ask, since the last usable answer.
    shortage_since: Option<Instant>,
    /// Set once the last pause was cut short: when it ends now.
    woken_until: Mutex<Option<Instant>>,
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
        // Why a call with a ticket was deferred is unknown here, so it does not count as new.
        let is_new = ticket.is_none();
        let cancel_on_drop = is_new;
        let ticket = ticket.filter(|ticket| !ticket.stored);
        let unconfirmed = ticket.is_some();
        let ticket = ticket.unwrap_or_else(|| Ticket::new(&owner.shared.rng));
        AttemptDriver {
            shard: owner.shared.shard_of(&call.target),
            owner,
            call,
            ticket,
            deadline_at,
            window_min: Duration::ZERO,
            futile_renewals: 0,
            first_pause: None,
            is_punctual: false,
            unconfirmed,
            unshared: !unconfirmed,
            admitted: false,
            may_have_happened: false,
            cancel_on_drop,
            is_new,
            waiting: None,
            local_pause: None,
            shortage_since: None,
            woken_until: Mutex::new(None),
        }
    }

    /// Continues as a new attempt of the same admission. It inherits the place in the queue, and leaves the charge of a
    /// call that may have been sent.
    fn start_new_attempt(&mut self) {
        self.ticket = Ticket::new(&self.owner.shared.rng);
        self.unconfirmed = false;
        self.unshared = true;
        self.admitted = false;
        if self.waiting.is_some() {
            self.enable_wakes();
        }
    }

    pub(crate) fn deadline_at(&self) -> Option<Instant> {
        self.deadline_at
    }

    /// The result belongs to the caller: dropping this cancels nothing.
    fn keep_if_dropped(&mut self) {
        self.cancel_on_drop = false;
        self.unshared = false;
    }

    /// Decides and sleeps in turn, until the call is admitted or cannot be. Dropping the future cancels the attempt.
    pub(crate) async fn wait(mut self) -> Result<Guard, Error> {
        self.enable_wakes();
        self.is_punctual = true;
        loop {
            let deferral = match self.decide().await? {
                Answer::Admitted(guard) => return Ok(guard),
                Answer::Rejected(rejection) => return Err(Error::Rejected(rejection)),
                Answer::Deferred(deferral) => deferral,
            };
            self.cancel_on_drop = true;
            let pause = pause_before(&deferral, self.deadline_at).ok_or(Error::DeadlinePassed)?;
            self.sleep(pause).await;
            if Bug::WakeTakenForGrant.is_planted()
                && lock(&self.woken_until).is_some()
                && let Answer::Admitted(guard) =
                    self.go_ungated(self.owner.shared.shard_of(&self.call.target))
            {
                return Ok(guard);
            }
        }
    }
}

impl Drop for AttemptDriver {
    fn drop(&mut self) {
        if self.cancel_on_drop && self.ticket.ask > 0 {
            self.owner
                .cancel_later(self.call.target.clone(), self.call.cancel(self.ticket));
        }
    }
}
