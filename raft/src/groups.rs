//! All groups of a node: start, stop, and what they share.

use crate::group::Group;
use crate::identity::DataDir;
use crate::leadership_gate::LeadershipGate;
use crate::log::LogStore;
use crate::peer::{Links, PeerHandler};
use crate::start::{self, StartError};
use crate::{Config, Failure, Host, Identity, NodeId};
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use weir_admission::ShardId;

/// Every group of this node. Cheap to clone.
#[derive(Clone)]
pub struct Groups {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) host: Host,
    pub(crate) identity: Identity,
    pub(crate) groups: Vec<Group>,
    pub(crate) peers: PeerHandler,
    pub(crate) gate: LeadershipGate,
    pub(crate) links: Links,
    pub(crate) failure: watch::Sender<Option<Failure>>,
    /// Taken when the log is closed.
    pub(crate) log: Mutex<Option<LogStore>>,
    /// Locks the directory against other processes.
    pub(crate) _data_dir: DataDir,
    /// Contacts peers that are not known yet; aborted on drop.
    pub(crate) _contacting: JoinSet<()>,
}

impl Groups {
    /// Opens the data directory, initialises it if it is empty, and starts every group. Returns before leaders are
    /// elected.
    ///
    /// # Errors
    /// See [`StartError`]; then nothing keeps running.
    pub fn start(config: Config, host: Host) -> BoxFuture<'static, Result<Groups, StartError>> {
        // An `async fn` is compiled in each crate that awaits it, and this one holds all of openraft.
        Box::pin(start::start(config, host))
    }

    /// What this node runs on.
    pub fn host(&self) -> &Host {
        &self.inner.host
    }

    /// Which node of which cluster this is.
    pub fn identity(&self) -> &Identity {
        &self.inner.identity
    }

    /// The group of a shard; `None` if there is no such shard.
    pub fn group(&self, shard: ShardId) -> Option<&Group> {
        self.inner.groups.get(usize::try_from(shard.0).ok()?)
    }

    /// Every group, in order of shard.
    pub fn all(&self) -> impl Iterator<Item = &Group> {
        self.inner.groups.iter()
    }

    /// The service for peers. Mount it on the peer port with
    /// [`peer_server`](crate::peer_server)`().add_routes(..)`.
    pub fn peer_service(&self) -> tonic::service::Routes {
        tonic::service::Routes::new(self.inner.peers.clone().into_service())
    }

    /// Resolves when a group's core has died or the log can no longer be written. The process must exit then.
    pub async fn failed(&self) -> Failure {
        let mut failure = self.inner.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await;
        match failed.ok().and_then(|failed| failed.clone()) {
            Some(failure) => failure,
            None => std::future::pending().await,
        }
    }

    /// Transfers leadership of all shards to other nodes and accepts none from now on, for a graceful stop. Gives
    /// up after `within`; the others then elect leaders themselves.
    pub async fn hand_over(&self, within: Duration) {
        self.inner.gate.stop();
        self.campaign(false);
        // A single-node cluster has no peers to hand over to; that is no failure.
        let alone = self.inner.links.is_empty();
        if !alone && !self.hand_over_all(within).await.is_empty() {
            tracing::warn!("not every shard was handed over in time");
        }
    }

    /// Transfers leadership of all shards to other nodes and accepts none until [`Groups::undrain`] or a restart.
    /// The node keeps voting and storing the log, but does not campaign: if another node fails meanwhile, this one
    /// cannot take its place. A drain is not stored, so that no node is left drained by accident.
    ///
    /// # Errors
    /// The shards that no other node took over `within` the given time. The node is not drained then.
    pub async fn drain(&self, within: Duration) -> Result<(), Vec<ShardId>> {
        self.inner.gate.set_drained(true);
        self.campaign(false);
        let kept = self.hand_over_all(within).await;
        if kept.is_empty() {
            return Ok(());
        }
        self.undrain();
        Err(kept)
    }

    /// Lets a drained node lead again. The balancer moves leaders back.
    pub fn undrain(&self) {
        self.inner.gate.set_drained(false);
        self.campaign(!self.inner.gate.is_stopping());
    }

    /// Peers that refuse this node, as a watch. They do if either side lost its data directory or if the nodes have
    /// different cluster configurations.
    pub fn refused_by(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.inner.links.refusing()
    }

    /// True while this node is drained.
    pub fn is_drained(&self) -> bool {
        self.inner.gate.is_drained()
    }

    fn campaign(&self, campaign: bool) {
        for group in self.all() {
            group.raft().runtime_config().elect(campaign);
        }
    }

    /// Transfers all leaderships, and returns the shards that no other node has taken over.
    async fn hand_over_all(&self, within: Duration) -> Vec<ShardId> {
        let led: BTreeSet<ShardId> = self
            .all()
            .filter(|group| group.leads())
            .map(Group::shard)
            .collect();
        let was_led = |group: &&Group| led.contains(&group.shard());
        let moves = futures::future::join_all(self.all().filter(was_led).map(Group::hand_over));
        // What is left tells whether it was in time.
        drop(tokio::time::timeout(within, moves).await);
        let is_kept =
            |group: &&Group| group.leads() || (was_led(group) && !group.is_led_by_other());
        self.all().filter(is_kept).map(Group::shard).collect()
    }

    /// Stops every group and closes the log. Nothing is answered afterwards.
    pub async fn shutdown(&self) {
        self.inner.gate.stop();
        let stops = self.all().map(|group| group.raft().shutdown());
        for stopped in futures::future::join_all(stops).await {
            if let Err(error) = stopped {
                tracing::warn!(%error, "a group did not stop cleanly");
            }
        }
        let log = self
            .inner
            .log
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(log) = log
            && let Err(failure) = log.close().await
        {
            tracing::warn!(%failure, "the log did not close cleanly");
        }
    }
}
