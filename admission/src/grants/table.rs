//! Grants by id.
//!
//! A grant's id is the log index and offset of its ask. Most log entries create many grants, which end at
//! about the same time, so they are stored together per log entry.
//!
//! A [checkpoint](crate::encoding::checkpoint) copies the grants of one moment, a few log entries at a time. All
//! changes go through this type, which copies an entry before its first change.

use super::{Grant, GrantRecord};
use crate::encoding::checkpoint::{Copied, EncodedRecords, Incremental};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer};
use crate::{GrantId, Rules};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Live grants, and ended ones that are still remembered.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// Grants by log index, then sorted by offset. No list is empty. The newest come first: most lookups are for
    /// grants that were given recently, and a search tree finds its first keys fastest.
    entries: BTreeMap<Reverse<u64>, Entry>,
    count: usize,
    progress: Option<Box<Progress>>,
}

/// Grants mostly end in the order of their creation, so most removals are at the front.
type Entry = VecDeque<(u32, GrantRecord)>;

/// An empty range of log entries: none is left to copy.
const NO_ENTRIES: (u64, u64) = (1, 0);

/// The checkpoint in progress.
#[derive(Debug)]
struct Progress {
    /// Entries before this one were copied.
    next: u64,
    /// The last entry when the checkpoint began.
    last: u64,
    /// Entries from `next` on that were copied early, or are new.
    early: BTreeSet<u64>,
    encoded: EncodedRecords<GrantId>,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn get(&self, id: GrantId) -> Option<&GrantRecord> {
        record_of(self.entries.get(&Reverse(id.index))?, id.offset)
    }

    /// Several records. Consecutive ids of one log entry share a lookup.
    pub(super) fn get_many(
        &self,
        ids: impl Iterator<Item = GrantId>,
    ) -> impl Iterator<Item = &GrantRecord> {
        let mut last = None;
        ids.filter_map(move |id| {
            let entry = match last {
                Some((index, entry)) if index == id.index => entry,
                Some(_) | None => self.entries.get(&Reverse(id.index))?,
            };
            last = Some((id.index, entry));
            record_of(entry, id.offset)
        })
    }

    /// The live grants of a log entry.
    pub(super) fn live_of(&self, index: u64) -> impl Iterator<Item = (GrantId, &Grant)> {
        let entry = self.entries.get(&Reverse(index)).into_iter().flatten();
        entry.filter_map(move |(offset, record)| {
            let offset = *offset;
            record
                .live()
                .map(|grant| (GrantId { index, offset }, grant))
        })
    }

    /// One record, for writing.
    pub(super) fn get_mut(&mut self, id: GrantId) -> Option<&mut GrantRecord> {
        let entry = self.entries.get_mut(&Reverse(id.index))?;
        let position = find(entry, id.offset).ok()?;
        if let Some(progress) = &mut self.progress {
            progress.copy_early(id.index, entry);
        }
        entry.get_mut(position).map(|(_, record)| record)
    }

    /// Inserts or replaces a record.
    pub(super) fn insert(&mut self, id: GrantId, record: GrantRecord) {
        // Under low load an entry has a single grant, so start with room for one.
        let entry = self.entries.entry(Reverse(id.index));
        let entry = entry.or_insert_with(|| VecDeque::with_capacity(1));
        if let Some(progress) = &mut self.progress {
            progress.copy_early(id.index, entry);
        }
        if entry.back().is_none_or(|(last, _)| *last < id.offset) {
            entry.push_back((id.offset, record));
            self.count = self.count.saturating_add(1);
            return;
        }
        match find(entry, id.offset) {
            Ok(position) => {
                if let Some((_, old)) = entry.get_mut(position) {
                    *old = record;
                }
            }
            Err(position) => {
                entry.insert(position, (id.offset, record));
                self.count = self.count.saturating_add(1);
            }
        }
    }

    pub(super) fn remove(&mut self, id: GrantId) -> Option<GrantRecord> {
        let mut removed = None;
        self.remove_many(&[id], |_, record| removed = Some(record));
        removed
    }

