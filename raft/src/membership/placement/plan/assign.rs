//! Assigns nodes to groups: well fitting first, then evenly, then with few moves.
//!
//! This is a minimum-cost flow, solved by successive shortest paths. Each group first takes the nodes that are best
//! for it alone. Load then flows from fuller to emptier nodes along chains of *swaps*, in each of which a group gives
//! up one node for another that fits as well. Single swaps would not do: the groups of the fullest node may all be
//! barred from the emptiest.
//!
//! Groups and nodes are positions, below `previous.len()` and `nodes`; every table here has those dimensions.

use std::cmp::Reverse;
use std::collections::VecDeque;
use weir_admission::lean::LeanSort as _;

/// The amounts that a swap can add to the number of moves. It takes one back if it returns a group to a node that had
/// it.
const COSTS: [isize; 3] = [-1, 0, 1];

/// Whether [`assign`] evens out the numbers of groups on the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Counts {
    Even,
    /// A group keeps each node that fits.
    Any,
}

/// Chooses `count` different nodes for each group, or all if there are fewer.
///
/// `previous` lists the nodes that each group had, first those that it would rather keep. `misfit(group, others,
/// node)` tells how badly a node goes with the group's other nodes. It has to be the marginal cost of a convex function
/// of the counts in nested sets, such as zones in regions. Then a greedy choice is optimal, and the swaps of a shortest
/// chain do not interfere.
pub(super) fn assign<M: Ord>(
    nodes: usize,
    count: usize,
    counts: Counts,
    previous: &[Vec<usize>],
    misfit: impl Fn(usize, &[usize], usize) -> M,
) -> Vec<Vec<usize>> {
    let mut assignment = Assignment {
        previous,
        misfit,
        chosen: vec![Vec::new(); previous.len()],
        load: vec![0; nodes],
        offers: vec![vec![[0; COSTS.len()]; nodes]; nodes],
    };
    for node in previous.iter().flatten() {
        assignment.load[*node] += 1;
    }
    for group in 0..previous.len() {
        assignment.choose(group, count);
    }
    if counts == Counts::Any {
        return assignment.chosen;
    }
    // Each chain lowers the sum of the squared loads, or keeps it and lowers the moves. So this ends.
    while let Some(chain) = assignment.best_chain() {
        for (group, swap) in chain {
            assignment.apply(group, swap);
        }
    }
    assignment.chosen
}

struct Assignment<'a, F> {
    previous: &'a [Vec<usize>],
    misfit: F,
    /// The nodes of each group.
    chosen: Vec<Vec<usize>>,
    /// The number of groups on each node.
    load: Vec<isize>,
    /// `offers[from][to]`: how many groups could make that swap, at each of the [`COSTS`].
    offers: Vec<Vec<[i32; COSTS.len()]>>,
}

/// A group leaves one node for another.
#[derive(Clone, Copy)]
struct Swap {
    from: usize,
    to: usize,
}

/// The rank of a chain of swaps among those that end at the same node; less is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Distance {
    source_load: Reverse<isize>,
    cost: isize,
    swaps: usize,
}

