//! All groups of a node: how they start and stop, and what they share.
//!
//! [`Groups`] is the crate's entry point. It owns the data directory, the log, the connections to peers and every
//! background task. `cluster.rs` has its methods for members and feature levels, and `full_disk.rs` those that keep it
//! from leading without disk space.
//!
//! # Starting
//!
//! 1. The configuration is checked, and `identify.rs` decides which cluster the directory belongs to. Nothing has been
//!    written yet, so a mistake leaves nothing behind.
//! 2. `start.rs` locks the directory and opens the log. A node that is to join does so now.
//! 3. Group 0 starts, and then each shard, on the thread that the host has for it. Each loads its newest snapshot, and
//!    openraft applies the log after it.
//! 4. The tasks start: gossip, the founding if that is still to do, the scheduling of moves, and the upkeep of this
//!    node's own entry in the catalog.
//!
//! Either all groups start or none does. The start does not wait for elections, which need the caller to serve
//! [`Groups::peer_service`] first.
//!
//! # Stopping
//!
//! A graceful stop is [`Groups::hand_over`], while the node still serves, and then [`Groups::shutdown`]. Neither is
//! needed for safety, since whatever was acknowledged is on disk; they spare callers an election. The node must also
//! stop when [`Groups::failed`] or [`Groups::removed`] resolves.

mod cluster;
mod error;
mod full_disk;
mod health;
mod identify;
mod start;

pub use self::error::StartError;
pub use self::health::Health;

use crate::consensus::Consensus;
use crate::consensus::leadership_gate::LeadershipGate;
use crate::membership::context::MemberContext;
use crate::membership::local_member::LocalMember;
use crate::shard::Group;
use crate::storage::identity::DataDir;
use crate::storage::log::LogStore;
use crate::transport::{Connections, PeerHandler};
use crate::{Config, Failure, Host, Identity, NodeId};
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use weir_admission::ShardId;
use weir_admission::lean::IntoTree as _;

/// Every group of this node. Cheap to clone.
#[derive(Clone)]
pub struct Groups {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) host: Host,
    pub(crate) identity: Identity,
    pub(crate) groups: Vec<Group>,
    /// The Raft group of the catalog, and then those of `groups`.
    pub(crate) consensus: Vec<Consensus>,
    pub(crate) context: MemberContext,
    pub(crate) local_member: LocalMember,
    pub(crate) gate: LeadershipGate,
    pub(crate) connections: Connections,
    pub(crate) failure: watch::Sender<Option<Failure>>,
    health: watch::Sender<Health>,
    /// Taken when the log is closed.
    pub(crate) log: Mutex<Option<LogStore>>,
    /// Locks the directory against other processes.
    pub(crate) _data_dir: DataDir,
    /// Everything that runs beside the cores; aborted on drop.
    pub(crate) tasks: Mutex<JoinSet<()>>,
}

impl Groups {
    /// Opens the data directory, initialises it if it is empty, and starts every group. Returns before leaders are
    /// elected, but only after the node has joined, if it is to: see [`JOIN_WITHIN`](crate::limits::JOIN_WITHIN).
    ///
    /// # Errors
    /// See [`StartError`]; then nothing keeps running.
    pub fn start(config: Config, host: Host) -> BoxFuture<'static, Result<Groups, StartError>> {
        // An `async fn` is compiled in each crate that awaits it, and this one holds all of openraft.
        Box::pin(start::start(config, host))
    }

    /// The disks, clocks, threads and network on which this node runs.
    pub fn host(&self) -> &Host {
        &self.inner.host
    }

    /// Which node of which cluster this is.
    pub fn identity(&self) -> &Identity {
        &self.inner.identity
    }

    /// Synced writes of the log, which all groups share, since the start; `None` once it is closed.
    pub fn log_syncs(&self) -> Option<u64> {
        let log = self.inner.log.lock();
        let log = log.unwrap_or_else(PoisonError::into_inner);
        log.as_ref().map(|log| log.stats().rounds)
    }

    /// The group of a shard; `None` if there is no such shard.
    pub fn group(&self, shard: ShardId) -> Option<&Group> {
        self.inner.groups.get(usize::try_from(shard.0).ok()?)
    }

    /// The group of every shard, in order, whether or not this node has [a replica](Group::is_replica).
    pub fn all(&self) -> impl Iterator<Item = &Group> {
        self.inner.groups.iter()
    }

    /// The service for peers. Mount it on the peer port with
    /// [`peer_server`](crate::peer_server)`().add_routes(..)`.
    pub fn peer_service(&self) -> tonic::service::Routes {
        let MemberContext {
            connections,
            gossip,
            catalog,
            ..
        } = self.inner.context.clone();
        let (groups, host) = (self.inner.consensus.clone(), self.host().clone());
        let handler = PeerHandler::new(connections, gossip, catalog, groups, host);
        tonic::service::Routes::new(handler.into_service())
    }

    /// Resolves when a group's core has died, the log can no longer be written, or the data directory turns out to be an old
    /// copy, or the cluster has a feature level that this program does not know. The process must exit then.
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
        self.update_campaigning();
        // A single-node cluster has no peers to hand over to; that is no failure.
        let alone = self.inner.connections.all().is_empty();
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
        self.update_campaigning();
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
        self.update_campaigning();
    }

    /// Peers that refuse this node, as a watch. They do if either side lost its data directory or if the nodes have
    /// different cluster configurations.
    pub fn refused_by(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.inner.connections.peer_view().refusing()
    }

    /// True while this node is drained.
    pub fn is_drained(&self) -> bool {
        self.inner.gate.is_drained()
    }

    fn update_campaigning(&self) {
        self.inner
            .consensus
            .iter()
            .for_each(Consensus::update_campaigning);
        // Peers give the lead only to a node that accepts it.
        self.inner.connections.peer_view().announce();
    }

    /// Transfers all leaderships, the catalog's too, and returns the shards that no other node has taken over.
    async fn hand_over_all(&self, within: Duration) -> Vec<ShardId> {
        let all = || self.inner.consensus.iter();
        let led: BTreeSet<_> = all()
            .filter(|group| group.leads())
            .map(Consensus::id)
            .into_tree();
        let was_led = |group: &&Consensus| led.contains(&group.id());
        let moves = futures::future::join_all(all().filter(was_led).map(Consensus::hand_over));
        // What is left tells whether it was in time.
        drop(tokio::time::timeout(within, moves).await);
        let is_kept =
            |group: &&Consensus| group.leads() || (was_led(group) && !group.is_led_by_other());
        all()
            .filter(is_kept)
            .filter_map(|group| group.id().shard().map(ShardId))
            .collect()
    }

    /// Stops every group and closes the log. Nothing is answered afterwards.
    pub async fn shutdown(&self) {
        self.inner.gate.stop();
        let mut tasks = std::mem::take(
            &mut *self
                .inner
                .tasks
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        );
        tasks.shutdown().await;
        let stops = self
            .inner
            .consensus
            .iter()
            .map(Consensus::raft)
            .map(|raft| async move { raft.shutdown().await });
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
        self.inner.local_member.save_seen().await;
    }
}
