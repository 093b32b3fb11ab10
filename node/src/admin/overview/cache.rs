//! Keeps summaries for their readers, and decides when they are made again.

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

/// What an operator has changed.
pub(in crate::admin) struct Change {
    shard: ShardId,
    target: TargetName,
    /// Set if only this tenant's terms or use have changed.
    tenant: Option<TenantName>,
}

impl Change {
    /// `None` if no summary depends on the operation, or it is a worker's.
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
    /// No figure is older.
    as_of: Instant,
}

/// Which shards some summaries cover, and how old they are now.
pub(super) fn coverage<E>(summaries: &[Summary<E>]) -> wire::Coverage {
    let age = summaries.iter().map(|it| it.as_of.elapsed()).max();
    wire::Coverage {
        shards: summaries.iter().map(|it| it.lead.group.shard().0).collect(),
        missing_shards: Vec::new(),
        age_us: u64::try_from(age.unwrap_or_default().as_micros()).unwrap_or(u64::MAX),
    }
}

/// The summaries of one kind. Cheap to clone.
pub(super) struct SummaryCache<S: Subject> {
    /// Held while summaries are made. Passes that ran side by side would add up their slices.
    turn: Arc<tokio::sync::Mutex<()>>,
    contents: Arc<Mutex<Contents<S>>>,
}

struct Contents<S: Subject> {
    slots: BTreeMap<S, Slot<S::Entry>>,
    /// When the first summaries so far are paid off.
    paid_at: Option<Instant>,
    /// True while a task drops what nobody reads.
    is_swept: bool,
}

/// All that is kept for one subject.
struct Slot<E> {
    read_at: Instant,
    made: BTreeMap<ShardId, Made<E>>,
    changes: BTreeMap<ShardId, Changes>,
}

/// The last summary of a shard.
struct Made<E> {
    entries: Entries<E>,
    leadership: Leadership,
    /// When its last whole pass began, and the work of that.
    began: Instant,
    work: u64,
    /// True if that pass had no recent one to compare with.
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
    /// The summaries of those `leads` that last until they are made.
    ///
    /// # Errors
    /// `OVERLOADED` if the subject is new, and too many others were lately.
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

    /// Remembers a change for the summaries that it concerns.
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

    /// Makes what is due. Once that has begun, it goes on for the next reader if this one leaves.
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

    /// The time from one whole pass to the next.
    fn pause(&self) -> Duration {
        let made = self.slots.values().flat_map(|slot| slot.made.values());
        let work: u64 = made.map(|it| it.work).sum();
        Duration::from_nanos(work.saturating_mul(S::PAUSE_FACTOR)).max(SUMMARY_PAUSE_MIN)
    }

    /// Notes a reader. True if each of the shards has a summary that may stand in for a new one.
    fn are_recent(&mut self, subject: &S, leads: &[Lead]) -> bool {
        if let Some(slot) = self.slots.get_mut(subject) {
            slot.read_at = Instant::now();
        }
        let age_max = 2 * self.pause() + SUMMARY_GRACE;
        let mut made = leads.iter().map(|lead| self.made(subject, lead));
        made.all(|made| made.is_some_and(|it| it.began.elapsed() < age_max))
    }

    /// Gives a subject a slot, if need be that of the one that was read longest ago. True if it had none.
    fn open(&mut self, subject: &S) -> Result<bool, WireError> {
        if self.slots.contains_key(subject) {
            return Ok(false);
        }
        let now = Instant::now();
        let debt = self.paid_at.map_or(Duration::ZERO, |at| at - now);
        // A cache with one subject never refuses it: that is new only after a minute without readers.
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

    /// Keeps new entries. If they come from a `whole` pass, that has when it began and its work.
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

/// Drops what nobody reads, and ends when nothing is left.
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
            // Those of shards that have moved away.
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
