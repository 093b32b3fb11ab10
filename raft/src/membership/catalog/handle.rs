//! Reads and changes the catalog from any node.

use super::recorder::Recorder;
use super::state::Change;
use super::{Answer, Audit, AuditRecord, Catalog, CatalogCopy, CatalogMachine, Request, codec};
use crate::consensus::Consensus;
use crate::limits::{
    ACCESS_BYTES, AUDITS_AT_ONCE, CATALOG_BYTES, CATALOG_RETRY_AFTER, CATALOG_WITHIN, CONTACT_EVERY,
};
use crate::membership::placement::weigh::Meter;
use crate::transport::{Connections, Method};
use crate::{Host, Leadership, NodeId};
use futures::TryFutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use weir_admission::ShardId;

/// Why the catalog was not read or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// The cluster's feature level has no catalog. Nothing happened.
    #[error("this needs feature level 3: upgrade every node, then run `weir ctl upgrade`")]
    Absent,
    /// No leader of group 0 answered within [`CATALOG_WITHIN`]. Nothing happened.
    #[error(
        "the nodes that keep the catalog have no quorum; nothing was changed. Start those that `weir ctl status` shows as \
         down; a majority that is lost for good takes `weir recover`"
    )]
    NoQuorum,
    /// The change was sent, but not confirmed within [`CATALOG_WITHIN`].
    #[error(
        "the change was not confirmed in time, and may still take effect; see `weir ctl audit` before you repeat it"
    )]
    Unknown,
    /// The changed catalog breaks this rule. Nothing happened.
    #[error("{0}")]
    Invalid(String),
}

/// The catalog, as one node reaches it. Cheap to clone.
#[derive(Clone)]
pub struct CatalogHandle {
    inner: Arc<Inner>,
}

struct Inner {
    consensus: Consensus,
    machine: CatalogMachine,
    connections: Connections,
    host: Host,
    /// Held during an update, so that those of one node do not conflict with each other.
    updating: Mutex<()>,
    recorder: Recorder,
    meter: Meter,
}

impl CatalogHandle {
    pub(crate) fn new(
        consensus: Consensus,
        machine: CatalogMachine,
        connections: Connections,
        host: Host,
    ) -> CatalogHandle {
        let updating = Mutex::new(());
        CatalogHandle {
            inner: Arc::new(Inner {
                consensus,
                machine,
                connections,
                host,
                updating,
                recorder: Recorder::new(),
                meter: Meter::new(),
            }),
        }
    }

    /// This node's copy, which lags by a round trip, or for as long as the node is cut off. `None` below
    /// [`FeatureLevel::CATALOG`](crate::FeatureLevel::CATALOG) and until the cluster is [founded](crate::Groups::founded).
    pub fn get(&self) -> Option<Arc<Catalog>> {
        self.copy().get()
    }

    /// True if a peer that answers has a newer version than this node.
    pub fn is_behind(&self) -> bool {
        let (own, peers) = (
            self.copy().version(),
            self.inner.connections.peer_view().peers(),
        );
        peers.values().any(|peer| peer.catalog_version > own)
    }

    /// Follows [`CatalogHandle::get`].
    pub fn watch(&self) -> watch::Receiver<Option<Arc<Catalog>>> {
        self.copy().watch()
    }

