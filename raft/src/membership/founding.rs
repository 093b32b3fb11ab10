//! How a cluster gets its catalog: at its founding, or when the level of an older one is raised.
//!
//! Founders know each other from their configuration. Once most of them have met, all empty and all able, they start group
//! 0, and whoever is first draws the cluster's id. If one has an older program, or data without a catalog, the cluster begins
//! without one.

use crate::consensus::Consensus;
use crate::limits::{CONTACT_EVERY, CONTACT_WITHIN, PEER_RETRY_AFTER};
use crate::membership::bootstrap::{self, bootstrap_rank};
use crate::membership::catalog::{
    Audit, Catalog, CatalogError, CatalogHandle, ClusterId, GroupId, Member, MemberError, VoteFence,
};
use crate::membership::join;
use crate::transport::{Connection, Connections, Gossip};
use crate::{Config, FeatureLevel, Host, NodeId};
use openraft::BasicNode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::founding";

/// An operator's request to raise the feature level to the newest.
#[derive(Clone, Debug, Default)]
pub struct Raise {
    /// Who gives it, for the trail.
    pub who: String,
    /// Members that are lost for good. They are not asked, and are removed.
    pub lost: BTreeSet<NodeId>,
    /// See [`Catalog::verbatim_targets`].
    pub verbatim_targets: BTreeSet<String>,
}

/// Why the feature level was not raised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaiseError {
    /// Nothing happened.
    #[error("not every member says that it allows the newest feature level")]
    Members {
        /// Those with an older program, or that are configured to hold the level.
        older: Vec<NodeId>,
        /// Those that do not answer.
        silent: Vec<NodeId>,
    },
    /// A lost member cannot be removed. Nothing happened.
    #[error(transparent)]
    Lost(#[from] MemberError),
    /// The catalog was not written, or not in time.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

/// Takes this node through the founding of its cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Founder {
    pub(crate) config: Arc<Config>,
    pub(crate) host: Host,
    pub(crate) connections: Connections,
    pub(crate) gossip: Gossip,
    pub(crate) catalog: CatalogHandle,
}

impl Founder {
    /// Takes part in the founding, if that is still to do, and then starts the shards that have no log yet.
    pub(crate) async fn run(self, shards: Vec<Consensus>) {
        if !self.connections.peer_view().is_founded() {
            tokio::select! {
                biased;
                () = self.connections.catalog().arrived() => {}
                () = self.found() => {}
            }
            self.connections.peer_view().set_founded();
        }
        let mut empty = Vec::new();
        for shard in shards {
            if self.is_founder_of(shard.id())
                && matches!(shard.raft().is_initialized().await, Ok(false))
            {
                empty.push(shard);
            }
        }
        if !empty.is_empty() && self.catalog.get().is_none() {
            self.until_not_replaced().await;
        }
        futures::future::join_all(empty.iter().map(|shard| self.bootstrap(shard))).await;
    }

    /// See [`Groups::raise_level`](crate::Groups::raise_level).
    pub(crate) async fn raise(&self, raise: Raise) -> Result<(), RaiseError> {
        if self.catalog.get().is_some() {
            return Ok(());
        }
        let id = u128::from_str_radix(&self.connections.me().lineage, 16).unwrap_or_default();
        let mut first = self.first_catalog(ClusterId(id));
        first.verbatim_targets = raise.verbatim_targets;
        raise.lost.iter().try_for_each(|lost| first.remove(*lost))?;
        self.ask_members(&raise.lost).await?;
        self.initialize(self.catalog.consensus()).await;
        let audit = Audit {
            who: raise.who,
            what: "upgrade".to_owned(),
            before: format!("feature level below {}", first.level),
            after: format!("feature level {}", first.level),
        };
        Ok(self.catalog.create(first, audit).await?)
    }

    /// Succeeds if all members but the lost ones say now that they allow a catalog, and are a quorum.
    async fn ask_members(&self, lost: &BTreeSet<NodeId>) -> Result<(), RaiseError> {
        self.gossip.exchange_with_all(CONTACT_WITHIN).await;
        let peers = self.connections.peer_view().peers();
        let mut levels: BTreeMap<_, _> = peers
            .iter()
            .map(|(node, peer)| (*node, peer.level_max))
            .collect();
        levels.insert(self.config.node, self.config.feature_level_max);
        let asked = || {
            self.config
                .members
                .keys()
                .copied()
                .filter(|node| !lost.contains(node))
        };
        let older: Vec<_> = asked()
            .filter(|node| {
                levels
                    .get(node)
                    .is_some_and(|level| *level < FeatureLevel::CATALOG)
            })
            .collect();
        let silent: Vec<_> = asked().filter(|node| !levels.contains_key(node)).collect();
        if !older.is_empty() || !silent.is_empty() {
            return Err(RaiseError::Members { older, silent });
        }
        if !self.is_quorum(asked().count()) || !self.connections.peer_view().is_founded() {
            return Err(CatalogError::NoQuorum.into());
        }
        Ok(())
    }

