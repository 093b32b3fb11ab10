//! Measures the load of the shards, and writes their weights into the catalog when a [`Review`] says so.
//!
//! Each node counts the operations that it decides as a leader. The leader of group 0 asks for all counts at once, so that it
//! judges the whole cluster's load and changes all weights in one step. Nothing is written while the plan is good enough.

use super::plan::review::{Load, Review, SAMPLE_EVERY};
use super::{Placement, wanted};
use crate::limits::SHARDS_MAX;
use crate::membership::catalog::{Audit, Catalog, CatalogHandle};
use crate::membership::peer_view::PeerView;
use crate::{FeatureLevel, NodeId};
use futures::future::join_all;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::{Instant, sleep};
use weir_admission::ShardId;

/// The operations that this node has decided since it started, by shard.
pub(crate) struct Meter(Vec<AtomicU64>);

impl Meter {
    pub(crate) fn new() -> Meter {
        Meter((0..SHARDS_MAX).map(|_| AtomicU64::new(0)).collect())
    }

    pub(crate) fn add(&self, shard: ShardId, operations: usize) {
        if let Some(count) = self.0.get(shard.0 as usize) {
            count.fetch_add(operations as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn read(&self) -> Vec<u64> {
        let counts = self.0.iter().map(|count| count.load(Ordering::Relaxed));
        counts.collect()
    }
}

/// The sum of all nodes' meters.
struct Reading {
    at: Instant,
    operations: Vec<u64>,
}

impl Reading {
    /// The load since an earlier reading; `None` if a count has fallen, because a node has restarted or left.
    fn since(&self, earlier: &Reading) -> Option<Load> {
        let ms = u64::try_from((self.at - earlier.at).as_millis()).ok()?;
        let per_s = |(now, then): (&u64, &u64)| {
            let thousands = now.checked_sub(*then)?.saturating_mul(1000);
            u32::try_from(thousands.checked_div(ms)?).ok()
        };
        let pairs = self.operations.iter().zip(&earlier.operations);
        pairs.map(per_s).collect()
    }
}

/// Weighs the shards whenever this node leads group 0.
pub(crate) async fn run(handle: CatalogHandle, peer_view: PeerView) {
    let (mut review, mut last) = (Review::default(), None);
    let mut placements = Vec::<Placement>::new();
    loop {
        sleep(SAMPLE_EVERY).await;
        let earlier: Option<Reading> = last.take();
        let Some(catalog) = handle.get().filter(|_| handle.consensus().leads()) else {
            review.interrupt();
            continue;
        };
        if placements != catalog.shards {
            placements.clone_from(&catalog.shards);
            review.interrupt();
        }
        last = read_all(&handle, &peer_view, &catalog).await;
        let Some(sample) = (last.as_ref().zip(earlier)).and_then(|(now, then)| now.since(&then))
        else {
            continue;
        };
        let groups = wanted(&catalog.shards, &catalog.weights);
        let replicas = catalog.settings.replicas as usize;
        if let Some(weights) = review.sample(sample, &catalog.sites(), replicas, &groups) {
            store(&handle, &catalog, &weights).await;
        }
    }
}

/// Reads the meters of all nodes that take replicas. `None` while nothing should move for load: the level is too low, moves are
/// paused or under way, or a node is drained or does not answer.
async fn read_all(
    handle: &CatalogHandle,
    peer_view: &PeerView,
    catalog: &Catalog,
) -> Option<Reading> {
    let (own, peers, nodes) = (
        handle.consensus().node(),
        peer_view.peers(),
        catalog.sites(),
    );
    let would_lead =
        |node: &NodeId| *node == own || peers.get(node).is_some_and(|it| it.accepts_leadership);
    let may_move = catalog.level >= FeatureLevel::FULL_WINDOWS
        && catalog.settings.moves > 0
        && catalog.is_settled()
        && nodes.keys().all(would_lead);
    if !may_move {
        return None;
    }
    let (at, mut operations) = (Instant::now(), vec![0_u64; catalog.shards.len()]);
    for counts in join_all(nodes.keys().map(|node| handle.operations_of(*node))).await {
        for (sum, count) in operations.iter_mut().zip(counts?) {
            *sum = sum.saturating_add(count);
        }
    }
    Some(Reading { at, operations })
}

/// Sets the weights, unless the placement has changed since it was `seen`.
async fn store(handle: &CatalogHandle, seen: &Catalog, weights: &Load) {
    let text = |weights: &Load| format!("{weights:?}");
    let stored = handle.update(|catalog| {
        if catalog.shards != seen.shards || catalog.settings != seen.settings {
            return Err(());
        }
        let before = std::mem::replace(&mut catalog.weights, weights.clone());
        let (own, what) = (handle.consensus().node(), "placement by load".to_owned());
        Ok(Some(Audit::by_node(
            own,
            what,
            text(&before),
            text(weights),
        )))
    });
    match stored.await {
        Ok(Ok(_)) => tracing::info!(operations_per_s = ?weights, "the shards are placed by load"),
        Ok(Err(())) => {}
        Err(error) => tracing::warn!(%error, "cannot place the shards by load"),
    }
}
