//! Nodes that join a cluster of processes, leave it, or move to another address.

use super::{Cluster, SETTLE_MAX};
use crate::Port;
use anyhow::ensure;

impl Cluster {
    /// Starts a node that knows only its own addresses and those of the running nodes.
    pub fn join(&mut self, id: u64) -> anyhow::Result<()> {
        self.join_with(id, "")
    }

    /// Like [`Cluster::join`], with these lines more in the section `[node]`.
    pub fn join_with(&mut self, id: u64, keys: &str) -> anyhow::Result<()> {
        let peer = |id: &u64| self.address_of(*id, Port::Peer);
        let seeds = Vec::from_iter(self.running.keys().map(peer));
        let addresses = self.host(id).toml();
        let role = format!("{addresses}{keys}[cluster]\njoin = {seeds:?}\n");
        self.joiners.insert(id, role);
        self.hosts.entry(id).or_insert(id);
        self.start_node(id)
    }

    /// Starts a stopped node with its data at the addresses that node `host` would have.
    pub fn start_elsewhere(&mut self, id: u64, host: u64) -> anyhow::Result<()> {
        self.hosts.insert(id, host);
        self.join(id)
    }

    /// Stops counting on a node that leaves. If it runs, it has to exit by itself, with success.
    pub async fn see_off(&mut self, id: u64) -> anyhow::Result<()> {
        if let Some(mut process) = self.running.remove(&id) {
            let status = process.exit(SETTLE_MAX).await?;
            ensure!(status.success(), "node {id} left with {status}");
        }
        self.hosts.remove(&id);
        Ok(())
    }
}
