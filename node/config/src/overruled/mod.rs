//! What a configuration says, but the cluster decides. Each such key causes a warning that says what counts instead.

use super::{Config, Provenance};
use weir_proto::address::{Address, bracketed, is_same};
use weir_raft::backup::Head;
use weir_raft::catalog::{Catalog, Profile};
use weir_raft::{FeatureLevel, Groups, NodeId, Timing};
use weir_text::plural::{counted, named};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::config::overruled";

/// What the operator has said about a node and its cluster. A default says nothing.
pub struct Stated {
    config: weir_raft::Config,
    has_name: bool,
    has_shards: bool,
    has_members: bool,
}

impl Stated {
    /// Keeps those settings that a source has set explicitly.
    pub fn new(config: &Config, provenance: &Provenance) -> Stated {
        Stated {
            config: config.raft(),
            has_name: provenance.is_set("cluster.name"),
            has_shards: provenance.is_set("cluster.shards"),
            has_members: provenance.is_set("cluster.member"),
        }
    }

    /// Logs the warnings, once the node belongs to a cluster.
    pub async fn warn_of_overruled(self, groups: Groups) {
        groups.founded().await;
        let (lineage, catalog) = (&groups.identity().cluster_id, groups.catalog().get());
        for warning in self.overruled(lineage, groups.feature_level(), catalog.as_deref()) {
            tracing::warn!(target: LOG, "{warning}");
        }
    }

