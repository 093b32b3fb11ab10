//! What faults act on and with: the simulation, its cluster, time, dice and the timeline.

use super::links::{Impairment, Link, Links};
use super::plan::FAULTS;
use super::{Fault, Plan, Report, Violation};
use crate::Cluster;
use crate::judge::{Check, Finding};
use rand::Rng;
use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::IpAddr;
use std::ops::Range;
use std::task::Poll;
use std::time::Duration;
use turmoil::Sim;
use weir_admission::ShardId;
use weir_raft::{Group, NodeId, Positions};

/// The simulation and its cluster, shared by all faults of a run. Nothing here is borrowed across an await.
pub(super) struct Stage {
    pub(super) sim: RefCell<Sim<'static>>,
    pub(super) cluster: Cluster,
    /// The hosts of the workload.
    pub(super) callers: Vec<IpAddr>,
    report: RefCell<Report>,
    pub(super) timeline: RefCell<Vec<(Duration, String)>>,
    /// How often each fault has taken hold. The nemesis asks at every tick, which would be slow by the names in the report.
    faults: RefCell<BTreeMap<Fault, u64>>,
    links: RefCell<Links>,
    /// A node is listed once for each fault that keeps it down.
    kept_down: RefCell<Vec<NodeId>>,
    /// Machines that are no members, and do not try to be.
    spare: RefCell<BTreeSet<NodeId>>,
    /// When each machine last lost its data for good.
    enlisted: RefCell<BTreeMap<NodeId, Duration>>,
    /// Faults that have begun, and those of them that have ended.
    begun: Cell<u64>,
    ended: Cell<u64>,
    is_lull: Cell<bool>,
    /// When the first fault began that may take a quorum away, or keep callers from it.
    pub(super) endangered_at: Cell<Option<Duration>>,
    /// Each end of a node's process, and whether it was graceful.
    pub(super) exits: RefCell<Vec<(NodeId, Duration, bool)>>,
    rng: RefCell<StdRng>,
}

/// Ends a fault when it is dropped, so that dropping a fault's future mends what it broke.
#[must_use = "the fault ends when this is dropped"]
pub(super) struct Undo<'a>(Option<Box<dyn FnOnce() + 'a>>);

impl<'a> Undo<'a> {
    pub(super) fn new(undo: impl FnOnce() + 'a) -> Undo<'a> {
        Undo(Some(Box::new(undo)))
    }
}

impl Drop for Undo<'_> {
    fn drop(&mut self) {
        if let Some(undo) = self.0.take().filter(|_| !std::thread::panicking()) {
            undo();
        }
    }
}

impl Stage {
    pub(super) fn new(
        sim: Sim<'static>,
        cluster: Cluster,
        callers: &[String],
        plan: &Plan,
        rng: StdRng,
    ) -> Stage {
        Stage {
            callers: callers
                .iter()
                .map(|host| sim.lookup(host.as_str()))
                .collect(),
            sim: RefCell::new(sim),
            cluster,
            report: RefCell::default(),
            timeline: RefCell::default(),
            faults: RefCell::new(plan.faults.iter().map(|fault| (*fault, 0)).collect()),
            links: RefCell::new(Links::new(plan.latency_max)),
            kept_down: RefCell::default(),
            spare: RefCell::default(),
            enlisted: RefCell::default(),
            begun: Cell::default(),
            ended: Cell::default(),
            is_lull: Cell::default(),
            endangered_at: Cell::new(
                (plan.changes_members() || plan.upgrades()).then_some(FAULTS.start),
            ),
            exits: RefCell::default(),
            rng: RefCell::new(rng),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.sim.borrow().elapsed()
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.within(time, || false).await;
    }

    pub(super) async fn sleep_until(&self, time: Duration) {
        self.sleep(time.saturating_sub(self.now())).await;
    }

    /// Waits until something is true, for at most this time, and says whether it is.
    pub(super) async fn within(&self, time: Duration, mut happened: impl FnMut() -> bool) -> bool {
        let end = self.now().saturating_add(time);
        // No waker is needed: the run polls after every tick.
        poll_fn(|_| match happened() {
            false if self.now() < end => Poll::Pending,
            happened => Poll::Ready(happened),
        })
        .await
    }

    /// Runs a task on a node's replica and waits for it; `None` if the node is down or ends meanwhile.
    pub(super) async fn ask<F>(
        &self,
        node: NodeId,
        shard: ShardId,
        task: impl FnOnce(Group) -> F,
    ) -> Option<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let group = self.cluster.inspect(node, shard, Group::clone)?;
        self.cluster.spawn_on(node, |_| task(group))?.await.ok()
    }

