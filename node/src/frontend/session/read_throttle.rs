//! Backpressure: sessions whose asks are refused are read more slowly.
//!
//! Refusing an ask costs a considerable part of deciding it. Under a tenfold overload, refusals at full speed would
//! leave no CPU for accepted work. So all refusals together get a small share of one CPU ([`REFUSAL_CPU_DIVISOR`]),
//! split equally among the refused sessions: light users hardly wait, and heavy ones are held back by HTTP/2
//! flow control.

use crate::limits::{READ_PAUSE_MAX, REFUSAL_CPU_DIVISOR};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Counts the paused sessions of one node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadThrottle(Arc<AtomicU32>);

/// A pause in reading a session. It counts until it is dropped.
#[derive(Debug)]
pub(super) struct Pause {
    pub(super) until: Instant,
    throttle: ReadThrottle,
}

impl ReadThrottle {
    /// Pauses a session after a frame with refused asks, which took `took` to process.
    pub(super) fn pause(&self, now: Instant, took: Duration) -> Pause {
        let all = self.0.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        let pause = took.saturating_mul(REFUSAL_CPU_DIVISOR).saturating_mul(all);
        Pause {
            until: now + pause.min(READ_PAUSE_MAX),
            throttle: self.clone(),
        }
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.throttle.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_grows_with_the_cost_of_refusal_and_the_number_of_paused_sessions() {
        let (throttle, now) = (ReadThrottle::default(), Instant::now());
        let took = Duration::from_micros(50);
        let alone = throttle.pause(now, took);
        assert_eq!(alone.until, now + took * REFUSAL_CPU_DIVISOR);
        let second = throttle.pause(now, took);
        assert_eq!(second.until, now + took * REFUSAL_CPU_DIVISOR * 2);
        let small = throttle.pause(now, took / 10);
        assert!(small.until < alone.until);
        let long = throttle.pause(now, Duration::MAX);
        assert_eq!(long.until, now + READ_PAUSE_MAX);
        drop((alone, second, small, long));
        assert_eq!(
            throttle.pause(now, took).until,
            now + took * REFUSAL_CPU_DIVISOR
        );
    }
}
