//! Gossip: every node exchanges a message with every other twice a second, and at once when it has news.
//!
//! Gossip carries what must spread without a quorum: who is up, who leads the groups of which a node has no replica, when
//! each node last had [evidence of a working quorum](crate::consensus::evidence), new addresses, and that there is a newer
//! catalog, which the receiver then fetches.
//!
//! An exchange is one call, in which both sides send the same kind of [`message`]. [`Gossip`] runs a task for each
//! member, and writes what it hears into the [peer view](super::peer_view). Nothing is passed on second hand except
//! addresses: a cluster has at most 64 members, so each can ask all the others. While a peer is missing, [`discovery`]
//! tries the other addresses at which it might be.
//!
//! Gossip is also how a node learns that it is not a member. A peer that refuses its message tells it, if it knows,
//! whether it was removed, runs on an old copy of its directory, or is invited to join.

mod discovery;
mod message;

pub(crate) use message::{GossipMessage, GossipResponse};

use self::message::verdict;
use crate::consensus::leadership_gate::LeadershipGate;
use crate::limits::{
    CONTACT_WITHIN, FOUNDING_CONTESTED_WITHIN, GOSSIP_APART, GOSSIP_EVERY, PEER_RETRY_AFTER,
};
use crate::membership::catalog::{Catalog, GroupId, Profile};
use crate::membership::dismissal::Dismissal;
use crate::membership::fencing::known_peers::PeerRefused;
use crate::membership::peer_view::{Leads, Miss, PeerReport, PeerStatus};
use crate::transport::connection::is_from_transport;
use crate::transport::contact_log::{MissLog, log_blocks};
use crate::transport::envelope::ANY_NODE;
use crate::transport::{Connection, Connections, Method, body};
use crate::{Config, FeatureLevel, NodeId};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use weir_admission::lean::IntoTree as _;
use weir_proto::peer::v1::Envelope;

/// A [`GossipResponse`] that this node has taken in.
enum Reply {
    Member(PeerReport),
    Invited,
    Dismissed,
}

/// Sends gossip, and answers that of peers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Gossip {
    connections: Connections,
    config: Arc<Config>,
    gate: LeadershipGate,
    /// The node that last named a newer catalog, and its address.
    ahead: watch::Sender<Option<(NodeId, String)>>,
    dismissed: watch::Sender<Option<Dismissal>>,
    /// When this node started, if it did so empty and as the only founder.
    founded_alone: Option<Instant>,
}

impl Gossip {
    /// Creates this node's gossip, and sets up a connection to each member.
    pub(crate) fn new(
        connections: Connections,
        config: Arc<Config>,
        gate: LeadershipGate,
    ) -> Gossip {
        let founds_alone = config.members.len() == 1 && !connections.peer_view().is_founded();
        let gossip = Gossip {
            founded_alone: founds_alone.then(Instant::now),
            connections,
            config,
            gate,
            ahead: watch::Sender::default(),
            dismissed: watch::Sender::default(),
        };
        for (peer, address) in gossip.addresses() {
            gossip.connections.set(peer, &address);
        }
        gossip
    }

    /// The members that have joined, by the catalog or else the configuration.
    pub(crate) fn members(&self) -> BTreeMap<NodeId, Profile> {
        let Some(catalog) = self.connections.catalog().get() else {
            return self.config.members.clone();
        };
        let mut members: BTreeMap<_, _> = catalog
            .joined()
            .map(|(node, member)| (node, member.profile.clone()))
            .into_tree();
        members
            .entry(self.config.node)
            .and_modify(|own| *own = self.config.profile());
        members
    }

    /// Resolves when a peer says that this node must go.
    pub(crate) async fn dismissed(&self) -> Option<Dismissal> {
        *self
            .dismissed
            .subscribe()
            .wait_for(Option::is_some)
            .await
            .ok()?
    }

    /// True once a peer has said that this node must go.
    pub(crate) fn is_dismissed(&self) -> bool {
        self.dismissed.borrow().is_some()
    }

    /// Gossips for as long as the node runs.
    pub(crate) async fn run(self) {
        tokio::join!(
            self.follow_members(),
            self.fetch_catalogs(),
            self.discover_peers(),
            log_blocks(&self.connections, self.config.profile().peer)
        );
    }

