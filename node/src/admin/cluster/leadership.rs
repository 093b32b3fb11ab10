//! Moves leadership away from this node: that of one shard, or of all for maintenance.

use crate::admin::audit::{as_intended, audited, record};
use crate::admin::{Admin, Authorized};
use crate::error::malformed;
use crate::limits::{DRAIN_LEADS_WITHIN, DRAIN_LOANS_WITHIN};
use crate::shards::Shards;
use crate::shards::error::not_leader;
use tokio::time::timeout;
use weir_admission::{Principal, ShardId};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_raft::catalog::Audit;
use weir_raft::{NodeId, Role, TransferError};
use weir_text::plural::named;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::cluster";

impl Admin {
    /// Hands the leadership of a shard from this node to another.
    ///
    /// # Errors
    /// `NOT_LEADER` unless this node leads the shard; the other may not lead it, or does not take over in time.
    pub(crate) async fn transfer(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::TransferRequest,
    ) -> Result<wire::TransferResponse, WireError> {
        let (shard, to) = (ShardId(request.shard), NodeId(request.to));
        let identity = self.shards.identity();
        let Some(group) = self.groups().group(shard).cloned() else {
            let rule = format!("must be below {}, the number of shards", identity.shards);
            return Err(malformed("shard", rule));
        };
        // A redirection is nothing to record.
        if group.positions().role != Role::Leader {
            return Err(not_leader(group.route().leader, &self.shards));
        }
        let intent = Audit {
            who: caller.name().to_string(),
            what: format!("transfer shard {}", shard.0),
            before: format!("leader = {}", identity.node),
            after: format!("leader = {to}"),
        };
        let shards = self.shards.clone();
        let transfer = async move {
            let transferred = group.transfer(to).await;
            transferred.map_err(|error| transfer_error(error, &shards))
        };
        audited(self.groups(), intent, transfer, as_intended).await?;
        tracing::info!(target: LOG, shard = shard.0, to = to.0, "leadership transferred");
        Ok(wire::TransferResponse {})
    }

    /// Moves all leaderships off this node and keeps them off, then waits briefly for its loans to be given back.
    ///
    /// # Errors
    /// `node_id` is not this node. `NO_QUORUM` if no other node takes over a shard; the drain is then taken back.
    pub(crate) async fn drain(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::DrainRequest,
    ) -> Result<wire::DrainResponse, WireError> {
        let principal = caller.name();
        self.check_self(NodeId(request.node_id))?;
        let groups = self.groups().clone();
        let drain = async move {
            groups.drain(DRAIN_LEADS_WITHIN).await.map_err(|kept| {
                let kept: Vec<u32> = kept.iter().map(|shard| shard.0).collect();
                let kept = named("shard", &kept);
                let message = format!("no other node took over {kept}; the node is not drained");
                WireError::new(Reason::NoQuorum, message)
            })
        };
        // The drain runs to its end: if the caller leaves, a failed drain is still taken back.
        let intent = self.drain_audit(principal, true);
        audited(self.groups(), intent, drain, as_intended).await?;
        drop(timeout(DRAIN_LOANS_WITHIN, self.branches.tasks_ended()).await);
        tracing::info!(target: LOG, %principal, "this node is drained and leads no shard");
        Ok(wire::DrainResponse {})
    }

    /// Allows this node to lead again.
    ///
    /// # Errors
    /// `node_id` is not this node.
    pub(crate) async fn undrain(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::UndrainRequest,
    ) -> Result<wire::UndrainResponse, WireError> {
        let principal = caller.name();
        self.check_self(NodeId(request.node_id))?;
        // Whether or not it is recorded: the trail itself may be waiting for this node to lead.
        record(self.groups(), self.drain_audit(principal, false)).await;
        self.groups().undrain();
        tracing::info!(target: LOG, %principal, "this node may lead again");
        Ok(wire::UndrainResponse {})
    }

    /// The record of a change after which this node is `drained`, or not.
    fn drain_audit(&self, who: &Principal, drained: bool) -> Audit {
        let verb = if drained { "drain" } else { "undrain" };
        Audit {
            who: who.to_string(),
            what: format!("{verb} node {}", self.shards.identity().node),
            before: format!("drained = {}", self.groups().is_drained()),
            after: format!("drained = {drained}"),
        }
    }

    /// Refuses requests meant for another node, since addresses may be reassigned.
    fn check_self(&self, node: NodeId) -> Result<(), WireError> {
        let own = self.shards.identity().node;
        if node == own {
            Ok(())
        } else {
            Err(malformed("node_id", format!("must be {own}, this node")))
        }
    }
}

fn transfer_error(error: TransferError, shards: &Shards) -> WireError {
    match error {
        TransferError::NotLeader { leader } => not_leader(leader, shards),
        TransferError::NotVoter(node) => malformed(
            "to",
            format!(
                "must be a voter of the shard, node {node} is not; `weir ctl placement` shows the voters"
            ),
        ),
        TransferError::NotReady(node) => WireError::new(
            Reason::NoQuorum,
            format!(
                "node {node} does not answer or its log is too far behind, or it cannot connect to its peers; nothing \
                 happened. Choose another node, or try again when `weir ctl status` shows it in step"
            ),
        ),
        TransferError::Declined(node) => malformed(
            "to",
            format!(
                "must be a node that may lead, node {node} is drained or stopping; choose another, or run `weir ctl undrain {node}`"
            ),
        ),
        TransferError::Timeout(node) => WireError::new(
            Reason::OutcomeUnknown,
            format!("node {node} did not take over in time; `weir ctl status` shows who leads"),
        ),
        TransferError::Stopped => WireError::new(Reason::Stopping, "the node is stopping"),
    }
}
