//! Plays the provider of a run and records its history.

use crate::history::{Arrival, Basis, Costs, End, History, RecordedCall};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;

/// Records arrivals like a provider, and everything else, on one clock. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Recorder {
    begun: Instant,
    history: Arc<Mutex<History>>,
}

/// A recorded call, from [`Recorder::asks`].
#[derive(Clone, Copy, Debug)]
pub struct Entry(usize);

impl Default for Recorder {
    fn default() -> Self {
        Recorder::new()
    }
}

impl Recorder {
    /// An empty history; the clock starts now.
    pub fn new() -> Recorder {
        Recorder {
            begun: Instant::now(),
            history: Arc::default(),
        }
    }

    /// Microseconds since the start of the run.
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// A caller starts to ask for a call.
    pub fn asks(&self, admission: &str, target: &str, tenant: &str) -> Entry {
        let asked_us = self.now_us();
        let mut history = self.history();
        history
            .calls
            .push(RecordedCall::new(admission, target, tenant, asked_us));
        Entry(history.calls.len() - 1)
    }

    /// An answer came back from the cluster.
    pub fn answered(&self) {
        let mut history = self.history();
        let now_us = self.now_us();
        history.answers_us.push(now_us);
    }

    /// A call arrives at the provider.
    pub fn arrives(&self, entry: Entry, attempt: u64, basis: Basis, costs: &Costs) {
        let mut history = self.history();
        let at_us = self.now_us();
        if let Some(call) = history.calls.get_mut(entry.0) {
            call.arrivals.push(Arrival {
                attempt,
                sent_us: at_us,
                at_us,
                basis,
                costs: costs.clone(),
            });
        }
    }

    /// A call ends.
    pub fn ends(&self, entry: Entry, end: End) {
        if let Some(call) = self.history().calls.get_mut(entry.0) {
            call.end = end;
        }
    }

    /// The history so far. Unfinished calls count as waiting since their first ask.
    pub fn snapshot(&self) -> History {
        let now_us = self.now_us();
        let mut history = self.history().clone();
        for call in &mut history.calls {
            if let End::Waiting { for_us } = &mut call.end {
                *for_us = now_us.saturating_sub(call.asked_us);
            }
        }
        history
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
