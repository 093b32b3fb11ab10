//! Faults of the network. They take hold when a node sends something over an impaired link.

use super::Aim;
use crate::world::links::{Impairment, Link};
use crate::world::stage::Stage;
use std::net::IpAddr;
use std::time::Duration;
use weir_raft::NodeId;

pub(super) async fn partition(stage: &Stage, aim: Aim) -> bool {
    let mut majority = stage.others(aim.node);
    let companions = stage.draw(0..majority.len() / 2);
    let minority: Vec<NodeId> = majority.drain(..companions).chain([aim.node]).collect();
    let links = between(stage, &minority, &majority);
    impair(stage, &links, either_cut(stage), aim.lasts).await
}

pub(super) async fn one_way(stage: &Stage, aim: Aim) -> bool {
    let (own, is_mute) = (stage.address(aim.node), stage.chance(0.5));
    let mut links = to_peers(stage, aim.node);
    links.retain(|link| (link.from == own) == is_mute);
    impair(stage, &links, Impairment::Drop, aim.lasts).await
}

pub(super) async fn flap(stage: &Stage, aim: Aim) -> bool {
    let (links, how) = (to_peers(stage, aim.node), either_cut(stage));
    let mut cuts = 0;
    for _ in 0..stage.draw(2..=4) {
        cuts += u32::from(impair(stage, &links, how, stage.draw_ms(100..1_300)).await);
        stage.sleep(stage.draw_ms(20..600)).await;
    }
    cuts >= 2
}

pub(super) async fn bridge(stage: &Stage, aim: Aim) -> bool {
    let mut far = stage.others(aim.node);
    let _bridge = far.pop();
    let near: Vec<NodeId> = far.drain(..far.len() / 2).chain([aim.node]).collect();
    impair(
        stage,
        &between(stage, &near, &far),
        either_cut(stage),
        aim.lasts,
    )
    .await
}

pub(super) async fn cut_callers_off(stage: &Stage, aim: Aim) -> bool {
    let from_all = stage.chance(0.5);
    let nodes = stage
        .cluster
        .nodes()
        .filter(|node| from_all || *node == aim.node);
    let mut callers = stage.shuffled(stage.callers.clone());
    callers.truncate(stage.draw(1..=callers.len()));
    let links = both_ways(&addresses(stage, nodes), &callers);
    // A node that hears no caller sends nothing, so the cut begins while a message is on its way.
    let in_use = stage.within(aim.lasts, || carries(stage, &links)).await;
    impair(stage, &links, either_cut(stage), aim.lasts).await || in_use
}

pub(super) async fn lose(stage: &Stage, aim: Aim) -> bool {
    let (links, rate) = (to_all(stage, aim.node), stage.draw(0.005..0.1));
    let mut losses = 0;
    let each_tick = || {
        for link in links.chunks(1) {
            if stage.chance(rate) && carries(stage, link) {
                drop(stage.impair(link, Impairment::Drop));
                losses += 1;
            }
        }
        false
    };
    stage.within(aim.lasts, each_tick).await;
    losses > 0
}

pub(super) async fn delay(stage: &Stage, aim: Aim) -> bool {
    let how = Impairment::Delay(stage.draw_ms(20..500));
    impair(stage, &some_links(stage, aim.node), how, aim.lasts).await
}

pub(super) async fn hold(stage: &Stage, aim: Aim) -> bool {
    impair(
        stage,
        &some_links(stage, aim.node),
        Impairment::Hold,
        aim.lasts,
    )
    .await
}

/// Connections survive some partitions, and die unnoticed in others.
fn either_cut(stage: &Stage) -> Impairment {
    if stage.chance(0.5) {
        Impairment::Drop
    } else {
        Impairment::Hold
    }
}

async fn impair(stage: &Stage, links: &[Link], how: Impairment, lasts: Duration) -> bool {
    let name = |address| {
        stage
            .sim
            .borrow()
            .reverse_lookup(address)
            .unwrap_or_default()
    };
    let names: Vec<String> = links
        .iter()
        .map(|link| format!("{}>{}", name(link.from), name(link.to)))
        .collect();
    stage.note(format!("{how:?} for {lasts:?}: {}", names.join(" ")));
    let before = sent(stage, links);
    let _impaired = stage.impair(links, how);
    stage.sleep(lasts).await;
    sent(stage, links) > before
}

/// Messages that nodes have sent over these links.
fn sent(stage: &Stage, links: &[Link]) -> u64 {
    let by = |node| {
        let own = links
            .iter()
            .filter(move |link| link.from == stage.address(node));
        own.map(move |link| stage.cluster.hardware(node).sent_to(link.to))
    };
    stage.cluster.nodes().flat_map(by).sum()
}

/// True if a message is on its way over one of these links.
fn carries(stage: &Stage, links: &[Link]) -> bool {
    let mut found = false;
    stage.sim.borrow().links(|all| {
        let mut ends = all.flatten().map(|message| message.pair());
        found = ends.any(|(from, to)| {
            links.contains(&Link {
                from: from.ip(),
                to: to.ip(),
            })
        });
    });
    found
}

/// A node's links with its peers, with callers, or with both.
fn some_links(stage: &Stage, node: NodeId) -> Vec<Link> {
    match stage.draw(0..3) {
        0 => to_peers(stage, node),
        1 => to_callers(stage, node),
        _ => to_all(stage, node),
    }
}

fn to_all(stage: &Stage, node: NodeId) -> Vec<Link> {
    [to_peers(stage, node), to_callers(stage, node)].concat()
}

pub(in crate::world) fn to_callers(stage: &Stage, node: NodeId) -> Vec<Link> {
    both_ways(&[stage.address(node)], &stage.callers)
}

/// Both directions between a node and each other one.
pub(in crate::world) fn to_peers(stage: &Stage, node: NodeId) -> Vec<Link> {
    between(stage, &[node], &stage.others(node))
}

/// Both directions between each of these nodes and each of those.
pub(in crate::world) fn between(stage: &Stage, these: &[NodeId], those: &[NodeId]) -> Vec<Link> {
    both_ways(
        &addresses(stage, these.iter().copied()),
        &addresses(stage, those.iter().copied()),
    )
}

fn addresses(stage: &Stage, nodes: impl Iterator<Item = NodeId>) -> Vec<IpAddr> {
    nodes.map(|node| stage.address(node)).collect()
}

fn both_ways(these: &[IpAddr], those: &[IpAddr]) -> Vec<Link> {
    let there = these
        .iter()
        .flat_map(|&from| those.iter().map(move |&to| Link { from, to }));
    there.flat_map(|link| [link, link.reversed()]).collect()
}
