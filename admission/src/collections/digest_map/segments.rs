//! A hash table that is resized one segment at a time.
//!
//! A shard admits nothing while one of its tables is resized. Doubling a single table of a million records writes to 70 MB
//! of new pages, which can take a virtual machine a fifth of a second. A large table is therefore split into segments, each
//! of which grows and shrinks by itself. A small one stays whole, because a node may have thousands of those.
#![expect(
    clippy::disallowed_types,
    reason = "the parent module keeps the table's order from showing"
)]

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::{array, mem, slice};

/// With a million records, a segment takes a megabyte.
const SEGMENTS: usize = 64;
/// A table is split when it has this many records, which fill a megabyte.
const SPLIT_RECORDS: usize = 28_672;
/// Smaller segments are never shrunk.
const SHRINK_CAPACITY_MIN: usize = 1024;
/// A segment is shrunk when fewer than one slot in this many is used, so the removals before it pay for moving
/// the records.
const SHRINK_SLOTS_PER_RECORD: usize = 8;
/// The segments are merged when only this many records are left.
const MERGE_RECORDS: usize = SPLIT_RECORDS / SHRINK_SLOTS_PER_RECORD;

/// Uses a digest as its own hash.
#[derive(Clone, Copy, Debug, Default)]
struct Digest(u64);

impl Hasher for Digest {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        // Digests use `write_u128`. This is a fallback for any other key.
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u128(&mut self, digest: u128) {
        self.0 = digest as u64;
    }
}

type Segment<V> = HashMap<u128, V, BuildHasherDefault<Digest>>;

/// Values by digest, in arbitrary order.
pub(super) struct Segments<V> {
    layout: Layout<V>,
    len: usize,
}

enum Layout<V> {
    Whole(Segment<V>),
    Split(Box<[Segment<V>; SEGMENTS]>),
}

/// A segment finds its slots by the lowest and the highest bits of the hash, so those in the middle choose the segment.
fn segment_index(digest: u128) -> usize {
    (digest >> 32) as usize % SEGMENTS
}

#[allow(clippy::indexing_slicing, reason = "an index is below `SEGMENTS`")]
impl<V> Layout<V> {
    fn segment(&self, digest: u128) -> &Segment<V> {
        match self {
            Layout::Whole(whole) => whole,
            Layout::Split(segments) => &segments[segment_index(digest)],
        }
    }

    fn segment_mut(&mut self, digest: u128) -> &mut Segment<V> {
        match self {
            Layout::Whole(whole) => whole,
            Layout::Split(segments) => &mut segments[segment_index(digest)],
        }
    }

    fn segments(&self) -> &[Segment<V>] {
        match self {
            Layout::Whole(whole) => slice::from_ref(whole),
            Layout::Split(segments) => segments.as_slice(),
        }
    }

    fn segments_mut(&mut self) -> &mut [Segment<V>] {
        match self {
            Layout::Whole(whole) => slice::from_mut(whole),
            Layout::Split(segments) => segments.as_mut_slice(),
        }
    }

    /// Splits a whole table, or merges the segments of a split one.
    #[cold]
    fn switch(&mut self) {
        let other = match self {
            Layout::Whole(_) => Layout::Split(Box::new(array::from_fn(|_| Segment::default()))),
            Layout::Split(_) => Layout::Whole(Segment::default()),
        };
        let mut old = mem::replace(self, other);
        for (digest, value) in old.segments_mut().iter_mut().flat_map(mem::take) {
            self.segment_mut(digest).insert(digest, value);
        }
    }
}

impl<V> Default for Segments<V> {
    fn default() -> Self {
        let layout = Layout::Whole(Segment::default());
        Segments { layout, len: 0 }
    }
}

impl<V> Segments<V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, digest: u128) -> Option<&V> {
        self.layout.segment(digest).get(&digest)
    }

    pub(super) fn get_mut(&mut self, digest: u128) -> Option<&mut V> {
        self.layout.segment_mut(digest).get_mut(&digest)
    }

    pub(super) fn get_or_insert_with(&mut self, digest: u128, new: impl FnOnce() -> V) -> &mut V {
        if self.len >= SPLIT_RECORDS && matches!(self.layout, Layout::Whole(_)) {
            self.layout.switch();
        }
        let entry = self.layout.segment_mut(digest).entry(digest);
        entry.or_insert_with(|| {
            self.len = self.len.saturating_add(1);
            new()
        })
    }

    pub(super) fn remove(&mut self, digest: u128) -> Option<V> {
        let segment = self.layout.segment_mut(digest);
        let value = segment.remove(&digest)?;
        let (records, capacity) = (segment.len(), segment.capacity());
        if capacity > SHRINK_CAPACITY_MIN
            && records.saturating_mul(SHRINK_SLOTS_PER_RECORD) < capacity
        {
            segment.shrink_to(records.saturating_mul(2));
        }
        self.len = self.len.saturating_sub(1);
        if self.len <= MERGE_RECORDS && matches!(self.layout, Layout::Split(_)) {
            self.layout.switch();
        }
        Some(value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&u128, &V)> {
        self.layout.segments().iter().flatten()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&u128, &mut V)> {
        self.layout.segments_mut().iter_mut().flatten()
    }

    /// Begins a walk through the digests.
    pub(super) fn walk(&self) -> Walk {
        let mut walk = Walk {
            unlisted: SEGMENTS,
            listed: Vec::new(),
        };
        walk.list_segment(self);
        walk
    }
}

