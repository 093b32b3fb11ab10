//! The grants of a target: which there are, who owns them, and until when.
//!
//! A live [`Grant`] records what its call was charged and from when, so that a release can correct exactly that. It
//! also records the call's place, to which the call returns if the grant came too late to be used.
//!
//! A grant ends once: by a release or a cancel of its owner, or by expiry if the worker has died. Expiry refunds
//! nothing, since the call may have been sent. A small record stays for a while afterwards, so that a repeated release
//! is told that it was applied, and changes nothing.
//!
//! A prepaid grant (`prepaid.rs`) is released in steps, and ends with the last of them.
//!
//! Grants are stored by the log entry that gave them (`table.rs`), and expire by entry too. The two schedules are plain
//! FIFO queues, which costs no search per grant. In return an entry may be out of date when it reaches the front: it is
//! then dropped or, if a grant was extended, queued again. The schedule of expiries (`schedule.rs`) is also compacted.

mod prepaid;
mod record;
mod schedule;
mod table;

use crate::accounts::Debits;
use crate::calls::AdmissionKey;
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::stored_fields;
use crate::invariant::{Checked, ensure};
use crate::limits::{IDS_PER_TARGET_MAX, RELEASED_MEMORY, STALE_EXPIRIES_MIN};
use crate::meters::Start;
use crate::queue::QueueKey;
use crate::types::owner::Owner;
use crate::types::time::Time;
use crate::types::units::DimensionSet;
use crate::{Booked, GrantId, Micros, Refusal, ReleaseOutcome, Released};
use record::{BookedGrant, GrantRecord};
use schedule::Schedule;
use table::Table;

pub(crate) use prepaid::{ByName, Money, Prepaid, Step};
pub(crate) use record::Grant;

/// Live grants, and ended ones that are still remembered.
#[derive(Debug, Default)]
pub(crate) struct Grants {
    table: Table,
    /// Log entries that granted calls, by when those expire. If one was extended, the entry is queued again when that
    /// comes.
    expiring: Schedule,
    /// Ended grants by when to forget them.
    ended: PagedQueue<(Time, GrantId)>,
    /// Number of grants neither released nor expired.
    live: u64,
}

stored_fields!(Grants {
    table,
    expiring,
    ended,
    live
});

/// Why a caller does not own a live grant.
#[derive(Clone, Copy)]
pub(crate) enum NotOwned {
    Released,
    Expired,
    /// The grant never existed, or is forgotten.
    Unknown,
    /// The grant belongs to another principal.
    Foreign,
}

/// One step through the schedule of expiries.
pub(crate) enum Expiry {
    /// No expiry is scheduled that early.
    None,
    /// The next grants had ended or were extended.
    Skipped,
    /// This grant is due to expire.
    Of(GrantId),
}

/// Questions.
impl Grants {
    /// Number of grants that are remembered.
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// Number of grants neither released nor expired.
    pub(crate) fn live_count(&self) -> u64 {
        self.live
    }

    pub(crate) fn live(&self, id: GrantId) -> Option<&Grant> {
        self.table.get(id)?.live()
    }

    /// What was booked for an ended grant.
    pub(crate) fn booked(&self, id: GrantId) -> Option<Booked> {
        let GrantRecord::Booked(booked) = self.table.get(id)? else {
            return None;
        };
        Some(Booked {
            pico_usd: booked.price,
            estimated: booked.estimated,
        })
    }

    /// No live grant is checked for its expiry before this time; `None` if none is live.
    pub(crate) fn next_expiry_at(&self) -> Option<Time> {
        let (at, _) = self.expiring.front().filter(|_| self.live > 0)?;
        Some(*at)
    }

    /// The ids of all live grants, in order.
    pub(crate) fn live_ids(&self) -> Vec<GrantId> {
        let live = self
            .table
            .iter()
            .filter(|(_, record)| record.live().is_some());
        live.map(|(id, _)| id).collect()
    }

    /// The live ones among several grants.
    pub(crate) fn live_among(
        &self,
        ids: impl Iterator<Item = GrantId>,
    ) -> impl Iterator<Item = &Grant> {
        self.table.get_many(ids).filter_map(GrantRecord::live)
    }

    /// The calls of about the next `most` grants that are forgotten to make room. Only a guess, for prefetching.
    pub(crate) fn oldest(&self, most: usize) -> impl Iterator<Item = AdmissionKey> {
        let ended = self.table.get_many(self.ended.iter().map(|(_, id)| *id));
        let entries = self.expiring.iter().take(most);
        let live = entries.flat_map(|(_, index)| self.table.live_of(*index));
        let live = live.map(|(_, grant)| grant.touch().admission);
        ended.map(GrantRecord::admission).chain(live).take(most)
    }

