//! The connections to all peers, which follow the members and their addresses.

use super::connection::{Connection, endpoint};
use super::envelope::{ANY_NODE, PeerIdentity};
use super::throttle::Throttle;
use crate::consensus::election::Election;
use crate::consensus::evidence::Evidence;
use crate::consensus::latency::Latencies;
use crate::consensus::rest::Rest;
use crate::limits::{DISCOVER_EVERY, PEER_SNAPSHOTS_AT_ONCE};
use crate::membership::catalog::{CatalogCopy, GroupId};
use crate::membership::peer_view::PeerView;
use crate::{Connector, NodeId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::Status;
use weir_admission::lean::IntoTree as _;
use weir_proto::peer::v1::Envelope;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::peer::links";

/// One connection to each peer, with what all their users need: this node's identity, its copy of the catalog and its
/// view of the peers. Nothing is dialled before the first request. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Connections {
    inner: Arc<Inner>,
}

struct Inner {
    me: Arc<PeerIdentity>,
    catalog: CatalogCopy,
    peer_view: PeerView,
    connector: Connector,
    by_node: Mutex<BTreeMap<NodeId, Connection>>,
    snapshots: Arc<Semaphore>,
    throttle: Throttle,
    latencies: Latencies,
    rests: Mutex<BTreeMap<GroupId, Rest>>,
    elections: Mutex<BTreeMap<GroupId, Election>>,
    evidence: Mutex<BTreeMap<GroupId, Evidence>>,
    began: Instant,
}

impl Connections {
    /// No connections yet.
    pub(crate) fn new(me: PeerIdentity, catalog: CatalogCopy, connector: Connector) -> Connections {
        let inner = Inner {
            peer_view: PeerView::new(me.node),
            latencies: Latencies::new(me.node, me.syncs.clone()),
            me: Arc::new(me),
            throttle: Throttle::new(catalog.clone()),
            catalog,
            connector,
            by_node: Mutex::default(),
            rests: Mutex::default(),
            elections: Mutex::default(),
            evidence: Mutex::default(),
            began: Instant::now(),
            snapshots: Arc::new(Semaphore::new(PEER_SNAPSHOTS_AT_ONCE)),
        };
        Connections {
            inner: Arc::new(inner),
        }
    }

    pub(crate) fn me(&self) -> &PeerIdentity {
        &self.inner.me
    }

    pub(crate) fn catalog(&self) -> &CatalogCopy {
        &self.inner.catalog
    }

    pub(crate) fn peer_view(&self) -> &PeerView {
        &self.inner.peer_view
    }

    /// The rest state of a group, which records its pulses. It is created on first use.
    pub(crate) fn rest(&self, group: GroupId) -> Rest {
        let rests = self.inner.rests.lock();
        let mut rests = rests.unwrap_or_else(PoisonError::into_inner);
        let new = || Rest::new(self.latencies().clone());
        rests.entry(group).or_insert_with(new).clone()
    }

    /// A group's part in elections. It is created on first use.
    pub(crate) fn election(&self, group: GroupId) -> Election {
        let elections = self.inner.elections.lock();
        let mut elections = elections.unwrap_or_else(PoisonError::into_inner);
        let new = || {
            let (latencies, peer_view) = (self.latencies().clone(), self.peer_view().clone());
            Election::new(
                self.me().node,
                group,
                self.rest(group),
                latencies,
                peer_view,
            )
        };
        elections.entry(group).or_insert_with(new).clone()
    }

    pub(crate) fn latencies(&self) -> &Latencies {
        &self.inner.latencies
    }

    /// A group's evidence of a quorum. It is created on first use.
    pub(crate) fn evidence(&self, group: GroupId) -> Evidence {
        self.all_evidence().entry(group).or_default().clone()
    }

    /// Adds to a message of gossip the age of each group's evidence, and what this node has measured.
    pub(crate) fn tell(&self, gossip: &mut Envelope) {
        let age = |(group, evidence): (&GroupId, &Evidence)| {
            let age_us = u64::try_from(evidence.age_to_tell()?.as_micros()).ok()?;
            Some((group.number(), age_us))
        };
        gossip.quorum_ages_us = self.all_evidence().iter().filter_map(age).into_tree();
        gossip.latency = Some(self.latencies().own().into());
    }