    /// Tries to bring about a catalog. Returns only if the cluster is to have none.
    async fn found(&self) {
        for round in 0.. {
            let inviting = self.gossip.exchange_with_all(self.patience()).await;
            let peers = self.connections.peer_view().peers();
            if !inviting.is_empty() {
                self.join(&inviting).await;
            } else if self.is_replaced() || peers.values().any(|peer| peer.catalog_version > 0) {
                sleep(CONTACT_EVERY).await;
            } else if peers.values().any(|peer| peer.founded) {
                return;
            } else if self.is_quorum(peers.len() + 1) {
                // One goes first, so that the votes are not split.
                if round > 0 || peers.keys().all(|peer| *peer > self.config.node) {
                    self.create().await;
                }
                sleep(self.patience()).await;
            }
            sleep(PEER_RETRY_AFTER).await;
        }
    }

    async fn create(&self) {
        self.initialize(self.catalog.consensus()).await;
        let first = self.first_catalog(ClusterId(self.host.random.draw()));
        let audit = Audit::by_node(
            self.config.node,
            "found".to_owned(),
            String::new(),
            format!("cluster {}", first.id),
        );
        if let Err(error) = self.catalog.create(first, audit).await {
            tracing::warn!(target: LOG, %error, "the cluster is not founded yet");
        }
    }

    /// Joins in place of the founder that this node is configured as, whose directory was lost.
    async fn join(&self, members: &[String]) {
        match join::request(
            &self.config,
            members,
            Some(self.connections.me()),
            &self.host.connector,
        )
        .await
        {
            Ok(accepted) => {
                self.connections
                    .catalog()
                    .adopt(Arc::new(accepted.catalog))
                    .await
            }
            Err(error) => {
                tracing::warn!(target: LOG, %error, "this node is invited, but could not join")
            }
        }
    }

    fn first_catalog(&self, id: ClusterId) -> Catalog {
        let Config {
            cluster,
            members,
            shards,
            replicas,
            node: own,
            ..
        } = &*self.config;
        let known = &self.connections.me().known;
        let founders = members.iter().map(|(node, profile)| {
            let directory = if node == own {
                Some(known.own())
            } else {
                known.known(*node)
            };
            (*node, Member::founder(profile.clone(), directory))
        });
        let mut first = Catalog::new(id, cluster.clone(), founders.collect(), *shards);
        first.settings.replicas = replicas.unwrap_or(first.settings.replicas);
        first
    }

    /// True if this node may write a group's first entry: it knows the founders, is one, and the group has never moved.
    fn is_founder_of(&self, group: GroupId) -> bool {
        let is_founder = |catalog: Arc<Catalog>| {
            catalog
                .members
                .get(&self.config.node)
                .is_some_and(|member| member.founder)
        };
        bootstrap::cluster_id(&self.config) == self.connections.me().lineage
            && self.catalog.get().is_none_or(is_founder)
            && self.connections.catalog().vote_fence(group) == VoteFence::default()
    }

    /// The preferred leader goes first, so that it usually wins the first election.
    async fn bootstrap(&self, shard: &Consensus) {
        let GroupId::Shard(id) = shard.id() else {
            return;
        };
        let rank = bootstrap_rank(id, self.config.node, &self.config.members);
        sleep(2 * shard.lease() * rank).await;
        if self.is_founder_of(shard.id()) && !self.is_replaced() {
            self.initialize(shard).await;
        }
    }

    /// Writes a group's first entry. Every founder may do this with the same members, which is safe in Raft.
    async fn initialize(&self, group: &Consensus) {
        let members = self.config.members.iter();
        let members: BTreeMap<u64, BasicNode> = members
            .map(|(node, profile)| (node.0, BasicNode::new(&profile.peer)))
            .collect();
        if let Err(error) = group.raft().initialize(members).await {
            tracing::debug!(target: LOG, group = %group.id(), %error, "group was bootstrapped by another node");
        }
    }

    /// True if a peer knew this node with another directory. Then it must found nothing: a majority of such nodes would
    /// accept each other and begin again, empty, beside the one that has the data.
    fn is_replaced(&self) -> bool {
        self.connections
            .all()
            .iter()
            .any(Connection::knew_other_directory)
    }

    async fn until_not_replaced(&self) {
        self.gossip.exchange_with_all(self.patience()).await;
        while self.is_replaced() {
            sleep(CONTACT_EVERY).await;
        }
    }

    fn is_quorum(&self, founders: usize) -> bool {
        2 * founders > self.config.members.len()
    }

    /// How long a founder waits for another.
    fn patience(&self) -> Duration {
        Duration::from_millis(self.config.timing.election_min_ms)
    }
}
