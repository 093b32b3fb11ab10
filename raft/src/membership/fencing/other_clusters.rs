//! Finds out whether another cluster answers at an address that the configuration names.
//!
//! A directory with a catalog stays in its cluster, whatever `cluster.join` says. That deserves a warning. It is worse if one
//! backup was restored on several machines: each is then a cluster of one that grants every cap in full. So a restored node
//! that is still alone does not start beside another restored copy of its cluster, and of copies that start at the same time,
//! all but one stop.
//!
//! Only configured addresses are asked, never those in the backup: a trial restore must not call production.

use crate::limits::{DISCOVER_EVERY, RESTORED_COPY_STOPS_WITHIN};
use crate::membership::catalog::{Catalog, CatalogCopy, MemberState};
use crate::membership::join::{self, Accepted};
use crate::{Config, Connector, Failure};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use weir_admission::lean::IntoTree as _;
use weir_proto::address::is_same;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::other_clusters";

/// Asks the configured addresses which cluster they belong to, at the node's start and while it runs.
pub(crate) struct OtherClusters {
    pub(crate) config: Arc<Config>,
    pub(crate) connector: Connector,
    /// See [`Identity::cluster_id`](crate::Identity::cluster_id).
    pub(crate) lineage: String,
    pub(crate) catalog: CatalogCopy,
}

impl OtherClusters {
    /// Refuses to start a restored node that is alone while another restored copy of its cluster answers.
    pub(crate) async fn check(&self) -> Result<(), String> {
        let Some(own) = self.restored_and_alone() else {
            return Ok(());
        };
        let others = self.others(&own).await;
        let copy = others.iter().find(|(_, other)| self.is_copy(other));
        copy.map_or(Ok(()), |(address, other)| Err(give_way(address, other)))
    }

    /// Warns of what it finds. Reports a `failure` if this node has to give way to another copy.
    pub(crate) async fn run(self, failure: watch::Sender<Option<Failure>>) {
        let Some(own) = self.catalog.get() else {
            return;
        };
        if self.restored_and_alone().is_none() {
            return self.warn_of_unused_seeds(&own).await;
        }
        let mut members = own.members.values();
        let awaits_others = members.any(|it| matches!(it.state, MemberState::Invited { .. }));
        if awaits_others || !self.config.join.is_empty() {
            tracing::warn!(
                target: LOG,
                cluster = %own.id,
                "this node is the only member of a restored cluster, and joins no other, whatever cluster.join says; \
                 restore on no other machine, but start the other nodes with --join on empty directories"
            );
        }
        if let Some(why) = self.watch_while_alone().await {
            let what = self.config.data_dir.display().to_string();
            failure.send_replace(Some(Failure { what, why }));
        }
    }

    /// Returns why this node must stop, or `None` once another has joined it.
    async fn watch_while_alone(&self) -> Option<String> {
        // Since when each address has answered for another cluster.
        let mut since = BTreeMap::<String, Instant>::new();
        loop {
            let own = self.restored_and_alone()?;
            let others = self.others(&own).await;
            // Asking takes time.
            self.restored_and_alone()?;
            since.retain(|address, _| others.contains_key(address));
            for (address, other) in &others {
                let first = since.entry(address.clone()).or_insert_with(|| {
                    tracing::error!(
                        target: LOG,
                        address,
                        other = %other.catalog.id,
                        "another cluster answers at an address in cluster.join or cluster.member, and grants beside this \
                         restored one; stop the nodes of one of them, and start those with --join on empty directories"
                    );
                    Instant::now()
                });
                // A copy that should stop does not if it lacks this node's address, or is an older program.
                let stays = first.elapsed() >= RESTORED_COPY_STOPS_WITHIN;
                if self.is_copy(other) && (stays || precedes(&other.catalog, &own)) {
                    return Some(give_way(address, other));
                }
            }
            sleep(DISCOVER_EVERY).await;
        }
    }

    /// Warns of each address in `cluster.join` that is not known to lead to this cluster.
    async fn warn_of_unused_seeds(&self, own: &Catalog) {
        let warn = async |address: &str| {
            let found = match join::inquire(&self.config, address, &self.connector).await {
                Some(other) if other.catalog.id == own.id => return,
                Some(other) => format!("which belongs to cluster {}", other.catalog.id),
                None => {
                    "which the catalog does not list, and which did not say whose it is".to_owned()
                }
            };
            tracing::warn!(
                target: LOG,
                "cluster.join names {address}, {found}; this node stays in cluster {}, to which its data directory \
                 belongs. To join another, run `weir ctl member remove {}` if this one has other members, and start it on \
                 an empty directory",
                own.id,
                self.config.node
            );
        };
        let seeds = self.strangers(own, self.config.join.iter());
        join_all(seeds.into_iter().map(warn)).await;
    }

    fn restored_and_alone(&self) -> Option<Arc<Catalog>> {
        let own = self.catalog.get()?;
        (own.restored_at_ms > 0 && own.joined().count() == 1).then_some(own)
    }

    /// True for another cluster that was restored or recovered from the same one as this.
    fn is_copy(&self, other: &Accepted) -> bool {
        other.lineage == self.lineage && other.catalog.restored_at_ms > 0
    }

    /// The other clusters that answer at configured addresses.
    async fn others(&self, own: &Catalog) -> BTreeMap<String, Accepted> {
        let listed = self.config.members.values().map(|profile| &profile.peer);
        let addresses = self.strangers(own, listed.chain(&self.config.join));
        let ask = async |address: &str| {
            let other = join::inquire(&self.config, address, &self.connector).await?;
            (other.catalog.id != own.id).then(|| (address.to_owned(), other))
        };
        let answers = join_all(addresses.into_iter().map(ask)).await;
        answers.into_iter().flatten().into_tree()
    }

    /// The `addresses` that belong neither to this node nor to a member.
    fn strangers<'a>(
        &self,
        own: &Catalog,
        addresses: impl Iterator<Item = &'a String>,
    ) -> BTreeSet<&'a str> {
        let me = self.config.profile();
        let known = || own.joined().map(|(_, it)| &it.profile).chain([&me]);
        let is_known = |address: &str| {
            known().any(|it| is_same(&it.peer, address) || is_same(&it.client, address))
        };
        addresses
            .map(String::as_str)
            .filter(|address| !is_known(address))
            .into_tree()
    }
}

/// True if, of two restored copies, `one` goes on: it has more members, or else was restored first.
fn precedes(one: &Catalog, other: &Catalog) -> bool {
    let rank = |it: &Catalog| (it.joined().count() == 1, it.restored_at_ms, it.id.0);
    rank(one) < rank(other)
}

fn give_way(address: &str, other: &Accepted) -> String {
    format!(
        "this data directory was restored, and so was that of cluster {} at {address}; as two clusters they would each grant \
         every cap in full. Restore on one machine only: empty this directory and start the node with `--join {address}`, \
         or to keep this one, stop the other cluster for good",
        other.catalog.id
    )
}
