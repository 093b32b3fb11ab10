//! Iterates over the tickets of a line.

use super::node::Node;
use super::{Key, Line, Sums};

/// Yields the tickets in order, each with its own sums.
#[derive(Debug, Default)]
pub(crate) struct Iter<'a> {
    line: Option<&'a Line>,
    /// Nodes to visit, the next one last, each with the number of levels below it.
    open: Vec<(u32, usize)>,
    /// The current leaf and the number of entries read.
    leaf: Option<(&'a Node, usize)>,
}

impl<'a> From<&'a Line> for Iter<'a> {
    fn from(line: &'a Line) -> Self {
        Iter {
            line: Some(line),
            open: vec![(line.root, line.height)],
            leaf: None,
        }
    }
}

impl Iterator for Iter<'_> {
    type Item = (Key, Sums);

    fn next(&mut self) -> Option<(Key, Sums)> {
        let line = self.line?;
        loop {
            if let Some((leaf, read)) = &mut self.leaf
                && let Some(key) = leaf.keys().get(*read)
            {
                let before = leaf.prefix(*read, line.dimensions);
                *read = read.saturating_add(1);
                let mut own = leaf.prefix(*read, line.dimensions);
                own.subtract(&before);
                return Some((*key, own));
            }
            let (at, above) = self.open.pop()?;
            let node = line.node(at)?;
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
