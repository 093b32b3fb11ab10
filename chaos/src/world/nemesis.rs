//! Chooses which fault strikes next, when and where.
//!
//! Faults overlap, and so get in each other's way: no leader can be moved while there is none, and a node that is taken from
//! a cluster without a quorum misses no entry. Trying again at once would keep the quorum away for good. So a fault that keeps
//! missing gets a *lull*: all others end, the cluster recovers, and the fault has it to itself.
//!
//! Many faults take hold only under load. So a run with [`quiet`] spells begins them when all its faults have taken hold.

use super::fault::Aim;
use super::plan::{END, FAULTS};
use super::stage::Stage;
use super::{Fault, Plan, membership, quiet};
use futures::future::{join, join_all, select};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;
use weir_admission::ShardId;

/// How long before the end every fault that has not taken hold gets a lull.
const LAST_CHANCE: Duration = Duration::from_secs(20);
/// Misses after which a fault gets one earlier.
const MISSES_MAX: u32 = 2;
/// The longest wait for the cluster to recover in a lull.
const RECOVERED_WITHIN: Duration = Duration::from_secs(8);
/// The part of all faults that aim at a leader.
const AT_LEADERS: f64 = 0.6;
/// How long a fault lasts, in milliseconds: from shorter than an election timeout to longer than a client's patience ...
const LASTS_MS: Range<u64> = 200..4_500;
/// ... and in a lull, for which others may be waiting.
const LULL_LASTS_MS: Range<u64> = 1_000..2_000;
/// The earliest time for quiet spells.
const QUIET_FROM: Duration = Duration::from_secs(15);
/// The part of their faults that strike just after the callers have returned, while the shard wakes.
const AFTER_REST: f64 = 0.3;

struct Nemesis<'a> {
    stage: &'a Stage,
    plan: &'a Plan,
    /// How often each fault has begun ...
    begun: RefCell<BTreeMap<Fault, u32>>,
    /// ... and has ended without taking hold.
    misses: RefCell<BTreeMap<Fault, u32>>,
}

/// Injects the faults of a plan, several at once. Never returns, unless there are none.
pub(super) async fn run(stage: &Stage, plan: &Plan) {
    if plan.faults.iter().all(|fault| fault.is_of_workload()) {
        return;
    }
    let nemesis = Nemesis {
        stage,
        plan,
        begun: RefCell::default(),
        misses: RefCell::default(),
    };
    loop {
        let lanes = join_all((0..plan.overlap).map(|_| nemesis.one_after_another()));
        let is_due = || nemesis.waiting_for_lull().next().is_some() || nemesis.is_quiet_due();
        // Dropping the faults that are still in force mends them.
        drop(select(lanes, pin!(stage.within(END, is_due))).await);
        while nemesis.is_quiet_due() {
            nemesis.quiet_spell().await;
        }
        nemesis.lull().await;
    }
}

