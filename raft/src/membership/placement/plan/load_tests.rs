use super::review::{Load, Review, SAMPLE_EVERY};
use super::tests::{Nodes, dealt, fitting, generated, holders, moves, planned};
use super::*;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

const SHARDS: usize = 16;
const MINUTE: usize = 60 / SAMPLE_EVERY.as_secs() as usize;
const HOUR: usize = 60 * MINUTE;
/// Operations per second that keep nine nodes busy.
const HEAVY: f64 = 50_000.0;

/// The part of all calls that each shard gets from 64 targets, of which the n-th has calls in proportion to n^-`skew`.
fn shares(rng: &mut StdRng, skew: i32) -> Vec<f64> {
    let mut shares = [0.0; SHARDS];
    for rank in 1..=64 {
        shares[rng.random_range(0..SHARDS)] += f64::from(rank).powi(-skew);
    }
    let sum: f64 = shares.iter().sum();
    shares.iter().map(|share| share / sum).collect()
}

/// A sample in which each shard is off by up to 30 %, and all together by up to half.
fn noisy(rng: &mut StdRng, shares: &[f64], per_s: f64) -> Load {
    let per_s = per_s * rng.random_range(0.5..1.5);
    let sample = |share: &f64| (share * per_s * rng.random_range(0.7..1.3)) as u32;
    shares.iter().map(sample).collect()
}

/// A cluster of one zone, whose moves take no time.
struct Cluster {
    nodes: Nodes,
    groups: Vec<Wanted<'static>>,
    review: Review,
}

impl Cluster {
    /// Three founders, which others have joined without any load.
    fn of(nodes: usize) -> Cluster {
        let mut cluster = Cluster {
            nodes: dealt(3, 1),
            groups: planned(&dealt(3, 1), 3, &vec![Wanted::default(); SHARDS]),
            review: Review::default(),
        };
        cluster.grow(nodes);
        cluster
    }

    fn grow(&mut self, nodes: usize) {
        for count in self.nodes.len() + 1..=nodes {
            self.nodes = dealt(count, 1);
            plan(&self.nodes, 3, &mut self.groups);
            self.review.interrupt();
        }
    }

    /// Takes so many samples, and returns the numbers of those that led to a new plan.
    fn run(&mut self, samples: usize, mut load: impl FnMut(usize) -> Load) -> Vec<usize> {
        let replans = |number: &usize| {
            let due = (self.review).sample(load(*number), &self.nodes, 3, &self.groups);
            for (group, weight) in self.groups.iter_mut().zip(due.iter().flatten()) {
                group.weight = *weight;
            }
            due.inspect(|_| plan(&self.nodes, 3, &mut self.groups))
                .is_some()
        };
        (0..samples).filter(replans).collect()
    }

    /// The busiest node's time for each call of the cluster, where a call takes its leader 1 and each follower 0.55.
    fn busiest(&self, shares: &[f64]) -> f64 {
        let time = |node: &NodeId| {
            let groups = self.groups.iter().zip(shares);
            let held = groups.filter(|(group, _)| group.replicas.contains(node));
            held.map(|(group, share)| {
                share
                    * if group.leader == Some(*node) {
                        1.0
                    } else {
                        0.55
                    }
            })
            .sum()
        };
        self.nodes.keys().map(time).fold(0.0, f64::max)
    }

    /// Checks that nine nodes decide 2.5 times as much as three did, or nearly all that the leader of the busiest shard can.
    fn assert_scaled(&self, seed: u64, shares: &[f64], of_three: f64, nearly: f64) {
        let (now, shard) = (
            self.busiest(shares),
            shares.iter().copied().fold(0.0, f64::max),
        );
        assert!(
            of_three / now >= 2.5 || shard / now >= nearly,
            "seed {seed}: from {of_three} to {now}, and the busiest shard has {shard}"
        );
    }
}

#[test]
fn nine_nodes_decide_two_and_a_half_times_as_much_as_three() {
    for seed in 0..400 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let shares = shares(rng, (seed % 2) as i32);
        let exact = |_| Vec::from_iter(shares.iter().map(|share| (share * HEAVY) as u32));
        let mut cluster = Cluster::of(3);
        cluster.run(5 * MINUTE, exact);
        let of_three = cluster.busiest(&shares);
        // At once, or with time for the load to be judged after each node.
        for nodes in if seed % 4 < 2 { 9..=9 } else { 4..=9 } {
            cluster.grow(nodes);
            cluster.run(5 * MINUTE, exact);
        }
        cluster.assert_scaled(seed, &shares, of_three, 0.95);
    }
}

#[test]
fn under_a_steady_and_noisy_load_nothing_moves_after_five_minutes() {
    for seed in 0..200 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (shares, nodes) = (shares(rng, (seed % 2) as i32), rng.random_range(3..=12));
        let mut cluster = Cluster::of(nodes);
        let plans = cluster.run(2 * HOUR, |_| noisy(rng, &shares, HEAVY));
        assert!(
            plans.len() <= 1 && plans.iter().all(|at| *at < 5 * MINUTE),
            "seed {seed}: {plans:?}"
        );
    }
}

