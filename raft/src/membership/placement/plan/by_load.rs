//! Evens out the nodes' loads, where groups differ in their weights.
//!
//! The optimum is a problem of bin packing, so this is a local search. In an *exchange* two nodes trade their roles in one
//! group: leader, follower or none. That shifts load from one to the other, and touches no third. A step is one exchange, or
//! two where one is too coarse, and brings the loads of two nodes closer. So the sum of the squared loads falls, and the search
//! ends. It keeps no memory, so a search that begins at its own result takes no step.
//!
//! Groups and nodes are positions, as in [`assign`](super::assign).

use weir_admission::lean::LeanSort as _;

/// What an operation costs the leader ...
pub(super) const LEADER_COST: i64 = 20;
/// ... and each follower, which stores and applies it too. That was measured as 0.5 to 0.6 of the leader's time.
pub(super) const FOLLOWER_COST: i64 = 11;
/// A group counts for at least the mean weight divided by this, so that idle groups are spread too.
const IDLE_DIVISOR: i64 = 8;
/// A node is left alone up to this many percent of the mean load, since measured weights are no more exact ...
const HIGH_PERCENT: i64 = 103;
/// ... and down to this many. A node with little to do limits nothing, but one that has just joined should get its share.
const LOW_PERCENT: i64 = 85;
/// The relief that justifies the copy of a replica, in percent of what leading a group of the mean weight costs ...
const COPY_PERCENT: i64 = 5;
/// ... and a transfer of the lead, which copies nothing but delays calls.
const TRANSFER_PERCENT: i64 = 2;
/// Weights are multiplied by this, so that none of the above rounds to nothing.
const SCALE: i64 = 1 << 10;

/// Changes `holders`, which lists each group's nodes with its leader first, until no step is worth its moves.
///
/// `allows(group, holders, from, to)` tells whether `to` may get the greater role that `from` has.
pub(super) fn even_out(
    nodes: usize,
    weights: &[u32],
    holders: &mut [Vec<usize>],
    allows: impl Fn(usize, &[usize], usize, usize) -> bool,
) {
    let scaled = || weights.iter().map(|weight| i64::from(*weight) * SCALE);
    let mean = scaled().sum::<i64>() / weights.len().max(1) as i64;
    let mut search = Search {
        weights: scaled().map(|it| it.max(mean / IDLE_DIVISOR)).collect(),
        mean,
        load: vec![0; nodes],
        holders,
        allows,
    };
    for (holders, weight) in search.holders.iter().zip(&search.weights) {
        for node in holders {
            search.load[*node] += weight * cost(holders, *node);
        }
    }
    while search.sweep() {}
}

/// What an operation of a group with these holders costs a node.
fn cost(holders: &[usize], node: usize) -> i64 {
    match holders.iter().position(|holder| *holder == node) {
        Some(0) => LEADER_COST,
        Some(_) => FOLLOWER_COST,
        None => 0,
    }
}

struct Search<'a, F> {
    weights: Vec<i64>,
    /// The mean weight of a group.
    mean: i64,
    /// For each node, the sum of the weights times their costs.
    load: Vec<i64>,
    holders: &'a mut [Vec<usize>],
    allows: F,
}

/// Two nodes trade their roles in a group.
#[derive(Clone, Copy)]
struct Exchange {
    group: usize,
    /// The load that goes from the busier node to the other; negative if it goes the other way.
    shift: i64,
    /// True if it moves a lead to a node that then leads more than the other one did.
    gathers_leads: bool,
    /// The relief below which the exchange is not worth making.
    price: i64,
}

impl<F: Fn(usize, &[usize], usize, usize) -> bool> Search<'_, F> {
    /// Lets each node take part in at most one step, the most uneven pairs first; false if there was none.
    fn sweep(&mut self) -> bool {
        let mut waiting: Vec<usize> = (0..self.load.len()).collect();
        waiting.lean_sort_by_key(|node| self.load[*node]);
        let mut has_stepped = false;
        while let Some(busy) = waiting.pop() {
            if let Some(partner) = waiting.iter().position(|calm| self.step(busy, *calm)) {
                waiting.remove(partner);
                has_stepped = true;
            }
        }
        has_stepped
    }

    /// Takes the best step between two nodes; false if none is worth its price.
    fn step(&mut self, busy: usize, calm: usize) -> bool {
        let percent = self.load.iter().sum::<i64>() / self.load.len() as i64 / 100;
        if self.load[busy] <= HIGH_PERCENT * percent && self.load[calm] >= LOW_PERCENT * percent {
            return false;
        }
        let gap = self.load[busy] - self.load[calm];
        let leads_gap = self.led(busy) - self.led(calm);
        let offers: Vec<Exchange> = (0..self.holders.len())
            .filter_map(|group| self.offer(group, busy, calm, leads_gap))
            .collect();
        let singles = offers.iter().map(|one| [*one]);
        // Some calls cost their leader more than the usual share, so the leads are kept even where there is a choice.
        let spreading = singles.clone().filter(|[one]| !one.gathers_leads);
        let doubles = (offers.iter().enumerate())
            .flat_map(|(at, one)| offers[..at].iter().map(|other| [*one, *other]));
        let step = best(gap, spreading).or_else(|| best(gap, singles));
        let Some(step) = step.or_else(|| best(gap, doubles)) else {
            return false;
        };
        for Exchange { group, shift, .. } in step {
            for holder in &mut self.holders[group] {
                if *holder == busy || *holder == calm {
                    *holder = busy + calm - *holder;
                }
            }
            self.load[busy] -= shift;
            self.load[calm] += shift;
        }
        true
    }

    /// The weight of the groups that a node leads.
    fn led(&self, node: usize) -> i64 {
        let groups = self.holders.iter().zip(&self.weights);
        let led = groups.filter(|(holders, _)| holders.first() == Some(&node));
        led.map(|(_, weight)| weight).sum()
    }

    /// The exchange in a group between two nodes, of which the busier leads `leads_gap` more weight. `None` if their roles are the
    /// same, or must stay.
    fn offer(&self, group: usize, busy: usize, calm: usize, leads_gap: i64) -> Option<Exchange> {
        let holders = &self.holders[group];
        let (given, taken) = (cost(holders, busy), cost(holders, calm));
        let (from, to) = if given > taken {
            (busy, calm)
        } else {
            (calm, busy)
        };
        let percent = if given.min(taken) == 0 {
            COPY_PERCENT
        } else {
            TRANSFER_PERCENT
        };
        (given != taken && (self.allows)(group, holders, from, to)).then(|| Exchange {
            group,
            shift: self.weights[group] * (given - taken),
            gathers_leads: given == LEADER_COST && self.weights[group] > leads_gap,
            price: self.mean * LEADER_COST * percent / 100,
        })
    }
}

/// Of the steps between two nodes whose loads are `gap` apart, the one that lowers the higher load most beyond its price.
fn best<const N: usize>(
    gap: i64,
    steps: impl Iterator<Item = [Exchange; N]>,
) -> Option<Vec<Exchange>> {
    let gain = |step: &[Exchange; N]| {
        let shift: i64 = step.iter().map(|it| it.shift).sum();
        shift.min(gap - shift) - step.iter().map(|it| it.price).sum::<i64>()
    };
    let step = steps.max_by_key(gain).filter(|step| gain(step) > 0);
    step.map(Vec::from)
}
