//! The rows on disk. Only this folder uses sled.
//!
//! Each `table` of use is a tree. `row` encodes the rows by tenant, and `series` those by target. The tree of `spend` is
//! kept apart, since it has other bounds. Older programs read only the default tree, and leave the others alone.
//!
//! A flush of sled survives the end of the process, but is no fsync; a thread of sled does that periodically, even if
//! nothing was written. A power failure loses the latest writes and may damage the files. That is acceptable for the
//! usage history, which may be lost, but for nothing else.
#![expect(
    clippy::disallowed_methods,
    reason = "sled needs real files, so this runs only on a real host's thread"
)]

pub(super) mod row;
pub(super) mod series;
pub(super) mod spend;
pub(super) mod table;

use self::row::{RowError, minute_of};
use self::spend::SpendTree;
use self::table::{Row, Table, roll_up};
use crate::limits::{
    HISTORY_BATCH_MAX, HISTORY_CACHE_BYTES, HISTORY_HAND_OVER_BYTES, HISTORY_SYNC_EVERY_MS,
};
use std::collections::BTreeMap;
use std::path::Path;

/// Marks the directory as a store: sled treats a file that it cannot read at all as a new one.
const ABOUT: &str = "about";
const FORMAT: &str = "format";
/// The last minute of [`Table::Tenants`] that is in [`Table::Minutes`] too. Later rows are from an older program.
const ROLLED_UP: &str = "rolled-up";

/// Why the store is unavailable.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    /// The store's contents are corrupt.
    #[error("damaged: {0}")]
    Damaged(String),
    /// This process still has the store open: the node's previous run is ending.
    #[error("in use")]
    InUse,
    /// An I/O error, for example a full disk or missing permissions.
    #[error("{0}")]
    Unavailable(String),
}

impl From<sled::Error> for StoreError {
    fn from(error: sled::Error) -> StoreError {
        match error {
            sled::Error::Io(error) => {
                let text = error.to_string();
                // sled reports this case only in the message.
                if text.starts_with("could not acquire lock") {
                    StoreError::InUse
                } else {
                    StoreError::Unavailable(text)
                }
            }
            sled::Error::Corruption { .. }
            | sled::Error::CollectionNotFound(_)
            | sled::Error::Unsupported(_)
            | sled::Error::ReportableBug(_) => StoreError::Damaged(error.to_string()),
        }
    }
}

impl From<RowError> for StoreError {
    fn from(error: RowError) -> StoreError {
        StoreError::Damaged(error.to_string())
    }
}

/// An open store.
pub(super) struct Store {
    db: sled::Db,
    about: sled::Tree,
    /// The tables, in the order in which [`Table`] lists them.
    trees: [sled::Tree; 4],
    /// Bytes of the rows of each, keys included.
    bytes: [u64; 4],
    /// See [`ROLLED_UP`].
    rolled_up: Option<u32>,
    pub(super) spend: SpendTree,
}

impl Store {
    /// Opens or creates a store, and reads all rows, so that corruption is found now and not during operation.
    pub(super) fn open(dir: &Path) -> Result<Store, StoreError> {
        let known = dir.join("db").exists();
        let db = sled::Config::default()
            .path(dir)
            .cache_capacity(HISTORY_CACHE_BYTES)
            .flush_every_ms(Some(HISTORY_SYNC_EVERY_MS))
            .open()?;
        let about = db.open_tree(ABOUT)?;
        if known && about.get(FORMAT)?.is_none() {
            return Err(StoreError::Damaged("its contents are missing".into()));
        }
        about.insert(FORMAT, &[1])?;
        db.flush()?;
        let tree = |table: Table| db.open_tree(table.name());
        let mut store = Store {
            trees: [
                (*db).clone(),
                tree(Table::NoBacklog)?,
                tree(Table::Minutes)?,
                tree(Table::Steps)?,
            ],
            bytes: [0; 4],
            rolled_up: about.get(ROLLED_UP)?.map(|it| minute_of(&it)).transpose()?,
            spend: SpendTree::open(&db)?,
            about,
            db,
        };
        store.roll_up()?;
        for table in Table::ALL {
            for row in store.tree(table).iter() {
                let (key, value) = row?;
                table.check(&key, &value)?;
                store.bytes[table as usize] += size(&key, &value);
            }
        }
        Ok(store)
    }

