//! The client rule: how late the call of one grant is, and whether it may still be sent. No socket, no clock.
//!
//! Let `a` be the time just before the ask was handed to the transport. The grant's start is no earlier than
//! `a + start_in`, so a call sent at time `t` is late by at most `t - a - start_in`. If that exceeds the reply window,
//! the call must not be sent. The policy's send spread covers the time from the last check to the provider.
//!
//! The cluster counts a call as if it were sent at the end of its window, until it is told the lateness at the last
//! check. So that is told only when no further check can succeed.

use crate::clock::Moment;
use crate::limits::REPLY_WINDOW_MAX;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::planted::Bug;
use weir_proto::frame::Admitted;

/// How late the call of one grant is, by the client's own clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lateness {
    asked_at: Moment,
    start_in: Duration,
    /// The reply window that was asked for, and the one that was granted.
    wanted: Duration,
    window: Duration,
    /// How late the call was at the last check, or at the first that failed. Never decreases.
    late_by: Duration,
    /// True once the window was seen to be over, without a check.
    closed: bool,
}

impl Lateness {
    /// The lateness of a grant whose answer came `took` after its ask. The sleep until its start is still to come, so
    /// the call is that late already.
    pub(crate) fn new(
        asked_at: Moment,
        took: Duration,
        wanted: Duration,
        admitted: &Admitted,
    ) -> Lateness {
        Lateness {
            asked_at,
            start_in: Duration::from_micros(admitted.start_in_us),
            wanted,
            window: Duration::from_micros(admitted.reply_window_us).min(REPLY_WINDOW_MAX),
            late_by: took,
            closed: false,
        }
    }

    /// How late a call would be that is sent at `now`.
    pub(crate) fn at(&self, now: Moment) -> Duration {
        now.at_most_since(self.asked_at)
            .saturating_sub(self.start_in)
    }

    /// True if the call may be sent now.
    pub(crate) fn check(&mut self, now: Moment) -> bool {
        if self.was_in_time() {
            self.late_by = self.late_by.max(self.at(now));
        }
        self.permits_call()
    }

    /// The result of the last check. The arrival of the answer counts as the first.
    pub(crate) fn permits_call(&self) -> bool {
        (self.was_in_time() && !self.closed) || Bug::LateGrantUsed.is_planted()
    }

    /// True if no check has found the call late.
    pub(crate) fn was_in_time(&self) -> bool {
        self.late_by <= self.window
    }

    pub(crate) fn late_by(&self) -> Duration {
        self.late_by
    }

    pub(crate) fn window(&self) -> Duration {
        self.window
    }

    /// How late the call was sent, if the window is over. Until then it may yet be sent.
    pub(crate) fn close(&mut self, now: Moment) -> Option<Duration> {
        self.closed |= self.at(now) >= self.window;
        self.closed.then_some(self.late_by)
    }

    /// The time `delay` after the start, or the end of the window if that is later.
    pub(crate) fn closed_after(&self, delay: Duration) -> Option<Instant> {
        let since_ask = self.start_in.checked_add(delay.max(self.window))?;
        self.asked_at.instant().checked_add(since_ask)
    }

    /// True if asking for a longer window may help. It does not if the cluster gave less than it was asked for: it
    /// does not know such wishes, or the policy's shortest period is reached.
    pub(crate) fn can_grow(&self) -> bool {
        self.window >= self.wanted && self.window < REPLY_WINDOW_MAX
    }

    /// The window to ask for after this one was missed.
    pub(crate) fn next_window(&self) -> Duration {
        self.late_by
            .max(self.window)
            .saturating_mul(2)
            .min(REPLY_WINDOW_MAX)
    }
}

/// A window or a lateness on the wire: rounded up, and never zero, which would mean that none is given.
pub(crate) fn given_us(duration: Duration) -> u64 {
    let us = duration.min(REPLY_WINDOW_MAX).as_nanos().div_ceil(1_000);
    u64::try_from(us).unwrap_or(u64::MAX).max(1)
}
