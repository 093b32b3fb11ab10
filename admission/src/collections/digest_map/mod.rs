//! A hash map from keyed digests to records.
//!
//! Hundreds of thousands of ids and tenants are accessed at random, so the cost of a lookup is the memory it
//! touches: two or three cache lines in a hash table, ten in a search tree. The keys are keyed digests
//! already, so they need no second hash, and callers cannot cause collisions.
//!
//! The iteration order of a hash table must never affect replicated state. The table is therefore private to
//! this module: records are accessed by key, listed in order of digest, or all changed in the same way.

mod segments;

use crate::Rules;
use crate::encoding::checkpoint::{Copied, EncodedRecords, Incremental};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, transient};
use crate::planted::Bug;
use segments::{Segments, Walk};
use std::fmt;

/// A record that knows the last checkpoint that covers it.
pub(crate) trait Record: Canonical {
    /// The last checkpoint that has copied the record or need not.
    fn epoch(&mut self) -> &mut Epoch;
}

/// Number of a checkpoint. Not part of the encoding or of equality.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Epoch(u32);

impl PartialEq for Epoch {
    fn eq(&self, _: &Epoch) -> bool {
        true
    }
}

impl Eq for Epoch {}

transient!(Epoch);

/// Records by digest. They are boxed, so growing the table moves pointers, not records.
///
/// A [checkpoint](crate::encoding::checkpoint) copies the records of one moment, some at a time. All changes go through
/// this type, which copies a record before its first change.
pub(crate) struct DigestMap<V> {
    records: Segments<Box<V>>,
    /// Number of the last checkpoint. It wraps, so a record would have to stay untouched for 2^32 checkpoints
    /// to be missed.
    checkpoint: u32,
    progress: Option<Box<Progress>>,
}

/// The checkpoint in progress.
struct Progress {
    number: u32,
    /// Records that may still have to be copied.
    remaining: Walk,
    encoded: EncodedRecords<u128>,
}

impl<V> Default for DigestMap<V> {
    fn default() -> Self {
        DigestMap {
            records: Segments::default(),
            checkpoint: 0,
            progress: None,
        }
    }
}

impl<V: fmt::Debug> fmt::Debug for DigestMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.sorted()).finish()
    }
}

impl<V> DigestMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn get(&self, digest: u128) -> Option<&V> {
        self.records.get(digest).map(|record| &**record)
    }

    /// All records in order of digest. Sorts them, so it is too slow for every operation.
    pub(crate) fn sorted(&self) -> impl Iterator<Item = (u128, &V)> {
        let mut records = Vec::with_capacity(self.len());
        records.extend(self.records.iter().map(|(digest, v)| (*digest, &**v)));
        if !Bug::UnorderedIteration.is_planted() {
            records.sort_unstable_by_key(|(digest, _)| *digest);
        }
        records.into_iter()
    }

    /// Visits all records, in arbitrary order: the result must not depend on it.
    pub(crate) fn visit_each<'a>(&'a self, visit: impl FnMut(&'a V)) {
        self.records.iter().map(|(_, v)| &**v).for_each(visit);
    }

    /// True if `holds` is true for every record.
    pub(crate) fn all(&self, mut holds: impl FnMut(u128, &V) -> bool) -> bool {
        let mut records = self.records.iter();
        records.all(|(digest, record)| holds(*digest, record))
    }
}

impl<V: Record> DigestMap<V> {
    /// One record, for writing.
    pub(crate) fn get_mut(&mut self, digest: u128) -> Option<&mut V> {
        let record = self.records.get_mut(digest)?;
        if let Some(progress) = &mut self.progress {
            progress.copy(digest, &mut **record);
        }
        Some(record)
    }

    /// One record, for writing; created if it is missing.
    pub(crate) fn get_or_insert_with(&mut self, digest: u128, new: impl FnOnce() -> V) -> &mut V {
        let record = self.records.get_or_insert_with(digest, || {
            let mut record = Box::new(new());
            *record.epoch() = Epoch(self.checkpoint);
            record
        });
        if let Some(progress) = &mut self.progress {
            progress.copy(digest, &mut **record);
        }
        record
    }

    pub(crate) fn remove(&mut self, digest: u128) {
        let Some(mut record) = self.records.remove(digest) else {
            return;
        };
        if let Some(progress) = &mut self.progress {
            progress.copy(digest, &mut *record);
        }
    }

    /// Changes all records, in arbitrary order: the change to one must not depend on another.
    pub(crate) fn change_each(&mut self, mut change: impl FnMut(&mut V)) {
        for (digest, record) in self.records.iter_mut() {
            if let Some(progress) = &mut self.progress {
                progress.copy(*digest, &mut **record);
            }
            change(record);
        }
    }
}

impl<V: Record> Incremental for DigestMap<V> {
    fn begin_checkpoint(&mut self, format: Rules) {
        self.checkpoint = self.checkpoint.wrapping_add(1);
        self.progress = Some(Box::new(Progress {
            number: self.checkpoint,
            remaining: self.records.walk(),
            encoded: EncodedRecords::new(format, self.len()),
        }));
    }

