//! The tickets of one priority, in fair-queueing order.
//!
//! An ask needs the total cost of all tickets ahead of it, in every dimension and in cap time, among up to
//! [`TICKETS_PER_TARGET_MAX`](crate::limits::TICKETS_PER_TARGET_MAX) others. A B+ tree with prefix sums in
//! its nodes answers this in one descent. The nodes are wide because the cost of a query is the memory it
//! touches: with 100 000 tickets it reads four nodes, and all but the last are shared by many queries and
//! stay cached.
//!
//! Nodes split on overflow and are freed only when empty (T. Johnson, D. Shasha, "B-trees with inserts and
//! deletes: why free-at-empty is better than merge-at-half", 1993). A sparse tree is rebuilt, which bounds
//! its memory. The tree's shape depends on its history, the query results only on its content.
//!
//! This file has the queries, `change.rs` the insertions and removals, and `node.rs` the layout of one node.

use crate::limits::DIMENSIONS_MAX;
pub(crate) use iter::Iter;
use node::{NIL, Node};

mod change;
mod iter;
mod node;
#[cfg(test)]
mod tests;

/// Levels above the leaves. Each level takes about 16 times as many insertions as the one before, so 12 are
/// out of reach; a tree that got there would be rebuilt.
const HEIGHT_MAX: usize = 12;
/// Trees of up to this many nodes, about 150 KiB, are never rebuilt.
const SPARSE_NODES_MIN: usize = 64;
/// A tree is rebuilt when its nodes hold fewer tickets than this on average. That fills them, so several
/// removals pay for every ticket moved.
const SPARSE_TICKETS_PER_NODE: usize = 4;

/// Position of a ticket: sorted by tag, then by serial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrderKey {
    /// Start tag in 1/1024 ns of cap time.
    pub(crate) tag: i128,
    /// Serial number of the ticket; breaks ties.
    pub(crate) serial: u64,
}

impl OrderKey {
    pub(crate) const FIRST: OrderKey = OrderKey {
        tag: i128::MIN,
        serial: 0,
    };
    pub(crate) const LAST: OrderKey = OrderKey {
        tag: i128::MAX,
        serial: u64::MAX,
    };
}

/// Sums over a set of tickets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    /// Units by index; 0 beyond the tree's dimensions.
    pub(crate) units: [u64; DIMENSIONS_MAX],
    /// Dominant share in nanoseconds of cap time.
    pub(crate) share: i128,
    /// Number of tickets.
    pub(crate) count: u64,
}

/// Valid sums cannot overflow (asserted in `limits`). For anything else, wrapping keeps subtraction the exact
/// inverse of addition.
impl Sums {
    pub(crate) fn add(&mut self, other: &Sums) {
        for (sum, units) in self.units.iter_mut().zip(other.units) {
            *sum = sum.wrapping_add(units);
        }
        self.share = self.share.wrapping_add(other.share);
        self.count = self.count.wrapping_add(other.count);
    }

    fn subtract(&mut self, other: &Sums) {
        for (sum, units) in self.units.iter_mut().zip(other.units) {
            *sum = sum.wrapping_sub(units);
        }
        self.share = self.share.wrapping_sub(other.share);
        self.count = self.count.wrapping_sub(other.count);
    }
}

/// Tickets sorted by key, with prefix sums.
#[derive(Clone, Debug)]
pub(crate) struct TicketTree {
    dimensions: usize,
    root: u32,
    /// Levels above the leaves.
    height: usize,
    nodes: Vec<Node>,
    /// Unused positions of `nodes`.
    free: Vec<u32>,
    total: Sums,
    /// The first ticket and its sums. Most asks come from the front, which then needs no descent.
    front: Option<(OrderKey, Sums)>,
}

impl Default for TicketTree {
    fn default() -> TicketTree {
        TicketTree::new(0)
    }
}

impl TicketTree {
    /// An empty tree with sums for `dimensions` dimensions, at most [`DIMENSIONS_MAX`].
    pub(crate) fn new(dimensions: usize) -> TicketTree {
        TicketTree {
            dimensions: dimensions.min(DIMENSIONS_MAX),
            root: NIL,
            height: 0,
            nodes: Vec::new(),
            free: Vec::new(),
            total: Sums::default(),
            front: None,
        }
    }

    /// Number of tickets.
    pub(crate) fn len(&self) -> u64 {
        self.total.count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.total.count == 0
    }

    /// Sums over all tickets.
    #[cfg(test)]
    pub(crate) fn total(&self) -> Sums {
        self.total
    }

    /// Sums over the tickets before `key`, which need not be in the tree.
    pub(crate) fn before(&self, key: OrderKey) -> Sums {
        let mut sums = Sums::default();
        if self.front.is_none_or(|(first, _)| key <= first) {
            return sums;
        }
        let mut at = self.root;
        for _ in 0..self.height {
            let Some(node) = self.node(at) else { break };
            let index = node.child_for(key);
            node.add_prefix(index, self.dimensions, &mut sums);
            at = node.child(index);
        }
        if let Some(leaf) = self.node(at) {
            let index = leaf.below(|other| *other < key);
            leaf.add_prefix(index, self.dimensions, &mut sums);
        }
        sums
    }

    /// Sums over the tickets that start before `limit`, or also at it if `inclusive`. A ticket starts at the
    /// total share of the tickets before it.
    pub(crate) fn starting_before(&self, limit: i128, inclusive: bool) -> Sums {
        let reached = |start: i128| {
            if inclusive {
                start > limit
            } else {
                start >= limit
            }
        };
        let mut sums = Sums::default();
        if reached(0) {
            return sums;
        }
        if let Some((_, first)) = self.front.filter(|(_, first)| reached(first.share)) {
            return first;
        }
        let mut at = self.root;
        let mut above = self.height;
        while let Some(node) = self.node(at) {
            // An entry starts where the previous one ends. The first one always starts in time.
            let below = node.shares_below(|end| !reached(sums.share.wrapping_add(end)));
            let started = below.saturating_add(1);
            let started = started.min(node.len());
            let Some(lower) = above.checked_sub(1) else {
                node.add_prefix(started, self.dimensions, &mut sums);
                break;
            };
            let index = started.saturating_sub(1);
            node.add_prefix(index, self.dimensions, &mut sums);
            (at, above) = (node.child(index), lower);
        }
        sums
    }

    /// Sums over the first `count` tickets, or over all if there are fewer.
    pub(crate) fn first(&self, count: u64) -> Sums {
        if count >= self.total.count {
            return self.total;
        }
        let mut sums = Sums::default();
        let mut at = self.root;
        while let Some(node) = self.node(at).filter(|_| sums.count < count) {
            let whole = node.entries_within(count.wrapping_sub(sums.count), self.dimensions);
            node.add_prefix(whole, self.dimensions, &mut sums);
            at = node.child(whole);
        }
        sums
    }

    /// Reads the first `count` tickets, or those in their leaf, to prefetch them.
    pub(crate) fn touch(&self, count: usize) {
        if let Some(leaf) = self.node(self.first_leaf()) {
            leaf.touch(count);
        }
    }

    /// The tickets in order, each with its own sums.
    pub(crate) fn iter(&self) -> Iter<'_> {
        Iter::from(self)
    }

    fn first_leaf(&self) -> u32 {
        let mut at = self.root;
        for _ in 0..self.height {
            at = self.node(at).map_or(NIL, |node| node.child(0));
        }
        at
    }

    fn node(&self, at: u32) -> Option<&Node> {
        self.nodes.get(at as usize)
    }
}
