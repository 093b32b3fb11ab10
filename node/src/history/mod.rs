//! The usage history: this node's decisions by target, priority, tenant and minute.
//!
//! It is for operators only, and each node keeps its own. It counts what the node answered as leader (`recorder`) in
//! bounded memory (`counts`); a separate thread writes the totals every few seconds (`store_worker`, `store`). Minutes
//! follow the node's wall clock, which is used for nothing else. No decision depends on the history, it may be lost,
//! and its errors do not stop the node; only a panic inside sled would, since release builds abort on panic.
//!
//! A node that leaves its cluster gives its rows to one that stays (`hand_over`).
//!
//! The effect of a release or cancel on earlier charges is read before its entry is proposed. If the grant itself is in
//! the same entry or still in flight, there is none to read yet, and the correction is missing here (but not in the
//! rules).

mod counts;
mod hand_over;
mod read;
mod recorder;
mod row;
mod store;
mod store_worker;
#[cfg(test)]
mod tests;

pub use self::read::{Answer, OTHER, ReadError};
pub(crate) use self::recorder::Counted;

use self::counts::{Minutes, Taken};
use self::store::Row;
use self::store_worker::StoreWorker;
use crate::config::HistoryConfig;
use crate::limits::{HISTORY_CLOSE_WITHIN, HISTORY_COMMANDS_MAX};
use crate::telemetry::metrics::HistoryMetrics;
use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use weir_proto::convert::history::ReadHistory;
use weir_proto::peer::v1::HistoryRow;
use weir_raft::host::{Host, WallClock};

/// The history of one node. Cheap to clone. When all clones are dropped, the thread ends without writing.
#[derive(Clone)]
pub struct History {
    /// `None` if no history is kept.
    shared: Option<Arc<Shared>>,
    commands: SyncSender<Command>,
}

/// Counts decisions.
#[derive(Clone, Default)]
pub struct Recorder(Option<Arc<Shared>>);

/// Commands for the thread.
enum Command {
    Read(ReadHistory, oneshot::Sender<Result<Answer, ReadError>>),
    /// Remove the newest rows from the store and return them; none if it is empty. Not answered if it is unavailable.
    TakeNewest(oneshot::Sender<Vec<HistoryRow>>),
    /// Add rows to the store. Not answered if it is unavailable.
    Add(Vec<Row>, oneshot::Sender<()>),
    /// Write everything and end.
    Close(oneshot::Sender<()>),
}

/// State shared by the recorders and the thread.
struct Shared {
    minutes: Mutex<Minutes>,
    wall: WallClock,
}

impl Shared {
    fn minutes(&self) -> MutexGuard<'_, Minutes> {
        // The counts are consistent wherever a panic can occur.
        self.minutes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_s(&self) -> u64 {
        (self.wall)().as_secs()
    }

    /// The current minute, counted from 1970.
    fn now(&self) -> u32 {
        u32::try_from(self.now_s() / 60).unwrap_or(u32::MAX)
    }

    fn take(&self) -> Taken {
        self.minutes().take(self.now())
    }
}

impl History {
    /// Starts counting, and storing the counts in `dir`. sled opens its files and starts its threads by itself, so a
    /// simulated host keeps no history.
    pub fn start(
        dir: PathBuf,
        config: HistoryConfig,
        host: &Host,
        metrics: HistoryMetrics,
    ) -> History {
        let (commands, received) = sync_channel(HISTORY_COMMANDS_MAX);
        if config.retention_hours == 0 {
            return History {
                shared: None,
                commands,
            };
        }
        let shared = Arc::new(Shared {
            minutes: Mutex::default(),
            wall: Arc::clone(&host.wall),
        });
        let retention = config.retention_hours.saturating_mul(60);
        let bytes_max = u64::from(config.max_mib) * 1024 * 1024;
        let worker = StoreWorker::new(dir, retention, bytes_max, shared.clone(), metrics);
        let thread = host.threads.spawn("history", move || worker.run(&received));
        match thread {
            Ok(_runs) => History {
                shared: Some(shared),
                commands,
            },
            Err(error) => {
                tracing::warn!(%error, "cannot start the history thread; no usage history is kept");
                History {
                    shared: None,
                    commands,
                }
            }
        }
    }

    /// Counts decisions for this history.
    pub fn recorder(&self) -> Recorder {
        Recorder(self.shared.clone())
    }

    /// Reads this node's history, including counts that are not written yet.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(&self, read: ReadHistory) -> Result<Answer, ReadError> {
        if self.shared.is_none() {
            return Ok(Answer {
                trouble: "disabled by history.retention_hours = 0".into(),
                ..Answer::default()
            });
        }
        let (answer, received) = oneshot::channel();
        match self.commands.try_send(Command::Read(read, answer)) {
            Ok(()) => received.await.unwrap_or(Err(ReadError::Stopped)),
            Err(TrySendError::Full(_)) => Err(ReadError::Busy),
            Err(TrySendError::Disconnected(_)) => Err(ReadError::Stopped),
        }
    }

    /// Writes all counts and ends the thread, within [`HISTORY_CLOSE_WITHIN`].
    pub async fn close(&self) {
        if !self.close_within(HISTORY_CLOSE_WITHIN).await {
            tracing::warn!("the latest usage history may be lost");
        }
    }

    /// True if everything was written in time, or the thread had already ended.
    async fn close_within(&self, time: Duration) -> bool {
        let (closed, received) = oneshot::channel();
        match self.commands.try_send(Command::Close(closed)) {
            Ok(()) => tokio::time::timeout(time, received).await.is_ok(),
            Err(TrySendError::Full(_)) => false,
            Err(TrySendError::Disconnected(_)) => true,
        }
    }
}
