//! Nodes that join a cluster of processes, leave it, or move to another address.

use super::{Cluster, Port, SETTLE_MAX};
use anyhow::ensure;

impl Cluster {
    /// Starts a node that knows only its own addresses and those of the running nodes.
    pub fn join(&mut self, id: u64) -> anyhow::Result<()> {
        let seeds: Vec<String> = self
            .running
            .keys()
            .map(|id| self.address_of(*id, Port::Peer))
            .collect();
        let (data, addresses) = (self.data(id), self.address_keys(id));
        let text = format!(
            "[node]\nid = {id}\ndata_dir = {data:?}\n{addresses}\n[cluster]\njoin = {seeds:?}\n"
        );
        self.write_config(id, &text)?;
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
        if let Some(process) = self.running.remove(&id) {
            let status = process.exit(SETTLE_MAX).await?;
            ensure!(status.success(), "node {id} left with {status}");
        }
        self.hosts.remove(&id);
        Ok(())
    }
}
