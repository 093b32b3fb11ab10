//! Whether a shard is live, as far as this node knows.

use super::Shards;
use tokio::time::Instant;
use weir_admission::ShardId;

impl Shards {
    /// When this node last had evidence that a shard has a working quorum.
    pub(crate) fn live_at(&self, shard: ShardId) -> Option<Instant> {
        self.groups.group(shard)?.quorum_seen_at()
    }
}
