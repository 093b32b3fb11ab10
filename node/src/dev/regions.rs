//! A cluster in one process whose nodes are far from each other.

use super::{Cluster, ClusterError, ClusterOptions, Network};
use std::sync::Arc;
use weir_config::Config;
use weir_raft::Host;

impl Cluster {
    /// Starts the founders in the `home_region`, and an edge node in each region of `edges`. These and all nodes that
    /// are added later reach each other through `network`.
    pub async fn start_in_regions(
        options: ClusterOptions,
        network: Network,
        home_region: &str,
        edges: impl IntoIterator<Item = &str>,
    ) -> Result<Cluster, ClusterError> {
        Cluster::start_in_regions_with(options, network, home_region, edges, |_| {}).await
    }

    /// Like [`Cluster::start_in_regions`]; `configure` may change the configuration of each founder. The edges follow the first.
    pub async fn start_in_regions_with(
        options: ClusterOptions,
        network: Network,
        home_region: &str,
        edges: impl IntoIterator<Item = &str>,
        mut configure: impl FnMut(&mut Config),
    ) -> Result<Cluster, ClusterError> {
        let founder = |config: &mut Config| {
            config.membership.region = home_region.into();
            configure(config);
        };
        let mut cluster = Cluster::found(options, Some(network), founder).await?;
        for region in edges {
            let edge = |config: &mut Config| {
                config.membership.region = region.into();
                config.membership.edge = true;
            };
            cluster.add(edge).await?;
        }
        Ok(cluster)
    }

    /// This machine, as seen from a node's region.
    pub(super) fn host_of(&self, config: &Config) -> Host {
        let Some(network) = self.network.clone() else {
            return Host::real();
        };
        let region = config.membership.region.clone();
        network.place(&config.listen.client, &region);
        network.place(&config.listen.peer, &region);
        Host {
            connector: Arc::new(move |endpoint, _| network.connect(&region, &endpoint)),
            ..Host::real()
        }
    }
}