    /// Makes the series of the minutes that an older program has written. It overwrites, so a crash makes nothing count twice.
    fn roll_up(&mut self) -> Result<(), StoreError> {
        let mut from = self.rolled_up.map_or(0, |it| it.saturating_add(1));
        let table = Table::Tenants;
        while let Some(first) = self.tree(table).range(from.to_be_bytes()..).next() {
            let minute = minute_of(&first?.0)?;
            let mut rows = Vec::new();
            self.scan(table, &minute.to_be_bytes(), |key, value| {
                let (key, value) = (key.to_vec(), value.to_vec());
                rows.push(Row { table, key, value });
                Ok::<(), StoreError>(())
            })?;
            for row in roll_up(&rows)? {
                self.tree(row.table).insert(row.key, row.value)?;
            }
            self.note_rolled_up(minute)?;
            let Some(next) = minute.checked_add(1) else {
                break;
            };
            from = next;
        }
        Ok(())
    }

    fn note_rolled_up(&mut self, minute: u32) -> Result<(), StoreError> {
        if Some(minute) > self.rolled_up {
            self.about.insert(ROLLED_UP, &minute.to_be_bytes())?;
            self.rolled_up = Some(minute);
        }
        Ok(())
    }

    fn tree(&self, table: Table) -> &sled::Tree {
        &self.trees[table as usize]
    }

    /// Bytes of the rows of a table. The store's files are larger.
    pub(super) fn bytes_of(&self, table: Table) -> u64 {
        self.bytes[table as usize]
    }

    /// Bytes of the rows of all tables of use.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.iter().sum()
    }

    /// Adds the first rows to those that are stored, all or none: at most [`HISTORY_BATCH_MAX`] of one table. Returns how many.
    pub(super) fn add_some(&mut self, rows: &[Row]) -> Result<usize, StoreError> {
        let Some(table) = rows.first().map(|it| it.table) else {
            return Ok(0);
        };
        let (mut sums, mut added) = (BTreeMap::<&[u8], Vec<u8>>::new(), 0);
        let mut bytes = self.bytes_of(table);
        let batch = rows.iter().take(HISTORY_BATCH_MAX);
        for Row { key, value, .. } in batch.take_while(|it| it.table == table) {
            let before = match sums.remove(key.as_slice()) {
                Some(sum) => Some(sum.into()),
                None => self.tree(table).get(key)?,
            };
            let sum = match before {
                Some(before) => {
                    bytes = bytes.saturating_sub(size(key, &before));
                    table.sum(key, &before, value)?
                }
                None => value.clone(),
            };
            bytes += size(key, &sum);
            sums.insert(key, sum);
            added += 1;
        }
        if let (Table::Tenants, Some(last)) = (table, sums.keys().next_back()) {
            self.note_rolled_up(minute_of(last)?)?;
        }
        let mut batch = sled::Batch::default();
        for (key, sum) in sums {
            batch.insert(key, sum);
        }
        self.tree(table).apply_batch(batch)?;
        self.bytes[table as usize] = bytes;
        Ok(added)
    }

    /// Adds all these rows.
    pub(super) fn add(&mut self, mut rows: &[Row]) -> Result<(), StoreError> {
        while !rows.is_empty() {
            rows = rows.get(self.add_some(rows)?..).unwrap_or_default();
        }
        Ok(())
    }

    /// Removes the oldest rows of a table, at most [`HISTORY_BATCH_MAX`]: the blocks that end before the minute `first`, and as
    /// many rows as needed to fit into `bytes_max`. Returns true if there may be more to remove.
    pub(super) fn trim(
        &mut self,
        table: Table,
        first: u32,
        bytes_max: u64,
    ) -> Result<bool, StoreError> {
        let first = first - first % table.block_minutes();
        let mut batch = sled::Batch::default();
        let (mut bytes, mut removed) = (self.bytes_of(table), 0);
        for row in self.tree(table).iter().take(HISTORY_BATCH_MAX) {
            let (key, value) = row?;
            if minute_of(&key)? >= first && bytes <= bytes_max {
                break;
            }
            bytes = bytes.saturating_sub(size(&key, &value));
            removed += 1;
            batch.remove(key);
        }
        if removed > 0 {
            self.tree(table).apply_batch(batch)?;
            self.bytes[table as usize] = bytes;
        }
        Ok(removed == HISTORY_BATCH_MAX)
    }

    /// Removes and returns the newest rows of a table: as many as one request to another node holds.
    pub(super) fn take_newest(&mut self, table: Table) -> Result<Vec<Row>, StoreError> {
        let (mut batch, mut rows, mut bytes) = (sled::Batch::default(), Vec::new(), 0);
        for row in self.tree(table).iter().rev().take(HISTORY_BATCH_MAX) {
            let (key, value) = row?;
            bytes += size(&key, &value);
            batch.remove(&key);
            let (key, value) = (key.to_vec(), value.to_vec());
            rows.push(Row { table, key, value });
            if bytes >= HISTORY_HAND_OVER_BYTES as u64 {
                break;
            }
        }
        self.tree(table).apply_batch(batch)?;
        self.bytes[table as usize] = self.bytes_of(table).saturating_sub(bytes);
        Ok(rows)
    }

    /// The minutes with which the first and the last key of a table begin.
    pub(super) fn span(&self, table: Table) -> Result<Option<(u32, u32)>, StoreError> {
        match (self.tree(table).first()?, self.tree(table).last()?) {
            (Some((first, _)), Some((last, _))) => {
                Ok(Some((minute_of(&first)?, minute_of(&last)?)))
            }
            (None, _) | (_, None) => Ok(None),
        }
    }

    /// The first minute of which it has counts by tenant, or else in the series.
    pub(super) fn oldest_minute(&self, by_tenant: bool) -> Result<Option<u32>, StoreError> {
        let first = |table| self.span(table).map(|it| it.map(|(first, _)| first));
        let (tenants, table) = (first(Table::Tenants)?, Table::Minutes);
        // The series tells only its first block, in which the tenants begin unless they were trimmed sooner.
        let block = first(table)?.zip(tenants).filter(|_| !by_tenant);
        let older = block.filter(|(block, it)| block.saturating_add(table.block_minutes()) <= *it);
        Ok(older.map(|(block, _)| block).or(tenants))
    }

    /// Visits the keys and values of the rows whose keys begin with `prefix`.
    pub(super) fn scan<E: From<StoreError>>(
        &self,
        table: Table,
        prefix: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        scan(self.tree(table), prefix, visit)
    }

    /// Hands buffered data to the operating system.
    pub(super) fn flush(&self) -> Result<(), StoreError> {
        self.db.flush()?;
        Ok(())
    }
}