    /// Removes several records and hands them to `take`. Consecutive ids of one log entry share a lookup.
    pub(super) fn remove_many(
        &mut self,
        ids: &[GrantId],
        mut take: impl FnMut(GrantId, GrantRecord),
    ) {
        for ids in ids.chunk_by(|one, other| one.index == other.index) {
            let index = ids.first().map_or(0, |id| id.index);
            let Some(entry) = self.entries.get_mut(&Reverse(index)) else {
                continue;
            };
            if let Some(progress) = &mut self.progress {
                progress.copy_early(index, entry);
            }
            for id in ids {
                let position = find(entry, id.offset).ok();
                if let Some((_, record)) = position.and_then(|at| entry.remove(at)) {
                    self.count = self.count.saturating_sub(1);
                    take(*id, record);
                }
            }
            if entry.is_empty() {
                self.entries.remove(&Reverse(index));
            } else if entry.len() <= entry.capacity() / 4 {
                // A few long-lived grants must not keep the memory of all others.
                entry.shrink_to_fit();
            }
        }
    }

    /// All records, sorted by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (GrantId, &GrantRecord)> {
        let entries = self.entries.iter().rev();
        entries.flat_map(|(Reverse(index), entry)| {
            let id = |offset| GrantId {
                index: *index,
                offset,
            };
            entry
                .iter()
                .map(move |(offset, record)| (id(*offset), record))
        })
    }

    /// Changes all records.
    pub(super) fn change_each(&mut self, mut change: impl FnMut(&mut GrantRecord)) {
        for (Reverse(index), entry) in &mut self.entries {
            if let Some(progress) = &mut self.progress {
                progress.copy_early(*index, entry);
            }
            for (_, record) in entry {
                change(record);
            }
        }
    }
}

impl Incremental for Table {
    fn begin_checkpoint(&mut self, format: Rules) {
        let last = self.entries.first_key_value();
        let (next, last) = last.map_or(NO_ENTRIES, |(Reverse(last), _)| (0, *last));
        self.progress = Some(Box::new(Progress {
            next,
            last,
            early: BTreeSet::new(),
            encoded: EncodedRecords::new(format, self.count),
        }));
    }

    fn continue_checkpoint(&mut self, budget: &mut usize) -> bool {
        let Some(progress) = &mut self.progress else {
            return true;
        };
        for (Reverse(index), entry) in self.entries.range(..=Reverse(progress.next)).rev() {
            if *index > progress.last {
                // The remaining entries are newer than the checkpoint.
                break;
            }
            if *budget == 0 {
                progress.next = *index;
                return false;
            }
            if !progress.early.remove(index) {
                progress.copy(*index, entry);
            }
            *budget = budget.saturating_sub(entry.len());
        }
        (progress.next, progress.last) = NO_ENTRIES;
        true
    }

    fn end_checkpoint(&mut self) -> Option<Copied> {
        let progress = self.progress.take()?;
        Some(Copied::ByGrant(progress.encoded))
    }
}

impl Progress {
    fn copy(&mut self, index: u64, entry: &Entry) {
        for (offset, record) in entry {
            let offset = *offset;
            self.encoded.add(GrantId { index, offset }, record);
        }
    }

    /// Copies an entry before it changes, unless that was done or it is newer.
    fn copy_early(&mut self, index: u64, entry: &Entry) {
        let pending = (self.next..=self.last).contains(&index);
        if pending && self.early.insert(index) {
            self.copy(index, entry);
        }
    }
}

fn record_of(entry: &Entry, offset: u32) -> Option<&GrantRecord> {
    let position = find(entry, offset).ok()?;
    entry.get(position).map(|(_, record)| record)
}

/// Index of an offset in an entry, or `Err` with its insertion index. If all operations of an entry were granted the
/// offsets have no gaps, and new grants go to the end; both need no search.
fn find(entry: &Entry, offset: u32) -> Result<usize, usize> {
    let first = entry.front().map_or(0, |(first, _)| *first);
    let distance = offset.saturating_sub(first) as usize;
    if entry.get(distance).is_some_and(|(at, _)| *at == offset) {
        return Ok(distance);
    }
    if entry.back().is_none_or(|(last, _)| *last < offset) {
        return Err(entry.len());
    }
    entry.binary_search_by_key(&offset, |(offset, _)| *offset)
}

