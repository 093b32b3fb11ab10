//! The rows that tell which bookings the spend has. They are in the same tree as the journal, so that one batch writes both.

use super::SpendTree;
use super::codec::{decode_range, encode_range, range_key, ranges_prefix};
use crate::limits::{HISTORY_BATCH_MAX, SPEND_RANGES_OUTLAST_DAYS};
use crate::spend::Day;
use crate::spend::range::{Range, Ranges, UNMEASURED};
use crate::store::{StoreError, scan};
use std::collections::BTreeMap;

/// A key and its value.
pub(super) type StoredRow = (Vec<u8>, Vec<u8>);

/// Bytes of the number with which the key of a range ends. The rest is the same for all ranges that can be joined.
const NUMBER_BYTES: usize = size_of::<u64>();

impl SpendTree {
    /// Adds ranges to a batch. One that continues a stored range extends that row, so a leader's whole term is one row.
    pub(super) fn note_ranges(
        &self,
        batch: &mut sled::Batch,
        ranges: &Ranges,
    ) -> Result<(), StoreError> {
        let mut changed = BTreeMap::<Vec<u8>, Range>::new();
        for (ledger, range) in ranges.iter() {
            if ledger.began == UNMEASURED {
                self.unmeasured.lose_until(range.last_day)?;
                continue;
            }
            let key = range_key(ledger, range);
            let (first, _) = key.split_at(key.len().saturating_sub(NUMBER_BYTES));
            let earlier = first.to_vec()..=key.clone();
            let stored = self.tree.range(earlier.clone()).next_back().transpose()?;
            let stored = stored.map(|(key, value)| decode_range(&key, &value));
            let unstored = changed.range(earlier).next_back().map(|(_, it)| *it);
            let before = stored.transpose()?.map(|(_, it)| it).into_iter();
            let before = before.chain(unstored).max_by_key(|it| it.before.bookings);
            let joined = before.and_then(|mut it| it.join(range).then_some(it));
            if joined.is_none() || joined != before {
                let range = joined.unwrap_or(*range);
                changed.insert(range_key(ledger, &range), range);
            }
        }
        for (key, range) in changed {
            batch.insert(key, encode_range(&range)?);
        }
        Ok(())
    }

    /// The ranges of one target or of all, as far as `is_wanted` says so of their targets. An unmeasured loss concerns all.
    pub(crate) fn ranges(
        &self,
        target: Option<&str>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Ranges, StoreError> {
        let mut ranges = Ranges::default();
        scan(&self.tree, &ranges_prefix(target), |key, value| {
            let (ledger, range) = decode_range(key, value)?;
            if is_wanted(ledger.target.as_str()) {
                ranges.add(ledger, range);
            }
            Ok::<(), StoreError>(())
        })?;
        if let Some((ledger, range)) = self.unmeasured.loss()? {
            ranges.add(ledger, range);
        }
        Ok(ranges)
    }

    /// Once a day, removes the ranges that have ended long before the day `first`, or all if no day is kept.
    pub(super) fn trim_ranges(&mut self, first: Day, today: Day) -> Result<(), StoreError> {
        if self.ranges_trimmed_on == Some(today) {
            return Ok(());
        }
        scan(&self.tree, &ranges_prefix(None), |key, value| {
            let last_day = decode_range(key, value)?.1.last_day;
            if first > today || last_day.0.saturating_add(SPEND_RANGES_OUTLAST_DAYS) < first.0 {
                self.tree.remove(key)?;
            }
            Ok::<(), StoreError>(())
        })?;
        self.ranges_trimmed_on = Some(today);
        Ok(())
    }

    /// Removes and returns the keys and values of ranges, as many as one request to another node holds.
    pub(crate) fn take_ranges(&mut self) -> Result<Vec<StoredRow>, StoreError> {
        let (mut batch, mut rows) = (sled::Batch::default(), Vec::new());
        for row in (self.tree.scan_prefix(ranges_prefix(None))).take(HISTORY_BATCH_MAX) {
            let (key, value) = row?;
            rows.push((key.to_vec(), value.to_vec()));
            batch.remove(key);
        }
        self.tree.apply_batch(batch)?;
        Ok(rows)
    }
}