/// A walk through a table that may change between the steps.
///
/// It yields each digest that is in the table from its beginning to its end. It may also yield others, and some twice.
pub(super) struct Walk {
    /// The segments below this index have yet to be listed.
    unlisted: usize,
    listed: Vec<u128>,
}

impl Walk {
    /// The next digest of the table on which the walk began.
    pub(super) fn next<V>(&mut self, table: &Segments<V>) -> Option<u128> {
        while self.listed.is_empty() && self.unlisted > 0 {
            self.list_segment(table);
        }
        self.listed.pop()
    }

    pub(super) fn is_done(&self) -> bool {
        self.listed.is_empty() && self.unlisted == 0
    }

    fn list_segment<V>(&mut self, table: &Segments<V>) {
        let segments = table.layout.segments();
        // The one segment of a whole table has all digests, also if the table was split when the walk began.
        self.unlisted = self.unlisted.min(segments.len()).saturating_sub(1);
        if let Some(segment) = segments.get(self.unlisted) {
            self.listed.extend(segment.keys());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn digest(number: usize) -> u128 {
        let mut hasher = std::hash::DefaultHasher::new();
        hasher.write_usize(number);
        hasher.finish().into()
    }

    /// Inserts or removes the highest numbers until the table has those below `len`.
    fn resize(table: &mut Segments<usize>, len: usize) {
        let before = table.len();
        for number in before..len {
            assert_eq!(*table.get_or_insert_with(digest(number), || number), number);
        }
        for number in len..before {
            assert_eq!(table.remove(digest(number)), Some(number));
        }
    }

    fn capacities(table: &Segments<usize>) -> impl Iterator<Item = usize> {
        table.layout.segments().iter().map(Segment::capacity)
    }

    #[test]
    fn splits_and_merges_keep_the_content() {
        let mut table = Segments::default();
        let (split, merge) = (SPLIT_RECORDS, MERGE_RECORDS);
        for len in [split, split + 1, merge + 1, merge, 3 * split, 0] {
            resize(&mut table, len);
            for number in 0..len {
                assert_eq!(table.get(digest(number)), Some(&number));
                assert_eq!(table.get_mut(digest(number)).copied(), Some(number));
                table.get_or_insert_with(digest(number), || panic!("{number} is missing"));
            }
            assert_eq!(table.remove(digest(len)), None);
            let counts = [table.len(), table.iter().count(), table.iter_mut().count()];
            assert_eq!(counts, [len; 3]);
        }
    }

    #[test]
    fn a_walk_misses_nothing_whatever_the_sizes_on_its_way() {
        let sizes = [MERGE_RECORDS, SPLIT_RECORDS + 1];
        for choices in 0..16 {
            let lens = [0, 1, 2, 3].map(|stage| sizes[(choices >> stage) & 1]);
            // Ten steps stay within a segment, and a thousand do not.
            for steps in [0, 10, 1_000] {
                let (mut table, mut seen) = (Segments::default(), BTreeSet::new());
                resize(&mut table, lens[0]);
                let mut walk = table.walk();
                for len in lens {
                    resize(&mut table, len);
                    seen.extend((0..steps).filter_map(|_| walk.next(&table)));
                }
                while !walk.is_done() {
                    seen.extend(walk.next(&table));
                }
                let mut lasting = 0..lens.into_iter().min().unwrap();
                let missed = lasting.find(|number| !seen.contains(&digest(*number)));
                assert_eq!(missed, None, "sizes {lens:?}, {steps} steps at each");
            }
        }
    }

    #[test]
    fn no_step_handles_more_than_a_thirtieth_of_a_million_records() {
        let mut table = Segments::default();
        resize(&mut table, 1_000_000);
        let largest = capacities(&table).max().unwrap();
        assert!(largest <= 33_333, "a segment has room for {largest}");
        assert!(table.walk().listed.len() <= 33_333);
    }

    #[test]
    fn removals_free_memory() {
        let mut table = Segments::default();
        resize(&mut table, 200_000);
        for len in [10_000, 1_000] {
            resize(&mut table, len);
            let capacity: usize = capacities(&table).sum();
            assert!(capacity <= 8 * len, "capacity {capacity} for {len}");
        }
    }
}
