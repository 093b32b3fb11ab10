//! Caches the summaries of shards for their readers, and decides when each is rebuilt.

use super::lead::Lead;
use super::pass::Pass;
use super::subject::{Changes, Entries, Job, Subject};
use crate::limits::{
    FIRST_SUMMARY_DEBT_MAX, FIRST_SUMMARY_FACTOR, RATE_SPAN_MAX, SUMMARIZED_TENANTS_MAX,
    SUMMARY_CHANGES_MAX, SUMMARY_GRACE, SUMMARY_MEMORY, SUMMARY_PAUSE_MIN, SUMMARY_REFRESH_WAIT,
};
use crate::request::error::internal;
use crate::request::shards::Shards;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_admission::{AdminOperation, Operation, ShardId, TargetName, TenantName};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_raft::Leadership;

/// The target, and perhaps the tenant, that an operator has changed, so that cached summaries of it are out of date.
pub(in crate::admin) struct Change {
    shard: ShardId,
    target: TargetName,
    /// The tenant, if only its terms or its use have changed. `None` if the whole target has.
    tenant: Option<TenantName>,
}

impl Change {
    /// The change that an operation makes. `None` for an operation that is not an operator's, or on which no summary
    /// depends.
    pub(in crate::admin) fn of(shard: ShardId, operation: &Operation) -> Option<Change> {
        let Operation::Admin(operation) = operation else {
            return None;
        };
        let tenant = match operation {
            AdminOperation::PutPolicy(_)
            | AdminOperation::DeletePolicy(_)
            | AdminOperation::Resume(_) => None,
            AdminOperation::UpdateTenant(update) => Some(update.tenant.clone()),
            AdminOperation::TakeLedger(_) => return None,
        };
        let target = operation.target().clone();
        Some(Change {
            shard,
            target,
            tenant,
        })
    }
}

/// The summary of one shard, as a reader gets it.
pub(super) struct Summary<E> {
    pub(super) lead: Lead,
    pub(super) entries: Entries<E>,
    /// The time at which the summary was known to be current. None of its figures is older.
    as_of: Instant,
}

/// Describes for an answer which shards these summaries cover, and the age of the oldest of them.
pub(super) fn coverage<E>(summaries: &[Summary<E>]) -> wire::Coverage {
    let age = summaries.iter().map(|it| it.as_of.elapsed()).max();
    wire::Coverage {
        shards: summaries.iter().map(|it| it.lead.group.shard().0).collect(),
        missing_shards: Vec::new(),
        age_us: u64::try_from(age.unwrap_or_default().as_micros()).unwrap_or(u64::MAX),
    }
}

/// The cached summaries of one kind: the overview's, the tenants' or the budgets'. Clones share the same cache.
pub(super) struct SummaryCache<S: Subject> {
    /// A lock that lets only one pass of this cache run at a time. Passes that ran side by side would each take a slice
    /// between two admissions, and so delay them longer.
    turn: Arc<tokio::sync::Mutex<()>>,
    contents: Arc<Mutex<Contents<S>>>,
}

struct Contents<S: Subject> {
    slots: BTreeMap<S, Slot<S::Entry>>,
    /// Limits the rate of new subjects. The first summary of each adds a multiple of its work to this time, and new
    /// subjects are refused while it lies too far in the future.
    paid_at: Option<Instant>,
    /// True while the [`sweep`] task runs, which drops the summaries that nobody reads.
    is_swept: bool,
}

/// The cached summaries of one subject, such as one tenant, with their pending changes, by shard.
struct Slot<E> {
    read_at: Instant,
    made: BTreeMap<ShardId, Made<E>>,
    changes: BTreeMap<ShardId, Changes>,
}

/// The latest summary that was built of one shard.
struct Made<E> {
    entries: Entries<E>,
    leadership: Leadership,
    /// When the last pass over all targets of the shard began. Later amendments do not move it.
    began: Instant,
    /// The work that this pass took, in estimated nanoseconds.
    work: u64,
    /// True if the pass had no recent summary to compare counters with, so that its entries have no rates yet.
    is_first: bool,
}

impl<S: Subject> Clone for SummaryCache<S> {
    fn clone(&self) -> Self {
        let (turn, contents) = (self.turn.clone(), self.contents.clone());
        SummaryCache { turn, contents }
    }
}

impl<S: Subject> Default for SummaryCache<S> {
    fn default() -> Self {
        let contents = Contents {
            slots: BTreeMap::new(),
            paid_at: None,
            is_swept: false,
        };
        SummaryCache {
            turn: Arc::default(),
            contents: Arc::new(Mutex::new(contents)),
        }
    }
}

