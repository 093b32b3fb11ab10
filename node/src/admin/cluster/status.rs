//! Routes, liveness and the status of nodes. None of them needs a quorum.

use super::reachability;
use crate::access::Caller;
use crate::admin::{Admin, Authorized};
use crate::build_info::{COMMIT, VERSION};
use crate::notices::Notices;
use crate::request::quorum_age;
use futures::future::join_all;
use weir_proto::error::WireError;
use weir_proto::v1 as wire;
use weir_raft::{GroupStatus, NodeId, Role};
use weir_tls::Tls;

impl Admin {
    /// The address of each member and the leader of each shard, as far as this node knows.
    pub(crate) async fn routes(
        &self,
        _: Authorized,
        _: wire::RoutesRequest,
    ) -> Result<wire::RoutesResponse, WireError> {
        let (groups, identity) = (self.groups(), self.shards.identity());
        let members = self.shards.members().into_iter();
        let nodes = members.map(|(id, member)| wire::NodeAddress {
            node_id: id.0,
            address: member.client,
            region: member.region,
        });
        let routes = groups.all().map(|group| {
            let leadership = group.route();
            wire::ShardRoute {
                shard: group.shard().0,
                leader: leadership.leader.map_or(0, |leader| leader.0),
                term: leadership.term,
            }
        });
        Ok(wire::RoutesResponse {
            cluster_id: identity.cluster_id.clone(),
            shards: identity.shards,
            nodes: nodes.collect(),
            routes: routes.collect(),
            drawn_id: groups.cluster_id(),
            restored_at_ms: groups.catalog().get().map_or(0, |it| it.restored_at_ms),
            feature_level: groups.feature_level().0,
        })
    }

    /// Answers a worker's liveness probe, which shares its gRPC service with the routes.
    pub(crate) fn liveness(
        &self,
        caller: &Caller,
        request: wire::LivenessRequest,
    ) -> Result<wire::LivenessResponse, WireError> {
        let age = quorum_age(&self.shards, caller, request)?;
        let quorum_age_us = age.map(|it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX));
        Ok(wire::LivenessResponse { quorum_age_us })
    }

    /// The status of every member, or with `local` of this node alone. A member that does not answer in time is listed as unreachable.
    pub(crate) async fn status(
        &self,
        _: Authorized,
        request: wire::StatusRequest,
    ) -> Result<wire::StatusResponse, WireError> {
        if request.local {
            return Ok(self.status_with(vec![self.own_status().await]));
        }
        let members = self.shards.members();
        self.peer_status.retain(&members).await;
        let mut nodes = join_all(members.keys().map(|node| self.status_of(*node))).await;
        let blocked_to = self.groups().reachability().borrow().blocked_to.clone();
        reachability::combine(&mut nodes, self.shards.identity().node, &blocked_to);
        Ok(self.status_with(nodes))
    }

    fn status_with(&self, nodes: Vec<wire::NodeStatus>) -> wire::StatusResponse {
        wire::StatusResponse {
            cluster_id: self.groups().cluster_id(),
            shards: self.shards.identity().shards,
            nodes,
        }
    }

    async fn status_of(&self, node: NodeId) -> wire::NodeStatus {
        if node == self.shards.identity().node {
            return self.own_status().await;
        }
        let status = self.peer_status.of(node).await;
        status.unwrap_or_else(|| self.unreachable_status(node))
    }

    async fn own_status(&self) -> wire::NodeStatus {
        let groups = self.groups();
        let mut replicas = Vec::new();
        for group in groups.all().filter(|it| it.is_replica()) {
            replicas.push(group_status(group.status()));
            // Other work goes on between two digests.
            tokio::task::yield_now().await;
        }
        let level_max = groups.feature_level_max();
        let reachability = groups.reachability().borrow().clone();
        let health = groups.health();
        let refused_by = groups.refused_by().borrow().clone();
        wire::NodeStatus {
            reachable: true,
            unreachable_from: reachability.blocked_from.iter().map(|it| it.0).collect(),
            cannot_reach: reachability.silent.iter().map(|it| it.0).collect(),
            drained: groups.is_drained(),
            refused_by: refused_by.iter().map(|it| it.0).collect(),
            version: VERSION.into(),
            commit: COMMIT.into(),
            uptime_us: u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX),
            groups: replicas,
            newest_rules: level_max.rules().number(),
            feature_level: groups.feature_level().0,
            feature_level_max: level_max.0,
            certificate_expires_unix_s: self.certificates.as_ref().and_then(Tls::cert_until),
            authority_expires_unix_s: self.certificates.as_ref().map(Tls::ca_until),
            has_webhook: self.notices.as_ref().map(Notices::has_webhook),
            slow_sync_us: (health.slow_sync)
                .map_or(0, |it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX)),
            slow_links: health.slow_links.iter().map(|it| it.0).collect(),
            has_lost_directory: health.has_lost_directory,
            notices_due: self.notices.as_ref().map_or(0, Notices::due),
            ..self.unreachable_status(groups.identity().node)
        }
    }

    /// The status of a node that does not answer.
    fn unreachable_status(&self, node: NodeId) -> wire::NodeStatus {
        let member = self.shards.members().remove(&node).unwrap_or_default();
        wire::NodeStatus {
            node_id: node.0,
            address: member.client,
            peer_address: member.peer,
            ..wire::NodeStatus::default()
        }
    }
}

fn group_status(group: GroupStatus) -> wire::GroupStatus {
    wire::GroupStatus {
        shard: group.shard.0,
        role: match group.role {
            Role::Leader => wire::GroupRole::Leader,
            Role::Follower => wire::GroupRole::Follower,
            Role::Candidate => wire::GroupRole::Candidate,
            Role::Learner => wire::GroupRole::Learner,
        }
        .into(),
        leader: group.leader.map_or(0, |leader| leader.0),
        term: group.term,
        last_log_index: group.last_log_index,
        applied_index: group.applied_index,
        snapshot_index: group.snapshot_index,
        purged_index: group.purged_index,
        voters: group.voters.iter().map(|voter| voter.0).collect(),
        digest: group
            .digest
            .map_or_else(String::new, |digest| format!("{digest:032x}")),
        targets: group.targets,
        rules: group.rules.number(),
    }
}
