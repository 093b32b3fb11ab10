//! Inserts and removes tickets, and keeps the tree's sums and its shape right.

use super::node::{NIL, NODE_ENTRIES_MAX, Node};
use super::{HEIGHT_MAX, OrderKey, SPARSE_NODES_MIN, SPARSE_TICKETS_PER_NODE, Sums, TicketTree};

/// One step of a descent: the child taken in an inner node.
#[derive(Clone, Copy)]
struct Step {
    node: u32,
    index: usize,
}

/// A path from the root to a leaf.
struct Path {
    steps: [Step; HEIGHT_MAX],
    leaf: u32,
}

/// The right half of a split node, to be added to its parent.
struct Split {
    key: OrderKey,
    child: u32,
    total: Sums,
}

impl TicketTree {
    /// Inserts a ticket. Missing `units` are 0, those beyond the tree's dimensions are ignored, and a
    /// negative share counts as 0. False, without a change, if the key exists.
    pub(crate) fn insert(&mut self, key: OrderKey, units: &[u64], share_ns: i64) -> bool {
        if self.height >= HEIGHT_MAX {
            self.rebuild();
        }
        if self.root == NIL {
            self.root = self.allocate(Node::default());
        }
        let path = self.path_to(key);
        let Err(index) = self.search(path.leaf, key) else {
            return false;
        };
        let own = self.sums_of(units, share_ns);
        let mut split = self.put(path.leaf, index, key, &own);
        for step in path.steps.iter().take(self.height).rev() {
            split = self.propagate_insertion(*step, key, &own, split);
        }
        if let Some(right) = split {
            self.grow(right);
        }
        self.total.add(&own);
        if self.front.is_none_or(|(first, _)| key < first) {
            self.front = Some((key, own));
        }
        true
    }

    /// Removes a ticket. False if the key does not exist.
    pub(crate) fn remove(&mut self, key: OrderKey) -> bool {
        if let Some((first, own)) = self.front
            && first == key
            && self.remove_front(&own)
        {
            return true;
        }
        let path = self.path_to(key);
        let Ok(index) = self.search(path.leaf, key) else {
            return false;
        };
        let dimensions = self.dimensions;
        let Some(leaf) = self.nodes.get_mut(path.leaf as usize) else {
            return false;
        };
        let mut own = leaf.prefix(index.saturating_add(1), dimensions);
        own.subtract(&leaf.prefix(index, dimensions));
        leaf.remove(index, dimensions);
        leaf.subtract_from(index, &own, dimensions);
        let mut emptied = (leaf.len() == 0).then_some(path.leaf);
        for step in path.steps.iter().take(self.height).rev() {
            let gone = emptied.take();
            self.release(gone);
            let Some(node) = self.nodes.get_mut(step.node as usize) else {
                continue;
            };
            node.subtract_from(step.index, &own, dimensions);
            if gone.is_some() {
                node.remove(step.index, dimensions);
            }
            emptied = (node.len() == 0).then_some(step.node);
        }
        self.total.subtract(&own);
        if emptied.is_some() {
            *self = TicketTree::new(dimensions);
        } else {
            self.shrink();
        }
        if self.front.is_some_and(|(first, _)| key == first) {
            self.front = self.find_front();
        }
        true
    }

    /// Removes the first ticket, as most removals do, without a search. False, without a change, if it is alone in
    /// its leaf.
    fn remove_front(&mut self, own: &Sums) -> bool {
        let dimensions = self.dimensions;
        let leaf = self.first_leaf();
        let Some(node) = self.nodes.get_mut(leaf as usize) else {
            return false;
        };
        let Some(next) = node.keys().get(1).copied() else {
            return false;
        };
        node.remove(0, dimensions);
        let mut at = self.root;
        for _ in 0..=self.height {
            let Some(node) = self.nodes.get_mut(at as usize) else {
                break;
            };
            node.subtract_from(0, own, dimensions);
            at = node.child(0);
        }
        self.total.subtract(own);
        self.front = self
            .node(leaf)
            .map(|leaf| (next, leaf.prefix(1, dimensions)));
        self.shrink();
        true
    }

    /// The first ticket and its sums.
    fn find_front(&self) -> Option<(OrderKey, Sums)> {
        let leaf = self.node(self.first_leaf())?;
        Some((*leaf.keys().first()?, leaf.prefix(1, self.dimensions)))
    }

    /// The path to the leaf for `key`.
    #[inline]
    fn path_to(&self, key: OrderKey) -> Path {
        let unused = Step {
            node: NIL,
            index: 0,
        };
        let mut path = Path {
            steps: [unused; HEIGHT_MAX],
            leaf: self.root,
        };
        for step in path.steps.iter_mut().take(self.height) {
            let Some(node) = self.node(path.leaf) else {
                break;
            };
            let index = node.child_for(key);
            *step = Step {
                node: path.leaf,
                index,
            };
            path.leaf = node.child(index);
        }
        path
    }