    pub(crate) fn all_live(&self) -> impl Iterator<Item = &Grant> {
        self.table.iter().filter_map(|(_, record)| record.live())
    }

    /// True if a grant is remembered as that of this call, and while it is live, is charged to this queue.
    pub(crate) fn is_for(&self, id: GrantId, key: AdmissionKey, queue: QueueKey) -> bool {
        self.table.get(id).is_some_and(|record| {
            record.admission() == key && record.live().is_none_or(|grant| grant.queue == queue)
        })
    }

    pub(crate) fn check(&self) -> Checked {
        ensure(
            self.live == self.all_live().count() as u64,
            "live grants are counted",
        )?;
        let ended = self.ended.iter().all(|(_, id)| self.live(*id).is_none());
        ensure(ended, "only ended grants are to be forgotten")
    }

    /// What each live grant was charged in its accounts, in arbitrary order.
    pub(crate) fn all_debits(&self) -> impl Iterator<Item = &Debits> {
        self.all_live().filter_map(|grant| grant.debits.as_deref())
    }

    /// The answer to the release of a grant that its caller does not have.
    pub(crate) fn not_released(&self, id: GrantId, why: NotOwned) -> Result<Released, Refusal> {
        let outcome = match why {
            NotOwned::Released => ReleaseOutcome::Already,
            NotOwned::Expired => ReleaseOutcome::Expired,
            NotOwned::Unknown => ReleaseOutcome::Unknown,
            NotOwned::Foreign => return Err(Refusal::NotOwner),
        };
        Ok(Released::new(outcome, self.booked(id)))
    }
}

/// The life of a grant.
impl Grants {
    pub(crate) fn add(&mut self, id: GrantId, grant: Box<Grant>) {
        // All grants of a log entry expire together, unless the policy changes between them.
        let entry = (grant.expires, id.index);
        if self.expiring.back() != Some(&entry) {
            self.expiring.push_back(entry);
        }
        self.table.insert(id, GrantRecord::Live(grant));
        self.live = self.live.saturating_add(1);
    }

    /// Keeps a grant of `owner` alive at least `until` then, and notes how `late` its call was sent. Returns it with
    /// the start that it had before.
    pub(crate) fn extend(
        &mut self,
        id: GrantId,
        owner: Owner,
        until: Time,
        late: Option<Micros>,
    ) -> Result<(&mut Grant, Start), NotOwned> {
        let grant = self.owned(id, owner)?;
        // A step has said it for all calls, and has changed what a later confirmation would move.
        let late = late.filter(|_| grant.last_step().is_none());
        grant.expires = grant.expires.max(until);
        let start = grant.start;
        grant.start = start.sent(late);
        Ok((grant, start))
    }

    /// A live grant of `owner`, for writing.
    pub(crate) fn owned(&mut self, id: GrantId, owner: Owner) -> Result<&mut Grant, NotOwned> {
        owned_by(self.table.get_mut(id).ok_or(NotOwned::Unknown)?, owner)
    }

    /// Ends a grant for its `owner`.
    pub(crate) fn release(
        &mut self,
        now: Time,
        id: GrantId,
        owner: Owner,
    ) -> Result<Box<Grant>, NotOwned> {
        let record = self.table.get_mut(id).ok_or(NotOwned::Unknown)?;
        owned_by(record, owner)?;
        let grant = record.end(false).ok_or(NotOwned::Released)?;
        self.forget_later(now, id);
        Ok(grant)
    }

    /// A live grant, for writing.
    pub(crate) fn live_mut(&mut self, id: GrantId) -> Option<&mut Grant> {
        let GrantRecord::Live(grant) = self.table.get_mut(id)? else {
            return None;
        };
        Some(grant)
    }

    /// Remembers what was booked for a grant that has just ended, for a repeated release.
    pub(crate) fn note_booked(&mut self, id: GrantId, booked: Booked) {
        if let Some(record) = self.table.get_mut(id)
            && let GrantRecord::Ended {
                admission,
                owner,
                expired,
            } = *record
        {
            *record = GrantRecord::Booked(Box::new(BookedGrant {
                admission,
                owner,
                expired,
                price: booked.pico_usd,
                estimated: booked.estimated,
            }));
        }
    }

    /// Ends a grant that was never released.
    pub(crate) fn expire(&mut self, now: Time, id: GrantId) -> Option<Box<Grant>> {
        let grant = self.table.get_mut(id)?.end(true)?;
        self.forget_later(now, id);
        Some(grant)
    }

    /// Removes a live grant without a trace.
    pub(crate) fn revoke(&mut self, id: GrantId) -> Option<Box<Grant>> {
        let grant = self.table.remove(id)?.end(false)?;
        self.live = self.live.saturating_sub(1);
        Some(grant)
    }

