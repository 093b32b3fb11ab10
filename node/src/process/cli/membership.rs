//! The flags of `weir server` with which a node joins a cluster and describes itself.

use toml::Value;
use weir_config::{ConfigError, Overlay};

#[derive(Clone, Debug, clap::Args)]
pub(super) struct MembershipArgs {
    /// Join the cluster of the members with these peer addresses, if the data directory is empty (cluster.join).
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// Where clients reach this node (node.client).
    #[arg(long, value_name = "HOST:PORT")]
    client_address: Option<String>,
    /// Where other nodes reach this node (node.peer).
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// Where this node serves metrics and probes (node.admin).
    #[arg(long, value_name = "HOST:PORT")]
    admin_address: Option<String>,
    /// Failure domain of this node, such as a rack or an availability zone (node.zone).
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// Region of this node (node.region).
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// Carry no replicas (node.edge).
    #[arg(long)]
    edge: bool,
}

impl MembershipArgs {
    /// Sets the keys of the flags that were given.
    pub(super) fn set(&self, flags: &mut Overlay) -> Result<(), ConfigError> {
        let text = |value: &Option<String>| value.as_deref().map(Value::from);
        let join: Vec<&str> = self.join.iter().map(|address| address.trim()).collect();
        for (flag, key, value) in [
            (
                "--join",
                "cluster.join",
                (!join.is_empty()).then(|| join.into()),
            ),
            (
                "--client-address",
                "node.client",
                text(&self.client_address),
            ),
            ("--peer-address", "node.peer", text(&self.peer_address)),
            ("--admin-address", "node.admin", text(&self.admin_address)),
            ("--zone", "node.zone", text(&self.zone)),
            ("--region", "node.region", text(&self.region)),
            ("--edge", "node.edge", self.edge.then(|| true.into())),
        ] {
            if let Some(value) = value {
                flags.set(flag, key, value)?;
            }
        }
        Ok(())
    }
}