impl<M: Ord, F: Fn(usize, &[usize], usize) -> M> Assignment<'_, F> {
    /// Gives a group the nodes that fit best, and among those the ones that it had.
    fn choose(&mut self, group: usize, count: usize) {
        let (nodes, previous) = (self.load.len(), &self.previous[group]);
        for node in previous {
            self.load[*node] -= 1;
        }
        for _ in 0..count {
            let chosen = &self.chosen[group];
            let in_turn = (0..nodes).map(|step| (group + step) % nodes);
            let best = in_turn
                .filter(|node| !chosen.contains(node))
                .min_by_key(|node| {
                    let misfit = (self.misfit)(group, chosen, *node);
                    (
                        misfit,
                        !previous.contains(node),
                        previous.first() != Some(node),
                        self.load[*node],
                    )
                });
            let Some(node) = best else { break };
            self.chosen[group].push(node);
            self.load[node] += 1;
        }
        self.count_offers(group, 1);
    }

    fn apply(&mut self, group: usize, Swap { from, to }: Swap) {
        self.count_offers(group, -1);
        self.chosen[group].retain(|node| *node != from);
        self.chosen[group].push(to);
        self.load[from] -= 1;
        self.load[to] += 1;
        self.count_offers(group, 1);
    }

    /// Adds `change` to the count of every swap that a group could make.
    fn count_offers(&mut self, group: usize, change: i32) {
        let mut offers = std::mem::take(&mut self.offers);
        for from in &self.chosen[group] {
            let price = self.prices(group, *from);
            for (to, counts) in offers[*from].iter_mut().enumerate() {
                if let Some(price) = price(to) {
                    counts[price] += change;
                }
            }
        }
        self.offers = offers;
    }

    /// For a group on node `from`: the cost of swapping it for a node, as a position in [`COSTS`]. `None` if the group
    /// is there already, or if that node fits worse.
    fn prices(&self, group: usize, from: usize) -> impl Fn(usize) -> Option<usize> {
        let chosen = &self.chosen[group];
        let others: Vec<usize> = chosen
            .iter()
            .copied()
            .filter(|node| *node != from)
            .collect();
        let misfit = (self.misfit)(group, &others, from);
        let had = move |node| usize::from(self.previous[group].contains(&node));
        move |to| {
            let fits = !chosen.contains(&to) && (self.misfit)(group, &others, to) == misfit;
            fits.then(|| 1 + had(from) - had(to))
        }
    }

    /// The swaps that even out the load most, at the least cost, with their groups; `None` at the optimum.
    fn best_chain(&self) -> Option<Vec<(usize, Swap)>> {
        let (distances, came_from) = self.shortest_chains();
        // Half of what the chain adds to the sum of the squared loads, and what it adds to the moves.
        let change = |end: &usize| {
            let Distance {
                source_load, cost, ..
            } = distances[*end];
            (self.load[*end] + 1 - source_load.0, cost)
        };
        let mut to = (0..self.load.len())
            .min_by_key(change)
            .filter(|end| change(end) < (0, 0))?;
        let mut chain = Vec::new();
        while let Some(from) = came_from[to] {
            let swap = Swap { from, to };
            chain.push((self.cheapest_group(swap)?, swap));
            to = from;
        }
        Some(chain)
    }

    /// For each node the best chain that ends there, and the node before it: Bellman-Ford from all nodes at once. No
    /// cycle has a negative cost, since only shortest chains are ever applied.
    fn shortest_chains(&self) -> (Vec<Distance>, Vec<Option<usize>>) {
        let start = |load: &isize| Distance {
            source_load: Reverse(*load),
            cost: 0,
            swaps: 0,
        };
        let mut distances: Vec<Distance> = self.load.iter().map(start).collect();
        let mut came_from = vec![None; distances.len()];
        let mut is_queued = vec![true; distances.len()];
        let mut queue: VecDeque<usize> = (0..distances.len()).collect();
        queue
            .make_contiguous()
            .lean_sort_by_key(|node| distances[*node]);
        while let Some(from) = queue.pop_front() {
            is_queued[from] = false;
            let so_far = distances[from];
            for (to, counts) in self.offers[from].iter().enumerate() {
                let Some(price) = counts.iter().position(|count| *count > 0) else {
                    continue;
                };
                let distance = Distance {
                    cost: so_far.cost + COSTS[price],
                    swaps: so_far.swaps + 1,
                    ..so_far
                };
                if distance < distances[to] {
                    (distances[to], came_from[to]) = (distance, Some(from));
                    if !std::mem::replace(&mut is_queued[to], true) {
                        queue.push_back(to);
                    }
                }
            }
        }
        (distances, came_from)
    }

    fn cheapest_group(&self, Swap { from, to }: Swap) -> Option<usize> {
        let there = (0..self.chosen.len()).filter(|group| self.chosen[*group].contains(&from));
        let offers = there.filter_map(|group| {
            let would_stay = self.previous[group].first() == Some(&from);
            Some((self.prices(group, from)(to)?, would_stay, group))
        });
        offers.min().map(|(_, _, group)| group)
    }
}