    fn continue_checkpoint(&mut self, budget: &mut usize) -> bool {
        let Some(progress) = &mut self.progress else {
            return true;
        };
        while *budget > 0
            && let Some(digest) = progress.remaining.next(&self.records)
        {
            *budget = budget.saturating_sub(1);
            if let Some(record) = self.records.get_mut(digest) {
                progress.copy(digest, &mut **record);
            }
        }
        progress.remaining.is_done()
    }

    fn end_checkpoint(&mut self) -> Option<Copied> {
        let progress = self.progress.take()?;
        Some(Copied::ByDigest(progress.encoded))
    }
}

impl Progress {
    /// Copies a record, unless that was done or it is newer than the checkpoint.
    fn copy<V: Record>(&mut self, digest: u128, record: &mut V) {
        let epoch = record.epoch();
        if epoch.0 != self.number {
            *epoch = Epoch(self.number);
            self.encoded.add(digest, record);
        }
    }
}

impl<V: Record> Canonical for DigestMap<V> {
    fn put(&self, out: &mut Writer) {
        self.len().put(out);
        for (digest, record) in self.sorted() {
            digest.put(out);
            record.put(out);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut records = DigestMap::default();
        let mut last = None;
        for _ in 0..from.count()? {
            let digest = u128::take(from)?;
            if last.is_some_and(|last| last >= digest) {
                return Err(from.expected("ascending order"));
            }
            last = Some(digest);
            let record = V::take(from)?;
            records.get_or_insert_with(digest, || record);
        }
        Ok(records)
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
    use std::collections::BTreeMap;

    #[derive(Debug, Default)]
    struct Number {
        value: u64,
        epoch: Epoch,
    }

    crate::encoding::codec::canonical!(Number { value, epoch });

    impl Record for Number {
        fn epoch(&mut self) -> &mut Epoch {
            &mut self.epoch
        }
    }

    impl From<u64> for Number {
        fn from(value: u64) -> Self {
            let epoch = Epoch::default();
            Number { value, epoch }
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u128, u64),
        Change(u128, u64),
        Remove(u128),
        ChangeEach(u64),
        Begin,
        Continue(usize),
    }

    /// Digests that differ only in the upper half collide in the table.
    fn digest() -> impl Strategy<Value = u128> {
        (0..9u64, 0..40u64).prop_map(|(high, low)| (u128::from(high) << 64) | u128::from(low))
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            8 => (digest(), any::<u64>()).prop_map(|(digest, value)| Step::Insert(digest, value)),
            6 => (digest(), any::<u64>()).prop_map(|(digest, by)| Step::Change(digest, by)),
            6 => digest().prop_map(Step::Remove),
            1 => any::<u64>().prop_map(Step::ChangeEach),
            2 => Just(Step::Begin),
            4 => (0..40usize).prop_map(Step::Continue),
        ]
    }

    fn bytes(of: &impl Canonical) -> Vec<u8> {
        encoded(Rules::NEWEST, |out| of.put(out))
    }

    proptest! {
        #[test]
        fn behaves_like_a_sorted_map_and_checkpoints_its_content(
            steps in prop::collection::vec(step(), 1..400),
        ) {
            let (mut table, mut twin) = (DigestMap::<Number>::default(), BTreeMap::new());
            let mut expected = None;
            for step in steps {
                match step {
                    Step::Insert(digest, value) => {
                        let made = table.get_or_insert_with(digest, || Number::from(value));
                        prop_assert_eq!(made.value, *twin.entry(digest).or_insert(value));
                        made.value ^= 1;
                        twin.entry(digest).and_modify(|value| *value ^= 1);
                    }
                    Step::Change(digest, by) => {
                        let found = table.get_mut(digest).map(|number| number.value ^= by);
                        prop_assert_eq!(found, twin.get_mut(&digest).map(|value| *value ^= by));
                    }
                    Step::Remove(digest) => {
                        table.remove(digest);
                        twin.remove(&digest);
                    }
                    Step::ChangeEach(by) => {
                        table.change_each(|number| number.value ^= by);
                        twin.values_mut().for_each(|value| *value ^= by);
                    }
                    Step::Begin => {
                        table.begin_checkpoint(Rules::NEWEST);
                        expected = Some(bytes(&twin));
                    }
                    Step::Continue(mut budget) => {
                        if table.continue_checkpoint(&mut budget)
                            && let Some(expected) = expected.take()
                        {
                            prop_assert!(table.continue_checkpoint(&mut budget));
                            let copied = encoded(Rules::NEWEST, |out| table.end_checkpoint().unwrap().put(out));
                            prop_assert_eq!(copied, expected);
                        }
                    }
                }
                prop_assert_eq!(table.len(), twin.len());
            }
            prop_assert_eq!(bytes(&table), bytes(&twin));
        }
    }
}
