//! A history with a clock of its own, for the tests of each subject.

mod answers;
mod bookings;
mod missing;
mod series;
mod spend;
mod store;

use super::hand_over::Part;
use super::record::counts::{Counts, CountsKey};
use super::store::table::Table;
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

/// The shard of all targets.
const SHARD: ShardId = ShardId(3);

/// A history with a manual clock.
struct Fixture {
    history: History,
    now_s: Arc<AtomicU64>,
    metrics: HistoryMetrics,
}

impl Fixture {
    fn start(dir: &Path, config: HistoryConfig, minute: u64) -> Fixture {
        let now_s = Arc::new(AtomicU64::new(minute * 60 + 59));
        let metrics = HistoryMetrics::default();
        let clock = now_s.clone();
        let wall = Arc::new(move || Duration::from_secs(clock.load(Ordering::Relaxed)));
        let host = Host {
            wall,
            ..Host::real()
        };
        let history = History::start(dir.to_owned(), config, &host, metrics.clone());
        Fixture {
            history,
            now_s,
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
        self.at_s(minute * 60 + 59);
    }

    fn at_s(&self, now_s: u64) {
        self.now_s.store(now_s, Ordering::Relaxed);
    }

    /// Does what the thread does every few seconds.
    async fn write(&self) {
        let work = |worker: &mut StoreWorker| {
            worker.write();
            worker.trim();
        };
        self.history.ask(work).await.unwrap();
    }

    /// Moves all rows to another history.
    async fn give_to(&self, other: &Fixture) {
        for part in Part::SPEND.into_iter().chain(Table::ALL.map(Part::Table)) {
            while let rows @ [_, ..] = &self.history.take_newest(part).await.unwrap()[..] {
                other.history.take_over(rows).await.unwrap();
            }
        }
    }

    /// Counts admitted asks of a tenant in the current minute.
    fn count(&self, tenant: &str, admitted: u64) {
        let key = CountsKey::of(&target(), &TenantName::new(tenant).unwrap(), &priority(0));
        self.count_for(key, admitted);
    }

    fn count_for(&self, key: CountsKey, admitted: u64) {
        let (now_s, mut recorded) = (self.shared().now_s(), self.shared().recorded());
        let row = recorded.minutes.at(now_s).row(key);
        row.admitted += admitted;
        row.waits.count(0, admitted);
    }

    async fn read(&self, by: HistoryBy) -> Answer {
        self.history.read(all(by), SHARD).await.unwrap()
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
        from_s: 0,
        to_s: u64::from(u32::MAX) * 60,
        step_s: 60,
        by,
    }
}

fn target() -> TargetName {
    TargetName::new("api/x").unwrap()
}

fn priority(place: usize) -> PriorityName {
    PriorityName::new(["p1", "p2"][place % 2]).unwrap()
}
