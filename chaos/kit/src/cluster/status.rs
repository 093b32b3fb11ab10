//! What the nodes say of themselves: who leads, and whether they have settled.

use super::{Cluster, SETTLE_MAX};
use crate::process::{LINES_SHOWN, tail};
use anyhow::{Context, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{TargetName, shard_of};
use weir_client::wire::{GroupRole, GroupStatus, StatusResponse};

/// Entries by which a node may lag and still count as caught up: they arrive while it is asked.
const BEHIND_MAX: u64 = 16;

impl Cluster {
    /// The node that leads a target's shard.
    pub async fn leader(&self, target: &str) -> anyhow::Result<u64> {
        let shard = shard_of(&TargetName::new(target)?, self.shards).0;
        let status = self.client()?.status().await?;
        let leads = |group: &GroupStatus| group.shard == shard && group.role() == GroupRole::Leader;
        let mut leaders = status
            .nodes
            .iter()
            .filter(|node| node.groups.iter().any(leads));
        match (leaders.next(), leaders.next()) {
            (Some(leader), None) => Ok(leader.node_id),
            (None, _) => bail!("shard {shard} has no leader"),
            (Some(_), Some(_)) => bail!("shard {shard} has two leaders"),
        }
    }

    /// Waits until all nodes answer, agree on a leader for every shard, and have caught up. Only then can the
    /// cluster lose one more node.
    pub async fn wait_until_whole(&mut self) -> anyhow::Result<()> {
        let (members, shards) = (self.hosts.len(), self.shards);
        self.wait("whole", |status| is_whole(status, members, shards))
            .await
    }

    /// Waits until all nodes have applied the same entries, and checks that their states are equal. The cluster
    /// must be idle.
    pub async fn wait_until_equal(&mut self) -> anyhow::Result<()> {
        self.wait("equal", is_level).await?;
        let status = self.client()?.status().await?;
        let mut digests: BTreeMap<(u32, u64), BTreeSet<&str>> = BTreeMap::new();
        for group in status.nodes.iter().flat_map(|node| &node.groups) {
            ensure!(
                !group.digest.is_empty(),
                "the state is too large to compare"
            );
            let at = (group.shard, group.applied_index);
            digests.entry(at).or_default().insert(&group.digest);
        }
        let differ: Vec<_> = digests
            .iter()
            .filter(|(_, digests)| digests.len() > 1)
            .collect();
        ensure!(
            differ.is_empty(),
            "states differ at (shard, index): {differ:?}"
        );
        Ok(())
    }

    async fn wait(
        &mut self,
        what: &str,
        is_reached: impl Fn(&StatusResponse) -> bool,
    ) -> anyhow::Result<()> {
        let client = self.client()?;
        let look = async || {
            let status = client.status().await?;
            ensure!(is_reached(&status), "{status:#?}");
            Ok(())
        };
        self.retry(SETTLE_MAX, look).await.with_context(|| {
            let logs = self
                .hosts
                .keys()
                .map(|id| tail(&self.log(*id), LINES_SHOWN));
            let logs = String::from_iter(logs);
            format!("the cluster did not become {what} in {SETTLE_MAX:?}\n{logs}")
        })
    }
}

fn is_whole(status: &StatusResponse, members: usize, shards: u32) -> bool {
    let nodes = &status.nodes;
    let led = |shard: u32| {
        let views: Vec<_> = nodes
            .iter()
            .flat_map(|node| &node.groups)
            .filter(|group| group.shard == shard)
            .collect();
        let agreed: BTreeSet<_> = views
            .iter()
            .map(|group| (group.term, group.leader))
            .collect();
        let leads = |group: &&&GroupStatus| group.role() == GroupRole::Leader;
        let applied = || views.iter().map(|group| group.applied_index);
        let behind = applied().max().unwrap_or(0) - applied().min().unwrap_or(0);
        agreed.len() == 1
            && behind <= BEHIND_MAX
            && agreed.iter().all(|(_, leader)| *leader != 0)
            && views.iter().filter(leads).count() == 1
            && views.iter().all(|group| group.voters.len() == views.len())
    };
    nodes.len() == members && nodes.iter().all(|node| node.reachable) && (0..shards).all(led)
}

fn is_level(status: &StatusResponse) -> bool {
    let mut applied: BTreeMap<u32, BTreeSet<u64>> = BTreeMap::new();
    for group in status.nodes.iter().flat_map(|node| &node.groups) {
        applied
            .entry(group.shard)
            .or_default()
            .insert(group.applied_index);
    }
    status.nodes.iter().all(|node| node.reachable)
        && applied.values().all(|indices| indices.len() == 1)
}
