//! Ways to fill a tree and to sort that take little time to compile.
//!
//! The standard library compiles its whole stable sort, some thirty functions, again for each closure that sorts and for each
//! iterator that is collected into a `BTreeMap` or a `BTreeSet`. These traits give the same results with one copy for all.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// A `BTreeMap` or a `BTreeSet`.
pub trait Tree<Item>: Default + Extend<Item> {
    /// Like `from_iter`, by insertion. That is quicker for a few items, but slower for thousands, whose tree is also larger.
    fn of(items: impl IntoIterator<Item = Item>) -> Self {
        let mut tree = Self::default();
        tree.extend(items);
        tree
    }
}

impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {}
impl<T: Ord> Tree<T> for BTreeSet<T> {}

/// [`Tree::of`] at the end of a chain.
pub trait IntoTree: Iterator + Sized {
    /// Like `collect`.
    fn into_tree<T: Tree<Self::Item>>(self) -> T {
        T::of(self)
    }
}

impl<I: Iterator> IntoTree for I {}

/// Stable sorts that allocate and compare through a pointer, and so are not for the path of a call.
pub trait LeanSort<T> {
    /// Like `sort_by`.
    fn lean_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like `sort_by_key`.
    fn lean_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.lean_sort_by(|one, other| key(one).cmp(&key(other)));
    }
}

impl<T> LeanSort<T> for [T] {
    #[allow(clippy::indexing_slicing, reason = "all are places of this slice")]
    fn lean_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let mut by_place = |one: usize, other: usize| compare(&self[one], &self[other]);
        for (place, other) in sorting_swaps(self.len(), &mut by_place)
            .into_iter()
            .enumerate()
        {
            self.swap(place, other);
        }
    }
}

/// For each place in turn, the place with which to swap it so that `len` items end up sorted.
fn sorting_swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sorted = Vec::from_iter(0..len);
    sorted.sort_by(|one, other| compare(*one, *other));
    let mut swaps = Vec::with_capacity(len);
    for mut from in sorted {
        // An earlier swap has moved the item from there.
        while let Some(moved_to) = swaps.get(from) {
            from = *moved_to;
        }
        swaps.push(from);
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_results_are_those_of_the_standard_library(
            items in prop::collection::vec((0..8_u8, any::<u16>()), 0..100),
        ) {
            let (mut lean, mut usual) = (items.clone(), items.clone());
            lean.lean_sort_by_key(|it| it.0);
            usual.sort_by_key(|it| it.0);
            prop_assert_eq!(lean, usual);
            prop_assert_eq!(BTreeMap::of(items.clone()), BTreeMap::from_iter(items));
        }
    }
}
