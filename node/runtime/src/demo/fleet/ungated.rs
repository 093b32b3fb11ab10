//! The fleet without admission: every worker retries in its slot, with exponential backoff and jitter.
//!
//! This is the retry policy of workflow engines and most SDKs. Following Retry-After is no general remedy. With fixed
//! windows it is better: everyone waits for the next window, and fewer calls get a 429. With sliding windows it is far
//! worse: everyone retries at the same moment and is refused, and since refused calls count, no call is served after
//! the first cap is used.

use super::chat::{Chat, Reply};
use super::{Activity, DemoCall, Step};
use rand::Rng;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// First wait of the exponential backoff.
const BACKOFF_FIRST: Duration = Duration::from_millis(500);
/// Longest wait.
const BACKOFF_MAX: Duration = Duration::from_secs(8);

/// Sends calls immediately; after a 429, sleeps in the slot and retries.
#[derive(Debug)]
pub(crate) struct Ungated {
    chat: Chat,
    sends: AtomicU64,
}

impl Ungated {
    /// A fleet that calls one provider.
    pub(crate) fn new(chat: Chat) -> Ungated {
        Ungated {
            chat,
            sends: AtomicU64::new(0),
        }
    }

    /// Calls sent so far.
    pub(crate) fn sends(&self) -> u64 {
        self.sends.load(Ordering::Relaxed)
    }
}

impl Activity for Ungated {
    type Memory = ();

    async fn run(&self, _worker: usize, call: &mut DemoCall<()>, stop: &CancellationToken) -> Step {
        let mut wait = BACKOFF_FIRST;
        loop {
            self.sends.fetch_add(1, Ordering::Relaxed);
            match self.chat.send(call).await {
                Reply::Served { .. } => return Step::Done,
                Reply::Throttled { .. } | Reply::Failed => {}
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Step::Again(wait),
                () = tokio::time::sleep(jittered(wait)) => {}
            }
            wait = (wait * 2).min(BACKOFF_MAX);
        }
    }
}

/// A random duration between three quarters of a wait and all of it.
fn jittered(wait: Duration) -> Duration {
    wait.mul_f64(rand::rng().random_range(0.75..=1.0))
}
