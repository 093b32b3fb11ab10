//! `ok-to-stop`: tells whether the shards keep their majorities without a node.

use super::leadership::find;
use crate::ctl::{CtlError, Form, show};
use clap::Args;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep};
use weir_client::Client;
use weir_node::admin::cluster::summary::is_shut_out;
use weir_node::plural::{counted, named};
use weir_proto::v1 as wire;

/// Time between two looks at the cluster, and so the most by which a replica may lag.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a shard must be down before a stop counts as harmless to it: longer than an election, or a failure of DNS
/// that passes.
const DOWN_FOR: Duration = Duration::from_secs(10);
/// How long the node's name must be unknown before the wait for a majority ends. After `helm uninstall` the last two of three
/// pods would otherwise wait for each other, on their old connections. Longer than a restart of the name servers.
const NAMELESS_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct OkToStopArgs {
    /// The node.
    node: u64,
    /// Wait until the node can be stopped, or until its host name has not resolved for a minute.
    #[arg(long)]
    wait: bool,
}

/// What a stop would do to a shard, the mildest first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// The shard keeps its majority, or has too few replicas for any wait to help.
    Harmless,
    /// The shard does not work now. Waiting could hold up the very restart that mends it.
    AlreadyDown,
    /// The shard would lose its majority, because of these nodes.
    LosesMajority(BTreeSet<u64>),
}

pub(in crate::ctl) async fn run(
    client: &Client,
    OkToStopArgs { node, wait }: OkToStopArgs,
    form: Form,
) -> Result<String, CtlError> {
    let mut earlier = client.status().await?;
    let (mut last_up, mut told) = (Instant::now(), String::new());
    let mut last_named = Instant::now();
    loop {
        sleep(LOOK_EVERY).await;
        let now = client.status().await?;
        let own = find(&now, node)?;
        let groups = own.groups.iter();
        let effects: Vec<Effect> = groups.map(|it| effect(&earlier, &now, node, it)).collect();
        match effects.iter().max() {
            None | Some(Effect::Harmless) => {
                let needs_all =
                    |it: &&wire::GroupStatus| it.voters.len() < 3 && it.voters.contains(&node);
                let exposed = own.groups.iter().filter(needs_all).count();
                if exposed > 0 {
                    let shards = counted(exposed, "shard");
                    eprintln!(
                        "warning: {shards} with fewer than three replicas will be down while node {node} is"
                    );
                }
                return Ok(show::done(form, &format!("node {node} can be stopped")));
            }
            Some(Effect::AlreadyDown) if last_up.elapsed() >= DOWN_FOR => {
                let text = format!("node {node} can be stopped: shards that need it are down");
                return Ok(show::done(form, &text));
            }
            Some(Effect::AlreadyDown) => {}
            Some(Effect::LosesMajority(_)) => {
                let objection = objection(node, &effects);
                if !wait {
                    let remedy = "bring that back first, or add --wait";
                    return Err(CtlError::Refused(format!("{objection}; {remedy}")));
                }
                if lookup_host(&own.peer_address).await.is_ok() {
                    last_named = Instant::now();
                } else if last_named.elapsed() >= NAMELESS_FOR {
                    let text = format!("node {node} can be stopped: its host name is gone");
                    return Ok(show::done(form, &text));
                }
                if objection != told {
                    eprintln!("waiting: {objection}");
                }
                (last_up, told) = (Instant::now(), objection);
            }
        }
        earlier = now;
    }
}

fn objection(node: u64, effects: &[Effect]) -> String {
    let losses = effects.iter().filter_map(|effect| match effect {
        Effect::LosesMajority(missing) => Some(missing),
        Effect::Harmless | Effect::AlreadyDown => None,
    });
    let shards = counted(losses.clone().count(), "shard");
    let missing: BTreeSet<&u64> = losses.flatten().collect();
    let missing = named("node", &Vec::from_iter(missing));
    format!(
        "without node {node}, {shards} would have no majority (down, drained or behind: {missing})"
    )
}

