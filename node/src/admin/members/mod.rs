//! Members, placement and the feature level.
//!
//! All three are kept in the catalog. A `change` only edits the catalog's plan, and is refused if a group would lose its
//! quorum by it; the replicas move afterwards, and the `view` shows how far they are. A node that is removed stays a member
//! until its replicas have moved and its `departure` has handed over everything else.

mod change;
pub(crate) mod departure;
pub mod summary;
mod view;

pub(crate) use self::view::view;

use self::change::{Change, refused};
use self::view::answering;
use super::{Admin, Authorized};
use crate::access::Caller;
use crate::error::{catalog_error, malformed};
use crate::limits::FRESH_MEMBERS_WAIT;
use crate::operation::normalize::verbatim_targets;
use crate::shards::error::steps_to_upgrade;
use std::collections::BTreeSet;
use tokio::time::timeout;
use weir_admission::lean::IntoTree as _;
use weir_admission::{TargetName, pool_of};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_raft::catalog::MemberState;
use weir_raft::{Groups, NodeId, Raise, RaiseError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::members";

/// A change returns once it is decided, with the cluster as it is then, and may be repeated. One that is unsafe or
/// impossible now is `CHANGE_REFUSED`. All but an upgrade need a catalog, and a quorum for it.
impl Admin {
    /// Members and placement as this node knows them, also without a quorum.
    ///
    /// # Errors
    /// `STOPPING` once this node has been removed, since it would take the peers that refuse it for silent.
    pub(crate) async fn list_members(
        &self,
        Authorized { caller, .. }: Authorized,
        _: wire::ListMembersRequest,
    ) -> Result<wire::ListMembersResponse, WireError> {
        // Brings this node's copy up to date. An old one will do: an outage is when operators need the list most.
        drop(timeout(FRESH_MEMBERS_WAIT, self.groups().catalog().read()).await);
        // The view comes first: a peer's dismissal is noted before that peer is missed.
        let mut view = view(self.groups());
        // A pool is the name of a target, or the start of it.
        for home in view.shards.iter_mut().filter_map(|it| it.home.as_mut()) {
            if !caller.sees_pool(&home.pool) {
                home.pool.clear();
            }
        }
        if self.groups().is_dismissed() {
            let message = "this node is no longer a member of the cluster; ask another";
            return Err(WireError::new(Reason::Stopping, message));
        }
        let membership = Some(view);
        Ok(wire::ListMembersResponse { membership })
    }

    /// Invites a node to join, or takes back a removal that is not complete.
    pub(crate) async fn add_member(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::AddMemberRequest,
    ) -> Result<wire::AddMemberResponse, WireError> {
        let change = Change::Add(valid("node_id", NodeId(request.node_id))?);
        let membership = Some(self.change_members(&caller, change).await?);
        Ok(wire::AddMemberResponse { membership })
    }

    /// Moves the replicas of a member to the others, and then removes it. With `force` it does so even if a group that has
    /// to move lacks a quorum of answering nodes, before or after.
    pub(crate) async fn remove_member(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::RemoveMemberRequest,
    ) -> Result<wire::RemoveMemberResponse, WireError> {
        let (node, force) = (valid("node_id", NodeId(request.node_id))?, request.force);
        let change = Change::Remove { node, force };
        let membership = Some(self.change_members(&caller, change).await?);
        Ok(wire::RemoveMemberResponse { membership })
    }

    /// Gives the replicas of a member to `successor` once that has joined. `force` is as in [`Admin::remove_member`].
    pub(crate) async fn replace_member(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ReplaceMemberRequest,
    ) -> Result<wire::ReplaceMemberResponse, WireError> {
        let change = Change::Replace {
            node: valid("node_id", NodeId(request.node_id))?,
            successor: valid("successor", NodeId(request.successor))?,
            force: request.force,
        };
        let membership = Some(self.change_members(&caller, change).await?);
        Ok(wire::ReplaceMemberResponse { membership })
    }

    /// Changes the settings that are given, and keeps the others.
    pub(crate) async fn set_placement(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::SetPlacementRequest,
    ) -> Result<wire::SetPlacementResponse, WireError> {
        let change = Change::Settings(request.settings.unwrap_or_default());
        let membership = Some(self.change_members(&caller, change).await?);
        Ok(wire::SetPlacementResponse { membership })
    }

    /// Has the shard of a pool led in a zone or region, or by a node; an empty `place` takes that back.
    pub(crate) async fn set_home(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::SetHomeRequest,
    ) -> Result<wire::SetHomeResponse, WireError> {
        let pool = self.resolve_pool(&request.pool)?;
        let change = Change::Home {
            shard: self.shards.shard_of(&pool),
            pool: pool.to_string(),
            place: request.place,
        };
        let membership = Some(self.change_members(&caller, change).await?);
        Ok(wire::SetHomeResponse { membership })
    }

    /// Raises the feature level, which cannot be undone. All members but the `lost` ones must answer and allow it.
    pub(crate) async fn upgrade(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::UpgradeRequest,
    ) -> Result<wire::UpgradeResponse, WireError> {
        let lost = Vec::from_iter(request.lost.into_iter().map(NodeId));
        let (principal, groups) = (caller.name(), self.groups());
        let raise = Raise {
            who: principal.to_string(),
            lost: lost.iter().copied().into_tree(),
            verbatim_targets: match groups.catalog().get() {
                Some(_) => BTreeSet::new(),
                None => verbatim_targets(&self.shards)?,
            },
        };
        let outcome = groups.raise_level(raise).await.map_err(raise_error)?;
        if outcome.was_raised {
            tracing::info!(target: LOG, %principal, feature_level = outcome.level.0, "feature level raised");
        } else if let Some(lost) = still_members(groups, &lost) {
            return Err(refused(format!(
                "the cluster has feature level {} already, so no upgrade removes node {lost}; run \
                 `weir ctl member remove {lost}` or `weir ctl member replace {lost}`",
                outcome.level
            )));
        }
        let membership = Some(view(groups));
        Ok(wire::UpgradeResponse { membership })
    }

    /// Makes a change together with its audit record, and returns the cluster after it.
    async fn change_members(
        &self,
        caller: &Caller,
        change: Change,
    ) -> Result<wire::Membership, WireError> {
        let (principal, groups) = (caller.name(), self.groups());
        // The operator may have stopped a node a moment ago.
        drop(timeout(FRESH_MEMBERS_WAIT, groups.refresh_peers()).await);
        let updated = groups.catalog().update(|catalog| {
            let answering = answering(groups).into_keys().collect();
            change
                .apply(catalog, &answering, principal.as_str())
                .map(Some)
        });
        updated.await.map_err(catalog_error)??;
        tracing::info!(target: LOG, %principal, ?change, "change of members or placement accepted");
        Ok(view(groups))
    }

    /// A pool in the spelling of its targets.
    fn resolve_pool(&self, pool: &str) -> Result<TargetName, WireError> {
        match TargetName::new(&self.normalize_target(pool)?) {
            Ok(name) if pool_of(&name) == name.as_str() => Ok(name),
            Ok(name) => Err(malformed(
                "pool",
                format!(
                    "must end before the first \"/\", as {:?} does",
                    pool_of(&name)
                ),
            )),
            Err(rule) => Err(malformed("pool", rule.to_string())),
        }
    }
}

fn valid(field: &str, node: NodeId) -> Result<NodeId, WireError> {
    match node {
        NodeId(0) => Err(malformed(field, "must be at least 1".into())),
        node => Ok(node),
    }
}

/// The first of the nodes called `lost` that is an active member and does not answer. An upgrade that is repeated finds none.
fn still_members(groups: &Groups, lost: &[NodeId]) -> Option<NodeId> {
    let (catalog, answering) = (groups.catalog().get()?, answering(groups));
    lost.iter().copied().find(|node| {
        let state = catalog.members.get(node).map(|member| member.state);
        state == Some(MemberState::Active) && !answering.contains_key(node)
    })
}

fn raise_error(error: RaiseError) -> WireError {
    match error {
        RaiseError::Members {
            level,
            older,
            silent,
        } => refused(format!(
            "every node must know feature level {level}, and allow it by cluster.feature_level_max: {}",
            steps_to_upgrade(&older, &silent)
        )),
        RaiseError::Lost(error) => refused(error),
        RaiseError::Catalog(error) => catalog_error(error),
    }
}