    /// The warnings for a cluster that is restored or recovered from this one.
    pub fn overruled_by_backup(&self, old: &Head) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.shards(old.shards as usize));
        if let Some(catalog) = &old.catalog {
            warnings.extend(self.name(catalog));
            warnings.extend(self.replicas(catalog));
        }
        if !self.config.join.is_empty() {
            warnings.push(
                "cluster.join is not used: this command writes the first node of a new cluster. If another machine has it \
                 already, run only `weir server --join` here, on an empty directory"
                    .to_owned(),
            );
        }
        warnings
    }

    fn overruled(
        &self,
        lineage: &str,
        level: FeatureLevel,
        catalog: Option<&Catalog>,
    ) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.level(level));
        warnings.extend(self.heartbeat());
        let Some(catalog) = catalog else {
            warnings.extend(self.placement_without_catalog());
            return warnings;
        };
        warnings.extend(self.name(catalog));
        warnings.extend(self.shards(catalog.shards.len()));
        warnings.extend(self.replicas(catalog));
        warnings.extend(self.loopback(catalog));
        // The list of the founding may stay as it is. One that was edited is meant to say something.
        let is_edited = self.config.lineage() != lineage;
        if self.lists_members(catalog) {
            warnings.extend(
                is_edited
                    .then(|| self.members(catalog))
                    .into_iter()
                    .flatten(),
            );
            warnings.extend(self.addresses(catalog, is_edited));
        }
        warnings
    }

    /// False if `cluster.member` only gives a node that has joined its own addresses.
    fn lists_members(&self, catalog: &Catalog) -> bool {
        let own = catalog.members.get(&self.config.node);
        let is_founder = self.config.join.is_empty() && own.is_some_and(|it| it.founder);
        self.has_members && (self.config.members.len() > 1 || is_founder)
    }

    fn own(&self) -> Option<&Profile> {
        self.config.members.get(&self.config.node)
    }

    fn name(&self, catalog: &Catalog) -> Option<String> {
        let (stated, actual) = (&self.config.cluster, &catalog.name);
        (self.has_name && stated != actual).then(|| {
            format!("cluster.name is {stated:?}, but the cluster keeps the name {actual:?} of its founding")
        })
    }

    fn shards(&self, actual: usize) -> Option<String> {
        let stated = self.config.shards;
        (self.has_shards && stated as usize != actual).then(|| {
            format!(
                "cluster.shards is {stated}, but the cluster keeps the {} of its founding; for another number, found a new \
                 cluster and run `weir ctl apply` there",
                counted(actual, "shard")
            )
        })
    }

    fn replicas(&self, catalog: &Catalog) -> Option<String> {
        let actual = catalog.settings.replicas;
        let stated = self.config.replicas.filter(|stated| *stated != actual)?;
        Some(format!(
            "cluster.replicas is {stated}, but counts only at a founding: the cluster keeps {} per shard; change that with \
             `weir ctl placement set --replicas {stated}`",
            counted(actual, "replica")
        ))
    }

    fn level(&self, actual: FeatureLevel) -> Option<String> {
        let stated = self.config.feature_level_max;
        (stated < actual).then(|| {
            format!(
                "cluster.feature_level_max is {stated}, but the cluster has feature level {actual}, and a level never goes \
                 back; leave the key out"
            )
        })
    }

    fn heartbeat(&self) -> Option<String> {
        let timing = self.config.timing;
        let (stated, actual) = (timing.heartbeat_ms, timing.election_min_ms / 2);
        let is_chosen = ![Timing::default().heartbeat_ms, actual].contains(&stated);
        (is_chosen && !self.own()?.region.is_empty()).then(|| {
            format!(
                "raft.heartbeat_ms is {stated}, but a node with a region uses half of raft.election_min_ms, which is {actual}"
            )
        })
    }

    fn placement_without_catalog(&self) -> Option<String> {
        let own = self.own()?;
        let keys = [
            (
                "cluster.replicas",
                self.config
                    .replicas
                    .is_some_and(|it| it as usize != self.config.members.len()),
            ),
            ("node.zone", !own.zone.is_empty()),
            ("node.region", !own.region.is_empty()),
            ("node.edge", own.edge),
        ];
        let keys: Vec<&str> = keys
            .iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(key, _)| *key)
            .collect();
        (!keys.is_empty()).then(|| {
            format!(
                "{}: below feature level {} every founder holds every shard; `weir ctl upgrade` raises the level",
                keys.join(", "),
                FeatureLevel::CATALOG
            )
        })
    }

    /// Nodes that are only in the list, and members that are only in the catalog.
    fn members(&self, catalog: &Catalog) -> Vec<String> {
        let listed = &self.config.members;
        let strangers: Vec<&NodeId> = listed
            .keys()
            .filter(|it| !catalog.members.contains_key(it))
            .collect();
        let joined = catalog.joined().map(|(node, _)| node);
        let unlisted: Vec<NodeId> = joined.filter(|it| !listed.contains_key(it)).collect();
        let mut warnings = Vec::new();
        if !strangers.is_empty() {
            warnings.push(format!(
                "cluster.member lists {}, which the cluster does not have; after the founding, a node becomes a member by \
                 starting with --join on an empty directory",
                named("node", &strangers)
            ));
        }
        if !unlisted.is_empty() {
            warnings.push(format!(
                "cluster.member lacks {}, which the cluster has; after the founding, a member leaves by \
                 `weir ctl member remove`, and a majority that is lost for good takes `weir recover`",
                named("node", &unlisted)
            ));
        }
        warnings
    }

    /// Other members that advertise other addresses than they are listed with.
    fn addresses(&self, catalog: &Catalog, is_edited: bool) -> Option<String> {
        let differs = |node: NodeId, actual: &Profile| {
            self.config.members.get(&node).is_some_and(|listed| {
                if is_same(&listed.peer, &actual.peer) {
                    !is_same(&listed.client, &bracketed(&actual.client))
                } else {
                    is_edited
                }
            })
        };
        let others = catalog
            .joined()
            .filter(|(node, _)| *node != self.config.node);
        let differing = others.filter(|(node, member)| differs(*node, &member.profile));
        let nodes: Vec<NodeId> = differing.map(|(node, _)| node).collect();
        (!nodes.is_empty()).then(|| {
            format!(
                "cluster.member has other addresses for {} than the cluster knows; those count that each node is started \
                 with, and `weir ctl member list` shows them",
                named("node", &nodes)
            )
        })
    }

    /// A loopback address leads each machine to itself.
    fn loopback(&self, catalog: &Catalog) -> Option<String> {
        let is_loopback = |text: &str| Address::parse(text).is_ok_and(|it| it.is_loopback());
        let own = self.own()?;
        let (other, member) = catalog.joined().find(|(node, member)| {
            *node != self.config.node && !is_loopback(&member.profile.peer)
        })?;
        let (kind, address) = [("peer", &own.peer), ("client", &own.client)]
            .into_iter()
            .find(|(_, address)| is_loopback(address))?;
        Some(format!(
            "this node advertises the loopback address {address}, which cannot be reached from another machine, but node \
             {other} is at {}; name this machine with --{kind}-address",
            member.profile.peer
        ))
    }
}

#[cfg(test)]
mod tests;
