//! `MembersService`: members, placement and the feature level.

use super::AdminService;
use crate::access::Caller;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::members_service_server::MembersService;
use weir_raft::NodeId;

#[tonic::async_trait]
impl MembersService for AdminService {
    async fn list_members(
        &self,
        request: Request<wire::ListMembersRequest>,
    ) -> Result<Response<wire::ListMembersResponse>, Status> {
        let caller = Caller::of(&request)?;
        let membership = Some(self.0.list_members(&caller).await?);
        Ok(Response::new(wire::ListMembersResponse { membership }))
    }

    async fn add_member(
        &self,
        request: Request<wire::AddMemberRequest>,
    ) -> Result<Response<wire::AddMemberResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let membership = Some(self.0.add_member(&caller, NodeId(asked.node_id)).await?);
        Ok(Response::new(wire::AddMemberResponse { membership }))
    }

    async fn remove_member(
        &self,
        request: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::RemoveMemberResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let (node, force) = (NodeId(asked.node_id), asked.force);
        let membership = Some(self.0.remove_member(&caller, node, force).await?);
        Ok(Response::new(wire::RemoveMemberResponse { membership }))
    }

    async fn replace_member(
        &self,
        request: Request<wire::ReplaceMemberRequest>,
    ) -> Result<Response<wire::ReplaceMemberResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let (node, successor) = (NodeId(asked.node_id), NodeId(asked.successor));
        let replaced = self.0.replace_member(&caller, node, successor, asked.force);
        let membership = Some(replaced.await?);
        Ok(Response::new(wire::ReplaceMemberResponse { membership }))
    }

    async fn set_placement(
        &self,
        request: Request<wire::SetPlacementRequest>,
    ) -> Result<Response<wire::SetPlacementResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let settings = asked.settings.unwrap_or_default();
        let membership = Some(self.0.set_placement(&caller, settings).await?);
        Ok(Response::new(wire::SetPlacementResponse { membership }))
    }

    async fn set_home(
        &self,
        request: Request<wire::SetHomeRequest>,
    ) -> Result<Response<wire::SetHomeResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let place = Some(asked.place.as_str()).filter(|it| !it.is_empty());
        let membership = Some(self.0.set_home(&caller, &asked.pool, place).await?);
        Ok(Response::new(wire::SetHomeResponse { membership }))
    }

    async fn upgrade(
        &self,
        request: Request<wire::UpgradeRequest>,
    ) -> Result<Response<wire::UpgradeResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let lost = Vec::from_iter(asked.lost.into_iter().map(NodeId));
        let membership = Some(self.0.upgrade(&caller, &lost).await?);
        Ok(Response::new(wire::UpgradeResponse { membership }))
    }
}
