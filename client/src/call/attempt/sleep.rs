//! The pause between two decisions, and what ends it early.

use super::{AttemptDriver, LocalPause};
use crate::call::wake_registry::WakeReason;
use crate::lock::lock;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

impl AttemptDriver {
    /// Enables wakes, because the caller waits in this process.
    pub(crate) fn enable_wakes(&mut self) {
        self.waiting = Some(self.owner.shared.wakes.register(self.ticket.attempt));
    }

    /// Sleeps for `pause`, or until a wake, or until another caller's answer shows that the shard is usable
    /// again. Cancel safe: a wake shortens the next sleep too, until the next decision.
    pub(crate) async fn sleep(&self, pause: Duration) {
        let resume_at = Instant::now() + pause;
        if lock(&self.woken_until).is_none() {
            let back_at = tokio::select! {
                biased;
                back_at = self.woken() => back_at,
                not_before = self.resumed() => not_before,
                () = sleep_until(resume_at) => return,
            };
            *lock(&self.woken_until) = Some(back_at);
        }
        let back_at = lock(&self.woken_until).unwrap_or(resume_at);
        sleep_until(resume_at.min(back_at)).await;
    }

    /// Resolves on a wake, when wakes can no longer arrive, or when a session opens that the call had waited
    /// for. Returns when the call is to ask again.
    async fn woken(&self) -> Instant {
        let Some(waiting) = &self.waiting else {
            return std::future::pending().await;
        };
        let shared = &self.owner.shared;
        loop {
            match (waiting.woken().await, self.local_pause) {
                (WakeReason::Turn(spread), _) | (WakeReason::SessionEnded(spread), None) => {
                    lock(&shared.counts).woken += 1;
                    return Instant::now() + shared.rng.between(Duration::ZERO, spread);
                }
                // A local pause does not depend on the session, and must last: the session may have ended
                // because the node was silent.
                (WakeReason::SessionEnded(_), Some(_)) => {}
                (WakeReason::SessionOpened, Some(pause)) => return pause.not_before,
                // The call has got an answer since.
                (WakeReason::SessionOpened, None) => {}
            }
        }
    }

    /// Resolves when another caller's usable answer ends a local pause. Returns the earliest time that the node
    /// allows.
    async fn resumed(&self) -> Instant {
        let Some(LocalPause { shard, not_before }) = self.local_pause else {
            return std::future::pending().await;
        };
        self.owner.shared.shard_table.resumed(shard).await;
        not_before
    }
}
