//! Tests the tree against a sorted list, and its bounds on size and height.

use super::node::NODE_ENTRIES_MAX;
use super::*;
use proptest::prelude::*;

const DIMENSIONS: usize = 2;

/// The reference implementation: a sorted list, summed from the front.
#[derive(Default)]
struct Twin(Vec<(OrderKey, [u64; DIMENSIONS], i64)>);

impl Twin {
    fn insert(&mut self, key: OrderKey, units: [u64; DIMENSIONS], share: i64) -> bool {
        let absent = self.0.iter().all(|ticket| ticket.0 != key);
        if absent {
            self.0.push((key, units, share));
            self.0.sort();
        }
        absent
    }

    fn remove(&mut self, key: OrderKey) -> bool {
        let len = self.0.len();
        self.0.retain(|ticket| ticket.0 != key);
        self.0.len() < len
    }

    fn sum_while(&self, mut go_on: impl FnMut(OrderKey, i128) -> bool) -> Sums {
        let mut sums = Sums::default();
        for (key, units, share) in &self.0 {
            if !go_on(*key, sums.share) {
                break;
            }
            for (sum, units) in sums.units.iter_mut().zip(units) {
                *sum += units;
            }
            sums.share += i128::from(*share);
            sums.count += 1;
        }
        sums
    }
}

#[derive(Clone, Debug)]
enum Step {
    Insert {
        key: OrderKey,
        units: [u64; DIMENSIONS],
        share: i64,
    },
    Remove(OrderKey),
    /// Removes the ticket at this index, modulo the length.
    RemoveAt(usize),
}

fn keys(tree: &TicketTree) -> Vec<OrderKey> {
    tree.iter().map(|(key, _)| key).collect()
}

/// Few distinct tags and serials, so that keys collide and tags tie.
fn key() -> impl Strategy<Value = OrderKey> {
    let tag = prop_oneof![-20..20i128, Just(i128::MAX), Just(i128::MIN), any::<i128>()];
    (tag, 0..40u64).prop_map(|(tag, serial)| OrderKey { tag, serial })
}

fn step() -> impl Strategy<Value = Step> {
    let units = prop_oneof![0..10u64, 0..=crate::limits::UNITS_MAX];
    let share = prop_oneof![Just(0i64), 0..10i64, 0..=i64::MAX];
    prop_oneof![
        4 => (key(), [units.clone(), units], share)
            .prop_map(|(key, units, share)| Step::Insert { key, units, share }),
        1 => key().prop_map(Step::Remove),
        2 => any::<usize>().prop_map(Step::RemoveAt),
    ]
}

fn check_queries(tree: &TicketTree, twin: &Twin) {
    assert_eq!(tree.total(), twin.sum_while(|_, _| true));
    assert_eq!(tree.len() as usize, twin.0.len());
    assert_eq!(tree.is_empty(), twin.0.is_empty());
    let own = |sums: Sums| (sums.units[0], sums.units[1], sums.share, sums.count);
    let walked = tree.iter().map(|(key, sums)| (key, own(sums)));
    let tickets = twin.0.iter();
    assert!(walked.eq(tickets.map(|(key, [a, b], share)| (*key, (*a, *b, i128::from(*share), 1)))));
    let mut limits = vec![i128::MIN, -1, 0, 1, i128::MAX];
    for (key, _, share) in &twin.0 {
        for serial in [key.serial, key.serial + 1] {
            let key = OrderKey { serial, ..*key };
            assert_eq!(tree.before(key), twin.sum_while(|other, _| other < key));
        }
        let start = tree.before(*key).share;
        limits.extend([start - 1, start, start + 1, start + i128::from(*share)]);
    }
    for count in (0..tree.len() + 2).step_by(1 + tree.len() as usize / 40) {
        let mut first = Sums::default();
        tree.iter()
            .take(count as usize)
            .for_each(|(_, own)| first.add(&own));
        assert_eq!(tree.first(count), first);
    }
    for limit in limits {
        assert_eq!(
            tree.starting_before(limit, false),
            twin.sum_while(|_, start| start < limit)
        );
        assert_eq!(
            tree.starting_before(limit, true),
            twin.sum_while(|_, start| start <= limit)
        );
    }
}

proptest! {
    #[test]
    fn behaves_like_a_sorted_list(steps in prop::collection::vec(step(), 1..250)) {
        let mut tree = TicketTree::new(DIMENSIONS);
        let mut twin = Twin::default();
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Insert { key, units, share } => {
                    assert_eq!(tree.insert(key, &units, share), twin.insert(key, units, share));
                }
                Step::Remove(key) => assert_eq!(tree.remove(key), twin.remove(key)),
                Step::RemoveAt(index) => {
                    let key = twin.0.get(index % twin.0.len().max(1)).map(|ticket| ticket.0);
                    if let Some(key) = key {
                        assert!(tree.remove(key) && twin.remove(key));
                    }
                }
            }
            check_shape(&tree);
            if number % 16 == 0 {
                check_queries(&tree, &twin);
            }
        }
        check_queries(&tree, &twin);
    }

    /// No input panics, even with overflow, and removing everything leaves all sums at 0.
    #[test]
    fn no_input_panics(
        dimensions in 0..2 * DIMENSIONS_MAX,
        tickets in prop::collection::vec(
            (any::<i128>(), any::<u64>(), prop::collection::vec(any::<u64>(), 0..12), any::<i64>()),
            1..20,
        ),
        limit in any::<i128>(),
    ) {
        let mut tree = TicketTree::new(dimensions);
        for (tag, serial, units, share) in &tickets {
            tree.insert(OrderKey { tag: *tag, serial: *serial }, units, *share);
            tree.starting_before(limit, true);
        }
        for (tag, serial, ..) in &tickets {
            tree.remove(OrderKey { tag: *tag, serial: *serial });
            tree.before(OrderKey { tag: limit, serial: *serial });
        }
        assert!(tree.is_empty());
        assert_eq!(tree.total(), Sums::default());
    }
}