impl Canonical for Table {
    fn put(&self, out: &mut Writer) {
        self.len().put(out);
        for (id, record) in self.iter() {
            id.put(out);
            record.put(out);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut grants = Table::default();
        let mut last = None;
        for _ in 0..from.count()? {
            let id = GrantId::take(from)?;
            if last.is_some_and(|last| last >= id) {
                return Err(from.expected("ascending order"));
            }
            last = Some(id);
            grants.insert(id, GrantRecord::take(from)?);
        }
        Ok(grants)
    }
    fn incremental(&mut self) -> Option<&mut dyn Incremental> {
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::codec::encoded;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(GrantId, u64),
        End(GrantId),
        Remove(GrantId),
        ChangeEach(u64),
        Begin,
        Continue(usize),
    }

    fn id() -> impl Strategy<Value = GrantId> {
        (0..13u64, 0..9u32).prop_map(|(index, offset)| GrantId {
            index: if index == 12 { u64::MAX } else { index },
            offset,
        })
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            9 => (id(), any::<u64>()).prop_map(|(id, owner)| Step::Insert(id, owner)),
            6 => id().prop_map(Step::End),
            6 => id().prop_map(Step::Remove),
            1 => any::<u64>().prop_map(Step::ChangeEach),
            2 => Just(Step::Begin),
            4 => (0..20usize).prop_map(Step::Continue),
        ]
    }

    fn ended(owner: u64) -> GrantRecord {
        let (admission, expired) = (u128::from(owner), false);
        GrantRecord::Ended {
            admission,
            owner,
            expired,
        }
    }

    fn own(record: &mut GrantRecord, by: u64) {
        let owner = record.owner() ^ by;
        *record = ended(owner);
    }

    fn bytes(of: &impl Canonical) -> Vec<u8> {
        encoded(Rules::NEWEST, |out| of.put(out))
    }

    proptest! {
        #[test]
        fn behaves_like_a_sorted_map_and_checkpoints_its_content(
            steps in prop::collection::vec(step(), 1..300),
            asked in prop::collection::vec(id(), 0..60),
        ) {
            let (mut grants, mut twin) = (Table::default(), BTreeMap::new());
            let mut expected = None;
            for step in steps {
                match step {
                    Step::Insert(id, owner) => {
                        grants.insert(id, ended(owner));
                        twin.insert(id, ended(owner));
                    }
                    Step::End(id) => {
                        let found = grants.get_mut(id).map(|record| own(record, 1));
                        prop_assert_eq!(found, twin.get_mut(&id).map(|record| own(record, 1)));
                    }
                    Step::Remove(id) => prop_assert_eq!(grants.remove(id), twin.remove(&id)),
                    Step::ChangeEach(by) => {
                        grants.change_each(|record| own(record, by));
                        twin.values_mut().for_each(|record| own(record, by));
                    }
                    Step::Begin => {
                        grants.begin_checkpoint(Rules::NEWEST);
                        expected = Some(bytes(&twin));
                    }
                    Step::Continue(mut budget) => {
                        if grants.continue_checkpoint(&mut budget)
                            && let Some(expected) = expected.take()
                        {
                            prop_assert!(grants.continue_checkpoint(&mut budget));
                            let copied = encoded(Rules::NEWEST, |out| grants.end_checkpoint().unwrap().put(out));
                            prop_assert_eq!(copied, expected);
                        }
                    }
                }
                prop_assert_eq!(grants.len(), twin.len());
                prop_assert!(twin.iter().all(|(id, record)| grants.get(*id) == Some(record)));
            }
            prop_assert_eq!(bytes(&grants), bytes(&twin));
            let many = grants.get_many(asked.iter().copied());
            prop_assert!(many.eq(asked.iter().filter_map(|id| twin.get(id))));
        }
    }

    /// One of every 32 grants stays; the memory of the others is freed.
    #[test]
    fn removals_free_memory() {
        let mut grants = Table::default();
        for index in 0..100u64 {
            for offset in 0..256 {
                grants.insert(GrantId { index, offset }, ended(index));
            }
            for offset in (0..256).filter(|offset| offset % 32 != 0) {
                grants.remove(GrantId { index, offset });
            }
        }
        assert_eq!(grants.len(), 800);
        let room: usize = grants.entries.values().map(VecDeque::capacity).sum();
        assert!(room <= 4 * grants.len(), "{room} places");
    }
}