impl<S: Subject> SummaryCache<S> {
    /// Returns a subject's summary of each shard in `leads`, after rebuilding those that are due. A shard is left out
    /// if this node has lost its leadership meanwhile. If recent summaries exist, it waits only briefly for new ones.
    ///
    /// # Errors
    /// `OVERLOADED` if the subject is not cached, and too many other new subjects were read lately.
    pub(super) async fn read(
        &self,
        shards: &Shards,
        subject: &S,
        leads: Vec<Lead>,
    ) -> Result<Vec<Summary<S::Entry>>, WireError> {
        let refresh = self.refresh(shards, subject, &leads);
        let are_recent = lock(&self.contents).are_recent(subject, &leads);
        if are_recent {
            let refreshed = timeout(SUMMARY_REFRESH_WAIT, refresh).await;
            refreshed.unwrap_or(Ok(()))?;
        } else {
            refresh.await?;
        }
        let contents = lock(&self.contents);
        let summary = |lead: Lead| {
            let made = contents.made(subject, &lead)?;
            Some(Summary {
                entries: made.entries.clone(),
                as_of: made.began.min(lead.confirmed),
                lead,
            })
        };
        let leads = leads.into_iter().filter(Lead::lasts);
        Ok(leads.filter_map(summary).collect())
    }

    /// Queues an operator's change for every cached summary that it affects. The next read applies it.
    pub(super) fn note(&self, change: &Change) {
        for (subject, slot) in &mut lock(&self.contents).slots {
            let Changes { targets, tenants } = slot.changes.entry(change.shard).or_default();
            match &change.tenant {
                None if targets.len() < SUMMARY_CHANGES_MAX => {
                    targets.insert(change.target.clone());
                }
                Some(tenant) if tenants.len() < SUMMARY_CHANGES_MAX && subject.concerns(tenant) => {
                    tenants.insert((change.target.clone(), tenant.clone()));
                }
                Some(_) | None => {}
            }
        }
    }

    /// Rebuilds or amends those of a subject's summaries that are due. The work runs in its own task, so it is finished
    /// for the next reader even if this one stops waiting.
    async fn refresh(&self, shards: &Shards, subject: &S, leads: &[Lead]) -> Result<(), WireError> {
        let turn = self.turn.clone().lock_owned().await;
        let (is_new, jobs) = {
            let mut contents = lock(&self.contents);
            let is_new = contents.open(subject)?;
            if !std::mem::replace(&mut contents.is_swept, true) {
                tokio::spawn(sweep(Arc::downgrade(&self.contents)));
            }
            (is_new, contents.take_jobs(subject, leads))
        };
        if jobs.is_empty() {
            return Ok(());
        }
        let (contents, shards, subject) = (self.contents.clone(), shards.clone(), subject.clone());
        let work = async move {
            let _turn = turn;
            for (lead, job) in jobs {
                let (mut pass, began) = (Pass::new(&shards, &lead.group), Instant::now());
                let is_whole = matches!(job, Job::Whole(_));
                let entries = Arc::new(job.run(&subject, &mut pass).await);
                let whole = is_whole.then_some((began, pass.work()));
                lock(&contents).put(&subject, &lead, entries, whole);
                if is_new {
                    lock(&contents).owe(pass.work());
                }
                tokio::task::yield_now().await;
            }
        };
        let done = tokio::spawn(work).await;
        done.map_err(|error| internal(&error.to_string()))
    }
}

impl<S: Subject> Contents<S> {
    fn made(&self, subject: &S, lead: &Lead) -> Option<&Made<S::Entry>> {
        let made = self.slots.get(subject)?.made.get(&lead.group.shard());
        made.filter(|it| it.leadership == lead.leadership)
    }

    /// The pause between two rebuilds of a summary. It grows with the total work of all summaries in this cache, which
    /// bounds the share of processor time that they take.
    fn pause(&self) -> Duration {
        let made = self.slots.values().flat_map(|slot| slot.made.values());
        let work: u64 = made.map(|it| it.work).sum();
        Duration::from_nanos(work.saturating_mul(S::PAUSE_FACTOR)).max(SUMMARY_PAUSE_MIN)
    }

    /// Records that a subject is being read. Returns true if each shard in `leads` has a summary that is recent enough
    /// to be returned while a new one is still being built.
    fn are_recent(&mut self, subject: &S, leads: &[Lead]) -> bool {
        if let Some(slot) = self.slots.get_mut(subject) {
            slot.read_at = Instant::now();
        }
        let age_max = 2 * self.pause() + SUMMARY_GRACE;
        let mut made = leads.iter().map(|lead| self.made(subject, lead));
        made.all(|made| made.is_some_and(|it| it.began.elapsed() < age_max))
    }

