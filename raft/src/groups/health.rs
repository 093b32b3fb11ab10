//! Names what makes a node slow or doomed while it still serves: its disk, its links, or a data directory that is gone.

use super::Groups;
use crate::NodeId;
use crate::consensus::latency::Latency;
use crate::limits::{HEALTH_CHECK_EVERY, ROUND_TRIP_SLOW, SLOW_FOR, SYNC_SLOW, SYNC_USABLE_MAX};
use crate::storage::identity;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::lean::IntoTree as _;

/// What has been wrong with a node for a while; by default nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The longest recent sync of its log, if syncs keep taking longer than [`SYNC_SLOW`]. At least [`SYNC_USABLE_MAX`] while one hangs.
    pub slow_sync: Option<Duration>,
    /// The voters of its groups to which round trips keep taking longer than [`ROUND_TRIP_SLOW`].
    pub slow_links: BTreeSet<NodeId>,
    /// True if its data directory was removed or emptied. It goes on with its open files, but cannot start again.
    pub has_lost_directory: bool,
}

impl Groups {
    /// What is wrong with this node, as far as [`Groups::watch_space`] has found.
    pub fn health(&self) -> Health {
        let mut health = self.inner.health.borrow().clone();
        // The checks wait for such a disk too.
        let hung = self.space().get().hangs().then_some(SYNC_USABLE_MAX);
        health.slow_sync = health.slow_sync.max(hung);
        health
    }

    /// Keeps [`Groups::health`] up to date, and logs its changes. Never returns.
    pub(super) async fn watch_health(&self, data_dir: &Path) {
        // Since when each link has been slow, and under `None` the disk.
        let mut slow_since = BTreeMap::<Option<NodeId>, Instant>::new();
        loop {
            sleep(HEALTH_CHECK_EVERY).await;
            let (latency, now) = (self.inner.connections.latencies().own(), Instant::now());
            let links = latency.round_trips.iter();
            let links = links.filter(|(to, it)| **it > ROUND_TRIP_SLOW && self.votes_with(**to));
            let disk = (latency.sync > SYNC_SLOW).then_some(None);
            let slow = links.map(|(to, _)| Some(*to)).chain(disk);
            slow_since = (slow.map(|it| (it, *slow_since.get(&it).unwrap_or(&now)))).into_tree();
            let lasting = || slow_since.iter().filter(|it| now - *it.1 >= SLOW_FOR);
            let health = Health {
                slow_sync: lasting().any(|it| it.0.is_none()).then_some(latency.sync),
                slow_links: lasting().filter_map(|it| *it.0).into_tree(),
                has_lost_directory: self.has_lost(data_dir).await,
            };
            let before = self.inner.health.send_replace(health.clone());
            log(&before, &health, &latency, data_dir);
        }
    }

    /// True if a peer and this node are voters of one group. Others may be as far away as they like.
    fn votes_with(&self, peer: NodeId) -> bool {
        let mut groups = self.inner.consensus.iter();
        groups.any(|it| it.is_voter() && it.other_voters().contains(&peer))
    }

    async fn has_lost(&self, data_dir: &Path) -> bool {
        let (disk, dir) = (Arc::clone(&self.host().disk), data_dir.to_owned());
        match self.host().threads.offload(move || disk.list(&dir)).await {
            Ok(names) => !names.iter().any(|it| it == identity::NAME),
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }
}

fn log(before: &Health, now: &Health, latency: &Latency, data_dir: &Path) {
    match (before.slow_sync, now.slow_sync) {
        (None, Some(sync)) => tracing::warn!(
            sync_ms = sync.as_millis(),
            "the disk is slow: every call and every election waits for its syncs; give it more throughput, or move the data \
             directory to a quicker disk"
        ),
        (Some(_), None) => tracing::info!("the disk is no longer slow"),
        (None, None) | (Some(_), Some(_)) => {}
    }
    for peer in now.slow_links.difference(&before.slow_links) {
        let round_trip_ms = latency.round_trips.get(peer).map(Duration::as_millis);
        tracing::warn!(
            %peer,
            round_trip_ms,
            "the link to a peer is slow: calls may wait for its round trip; check the network, and whether either node is short \
             of processor time"
        );
    }
    if now.has_lost_directory && !before.has_lost_directory {
        tracing::error!(
            directory = %data_dir.display(),
            "the data directory was removed or emptied: this node cannot start again; replace it with `weir ctl member replace`"
        );
    }
}
