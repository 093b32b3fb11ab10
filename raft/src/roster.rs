//! What this node has heard from the others, and what it tells them. Hints only: nothing here is replicated or stored.

use crate::catalog::GroupId;
use crate::{FeatureLevel, Leadership, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// What a peer last said about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The highest level that it knows and allows.
    pub level_max: FeatureLevel,
    /// False while it is stopping or drained.
    pub accepts_leadership: bool,
    /// The version of its copy of the catalog; 0 if it has none.
    pub catalog_version: u64,
    /// False while its directory is empty and belongs to no cluster.
    pub founded: bool,
}

/// The numbers of the groups that a node leads, each with its term.
pub(crate) type Leads = BTreeMap<u32, u64>;

/// The entry among a node's [`Leads`] that says that it has duties besides its groups. No group has this number, so
/// programs that do not know it pass over it, which they would not do for a new field of a greeting.
const DUTIES: u32 = u32::MAX;

/// See the module. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Roster {
    inner: Arc<Inner>,
}

struct Inner {
    own: NodeId,
    heard: Mutex<Heard>,
    leaders: watch::Sender<BTreeMap<GroupId, Leadership>>,
    news: watch::Sender<()>,
    founded: watch::Sender<bool>,
}

#[derive(Default)]
struct Heard {
    /// The peers that answer.
    status: BTreeMap<NodeId, PeerStatus>,
    /// Theirs, and this node's.
    leads: BTreeMap<NodeId, Leads>,
    /// When each peer was last heard.
    at: BTreeMap<NodeId, Instant>,
}

impl Roster {
    pub(crate) fn new(own: NodeId) -> Roster {
        let inner = Inner {
            own,
            heard: Mutex::default(),
            leaders: watch::Sender::default(),
            news: watch::Sender::default(),
            founded: watch::Sender::default(),
        };
        Roster {
            inner: Arc::new(inner),
        }
    }

    /// A peer has greeted or answered.
    pub(crate) fn heard(&self, peer: NodeId, status: PeerStatus, leads: Leads) {
        let mut heard = self.lock();
        heard.status.insert(peer, status);
        heard.at.insert(peer, Instant::now());
        if heard.leads.get(&peer) != Some(&leads) {
            heard.leads.insert(peer, leads);
            self.publish_leaders(&heard);
        }
    }

    /// A peer did not answer.
    pub(crate) fn missed(&self, peer: NodeId) {
        let mut heard = self.lock();
        heard.status.remove(&peer);
        if heard.leads.remove(&peer).is_some() {
            self.publish_leaders(&heard);
        }
    }

    /// A node is no longer a peer.
    pub(crate) fn forget(&self, peer: NodeId) {
        self.missed(peer);
        self.lock().at.remove(&peer);
    }

    /// The peers that answer.
    pub(crate) fn peers(&self) -> BTreeMap<NodeId, PeerStatus> {
        self.lock().status.clone()
    }

    /// The peers that were heard less than `silence` ago.
    pub(crate) fn heard_within(&self, silence: Duration) -> BTreeSet<NodeId> {
        let is_recent = |(peer, at): (&NodeId, &Instant)| (at.elapsed() < silence).then_some(*peer);
        self.lock().at.iter().filter_map(is_recent).collect()
    }

    /// Follows who says that it leads each group.
    pub(crate) fn leaders(&self) -> watch::Receiver<BTreeMap<GroupId, Leadership>> {
        self.inner.leaders.subscribe()
    }

    /// This node leads a group in a term, or with `None` does not.
    pub(crate) fn set_lead(&self, group: GroupId, term: Option<u64>) {
        let mut heard = self.lock();
        let leads = heard.leads.entry(self.inner.own).or_default();
        let before = match term {
            Some(term) => leads.insert(group.number(), term),
            None => leads.remove(&group.number()),
        };
        if before != term {
            self.publish_leaders(&heard);
            self.announce();
        }
    }

    /// See [`Groups::set_duties`](crate::Groups::set_duties).
    pub(crate) fn set_duties(&self, has_duties: bool) {
        self.set_lead(GroupId::from_number(DUTIES), has_duties.then_some(0));
    }

    /// True if a node answers, and says that it has duties.
    pub(crate) fn has_duties(&self, node: NodeId) -> bool {
        let heard = self.lock();
        (heard.leads.get(&node)).is_some_and(|leads| leads.contains_key(&DUTIES))
    }

    pub(crate) fn own_leads(&self) -> Leads {
        self.lock()
            .leads
            .get(&self.inner.own)
            .cloned()
            .unwrap_or_default()
    }

    /// Makes this node greet all peers now.
    pub(crate) fn announce(&self) {
        self.inner.news.send_replace(());
    }

    /// Follows [`Roster::announce`].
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

    fn publish_leaders(&self, heard: &Heard) {
        let mut leaders = BTreeMap::<GroupId, Leadership>::new();
        for (node, leads) in &heard.leads {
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

    fn lock(&self) -> MutexGuard<'_, Heard> {
        self.inner
            .heard
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
