//! The pause between two decisions, and what ends it early.

use super::{AttemptDriver, LocalPause};
use crate::call::wake_registry::WakeReason;
use crate::lock::lock;
use std::time::Duration;
use tokio::time::Instant;

impl AttemptDriver {
    /// Enables wakes, because the caller waits in this process.
    pub(crate) fn enable_wakes(&mut self) {
        self.waiting = Some(self.owner.shared.wakes.register(self.ticket.attempt));
    }

    /// Sleeps for `pause`, or until a wake, or until another caller's answer shows that the shard is usable
    /// again. Cancel safe: a wake shortens the next sleep too, until the next decision.
    pub(crate) async fn sleep(&self, pause: Duration) {
        let resume_at = Instant::now() + pause;
        let woken_until = *lock(&self.woken_until);
        if let Some(back_at) = woken_until {
            return tokio::time::sleep_until(resume_at.min(back_at)).await;
        }
        tokio::select! {
            biased;
            reason = self.woken() => {
                let shared = &self.owner.shared;
                let now = Instant::now();
                let back_at = match reason {
                    WakeReason::Turn(spread) | WakeReason::SessionEnded(spread) => {
                        lock(&shared.counts).woken += 1;
                        now + shared.rng.between(Duration::ZERO, spread)
                    }
                    WakeReason::SessionOpened => self.local_pause.map_or(now, |it| it.not_before),
                };
                *lock(&self.woken_until) = Some(back_at);
                tokio::time::sleep_until(resume_at.min(back_at)).await;
            }
            not_before = self.resumed() => {
                *lock(&self.woken_until) = Some(not_before);
                tokio::time::sleep_until(resume_at.min(not_before)).await;
            }
            () = tokio::time::sleep_until(resume_at) => {}
        }
    }

    /// Resolves on a wake, when wakes can no longer arrive, or when a session opens that the call had waited
    /// for.
    async fn woken(&self) -> WakeReason {
        let Some(waiting) = &self.waiting else {
            return std::future::pending().await;
        };
        loop {
            match waiting.woken().await {
                reason @ WakeReason::Turn(_) => return reason,
                // A local pause does not depend on the session, and must last: the session may have ended
                // because the node was silent.
                WakeReason::SessionEnded(_) if self.local_pause.is_some() => {}
                reason @ WakeReason::SessionEnded(_) => return reason,
                reason @ WakeReason::SessionOpened if self.local_pause.is_some() => return reason,
                // The call has got an answer since.
                WakeReason::SessionOpened => {}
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
