use super::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

pub(super) type Nodes = BTreeMap<NodeId, Site<'static>>;
type Set = BTreeSet<NodeId>;

const SITES: [(&str, &str); 7] = [
    ("eu", "eu-a"),
    ("eu", "eu-b"),
    ("eu", "eu-c"),
    ("us", "us-a"),
    ("us", "us-b"),
    ("ap", ""),
    ("", ""),
];
const HOMES: [Option<&str>; 9] = [
    Some("node 2"),
    Some("eu"),
    Some("eu-b"),
    Some("us"),
    Some("nowhere"),
    None,
    None,
    None,
    None,
];

fn site(number: usize) -> Site<'static> {
    let (region, zone) = SITES[number];
    Site { region, zone }
}

/// Nodes 1 to `count`, dealt out over `zones`.
pub(super) fn dealt(count: usize, zones: usize) -> Nodes {
    (1..=count)
        .map(|id| (NodeId(id as u64), site(id % zones)))
        .collect()
}

pub(super) fn planned<'a>(
    nodes: &Nodes,
    replicas: usize,
    previous: &[Wanted<'a>],
) -> Vec<Wanted<'a>> {
    let mut groups = previous.to_vec();
    plan(nodes, replicas, &mut groups);
    groups
}

pub(super) fn holders(groups: &[Wanted<'_>]) -> Vec<Set> {
    groups.iter().map(|group| group.replicas.clone()).collect()
}

fn leaders(groups: &[Wanted<'_>]) -> Vec<Set> {
    groups
        .iter()
        .map(|group| group.leader.into_iter().collect())
        .collect()
}

fn load(node: NodeId, sets: &[Set]) -> usize {
    sets.iter().filter(|set| set.contains(&node)).count()
}

pub(super) fn moves(before: &[Set], after: &[Set]) -> usize {
    after
        .iter()
        .zip(before)
        .map(|(after, before)| after.difference(before).count())
        .sum()
}

fn assert_even(nodes: &Nodes, groups: &[Wanted<'_>]) {
    for sets in [holders(groups), leaders(groups)] {
        let loads: BTreeSet<usize> = nodes.keys().map(|node| load(*node, &sets)).collect();
        assert!(
            loads.last().unwrap() - loads.first().unwrap() <= 1,
            "{loads:?} on {} nodes",
            nodes.len()
        );
    }
}

/// Any nodes, number of replicas and previous plan.
pub(super) fn generated(
    seed: u64,
    nodes_max: u64,
    groups_max: usize,
) -> (Nodes, usize, Vec<Wanted<'static>>) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let (count, sites) = (
        rng.random_range(1..=nodes_max),
        rng.random_range(1..=SITES.len()),
    );
    let nodes = (1..=count)
        .map(|id| (NodeId(id), site(rng.random_range(0..sites))))
        .collect();
    let replicas = *[1, 2, 3, 3, 5].choose(rng).unwrap();
    let highest = rng.random_range(1..=count + 2);
    let groups = (0..rng.random_range(1..=groups_max)).map(|_| {
        let held: Vec<NodeId> = (0..rng.random_range(0..=5))
            .map(|_| NodeId(rng.random_range(1..=highest)))
            .collect();
        Wanted {
            leader: held.first().copied(),
            replicas: held.into_iter().collect(),
            home: *HOMES.choose(rng).unwrap(),
            weight: 0,
        }
    });
    (nodes, replicas, groups.collect())
}

/// All subsets of `among` with `size` nodes that are at home and spread as well as any.
pub(super) fn fitting(nodes: &Nodes, among: &Set, size: usize, home: Option<&str>) -> Vec<Set> {
    let misfit = |set: &Set| {
        let sites = || set.iter().map(|node| nodes[node]);
        let pairs = || sites().flat_map(|one| sites().map(move |other| (one, other)));
        (
            !sites().any(|site| home == Some(site.region) || home == Some(site.zone))
                && !set.iter().any(|node| home == Some(&format!("node {node}"))),
            pairs()
                .filter(|(one, other)| one.region == other.region)
                .count(),
            pairs().filter(|(one, other)| one == other).count(),
        )
    };
    let masks =
        (0u32..1 << among.len()).filter(|mask| mask.count_ones() as usize == size.min(among.len()));
    let subset = |mask: u32| {
        (0..)
            .zip(among)
            .filter(|(bit, _)| mask >> bit & 1u32 == 1)
            .map(|(_, node)| *node)
            .collect()
    };
    let mut sets: Vec<Set> = masks.map(subset).collect();
    let best = sets.iter().map(misfit).min();
    sets.retain(|set| Some(misfit(set)) == best);
    sets
}

/// Checks that no combination of `choices` is more even than `after`, or as even with fewer moves.
fn assert_optimal(seed: u64, nodes: &Nodes, choices: &[Vec<Set>], before: &[Set], after: &[Set]) {
    // For all loads that the groups so far can cause, the fewest moves.
    let mut fewest = BTreeMap::from([(vec![0; nodes.len()], 0)]);
    for ((choices, before), after) in choices.iter().zip(before).zip(after) {
        assert!(
            choices.contains(after),
            "seed {seed}: {after:?} is not in {choices:?}"
        );
        for (loads, moves) in std::mem::take(&mut fewest) {
            for choice in choices {
                let loads = nodes
                    .keys()
                    .zip(&loads)
                    .map(|(node, load)| load + usize::from(choice.contains(node)));
                let least = fewest.entry(loads.collect()).or_insert(usize::MAX);
                *least = (*least).min(moves + choice.difference(before).count());
            }
        }
    }
    let squares = |loads: &[usize]| loads.iter().map(|load| load * load).sum::<usize>();
    let best = fewest
        .iter()
        .map(|(loads, moves)| (squares(loads), *moves))
        .min();
    let loads: Vec<usize> = nodes.keys().map(|node| load(*node, after)).collect();
    assert_eq!(
        Some((squares(&loads), moves(before, after))),
        best,
        "seed {seed}"
    );
}

#[test]
fn an_exhaustive_search_finds_no_better_plan() {
    for seed in 0..1000 {
        let (nodes, replicas, before) = generated(seed, 6, 6);
        let after = planned(&nodes, replicas, &before);
        let all = nodes.keys().copied().collect();
        let choices: Vec<_> = after
            .iter()
            .map(|group| fitting(&nodes, &all, replicas, group.home))
            .collect();
        assert_optimal(seed, &nodes, &choices, &holders(&before), &holders(&after));
        let choices: Vec<_> = after
            .iter()
            .map(|group| fitting(&nodes, &group.replicas, 1, group.home))
            .collect();
        assert_optimal(seed, &nodes, &choices, &leaders(&before), &leaders(&after));
    }
}

#[test]
fn planning_again_changes_nothing() {
    for seed in 0..200 {
        let (nodes, replicas, before) = generated(seed, 24, 64);
        let after = planned(&nodes, replicas, &before);
        assert_eq!(planned(&nodes, replicas, &after), after, "seed {seed}");
    }
}

#[test]
fn founders_lead_in_turn() {
    for (count, zones) in [(1, 1), (3, 1), (3, 2), (5, 1), (5, 4)] {
        let groups = planned(&dealt(count, zones), count, &vec![Wanted::default(); 17]);
        for (group, wanted) in groups.iter().enumerate() {
            assert_eq!(wanted.leader, Some(NodeId((group % count) as u64 + 1)));
        }
    }
}

#[test]
fn only_the_share_of_a_node_moves_when_it_joins_or_leaves() {
    let mut before = planned(&dealt(3, 1), 3, &vec![Wanted::default(); 48]);
    let joining = (4..=16).map(|count| (count, count));
    let leaving = (3..16).rev().map(|count| (count, count + 1));
    for (count, changed) in joining.chain(leaving) {
        let (nodes, changed) = (dealt(count, 1), NodeId(changed as u64));
        let after = planned(&nodes, 3, &before);
        assert_even(&nodes, &after);
        let share = |before: &[Set], after: &[Set]| load(changed, before) + load(changed, after);
        let (held, holding) = (holders(&before), holders(&after));
        assert_eq!(
            moves(&held, &holding),
            share(&held, &holding),
            "{count} nodes"
        );
        // A lead may have to go through another node, since only replicas can take it.
        let (led, leading) = (leaders(&before), leaders(&after));
        assert!(
            moves(&led, &leading) <= 2 * share(&led, &leading),
            "{count} nodes"
        );
        before = after;
    }
}

#[test]
fn the_largest_cluster_is_even() {
    for (count, zones, replicas) in [(64, 1, 5), (63, 3, 3), (64, 2, 5)] {
        let small = planned(&dealt(5, zones), replicas, &vec![Wanted::default(); 256]);
        let nodes = dealt(count, zones);
        assert_even(&nodes, &planned(&nodes, replicas, &small));
    }
}

#[test]
fn without_nodes_nothing_is_placed() {
    let before = planned(&dealt(3, 1), 3, &[Wanted::default()]);
    assert_eq!(planned(&Nodes::new(), 3, &before), [Wanted::default()]);
}