    pub(super) fn positions(&self, node: NodeId, shard: ShardId) -> Option<Positions> {
        self.cluster.inspect(node, shard, Group::positions)
    }

    /// Adds a line to the timeline, and logs it.
    pub(super) fn note(&self, line: String) {
        tracing::info!("{:6.3} {line}", self.now().as_secs_f64());
        self.timeline.borrow_mut().push((self.now(), line));
    }

    /// Adds to [`Report::events`].
    pub(super) fn count(&self, event: &str, times: u64) {
        *self
            .report
            .borrow_mut()
            .events
            .entry(event.into())
            .or_default() += times;
    }

    /// Adds to [`Report::faults`].
    pub(super) fn count_fault(&self, fault: Fault, took_hold: bool) {
        *self.faults.borrow_mut().entry(fault).or_default() += u64::from(took_hold);
    }

    /// The report so far. The stage still knows its faults afterwards.
    pub(super) fn take_report(&self) -> Report {
        let faults = self.faults.borrow();
        let named = faults.iter().map(|(it, count)| (it.to_string(), *count));
        Report {
            faults: named.collect(),
            ..self.report.take()
        }
    }

    /// Counts a fault as in force.
    pub(super) fn begin_fault(&self) -> Undo<'_> {
        self.begun.update(|count| count + 1);
        Undo::new(|| self.ended.update(|count| count + 1))
    }

    /// Notes that an outage may be real from now on.
    pub(super) fn endanger_quorum(&self) {
        self.endangered_at.update(|at| at.or(Some(self.now())));
    }

    pub(super) fn is_any_fault_in_force(&self) -> bool {
        self.begun.get() > self.ended.get()
    }

    /// For a fault that has just begun: tells from now on whether it has had a whole cluster to itself.
    pub(super) fn watch_for_other_faults(&self) -> impl Fn() -> bool {
        let begun = self.begun.get();
        let is_whole = self.cluster.nodes().all(|it| self.cluster.is_running(it));
        let is_alone = is_whole && begun == self.ended.get() + 1 && !self.has(Fault::Membership);
        move || is_alone && self.begun.get() == begun
    }

    pub(super) fn has_taken_hold(&self, fault: Fault) -> bool {
        self.faults.borrow().get(&fault) > Some(&0)
    }

    /// Tells the operator that one fault is to have the cluster to itself.
    pub(super) fn begin_lull(&self) -> Undo<'_> {
        self.note("a lull begins, for the faults that have not taken hold".into());
        self.is_lull.set(true);
        Undo::new(|| self.is_lull.set(false))
    }

    pub(super) fn is_lull(&self) -> bool {
        self.is_lull.get()
    }

    /// True if a kind of fault is part of this run.
    pub(super) fn has(&self, fault: Fault) -> bool {
        self.faults.borrow().contains_key(&fault)
    }

    /// Fails the run. Only the first violation of each check is kept, since most repeat every tick.
    pub(super) fn violate(&self, violation: Violation) {
        let violations = &mut self.report.borrow_mut().violations;
        if violations
            .iter()
            .all(|known| known.check != violation.check)
        {
            self.note(format!(
                "VIOLATION of {}: {}",
                violation.check, violation.detail
            ));
            violations.push(violation);
        }
    }

    /// Fails the run by one of the judge's checks.
    pub(super) fn fail(&self, check: Check, detail: String) {
        self.violate(Finding { check, detail }.into());
    }

    pub(super) fn draw<T: SampleUniform>(&self, range: impl SampleRange<T>) -> T {
        self.rng.borrow_mut().random_range(range)
    }

    pub(super) fn draw_ms(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.draw(range))
    }

    pub(super) fn chance(&self, probability: f64) -> bool {
        self.rng.borrow_mut().random_bool(probability)
    }

    pub(super) fn shuffled<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        items.shuffle(&mut *self.rng.borrow_mut());
        items
    }

    /// The other nodes, in random order.
    pub(super) fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.shuffled(self.cluster.nodes().filter(|other| *other != node))
    }

    pub(super) fn address(&self, node: NodeId) -> IpAddr {
        self.sim.borrow().lookup(Cluster::host(node))
    }

    pub(super) fn impair(&self, links: &[Link], how: Impairment) -> Undo<'_> {
        self.endanger_quorum();
        let links = links.to_vec();
        for link in &links {
            self.links
                .borrow_mut()
                .impair(&self.sim.borrow(), *link, how);
        }
        Undo::new(move || {
            for link in links {
                self.links.borrow_mut().mend(&self.sim.borrow(), link, how);
            }
        })
    }

    /// [`Cluster::kill`]. Unless it is kept down, the node's supervisor starts it again.
    pub(super) fn kill(&self, node: NodeId) {
        self.endanger_quorum();
        self.cluster.kill(&mut self.sim.borrow_mut(), node);
    }

    /// [`Cluster::crash`], in silence: a machine without power closes no connection.
    pub(super) fn crash(&self, node: NodeId) {
        let from = self.address(node);
        let others = self
            .others(node)
            .into_iter()
            .map(|other| self.address(other));
        let links: Vec<Link> = others
            .chain(self.callers.clone())
            .map(|to| Link { from, to })
            .collect();
        let _silent = self.impair(&links, Impairment::Drop);
        let unsynced = self.cluster.crash(&mut self.sim.borrow_mut(), node);
        self.note(format!("node {node} loses power: {unsynced:?}"));
        self.count("unsynced-write-kept", unsynced.kept);
        self.count("unsynced-write-torn", unsynced.torn);
        self.count("unsynced-write-lost", unsynced.lost);
    }

    /// Restarts a node on an empty disk, and in the end on its own.
    pub(super) fn mount_empty_disk(&self, node: NodeId) -> Undo<'_> {
        self.endanger_quorum();
        self.cluster
            .mount_empty_disk(&mut self.sim.borrow_mut(), node);
        Undo::new(move || {
            self.cluster
                .mount_own_disk(&mut self.sim.borrow_mut(), node)
        })
    }

    /// Keeps a node from being started.
    pub(super) fn keep_down(&self, node: NodeId) -> Undo<'_> {
        self.kept_down.borrow_mut().push(node);
        Undo::new(move || {
            let mut kept = self.kept_down.borrow_mut();
            if let Some(at) = kept.iter().position(|kept| *kept == node) {
                kept.remove(at);
            }
        })
    }

    pub(super) fn is_kept_down(&self, node: NodeId) -> bool {
        self.kept_down.borrow().contains(&node) || self.is_spare(node)
    }

    /// Makes a machine a spare one.
    pub(super) fn retire(&self, node: NodeId) {
        self.kill(node);
        self.spare.borrow_mut().insert(node);
    }

    /// [`Cluster::reinstall`], also of a spare machine.
    pub(super) fn enlist(&self, node: NodeId) {
        self.note(format!("node {node} gets a new disk, and is to join"));
        self.cluster.reinstall(&mut self.sim.borrow_mut(), node);
        self.spare.borrow_mut().remove(&node);
        self.enlisted.borrow_mut().insert(node, self.now());
    }

    pub(super) fn is_spare(&self, node: NodeId) -> bool {
        self.spare.borrow().contains(&node)
    }

    /// True if a node has the data that it had at a time.
    pub(super) fn has_data_of(&self, node: NodeId, time: Duration) -> bool {
        self.cluster.has_own_disk(node)
            && self
                .enlisted
                .borrow()
                .get(&node)
                .is_none_or(|at| *at < time)
    }

    /// All machines but the spare ones.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.cluster.nodes().filter(|node| !self.is_spare(*node))
    }

    /// The members that have a replica of a shard, or are down and may have one.
    pub(super) fn replicas(&self, shard: ShardId) -> impl Iterator<Item = NodeId> {
        self.members().filter(move |node| {
            self.cluster.inspect(*node, shard, Group::is_replica) != Some(false)
        })
    }
}
