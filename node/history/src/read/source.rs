//! The rows of one target, wherever they are.

use super::Failure;
use crate::spans::Spans;
use crate::store::table::{Row, Table};
use crate::store::{Store, row, series};
use std::ops::Range;
use weir_admission::{ShardId, TargetName};

/// Where a read finds its rows. One key may be in several places, and its values then add up.
pub(crate) struct Source<'a> {
    /// The store; `None` while it is unavailable.
    pub(crate) store: Option<&'a Store>,
    /// Rows that a failed store has not taken, and those that are still being counted.
    pub(crate) unwritten: [&'a [Row]; 2],
    /// The shard of the target.
    pub(crate) shard: ShardId,
}

impl Source<'_> {
    /// Visits the keys and values of a target in the blocks that touch a range of Unix time.
    pub(super) fn rows(
        &self,
        table: Table,
        range: &Range<u64>,
        target: &TargetName,
        visit: impl FnMut(&[u8], &[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut suffix = Vec::new();
        row::put(&mut suffix, Some(target.as_str()));
        self.scan(table, range, &suffix, visit)
    }

    /// The seconds in which this node led the shard, in the blocks that touch a range of Unix time.
    pub(super) fn led(&self, table: Table, range: &Range<u64>) -> Result<Spans, Failure> {
        let mut led = Spans::default();
        self.scan(table, range, &series::led_suffix(self.shard), |_, value| {
            led.extend(series::decode_led(value)?.iter());
            Ok(())
        })?;
        Ok(led)
    }

    fn scan(
        &self,
        table: Table,
        range: &Range<u64>,
        suffix: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (first, block) = (row::minute(range.start), table.block_minutes());
        let (first, last) = (first - first % block, row::minute(range.end - 1));
        if let Some(store) = self.store
            && let Some((oldest, newest)) = store.span(table)?
        {
            for minute in (first.max(oldest)..=last.min(newest)).step_by(block as usize) {
                let prefix = [&minute.to_be_bytes(), suffix].concat();
                store.scan(table, &prefix, &mut visit)?;
            }
        }
        for row in self.unwritten.into_iter().flatten() {
            if row.table == table
                && let Some((minute, rest)) = row.key.split_first_chunk()
                && (first..=last).contains(&u32::from_be_bytes(*minute))
                && rest.starts_with(suffix)
            {
                visit(&row.key, &row.value)?;
            }
        }
        Ok(())
    }
}
