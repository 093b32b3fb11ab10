//! Nodes of the tree: sorted entries with prefix sums.

use super::{OrderKey, Sums};
use std::hint::black_box;
use std::ops::Range;

/// Index of no node. It is out of range, so looking it up ends a descent.
pub(super) const NIL: u32 = u32::MAX;
/// Entries per node. Comparing all of them is a sequential scan, and shifting half of them is cheap.
pub(super) const NODE_ENTRIES_MAX: usize = 32;

/// Up to [`NODE_ENTRIES_MAX`] entries sorted by key: tickets in a leaf, children in an inner node.
///
/// Each attribute has its own array, so a search reads few consecutive cache lines.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    /// Entries removed from the front that still occupy the arrays. Most removals are there, and this way
    /// they shift nothing; the next insertion compacts the arrays.
    removed: usize,
    /// Keys of the tickets. For a child, a lower bound of its keys and a strict upper bound of the previous
    /// child's; the first child also takes smaller keys.
    keys: Vec<OrderKey>,
    /// Sum of the shares up to and including each entry, plus `base`.
    shares: Vec<i128>,
    /// The number of tickets and their units, summed up like `shares`: one row per entry.
    rows: Vec<u64>,
    /// An offset in all stored sums. Removing the first entry adds to it instead of changing every sum.
    base: Sums,
    /// Children; empty in a leaf.
    children: Vec<u32>,
}

