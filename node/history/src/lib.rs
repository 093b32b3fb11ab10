//! The usage history: this node's decisions by target, priority, tenant and time, and the money that they spent.
//!
//! The history answers an operator's question of who used how much, and when. No decision depends on it. It is therefore not
//! replicated, it may be lost, and its errors do not stop the node; only a panic inside sled would, since release builds
//! abort on panic.
//!
//! A count takes these steps:
//!
//! 1. When an entry that this node proposed returns from the log, `record` counts its outcomes. Only the leader gets an entry
//!    back in this way, so each decision is counted once in the cluster, and not again when a log is replayed. What a release
//!    or a cancel corrects in an earlier charge comes back with its outcome, as the rules computed it. The spend is
//!    what the ledgers book, and is recorded a moment earlier, when this node applies its own entry (`record::bookings`).
//! 2. The counts of each minute are kept in memory, in steps of five seconds. Callers choose tenant names, so the number of
//!    rows is bounded, and whatever is beyond the bound is added to the row [`OTHER`] of its target and priority. The totals
//!    stay right. `spend` has a far higher bound, since it counts whole days.
//! 3. Every few seconds a thread of its own (`store_worker`) adds the counts to the `store`, and removes what is too old or too
//!    much. The thread that decides never waits for this disk. While the store is unavailable the last minutes stay in memory,
//!    and a damaged store is moved aside.
//! 4. The same thread serves each `read`, from the store and from the counts that are not written yet.
//!
//! Leadership moves, so every node has a part of a target's history, and a client adds up the answers of all nodes. Each node
//! also tells the `spans` of time that it knows, and what nobody knows is a gap. The same holds for the ranges of bookings in
//! the spend. It does not matter which node has a row, as
//! long as only one does: a node that leaves its cluster gives its rows to one that stays (`hand_over`).
//!
//! Times follow the wall clock of the node that counts.
#![warn(clippy::iter_over_hash_type)]
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests run on this machine")
)]

mod hand_over;
pub mod limits;
mod metrics;
mod read;
mod record;
mod removals;
mod spans;
pub mod spend;
mod store;
mod store_worker;
#[cfg(test)]
mod tests;

pub use self::hand_over::{HandOverError, Intake};
pub use self::metrics::HistoryMetrics;
pub use self::read::{Answer, OTHER, ReadError};
pub use self::record::recorder::Source;
pub use self::spans::Spans;

use self::record::Recorded;
use self::spend::{ReadSpend, Unwritten};
use self::store_worker::StoreWorker;
use crate::limits::{HISTORY_CLOSE_WITHIN, HISTORY_COMMANDS_MAX};
use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use weir_admission::ShardId;
use weir_config::HistoryConfig;
use weir_proto::convert::history::ReadHistory;
use weir_proto::v1 as wire;
use weir_raft::host::{Host, Threads, WallClock};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::history";

/// The trouble of a node that keeps no history.
const DISABLED: &str = "disabled by history.retention_hours = 0";

/// The history of one node. Cheap to clone. When all clones are dropped, the thread ends without writing.
#[derive(Clone)]
pub struct History {
    /// The state shared with the history's thread; `None` if no history is kept.
    shared: Option<Arc<Shared>>,
    commands: SyncSender<Command>,
}

/// Counts decisions.
#[derive(Clone, Default)]
pub struct Recorder(Option<Arc<Shared>>);

/// Commands for the thread.
enum Command {
    /// Do something with the store.
    Run(Box<dyn FnOnce(&mut StoreWorker) + Send>),
    /// Write everything and end.
    Close(oneshot::Sender<()>),
}

/// State shared by the recorders and the thread.
struct Shared {
    recorded: Mutex<Recorded>,
    wall: WallClock,
    /// See [`HistoryConfig::spend_days`].
    spend_days: u32,
    /// False on a simulated host, which has no thread either.
    has_store: bool,
}