    /// Exchanges a message with all peers now. Returns the addresses of those that say that this node is invited.
    pub(crate) async fn exchange_with_all(&self, within: Duration) -> Vec<String> {
        let exchange = async |connection: Connection| {
            let is_invited = matches!(self.exchange(&connection, within).await, Ok(true));
            is_invited.then(|| connection.address.to_string())
        };
        join_all(self.connections.all().into_iter().map(exchange))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Answers a peer's message.
    pub(crate) fn respond(&self, envelope: &Envelope) -> Result<GossipResponse, Status> {
        self.connections
            .me()
            .check_cluster(envelope)
            .inspect_err(|_| self.give_way(envelope))?;
        if envelope.to != ANY_NODE.0 {
            self.connections.me().check_receiver(envelope)?;
        }
        let message: GossipMessage = body::decode(envelope.version, &envelope.body)?;
        let status = message.status;
        match self.merge(envelope, message) {
            Ok(report) => {
                self.note_received(envelope, report);
                Ok(GossipResponse::Member(self.message()))
            }
            Err(refused) => verdict(
                &refused,
                status,
                self.connections.catalog().get().as_deref(),
            )
            .ok_or_else(|| refused.into()),
        }
    }

    /// Notes a member's message. If it did not answer before, it may have just started, and gets one back at once.
    fn note_received(&self, envelope: &Envelope, report: PeerReport) {
        let (peer, peer_view) = (NodeId(envelope.from), self.connections.peer_view());
        // A peer that sends to any node has found this one by discovery, not at the address that it has for it.
        if envelope.to != ANY_NODE.0 {
            peer_view.received(peer, report);
        }
        if let Ok(connection) = self.connections.to(peer)
            && !peer_view.answers(peer)
        {
            connection.gossip_now();
        }
    }

    /// A sole founder that has lost its directory has nobody to ask, and founds again. It learns of that when the nodes that
    /// had joined it address it as one of theirs. It must not stay: their clients come to its address too.
    fn give_way(&self, foreign: &Envelope) {
        let me = self.connections.me();
        let is_new = self
            .founded_alone
            .is_some_and(|at| at.elapsed() < FOUNDING_CONTESTED_WITHIN);
        if is_new && foreign.cluster_id == me.lineage && foreign.to == me.node.0 {
            self.dismissed.send_replace(Some(Dismissal::FoundedAgain));
        }
    }

    /// The peers' addresses, by [`Gossip::members`].
    fn addresses(&self) -> BTreeMap<NodeId, String> {
        let peers = self
            .members()
            .into_iter()
            .filter(|(node, _)| *node != self.config.node);
        peers
            .map(|(node, profile)| (node, profile.peer))
            .into_tree()
    }

    fn message(&self) -> GossipMessage {
        let (peer_view, catalog) = (
            self.connections.peer_view(),
            self.connections.catalog().get(),
        );
        let answering = peer_view.peers();
        let has_moved = |connection: &Connection| {
            let member = catalog
                .as_ref()
                .and_then(|catalog| catalog.members.get(&connection.to));
            answering.contains_key(&connection.to)
                && member.is_some_and(|member| member.profile.peer != *connection.address)
        };
        GossipMessage {
            status: PeerStatus {
                level_max: self.config.feature_level_max,
                accepts_leadership: self.gate.accepts_leadership(),
                catalog_version: catalog.as_ref().map_or(0, |catalog| catalog.version),
                founded: peer_view.is_founded() || catalog.is_some(),
            },
            address: self.config.profile().peer,
            leads: peer_view.own_leads(),
            moved: self
                .connections
                .all()
                .into_iter()
                .filter(has_moved)
                .map(|connection| (connection.to, connection.address.to_string()))
                .into_tree(),
        }
    }

    /// Follows the addresses and the catalog that a message from this cluster names, and returns the rest.
    fn merge(
        &self,
        envelope: &Envelope,
        message: GossipMessage,
    ) -> Result<PeerReport, PeerRefused> {
        let checked = self.connections.me().check_sender(envelope);
        let version = self.connections.catalog().version();
        // A node that was away may know none of today's members. The drawn id, which it has if it has any version, tells it
        // whose catalog to trust.
        if message.status.catalog_version > version && (checked.is_ok() || version > 0) {
            self.ahead
                .send_replace(Some((NodeId(envelope.from), message.address.clone())));
        }
        let peer = checked?;
        self.connections.hear(peer, envelope);
        self.connections.set(peer, &message.address);
        for (other, address) in message.moved {
            if self.connections.to(other).is_ok() && !self.connections.peer_view().answers(other) {
                self.connections.set(other, &address);
            }
        }
        Ok(PeerReport {
            status: message.status,
            run: envelope.run,
            leads: message.leads,
        })
    }

    /// Exchanges a message with one peer, and notes the result; true if it says that this node is invited.
    async fn exchange(&self, connection: &Connection, within: Duration) -> Result<bool, Status> {
        let (tell, sent) = (|it: &mut _| self.connections.tell(it), Instant::now());
        let answer = connection
            .send(
                Method::Gossip,
                GroupId::Catalog,
                &self.message(),
                tell,
                within,
            )
            .await;
        match &answer {
            _ if !self.connections.is_current(connection) => {}
            Ok(_) => (self.connections.latencies()).answered(connection.to, sent.elapsed()),
            Err(_) => self.connections.latencies().forget(connection.to),
        }
        connection.note_answer(&answer);
        let reply = match answer {
            // As in `check_answer`, so that a refusal by this node is not mistaken for one by the peer.
            Ok(envelope) => self
                .take_response(&envelope)
                .map_err(|status| Status::aborted(status.message())),
            Err(status) if status.code() == Code::Unimplemented => {
                self.probe_older(connection, within).await
            }
            Err(status) => Err(status),
        };
        let (peer_view, is_invited) = (
            self.connections.peer_view(),
            matches!(reply, Ok(Reply::Invited)),
        );
        match reply {
            _ if !self.connections.is_current(connection) => {}
            Ok(Reply::Member(report)) => peer_view.answered(connection.to, report),
            Ok(Reply::Invited | Reply::Dismissed) => {
                peer_view.missed(connection.to, Miss::Unusable)
            }
            Err(status) => {
                peer_view.missed(connection.to, connection.miss(&status));
                // Whatever answers keeps the connection alive, also when the address has long led elsewhere.
                if !is_from_transport(&status) {
                    self.connections.reconnect(connection.to);
                }
                return Err(status);
            }
        }
        Ok(is_invited)
    }

    fn take_response(&self, envelope: &Envelope) -> Result<Reply, Status> {
        self.connections.me().check_cluster(envelope)?;
        Ok(match body::decode(envelope.version, &envelope.body)? {
            GossipResponse::Member(message) => Reply::Member(self.merge(envelope, message)?),
            GossipResponse::Invited => Reply::Invited,
            GossipResponse::Dismissed(why) => {
                self.dismissed.send_replace(Some(why));
                Reply::Dismissed
            }
        })
    }

    /// Asks a program that knows no gossip what it can tell.
    async fn probe_older(
        &self,
        connection: &Connection,
        within: Duration,
    ) -> Result<Reply, Status> {
        let status = PeerStatus {
            accepts_leadership: connection.takes_lead(within).await?,
            level_max: FeatureLevel(connection.newest_rules(within).await?),
            catalog_version: 0,
            founded: true,
        };
        let report = || PeerReport {
            status,
            run: 0,
            leads: Leads::new(),
        };
        // An older program sends no gossip, so its silence says nothing about whether it reaches this node.
        self.connections
            .peer_view()
            .received(connection.to, report());
        Ok(Reply::Member(report()))
    }

    /// Keeps a connection and a task for each peer.
    async fn follow_members(&self) {
        let mut changes = self.connections.catalog().watch();
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::<NodeId, (String, AbortHandle)>::new();
        loop {
            let addresses = self.addresses();
            for (_, (_, task)) in running.extract_if(.., |peer, (address, _)| {
                addresses.get(peer) != Some(address)
            }) {
                task.abort();
            }
            for gone in self
                .connections
                .all()
                .iter()
                .filter(|connection| !addresses.contains_key(&connection.to))
            {
                self.connections.remove(gone.to);
            }
            for (peer, address) in addresses {
                running.entry(peer).or_insert_with(|| {
                    self.connections.set(peer, &address);
                    (address, tasks.spawn(self.clone().gossip_with(peer)))
                });
            }
            while tasks.try_join_next().is_some() {}
            drop(changes.changed().await);
        }
    }

    async fn gossip_with(self, peer: NodeId) {
        let (mut news, mut log) = (self.connections.peer_view().news(), MissLog::default());
        while let Ok(connection) = self.connections.to(peer) {
            news.mark_unchanged();
            let exchanged = self.exchange(&connection, CONTACT_WITHIN).await;
            log.note(&connection, exchanged.err());
            sleep(GOSSIP_APART).await;
            tokio::select! {
                biased;
                () = connection.gossip_due() => {}
                _ = news.changed() => {}
                () = sleep(GOSSIP_EVERY - GOSSIP_APART) => {}
            }
        }
    }

    /// Fetches one catalog at a time, however many peers offer it.
    async fn fetch_catalogs(&self) {
        let mut ahead = self.ahead.subscribe();
        while ahead.changed().await.is_ok() {
            let offer = ahead.borrow_and_update().clone();
            if let Some((node, address)) = offer
                && self.fetch(node, &address).await.is_none()
            {
                sleep(PEER_RETRY_AFTER).await;
            }
        }
    }

    async fn fetch(&self, node: NodeId, address: &str) -> Option<()> {
        let known = self
            .connections
            .to(node)
            .ok()
            .filter(|connection| *connection.address == *address);
        let connection = known.or_else(|| self.connections.to_unlisted(node, address))?;
        let copy = self.connections.catalog();
        let answer = connection
            .send(
                Method::Fetch,
                GroupId::Catalog,
                &copy.version(),
                |_| (),
                2 * CONTACT_WITHIN,
            )
            .await
            .ok()?;
        self.connections.me().check_cluster(&answer).ok()?;
        if let Some(newer) = body::decode::<Option<Catalog>>(answer.version, &answer.body).ok()? {
            copy.adopt(Arc::new(newer)).await;
        }
        Some(())
    }
}
