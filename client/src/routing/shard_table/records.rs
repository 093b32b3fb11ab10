//! The records of a table, by the number of their shard.

use super::{ShardKey, ShardRecord};
use crate::limits::SHARDS_MAX;

/// The records of the shards, in order of their keys. Every call looks up its record several times, so a look-up is
/// only an index.
#[derive(Default)]
pub(super) struct Records(Vec<Option<Box<(ShardKey, ShardRecord)>>>);

impl Records {
    #[inline]
    pub(super) fn get_mut(&mut self, key: ShardKey) -> Option<&mut ShardRecord> {
        Some(&mut self.0.get_mut(index_of(key))?.as_mut()?.1)
    }

    pub(super) fn insert(&mut self, key: ShardKey, record: ShardRecord) {
        let index = index_of(key);
        self.0.resize_with(self.0.len().max(index + 1), || None);
        if let Some(place) = self.0.get_mut(index) {
            *place = Some(Box::new((key, record)));
        }
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut (ShardKey, ShardRecord)> {
        self.0.iter_mut().flatten().map(Box::as_mut)
    }
}

/// An operator can name shards that no cluster has. They share the last record.
fn index_of(key: ShardKey) -> usize {
    key.map_or(0, |shard| shard.0.min(SHARDS_MAX) as usize + 1)
}
