//! The API for cluster status, routes and leadership.

mod reachability;

use crate::admin::audit::{audited, record};
use crate::build_info::{COMMIT, VERSION};
use crate::frontend::metadata::principal_of;
use crate::limits::{DRAIN_LEADS_WITHIN, DRAIN_LOANS_WITHIN, STATUS_WAIT};
use crate::region::branch::Branches;
use crate::request::error::{malformed, not_leader};
use crate::request::shards::Shards;
use crate::text::plural::named;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status};
use weir_admission::{Principal, ShardId};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;
use weir_proto::v1::cluster_service_server::ClusterService;
use weir_raft::catalog::Audit;
use weir_raft::{Connector, GroupStatus, NodeId, Role, TransferError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::cluster";

/// Serves the cluster API from this node's view.
#[derive(Clone)]
pub struct ClusterApi {
    shards: Shards,
    connector: Connector,
    /// The last query to each node. Locked while one is in progress.
    queries: Arc<Mutex<BTreeMap<NodeId, Arc<Mutex<StatusQuery>>>>>,
    started: Instant,
    /// A drain waits for them.
    branches: Option<Arc<Branches>>,
}

/// When a node was asked for its status, and its answer.
#[derive(Default)]
struct StatusQuery {
    begun: Option<Instant>,
    status: Option<wire::NodeStatus>,
}

impl ClusterApi {
    /// Serves `shards`, and queries other nodes through `connector`.
    pub fn new(shards: Shards, connector: Connector) -> ClusterApi {
        ClusterApi {
            queries: Arc::default(),
            shards,
            connector,
            started: Instant::now(),
            branches: None,
        }
    }

    /// Has a drain also wait for these branches to give their loans back.
    pub(crate) fn with_branches(mut self, branches: &Arc<Branches>) -> ClusterApi {
        self.branches = Some(branches.clone());
        self
    }

    async fn own_status(&self) -> wire::NodeStatus {
        let mut groups = Vec::new();
        for group in self.shards.groups().all().filter(|it| it.is_replica()) {
            groups.push(group_status(group.status()));
            // Other work goes on between two digests.
            tokio::task::yield_now().await;
        }
        let own = self.shards.identity().node;
        let level_max = self.shards.groups().feature_level_max();
        let reachability = self.shards.groups().reachability().borrow().clone();
        wire::NodeStatus {
            reachable: true,
            unreachable_from: reachability.blocked_from.iter().map(|it| it.0).collect(),
            cannot_reach: reachability.silent.iter().map(|it| it.0).collect(),
            drained: self.shards.groups().is_drained(),
            refused_by: self
                .shards
                .groups()
                .refused_by()
                .borrow()
                .iter()
                .map(|node| node.0)
                .collect(),
            version: VERSION.into(),
            commit: COMMIT.into(),
            uptime_us: u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX),
            groups,
            newest_rules: level_max.rules().number(),
            feature_level: self.shards.groups().feature_level().0,
            feature_level_max: level_max.0,
            ..self.unreachable_status(own)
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

    /// Queries another node for its status; `None` if it does not answer in time, or the address belongs to another
    /// node.
    async fn query(&self, node: NodeId) -> Option<wire::NodeStatus> {
        let address = self.shards.client_address(node)?;
        let endpoint = Endpoint::from_shared(weir_proto::address::url(&address)).ok()?;
        let channel = (self.connector)(endpoint.connect_timeout(STATUS_WAIT), Some(node));
        let mut client = ClusterServiceClient::new(channel);
        let request = self
            .shards
            .access()
            .as_node(wire::StatusRequest { local: true });
        let answer = timeout(STATUS_WAIT, client.status(request))
            .await
            .ok()?
            .ok()?;
        let answer = answer.into_inner();
        // A node that has no catalog yet knows only the lineage.
        let same_cluster = answer.cluster_id == self.shards.groups().cluster_id()
            || answer.cluster_id == self.shards.identity().cluster_id;
        answer
            .nodes
            .into_iter()
            .find(|status| same_cluster && status.node_id == node.0)
    }

    /// Like [`ClusterApi::query`], with one query to a node at a time, because each opens a connection. Callers that
    /// waited for its end share the next one. A connection that is kept could be dead without a sign, and make a
    /// running node look down.
    async fn ask(&self, node: NodeId) -> Option<wire::NodeStatus> {
        let arrived = Instant::now();
        let query = self.queries.lock().await.entry(node).or_default().clone();
        let mut query = query.lock_owned().await;
        if query.begun.is_none_or(|begun| begun < arrived) {
            let api = self.clone();
            // A task of its own: if the caller leaves, the next query still waits for the end of this one.
            let ended = tokio::spawn(async move {
                query.begun = Some(Instant::now());
                query.status = api.query(node).await;
                query
            });
            query = ended.await.ok()?;
        }
        query.status.clone()
    }

    async fn status_of(&self, node: NodeId) -> wire::NodeStatus {
        if node == self.shards.identity().node {
            return self.own_status().await;
        }
        let status = timeout(STATUS_WAIT, self.ask(node)).await.ok().flatten();
        status.unwrap_or_else(|| self.unreachable_status(node))
    }
}

#[tonic::async_trait]
impl ClusterService for ClusterApi {
    async fn routes(
        &self,
        _request: Request<wire::RoutesRequest>,
    ) -> Result<Response<wire::RoutesResponse>, Status> {
        let identity = self.shards.identity();
        let nodes = self
            .shards
            .members()
            .into_iter()
            .map(|(id, member)| wire::NodeAddress {
                node_id: id.0,
                address: member.client,
                region: member.region,
            });
        let routes = self.shards.groups().all().map(|group| {
            let leadership = group.route();
            wire::ShardRoute {
                shard: group.shard().0,
                leader: leadership.leader.map_or(0, |leader| leader.0),
                term: leadership.term,
            }
        });
        Ok(Response::new(wire::RoutesResponse {
            cluster_id: identity.cluster_id.clone(),
            shards: identity.shards,
            nodes: nodes.collect(),
            routes: routes.collect(),
            drawn_id: self.shards.groups().cluster_id(),
            restored_at_ms: self
                .shards
                .groups()
                .catalog()
                .get()
                .map_or(0, |it| it.restored_at_ms),
        }))
    }

    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusResponse>, Status> {
        let identity = self.shards.identity();
        let nodes = if request.into_inner().local {
            vec![self.own_status().await]
        } else {
            let members = self.shards.members();
            self.queries
                .lock()
                .await
                .retain(|node, _| members.contains_key(node));
            let mut nodes = join_all(members.keys().map(|node| self.status_of(*node))).await;
            let blocked_to = self
                .shards
                .groups()
                .reachability()
                .borrow()
                .blocked_to
                .clone();
            reachability::combine(&mut nodes, identity.node, &blocked_to);
            nodes
        };
        Ok(Response::new(wire::StatusResponse {
            cluster_id: self.shards.groups().cluster_id(),
            shards: identity.shards,
            nodes,
        }))
    }

    async fn transfer(
        &self,
        request: Request<wire::TransferRequest>,
    ) -> Result<Response<wire::TransferResponse>, Status> {
        let principal = principal_of(&request)?;
        let request = request.into_inner();
        let group = self
            .shards
            .groups()
            .group(ShardId(request.shard))
            .ok_or_else(|| {
                let shards = self.shards.identity().shards;
                malformed(
                    "shard",
                    format!("must be below {shards}, the number of shards"),
                )
            })?;
        // A redirection is nothing to record.
        if group.positions().role != Role::Leader {
            return Err(not_leader(group.route().leader, &self.shards).into());
        }
        let intent = Audit {
            who: principal.to_string(),
            what: format!("transfer shard {}", request.shard),
            before: format!("leader = {}", self.shards.identity().node),
            after: format!("leader = {}", request.to),
        };
        let (api, group) = (self.clone(), group.clone());
        let transfer = async move {
            let transferred = group.transfer(NodeId(request.to)).await;
            transferred.map_err(|error| api.transfer_error(error))
        };
        audited(self.shards.groups(), intent, transfer).await?;
        tracing::info!(
            target: LOG,
            shard = request.shard,
            to = request.to,
            "leadership transferred"
        );
        Ok(Response::new(wire::TransferResponse {}))
    }

    async fn drain(
        &self,
        request: Request<wire::DrainRequest>,
    ) -> Result<Response<wire::DrainResponse>, Status> {
        let principal = principal_of(&request)?;
        self.check_self(request.get_ref().node_id)?;
        let groups = self.shards.groups().clone();
        let drain = async move {
            groups.drain(DRAIN_LEADS_WITHIN).await.map_err(|kept| {
                let kept: Vec<u32> = kept.iter().map(|shard| shard.0).collect();
                let kept = named("shard", &kept);
                let message = format!("no other node took over {kept}; the node is not drained");
                WireError::new(Reason::NoQuorum, message)
            })
        };
        // It runs to its end: if the caller leaves, a failed drain is still taken back.
        audited(
            self.shards.groups(),
            self.drain_audit(&principal, true),
            drain,
        )
        .await?;
        if let Some(branches) = &self.branches {
            drop(timeout(DRAIN_LOANS_WITHIN, branches.tasks_ended()).await);
        }
        tracing::info!(target: LOG, %principal, "this node is drained and leads no shard");
        Ok(Response::new(wire::DrainResponse {}))
    }

    async fn undrain(
        &self,
        request: Request<wire::UndrainRequest>,
    ) -> Result<Response<wire::UndrainResponse>, Status> {
        let principal = principal_of(&request)?;
        self.check_self(request.get_ref().node_id)?;
        let audit = self.drain_audit(&principal, false);
        // Whether or not it is recorded: the trail itself may be waiting for this node to lead.
        record(self.shards.groups(), audit).await;
        self.shards.groups().undrain();
        tracing::info!(target: LOG, %principal, "this node may lead again");
        Ok(Response::new(wire::UndrainResponse {}))
    }
}

impl ClusterApi {
    /// The record of a change after which this node is `drained`, or not.
    fn drain_audit(&self, who: &Principal, drained: bool) -> Audit {
        let verb = if drained { "drain" } else { "undrain" };
        Audit {
            who: who.to_string(),
            what: format!("{verb} node {}", self.shards.identity().node),
            before: format!("drained = {}", self.shards.groups().is_drained()),
            after: format!("drained = {drained}"),
        }
    }

    /// Refuses requests meant for another node, since addresses may be reassigned.
    fn check_self(&self, node: u64) -> Result<(), WireError> {
        let own = self.shards.identity().node;
        if node == own.0 {
            Ok(())
        } else {
            Err(malformed("node_id", format!("must be {own}, this node")))
        }
    }

    fn transfer_error(&self, error: TransferError) -> WireError {
        match error {
            TransferError::NotLeader { leader } => not_leader(leader, &self.shards),
            TransferError::NotVoter(node) => malformed(
                "to",
                format!("must be a voter of the shard, node {node} is not"),
            ),
            TransferError::NotReady(node) => WireError::new(
                Reason::NoQuorum,
                format!(
                    "node {node} does not answer or its log is too far behind, or it cannot connect to its peers; nothing happened"
                ),
            ),
            TransferError::Declined(node) => malformed(
                "to",
                format!("must be a node that may lead, node {node} is drained or stopping"),
            ),
            TransferError::Timeout(node) => WireError::new(
                Reason::OutcomeUnknown,
                format!("node {node} did not take over in time; check the status"),
            ),
            TransferError::Stopped => WireError::new(Reason::Stopping, "the node is stopping"),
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