fn scan<E: From<StoreError>>(
    tree: &sled::Tree,
    prefix: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    for row in tree.scan_prefix(prefix) {
        let (key, value) = row.map_err(StoreError::from)?;
        visit(&key, &value)?;
    }
    Ok(())
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// A thread of sled may hold the lock for a while after the store was dropped.
    fn open(dir: &Path) -> Result<Store, StoreError> {
        for _ in 0..1_000 {
            match Store::open(dir) {
                Err(StoreError::InUse) => std::thread::sleep(Duration::from_millis(20)),
                opened => return opened,
            }
        }
        Err(StoreError::InUse)
    }

    #[test]
    fn the_store_is_synced_no_more_often_than_it_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path()).unwrap();
        let every_ms = store.db.context.flush_every_ms.unwrap();
        assert!(u128::from(every_ms) >= crate::limits::HISTORY_INTERVAL.as_millis());
    }

    #[test]
    fn the_rows_of_an_older_program_are_rolled_up_once() {
        let dir = tempfile::tempdir().unwrap();
        let key = |minute: u8, tenant: u8| {
            [&[0, 0, 0, minute][..], b"\x03a/x\x01p\x01", &[tenant]].concat()
        };
        // The second round is a rollback and another upgrade.
        for (minute, expected) in [(11, vec![(660, 6)]), (12, vec![(660, 6), (720, 6)])] {
            let store = open(dir.path()).unwrap();
            for tenant in *b"tu" {
                store
                    .db
                    .insert(key(minute, tenant), b"\x01\x03\0\0\0\0\0")
                    .unwrap();
            }
            drop(store);
            let (store, mut found) = (open(dir.path()).unwrap(), Vec::new());
            let note = |key: &[u8], value: &[u8]| {
                found.push((
                    series::decode_key(key)?.0,
                    series::decode_counts(value)?.admitted,
                ));
                Ok::<(), StoreError>(())
            };
            store.scan(Table::Minutes, &[], note).unwrap();
            assert_eq!(found, expected);
            assert_eq!(
                store.db.len(),
                2 * expected.len(),
                "the default tree has nothing new"
            );
        }
    }

    #[test]
    fn an_undecodable_row_is_reported_as_damage() {
        for (key, value) in [(&b"\0\0"[..], &b""[..]), (b"\0\0\0\x01\0\0\0", b"\x01\x02")] {
            let dir = tempfile::tempdir().unwrap();
            let store = open(dir.path()).unwrap();
            store.db.insert(key, value).unwrap();
            drop(store);
            let Err(StoreError::Damaged(_)) = open(dir.path()) else {
                panic!("{key:?} was read");
            };
        }
    }
}
