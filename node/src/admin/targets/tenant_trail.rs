//! Records updates of tenants in the audit trail, without pushing everything else out of it.
//!
//! They come at the rate of sign-ups and payments, and the trail has a fixed number of records. So a node records only a few
//! [singly](TenantTrail::may_record_singly), as many as a person makes. The others join a batch for their principal and
//! target, which has the usual two records: `begin` before its first update happens, and `done` with a line for each update
//! once it is full or old, or the node stops. If the node dies before that, `begin` stands alone, and the node's log has the
//! lines.

use crate::admin::audit::{begin, record_or_log};
use crate::limits::{
    TENANT_BATCH_AGE_MAX, TENANT_BATCHES_MAX, TENANT_RECORD_EVERY, TENANT_RECORDS_BURST,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use weir_admission::{Principal, TargetName};
use weir_proto::error::{Reason, WireError};
use weir_raft::Groups;
use weir_raft::catalog::Audit;
use weir_raft::limits::AUDIT_VALUE_BYTES;

/// The longest word that a line gets for its outcome.
const UNKNOWN: &str = "unknown ";

/// The open batches of one node. Cheap to clone.
#[derive(Clone)]
pub(in crate::admin) struct TenantTrail {
    groups: Groups,
    open: Arc<Mutex<Open>>,
    /// One task for each batch.
    writers: TaskTracker,
}

type Key = (Principal, TargetName);

struct Open {
    batches: BTreeMap<Key, Batch>,
    /// When the updates that were recorded singly will have been made up for.
    singles_until: Instant,
    is_stopping: bool,
}

/// Updates that share their records in the audit trail. Dropping a batch closes it: its writer ends once all who have
/// joined have told their outcomes.
struct Batch {
    lines: mpsc::Sender<String>,
    /// Bytes that the batch's record will have at most.
    bytes: usize,
    /// Whether the batch's intent was recorded, once that is known.
    begun: watch::Receiver<Option<Result<(), WireError>>>,
}

/// The place of one update in a batch.
pub(super) struct Entry {
    line: String,
    lines: mpsc::Sender<String>,
    begun: watch::Receiver<Option<Result<(), WireError>>>,
}

impl TenantTrail {
    pub(in crate::admin) fn new(groups: &Groups) -> TenantTrail {
        TenantTrail {
            groups: groups.clone(),
            open: Arc::new(Mutex::new(Open {
                batches: BTreeMap::new(),
                singles_until: Instant::now(),
                is_stopping: false,
            })),
            writers: TaskTracker::new(),
        }
    }

    /// True if the next update gets records of its own.
    pub(super) fn may_record_singly(&self) -> bool {
        let (mut open, now) = (lock(&self.open), Instant::now());
        let until = open.singles_until.max(now) + TENANT_RECORD_EVERY;
        let may = until <= now + TENANT_RECORDS_BURST * TENANT_RECORD_EVERY;
        if may {
            open.singles_until = until;
        }
        may
    }

    /// Reserves a place for the `line` that describes an update.
    ///
    /// # Errors
    /// The node is stopping.
    pub(super) fn join(&self, key: Key, line: String) -> Result<Entry, WireError> {
        let bytes = UNKNOWN.len() + line.len() + 1;
        let mut open = lock(&self.open);
        if open.is_stopping {
            return Err(WireError::new(Reason::Stopping, "the node is stopping"));
        }
        let with_room = open.batches.remove(&key);
        let with_room = with_room.filter(|batch| batch.bytes + bytes <= AUDIT_VALUE_BYTES);
        let mut batch = with_room.unwrap_or_else(|| self.start(key.clone()));
        batch.bytes += bytes;
        let (lines, begun) = (batch.lines.clone(), batch.begun.clone());
        if open.batches.len() >= TENANT_BATCHES_MAX {
            open.batches.pop_first();
        }
        open.batches.insert(key, batch);
        Ok(Entry { line, lines, begun })
    }

    fn start(&self, key: Key) -> Batch {
        // Each line takes more bytes than that word, so this is never full.
        let (lines, outcomes) = mpsc::channel(AUDIT_VALUE_BYTES / UNKNOWN.len());
        let (tell, begun) = watch::channel(None);
        let writer = Writer {
            groups: self.groups.clone(),
            open: Arc::downgrade(&self.open),
            key,
            begun: begun.clone(),
        };
        self.writers.spawn(writer.run(tell, outcomes));
        Batch {
            lines,
            bytes: 0,
            begun,
        }
    }

    /// Closes all batches, and waits until they are recorded.
    pub(in crate::admin) async fn close(&self) {
        {
            let mut open = lock(&self.open);
            open.is_stopping = true;
            open.batches.clear();
        }
        self.writers.close();
        self.writers.wait().await;
    }
}

impl Entry {
    /// Waits until the batch's intent is in the trail. The update must not happen before.
    ///
    /// # Errors
    /// `NO_QUORUM` if it could not be recorded.
    pub(super) async fn begun(&mut self) -> Result<(), WireError> {
        let told = self.begun.wait_for(Option::is_some).await;
        let told = told.ok().and_then(|told| told.clone());
        told.unwrap_or_else(|| Err(WireError::new(Reason::Stopping, "the node is stopping")))
    }

    /// Adds the line to its batch, with the update's result.
    pub(super) fn end<T>(self, result: &Result<T, WireError>) {
        let outcome = match result {
            Ok(_) => "",
            Err(error) if error.reason.may_have_happened() => UNKNOWN,
            Err(_) => "failed ",
        };
        // The writer is gone only if the whole node is.
        drop(self.lines.try_send(format!("{outcome}{}", self.line)));
    }
}

/// Writes the two records of a batch.
struct Writer {
    groups: Groups,
    /// Weak, so that the batches of a node that has failed are closed.
    open: Weak<Mutex<Open>>,
    key: Key,
    /// Tells this writer's batch from a later one with the same key.
    begun: watch::Receiver<Option<Result<(), WireError>>>,
}

impl Writer {
    async fn run(
        self,
        tell: watch::Sender<Option<Result<(), WireError>>>,
        mut outcomes: mpsc::Receiver<String>,
    ) {
        let intent = Audit {
            who: self.key.0.to_string(),
            what: format!("target tenants {}", self.key.1),
            ..Audit::default()
        };
        let begun = begin(&self.groups, intent.clone()).await;
        if begun.is_err() {
            self.close_batch();
            tell.send_replace(Some(begun));
            return;
        }
        tell.send_replace(Some(begun));
        let mut lines = Vec::new();
        let mut collect = async || {
            while let Some(line) = outcomes.recv().await {
                lines.push(line);
            }
        };
        tokio::select! {
            biased;
            () = collect() => {}
            () = sleep(TENANT_BATCH_AGE_MAX) => self.close_batch(),
        }
        collect().await;
        let done = Audit {
            what: format!("done {}", intent.what),
            after: lines.join("\n"),
            ..intent
        };
        record_or_log(&self.groups, done).await;
    }

    fn close_batch(&self) {
        let Some(open) = self.open.upgrade() else {
            return;
        };
        let batches = &mut lock(&open).batches;
        if (batches.get(&self.key)).is_some_and(|it| it.begun.same_channel(&self.begun)) {
            batches.remove(&self.key);
        }
    }
}

fn lock(open: &Mutex<Open>) -> MutexGuard<'_, Open> {
    open.lock().unwrap_or_else(PoisonError::into_inner)
}
