//! The API for members, placement and the feature level.

mod change;

use self::change::{Change, refused};
use crate::admin::membership::{answering, view};
use crate::frontend::metadata::principal_of;
use crate::limits::FRESH_MEMBERS_WAIT;
use crate::request::error::{catalog_error, malformed, steps_to_upgrade};
use crate::request::normalize::{normalize, verbatim_targets};
use crate::request::shards::Shards;
use std::collections::BTreeSet;
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use weir_admission::{TargetName, pool_of};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;
use weir_proto::v1::members_service_server::MembersService;
use weir_raft::catalog::MemberState;
use weir_raft::{Groups, NodeId, Raise, RaiseError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::members";

/// Serves `MembersService`.
pub(crate) struct MembersApi(pub(crate) Shards);

impl MembersApi {
    /// Makes a change on behalf of the caller of `request`, and returns the cluster after it.
    async fn change<T>(
        &self,
        request: Request<T>,
        change: Change,
    ) -> Result<Option<wire::Membership>, Status> {
        let (principal, groups) = (principal_of(&request)?, self.0.groups());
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
        Ok(Some(view(groups)))
    }

    /// A pool in the spelling of its targets.
    fn pool(&self, pool: &str) -> Result<TargetName, WireError> {
        let mut named = wire::GetTargetRequest {
            target: pool.to_owned(),
        };
        normalize(&self.0, &mut named)?;
        match TargetName::new(&named.target) {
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

fn node(field: &str, id: u64) -> Result<NodeId, WireError> {
    match id {
        0 => Err(malformed(field, "must be at least 1".into())),
        id => Ok(NodeId(id)),
    }
}

/// The first of the nodes called `lost` that is an active member and does not answer. An upgrade that is repeated finds none.
fn still_members(groups: &Groups, lost: &[u64]) -> Option<NodeId> {
    let (catalog, answering) = (groups.catalog().get()?, answering(groups));
    lost.iter().copied().map(NodeId).find(|node| {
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

#[tonic::async_trait]
impl MembersService for MembersApi {
    async fn list_members(
        &self,
        request: Request<wire::ListMembersRequest>,
    ) -> Result<Response<wire::ListMembersResponse>, Status> {
        principal_of(&request)?;
        // Brings this node's copy up to date. An old one will do: an outage is when operators need the list most.
        drop(timeout(FRESH_MEMBERS_WAIT, self.0.groups().catalog().read()).await);
        let membership = Some(view(self.0.groups()));
        Ok(Response::new(wire::ListMembersResponse { membership }))
    }

    async fn add_member(
        &self,
        request: Request<wire::AddMemberRequest>,
    ) -> Result<Response<wire::AddMemberResponse>, Status> {
        let change = Change::Add(node("node_id", request.get_ref().node_id)?);
        let membership = self.change(request, change).await?;
        Ok(Response::new(wire::AddMemberResponse { membership }))
    }

    async fn remove_member(
        &self,
        request: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::RemoveMemberResponse>, Status> {
        let wire::RemoveMemberRequest { node_id, force } = *request.get_ref();
        let node = node("node_id", node_id)?;
        let membership = self.change(request, Change::Remove { node, force }).await?;
        Ok(Response::new(wire::RemoveMemberResponse { membership }))
    }

    async fn replace_member(
        &self,
        request: Request<wire::ReplaceMemberRequest>,
    ) -> Result<Response<wire::ReplaceMemberResponse>, Status> {
        let asked = request.get_ref();
        let change = Change::Replace {
            node: node("node_id", asked.node_id)?,
            successor: node("successor", asked.successor)?,
            force: asked.force,
        };
        let membership = self.change(request, change).await?;
        Ok(Response::new(wire::ReplaceMemberResponse { membership }))
    }

    async fn set_placement(
        &self,
        request: Request<wire::SetPlacementRequest>,
    ) -> Result<Response<wire::SetPlacementResponse>, Status> {
        let change = Change::Settings(request.get_ref().settings.unwrap_or_default());
        let membership = self.change(request, change).await?;
        Ok(Response::new(wire::SetPlacementResponse { membership }))
    }

    async fn set_home(
        &self,
        request: Request<wire::SetHomeRequest>,
    ) -> Result<Response<wire::SetHomeResponse>, Status> {
        let pool = self.pool(&request.get_ref().pool)?;
        let change = Change::Home {
            shard: self.0.shard_of(&pool),
            pool: pool.to_string(),
            place: request.get_ref().place.clone(),
        };
        let membership = self.change(request, change).await?;
        Ok(Response::new(wire::SetHomeResponse { membership }))
    }

    async fn upgrade(
        &self,
        request: Request<wire::UpgradeRequest>,
    ) -> Result<Response<wire::UpgradeResponse>, Status> {
        let (principal, groups) = (principal_of(&request)?, self.0.groups());
        let raise = Raise {
            who: principal.to_string(),
            lost: request.get_ref().lost.iter().copied().map(NodeId).collect(),
            verbatim_targets: match groups.catalog().get() {
                Some(_) => BTreeSet::new(),
                None => verbatim_targets(&self.0)?,
            },
        };
        let outcome = groups.raise_level(raise).await.map_err(raise_error)?;
        if outcome.was_raised {
            tracing::info!(target: LOG, %principal, level = outcome.level.0, "feature level raised");
        } else if let Some(lost) = still_members(groups, &request.get_ref().lost) {
            return Err(refused(format!(
                "the cluster has feature level {} already, so no upgrade removes node {lost}; run \
                 `weir ctl member remove {lost}` or `weir ctl member replace {lost}`",
                outcome.level
            ))
            .into());
        }
        let membership = Some(view(groups));
        Ok(Response::new(wire::UpgradeResponse { membership }))
    }
}