impl Node {
    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        self.keys().len()
    }

    pub(super) fn keys(&self) -> &[OrderKey] {
        self.keys.get(self.removed..).unwrap_or_default()
    }

    /// Children; empty in a leaf.
    pub(super) fn children(&self) -> &[u32] {
        self.children.get(self.removed..).unwrap_or_default()
    }

    /// Range of an entry's row.
    fn row(&self, index: usize, dimensions: usize) -> Range<usize> {
        let width = dimensions.wrapping_add(1);
        let start = index.wrapping_add(self.removed).wrapping_mul(width);
        start..start.wrapping_add(width)
    }

    /// Sums over the first `count` entries.
    pub(super) fn prefix(&self, count: usize, dimensions: usize) -> Sums {
        let mut sums = Sums::default();
        self.add_prefix(count, dimensions, &mut sums);
        sums
    }

    /// Adds the sums over the first `count` entries to `sums`.
    pub(super) fn add_prefix(&self, count: usize, dimensions: usize, sums: &mut Sums) {
        let Some(last) = count.checked_sub(1) else {
            return;
        };
        let share = self.shares.get(last.wrapping_add(self.removed));
        let row = self.rows.get(self.row(last, dimensions));
        if let (Some(share), Some([tickets, units @ ..])) = (share, row) {
            let base = &self.base;
            sums.share = sums.share.wrapping_add(share.wrapping_sub(base.share));
            sums.count = sums.count.wrapping_add(tickets.wrapping_sub(base.count));
            for ((sum, units), base) in sums.units.iter_mut().zip(units).zip(base.units) {
                *sum = sum.wrapping_add(units.wrapping_sub(base));
            }
        }
    }

    /// Number of leading entries for which `is_below` holds. It is called with the sum of the shares up to
    /// and including each entry, until it returns false.
    pub(super) fn shares_below(&self, is_below: impl Fn(i128) -> bool) -> usize {
        let mut below = 0usize;
        for share in self.shares.iter().skip(self.removed) {
            if !is_below(share.wrapping_sub(self.base.share)) {
                break;
            }
            below = below.wrapping_add(1);
        }
        below
    }

    /// Number of leading entries that have at most this many tickets together.
    pub(super) fn entries_within(&self, tickets: u64, dimensions: usize) -> usize {
        let counts = self.rows.iter().step_by(dimensions.wrapping_add(1));
        let is_within = |count: &&u64| count.wrapping_sub(self.base.count) <= tickets;
        counts.skip(self.removed).take_while(is_within).count()
    }

    /// Reads every cache line of the first `count` entries.
    pub(super) fn touch(&self, count: usize) {
        let keys = self.keys.iter().skip(self.removed).take(count);
        keys.step_by(2).for_each(|key| {
            black_box(key.serial);
        });
        let shares = self.shares.iter().skip(self.removed).take(count);
        shares.step_by(4).for_each(|share| {
            black_box(*share);
        });
        let width = self.rows.len().checked_div(self.keys.len()).unwrap_or(0);
        let rows = self.rows.iter().skip(self.removed.wrapping_mul(width));
        rows.take(count.wrapping_mul(width))
            .step_by(8)
            .for_each(|row| {
                black_box(*row);
            });
    }

    pub(super) fn total(&self, dimensions: usize) -> Sums {
        self.prefix(self.len(), dimensions)
    }

    /// Number of keys for which `is_below` holds. Scans instead of a binary search, see the type; the first
    /// two keys answer most queries.
    pub(super) fn below(&self, is_below: impl Fn(&OrderKey) -> bool) -> usize {
        if let [first, second, ..] = self.keys()
            && !is_below(second)
        {
            return usize::from(is_below(first));
        }
        self.keys().iter().filter(|key| is_below(key)).count()
    }

    /// Index of the child that `key` belongs to.
    pub(super) fn child_for(&self, key: OrderKey) -> usize {
        self.below(|bound| *bound <= key).saturating_sub(1)
    }

    pub(super) fn child(&self, index: usize) -> u32 {
        self.children().get(index).copied().unwrap_or(NIL)
    }

    /// Adds to the prefix sums from `index` on.
    pub(super) fn add_from(&mut self, index: usize, by: &Sums, dimensions: usize) {
        if index == 0 {
            return self.base.subtract(by);
        }
        for share in self
            .shares
            .iter_mut()
            .skip(index.wrapping_add(self.removed))
        {
            *share = share.wrapping_add(by.share);
        }
        self.rows_from(index, dimensions, |tickets, units| {
            *tickets = tickets.wrapping_add(by.count);
            for (sum, units) in units.iter_mut().zip(by.units) {
                *sum = sum.wrapping_add(units);
            }
        });
    }

    /// Subtracts from the prefix sums from `index` on.
    pub(super) fn subtract_from(&mut self, index: usize, by: &Sums, dimensions: usize) {
        if index == 0 {
            return self.base.add(by);
        }
        for share in self
            .shares
            .iter_mut()
            .skip(index.wrapping_add(self.removed))
        {
            *share = share.wrapping_sub(by.share);
        }
        self.rows_from(index, dimensions, |tickets, units| {
            *tickets = tickets.wrapping_sub(by.count);
            for (sum, units) in units.iter_mut().zip(by.units) {
                *sum = sum.wrapping_sub(units);
            }
        });
    }

    fn rows_from(
        &mut self,
        index: usize,
        dimensions: usize,
        mut change: impl FnMut(&mut u64, &mut [u64]),
    ) {
        let start = self.row(index, dimensions).start;
        let rows = self.rows.get_mut(start..).unwrap_or_default();
        for row in rows.chunks_exact_mut(dimensions.wrapping_add(1)) {
            if let [tickets, units @ ..] = row {
                change(tickets, units);
            }
        }
    }

    /// Inserts an entry at `index` without changing the sums of the others. `upto` are the sums up to and
    /// including it; `child` is `None` in a leaf.
    pub(super) fn insert(
        &mut self,
        index: usize,
        key: OrderKey,
        child: Option<u32>,
        upto: &Sums,
        dimensions: usize,
    ) {
        self.compact(dimensions);
        let index = index.min(self.len());
        let mut upto = *upto;
        upto.add(&self.base);
        self.keys.insert(index, key);
        self.shares.insert(index, upto.share);
        if let Some(child) = child {
            self.children.insert(index.min(self.children.len()), child);
        }
        let at = self.row(index, dimensions).start.min(self.rows.len());
        let units = upto.units.iter().take(dimensions).copied();
        let row = std::iter::once(upto.count).chain(units);
        self.rows.splice(at..at, row);
    }

    /// Removes an entry without changing the sums of the others.
    pub(super) fn remove(&mut self, index: usize, dimensions: usize) {
        if index >= self.len() {
            return;
        }
        if index == 0 {
            self.removed = self.removed.wrapping_add(1);
            return;
        }
        let row = self.row(index, dimensions);
        let index = index.wrapping_add(self.removed);
        self.keys.remove(index);
        self.shares.remove(index);
        if index < self.children.len() {
            self.children.remove(index);
        }
        if row.end <= self.rows.len() {
            self.rows.drain(row);
        }
    }

    /// Drops the entries that were removed from the front.
    fn compact(&mut self, dimensions: usize) {
        if self.removed == 0 {
            return;
        }
        let row = self.row(0, dimensions).start.min(self.rows.len());
        self.rows.drain(..row);
        self.keys.drain(..self.removed.min(self.keys.len()));
        self.shares.drain(..self.removed.min(self.shares.len()));
        self.children.drain(..self.removed.min(self.children.len()));
        self.removed = 0;
    }

    /// Lowers the bound of a child to include `key`.
    pub(super) fn lower_key(&mut self, index: usize, key: OrderKey) {
        if let Some(bound) = self.keys.get_mut(index.wrapping_add(self.removed)) {
            *bound = key.min(*bound);
        }
    }

    /// Sets the prefix sums of one entry.
    pub(super) fn set_sums(&mut self, index: usize, upto: &Sums, dimensions: usize) {
        let mut upto = *upto;
        upto.add(&self.base);
        if let Some(share) = self.shares.get_mut(index.wrapping_add(self.removed)) {
            *share = upto.share;
        }
        let row = self.row(index, dimensions);
        if let Some([tickets, units @ ..]) = self.rows.get_mut(row) {
            *tickets = upto.count;
            for (units, sum) in units.iter_mut().zip(upto.units) {
                *units = sum;
            }
        }
    }

    /// Moves the entries from `index` on into a new node.
    pub(super) fn split_off(&mut self, index: usize, dimensions: usize) -> Node {
        self.compact(dimensions);
        let left = self.prefix(index, dimensions);
        let index = index.min(self.len());
        let row = self.row(index, dimensions).start.min(self.rows.len());
        let mut right = Node {
            removed: 0,
            keys: self.keys.split_off(index),
            shares: self.shares.split_off(index),
            rows: self.rows.split_off(row),
            base: self.base,
            children: self.children.split_off(index.min(self.children.len())),
        };
        right.base.add(&left);
        right
    }

    /// The arrays match the number of entries, removed ones included, and do not exceed a node's size.
    #[cfg(test)]
    pub(super) fn check_lists(&self, is_leaf: bool, dimensions: usize) {
        let held = self.removed + self.len();
        assert!(held <= NODE_ENTRIES_MAX);
        assert_eq!(self.keys.len(), held);
        assert_eq!(self.shares.len(), held);
        assert_eq!(self.rows.len(), held * (dimensions + 1));
        assert_eq!(self.children.len(), if is_leaf { 0 } else { held });
    }
}
