//! Every node greets every other twice a second, and at once when it has news.
//!
//! Greetings carry what must spread without a quorum: who is up, who leads the groups of which a node has no replica, new
//! addresses, and that there is a newer catalog, which the receiver then fetches.

use crate::consensus::leadership_gate::LeadershipGate;
use crate::limits::{
    CONTACT_WITHIN, FOUNDING_CONTESTED_WITHIN, GREET_APART, GREET_EVERY, PEER_RETRY_AFTER,
    SEEK_EVERY,
};
use crate::membership::catalog::{Catalog, GroupId, MemberState, Profile};
use crate::membership::dismissal::Dismissal;
use crate::membership::fencing::known_peers::PeerRefused;
use crate::membership::peer_view::{Leads, Miss, PeerStatus, Said};
use crate::transport::connection::is_from_transport;
use crate::transport::contact_log::{MissLog, log_blocks};
use crate::transport::envelope::ANY_NODE;
use crate::transport::{Link, Links, Method, body};
use crate::{Config, FeatureLevel, NodeId};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use weir_proto::peer::v1::Envelope;

/// What a node tells another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Greeting {
    pub(crate) status: PeerStatus,
    /// Its peer address.
    pub(crate) address: String,
    pub(crate) leads: Leads,
    /// Where it reaches peers that are not at their address in the catalog. If most nodes move at once, they need this to
    /// form the quorum that can change it.
    pub(crate) moved: BTreeMap<NodeId, String>,
}

/// The answer to a greeting.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Welcome {
    Member(Greeting),
    /// The greeter has an empty directory, and its id is invited: it should join.
    Invited,
    Dismissed(Dismissal),
}

/// A [`Welcome`] that this node has taken in.
enum Reply {
    Member(Said),
    Invited,
    Dismissed,
}

/// Greets, and answers greetings. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Greeter {
    links: Links,
    config: Arc<Config>,
    gate: LeadershipGate,
    /// The node that last named a newer catalog, and its address.
    ahead: watch::Sender<Option<(NodeId, String)>>,
    dismissed: watch::Sender<Option<Dismissal>>,
    /// When this node started, if it did so empty and as the only founder.
    founded_alone: Option<Instant>,
}

impl Greeter {
    /// Also links the members.
    pub(crate) fn new(links: Links, config: Arc<Config>, gate: LeadershipGate) -> Greeter {
        let founds_alone = config.members.len() == 1 && !links.roster().is_founded();
        let greeter = Greeter {
            founded_alone: founds_alone.then(Instant::now),
            links,
            config,
            gate,
            ahead: watch::Sender::default(),
            dismissed: watch::Sender::default(),
        };
        for (peer, address) in greeter.addresses() {
            greeter.links.set(peer, &address);
        }
        greeter
    }

