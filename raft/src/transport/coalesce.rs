//! Merges the appends that no commit waits for.
//!
//! A message and an fdatasync cost as much as dozens of operations. Under load, most of openraft's are not urgent:
//!
//! - It announces each commit in a request without entries, although the next request says the same a moment later.
//! - It sends each entry to all followers at once, although a quorum is enough. A follower whose answer the last commit
//!   did without is *spare*. It gets one request per [`COALESCE_WITHIN`], until it is among the first again or another
//!   one fails ("thrifty" in I. Moraru et al., "There Is More Consensus in Egalitarian Parliaments", 2013).
//!
//! To Raft this is a network that is a little slower. openraft matches answers to requests by position in the log, so the
//! answer to a merged request stands for all its parts.

use super::body::append_bytes;
use crate::limits::{COALESCE_BYTES, COALESCE_WITHIN};
use crate::types::AppendRequest;
use futures::stream::Fuse;
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, Sleep, sleep};

/// The requests of a session after its first. None is delayed by more than [`COALESCE_WITHIN`].
pub(super) struct Coalesce<S> {
    requests: Fuse<S>,
    /// Index of the last entry that the follower has acknowledged.
    stored: Arc<AtomicU64>,
    /// The last commit index in a request.
    committed: u64,
    is_spare: bool,
    /// A spare follower gets no entries before this.
    entries_at: Instant,
    /// The requests that are held back, as one, and when it is sent.
    held: Option<AppendRequest>,
    due: Pin<Box<Sleep>>,
}

impl<S: Stream> Coalesce<S> {
    pub(super) fn new(requests: S, stored: Arc<AtomicU64>) -> Self {
        Coalesce {
            requests: requests.fuse(),
            stored,
            committed: 0,
            is_spare: false,
            entries_at: Instant::now(),
            held: None,
            due: Box::pin(sleep(COALESCE_WITHIN)),
        }
    }

    /// Merges a request into what is held back. False if that has to be sent now.
    fn hold(&mut self, request: AppendRequest) -> bool {
        let committed = request.leader_commit.map_or(0, |id| id.index);
        if committed > self.committed {
            self.committed = committed;
            self.is_spare = self.stored.load(Ordering::Relaxed) < committed;
        }
        let now = Instant::now();
        let (held, mut due) = match &mut self.held {
            // The requests of a session have the same vote, and each continues the one before.
            Some(held) => {
                held.entries.extend(request.entries);
                held.leader_commit = request.leader_commit;
                (held, self.due.deadline())
            }
            empty => (empty.insert(request), now + COALESCE_WITHIN),
        };
        if !held.entries.is_empty() {
            let may_wait = self.is_spare && append_bytes(held) < COALESCE_BYTES;
            due = due.min(if may_wait { self.entries_at } else { now });
        }
        if now < due && due != self.due.deadline() {
            self.due.as_mut().reset(due);
        }
        now < due
    }

    fn release(&mut self) -> Option<AppendRequest> {
        let request = self.held.take()?;
        if !request.entries.is_empty() {
            self.entries_at = Instant::now() + COALESCE_WITHIN;
        }
        Some(request)
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> Stream for Coalesce<S> {
    type Item = AppendRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<AppendRequest>> {
        while let Poll::Ready(request) = self.requests.poll_next_unpin(cx) {
            if !request.is_some_and(|request| self.hold(request)) {
                return Poll::Ready(self.release());
            }
        }
        if self.held.is_none() {
            return Poll::Pending;
        }
        ready!(self.due.as_mut().poll(cx));
        Poll::Ready(self.release())
    }
}

#[cfg(test)]
mod tests;
