//! Makes one request for each of many targets, so that the cluster can serve them together.

use crate::ctl::CtlError;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use weir_admission::{TargetName, shard_of};
use weir_client::Client;
use weir_node::limits::RESPONSES_WAITING_MAX;

/// Reads in flight. They may have to wait for memory on their node, which refuses those beyond its bound, also of other operators.
pub(super) const READS_AT_ONCE: usize = RESPONSES_WAITING_MAX / 2;
/// Puts in flight. Each waits for a read and three commits, two of them for the audit trail, and those in flight share all
/// four. With more, a busy cluster would not answer within the client's first timeout.
pub(super) const PUTS_AT_ONCE: usize = 128;

/// Returns the results in the order of the `items`, or else the first error that occurs.
pub(super) async fn request_each<T, R, F: Future<Output = Result<R, CtlError>>>(
    client: &Client,
    items: Vec<T>,
    at_once: usize,
    target: fn(&T) -> &str,
    request: impl Fn(T) -> F,
) -> Result<Vec<R>, CtlError> {
    let mut items = Vec::from_iter(items.into_iter().enumerate());
    if items.len() > at_once {
        // Only requests for the same shard share a round of heartbeats or a log entry.
        let shards = client.routes().await?.shards;
        items.sort_by_cached_key(|(_, item)| {
            let name = TargetName::new(target(item)).ok()?;
            Some(shard_of(&name, shards))
        });
    }
    let requests =
        stream::iter(items).map(|(place, item)| request(item).map_ok(move |it| (place, it)));
    let mut results: Vec<_> = requests.buffer_unordered(at_once).try_collect().await?;
    results.sort_unstable_by_key(|(place, _)| *place);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