    /// The members that have joined, by the catalog or else the configuration.
    pub(crate) fn members(&self) -> BTreeMap<NodeId, Profile> {
        let Some(catalog) = self.links.catalog().get() else {
            return self.config.members.clone();
        };
        let mut members: BTreeMap<_, _> = catalog
            .joined()
            .map(|(node, member)| (node, member.profile.clone()))
            .collect();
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

    /// Greets for as long as the node runs.
    pub(crate) async fn run(self) {
        tokio::join!(
            self.follow_members(),
            self.fetch_catalogs(),
            self.seek_peers(),
            log_blocks(&self.links, self.config.profile().peer)
        );
    }

    /// Greets all peers now. Returns the addresses of those that say that this node is invited.
    pub(crate) async fn greet_all(&self, within: Duration) -> Vec<String> {
        let greet = async |link: Link| {
            let is_invited = matches!(self.greet(&link, within).await, Ok(true));
            is_invited.then(|| link.address.to_string())
        };
        join_all(self.links.all().into_iter().map(greet))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Answers a greeting.
    pub(crate) fn welcome(&self, envelope: &Envelope) -> Result<Welcome, Status> {
        self.links
            .me()
            .check_cluster(envelope)
            .inspect_err(|_| self.give_way(envelope))?;
        if envelope.to != ANY_NODE.0 {
            self.links.me().check_receiver(envelope)?;
        }
        let greeting: Greeting = body::decode(envelope.version, &envelope.body)?;
        let status = greeting.status;
        match self.hear(envelope, greeting) {
            Ok(said) => {
                self.greeted(envelope, said);
                Ok(Welcome::Member(self.greeting()))
            }
            Err(refused) => verdict(&refused, status, self.links.catalog().get().as_deref())
                .ok_or_else(|| refused.into()),
        }
    }

    /// Notes a member's greeting. If it did not answer before, it may have just started, and is greeted back at once.
    fn greeted(&self, envelope: &Envelope, said: Said) {
        let (peer, roster) = (NodeId(envelope.from), self.links.roster());
        // One that seeks has found this node, but not at the address that it has for it.
        if envelope.to != ANY_NODE.0 {
            roster.greeted(peer, said);
        }
        if let Ok(link) = self.links.to(peer)
            && !roster.answers(peer)
        {
            link.greet_now();
        }
    }

    /// A sole founder that has lost its directory has nobody to ask, and founds again. It learns of that when the nodes that
    /// had joined it greet it as one of theirs. It must not stay: their clients come to its address too.
    fn give_way(&self, foreign: &Envelope) {
        let me = self.links.me();
        let is_new = self
            .founded_alone
            .is_some_and(|at| at.elapsed() < FOUNDING_CONTESTED_WITHIN);
        if is_new && foreign.cluster_id == me.lineage && foreign.to == me.node.0 {
            self.dismissed.send_replace(Some(Dismissal::FoundedAgain));
        }
    }

    /// The peers' addresses, by [`Greeter::members`].
    fn addresses(&self) -> BTreeMap<NodeId, String> {
        let peers = self
            .members()
            .into_iter()
            .filter(|(node, _)| *node != self.config.node);
        peers.map(|(node, profile)| (node, profile.peer)).collect()
    }

    fn greeting(&self) -> Greeting {
        let (roster, catalog) = (self.links.roster(), self.links.catalog().get());
        let answering = roster.peers();
        let has_moved = |link: &Link| {
            let member = catalog
                .as_ref()
                .and_then(|catalog| catalog.members.get(&link.to));
            answering.contains_key(&link.to)
                && member.is_some_and(|member| member.profile.peer != *link.address)
        };
        Greeting {
            status: PeerStatus {
                level_max: self.config.feature_level_max,
                accepts_leadership: self.gate.accepts_leadership(),
                catalog_version: catalog.as_ref().map_or(0, |catalog| catalog.version),
                founded: roster.is_founded() || catalog.is_some(),
            },
            address: self.config.profile().peer,
            leads: roster.own_leads(),
            moved: self
                .links
                .all()
                .into_iter()
                .filter(has_moved)
                .map(|link| (link.to, link.address.to_string()))
                .collect(),
        }
    }

    /// Follows the addresses and the catalog that a greeting from this cluster names, and returns the rest.
    fn hear(&self, envelope: &Envelope, greeting: Greeting) -> Result<Said, PeerRefused> {
        let checked = self.links.me().check_sender(envelope);
        let version = self.links.catalog().version();
        // A node that was away may know none of today's members. The drawn id, which it has if it has any version, tells it
        // whose catalog to trust.
        if greeting.status.catalog_version > version && (checked.is_ok() || version > 0) {
            self.ahead
                .send_replace(Some((NodeId(envelope.from), greeting.address.clone())));
        }
        let peer = checked?;
        self.links.set(peer, &greeting.address);
        for (other, address) in greeting.moved {
            if self.links.to(other).is_ok() && !self.links.roster().answers(other) {
                self.links.set(other, &address);
            }
        }
        Ok(Said {
            status: greeting.status,
            run: envelope.run,
            leads: greeting.leads,
        })
    }

    /// Greets one peer, and notes the result; true if it says that this node is invited.
    async fn greet(&self, link: &Link, within: Duration) -> Result<bool, Status> {
        let answer = link
            .send(Method::Greet, GroupId::Catalog, &self.greeting(), within)
            .await;
        link.heard(&answer);
        let reply = match answer {
            // As in `check_answer`, so that a refusal by this node is not mistaken for one by the peer.
            Ok(envelope) => self
                .take_answer(&envelope)
                .map_err(|status| Status::aborted(status.message())),
            Err(status) if status.code() == Code::Unimplemented => {
                self.greet_older(link, within).await
            }
            Err(status) => Err(status),
        };
        let (roster, is_invited) = (self.links.roster(), matches!(reply, Ok(Reply::Invited)));
        match reply {
            _ if !self.links.is_current(link) => {}
            Ok(Reply::Member(said)) => roster.answered(link.to, said),
            Ok(Reply::Invited | Reply::Dismissed) => roster.missed(link.to, Miss::Unusable),
            Err(status) => {
                roster.missed(link.to, link.miss(&status));
                // Whatever answers keeps the connection alive, also when the address has long led elsewhere.
                if !is_from_transport(&status) {
                    self.links.reconnect(link.to);
                }
                return Err(status);
            }
        }
        Ok(is_invited)
    }

    fn take_answer(&self, envelope: &Envelope) -> Result<Reply, Status> {
        self.links.me().check_cluster(envelope)?;
        Ok(match body::decode(envelope.version, &envelope.body)? {
            Welcome::Member(greeting) => Reply::Member(self.hear(envelope, greeting)?),
            Welcome::Invited => Reply::Invited,
            Welcome::Dismissed(why) => {
                self.dismissed.send_replace(Some(why));
                Reply::Dismissed
            }
        })
    }

    /// Asks a program that knows no greetings what it can tell.
    async fn greet_older(&self, link: &Link, within: Duration) -> Result<Reply, Status> {
        let status = PeerStatus {
            accepts_leadership: link.takes_lead(within).await?,
            level_max: FeatureLevel(link.newest_rules(within).await?),
            catalog_version: 0,
            founded: true,
        };
        let said = || Said {
            status,
            run: 0,
            leads: Leads::new(),
        };
        // That it sends none says nothing about its way to this node.
        self.links.roster().greeted(link.to, said());
        Ok(Reply::Member(said()))
    }

    /// Keeps a link and a task for each peer.
    async fn follow_members(&self) {
        let mut changes = self.links.catalog().watch();
        let mut tasks = JoinSet::new();
        let mut greeted = BTreeMap::<NodeId, (String, AbortHandle)>::new();
        loop {
            let addresses = self.addresses();
            for (_, (_, task)) in greeted.extract_if(.., |peer, (address, _)| {
                addresses.get(peer) != Some(address)
            }) {
                task.abort();
            }
            for gone in self
                .links
                .all()
                .iter()
                .filter(|link| !addresses.contains_key(&link.to))
            {
                self.links.remove(gone.to);
            }
            for (peer, address) in addresses {
                greeted.entry(peer).or_insert_with(|| {
                    self.links.set(peer, &address);
                    (address, tasks.spawn(self.clone().keep_greeting(peer)))
                });
            }
            while tasks.try_join_next().is_some() {}
            drop(changes.changed().await);
        }
    }

    async fn keep_greeting(self, peer: NodeId) {
        let (mut news, mut log) = (self.links.roster().news(), MissLog::default());
        while let Ok(link) = self.links.to(peer) {
            news.mark_unchanged();
            let greeted = self.greet(&link, CONTACT_WITHIN).await;
            log.note(&link, greeted.err());
            sleep(GREET_APART).await;
            tokio::select! {
                biased;
                () = link.greeting_due() => {}
                _ = news.changed() => {}
                () = sleep(GREET_EVERY - GREET_APART) => {}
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
            .links
            .to(node)
            .ok()
            .filter(|link| *link.address == *address);
        let link = known.or_else(|| self.links.to_stranger(node, address))?;
        let copy = self.links.catalog();
        let answer = link
            .send(
                Method::Fetch,
                GroupId::Catalog,
                &copy.version(),
                2 * CONTACT_WITHIN,
            )
            .await
            .ok()?;
        self.links.me().check_cluster(&answer).ok()?;
        if let Some(newer) = body::decode::<Option<Catalog>>(answer.version, &answer.body).ok()? {
            copy.adopt(Arc::new(newer)).await;
        }
        Some(())
    }

    /// While a peer is missing, greets whoever is at the other addresses of the configuration, and after a move at
    /// those of the catalog.
    async fn seek_peers(&self) {
        let own = self.config.profile().peer;
        loop {
            let (links, answering) = (self.links.all(), self.links.roster().peers());
            if answering.len() < links.len() {
                let is_reached = |address: &str| {
                    links
                        .iter()
                        .any(|link| *link.address == *address && answering.contains_key(&link.to))
                };
                let has_moved = |(node, profile): &(&NodeId, &Profile)| {
                    self.links
                        .to(**node)
                        .is_ok_and(|link| *link.address != profile.peer)
                };
                let moved = self
                    .config
                    .members
                    .iter()
                    .filter(has_moved)
                    .map(|(_, profile)| &profile.peer);
                let mut seeds = self.addresses_before_move();
                seeds.extend(moved.chain(&self.config.join).cloned());
                seeds.retain(|address| *address != own && !is_reached(address));
                join_all(seeds.iter().map(|address| self.seek(address))).await;
            }
            sleep(SEEK_EVERY).await;
        }
    }

    /// All addresses in the catalog, if this node's own is out of date there: the members may have swapped them.
    fn addresses_before_move(&self) -> BTreeSet<String> {
        let own = self.config.profile().peer;
        let catalog = self.links.catalog().get().filter(|catalog| {
            let entry = catalog.members.get(&self.config.node);
            entry.is_some_and(|entry| entry.profile.peer != own)
        });
        let members = catalog.iter().flat_map(|catalog| catalog.joined());
        members.map(|(_, it)| it.profile.peer.clone()).collect()
    }

    /// Whoever answers tells its address, at which it is then greeted like any peer.
    async fn seek(&self, address: &str) -> Option<Reply> {
        let link = self.links.to_stranger(ANY_NODE, address)?;
        let answer = link
            .send(
                Method::Greet,
                GroupId::Catalog,
                &self.greeting(),
                CONTACT_WITHIN,
            )
            .await;
        self.take_answer(&answer.ok()?).ok()
    }
}

/// What a refused node should do, if this node knows.
fn verdict(
    refused: &PeerRefused,
    status: PeerStatus,
    catalog: Option<&Catalog>,
) -> Option<Welcome> {
    let peer = match refused {
        PeerRefused::OldCopy(_) => return Some(Welcome::Dismissed(Dismissal::OldCopy)),
        PeerRefused::NoMember(peer) | PeerRefused::Replaced { peer, .. } => peer,
        PeerRefused::NoDirectory | PeerRefused::NotRecorded { .. } => return None,
    };
    let catalog = catalog?;
    let member = catalog.members.get(peer);
    // It was a member in its version, and is none in a later one. A founder's id has had no other holder.
    let is_gone = member.is_none_or(|member| {
        !member.has_joined() || (!member.founder && matches!(refused, PeerRefused::Replaced { .. }))
    });
    if is_gone && status.founded && status.catalog_version <= catalog.version {
        return Some(Welcome::Dismissed(Dismissal::Removed));
    }
    (!status.founded && matches!(member?.state, MemberState::Invited { .. }))
        .then_some(Welcome::Invited)
}
