//! Decides which nodes should hold and lead each group. Pure: every node makes the same plan of the same input.
//!
//! The goals for replicas, each only as far as those before it allow:
//!
//! 1. one is in the group's home,
//! 2. they are spread over regions, then over zones,
//! 3. every node has the same number,
//! 4. few of them move.
//!
//! Leaders are then chosen among the replicas by goals 1, 3 and 4. Both steps find the optimum.
//!
//! Once a [`review`] has given the groups weights, goal 3 is that every node has the same load, and [`by_load`] comes close to it.

mod assign;
mod by_load;
#[cfg(test)]
mod load_tests;
pub(super) mod review;
#[cfg(test)]
mod tests;

use crate::NodeId;
use assign::{Counts, assign};
use by_load::even_out;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{IntoTree as _, LeanSort as _};

/// The region and zone in which a node runs. Nodes without a region count as one region, and those of a region without
/// a zone as one zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Site<'a> {
    /// The node's region; empty if it names none.
    pub(crate) region: &'a str,
    /// A part of the region; empty if there is none.
    pub(crate) zone: &'a str,
}

/// The plan for one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted<'a> {
    /// The nodes that should hold the group.
    pub(crate) replicas: BTreeSet<NodeId>,
    /// The replica that should lead it.
    pub(crate) leader: Option<NodeId>,
    /// The region, zone or [node](node_place) where it should be led. Has no effect while no node is there.
    pub(crate) home: Option<&'a str>,
    /// Its operations per second. If all groups have 0, they are counted instead.
    pub(crate) weight: u32,
}

/// Replaces the previous plan in `groups`, which may be empty or name nodes that are gone. Each group gets `replicas`
/// of the `nodes`, or all if there are fewer. Planning again changes nothing.
///
/// Without a previous plan, and if all n nodes hold every group, group g is led by the (g mod n)-th node.
pub(crate) fn plan(nodes: &BTreeMap<NodeId, Site<'_>>, replicas: usize, groups: &mut [Wanted<'_>]) {
    // From here on a node is its position in these lists.
    let (ids, sites): (Vec<NodeId>, Vec<Site<'_>>) = nodes.iter().unzip();
    let position = |id: &NodeId| ids.binary_search(id).ok();
    let regions = numbered(&sites, |site| site.region);
    let zones = numbered(&sites, |site| site);
    let homes: Vec<Vec<bool>> = groups
        .iter()
        .map(|group| at_home(&ids, &sites, group.home))
        .collect();
    let (mut held, mut led) = (Vec::new(), Vec::new());
    for group in groups.iter() {
        // The leader first: moving its replica would also cost a transfer of leadership.
        let mut replicas: Vec<&NodeId> = group.replicas.iter().collect();
        replicas.lean_sort_by_key(|id| Some(**id) != group.leader);
        held.push(replicas.into_iter().filter_map(position).collect());
        led.push(group.leader.iter().filter_map(position).collect());
    }

    let misfit = |group: usize, others: &[usize], node: usize| {
        let home = &homes[group];
        let is_away = !home[node] && !others.iter().any(|other| home[*other]);
        let sharing = |places: &[usize]| {
            let shares = |other: &&usize| places[**other] == places[node];
            others.iter().filter(shares).count()
        };
        (is_away, sharing(&regions), sharing(&zones))
    };
    let weights: Vec<u32> = groups.iter().map(|group| group.weight).collect();
    let is_weighed = weights.iter().any(|weight| *weight > 0);
    let counts = if is_weighed {
        Counts::Any
    } else {
        Counts::Even
    };
    let mut holders = assign(ids.len(), replicas, counts, &held, misfit);
    let leaders = assign(
        ids.len(),
        replicas.min(1),
        counts,
        &led,
        |group, _, node| (!holders[group].contains(&node), !homes[group][node]),
    );
    for (holders, leader) in holders.iter_mut().zip(&leaders) {
        holders.lean_sort_by_key(|node| !leader.contains(node));
    }
    if is_weighed {
        even_out(ids.len(), &weights, &mut holders, |group, all, from, to| {
            let others: Vec<usize> = all.iter().copied().filter(|it| *it != from).collect();
            let fits =
                all.contains(&to) || misfit(group, &others, to) == misfit(group, &others, from);
            // A lead may be near its callers without a home: they get one only when it is elsewhere.
            let is_near = homes[group][to] == homes[group][from] && regions[to] == regions[from];
            fits && (all.first() != Some(&from) || is_near)
        });
    }

    for (group, holders) in groups.iter_mut().zip(holders) {
        group.replicas = holders.iter().map(|node| ids[*node]).into_tree();
        group.leader = holders.first().map(|node| ids[*node]);
    }
}

/// For each site a number that it shares with those of the same `key`; numbers compare faster than names.
fn numbered<'a, K: PartialEq>(sites: &[Site<'a>], key: impl Fn(Site<'a>) -> K) -> Vec<usize> {
    let first_like = |site: &Site<'a>| {
        sites
            .iter()
            .take_while(|other| key(**other) != key(*site))
            .count()
    };
    sites.iter().map(first_like).collect()
}

/// The place that has just this node. No zone or region has a space in its name.
pub fn node_place(node: NodeId) -> String {
    format!("node {node}")
}

/// For each node, whether it is in `home`: the node or the region of that name, or else the first zone of that name.
fn at_home(ids: &[NodeId], sites: &[Site<'_>], home: Option<&str>) -> Vec<bool> {
    let home = home.filter(|home| !home.is_empty());
    if let Some(named) = home.and_then(|home| ids.iter().find(|id| node_place(**id) == home)) {
        return ids.iter().map(|id| id == named).collect();
    }
    let in_region = |site: &Site<'_>| Some(site.region) == home;
    if sites.iter().any(in_region) {
        return sites.iter().map(in_region).collect();
    }
    let zone = sites.iter().find(|site| Some(site.zone) == home);
    sites.iter().map(|site| Some(site) == zone).collect()
}
