//! When a follower last heard from a leader, and of a transfer.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Written by the peer service and read by the group. The Raft core knows it too, but asking it means waiting in its
/// queue, for every request that is refused.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderContact {
    last: Arc<Mutex<Option<Instant>>>,
    transfer: Arc<Mutex<Option<(Instant, u64)>>>,
    choice: Arc<Mutex<Option<Choice>>>,
}

/// An operator's choice of this node as the leader of a term.
#[derive(Clone, Copy, Debug)]
struct Choice {
    term: u64,
    at: Instant,
}

impl LeaderContact {
    /// Entries or a heartbeat have arrived.
    pub(crate) fn record(&self) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// True if entries or a heartbeat arrived less than `silence` ago.
    pub(crate) fn is_within(&self, silence: Duration) -> bool {
        self.last_at().is_some_and(|at| at.elapsed() < silence)
    }

    pub(crate) fn last_at(&self) -> Option<Instant> {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leader of `term` begins to hand over.
    pub(crate) fn transfer_begins(&self, term: u64) {
        *self.transfer.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), term));
    }

    /// Like [`Self::transfer_begins`], but changes nothing and returns false if a transfer has begun in `term`.
    pub(crate) fn claim_transfer(&self, term: u64) -> bool {
        let mut last = self.transfer.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = last.is_none_or(|(_, begun_in)| begun_in != term);
        if is_first {
            *last = Some((Instant::now(), term));
        }
        is_first
    }

    /// An operator has chosen this node to lead in `term`. That holds even if it gets there by an election.
    pub(crate) fn choose(&self, term: u64) {
        let at = Instant::now();
        *self.choice.lock().unwrap_or_else(PoisonError::into_inner) = Some(Choice { term, at });
    }

    /// Forgets a choice for the coming `term` that is older than a transfer `takes`, so that a later transfer does not pass for it.
    pub(crate) fn forget_failed_choice(&self, term: u64, takes: Duration) {
        let mut choice = self.choice.lock().unwrap_or_else(PoisonError::into_inner);
        choice.take_if(|it| it.term == term && it.at.elapsed() > takes);
    }

    /// When this node was chosen to lead in `term`, unless that was taken before.
    pub(crate) fn take_choice(&self, term: u64) -> Option<Instant> {
        let mut choice = self.choice.lock().unwrap_or_else(PoisonError::into_inner);
        choice.take_if(|it| it.term == term).map(|it| it.at)
    }

    /// When a transfer last began, and in which term.
    pub(crate) fn last_transfer(&self) -> Option<(Instant, u64)> {
        *self.transfer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
