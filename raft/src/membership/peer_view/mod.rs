//! What this node has heard from the others, and what it tells them. Hints only: nothing here is replicated or stored.
//!
//! Gossip writes the [`PeerView`], with one [`Contact`] per peer. Placement reads it to move replicas only to nodes that
//! are up, supervisors to hand the lead only to nodes that take it, and a node without a replica to name a shard's leader.
//! In the other direction, the groups note here what this node leads, and gossip announces it.

mod contact;

pub(crate) use contact::Miss;

use crate::membership::catalog::GroupId;
use crate::{FeatureLevel, Leadership, NodeId};
use contact::{Contact, Direction};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;

/// What a peer last said about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The highest level that the peer knows and allows.
    pub level_max: FeatureLevel,
    /// False while the peer is stopping or drained.
    pub accepts_leadership: bool,
    /// The version of the peer's copy of the catalog; 0 if it has none.
    pub catalog_version: u64,
    /// False while the peer's directory is empty and belongs to no cluster.
    pub founded: bool,
}

/// The connections between this node and its peers that have failed for some seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reachability {
    /// Peers that this node does not get through to. They may be down.
    pub silent: BTreeSet<NodeId>,
    /// Peers that reach this node, while it does not reach them.
    pub blocked_to: BTreeSet<NodeId>,
    /// Peers that this node reaches, while they do not reach it.
    pub blocked_from: BTreeSet<NodeId>,
    /// True if this node reaches peers, but none reaches it.
    pub is_unreachable: bool,
}

/// What a peer says in its gossip, or in its answer to that of this node.
pub(crate) struct PeerReport {
    pub(crate) status: PeerStatus,
    /// Random for each start of the peer; 0 from a program that does not tell.
    pub(crate) run: u64,
    pub(crate) leads: Leads,
}

/// The numbers of the groups that a node leads, each with its term.
pub(crate) type Leads = BTreeMap<u32, u64>;

/// The entry among a node's [`Leads`] that says that it has duties besides its groups. No group has this number, so
/// programs that do not know it pass over it, which they would not do for a new field of a gossip message.
const DUTIES: u32 = u32::MAX;

/// This node's view of its peers, as gossip has left it. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PeerView {
    inner: Arc<Inner>,
}

struct Inner {
    own: NodeId,
    observed: Mutex<Observations>,
    leaders: watch::Sender<BTreeMap<GroupId, Leadership>>,
    refusing: watch::Sender<BTreeSet<NodeId>>,
    reachability: watch::Sender<Reachability>,
    news: watch::Sender<()>,
    founded: watch::Sender<bool>,
}

#[derive(Default)]
struct Observations {
    contacts: BTreeMap<NodeId, Contact>,
    /// The groups that each node leads, this node included.
    leads: BTreeMap<NodeId, Leads>,
}

impl PeerView {
    pub(crate) fn new(own: NodeId) -> PeerView {
        let inner = Inner {
            own,
            observed: Mutex::default(),
            leaders: watch::Sender::default(),
            refusing: watch::Sender::default(),
            reachability: watch::Sender::default(),
            news: watch::Sender::default(),
            founded: watch::Sender::default(),
        };
        PeerView {
            inner: Arc::new(inner),
        }
    }

    /// A peer's gossip has arrived. That does not show that this node reaches it.
    pub(crate) fn received(&self, peer: NodeId, report: PeerReport) {
        let mut observed = self.lock();
        self.note(&mut observed, peer, report)
            .received(Instant::now());
        self.publish_contacts(&observed);
    }

    /// A peer has answered this node's gossip.
    pub(crate) fn answered(&self, peer: NodeId, report: PeerReport) {
        let mut observed = self.lock();
        self.note(&mut observed, peer, report)
            .concluded(Ok(()), Instant::now());
        self.publish_contacts(&observed);
    }

    /// A peer has not answered this node's gossip.
    pub(crate) fn missed(&self, peer: NodeId, miss: Miss) {
        let (mut observed, now) = (self.lock(), Instant::now());
        let contact = observed.contacts.entry(peer).or_default();
        contact.concluded(Err(miss), now);
        if !contact.only_gossip_arrives(now) && observed.leads.remove(&peer).is_some() {
            self.publish_leaders(&observed);
        }
        self.publish_contacts(&observed);
    }

    /// A node is no longer a peer.
    pub(crate) fn forget(&self, peer: NodeId) {
        let mut observed = self.lock();
        observed.contacts.remove(&peer);
        observed.leads.remove(&peer);
        self.publish_leaders(&observed);
        self.publish_contacts(&observed);
    }

    /// The peers that answered this node's last gossip.
    pub(crate) fn peers(&self) -> BTreeMap<NodeId, PeerStatus> {
        let status = |(peer, contact): (&NodeId, &Contact)| Some((*peer, contact.status()?));
        self.lock().contacts.iter().filter_map(status).into_tree()
    }

    /// True if a peer is among [`PeerView::peers`].
    pub(crate) fn answers(&self, peer: NodeId) -> bool {
        self.look(peer, Contact::status).flatten().is_some()
    }

    /// True while a peer's gossip arrives.
    pub(crate) fn gossip_arrives(&self, peer: NodeId) -> bool {
        self.look(peer, |it| it.gossip_arrives(Instant::now())) == Some(true)
    }

    /// When a peer's gossip or its answer last arrived.
    pub(crate) fn heard_at(&self, peer: NodeId) -> Option<Instant> {
        self.look(peer, Contact::heard_at).flatten()
    }

