//! Records updates, adjustments and deletions of tenants in the audit trail, without pushing everything else out of it.
//!
//! They come at the rate of sign-ups and payments, and the trail has a fixed number of records. So a node records only a few
//! singly, as many as a person makes. The others join a batch for their principal and
//! target, which has the usual two records: `begin` before its first update happens, and `done` with a line for each update
//! once it is full or old, or the node stops. If the node dies before that, `begin` stands alone, and the node's log has the
//! lines. A batch lists only its first few adjustments and counts the others, since the target itself remembers who has sent each.

use crate::admin::audit::{audited, begin, record_or_log};
use crate::error::internal;
use crate::limits::{
    TENANT_BATCH_ADJUSTMENTS_MAX, TENANT_BATCH_AGE_MAX, TENANT_BATCHES_MAX, TENANT_RECORD_EVERY,
    TENANT_RECORDS_BURST,
};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use tracing::Instrument;
use weir_admission::{Principal, TargetName, TenantName};
use weir_proto::error::{Reason, WireError};
use weir_raft::Groups;
use weir_raft::catalog::Audit;
use weir_raft::limits::AUDIT_VALUE_BYTES;

/// The longest word that a line gets for its outcome.
const UNKNOWN: &str = "unknown ";
/// Bytes that a batch keeps for the line that counts its further adjustments.
const COUNT_LINE_BYTES: usize = 128;

/// What is about to be done to one tenant.
pub(super) struct TenantChange<'a> {
    pub(super) who: &'a Principal,
    pub(super) target: &'a TargetName,
    pub(super) tenant: &'a TenantName,
    /// Lines of `key = value` for what it replaces.
    pub(super) before: Vec<String>,
    /// Lines for what it does.
    pub(super) after: Vec<String>,
    pub(super) is_adjustment: bool,
}

/// The open batches of one node. Cheap to clone.
#[derive(Clone)]
pub(in crate::admin) struct TenantTrail {
    groups: Groups,
    open: Arc<Mutex<Open>>,
    /// One task for each batch.
    writers: TaskTracker,
}

type TrailKey = (Principal, TargetName);

struct Open {
    batches: BTreeMap<TrailKey, Batch>,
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
    /// The adjustments that have joined the batch.
    adjustments: usize,
    /// Those of them that have no line, and were applied or may have been.
    unlisted: Arc<AtomicU64>,
    /// Whether the batch's intent was recorded, once that is known.
    begun: watch::Receiver<Option<Result<(), WireError>>>,
}

/// The place of one update in a batch.
struct Entry {
    /// `None` for an adjustment that is only counted.
    line: Option<String>,
    unlisted: Arc<AtomicU64>,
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

    /// Records a change, and makes it by `perform`. It is finished and recorded even if the caller leaves. `describe` gives a
    /// short word for a success that has changed nothing, and is otherwise empty.
    ///
    /// # Errors
    /// Those of `perform`; `NO_QUORUM` or `STOPPING` if it was not run because its intent could not be recorded.
    pub(super) async fn record<T: Send + 'static>(
        &self,
        change: TenantChange<'_>,
        perform: impl Future<Output = Result<T, WireError>> + Send + 'static,
        describe: fn(&T) -> String,
    ) -> Result<T, WireError> {
        let (who, target, tenant) = (change.who, change.target, change.tenant);
        if self.may_record_singly() {
            let verb = if change.is_adjustment {
                "adjust"
            } else {
                "tenant"
            };
            let intent = Audit {
                who: who.to_string(),
                what: format!("target {verb} {target} {tenant:?}"),
                before: change.before.join("\n"),
                after: change.after.join("\n"),
            };
            return audited(&self.groups, intent, perform, describe).await;
        }
        let line = format!("{tenant:?}: {}", change.after.join(", "));
        let mut entry = self.join((who.clone(), target.clone()), line, change.is_adjustment)?;
        entry.begun().await?;
        let finish = async move {
            let result = perform.await;
            entry.end(&result, describe);
            result
        };
        let finished = tokio::spawn(finish.in_current_span()).await;
        finished.map_err(|error| internal(&error.to_string()))?
    }

    /// True if the next update gets records of its own.
    fn may_record_singly(&self) -> bool {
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
    fn join(&self, key: TrailKey, line: String, is_adjustment: bool) -> Result<Entry, WireError> {
        let mut open = lock(&self.open);
        if open.is_stopping {
            return Err(WireError::new(Reason::Stopping, "the node is stopping"));
        }
        let known = open.batches.remove(&key);
        let adjustments = known.as_ref().map_or(0, |batch| batch.adjustments);
        let line = (!is_adjustment || adjustments < TENANT_BATCH_ADJUSTMENTS_MAX).then_some(line);
        let bytes = line.as_ref().map_or(0, |it| UNKNOWN.len() + it.len() + 1);
        let with_room = known.filter(|batch| batch.bytes + bytes <= AUDIT_VALUE_BYTES);
        let mut batch = with_room.unwrap_or_else(|| self.start(key.clone()));
        batch.bytes += bytes;
        batch.adjustments += usize::from(is_adjustment);
        let entry = Entry {
            line,
            unlisted: batch.unlisted.clone(),
            lines: batch.lines.clone(),
            begun: batch.begun.clone(),
        };
        if open.batches.len() >= TENANT_BATCHES_MAX {
            open.batches.pop_first();
        }
        open.batches.insert(key, batch);
        Ok(entry)
    }

    fn start(&self, key: TrailKey) -> Batch {
        // Each line takes more bytes than that word, so this is never full.
        let (lines, outcomes) = mpsc::channel(AUDIT_VALUE_BYTES / UNKNOWN.len());
        let (tell, begun) = watch::channel(None);
        let unlisted = Arc::new(AtomicU64::new(0));
        let writer = Writer {
            unlisted: unlisted.clone(),
            groups: self.groups.clone(),
            open: Arc::downgrade(&self.open),
            key,
            begun: begun.clone(),
        };
        self.writers.spawn(writer.run(tell, outcomes));
        Batch {
            lines,
            bytes: COUNT_LINE_BYTES,
            adjustments: 0,
            unlisted,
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
    async fn begun(&mut self) -> Result<(), WireError> {
        let told = self.begun.wait_for(Option::is_some).await;
        let told = told.ok().and_then(|told| told.clone());
        told.unwrap_or_else(|| Err(WireError::new(Reason::Stopping, "the node is stopping")))
    }

    /// Adds the line to its batch, with the update's result.
    fn end<T>(self, result: &Result<T, WireError>, describe: fn(&T) -> String) {
        let outcome = match result {
            Ok(answer) => match describe(answer) {
                word if word.is_empty() => word,
                word => word + " ",
            },
            Err(error) if error.reason.may_have_happened() => UNKNOWN.to_owned(),
            Err(_) => "failed ".to_owned(),
        };
        match &self.line {
            // The writer is gone only if the whole node is.
            Some(line) => drop(self.lines.try_send(format!("{outcome}{line}"))),
            None if outcome.is_empty() || outcome == UNKNOWN => {
                self.unlisted.fetch_add(1, Ordering::Relaxed);
            }
            None => {}
        }
    }
}

/// Writes the two records of a batch.
struct Writer {
    unlisted: Arc<AtomicU64>,
    groups: Groups,
    /// Weak, so that the batches of a node that has failed are closed.
    open: Weak<Mutex<Open>>,
    key: TrailKey,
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
        if let unlisted @ 1.. = self.unlisted.load(Ordering::Relaxed) {
            lines.push(format!(
                "further adjustments: {unlisted}; each tenant's list of adjustments has them"
            ));
        }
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
