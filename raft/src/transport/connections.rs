//! The connections to all peers, which follow the members and their addresses.

use super::connection::{Link, endpoint};
use super::envelope::{ANY_NODE, PeerIdentity};
use super::throttle::Throttle;
use crate::limits::{PEER_SNAPSHOTS_AT_ONCE, SEEK_EVERY};
use crate::membership::catalog::{CatalogCopy, GroupId};
use crate::membership::peer_view::Roster;
use crate::{Connector, NodeId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Semaphore;
use tonic::Status;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::peer::links";

/// See the module. Nothing is dialled before the first request. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Links {
    inner: Arc<Inner>,
}

struct Inner {
    me: Arc<PeerIdentity>,
    catalog: CatalogCopy,
    roster: Roster,
    connector: Connector,
    by_node: Mutex<BTreeMap<NodeId, Link>>,
    snapshots: Arc<Semaphore>,
    throttle: Throttle,
}

impl Links {
    /// No links yet.
    pub(crate) fn new(me: PeerIdentity, catalog: CatalogCopy, connector: Connector) -> Links {
        let inner = Inner {
            roster: Roster::new(me.node),
            me: Arc::new(me),
            throttle: Throttle::new(catalog.clone()),
            catalog,
            connector,
            by_node: Mutex::default(),
            snapshots: Arc::new(Semaphore::new(PEER_SNAPSHOTS_AT_ONCE)),
        };
        Links {
            inner: Arc::new(inner),
        }
    }

    pub(crate) fn me(&self) -> &PeerIdentity {
        &self.inner.me
    }

    pub(crate) fn catalog(&self) -> &CatalogCopy {
        &self.inner.catalog
    }

    pub(crate) fn roster(&self) -> &Roster {
        &self.inner.roster
    }

    /// Permits to send snapshots.
    pub(super) fn snapshots(&self) -> Arc<Semaphore> {
        Arc::clone(&self.inner.snapshots)
    }

    /// What limits the bytes to a peer, if the group is moving there.
    pub(super) fn throttle(&self, group: GroupId, peer: NodeId) -> Option<Throttle> {
        let is_new = self
            .catalog()
            .placement(group, |placement| !placement.voters.contains(&peer))?;
        is_new.then(|| self.inner.throttle.clone())
    }

    /// The links to all peers.
    pub(crate) fn all(&self) -> Vec<Link> {
        self.lock().values().cloned().collect()
    }

    pub(crate) fn to(&self, node: NodeId) -> Result<Link, Status> {
        let link = self.lock().get(&node).cloned();
        link.ok_or_else(|| Status::not_found(format!("node {node} is not a member")))
    }

    /// Reaches a peer at this address from now on.
    pub(crate) fn set(&self, node: NodeId, address: &str) {
        let mut by_node = self.lock();
        let former = by_node.get(&node);
        if former.is_some_and(|link| *link.address == *address) {
            return;
        }
        let Some(link) = self.link(node, address, former) else {
            return;
        };
        if let Some(former) = by_node.insert(node, link) {
            tracing::info!(target: LOG, peer = %node, address, "a peer has a new address");
            former.greet_now();
        }
    }

    /// True if a link's peer is still reached at its address. Otherwise what came of a call on it says nothing.
    pub(crate) fn is_current(&self, link: &Link) -> bool {
        let now = self.to(link.to);
        now.is_ok_and(|now| now.address == link.address)
    }

    /// Makes further calls to a peer use a new connection, unless the present one is new. The name in its address is then
    /// resolved again, and certificates are checked again.
    pub(crate) fn reconnect(&self, node: NodeId) {
        if let Some(link) = self.lock().get_mut(&node)
            && link.created_at.elapsed() >= SEEK_EVERY
            && let Some(new) = self.link(node, &link.address, Some(link))
        {
            *link = new;
        }
    }

    /// A node is no longer a member.
    pub(crate) fn remove(&self, node: NodeId) {
        self.lock().remove(&node);
        self.inner.roster.forget(node);
    }

    /// A link beside those to the peers: to a node that is not known yet, or to [`ANY_NODE`].
    pub(crate) fn to_stranger(&self, node: NodeId, address: &str) -> Option<Link> {
        self.link(node, address, None)
    }

    fn link(&self, node: NodeId, address: &str, former: Option<&Link>) -> Option<Link> {
        let endpoint = endpoint(address).inspect_err(
            |error| tracing::warn!(target: LOG, peer = %node, address, %error, "a peer's address is invalid"),
        );
        let channel = (self.inner.connector)(endpoint.ok()?, (node != ANY_NODE).then_some(node));
        Some(Link::new(
            Arc::clone(&self.inner.me),
            node,
            address,
            channel,
            former,
        ))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Link>> {
        self.inner
            .by_node
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
