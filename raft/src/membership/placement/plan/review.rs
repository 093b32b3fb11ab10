//! Decides when the groups get new weights, which is when replicas move for load. Pure.
//!
//! A load is measured in rounds. It leads to a new plan only if all of this holds:
//!
//! - One node was busy in each of the last [`ROUNDS`], so neither a light load nor a burst moves anything.
//! - In each of them, that node was clearly worse off than the busiest one was under the load that was last judged. So a steady
//!   load is judged once, and its noise gets no further chances.
//! - The new plan takes [`GAIN_PERCENT`] off the busiest node.
//!
//! Each new plan makes the rounds longer. A load that swings is thus soon judged by its mean, and not followed.

use super::by_load::{FOLLOWER_COST, LEADER_COST};
use super::{Site, Wanted, plan};
use crate::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use weir_admission::lean::LeanSort as _;

/// The time between two samples of the load, and the length of the shortest round.
pub(crate) const SAMPLE_EVERY: Duration = Duration::from_secs(20);
/// The rounds for which a load must last.
const ROUNDS: usize = 6;
/// The samples of a round, by the number of recent plans. A load must last for two minutes at first and then for four. Only a
/// third plan could undo the second, so it takes half an hour, and any further one two hours.
const ROUND_SAMPLES: [usize; 4] = [1, 2, 15, 60];
/// Samples without a new plan after which the rounds are short again: a day, which is the longest usual swing.
const FORGET_AFTER_SAMPLES: u32 = (24 * 3600 / SAMPLE_EVERY.as_secs()) as u32;
/// Operations per second, at a leader's cost, below which a node is not worth relieving. Even with a log entry for each, they
/// take only a fifth of a core.
const BUSY_PER_S: u64 = 500;
/// By how much a node must be worse off than was accepted. The rounds of a steady load do not stay that far above their mean.
const WORSE_PERCENT: u64 = 10;
/// What a new plan must take off the busiest node.
const GAIN_PERCENT: u64 = 5;

/// Operations per second, for each group.
pub(crate) type Load = Vec<u32>;

/// What the reviewing node remembers between samples.
#[derive(Default)]
pub(crate) struct Review {
    /// The samples of the round under way.
    samples: Vec<Load>,
    /// The last rounds, at most [`ROUNDS`].
    rounds: VecDeque<Load>,
    /// The plans since the last day without one, as a position in [`ROUND_SAMPLES`].
    plans: usize,
    samples_since_plan: u32,
    /// The load for which a new plan was last found not to be worth its moves.
    declined: Option<Load>,
}

impl Review {
    /// The plan has changed, or another node reviews it. What was seen before no longer counts.
    pub(crate) fn interrupt(&mut self) {
        self.samples.clear();
        self.rounds.clear();
        self.declined = None;
    }