#[test]
fn noise_does_not_keep_nine_nodes_from_their_gain() {
    for seed in 0..200 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let shares = shares(rng, (seed % 2) as i32);
        let mut cluster = Cluster::of(9);
        cluster.run(5 * MINUTE, |_| noisy(rng, &shares, HEAVY));
        cluster.assert_scaled(seed, &shares, Cluster::of(3).busiest(&shares), 0.95);
    }
}

#[test]
fn a_light_load_with_bursts_moves_nothing() {
    for seed in 0..50 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let shares = shares(rng, 1);
        let load = |number| {
            let is_burst = number % (5 * MINUTE) < MINUTE;
            noisy(rng, &shares, if is_burst { HEAVY } else { 300.0 })
        };
        assert_eq!(Cluster::of(9).run(HOUR, load), [0; 0], "seed {seed}");
    }
}

#[test]
fn a_load_that_swings_is_not_followed_for_long() {
    for seed in 0..60 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (phases, length) = ([shares(rng, 1), shares(rng, 1)], rng.random_range(1..HOUR));
        let load = |number: usize| noisy(rng, &phases[number / length % 2], HEAVY);
        let plans = Cluster::of(9).run(20 * HOUR, load);
        // One plan for each phase, and one for their mean. Only a phase of half an hour is worth a return.
        let most = if length < 25 * MINUTE { 3 } else { 4 };
        assert!(
            plans.len() <= most,
            "seed {seed}: {plans:?} in phases of {length}"
        );
    }
}

#[test]
fn a_load_that_has_changed_for_good_is_followed() {
    for seed in 0..200 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut cluster = Cluster::of(9);
        for skew in [(seed % 2) as i32, (seed / 2 % 2) as i32] {
            let shares = shares(rng, skew);
            let exact = |_| Vec::from_iter(shares.iter().map(|share| (share * HEAVY) as u32));
            cluster.run(10 * MINUTE, exact);
            cluster.assert_scaled(seed, &shares, Cluster::of(3).busiest(&shares), 0.85);
        }
    }
}

/// Gives the groups weights of any size, and some of them none.
fn weighed<'a>(seed: u64, groups: &[Wanted<'a>]) -> Vec<Wanted<'a>> {
    let rng = &mut StdRng::seed_from_u64(seed);
    let weigh = |group: &Wanted<'a>| Wanted {
        weight: u32::MAX.unbounded_shr(rng.random_range(0..40)),
        ..group.clone()
    };
    groups.iter().map(weigh).collect()
}

#[test]
fn weights_overrule_no_home_zone_or_region_and_planning_again_changes_nothing() {
    for seed in 0..300 {
        let (nodes, replicas, before) = generated(seed, 7, 16);
        let after = planned(&nodes, replicas, &weighed(seed, &before));
        let all = nodes.keys().copied().collect();
        for group in &after {
            let leader = group.leader.into_iter().collect();
            let sets = fitting(&nodes, &all, replicas, group.home);
            assert!(sets.contains(&group.replicas), "seed {seed}");
            let leaders = fitting(&nodes, &group.replicas, 1, group.home);
            assert!(leaders.contains(&leader), "seed {seed}");
        }
        assert_eq!(planned(&nodes, replicas, &after), after, "seed {seed}");
    }
}

#[test]
fn weights_move_no_lead_to_another_region() {
    for seed in 0..100 {
        let (nodes, replicas, before) = generated(seed, 12, 32);
        let before = planned(&nodes, replicas, &before);
        let after = planned(&nodes, replicas, &weighed(seed, &before));
        let region = |group: &Wanted<'_>| nodes[&group.leader.unwrap()].region;
        assert!(
            after.iter().map(region).eq(before.iter().map(region)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_node_that_joins_gets_its_share_and_little_else_moves() {
    let rng = &mut StdRng::seed_from_u64(1);
    let groups = (0..256).map(|_| Wanted {
        weight: rng.random_range(50..150),
        ..Wanted::default()
    });
    let groups = Vec::from_iter(groups);
    for count in [4, 9, 64] {
        let before = planned(&dealt(count - 1, 1), 3, &groups);
        let after = planned(&dealt(count, 1), 3, &before);
        let (moved, share) = (moves(&holders(&before), &holders(&after)), 3 * 256 / count);
        // Beyond its share, 4 % of all replicas may even out the nodes that gave it.
        assert!(
            moved <= share + 3 * 256 / 25,
            "{count} nodes: {moved} moves"
        );
        let new = NodeId(count as u64);
        let percent_of_share = |parts: usize, has: &dyn Fn(&Wanted<'_>) -> bool| {
            let own: u32 = after.iter().filter(|it| has(it)).map(|it| it.weight).sum();
            let all: u32 = after.iter().map(|it| it.weight).sum();
            100 * own as usize * count / (parts * all as usize)
        };
        let held = percent_of_share(3, &|group| group.replicas.contains(&new));
        let led = percent_of_share(1, &|group| group.leader == Some(new));
        assert!(
            [held, led].iter().all(|it| (75..=125).contains(it)),
            "{count} nodes: it holds {held} % and leads {led} % of its share"
        );
    }
}
