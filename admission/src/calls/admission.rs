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
    /// Earlier attempts, oldest first.
    closed: Vec<(u64, Left)>,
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

/// What an earlier attempt of a call has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    Nothing,
    /// A charge that no cancel takes back.
    Charge,
    /// A grant, live or ended, with the number of the attempt's last ask.
    Grant(GrantId, u32),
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

    /// The grant that this attempt has or had, as far as a further message of it can still end that.
    pub(crate) fn grant_of(&self, attempt: u64) -> Option<GrantId> {
        match self.closed_attempt(attempt) {
            Some(Left::Grant(id, _)) => Some(id),
            Some(Left::Nothing | Left::Charge) => None,
            None => self.grant().filter(|_| self.attempt == attempt),
        }
    }

    /// Makes all asks of an attempt stale, known or not.
    pub(super) fn close_attempt(&mut self, attempt: u64, left: Left) {
        self.closed.retain(|(closed, _)| *closed != attempt);
        if self.closed.len() >= CLOSED_ATTEMPTS_MAX {
            self.closed.remove(0);
        }
        self.closed.push((attempt, left));
    }

    /// What an attempt has left; `None` unless it was closed.
    pub(super) fn closed_attempt(&self, attempt: u64) -> Option<Left> {
        let closed = self.closed.iter().find(|(closed, _)| *closed == attempt);
        closed.map(|(_, left)| *left)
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

impl Canonical for Left {
    fn put(&self, out: &mut Writer) {
        match self {
            Left::Nothing => out.push(0),
            Left::Charge => out.push(1),
            Left::Grant(id, last_ask) => {
                out.push(2);
                id.put(out);
                last_ask.put(out);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = from.expected("what an attempt has left");
        match u8::take(from)? {
            0 => Ok(Left::Nothing),
            1 => Ok(Left::Charge),
            2 if from.format().heeds_overtaken_cancels() => {
                Ok(Left::Grant(GrantId::take(from)?, u32::take(from)?))
            }
            2.. => Err(error),
        }
    }
}
