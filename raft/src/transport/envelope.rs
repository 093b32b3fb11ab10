//! Addresses and identity of messages between peers.

use crate::membership::catalog::Catalog;
use crate::membership::fencing::known_peers::{KnownPeers, PeerRefused};
use crate::membership::fencing::old_copies::OldCopies;
use crate::peak::Peak;
use crate::storage::log::Extent;
use crate::{Certified, DirectoryId, NodeId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tonic::{Extensions, Status};
use weir_proto::peer::v1::Envelope;

/// Version of the message bodies. They have no field names, and most are openraft's types, so any change to those types
/// needs a new version.
pub(crate) const BODY_VERSION: u32 = 1;

/// The receiver of a gossip message that is for whichever member has an address.
pub(crate) const ANY_NODE: NodeId = NodeId(0);

/// The group of a pulse, which is for many. It travels as a replication session of one message, and a program that knows no
/// pulses answers that it has no such group.
pub(crate) const PULSE_GROUP: u32 = u32::MAX;

/// The words by which a node knows that it has reached another node than it meant, also one of an older version.
pub(crate) const OTHER_NODE: &str = "this is node ";

/// This node's identity, sent with every message, and what it checks that of others against.
pub(crate) struct PeerIdentity {
    /// See [`Identity::cluster_id`](crate::Identity::cluster_id).
    pub(crate) lineage: String,
    pub(crate) node: NodeId,
    /// Random for each start, and not 0.
    pub(crate) run: u64,
    pub(crate) log: Extent,
    /// The times of the log's recent syncs.
    pub(crate) syncs: Peak,
    /// The members until there is a catalog.
    pub(crate) founders: BTreeSet<NodeId>,
    pub(crate) catalog: watch::Receiver<Option<Arc<Catalog>>>,
    pub(crate) known: KnownPeers,
    pub(crate) old_copies: OldCopies,
}

impl PeerIdentity {
    /// For tests and fuzz targets: node 1 of cluster `c`, whose three nodes all have directory id 1.
    pub(crate) fn seam() -> PeerIdentity {
        PeerIdentity {
            lineage: "c".to_owned(),
            node: NodeId(1),
            run: 1,
            syncs: Peak::new(crate::limits::SYNC_PEAK_PERIOD),
            log: Extent::default(),
            founders: [1, 2, 3].map(NodeId).into(),
            catalog: watch::channel(None).1,
            known: KnownPeers::seam(),
            old_copies: OldCopies::default(),
        }
    }

    /// Wraps a message to a peer.
    pub(crate) fn envelope(&self, to: NodeId, group: u32, sequence: u64, body: Bytes) -> Envelope {
        Envelope {
            cluster_id: self.lineage.clone(),
            from: self.node.0,
            to: to.0,
            group,
            version: BODY_VERSION,
            sequence,
            body,
            directory: self.known.own().number(),
            cluster_tag: self.tag(),
            run: self.run,
            log_found: self.log.found,
            log_written: self.log.written(),
            quorum_ages_us: BTreeMap::new(),
            latency: None,
            is_chosen: false,
        }
    }

    fn tag(&self) -> u64 {
        self.catalog
            .borrow()
            .as_ref()
            .map_or(0, |catalog| catalog.id.0 as u64 | 1)
    }

    /// Refuses a message that is not for this node and cluster, or not from a peer.
    pub(crate) fn check(&self, envelope: &Envelope) -> Result<NodeId, Status> {
        self.check_cluster(envelope)?;
        self.check_receiver(envelope)?;
        Ok(self.check_sender(envelope)?)
    }

    /// Refuses an answer that is not from `peer` to this node. Uses a code of its own, so that it is not mistaken
    /// for a refusal by the peer.
    pub(crate) fn check_answer(&self, envelope: &Envelope, peer: NodeId) -> Result<(), Status> {
        if envelope.from != peer.0 {
            return Err(Status::aborted("answer of another node"));
        }
        self.check(envelope)
            .map(drop)
            .map_err(|status| Status::aborted(status.message()))
    }

    pub(crate) fn check_cluster(&self, envelope: &Envelope) -> Result<(), Status> {
        if envelope.cluster_id != self.lineage {
            let text = format!(
                "this is cluster {}, not {}; founders need the same cluster.name, cluster.shards and cluster.member, and any \
                 other node needs --join and an empty data directory",
                self.lineage, envelope.cluster_id
            );
            return Err(Status::failed_precondition(text));
        }
        let tag = self.tag();
        if tag != envelope.cluster_tag && tag != 0 && envelope.cluster_tag != 0 {
            return Err(Status::failed_precondition(
                "this is another cluster: one of the two was founded anew, restored or recovered; start the nodes that do \
                 not belong with --join on empty data directories",
            ));
        }
        Ok(())
    }

    pub(crate) fn check_receiver(&self, envelope: &Envelope) -> Result<(), Status> {
        if envelope.to != self.node.0 {
            let text = format!("{OTHER_NODE}{}, not {}", self.node, envelope.to);
            return Err(Status::failed_precondition(text));
        }
        Ok(())
    }

    /// Refuses a node that is no member, or whose data directory is not the member's newest.
    pub(crate) fn check_sender(&self, envelope: &Envelope) -> Result<NodeId, PeerRefused> {
        let peer = NodeId(envelope.from);
        let member = match &*self.catalog.borrow() {
            Some(catalog) => catalog
                .members
                .get(&peer)
                .filter(|member| member.has_joined())
                .map(|member| (member.founder, member.directory)),
            None => self.founders.contains(&peer).then_some((true, None)),
        };
        let (is_founder, directory) = member
            .filter(|_| peer != self.node)
            .ok_or(PeerRefused::NoMember(peer))?;
        let now = DirectoryId::new(envelope.directory).ok_or(PeerRefused::NoDirectory)?;
        if let Some(known) = directory.filter(|known| *known != now) {
            return Err(self.known.refuse(peer, known, now));
        }
        // Founders vote before the catalog knows their directories.
        if is_founder {
            self.known.check_directory(peer, now)?;
        }
        if self.old_copies.is_old(envelope) {
            return Err(PeerRefused::OldCopy(peer));
        }
        Ok(peer)
    }
}

/// Refuses a message that came with the certificate of another node than its sender.
pub(crate) fn check_certificate(
    extensions: &Extensions,
    envelope: &Envelope,
) -> Result<(), Status> {
    match extensions.get() {
        Some(Certified(node)) if node.0 != envelope.from => Err(Status::unauthenticated(format!(
            "the certificate is that of node {node}, not of node {}",
            envelope.from
        ))),
        Some(_) | None => Ok(()),
    }
}

impl From<PeerRefused> for Status {
    fn from(refused: PeerRefused) -> Status {
        let text = refused.to_string();
        match refused {
            PeerRefused::NoMember(_) => Status::permission_denied(text),
            PeerRefused::NoDirectory | PeerRefused::Replaced { .. } | PeerRefused::OldCopy(_) => {
                Status::failed_precondition(text)
            }
            PeerRefused::NotRecorded { .. } => Status::unavailable(text),
        }
    }
}