    /// True if a peer has missed more than a single exchange of gossip.
    pub(crate) fn is_missing(&self, peer: NodeId) -> bool {
        self.look(peer, |it| it.is_missing(Instant::now())) == Some(true)
    }

    /// The peers that answered less than `silence` ago, and with which no direction is blocked.
    pub(crate) fn up(&self, silence: Duration) -> BTreeSet<NodeId> {
        let now = Instant::now();
        self.lock().those(|it| it.is_up(silence, now))
    }

    /// Since when a peer has accepted leadership, without a restart; `None` if it last said that it does not.
    pub(crate) fn available_since(&self, peer: NodeId) -> Option<Instant> {
        self.look(peer, Contact::available_since).flatten()
    }

    /// Follows the peers that refused this node's last gossip.
    pub(crate) fn refusing(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.inner.refusing.subscribe()
    }

    pub(crate) fn reachability(&self) -> watch::Receiver<Reachability> {
        self.inner.reachability.subscribe()
    }

    /// Follows who says that it leads each group.
    pub(crate) fn leaders(&self) -> watch::Receiver<BTreeMap<GroupId, Leadership>> {
        self.inner.leaders.subscribe()
    }

    /// This node leads a group in a term, or with `None` does not.
    pub(crate) fn set_lead(&self, group: GroupId, term: Option<u64>) {
        let mut observed = self.lock();
        let leads = observed.leads.entry(self.inner.own).or_default();
        let before = match term {
            Some(term) => leads.insert(group.number(), term),
            None => leads.remove(&group.number()),
        };
        if before != term {
            self.publish_leaders(&observed);
            self.announce();
        }
    }

    /// See [`Groups::set_duties`](crate::Groups::set_duties).
    pub(crate) fn set_duties(&self, has_duties: bool) {
        self.set_lead(GroupId::from_number(DUTIES), has_duties.then_some(0));
    }

    /// True if a node answers, and says that it has duties.
    pub(crate) fn has_duties(&self, node: NodeId) -> bool {
        let observed = self.lock();
        (observed.leads.get(&node)).is_some_and(|leads| leads.contains_key(&DUTIES))
    }

    pub(crate) fn own_leads(&self) -> Leads {
        self.lock()
            .leads
            .get(&self.inner.own)
            .cloned()
            .unwrap_or_default()
    }

    /// Makes this node gossip with all peers now.
    pub(crate) fn announce(&self) {
        self.inner.news.send_replace(());
    }

    /// Follows [`PeerView::announce`].
    pub(crate) fn news(&self) -> watch::Receiver<()> {
        self.inner.news.subscribe()
    }

    /// This node belongs to a cluster, with or without a catalog.
    pub(crate) fn set_founded(&self) {
        self.inner.founded.send_replace(true);
    }

    pub(crate) fn is_founded(&self) -> bool {
        *self.inner.founded.borrow()
    }

    pub(crate) async fn founded(&self) {
        // `self` holds the sender, so this cannot fail.
        drop(
            self.inner
                .founded
                .subscribe()
                .wait_for(|founded| *founded)
                .await,
        );
    }

    fn look<T>(&self, peer: NodeId, look: impl FnOnce(&Contact) -> T) -> Option<T> {
        self.lock().contacts.get(&peer).map(look)
    }

    fn note<'h>(
        &self,
        observed: &'h mut Observations,
        peer: NodeId,
        report: PeerReport,
    ) -> &'h mut Contact {
        if observed.leads.get(&peer) != Some(&report.leads) {
            observed.leads.insert(peer, report.leads);
            self.publish_leaders(observed);
        }
        let contact = observed.contacts.entry(peer).or_default();
        contact.reported(report.status, report.run, Instant::now());
        contact
    }

    /// Derives all anew, so that nothing outlives its cause.
    fn publish_contacts(&self, observed: &Observations) {
        let now = Instant::now();
        let blocked_from = observed.those(|it| it.blocked() == Some(Direction::Inbound));
        let reachability = Reachability {
            silent: observed.those(|it| it.is_silent(now)),
            blocked_to: observed.those(|it| it.blocked() == Some(Direction::Outbound)),
            is_unreachable: !blocked_from.is_empty()
                && !observed.contacts.values().any(|it| it.gossip_arrives(now)),
            blocked_from,
        };
        publish(&self.inner.reachability, reachability);
        publish(&self.inner.refusing, observed.those(Contact::refuses));
    }

    fn publish_leaders(&self, observed: &Observations) {
        let mut leaders = BTreeMap::<GroupId, Leadership>::new();
        for (node, leads) in &observed.leads {
            for (&group, &term) in leads.range(..DUTIES) {
                let newest = leaders.entry(GroupId::from_number(group)).or_default();
                if newest.term <= term {
                    *newest = Leadership {
                        leader: Some(*node),
                        term,
                    };
                }
            }
        }
        self.inner.leaders.send_replace(leaders);
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.inner
            .observed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observations {
    fn those(&self, holds: impl Fn(&Contact) -> bool) -> BTreeSet<NodeId> {
        let found = self.contacts.iter().filter(|(_, contact)| holds(contact));
        found.map(|(peer, _)| *peer).into_tree()
    }
}

/// Wakes the receivers only if the value is new.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, now: T) {
    sender.send_if_modified(|known| std::mem::replace(known, now) != *known);
}