    fn forget_later(&mut self, now: Time, id: GrantId) {
        self.ended.push_back((now.after(RELEASED_MEMORY), id));
        self.live = self.live.saturating_sub(1);
    }

    /// Looks for the next grant that expires at or before `until`.
    pub(crate) fn next_expiry(&mut self, until: Time) -> Expiry {
        let Some(&(_, index)) = self.expiring.front().filter(|(at, _)| *at <= until) else {
            return Expiry::None;
        };
        let over = self
            .table
            .live_of(index)
            .find(|(_, grant)| grant.expires <= until);
        if let Some((id, _)) = over {
            return Expiry::Of(id);
        }
        self.postpone_expiry();
        Expiry::Skipped
    }

    /// The first grant of the oldest log entry that is live and not `spared`.
    pub(crate) fn oldest_unless(&self, spared: impl Fn(&Grant) -> bool) -> Option<GrantId> {
        let mut live = self.table.live_of(self.expiring.front()?.1);
        live.find(|(_, grant)| !spared(grant)).map(|(id, _)| id)
    }

    /// Moves the first log entry of `expiring` to its end, if it still has live grants.
    pub(crate) fn postpone_expiry(&mut self) {
        let Some((_, index)) = self.expiring.pop_front() else {
            return;
        };
        let live = self.table.live_of(index);
        if let Some(expires) = live.map(|(_, grant)| grant.expires).min() {
            self.expiring.push_back((expires, index));
        }
    }

    /// Forgets up to `most` ended grants that are scheduled for `until` or before. Returns them with their calls.
    pub(crate) fn forget_ended(
        &mut self,
        until: Time,
        most: usize,
    ) -> Vec<(AdmissionKey, GrantId)> {
        let is_over = |(at, _): &(Time, GrantId)| *at <= until;
        if !self.ended.front().is_some_and(is_over) {
            return Vec::new();
        }
        let mut ids = Vec::with_capacity(most);
        let over = std::iter::from_fn(|| self.ended.pop_front_if(is_over));
        ids.extend(over.take(most).map(|(_, id)| id));
        let mut forgotten = Vec::with_capacity(ids.len());
        self.table
            .remove_many(&ids, |id, record| forgotten.push((record.admission(), id)));
        forgotten
    }

    /// Forgets the grant that ended first, and returns it with its call.
    pub(crate) fn forget_oldest_ended(&mut self) -> Option<(AdmissionKey, GrantId)> {
        let (_, id) = self.ended.pop_front()?;
        Some((self.table.remove(id)?.admission(), id))
    }

    /// Keeps the schedule of expiries in proportion to the live grants. Call it for each new grant.
    ///
    /// A compaction begins when most entries are stale. It checks two for each new grant, and so reaches the end.
    pub(crate) fn compact_schedule(&mut self) {
        for _ in 0..2 {
            let stale = (self.expiring.len() as u64).saturating_sub(self.live);
            if self.expiring.is_compacting() || stale > self.live.max(STALE_EXPIRIES_MIN) {
                let is_live = |index| self.table.live_of(index).next().is_some();
                self.expiring.compact_next(is_live);
            }
        }
    }

    /// Bounds the schedule of expiries, in which ended grants leave entries behind, where no compaction does.
    ///
    /// The grant of a very long call stays live and moves to the end, so one that is never released may expire late, by
    /// up to the lifetime of a grant. Checking two entries per new grant keeps the schedule below twice the largest
    /// number of live grants.
    pub(crate) fn trim_schedule(&mut self) {
        for _ in 0..2 {
            if self.expiring.len() > IDS_PER_TARGET_MAX {
                self.postpone_expiry();
            }
        }
    }

    /// Clears the charges of all live grants in these dimensions. Nothing is learned in them afterwards.
    pub(crate) fn clear_dimensions(&mut self, dimensions: DimensionSet) {
        self.table.change_each(|record| {
            if let GrantRecord::Live(grant) = record {
                grant.charge.clear_dimensions(dimensions);
                if let Some(step) = grant.prepaid.as_mut().and_then(|it| it.last.as_mut()) {
                    step.clear_dimensions(dimensions);
                }
            }
        });
    }
}

fn owned_by(record: &mut GrantRecord, owner: Owner) -> Result<&mut Grant, NotOwned> {
    if !owner.may_act_for(record.owner()) {
        return Err(NotOwned::Foreign);
    }
    match record {
        GrantRecord::Live(grant) => Ok(grant),
        GrantRecord::Ended { expired: true, .. } => Err(NotOwned::Expired),
        GrantRecord::Booked(booked) if booked.expired => Err(NotOwned::Expired),
        GrantRecord::Ended { expired: false, .. } | GrantRecord::Booked(_) => {
            Err(NotOwned::Released)
        }
    }
}
