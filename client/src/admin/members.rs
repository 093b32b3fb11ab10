//! Requests about members and placement.

use crate::transport::operator::OperatorRpc;
use crate::{Client, Error, wire};

/// A change returns once it is decided, with the cluster as it is then; [`Client::members`] shows how replicas move
/// afterwards. Each may be repeated. One that is unsafe or impossible now is [`Error::Conflict`], and one that the
/// cluster's feature level does not have is [`Error::Invalid`].
impl Client {
    /// Members and placement, as known to the first node that answers.
    pub async fn members(&self) -> Result<wire::Membership, Error> {
        self.ask_members(wire::ListMembersRequest {}, |it| it.membership)
            .await
    }

    /// Invites a node to join, or takes back a removal that is not complete.
    pub async fn add_member(&self, node_id: u64) -> Result<wire::Membership, Error> {
        self.ask_members(wire::AddMemberRequest { node_id }, |it| it.membership)
            .await
    }

    /// Moves the replicas of a member to the others, and then removes it. `force`: even if a group that has to move
    /// lacks a quorum of answering nodes, before or after.
    pub async fn remove_member(
        &self,
        node_id: u64,
        force: bool,
    ) -> Result<wire::Membership, Error> {
        self.ask_members(wire::RemoveMemberRequest { node_id, force }, |it| {
            it.membership
        })
        .await
    }

    /// Gives the replicas of a member to `successor` once that has joined. If both ids are the same, the member must be
    /// down: it leaves, and its id may then join with an empty directory. For `force` see [`Client::remove_member`].
    pub async fn replace_member(
        &self,
        node_id: u64,
        successor: u64,
        force: bool,
    ) -> Result<wire::Membership, Error> {
        let request = wire::ReplaceMemberRequest {
            node_id,
            successor,
            force,
        };
        self.ask_members(request, |it| it.membership).await
    }

    /// Changes the settings that are given.
    pub async fn set_placement(
        &self,
        settings: wire::PlacementSettings,
    ) -> Result<wire::Membership, Error> {
        let settings = Some(settings);
        self.ask_members(wire::SetPlacementRequest { settings }, |it| it.membership)
            .await
    }

    /// Has the shard of a pool led in a zone or region; `None` takes that back.
    pub async fn set_home(
        &self,
        pool: &str,
        place: Option<&str>,
    ) -> Result<wire::Membership, Error> {
        let request = wire::SetHomeRequest {
            pool: pool.to_owned(),
            place: place.unwrap_or_default().to_owned(),
        };
        self.ask_members(request, |it| it.membership).await
    }

    /// Raises the feature level, which cannot be undone. All members but the `lost` ones must answer and allow it.
    pub async fn upgrade(&self, lost: &[u64]) -> Result<wire::Membership, Error> {
        let lost = lost.to_vec();
        self.ask_members(wire::UpgradeRequest { lost }, |it| it.membership)
            .await
    }

    async fn ask_members<R: OperatorRpc>(
        &self,
        request: R,
        membership: fn(R::Answer) -> Option<wire::Membership>,
    ) -> Result<wire::Membership, Error> {
        // The only node that this client knows may be about to leave.
        self.learn_routes().await?;
        membership(self.ask_any_node(request).await?)
            .ok_or_else(|| Error::internal("answer without the members"))
    }
}
