//! Makes one request for each of many targets, so that the cluster can serve them together.

use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use weir_admission::{ShardId, TargetName, shard_of};

/// How the requests for many targets are made. They begin shard by shard, since only requests for the same shard share a round
/// of heartbeats or a log entry. A slow request holds up no other.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The most requests in flight; at least 1.
    pub at_once: usize,
    /// The number of shards in the cluster.
    pub shards: u32,
}

impl Pace {
    /// The shard of a target; `None` if its name is invalid.
    pub(super) fn shard_of(self, target: &str) -> Option<ShardId> {
        Some(shard_of(&TargetName::new(target).ok()?, self.shards))
    }

    /// Returns the results in the order of the `items`, or else the first error. `target` gives the name of an item's target.
    pub(super) async fn request_each<T, R, E, F: Future<Output = Result<R, E>>>(
        self,
        items: Vec<T>,
        target: fn(&T) -> &str,
        request: impl Fn(T) -> F,
    ) -> Result<Vec<R>, E> {
        let mut items = Vec::from_iter(items.into_iter().enumerate());
        items.sort_by_cached_key(|(_, item)| self.shard_of(target(item)));
        let requests =
            stream::iter(items).map(|(place, item)| request(item).map_ok(move |it| (place, it)));
        let requests = requests.buffer_unordered(self.at_once);
        let mut results: Vec<_> = requests.try_collect().await?;
        results.sort_unstable_by_key(|(place, _)| *place);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }
}