    /// Makes sure that a subject has a slot in the cache, and evicts the least recently read one if the cache is full.
    /// Returns true if the subject is new, and `OVERLOADED` if too many new subjects were read lately.
    fn open(&mut self, subject: &S) -> Result<bool, WireError> {
        if self.slots.contains_key(subject) {
            return Ok(false);
        }
        let now = Instant::now();
        let debt = self.paid_at.map_or(Duration::ZERO, |at| at - now);
        // A cache with a single subject, such as the overview's, is empty whenever that subject is new, and so never
        // refuses it.
        if debt > FIRST_SUMMARY_DEBT_MAX && !self.slots.is_empty() {
            let message = "this node has lately searched its targets for too many different tenants; the quota of one target is cheaper to read";
            let error = WireError::new(Reason::Overloaded, message);
            return Err(error.retry_after(debt - FIRST_SUMMARY_DEBT_MAX));
        }
        if self.slots.len() >= SUMMARIZED_TENANTS_MAX {
            let oldest = self.slots.iter().min_by_key(|(_, slot)| slot.read_at);
            let oldest = oldest.map(|(subject, _)| subject.clone());
            self.slots.retain(|it, _| Some(it) != oldest.as_ref());
        }
        let slot = Slot {
            read_at: now,
            made: BTreeMap::new(),
            changes: BTreeMap::new(),
        };
        self.slots.insert(subject.clone(), slot);
        Ok(true)
    }

    /// Charges the `work` of a new subject's first summary to the rate limit on new subjects.
    fn owe(&mut self, work: u64) {
        let from = self.paid_at.into_iter().fold(Instant::now(), Instant::max);
        self.paid_at = Some(from + Duration::from_nanos(work.saturating_mul(FIRST_SUMMARY_FACTOR)));
    }

    fn take_jobs(&mut self, subject: &S, leads: &[Lead]) -> Vec<(Lead, Job<S::Entry>)> {
        let pause = self.pause();
        let mut job = |lead: &Lead| {
            let (slot, shard) = (self.slots.get_mut(subject)?, lead.group.shard());
            let changes = slot.changes.remove(&shard).unwrap_or_default();
            let made = slot.made.get(&shard);
            let Some(made) = made.filter(|it| it.leadership == lead.leadership) else {
                return Some(Job::Whole(None));
            };
            let lacks_rates = S::HAS_RATES && made.is_first;
            let pause = if lacks_rates {
                SUMMARY_PAUSE_MIN
            } else {
                pause
            };
            if made.began.elapsed() >= pause || changes.targets.len() >= SUMMARY_CHANGES_MAX {
                return Some(Job::Whole(Some(made.entries.clone())));
            }
            let has_changes = !changes.targets.is_empty() || !changes.tenants.is_empty();
            has_changes.then(|| Job::Amend(made.entries.clone(), changes))
        };
        let jobs = leads.iter().map(|it| Some((it.clone(), job(it)?)));
        jobs.flatten().collect()
    }

    /// Stores the new entries of a shard's summary. If they come from a pass over all targets, `whole` has the time at
    /// which that began and its work. For an amendment it is `None`.
    fn put(
        &mut self,
        subject: &S,
        lead: &Lead,
        entries: Entries<S::Entry>,
        whole: Option<(Instant, u64)>,
    ) {
        let last = self.made(subject, lead).map(|it| it.began);
        let (Some(slot), shard) = (self.slots.get_mut(subject), lead.group.shard()) else {
            return;
        };
        if let Some((began, work)) = whole {
            let made = Made {
                entries,
                leadership: lead.leadership,
                began,
                work,
                is_first: last.is_none_or(|at| began - at > Duration::from_micros(RATE_SPAN_MAX)),
            };
            slot.made.insert(shard, made);
        } else if let Some(made) = slot.made.get_mut(&shard) {
            made.entries = entries;
        }
    }
}

/// A background task that periodically drops the summaries that nobody has read lately. It ends when the cache is empty
/// or gone.
async fn sweep<S: Subject>(contents: Weak<Mutex<Contents<S>>>) {
    loop {
        sleep(SUMMARY_MEMORY).await;
        let Some(contents) = contents.upgrade() else {
            return;
        };
        let mut contents = lock(&contents);
        let age_max = 2 * contents.pause() + SUMMARY_MEMORY;
        (contents.slots).retain(|_, slot| slot.read_at.elapsed() < SUMMARY_MEMORY);
        for slot in contents.slots.values_mut() {
            // Drop summaries that have not been rebuilt for long, which are those of shards that this node no longer
            // leads.
            slot.made.retain(|_, it| it.began.elapsed() < age_max);
        }
        if contents.slots.is_empty() {
            contents.is_swept = false;
            return;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
