//! Iterates over the tickets of a tree.

use super::node::Node;
use super::{OrderKey, Sums, TicketTree};

/// Yields the tickets in order, each with its own sums.
#[derive(Debug, Default)]
pub(crate) struct Iter<'a> {
    tree: Option<&'a TicketTree>,
    /// Nodes to visit, the next one last, each with the number of levels below it.
    open: Vec<(u32, usize)>,
    /// The current leaf and the number of entries read.
    leaf: Option<(&'a Node, usize)>,
}

impl<'a> From<&'a TicketTree> for Iter<'a> {
    fn from(tree: &'a TicketTree) -> Self {
        Iter {
            tree: Some(tree),
            open: vec![(tree.root, tree.height)],
            leaf: None,
        }
    }
}

impl Iterator for Iter<'_> {
    type Item = (OrderKey, Sums);

    fn next(&mut self) -> Option<(OrderKey, Sums)> {
        let tree = self.tree?;
        loop {
            if let Some((leaf, read)) = &mut self.leaf
                && let Some(key) = leaf.keys().get(*read)
            {
                let before = leaf.prefix(*read, tree.dimensions);
                *read = read.saturating_add(1);
                let mut own = leaf.prefix(*read, tree.dimensions);
                own.subtract(&before);
                return Some((*key, own));
            }
            let (at, above) = self.open.pop()?;
            let node = tree.node(at)?;
            match above.checked_sub(1) {
                None => self.leaf = Some((node, 0)),
                Some(lower) => {
                    let children = node.children().iter().rev();
                    self.open.extend(children.map(|child| (*child, lower)));
                }
            }
        }
    }
}
