//! The rows on disk. The only file that uses sled.
//!
//! A flush of sled survives the end of the process, but is no fsync; a thread of sled does that periodically, even if
//! nothing was written. A power failure loses the latest writes and may damage the files. That is acceptable for the
//! usage history, which may be lost, but for nothing else.
#![expect(
    clippy::disallowed_methods,
    reason = "sled needs real files, so this runs only on a real host's thread"
)]

use super::counts::{Counts, Key};
use super::row::{
    RowError, decode_counts, decode_key, encode_counts, encode_key, minute_of, prefix,
};
use crate::limits::{
    HISTORY_BATCH_MAX, HISTORY_CACHE_BYTES, HISTORY_HAND_OVER_BYTES, HISTORY_SYNC_EVERY_MS,
};
use std::path::Path;
use weir_admission::TargetName;
use weir_proto::peer::v1::HistoryRow;

/// The counts of one key in one minute.
pub(super) type Row = (u32, Key, Counts);

/// Marks the directory as a store: sled treats a file that it cannot read at all as a new one.
const ABOUT: &str = "about";
const FORMAT: &str = "format";

/// Why the store is unavailable.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    /// Its contents are corrupt.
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
    /// Bytes of all rows, keys included.
    bytes: u64,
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
        let mut store = Store { db, bytes: 0 };
        for row in store.db.iter() {
            let (key, counts) = row?;
            decode_key(&key)?;
            decode_counts(&counts)?;
            store.bytes += size(&key, &counts);
        }
        Ok(store)
    }

    /// Bytes of all rows. The store's files are larger.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds counts to their rows, at most [`HISTORY_BATCH_MAX`] at once.
    pub(super) fn add(&mut self, rows: &[(u32, Key, Counts)]) -> Result<(), StoreError> {
        debug_assert!(rows.len() <= HISTORY_BATCH_MAX);
        let mut batch = sled::Batch::default();
        let mut bytes = self.bytes;
        for (minute, key, counts) in rows {
            let key = encode_key(*minute, key);
            let mut sum = counts.clone();
            if let Some(before) = self.db.get(&key)? {
                bytes = bytes.saturating_sub(size(&key, &before));
                sum.add(&decode_counts(&before)?);
            }
            let value = encode_counts(&sum)?;
            bytes += size(&key, &value);
            batch.insert(key, value);
        }
        self.db.apply_batch(batch)?;
        self.bytes = bytes;
        Ok(())
    }

    /// Removes the oldest rows, at most [`HISTORY_BATCH_MAX`]: those before `first`, and as many as needed to fit into
    /// `bytes_max`. Returns true if there may be more to remove.
    pub(super) fn trim(&mut self, first: u32, bytes_max: u64) -> Result<bool, StoreError> {
        let mut batch = sled::Batch::default();
        let (mut bytes, mut removed) = (self.bytes, 0);
        for row in self.db.iter().take(HISTORY_BATCH_MAX) {
            let (key, counts) = row?;
            if minute_of(&key)? >= first && bytes <= bytes_max {
                break;
            }
            bytes = bytes.saturating_sub(size(&key, &counts));
            removed += 1;
            batch.remove(key);
        }
        if removed > 0 {
            self.db.apply_batch(batch)?;
            self.bytes = bytes;
        }
        Ok(removed == HISTORY_BATCH_MAX)
    }

    /// Removes and returns the newest rows: as many as one request to another node holds.
    pub(super) fn take_newest(&mut self) -> Result<Vec<HistoryRow>, StoreError> {
        let (mut batch, mut rows, mut bytes) = (sled::Batch::default(), Vec::new(), 0);
        for row in self.db.iter().rev().take(HISTORY_BATCH_MAX) {
            let (key, counts) = row?;
            bytes += size(&key, &counts);
            rows.push(HistoryRow {
                key: key.to_vec().into(),
                counts: counts.to_vec().into(),
            });
            batch.remove(key);
            if bytes >= HISTORY_HAND_OVER_BYTES as u64 {
                break;
            }
        }
        self.db.apply_batch(batch)?;
        self.bytes = self.bytes.saturating_sub(bytes);
        Ok(rows)
    }

    /// First and last minute in the store.
    pub(super) fn span(&self) -> Result<Option<(u32, u32)>, StoreError> {
        match (self.db.first()?, self.db.last()?) {
            (Some((first, _)), Some((last, _))) => {
                Ok(Some((minute_of(&first)?, minute_of(&last)?)))
            }
            (None, _) | (_, None) => Ok(None),
        }
    }

    /// The rows of a target in one minute.
    pub(super) fn rows(
        &self,
        minute: u32,
        target: &TargetName,
    ) -> impl Iterator<Item = Result<(Key, Counts), StoreError>> + use<> {
        let rows = self.db.scan_prefix(prefix(minute, Some(target)));
        rows.map(|row| {
            let (key, counts) = row?;
            let (_, key) = decode_key(&key)?;
            Ok((key, decode_counts(&counts)?))
        })
    }

    /// Hands buffered data to the operating system.
    pub(super) fn flush(&self) -> Result<(), StoreError> {
        self.db.flush()?;
        Ok(())
    }
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_is_synced_no_more_often_than_it_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let every_ms = store.db.context.flush_every_ms.unwrap();
        assert!(u128::from(every_ms) >= crate::limits::HISTORY_INTERVAL.as_millis());
    }

    #[test]
    fn an_undecodable_row_is_reported_as_damage() {
        for (key, value) in [(&b"\0\0"[..], &b""[..]), (b"\0\0\0\x01\0\0\0", b"\x01\x02")] {
            let dir = tempfile::tempdir().unwrap();
            let store = Store::open(dir.path()).unwrap();
            store.db.insert(key, value).unwrap();
            drop(store);
            let Err(StoreError::Damaged(_)) = Store::open(dir.path()) else {
                panic!("{key:?} was read");
            };
        }
    }
}