    /// Takes the next sample under the plan in `groups`, and returns new weights if they are due. The arguments are those of
    /// [`plan`].
    pub(crate) fn sample(
        &mut self,
        sample: Load,
        nodes: &BTreeMap<NodeId, Site<'_>>,
        replicas: usize,
        groups: &[Wanted<'_>],
    ) -> Option<Load> {
        self.end_round(sample)?;
        let weights: Load = groups.iter().map(|group| group.weight).collect();
        let judged = Burden::of(
            groups,
            nodes.len(),
            self.declined.as_ref().unwrap_or(&weights),
        );
        let rounds = self.rounds.iter();
        let rounds: Vec<Burden> = rounds
            .map(|it| Burden::of(groups, nodes.len(), it))
            .collect();
        let bar = judged.percent(judged.highest()) * (100 + WORSE_PERCENT) / 100;
        if !has_overload(&rounds, &Vec::from_iter(nodes.keys().copied()), bar) {
            return None;
        }
        // Without the highest and the lowest round of each group, which may be a burst or a pause.
        let load = means(self.rounds.make_contiguous(), 1);
        let mut planned = groups.to_vec();
        for (group, weight) in planned.iter_mut().zip(&load) {
            group.weight = *weight;
        }
        plan(nodes, replicas, &mut planned);
        let [before, after] = [groups, &planned].map(|it| Burden::of(it, nodes.len(), &load));
        if 100 * after.highest() > (100 - GAIN_PERCENT) * before.highest() {
            self.declined = Some(load);
            return None;
        }
        *self = Review {
            plans: (self.plans + 1).min(ROUND_SAMPLES.len() - 1),
            ..Review::default()
        };
        Some(load)
    }

    /// Adds a sample; `None` unless it ends a round, and there are enough of them.
    fn end_round(&mut self, sample: Load) -> Option<()> {
        self.samples_since_plan = self.samples_since_plan.saturating_add(1);
        if self.samples_since_plan > FORGET_AFTER_SAMPLES {
            self.plans = 0;
        }
        self.samples.push(sample);
        if self.samples.len() < ROUND_SAMPLES[self.plans] {
            return None;
        }
        if self.rounds.len() == ROUNDS {
            self.rounds.pop_front();
        }
        let samples = std::mem::take(&mut self.samples);
        self.rounds.push_back(means(&samples, 0));
        (self.rounds.len() == ROUNDS).then_some(())
    }
}

/// The mean of each group, without its `trimmed` highest and lowest values. There must be more loads than are left out.
fn means(loads: &[Load], trimmed: usize) -> Load {
    let mean = |group: usize| {
        let mut values: Vec<u32> = loads.iter().map(|load| load[group]).collect();
        values.lean_sort_by_key(|value| *value);
        let kept = &values[trimmed..values.len() - trimmed];
        (kept.iter().copied().map(u64::from).sum::<u64>() / kept.len() as u64) as u32
    };
    (0..loads.first().map_or(0, Vec::len)).map(mean).collect()
}

/// What a load costs the nodes under a plan.
struct Burden {
    by_node: BTreeMap<NodeId, u64>,
    /// What the busiest node bears under any plan: the mean of the nodes, or the lead of the busiest group.
    least: u64,
}

impl Burden {
    fn of(groups: &[Wanted<'_>], nodes: usize, load: &[u32]) -> Burden {
        let mut by_node = BTreeMap::new();
        for (group, operations) in groups.iter().zip(load) {
            for node in &group.replicas {
                let leads = group.leader == Some(*node);
                let cost = if leads { LEADER_COST } else { FOLLOWER_COST };
                *by_node.entry(*node).or_default() += u64::from(*operations) * cost as u64;
            }
        }
        let mean = by_node.values().sum::<u64>() / nodes.max(1) as u64;
        let busiest_group = load.iter().copied().max().map_or(0, u64::from);
        Burden {
            least: mean.max(busiest_group * LEADER_COST as u64),
            by_node,
        }
    }

    fn highest(&self) -> u64 {
        self.by_node.values().copied().max().unwrap_or(0)
    }

    /// A cost in percent of the least possible, so that loads of any size compare; 0 without load.
    fn percent(&self, cost: u64) -> u64 {
        (100 * cost).checked_div(self.least).unwrap_or(0)
    }

    fn on(&self, node: NodeId) -> u64 {
        self.by_node.get(&node).copied().unwrap_or(0)
    }
}

/// True if some node is busy in all rounds, and its [percent](Burden::percent) stays above `bar` by more than the noise. So few
/// rounds may agree by chance, so the noise of the other nodes counts too.
fn has_overload(rounds: &[Burden], nodes: &[NodeId], bar: u64) -> bool {
    let percents = |node| rounds.iter().map(move |it| it.percent(it.on(node)));
    let low = |node| percents(node).min().unwrap_or(0);
    let spread = |node| percents(node).max().unwrap_or(0) - low(node);
    let widest = nodes.iter().copied().map(spread).max().unwrap_or(0);
    nodes.iter().any(|node| {
        let is_busy = |round: &Burden| round.on(*node) >= BUSY_PER_S * LEADER_COST as u64;
        rounds.iter().all(is_busy) && low(*node) > bar + spread(*node).midpoint(widest)
    })
}
