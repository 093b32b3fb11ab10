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

mod assign;
#[cfg(test)]
mod tests;

use crate::NodeId;
use assign::assign;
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
    /// The region or zone in which it should be led. Has no effect while no node is there.
    pub(crate) home: Option<&'a str>,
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
        .map(|group| at_home(&sites, group.home))
        .collect();
    let (mut held, mut led) = (Vec::new(), Vec::new());
    for group in groups.iter() {
        // The leader first: moving its replica would also cost a transfer of leadership.
        let mut replicas: Vec<&NodeId> = group.replicas.iter().collect();
        replicas.lean_sort_by_key(|id| Some(**id) != group.leader);
        held.push(replicas.into_iter().filter_map(position).collect());
        led.push(group.leader.iter().filter_map(position).collect());
    }

    let holders = assign(ids.len(), replicas, &held, |group, others, node| {
        let home = &homes[group];
        let is_away = !home[node] && !others.iter().any(|other| home[*other]);
        let sharing = |places: &[usize]| {
            others
                .iter()
                .filter(|other| places[**other] == places[node])
                .count()
        };
        (is_away, sharing(&regions), sharing(&zones))
    });
    let leaders = assign(ids.len(), replicas.min(1), &led, |group, _, node| {
        (!holders[group].contains(&node), !homes[group][node])
    });

    for ((group, holders), leader) in groups.iter_mut().zip(holders).zip(leaders) {
        group.replicas = holders.iter().map(|node| ids[*node]).into_tree();
        group.leader = leader.first().map(|node| ids[*node]);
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

/// For each site, whether it is in `home`: the region of that name, or else the first zone of that name.
fn at_home(sites: &[Site<'_>], home: Option<&str>) -> Vec<bool> {
    let home = home.filter(|home| !home.is_empty());
    let in_region = |site: &Site<'_>| Some(site.region) == home;
    if sites.iter().any(in_region) {
        return sites.iter().map(in_region).collect();
    }
    let zone = sites.iter().find(|site| Some(site.zone) == home);
    sites.iter().map(|site| Some(site) == zone).collect()
}
