//! This node as the branch of its region: it serves workers for targets whose leader may be far away.
//!
//! The handler gives [`Branches`] the checked requests of the region's workers. Each target has one [`task`], which is
//! started by the first request and ends when it has nothing left to do. The task applies [the rules of a
//! branch](weir_admission::branch) and is a client of the leader over a [`link`], whose other end is
//! [`crate::frontend::peer`]. Since one task handles all requests of a target, they take effect in the order in which they
//! arrived.
//!
//! A call that the branch admits itself gets a [`grant`] whose id names this node. Only this node can settle it, so any
//! other passes the release here. When the node stops or leaves the cluster, it goes through the [`Phase`]s: it starts no
//! more calls, tells the leader of those that it has started, and gives its loans back. [`old_loans`] ends those that an
//! earlier process left behind.

pub(super) mod grant;
pub(crate) mod old_loans;
mod task;

use self::task::{BranchTask, WorkerRequest};
use super::link::{self, Peers};
use crate::limits::{
    BRANCH_CALLS_MAX, BRANCH_REQUESTS_MAX, BRANCH_TARGETS_MAX, LEADER_WAIT_MAX, LEAVE_CALLS_WITHIN,
    LEAVE_LOANS_WITHIN, RETRY_HINT_MIN,
};
use crate::operation::{Answered, Checked, meaning_of};
use crate::shards::Shards;
use crate::shards::batch::SubmitError;
use crate::shards::error::{not_leader, wire_error};
use crate::telemetry::metrics::{BranchMetrics, Metrics};
use crate::wakes::Waker;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, TryFutureExt};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use weir_admission::{Operation, RegionName, TargetName};
use weir_history::{History, Recorder};
use weir_proto::error::WireError;
use weir_raft::{Host, NodeId};

/// How far a node is from ceasing to be a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The node starts no more calls and gives its loans back, but stays for the releases of its calls.
    Closing,
    /// The node waits for no worker any more.
    Ending,
}

/// The branches of one node, one for each target that its region calls.
pub(crate) struct Branches {
    shards: Shards,
    host: Host,
    peers: Peers,
    metrics: BranchMetrics,
    history: Recorder,
    tasks: Mutex<BTreeMap<TargetName, mpsc::Sender<WorkerRequest>>>,
    /// Room for [`BRANCH_CALLS_MAX`] and [`BRANCH_REQUESTS_MAX`], shared by all branch tasks.
    calls: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// Set from when the node's replicas have moved away, unless its removal is taken back ...
    is_leaving: AtomicBool,
    /// ... and this once it has waited long enough for its calls.
    is_overdue: AtomicBool,
    /// Notified when a branch task has ended without word from the leader, which may thus still count its loan.
    abandoned: Notify,
    /// Cancelled when the node begins to stop.
    closing: CancellationToken,
    /// Cancelled when the node has ended.
    cut: CancellationToken,
}

impl Branches {
    /// Starts nothing until a worker of the region calls. All of it ends when `cut` is cancelled.
    pub(crate) fn new(
        shards: &Shards,
        host: &Host,
        metrics: &Metrics,
        history: &History,
        cut: &CancellationToken,
    ) -> Arc<Branches> {
        Arc::new(Branches {
            peers: Peers::new(shards.groups().clone(), host.connector.clone()),
            shards: shards.clone(),
            host: host.clone(),
            metrics: metrics.branch(),
            history: history.recorder(),
            tasks: Mutex::default(),
            calls: Arc::new(Semaphore::new(BRANCH_CALLS_MAX)),
            requests: Arc::new(Semaphore::new(BRANCH_REQUESTS_MAX)),
            is_leaving: AtomicBool::new(false),
            is_overdue: AtomicBool::new(false),
            abandoned: Notify::new(),
            closing: CancellationToken::new(),
            cut: cut.clone(),
        })
    }

    /// This node's connections to the others.
    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    fn node(&self) -> NodeId {
        self.shards.identity().node
    }

    fn tasks(&self) -> MutexGuard<'_, BTreeMap<TargetName, mpsc::Sender<WorkerRequest>>> {
        // A poisoned map is still consistent: each change is one step.
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This node's region, unless the whole cluster is in it.
    pub(crate) fn region(&self) -> Option<RegionName> {
        let catalog = self.shards.groups().catalog().get()?;
        let own = &catalog.members.get(&self.node())?.profile.region;
        let spans_regions = catalog.joined().any(|(_, it)| it.profile.region != *own);
        RegionName::new(own).ok().filter(|_| spans_regions)
    }

    /// True if this node is a branch for workers of this region.
    pub(crate) fn serves(&self, region: Option<&RegionName>) -> bool {
        region.is_some() && !self.has_withdrawn() && region == self.region().as_ref()
    }