fn sequential(serial: u64) -> OrderKey {
    OrderKey {
        tag: i128::from(serial),
        serial,
    }
}

/// Random tags with ascending serials: how tickets arrive.
fn scattered(serial: u64) -> OrderKey {
    let tag = i128::from(serial.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20);
    OrderKey { tag, serial }
}

fn filled(count: u64, key: fn(u64) -> OrderKey) -> TicketTree {
    let mut tree = TicketTree::new(DIMENSIONS);
    for serial in 0..count {
        assert!(tree.insert(key(serial), &[1, 2], 3));
    }
    tree
}

/// Checks keys, sums and sizes of all nodes, and that none is lost or used twice.
fn check_shape(tree: &TicketTree) {
    let mut seen = 0;
    let mut open = vec![(tree.root, tree.height, None, None)];
    while let Some((at, above, least, bound)) = open.pop() {
        let Some(node) = tree.node(at) else {
            assert!(tree.is_empty() && at == NIL);
            continue;
        };
        seen += 1;
        assert!((1..=NODE_ENTRIES_MAX).contains(&node.len()));
        node.check_lists(above == 0, tree.dimensions);
        assert!(node.keys().is_sorted_by(|a, b| a < b));
        for (index, key) in node.keys().iter().enumerate() {
            let next = node.keys().get(index + 1).copied().or(bound);
            let inside = |key: OrderKey| {
                least.is_none_or(|least| least <= key) && bound.is_none_or(|bound| key < bound)
            };
            assert!(inside(*key), "{key:?} between {least:?} and {bound:?}");
            if above == 0 {
                continue;
            }
            let mut own = node.prefix(index + 1, tree.dimensions);
            own.subtract(&node.prefix(index, tree.dimensions));
            let child = node.child(index);
            let below = tree.node(child).unwrap().total(tree.dimensions);
            assert_eq!(below, own, "sums of a child");
            open.push((child, above - 1, Some(*key), next));
        }
    }
    assert_eq!(seen + tree.free.len(), tree.nodes.len());
    assert_eq!(tree.front, tree.iter().next());
}

#[test]
fn the_tree_is_shallow_with_the_most_tickets() {
    for key in [sequential, scattered] {
        let tree = filled(crate::limits::TICKETS_PER_TARGET_MAX, key);
        check_shape(&tree);
        assert!(tree.height <= 4, "height {}", tree.height);
    }
}

/// A queue that keeps its length keeps its size.
#[test]
fn nodes_are_reused() {
    let mut tree = filled(1_000, sequential);
    for serial in 1_000..100_000 {
        assert!(tree.remove(sequential(serial - 1_000)));
        assert!(tree.insert(sequential(serial), &[1, 2], 3));
    }
    check_shape(&tree);
    assert!(tree.nodes.len() < 40, "{} nodes", tree.nodes.len());
}

#[test]
fn a_sparse_tree_is_rebuilt() {
    let mut tree = filled(100_000, scattered);
    for serial in 0..99_000 {
        assert!(tree.remove(scattered(serial)));
        let nodes = tree.nodes.len() - tree.free.len();
        let tickets = tree.len() as usize;
        assert!(nodes <= SPARSE_NODES_MIN || nodes * SPARSE_TICKETS_PER_NODE <= tickets);
    }
    check_shape(&tree);
    let expected = Sums {
        count: 1_000,
        share: 3_000,
        units: [1_000, 2_000, 0, 0, 0, 0, 0, 0],
    };
    assert_eq!(tree.total(), expected);
    for serial in 99_000..100_000 {
        assert!(tree.remove(scattered(serial)));
    }
    assert_eq!(tree.nodes.capacity() + tree.free.capacity(), 0);
}

/// Repeatedly leaves a single ticket per leaf: the emptiest tree that removals can produce.
#[test]
fn nearly_empty_nodes_do_not_add_levels() {
    let mut tree = TicketTree::new(DIMENSIONS);
    let mut next = 0;
    for _ in 0..200 {
        for _ in 0..600 {
            next += 1;
            assert!(tree.insert(scattered(next), &[1, 2], 3));
        }
        let keys: Vec<OrderKey> = keys(&tree);
        for (index, key) in keys.iter().enumerate() {
            if index % 20 != 0 {
                assert!(tree.remove(*key));
            }
        }
        check_shape(&tree);
    }
    assert!(tree.height <= 4, "height {}", tree.height);
}