    /// Follows the leader of group 0.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.consensus.leadership()
    }

    /// A linearizable read: sees every change that was confirmed before the call.
    ///
    /// # Errors
    /// `Absent` or `NoQuorum`.
    pub async fn read(&self) -> Result<Arc<Catalog>, CatalogError> {
        self.read_by(deadline()).await
    }

    /// Changes the catalog, plans the placement anew, and adds to the trail what `edit` returns, all in one step. `edit` gets
    /// the newest version, and runs again if another change comes first. If it changes nothing, nothing is written.
    ///
    /// # Errors
    /// The outer one is a [`CatalogError`], the inner one that of `edit`.
    pub async fn update<E>(
        &self,
        mut edit: impl FnMut(&mut Catalog) -> Result<Option<Audit>, E>,
    ) -> Result<Result<Arc<Catalog>, E>, CatalogError> {
        let deadline = deadline();
        let turn = timeout_at(deadline, self.inner.updating.lock()).await;
        let _turn = turn.map_err(|_| CatalogError::NoQuorum)?;
        loop {
            let current = self.read_by(deadline).await?;
            let mut next = Catalog::clone(&current);
            let audit = match edit(&mut next) {
                Ok(audit) => audit,
                Err(refused) => return Ok(Err(refused)),
            };
            if next == *current {
                return Ok(Ok(current));
            }
            if next.level < current.level {
                let rule = "a feature level never goes back";
                return Err(CatalogError::Invalid(rule.to_owned()));
            }
            next.version = current.version + 1;
            if let Some(written) = self.replace(next, audit, deadline).await? {
                return Ok(Ok(written));
            }
        }
    }

    /// Adds to the trail what was done outside the catalog, [`AUDITS_AT_ONCE`] to a log entry, which concurrent callers share.
    ///
    /// # Errors
    /// `Absent` or `Unknown`.
    pub async fn record(&self, audits: Vec<Audit>) -> Result<(), CatalogError> {
        self.present(deadline()).await?;
        for audits in audits.chunks(AUDITS_AT_ONCE) {
            let recorded = timeout_at(deadline(), self.inner.recorder.record(audits.to_vec()));
            recorded.await.map_err(|_| CatalogError::Unknown)??;
        }
        Ok(())
    }

    /// Up to `most` records with numbers below `before`, the newest first; fewer if they exceed
    /// [`TRAIL_PAGE_BYTES`](crate::limits::TRAIL_PAGE_BYTES), and none only if there are none. Linearizable.
    ///
    /// # Errors
    /// `Absent` or `NoQuorum`.
    pub async fn trail(&self, before: u64, most: usize) -> Result<Vec<AuditRecord>, CatalogError> {
        let deadline = deadline();
        self.present(deadline).await?;
        let Answer::Trail(page) = self.ask(Request::Trail { before, most }, deadline).await else {
            return Err(CatalogError::NoQuorum);
        };
        Ok(page)
    }

    /// Counts operations that this node has decided as the leader of a shard. Shards are placed by these counts.
    pub fn count_operations(&self, shard: ShardId, operations: usize) {
        self.inner.meter.add(shard, operations);
    }

    /// What a node has [counted](CatalogHandle::count_operations) since it started, by shard; `None` if it does not answer.
    pub(crate) async fn operations_of(&self, node: NodeId) -> Option<Vec<u64>> {
        let Answer::Operations(counts) = self.ask_node(node, &Request::Operations).await? else {
            return None;
        };
        Some(counts)
    }

    /// Writes the first version; false if another node was faster. Either way this node has a copy afterwards.
    pub(crate) async fn create(&self, first: Catalog, audit: Audit) -> Result<bool, CatalogError> {
        let deadline = deadline();
        let written = self.replace(first, Some(audit), deadline).await?;
        timeout_at(deadline, self.copy().arrived())
            .await
            .map_err(|_| CatalogError::Unknown)?;
        Ok(written.is_some())
    }

    /// Answers a request of this node or a peer.
    pub(crate) async fn answer(&self, request: Request) -> Answer {
        if matches!(request, Request::Operations) {
            return Answer::Operations(self.inner.meter.read());
        }
        let Inner {
            consensus, machine, ..
        } = &*self.inner;
        let _awake = consensus.keep_awake();
        let answer = timeout(
            consensus.lease() + consensus.commit_syncs(),
            request.perform(&consensus.raft(), machine),
        )
        .await;
        answer.ok().flatten().unwrap_or(Answer::Unavailable)
    }

    /// Copies every version that group 0 applies on this node. The leader tells the others at once.
    pub(crate) async fn follow(self) {
        while let Some(newer) = self.inner.machine.newer_than(self.copy().version()).await {
            let version = newer.version;
            self.copy().adopt(Arc::new(newer)).await;
            if self.copy().version() < version {
                sleep(CONTACT_EVERY).await;
            } else if self.inner.consensus.leads() {
                self.inner.connections.peer_view().announce();
            }
        }
    }

    /// Writes what is [recorded](CatalogHandle::record), for as long as the node runs.
    pub(crate) async fn write_records(self) {
        let write = |audits| self.write(None, audits, deadline()).map_ok(drop);
        self.inner.recorder.run(write).await;
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        &self.inner.consensus
    }

    fn copy(&self) -> &CatalogCopy {
        self.inner.connections.catalog()
    }

    /// This node's copy, once it is known whether the cluster has a catalog.
    async fn present(&self, deadline: Instant) -> Result<Arc<Catalog>, CatalogError> {
        let founded = timeout_at(deadline, self.inner.connections.peer_view().founded()).await;
        founded.map_err(|_| CatalogError::NoQuorum)?;
        if self.get().is_none() && self.is_behind() {
            let arrived = timeout_at(deadline, self.copy().arrived()).await;
            arrived.map_err(|_| CatalogError::NoQuorum)?;
        }
        self.get().ok_or(CatalogError::Absent)
    }

    async fn read_by(&self, deadline: Instant) -> Result<Arc<Catalog>, CatalogError> {
        let own = self.present(deadline).await?;
        let Answer::Read(newer) = self
            .ask(Request::Read { known: own.version }, deadline)
            .await
        else {
            return Err(CatalogError::NoQuorum);
        };
        let newest = newer.map_or(own, Arc::from);
        self.copy().adopt(Arc::clone(&newest)).await;
        Ok(newest)
    }

    /// Writes the next version; `None` if another change came first.
    async fn replace(
        &self,
        mut next: Catalog,
        audit: Option<Audit>,
        deadline: Instant,
    ) -> Result<Option<Arc<Catalog>>, CatalogError> {
        if next.access.len() > ACCESS_BYTES {
            let bytes = next.access.len();
            return Err(CatalogError::Invalid(format!(
                "the access policy must have at most {ACCESS_BYTES} bytes, would have {bytes}"
            )));
        }
        next.plan().map_err(CatalogError::Invalid)?;
        if !codec::encode(&next).is_ok_and(|stored| stored.len() <= CATALOG_BYTES) {
            return Err(CatalogError::Invalid(format!(
                "the catalog must have at most {CATALOG_BYTES} bytes"
            )));
        }
        if !self
            .write(
                Some(Box::new(next.clone())),
                Vec::from_iter(audit),
                deadline,
            )
            .await?
        {
            return Ok(None);
        }
        let next = Arc::new(next);
        self.copy().adopt(Arc::clone(&next)).await;
        Ok(Some(next))
    }

    /// Writes a new catalog, audits or both through group 0. Returns false if another change came first.
    async fn write(
        &self,
        catalog: Option<Box<Catalog>>,
        audits: Vec<Audit>,
        deadline: Instant,
    ) -> Result<bool, CatalogError> {
        let host = &self.inner.host;
        let change = Change {
            id: host.random.draw(),
            catalog,
            node: self.inner.consensus.node(),
            at_us: u64::try_from((host.wall)().as_micros()).unwrap_or(u64::MAX),
            audits: audits.into_iter().map(Audit::bounded).collect(),
        };
        match self.ask(Request::Write(change), deadline).await {
            Answer::Written => Ok(true),
            Answer::Conflict => Ok(false),
            Answer::Unavailable | Answer::Read(_) | Answer::Trail(_) | Answer::Operations(_) => {
                Err(CatalogError::Unknown)
            }
        }
    }

    /// Asks whoever leads group 0, until one answers.
    // Boxed, so that crates that await it do not compile openraft again.
    fn ask(&self, request: Request, deadline: Instant) -> BoxFuture<'_, Answer> {
        let asking = async move {
            loop {
                match self.ask_once(&request).await {
                    Some(Answer::Unavailable) | None => sleep(CATALOG_RETRY_AFTER).await,
                    Some(answer) => return answer,
                }
            }
        };
        Box::pin(async move {
            timeout_at(deadline, asking)
                .await
                .unwrap_or(Answer::Unavailable)
        })
    }

    async fn ask_once(&self, request: &Request) -> Option<Answer> {
        let leader = self.inner.consensus.route().leader?;
        self.ask_node(leader, request).await
    }

    async fn ask_node(&self, node: NodeId, request: &Request) -> Option<Answer> {
        let Inner {
            consensus,
            connections,
            ..
        } = &*self.inner;
        if node == consensus.node() {
            return Some(self.answer(request.clone()).await);
        }
        connections
            .to(node)
            .ok()?
            .call(
                Method::Catalog,
                consensus.id(),
                request,
                2 * consensus.lease() + consensus.commit_syncs(),
            )
            .await
            .ok()
    }
}

fn deadline() -> Instant {
    Instant::now() + CATALOG_WITHIN
}