impl Nemesis<'_> {
    async fn one_after_another(&self) {
        let stage = self.stage;
        let faults = self.plan.faults.iter().copied();
        let faults = faults.filter(|fault| !fault.is_of_workload());
        loop {
            let is_early = faults.clone().any(|fault| count(&self.begun, fault) == 0);
            let pause_ms = if is_early { 1..1_000 } else { 1..3_000 };
            stage.sleep(stage.draw_ms(pause_ms)).await;
            // One that is under way may yet take hold.
            let is_owed = |fault: &Fault| {
                !stage.has_taken_hold(*fault)
                    && count(&self.begun, *fault) == count(&self.misses, *fault)
            };
            let owed = self.least_tried(faults.clone().filter(is_owed));
            if let Some(fault) = owed.or_else(|| stage.shuffled(faults.clone()).pop()) {
                self.strike(fault, LASTS_MS).await;
            }
        }
    }

    /// Lasts until no fault waits for it.
    async fn lull(&self) {
        let stage = self.stage;
        let _lull = stage.begin_lull();
        // What was cut short has missed.
        self.misses.replace(self.begun.borrow().clone());
        while let Some(fault) = self.least_tried(self.waiting_for_lull()) {
            stage.sleep(stage.draw_ms(1..300)).await;
            stage
                .within(RECOVERED_WITHIN, || self.has_recovered())
                .await;
            if fault.is_of_workload() {
                // The operator needs only time, and must not take the turns of the others.
                *self.begun.borrow_mut().entry(fault).or_default() += 1;
            } else {
                self.strike(fault, LULL_LASTS_MS).await;
            }
        }
    }

    fn waiting_for_lull(&self) -> impl Iterator<Item = Fault> {
        let is_late = self.stage.now() + LAST_CHANCE >= FAULTS.end;
        self.not_taken_hold()
            .filter(move |fault| is_late || count(&self.misses, *fault) >= MISSES_MAX)
    }

    fn not_taken_hold(&self) -> impl Iterator<Item = Fault> {
        self.plan.faults.iter().copied().filter(|fault| {
            // Callers try again by themselves, also after the faults.
            let is_of_callers = fault.is_of_workload() && !fault.is_of_operator();
            !is_of_callers && !self.stage.has_taken_hold(*fault)
        })
    }

    fn is_quiet_due(&self) -> bool {
        self.plan.falls_quiet
            && self.stage.now() >= QUIET_FROM
            && self.not_taken_hold().next().is_none()
    }

    /// Lets a shard rest, and strikes it. The callers return just before the fault, during it or after it.
    async fn quiet_spell(&self) {
        let stage = self.stage;
        stage.sleep(stage.draw_ms(200..1_500)).await;
        let quiet = quiet::begin(stage);
        let Some((shard, _)) = quiet::rested(stage, |_, _| true).await else {
            return;
        };
        let (event, strikes_after, quiet_for) = if stage.chance(AFTER_REST) {
            ("fault-after-rest", stage.draw_ms(1..100), Duration::ZERO)
        } else {
            ("fault-at-rest", Duration::ZERO, stage.draw_ms(LASTS_MS))
        };
        let callers = async {
            stage.sleep(quiet_for).await;
            drop(quiet);
        };
        let strike = async {
            stage.sleep(strikes_after).await;
            let faults = self.plan.faults.iter().filter(|it| !it.is_of_workload());
            let fault = stage.shuffled(faults).pop()?;
            let aim = aim_at(stage, shard, LASTS_MS)?;
            stage.count(event, 1);
            Some(fault.strike(stage, aim).await)
        };
        join(callers, strike).await;
    }

    /// True if all members run, and the replicas of each shard follow one leader and can bear the loss of one.
    fn has_recovered(&self) -> bool {
        let (stage, cluster) = (self.stage, &self.stage.cluster);
        let is_led = |shard| {
            let leader = cluster.leader(shard);
            let follows = |node| {
                stage
                    .positions(node, shard)
                    .is_some_and(|it| it.leader == leader)
            };
            leader.is_some() && stage.replicas(shard).all(follows)
        };
        stage.members().all(|node| cluster.is_running(node))
            && cluster.shards().all(is_led)
            && membership::bears_a_loss(stage)
    }

    fn least_tried(&self, faults: impl Iterator<Item = Fault>) -> Option<Fault> {
        let faults = self.stage.shuffled(faults).into_iter();
        faults.min_by_key(|fault| count(&self.begun, *fault))
    }

    async fn strike(&self, fault: Fault, lasts_ms: Range<u64>) {
        let Some(aim) = aim(self.stage, lasts_ms) else {
            return;
        };
        *self.begun.borrow_mut().entry(fault).or_default() += 1;
        if !fault.strike(self.stage, aim).await {
            *self.misses.borrow_mut().entry(fault).or_default() += 1;
        }
    }
}

fn count(counts: &RefCell<BTreeMap<Fault, u32>>, fault: Fault) -> u32 {
    counts.borrow().get(&fault).copied().unwrap_or(0)
}

/// `None` while no node runs.
fn aim(stage: &Stage, lasts_ms: Range<u64>) -> Option<Aim> {
    let shard = stage.shuffled(stage.cluster.shards()).pop()?;
    aim_at(stage, shard, lasts_ms)
}

fn aim_at(stage: &Stage, shard: ShardId, lasts_ms: Range<u64>) -> Option<Aim> {
    let cluster = &stage.cluster;
    let any = stage
        .shuffled(
            stage
                .replicas(shard)
                .filter(|node| cluster.is_running(*node)),
        )
        .pop()?;
    let leader = cluster.leader(shard).filter(|_| stage.chance(AT_LEADERS));
    Some(Aim {
        node: leader.unwrap_or(any),
        shard,
        lasts: stage.draw_ms(lasts_ms),
    })
}
