//! The longest of some recent times.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The longest time among recent samples. A sample counts for one to two periods. Clones share their samples.
#[derive(Clone, Debug)]
pub(crate) struct Peak {
    period: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    began: Instant,
    current: Duration,
    previous: Duration,
    /// When the sample began that is being taken.
    running_since: Option<Instant>,
}

impl Peak {
    pub(crate) fn new(period: Duration) -> Peak {
        let state = State {
            began: Instant::now(),
            current: Duration::ZERO,
            previous: Duration::ZERO,
            running_since: None,
        };
        Peak {
            period,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Begins a sample, which [`Peak::record`] ends.
    pub(crate) fn begin(&self) -> Instant {
        *self.lock().running_since.insert(Instant::now())
    }

    pub(crate) fn record(&self, sample: Duration) {
        let mut state = self.lock();
        state.running_since = None;
        state.current = state.current.max(sample);
    }

    /// Zero without a recent sample.
    pub(crate) fn get(&self) -> Duration {
        let state = self.lock();
        state.current.max(state.previous)
    }

    /// Like [`Peak::get`], but a sample that has begun counts with its time so far.
    pub(crate) fn with_running(&self) -> Duration {
        let running = self.lock().running_since.map(|it| it.elapsed());
        self.get().max(running.unwrap_or_default())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if now >= state.began + 2 * self.period {
            (state.began, state.current, state.previous) = (now, Duration::ZERO, Duration::ZERO);
        } else if now >= state.began + self.period {
            state.began += self.period;
            state.previous = std::mem::take(&mut state.current);
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_sample_counts_for_one_to_two_periods_however_often_it_is_read() {
        let (ms, period) = (Duration::from_millis, Duration::from_secs(1));
        for (recorded_after, read_every) in [(0, 100), (900, 100), (1_950, 1_000), (7_300, 500)] {
            let peak = Peak::new(period);
            advance(ms(recorded_after)).await;
            peak.record(ms(7));
            let recorded = Instant::now();
            while peak.get() == ms(7) {
                assert!(recorded.elapsed() < 2 * period);
                peak.record(ms(1));
                advance(ms(read_every)).await;
            }
            assert!(recorded.elapsed() >= period);
        }
    }
}