    /// Index of a key in a leaf, or `Err` with its insertion index.
    fn search(&self, leaf: u32, key: OrderKey) -> Result<usize, usize> {
        self.node(leaf).map_or(Err(0), |leaf| {
            let index = leaf.below(|other| *other < key);
            match leaf.keys().get(index) {
                Some(other) if *other == key => Ok(index),
                Some(_) | None => Err(index),
            }
        })
    }

    fn sums_of(&self, units: &[u64], share_ns: i64) -> Sums {
        let mut sums = Sums {
            share: i128::from(share_ns.max(0)),
            count: 1,
            ..Sums::default()
        };
        for (sum, units) in sums.units.iter_mut().zip(units).take(self.dimensions) {
            *sum = *units;
        }
        sums
    }

    /// Inserts a ticket into a leaf, which may split.
    fn put(&mut self, at: u32, index: usize, key: OrderKey, own: &Sums) -> Option<Split> {
        let dimensions = self.dimensions;
        let node = self.nodes.get_mut(at as usize)?;
        let upto = node.prefix(index, dimensions);
        node.insert(index, key, None, &upto, dimensions);
        node.add_from(index, own, dimensions);
        self.split(at, index)
    }

    /// Splits a node that an insertion at `index` overfilled. Queues grow mostly at the end; then the left
    /// half stays full.
    fn split(&mut self, at: u32, index: usize) -> Option<Split> {
        let dimensions = self.dimensions;
        let node = self.nodes.get_mut(at as usize)?;
        if node.len() <= NODE_ENTRIES_MAX {
            return None;
        }
        let cut = if index == NODE_ENTRIES_MAX {
            NODE_ENTRIES_MAX
        } else {
            NODE_ENTRIES_MAX.div_ceil(2)
        };
        let right = node.split_off(cut, dimensions);
        let (key, total) = (*right.keys().first()?, right.total(dimensions));
        let child = self.allocate(right);
        Some(Split { key, child, total })
    }

    /// Updates an inner node after an insertion below it, and adds the right half if the child was split.
    fn propagate_insertion(
        &mut self,
        step: Step,
        key: OrderKey,
        own: &Sums,
        split: Option<Split>,
    ) -> Option<Split> {
        let dimensions = self.dimensions;
        let node = self.nodes.get_mut(step.node as usize)?;
        node.add_from(step.index, own, dimensions);
        node.lower_key(step.index, key);
        let right = split?;
        let next = step.index.saturating_add(1);
        let mut upto = node.prefix(next, dimensions);
        node.insert(next, right.key, Some(right.child), &upto, dimensions);
        upto.subtract(&right.total);
        node.set_sums(step.index, &upto, dimensions);
        self.split(step.node, next)
    }

    /// Adds a new root above a split one.
    fn grow(&mut self, right: Split) {
        let left = self.root;
        let Some(node) = self.node(left) else { return };
        let Some(key) = node.keys().first().copied() else {
            return;
        };
        let mut upto = node.total(self.dimensions);
        let mut root = Node::default();
        root.insert(0, key, Some(left), &upto, self.dimensions);
        upto.add(&right.total);
        root.insert(1, right.key, Some(right.child), &upto, self.dimensions);
        self.root = self.allocate(root);
        self.height = self.height.saturating_add(1);
    }

    /// Removes roots with a single child, and rebuilds a sparse tree.
    fn shrink(&mut self) {
        while self.height > 0 {
            let only = match self.node(self.root).map(|root| root.children()) {
                Some([only]) => *only,
                Some(_) | None => break,
            };
            let root = std::mem::replace(&mut self.root, only);
            self.release(Some(root));
            self.height = self.height.saturating_sub(1);
        }
        let nodes = self.nodes.len().saturating_sub(self.free.len());
        let tickets = usize::try_from(self.len()).unwrap_or(usize::MAX);
        let sparse = nodes.saturating_mul(SPARSE_TICKETS_PER_NODE) > tickets;
        if nodes > SPARSE_NODES_MIN && sparse {
            self.rebuild();
        }
    }

    /// Rebuilds the tree with full nodes.
    fn rebuild(&mut self) {
        let mut rebuilt = TicketTree::new(self.dimensions);
        for (key, own) in self.iter() {
            let share = i64::try_from(own.share).unwrap_or(i64::MAX);
            rebuilt.insert(key, &own.units, share);
        }
        *self = rebuilt;
    }

    fn allocate(&mut self, node: Node) -> u32 {
        let reused = self.free.pop();
        let free = reused.and_then(|at| Some((at, self.nodes.get_mut(at as usize)?)));
        if let Some((at, free)) = free {
            *free = node;
            return at;
        }
        let at = u32::try_from(self.nodes.len()).unwrap_or(NIL);
        self.nodes.push(node);
        at
    }

    fn release(&mut self, at: Option<u32>) {
        let Some(at) = at else { return };
        if let Some(node) = self.nodes.get_mut(at as usize) {
            *node = Node::default();
            self.free.push(at);
        }
    }
}
