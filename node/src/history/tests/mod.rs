//! A history with a clock of its own, for the tests of each subject.

mod answers;
mod store;

use super::counts::{Counts, Key};
use super::*;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use weir_admission::{PriorityName, TargetName, TenantName};
use weir_proto::convert::history::HistoryBy;

/// Timeout for operations that are normally fast, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);
/// A minute of the year 2026.
const START: u64 = 29_700_000;

/// A history with a manual clock.
struct Fixture {
    history: History,
    minute: Arc<AtomicU64>,
    metrics: HistoryMetrics,
}

impl Fixture {
    fn start(dir: &Path, config: HistoryConfig, minute: u64) -> Fixture {
        let minute = Arc::new(AtomicU64::new(minute));
        let metrics = HistoryMetrics::default();
        let clock = minute.clone();
        let wall = Arc::new(move || Duration::from_secs(clock.load(Ordering::Relaxed) * 60 + 59));
        let host = Host {
            wall,
            ..Host::real()
        };
        let history = History::start(dir.to_owned(), config, &host, metrics.clone());
        Fixture {
            history,
            minute,
            metrics,
        }
    }

    /// Starts a history and waits for its store: the previous instance may release it some time after it was closed.
    async fn open(dir: &Path, config: HistoryConfig, minute: u64) -> Fixture {
        let fixture = Fixture::start(dir, config, minute);
        let deadline = std::time::Instant::now() + PATIENCE;
        while fixture.read(HistoryBy::Nothing).await.trouble == "in use" {
            assert!(
                std::time::Instant::now() < deadline,
                "the store is still in use"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        fixture
    }

    /// Closes the history, with a timeout for busy machines.
    async fn close(&self) {
        assert!(
            self.history.close_within(PATIENCE).await,
            "the history did not close in time"
        );
    }

    fn shared(&self) -> &Shared {
        self.history.shared.as_ref().unwrap()
    }

    fn at(&self, minute: u64) {
        self.minute.store(minute, Ordering::Relaxed);
    }

    /// Counts admitted asks of a tenant in the current minute.
    fn count(&self, tenant: &str, admitted: u64) {
        let key = Key::of(&target(), &TenantName::new(tenant).unwrap(), &priority(0));
        let counts = Counts {
            admitted,
            ..Counts::default()
        };
        self.shared()
            .minutes()
            .at(self.shared().now())
            .row(key)
            .add(&counts);
    }

    async fn read(&self, by: HistoryBy) -> Answer {
        self.history.read(all(by)).await.unwrap()
    }

    /// Start minute and admitted asks of every point.
    async fn admitted(&self) -> Vec<(u64, u64)> {
        let answer = self.read(HistoryBy::Nothing).await;
        let points = answer.points.iter();
        points
            .map(|point| (point.start_unix_s / 60, point.admitted))
            .collect()
    }
}

/// A read of the whole history by minute.
fn all(by: HistoryBy) -> ReadHistory {
    ReadHistory {
        target: target(),
        tenant: None,
        priority: None,
        from_minute: 0,
        to_minute: u64::from(u32::MAX),
        step_minutes: 1,
        by,
    }
}

fn target() -> TargetName {
    TargetName::new("api/x").unwrap()
}

fn priority(place: usize) -> PriorityName {
    PriorityName::new(["p1", "p2"][place % 2]).unwrap()
}
