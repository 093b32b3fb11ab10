//! The record of one call.

use crate::GrantId;
use crate::collections::digest_map::{Epoch, Record};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::limits::CLOSED_ATTEMPTS_MAX;
use crate::queue::QueueKey;
use crate::queue::ticket::Ticket;
use crate::types::owner::Owner;
use crate::types::time::Time;

/// Keyed digest of a tenant and an admission id.
pub(crate) type AdmissionKey = u128;

/// Identifies one ask, and who sent it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AskId {
    pub(crate) key: AdmissionKey,
    pub(crate) owner: Owner,
    pub(crate) attempt: u64,
    /// Number of the ask within its attempt.
    pub(crate) ask: u32,
}

/// One logical call, identified by the caller's admission id. Only [`Calls`](super::Calls) can change one.
#[derive(Debug)]
pub(crate) struct Admission {
    /// The call's tenant and priority; 0 before the first ask.
    pub(crate) queue: QueueKey,
    /// Digest of everything that the id stands for; 0 before the first ask.
    pub(crate) body: u64,
    /// Digest of the principal that owns it.
    pub(crate) owner: u64,
    pub(crate) attempt: u64,
    /// The highest ask seen of this attempt.
    pub(crate) ask: u32,
    /// Earlier attempts, oldest first, and whether each left a charge.
    closed: Vec<(u64, bool)>,
    pub(crate) state: AdmissionState,
    /// When to forget the call, if it is inactive or reported.
    pub(crate) forget_at: Time,
    epoch: Epoch,
}

/// Whether a call waits, has a grant, or neither.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AdmissionState {
    /// The call was cancelled, dropped or rejected.
    Inactive,
    /// A place in the queue. Boxed, because most remembered admissions do not wait.
    Waiting(Box<Ticket>),
    /// A grant, live or ended.
    Granted(GrantId),
    /// A charge: its attempt was sent ungated.
    Reported,
}

impl Admission {
    /// An admission that has nothing.
    pub(super) fn new(id: AskId) -> Admission {
        Admission {
            queue: 0,
            body: 0,
            owner: id.owner.digest,
            attempt: id.attempt,
            ask: id.ask,
            closed: Vec::new(),
            state: AdmissionState::Inactive,
            forget_at: Time::ZERO,
            epoch: Epoch::default(),
        }
    }

    pub(crate) fn ticket(&self) -> Option<&Ticket> {
        let AdmissionState::Waiting(ticket) = &self.state else {
            return None;
        };
        Some(ticket)
    }

    pub(super) fn ticket_mut(&mut self) -> Option<&mut Ticket> {
        let AdmissionState::Waiting(ticket) = &mut self.state else {
            return None;
        };
        Some(ticket)
    }

    /// The grant that the call's attempt has or had.
    pub(crate) fn grant(&self) -> Option<GrantId> {
        let AdmissionState::Granted(id) = self.state else {
            return None;
        };
        Some(id)
    }

    /// Makes all asks of an attempt stale, known or not.
    pub(super) fn close_attempt(&mut self, attempt: u64, charged: bool) {
        self.closed.retain(|(closed, _)| *closed != attempt);
        if self.closed.len() >= CLOSED_ATTEMPTS_MAX {
            self.closed.remove(0);
        }
        self.closed.push((attempt, charged));
    }

    /// Whether an attempt was closed, and if so, whether it left a charge.
    pub(super) fn closed_attempt(&self, attempt: u64) -> Option<bool> {
        let closed = self.closed.iter().find(|(closed, _)| *closed == attempt);
        closed.map(|(_, charged)| *charged)
    }
}

impl Record for Admission {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

canonical!(Admission {
    queue,
    body,
    owner,
    attempt,
    ask,
    closed,
    state,
    forget_at,
    epoch
});

impl Canonical for AdmissionState {
    fn put(&self, out: &mut Writer) {
        match self {
            AdmissionState::Inactive => out.push(0),
            AdmissionState::Waiting(ticket) => {
                out.push(1);
                ticket.put(out);
            }
            AdmissionState::Granted(id) => {
                out.push(2);
                id.put(out);
            }
            AdmissionState::Reported => out.push(3),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = from.expected("the state of an admission");
        match u8::take(from)? {
            0 => Ok(AdmissionState::Inactive),
            1 => Canonical::take(from).map(AdmissionState::Waiting),
            2 => Canonical::take(from).map(AdmissionState::Granted),
            3 => Ok(AdmissionState::Reported),
            4.. => Err(error),
        }
    }
}