    /// Takes in what a peer has [told](Connections::tell).
    pub(crate) fn hear(&self, from: NodeId, gossip: &Envelope) {
        self.latencies().told(from, gossip.latency.as_ref());
        for (group, evidence) in &*self.all_evidence() {
            if let Some(age_us) = gossip.quorum_ages_us.get(&group.number()) {
                evidence.hear(from, Duration::from_micros(*age_us));
            }
        }
    }

    fn all_evidence(&self) -> MutexGuard<'_, BTreeMap<GroupId, Evidence>> {
        let all = self.inner.evidence.lock();
        all.unwrap_or_else(PoisonError::into_inner)
    }

    /// When the node started. Its periodic work is timed from there, so that it falls together.
    pub(crate) fn began(&self) -> Instant {
        self.inner.began
    }

    /// Permits to send snapshots.
    pub(super) fn snapshots(&self) -> Arc<Semaphore> {
        Arc::clone(&self.inner.snapshots)
    }

    /// The throttle for the bytes to a peer, if the group is moving there.
    pub(super) fn throttle(&self, group: GroupId, peer: NodeId) -> Option<Throttle> {
        let is_new = self
            .catalog()
            .placement(group, |placement| !placement.voters.contains(&peer))?;
        is_new.then(|| self.inner.throttle.clone())
    }

    /// The connections to all peers.
    pub(crate) fn all(&self) -> Vec<Connection> {
        self.lock().values().cloned().collect()
    }

    pub(crate) fn to(&self, node: NodeId) -> Result<Connection, Status> {
        let connection = self.lock().get(&node).cloned();
        connection.ok_or_else(|| Status::not_found(format!("node {node} is not a member")))
    }

    /// Reaches a peer at this address from now on.
    pub(crate) fn set(&self, node: NodeId, address: &str) {
        let mut by_node = self.lock();
        let former = by_node.get(&node);
        if former.is_some_and(|connection| *connection.address == *address) {
            return;
        }
        let Some(connection) = self.connect(node, address, former) else {
            return;
        };
        if let Some(former) = by_node.insert(node, connection) {
            tracing::info!(target: LOG, peer = %node, address, "a peer has a new address");
            former.gossip_now();
        }
    }

    /// True if a connection's peer is still reached at its address. Otherwise what came of a call on it says nothing.
    pub(crate) fn is_current(&self, connection: &Connection) -> bool {
        let now = self.to(connection.to);
        now.is_ok_and(|now| now.address == connection.address)
    }

    /// Makes further calls to a peer use a new connection, unless the present one is new. The name in its address is then
    /// resolved again, and certificates are checked again.
    pub(crate) fn reconnect(&self, node: NodeId) {
        if let Some(connection) = self.lock().get_mut(&node)
            && connection.created_at.elapsed() >= DISCOVER_EVERY
            && let Some(new) = self.connect(node, &connection.address, Some(connection))
        {
            *connection = new;
        }
    }

    /// A node is no longer a member.
    pub(crate) fn remove(&self, node: NodeId) {
        self.lock().remove(&node);
        self.inner.peer_view.forget(node);
        self.latencies().forget(node);
    }

    /// A connection beside those to the peers: to a node that is not known yet, or to [`ANY_NODE`].
    pub(crate) fn to_unlisted(&self, node: NodeId, address: &str) -> Option<Connection> {
        self.connect(node, address, None)
    }

    fn connect(
        &self,
        node: NodeId,
        address: &str,
        former: Option<&Connection>,
    ) -> Option<Connection> {
        let endpoint = endpoint(address).inspect_err(
            |error| tracing::warn!(target: LOG, peer = %node, address, %error, "a peer's address is invalid"),
        );
        let channel = (self.inner.connector)(endpoint.ok()?, (node != ANY_NODE).then_some(node));
        Some(Connection::new(
            Arc::clone(&self.inner.me),
            node,
            address,
            channel,
            former,
        ))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Connection>> {
        self.inner
            .by_node
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
