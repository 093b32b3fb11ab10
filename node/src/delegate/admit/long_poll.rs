//! A request that waits at this node for its call's turn: the room that it takes, and its sleep between asks.

use super::Admitting;
use crate::access::{Caller, Share};
use crate::delegate::Delegate;
use crate::delegate::outage::Watch;
use crate::limits::RETRY_HINT_MAX;
use crate::wakes::Sleeper;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep_until};
use weir_proto::error::{Reason, WireError};

/// The state that only a request which waits needs.
pub(super) struct LongPoll<'a> {
    pub(super) sleeper: Sleeper,
    _room: SemaphorePermit<'a>,
    _share: Share,
}

impl<'a> LongPoll<'a> {
    /// Takes the room for a long poll, and listens for the wakes of its attempt.
    pub(super) fn begin(
        delegate: &'a Delegate,
        caller: &Caller,
        watch: &Watch,
        attempt: u64,
    ) -> Result<LongPoll<'a>, WireError> {
        let share = delegate.poll_shares.take(caller.holder(), 1)?;
        let room = delegate.polls.try_acquire().map_err(|_| too_many_polls())?;
        delegate.metrics.long_polls.inc();
        Ok(LongPoll {
            sleeper: delegate.handler.sleepers().listen(watch.shard, attempt),
            _room: room,
            _share: share,
        })
    }
}

impl Admitting<'_> {
    /// Sleeps after a deferral, until a wake or until it is time to answer the long poll.
    pub(super) async fn sleep(&mut self, retry_in: Duration) {
        let Some(LongPoll { sleeper, .. }) = &mut self.poll else {
            return;
        };
        let mut until = self.wait_until.min(Instant::now() + retry_in);
        let ahead = self.deadline_at.filter(|at| Instant::now() < *at);
        until = ahead.map_or(until, |at| at.min(until));
        loop {
            let spread = tokio::select! {
                biased;
                spread = sleeper.woken() => spread,
                () = sleep_until(until) => return,
                () = self.delegate.stopping.cancelled() => return,
            };
            if spread.is_zero() {
                return;
            }
            until = until.min(Instant::now() + self.delegate.part_of(spread));
        }
    }
}

fn too_many_polls() -> WireError {
    let message = "this node holds as many long polls as it can; ask another, or without wait_ms";
    WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MAX)
}