impl Shared {
    fn recorded(&self) -> MutexGuard<'_, Recorded> {
        // The counts are consistent wherever a panic can occur.
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_s(&self) -> u64 {
        (self.wall)().as_secs()
    }
}

impl History {
    /// Starts counting, and storing the counts in `dir`. sled opens its files and starts its threads by itself, so a
    /// simulated host keeps only the spend, and that in memory.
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
            recorded: Mutex::new(Recorded {
                spend: (config.spend_days > 0).then(Unwritten::default),
                ..Recorded::default()
            }),
            wall: Arc::clone(&host.wall),
            spend_days: config.spend_days,
            has_store: !matches!(host.threads, Threads::Simulated { .. }),
        });
        if !shared.has_store {
            return History {
                shared: Some(shared),
                commands,
            };
        }
        let worker = StoreWorker::new(dir, config, shared.clone(), metrics);
        let thread = host.threads.spawn("history", move || worker.run(&received));
        match thread {
            Ok(_runs) => History {
                shared: Some(shared),
                commands,
            },
            Err(error) => {
                tracing::warn!(target: LOG, %error, "cannot start the history thread; no usage history is kept");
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

    /// Reads this node's history of a target in that shard, including counts that are not written yet.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(&self, read: ReadHistory, shard: ShardId) -> Result<Answer, ReadError> {
        if !self.has_store() {
            return Ok(Answer {
                trouble: DISABLED.into(),
                ..Answer::default()
            });
        }
        self.ask(move |worker| worker.read(&read, shard)).await?
    }

    /// The sums of each tenant over the range of a read, without the policy's terms.
    pub async fn read_sums(
        &self,
        read: ReadHistory,
        shard: ShardId,
    ) -> Result<wire::ReadTenantSumsResponse, ReadError> {
        if !self.has_store() {
            return Ok(wire::ReadTenantSumsResponse {
                trouble: DISABLED.into(),
                ..Default::default()
            });
        }
        self.ask(move |it| it.read_sums(&read, shard)).await?
    }

    /// The money that was spent by this node's decisions, and the ranges of bookings that it comprises. The answer includes the
    /// [`present`](History::present_ledgers) ledgers even if this node keeps no spend.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_spend(
        &self,
        read: ReadSpend,
        present: Vec<wire::RecordedLedger>,
    ) -> Result<wire::ExportSpendResponse, ReadError> {
        let mut answer = if self.has_store() {
            self.ask(move |worker| worker.read_spend(&read)).await??
        } else {
            let recorded = self.shared.as_ref().map(|it| it.recorded());
            match recorded.as_ref().and_then(|it| it.spend.as_ref()) {
                Some(spend) => {
                    spend::export_unwritten(spend, &read).map_err(|_| ReadError::TooManyPoints)?
                }
                None => wire::ExportSpendResponse {
                    trouble: DISABLED.into(),
                    ..Default::default()
                },
            }
        };
        answer.ledgers = spend::with_present(answer.ledgers, present);
        Ok(answer)
    }

    fn has_store(&self) -> bool {
        self.shared.as_ref().is_some_and(|it| it.has_store)
    }

    /// Has the thread do some work, unless the caller has left by its turn.
    async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut StoreWorker) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let (answer, received) = oneshot::channel();
        let run = move |worker: &mut StoreWorker| {
            if !answer.is_closed() {
                let _sent = answer.send(work(worker));
            }
        };
        match self.commands.try_send(Command::Run(Box::new(run))) {
            Ok(()) => received.await.map_err(|_| ReadError::Stopped),
            Err(TrySendError::Full(_)) => Err(ReadError::Busy),
            Err(TrySendError::Disconnected(_)) => Err(ReadError::Stopped),
        }
    }

    /// Writes all counts and ends the thread, within [`HISTORY_CLOSE_WITHIN`].
    pub async fn close(&self) {
        if !self.close_within(HISTORY_CLOSE_WITHIN).await {
            tracing::warn!(target: LOG, "the latest usage history may be lost");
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
