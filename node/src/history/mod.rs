//! The usage history: this node's decisions by target, priority, tenant and minute.
//!
//! The history answers an operator's question of who used how much, and when. No decision depends on it. It is therefore not
//! replicated, it may be lost, and its errors do not stop the node; only a panic inside sled would, since release builds
//! abort on panic.
//!
//! A count takes these steps:
//!
//! 1. When an entry that this node proposed returns from the log, the `recorder` counts its outcomes. Only the leader gets
//!    an entry back in this way, so each decision is counted once in the cluster, and not again when a log is replayed. What a
//!    release or a cancel corrects in an earlier charge comes back with its outcome, as the rules computed it.
//! 2. The `counts` of each minute are kept in memory. Callers choose tenant names, so the number of rows is bounded, and
//!    whatever is beyond the bound is added to the row [`OTHER`]. The totals stay right.
//! 3. Every few seconds a thread of its own (`store_worker`) encodes the counts (`row`), adds them to the `store`, and removes
//!    what is too old or too much. The thread that decides never waits for this disk. While the store is unavailable the last
//!    minutes stay in memory, and a damaged store is moved aside.
//! 4. The same thread serves each `read`, from the store and from the counts that are not written yet.
//!
//! Leadership moves, so every node has a part of a target's history, and a client adds up the answers of all nodes. It does
//! not matter which node has a row, as long as only one does: a node that leaves its cluster gives its rows to one that stays
//! (`hand_over`).
//!
//! Minutes follow the wall clock of the node that counts.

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