/// What the stop of `node` would do to the shard of `group`, its replica.
fn effect(
    earlier: &wire::StatusResponse,
    now: &wire::StatusResponse,
    node: u64,
    group: &wire::GroupStatus,
) -> Effect {
    let majority = group.voters.len() / 2 + 1;
    let answering: Vec<_> = replicas(now, group.shard)
        .filter(|(member, _)| group.voters.contains(&member.node_id))
        .collect();
    if group.voters == [node] || answering.iter().all(|(member, _)| member.node_id != node) {
        return Effect::Harmless;
    }
    if answering.len() < majority || answering.iter().all(|(_, replica)| replica.leader == 0) {
        return Effect::AlreadyDown;
    }
    // The index is from the earlier status, since a busy follower is always a little behind.
    let applied = replicas(earlier, group.shard).map(|(_, replica)| replica.applied_index);
    let applied = applied.max().unwrap_or_default();
    let mut missing: BTreeSet<u64> = group.voters.iter().copied().collect();
    missing.remove(&node);
    let others = missing.len();
    for (member, replica) in answering {
        // A drained node is about to stop.
        if !member.drained && replica.leader != 0 && replica.applied_index >= applied {
            missing.remove(&member.node_id);
        }
    }
    if missing.is_empty() || others - missing.len() >= majority {
        Effect::Harmless
    } else {
        Effect::LosesMajority(missing)
    }
}

/// The replicas of a shard on nodes that answer and that their peers accept.
fn replicas(
    status: &wire::StatusResponse,
    shard: u32,
) -> impl Iterator<Item = (&wire::NodeStatus, &wire::GroupStatus)> {
    let members = status.nodes.len();
    let nodes = status.nodes.iter();
    nodes
        .filter(move |node| !is_shut_out(node.refused_by.len(), members))
        .filter_map(move |node| Some((node, node.groups.iter().find(|it| it.shard == shard)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each voter of a shard, from node 1: up, down, behind, leaderless, maintained (drained) or refused.
    fn status(voters: &str, applied: u64) -> wire::StatusResponse {
        let ids: Vec<u64> = (1..).take(voters.len()).collect();
        let node = |(state, node_id): (char, u64)| {
            let group = wire::GroupStatus {
                voters: ids.clone(),
                leader: u64::from(state != 'l'),
                applied_index: if state == 'b' { 1 } else { applied - node_id },
                ..wire::GroupStatus::default()
            };
            wire::NodeStatus {
                node_id,
                drained: state == 'm',
                refused_by: if state == 'r' { ids.clone() } else { vec![] },
                groups: if state == 'd' { vec![] } else { vec![group] },
                ..wire::NodeStatus::default()
            }
        };
        wire::StatusResponse {
            nodes: voters.chars().zip(1..).map(node).collect(),
            ..wire::StatusResponse::default()
        }
    }

    #[test]
    fn a_stop_waits_only_if_that_saves_a_majority() {
        let loses = |nodes: &[u64]| Effect::LosesMajority(nodes.iter().copied().collect());
        let cases = [
            ("u", Effect::Harmless),
            ("uu", Effect::Harmless),
            ("uuu", Effect::Harmless),
            ("muu", Effect::Harmless),
            ("luu", Effect::Harmless),
            ("rud", Effect::Harmless),
            ("uuuud", Effect::Harmless),
            ("uud", loses(&[3])),
            ("uub", loses(&[3])),
            ("uul", loses(&[3])),
            ("uum", loses(&[3])),
            ("uur", loses(&[3])),
            ("ubuud", loses(&[2, 5])),
            ("udd", Effect::AlreadyDown),
            ("lll", Effect::AlreadyDown),
        ];
        for (voters, expected) in cases {
            let (earlier, now) = (status(voters, 100), status(voters, 200));
            let group = &now.nodes[0].groups[0];
            assert_eq!(effect(&earlier, &now, 1, group), expected, "{voters}");
        }
    }
}
