//! The gateway of `weir dev`, in front of the mock provider: its port, its token, and what is said about it.

use super::{BASE_PORT, READY_WITHIN};
use anyhow::Context as _;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use tempfile::NamedTempFile;
use tokio::time::timeout;
use toml::Value;
use weir_gateway::Gateway;
use weir_gateway::config::Config;
use weir_node::access::draw_token;
use weir_node::dev::Cluster;
use weir_raft::host::Random;

/// The port of a gateway unless it is told another, here as everywhere.
const USUAL_PORT: u16 = 7600;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct GatewayArgs {
    /// Port of the gateway in front of the mock provider; 0 picks a free one. Default: 7600, or a free one if that is taken or
    /// --port is not 7400.
    #[arg(long, value_name = "PORT", conflicts_with = "no_provider")]
    gateway_port: Option<u16>,
    /// Do not run the gateway. --no-provider implies this.
    #[arg(long, conflicts_with = "gateway_port")]
    no_gateway: bool,
}

/// A gateway that serves.
pub(super) struct DevGateway {
    gateway: Gateway,
    /// Its token, unless the cluster was given it at the start.
    unknown_token: Option<String>,
    /// True if another program has the usual port.
    has_moved: bool,
    /// The gateway reads this file again and again, and would warn if it were gone.
    _token_file: NamedTempFile,
}

impl GatewayArgs {
    /// Starts the gateway, unless it is switched off. The cluster is of use without one, so a failure is an error only if the user
    /// has named a port.
    pub(super) async fn start(
        &self,
        cluster: &Cluster,
        base_port: u16,
        mock: SocketAddr,
    ) -> anyhow::Result<Option<DevGateway>> {
        if self.no_gateway {
            return Ok(None);
        }
        match self.try_start(cluster, base_port, mock).await {
            Err(error) if self.gateway_port.is_none() => {
                eprintln!("warning: the cluster runs without a gateway: {error:#}");
                Ok(None)
            }
            started => started.map(Some),
        }
    }

    async fn try_start(
        &self,
        cluster: &Cluster,
        base_port: u16,
        mock: SocketAddr,
    ) -> anyhow::Result<DevGateway> {
        let token = draw_token(&Random::system());
        let token_file = token_file(cluster, &token).context("the gateway's token")?;
        let is_known = cluster.has_keys()
            && timeout(READY_WITHIN, cluster.enrol_gateway(&token))
                .await
                .is_ok();
        let start = async |port: u16| -> anyhow::Result<Gateway> {
            let text = config(port, &cluster.client_addresses(), token_file.path(), mock);
            let config = Config::parse(&text, Path::new("weir dev"), false)?;
            Ok(Gateway::start(config).await?)
        };
        let (started, has_moved) = match self.gateway_port {
            Some(port) => {
                let remedy = format!(
                    "the gateway cannot listen on port {port}; --gateway-port 0 picks a free one"
                );
                (start(port).await.context(remedy), false)
            }
            // Clusters that run side by side have ports of their user's choice, and any fixed one could be among them.
            None if base_port == BASE_PORT
                && let Ok(gateway) = start(USUAL_PORT).await =>
            {
                (Ok(gateway), false)
            }
            None => (start(0).await, base_port == BASE_PORT),
        };
        Ok(DevGateway {
            gateway: started?,
            unknown_token: (!is_known).then_some(token),
            has_moved,
            _token_file: token_file,
        })
    }
}

/// A file with the token, which is removed when it is dropped. It is in the cluster's directory, which is writable where
/// the system's temporary one may not be.
fn token_file(cluster: &Cluster, token: &str) -> anyhow::Result<NamedTempFile> {
    let dir = cluster.nodes().find_map(|(_, it)| it.data_dir.parent());
    let dir = std::path::absolute(dir.context("the cluster has no directory")?)?;
    let mut file = tempfile::Builder::new()
        .prefix("gateway-token-")
        .tempfile_in(dir)?;
    file.write_all(token.as_bytes())?;
    Ok(file)
}

/// The gateway's file. Its upstreams have the names of the profiles that the mock imitates. It takes few connections, since it
/// shares its file descriptors with the nodes. Its token is random, and so also serves for seals.
fn config(port: u16, servers: &[String], token_file: &Path, mock: SocketAddr) -> String {
    let servers = Value::from(servers.to_vec());
    let token_file = Value::from(&*token_file.to_string_lossy());
    format!(
        r#"
listen = "127.0.0.1:{port}"
admin_listen = ""
threads = 1
seal_file = {token_file}
limits = {{ connections_max = 1000 }}
cluster = {{ servers = {servers}, token_file = {token_file} }}
route = [
  {{ prefix = "/openai/v1", api = "openai", target = "llm", upstreams = ["openai"] }},
  {{ prefix = "/anthropic", api = "anthropic", target = "llm", upstreams = ["anthropic"] }},
]
upstream = [
  {{ name = "openai", url = "http://{mock}/v1" }},
  {{ name = "anthropic", url = "http://{mock}" }},
]
"#
    )
}

impl DevGateway {
    /// Describes the gateway, with commands to paste.
    pub(super) fn describe(&self, needs_key: bool) -> String {
        let url = format!("http://{}", self.gateway.addr());
        let moved = if self.has_moved {
            format!("Another program has port {USUAL_PORT}, so it has taken a free one.\n")
        } else {
            String::new()
        };
        let (keys, key) = if needs_key {
            ("It needs a key from `weir ctl key create NAME`", "YOUR_KEY")
        } else {
            ("Any key will do while access control is off", "dev")
        };
        format!(
            r#"
A gateway at {url} queues calls to the mock provider under the target llm.
{moved}{keys}. To call through it, use these variables. For Anthropic, the base URL is {url}/anthropic.

  export OPENAI_BASE_URL={url}/openai/v1 OPENAI_API_KEY={key}
"#
        )
    }

    /// Makes the gateway known to the cluster once that has a key, so that it keeps working under access control.
    pub(super) async fn enrol(&self, cluster: &Cluster) {
        if let Some(token) = &self.unknown_token {
            cluster.enrol_gateway(token).await;
        }
    }

    /// Stops at once, and sends the releases of the calls that were running.
    pub(super) async fn stop(self) {
        self.gateway.stop().await;
    }
}
