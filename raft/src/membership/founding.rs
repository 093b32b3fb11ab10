//! How a new cluster gets its catalog, and its groups their first entries.
//!
//! Founders know each other from their configuration. Once all of them have met, all empty and all able, they start group
//! 0, and whoever is first draws the cluster's id. If one has an older program, or data without a catalog, the cluster begins
//! without one, and gets it when its level is [raised](super::raise).
//!
//! A majority is not enough. A founder whose volume is missing looks new, so the one that is silent may have the only data.

use crate::consensus::Consensus;
use crate::limits::{CONTACT_EVERY, FOUNDERS_MISSED_EVERY, PEER_RETRY_AFTER};
use crate::membership::bootstrap::{self, bootstrap_rank};
use crate::membership::catalog::{Audit, Catalog, ClusterId, GroupId, VoteFence};
use crate::membership::context::MemberContext;
use crate::membership::join;
use crate::transport::Connection;
use crate::{FeatureLevel, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The released name of this module in log filters.
pub(super) const LOG: &str = "weir_raft::founding";

/// Takes this node through the founding of its cluster.
pub(crate) struct Founder {
    pub(crate) context: MemberContext,
}

impl Founder {
    /// Takes part in the founding, if that is still to do, and then starts the shards that have no log yet.
    pub(crate) async fn run(self, shards: Vec<Consensus>) {
        if !self.context.connections.peer_view().is_founded() {
            tokio::select! {
                biased;
                () = self.context.connections.catalog().arrived() => {}
                () = self.found() => {}
            }
            self.context.connections.peer_view().set_founded();
        }
        let mut empty = Vec::new();
        for shard in shards {
            if self.is_founder_of(shard.id())
                && matches!(shard.raft().is_initialized().await, Ok(false))
            {
                empty.push(shard);
            }
        }
        if !empty.is_empty() && self.context.catalog.get().is_none() {
            self.until_accepted().await;
        }
        futures::future::join_all(empty.iter().map(|shard| self.bootstrap(shard))).await;
    }

    /// Tries to bring about a catalog. Returns only if the cluster is to have none.
    async fn found(&self) {
        let mut warned_at = Instant::now();
        for round in 0.. {
            let inviting = self.context.gossip.exchange_with_all(self.patience()).await;
            let peers = self.context.connections.peer_view().peers();
            if !inviting.is_empty() {
                self.join(&inviting).await;
            } else if self.is_replaced() || peers.values().any(|peer| peer.catalog_version > 0) {
                sleep(CONTACT_EVERY).await;
            } else if peers.values().any(|peer| peer.founded) {
                return;
            } else if self.have_enough_answered() {
                // One goes first, so that the votes are not split.
                if round > 0 || peers.keys().all(|peer| *peer > self.context.config.node) {
                    self.create().await;
                }
                sleep(self.patience()).await;
            } else {
                self.warn_of_missing(&mut warned_at);
            }
            sleep(PEER_RETRY_AFTER).await;
        }
    }

    async fn create(&self) {
        self.context
            .initialize(self.context.catalog.consensus())
            .await;
        let id = ClusterId(self.context.host.random.draw());
        let first = Catalog {
            level: self.first_level(),
            ..self.context.first_catalog(id)
        };
        let audit = Audit::by_node(
            self.context.config.node,
            "found".to_owned(),
            String::new(),
            format!("cluster {}", first.id),
        );
        if let Err(error) = self.context.catalog.create(first, audit).await {
            tracing::warn!(target: LOG, %error, "the cluster is not founded yet");
        }
    }

    /// The highest level that this founder and those that have answered allow. If a majority founds the cluster, a founder
    /// that comes later with an older program is kept out, like any node that is too old.
    fn first_level(&self) -> FeatureLevel {
        let peers = self.context.connections.peer_view().peers();
        let allowed = peers.values().map(|peer| peer.level_max);
        let common = allowed.fold(self.context.config.feature_level_max, FeatureLevel::min);
        common.max(FeatureLevel::CATALOG)
    }

    /// Joins in place of the founder that this node is configured as, whose directory was lost.
    async fn join(&self, members: &[String]) {
        match join::request(
            &self.context.config,
            members,
            Some(self.context.connections.me()),
            &self.context.host.connector,
        )
        .await
        {
            Ok(accepted) => {
                self.context
                    .connections
                    .catalog()
                    .adopt(Arc::new(accepted.catalog))
                    .await
            }
            Err(error) => {
                tracing::warn!(target: LOG, %error, "this node is invited, but could not join")
            }
        }
    }

    /// True if this node may write a group's first entry: it knows the founders, is one, and the group has never moved.
    fn is_founder_of(&self, group: GroupId) -> bool {
        let is_founder = |catalog: Arc<Catalog>| {
            catalog
                .members
                .get(&self.context.config.node)
                .is_some_and(|member| member.founder)
        };
        bootstrap::cluster_id(&self.context.config) == self.context.connections.me().lineage
            && self.context.catalog.get().is_none_or(is_founder)
            && self.context.connections.catalog().vote_fence(group) == VoteFence::default()
    }

    /// The preferred leader goes first, so that it usually wins the first election.
    async fn bootstrap(&self, shard: &Consensus) {
        let GroupId::Shard(id) = shard.id() else {
            return;
        };
        let rank = bootstrap_rank(id, self.context.config.node, &self.context.config.members);
        sleep(2 * shard.lease() * rank).await;
        if self.is_founder_of(shard.id()) && !self.is_replaced() {
            self.context.initialize(shard).await;
        }
    }

    /// True if a peer knew this node with another directory. Then it must found nothing: a majority of such nodes would
    /// accept each other and begin again, empty, beside the one that has the data.
    fn is_replaced(&self) -> bool {
        self.context
            .connections
            .all()
            .iter()
            .any(Connection::knew_other_directory)
    }

    /// The other founders that do not answer this node, or refuse it.
    fn missing(&self) -> Vec<NodeId> {
        let (config, peer_view) = (&self.context.config, self.context.connections.peer_view());
        let is_missing = |node: &NodeId| *node != config.node && !peer_view.answers(*node);
        config.members.keys().copied().filter(is_missing).collect()
    }

    fn have_enough_answered(&self) -> bool {
        let (config, missing) = (&self.context.config, self.missing().len());
        let answered = config.members.len() - missing;
        missing == 0 || (config.found_by_majority && self.context.is_quorum_of_founders(answered))
    }

    fn warn_of_missing(&self, warned_at: &mut Instant) {
        if warned_at.elapsed() < FOUNDERS_MISSED_EVERY {
            return;
        }
        *warned_at = Instant::now();
        tracing::warn!(
            target: LOG,
            missing = ?Vec::from_iter(self.missing().iter().map(|node| node.0)),
            "this node has no data, and founds no cluster until the other founders answer; if the cluster has run before, \
             start this node on its volume; if it is new, start the missing founders, or set cluster.found_by_majority"
        );
    }

    /// Without a catalog, the first entry of a shard is what founds the cluster, so it waits for the same answers.
    async fn until_accepted(&self) {
        self.context.gossip.exchange_with_all(self.patience()).await;
        let mut warned_at = Instant::now();
        while self.is_replaced() || !self.have_enough_answered() {
            if !self.is_replaced() {
                self.warn_of_missing(&mut warned_at);
            }
            sleep(PEER_RETRY_AFTER).await;
        }
    }

    /// How long a founder waits for another.
    fn patience(&self) -> Duration {
        Duration::from_millis(self.context.config.timing.election_min_ms)
    }
}
