//! Limits the rate of new connections to what the node has time for, and measures that rate.
//!
//! After a few connections, the task that accepts them goes to the back of its thread's queue. A crowd therefore waits in the
//! kernel's queue, where it costs nothing, and the callers that are already connected go on being served.

use crate::limits::ACCEPTS_PER_TURN;
use crate::overload::{Stage, Turns};
use futures::{FutureExt, Stream, StreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The weight of the past in the moving average, so that one pause of the process changes little.
const SMOOTHING: u32 = 16;

/// How fast the node accepts connections when more are waiting. Clones share the measurement.
#[derive(Clone, Debug, Default)]
pub(crate) struct AcceptRate(Arc<AtomicU64>);

impl AcceptRate {
    /// The time for each connection, with all that the node does meanwhile. It is zero until a crowd has come.
    pub(crate) fn interval(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }

    /// Takes in the time for each connection of one turn.
    pub(crate) fn observe(&self, interval: Duration) {
        let mean = (self.interval() * (SMOOTHING - 1) + interval) / SMOOTHING;
        let nanos = u64::try_from(mean.as_nanos()).unwrap_or(u64::MAX);
        self.0.store(nanos, Ordering::Relaxed);
    }

    /// Hands each connection to `serve`, until there are no more.
    pub(super) async fn pace<T>(
        &self,
        connections: &mut (impl Stream<Item = T> + Unpin),
        turns: &Turns,
        mut serve: impl FnMut(T),
    ) {
        while let Some(first) = connections.next().await {
            let (began, mut accepted) = (Instant::now(), 1);
            serve(first);
            while accepted < ACCEPTS_PER_TURN {
                match connections.next().now_or_never() {
                    Some(Some(next)) => serve(next),
                    Some(None) => return,
                    None => break,
                }
                accepted += 1;
            }
            if accepted == ACCEPTS_PER_TURN {
                tokio::task::yield_now().await;
                turns.wait(Stage::Unread).await;
                self.observe(began.elapsed() / accepted);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn a_crowd_is_accepted_in_turns_whose_time_is_measured() {
        let (rate, accepted) = (AcceptRate::default(), Cell::new(0));
        let mut crowd = futures::stream::iter(0..100 * ACCEPTS_PER_TURN);
        let count = |_| accepted.set(accepted.get() + 1);
        let turns = Turns::default();
        let mut paced = std::pin::pin!(rate.pace(&mut crowd, &turns, count));
        let each = Duration::from_millis(2);
        for turn in 1..=100 {
            assert!(futures::poll!(&mut paced).is_pending());
            assert_eq!(accepted.get(), turn * ACCEPTS_PER_TURN);
            tokio::time::advance(each * ACCEPTS_PER_TURN).await;
        }
        assert!((each * 99 / 100..=each).contains(&rate.interval()));
    }
}
