//! Makes one request for each of many targets, so that the cluster can serve them together.

use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use weir_admission::{TargetName, shard_of};

/// How the requests for many targets are made.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The most requests in flight; at least 1.
    pub at_once: usize,
    /// The order in which they begin.
    pub order: Order,
}

/// The order in which the requests for many targets begin.
#[derive(Clone, Copy, Debug)]
pub enum Order {
    /// The order of the targets. No request begins more than [`Pace::at_once`] places after the first unanswered one.
    AsGiven,
    /// Shard by shard, since only requests for the same shard share a round of heartbeats or a log entry. A slow request holds
    /// up no other.
    ByShard {
        /// The number of shards in the cluster.
        shards: u32,
    },
}

impl Pace {
    /// Returns the results in the order of the `items`, or else the first error. `target` gives the name of an item's target.
    pub(super) async fn request_each<T, R, E, F: Future<Output = Result<R, E>>>(
        self,
        items: Vec<T>,
        target: fn(&T) -> &str,
        request: impl Fn(T) -> F,
    ) -> Result<Vec<R>, E> {
        let Order::ByShard { shards } = self.order else {
            let requests = stream::iter(items).map(request);
            return requests.buffered(self.at_once).try_collect().await;
        };
        let mut items = Vec::from_iter(items.into_iter().enumerate());
        items.sort_by_cached_key(|(_, item)| {
            let name = TargetName::new(target(item)).ok()?;
            Some(shard_of(&name, shards))
        });
        let requests =
            stream::iter(items).map(|(place, item)| request(item).map_ok(move |it| (place, it)));
        let requests = requests.buffer_unordered(self.at_once);
        let mut results: Vec<_> = requests.try_collect().await?;
        results.sort_unstable_by_key(|(place, _)| *place);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }
}
