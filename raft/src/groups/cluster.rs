//! The cluster, as one node sees it.

use super::Groups;
use crate::limits::CONTACT_WITHIN;
use crate::membership::catalog::{CatalogHandle, Profile};
use crate::transport::check_certificate;
use crate::{
    FeatureLevel, Group, NodeId, PeerStatus, Raise, RaiseError, RaiseOutcome, Reachability,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use tokio::sync::watch;
use tonic::{Extensions, Status};
use weir_proto::peer::v1::Envelope;

impl Groups {
    /// The catalog.
    pub fn catalog(&self) -> &CatalogHandle {
        &self.inner.context.catalog
    }

    /// The cluster's id, 32 hex digits: the drawn one, or without a catalog [the lineage](crate::Identity::cluster_id).
    pub fn cluster_id(&self) -> String {
        self.catalog().get().map_or_else(
            || self.identity().cluster_id.clone(),
            |catalog| catalog.id.to_string(),
        )
    }

    /// False while this node is empty and belongs to no cluster. Until then, that it has no catalog says nothing.
    pub fn is_founded(&self) -> bool {
        self.inner.connections.peer_view().is_founded()
    }

    /// Resolves once [`Groups::is_founded`].
    pub async fn founded(&self) {
        self.inner.connections.peer_view().founded().await;
    }

    /// Resolves when this node has been removed from the cluster. It should stop then; its directory does not start again.
    pub async fn removed(&self) {
        // `self` holds the sender, so this cannot fail.
        drop(
            self.inner
                .local_member
                .removed
                .subscribe()
                .wait_for(|removed| *removed)
                .await,
        );
    }

    /// True once a peer has said that this node is no member. Its copy of the catalog does not show that, and the peers that
    /// refuse it are missing from [`Groups::peers`].
    pub fn is_dismissed(&self) -> bool {
        self.inner.context.gossip.is_dismissed()
    }

    /// Tells the others whether this node has duties besides its groups. While it has, and answers, it is not removed
    /// for up to [`LEAVE_WITHIN`](crate::limits::LEAVE_WITHIN) after its last replica has moved away. At first it has none.
    pub fn set_duties(&self, has_duties: bool) {
        self.inner.connections.peer_view().set_duties(has_duties);
    }

    /// The members that have joined, this node included: by the catalog, or else by the configuration.
    pub fn members(&self) -> BTreeMap<NodeId, Profile> {
        self.inner.context.gossip.members()
    }

    /// The peers that answered this node's last gossip.
    pub fn peers(&self) -> BTreeMap<NodeId, PeerStatus> {
        self.inner.connections.peer_view().peers()
    }

    /// Follows the connections with peers that fail, in each direction.
    pub fn reachability(&self) -> watch::Receiver<Reachability> {
        self.inner.connections.peer_view().reachability()
    }

    /// Gossips with all peers now, so that [`Groups::peers`] knows of a node that has just stopped. Takes up to
    /// [`CONTACT_WITHIN`].
    pub fn refresh_peers(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            drop(
                self.inner
                    .context
                    .gossip
                    .exchange_with_all(CONTACT_WITHIN)
                    .await,
            )
        })
    }

    /// The level that a program needs to open this node's directory.
    pub fn feature_level(&self) -> FeatureLevel {
        let by_rules = || {
            self.all()
                .map(Group::rules)
                .max()
                .map_or(FeatureLevel::FIRST, |rules| {
                    self.host().levels.needed_for(rules)
                })
        };
        self.catalog()
            .get()
            .map_or_else(by_rules, |catalog| catalog.level)
    }

    /// The highest level that this node knows and allows.
    pub fn feature_level_max(&self) -> FeatureLevel {
        self.inner.context.config.feature_level_max
    }

    /// Raises the cluster to the highest level that every member allows, and records that in the audit trail. Afterwards no
    /// node can be rolled back. Does nothing if neither this program nor a peer knows a higher level than the cluster has.
    ///
    /// # Errors
    /// See [`RaiseError`].
    pub fn raise_level(&self, raise: Raise) -> BoxFuture<'_, Result<RaiseOutcome, RaiseError>> {
        Box::pin(raise.perform(&self.inner.context))
    }

    /// An empty message that tells a peer who this node is, for other services on the peer port.
    pub fn introduce(&self, to: NodeId) -> Envelope {
        self.inner.connections.me().envelope(to, 0, 0, Bytes::new())
    }

    /// Checks [an introduction](Groups::introduce) against the extensions of its request, and returns the peer.
    ///
    /// # Errors
    /// It is for another cluster or node, or not from a member with its own certificate and directory.
    pub fn check_peer(
        &self,
        extensions: &Extensions,
        introduction: &Envelope,
    ) -> Result<NodeId, Status> {
        check_certificate(extensions, introduction)?;
        // A node can be the branch of a shard that it leads.
        let (me, node) = (self.inner.connections.me(), self.identity().node);
        let own = self.introduce(node);
        if (introduction.from, introduction.directory) == (own.from, own.directory) {
            // After addresses were swapped, the one that it knows for a peer may be its own.
            me.check_receiver(introduction)?;
            return Ok(node);
        }
        me.check(introduction)
    }
}