    /// True while the node is drained or leaves. Workers are then treated as if they named no region.
    fn has_withdrawn(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed) || self.shards.groups().is_drained()
    }

    fn phase(&self) -> Phase {
        if self.closing.is_cancelled() || self.is_overdue.load(Ordering::Relaxed) {
            Phase::Ending
        } else if self.has_withdrawn() {
            Phase::Closing
        } else {
            Phase::Open
        }
    }

    /// True if only a branch knows the grant of this operation, whoever sends it.
    pub(crate) fn must_serve(operation: &Operation) -> bool {
        grant::named_by(operation).is_some()
    }

    /// Answers a worker before its `deadline`, so that a silent leader is not taken for a dead branch. Operations on one
    /// target take effect in the order of the calls, and all but asks even if the future is dropped.
    pub(crate) fn serve(
        self: &Arc<Self>,
        checked: Checked,
        deadline: Option<Instant>,
        waker: Option<Weak<dyn Waker>>,
    ) -> BoxFuture<'static, Answered> {
        let meaning = meaning_of(&checked.operation);
        let answer = self.pass_to_owner(checked, deadline, waker);
        if meaning.is_none() {
            return answer;
        }
        // An older node does not tell what a response means, and neither does one that is gone.
        answer.map_ok(move |it| it.or_meaning(meaning)).boxed()
    }

    /// Passes a request to its branch task here, or to the node that numbered its grant.
    fn pass_to_owner(
        self: &Arc<Self>,
        checked: Checked,
        deadline: Option<Instant>,
        waker: Option<Weak<dyn Waker>>,
    ) -> BoxFuture<'static, Answered> {
        let now = Instant::now();
        let patience = deadline.map(|deadline| deadline.saturating_duration_since(now) / 5 * 4);
        let answer_by = now + patience.map_or(LEADER_WAIT_MAX, |it| it.min(LEADER_WAIT_MAX));
        let Ok(room) = self.requests.clone().try_acquire_owned() else {
            return ready(Err(self.overloaded())).boxed();
        };
        if let Some(id) = grant::named_by(&checked.operation)
            && !grant::is_from(id, self.node())
        {
            let branches = self.clone();
            // In a task, so that it arrives even if the way is longer than the worker waits.
            let settled = tokio::spawn(async move {
                let _room = room;
                branches.peers.settle(id, checked).await
            });
            return settled
                .map(|it| it.unwrap_or_else(|_| Err(link::lost())))
                .boxed();
        }
        let (reply, answer) = oneshot::channel();
        let request = WorkerRequest {
            checked,
            answer_by,
            waker,
            reply,
            _room: room,
        };
        match self.deliver(request) {
            Ok(()) => answer
                .map(|it| it.unwrap_or_else(|_| Err(link::lost())))
                .boxed(),
            Err(error) => ready(Err(error)).boxed(),
        }
    }

    /// Hands a request to the branch task of its target, which is started if necessary.
    fn deliver(self: &Arc<Self>, request: WorkerRequest) -> Result<(), WireError> {
        let operation = &request.checked.operation;
        let target = request.checked.target()?.clone();
        let mut tasks = self.tasks();
        // Under the lock, or `close` could miss a task that another thread is starting.
        if self.closing.is_cancelled() && !Branches::must_serve(operation) {
            return Err(wire_error(SubmitError::Stopped, &self.shards));
        }
        if let Some(task) = tasks.get(&target) {
            return task.try_send(request).map_err(|_| self.overloaded());
        }
        if Branches::must_serve(operation) {
            let unknown = grant::unknown(operation);
            request.answer(Ok(unknown));
            return Ok(());
        }
        let Some(region) = self.region().filter(|_| tasks.len() < BRANCH_TARGETS_MAX) else {
            return Err(not_leader(self.leader_of(&target), &self.shards));
        };
        let (inbox, incoming) = mpsc::channel(BRANCH_REQUESTS_MAX);
        inbox.try_send(request).map_err(|_| self.overloaded())?;
        tasks.insert(target.clone(), inbox);
        let task = BranchTask::new(self.clone(), target, region).run(incoming);
        tokio::spawn(self.cut.clone().run_until_cancelled_owned(task));
        Ok(())
    }

    fn leader_of(&self, target: &TargetName) -> Option<NodeId> {
        let group = self.shards.groups().group(self.shards.shard_of(target))?;
        group.leadership().borrow().leader
    }

    fn overloaded(&self) -> WireError {
        let retry_in = RETRY_HINT_MIN;
        wire_error(SubmitError::Overloaded { retry_in }, &self.shards)
    }

    /// Refuses further calls, and resolves when the leader has learned of all others and has its loans back.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        self.tasks_ended().await;
    }

    /// Like [`Branches::close`], for a node that has more time: it first waits for the calls that it started, and in the
    /// end also looks for old loans. False if the leader has not confirmed all of it in time.
    pub(crate) async fn leave(&self) -> bool {
        self.is_leaving.store(true, Ordering::Relaxed);
        drop(timeout(LEAVE_CALLS_WITHIN, self.tasks_ended()).await);
        self.is_overdue.store(true, Ordering::Relaxed);
        let handed_in = async {
            self.tasks_ended().await;
            self.end_old_loans().await;
        };
        timeout(LEAVE_LOANS_WITHIN, handed_in).await.is_ok()
    }

    /// Takes back [`Branches::leave`].
    pub(crate) fn stay(&self) {
        self.is_overdue.store(false, Ordering::Relaxed);
        self.is_leaving.store(false, Ordering::Relaxed);
    }

    /// Resolves when the branch tasks that are running now have ended.
    pub(crate) async fn tasks_ended(&self) {
        let tasks = Vec::from_iter(self.tasks().values().cloned());
        for task in tasks {
            task.closed().await;
        }
    }
}
