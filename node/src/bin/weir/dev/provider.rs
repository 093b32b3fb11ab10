//! The port of the mock provider, and what `weir dev` says about it.

use anyhow::Context as _;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::TcpListener;
use weir_runtime::mock::{self, Settings};

/// How far above the first node's client port the mock provider listens.
const PORT_OFFSET: u16 = 100;
/// The highest port of any node is this far above the first: that of five nodes and four edge nodes.
const NODES_REACH: u16 = 82;
const _: () = assert!(NODES_REACH < PORT_OFFSET);

#[derive(Clone, Debug, clap::Args)]
pub(super) struct ProviderArgs {
    /// Port of the mock LLM provider; 0 picks a free one. Default: 100 above the first node's client port, or a free one
    /// if that is taken.
    #[arg(long, value_name = "PORT")]
    provider_port: Option<u16>,
    /// Do not serve the mock LLM provider.
    #[arg(long, conflicts_with = "provider_port")]
    no_provider: bool,
}

/// The mock provider's socket.
pub(super) struct Listening {
    listener: TcpListener,
    address: SocketAddr,
    /// Why the provider is not on its default port, unless the user chose.
    moved: Option<String>,
}

impl ProviderArgs {
    /// Takes the port, unless the mock provider is switched off. Only one that the user has named must be free.
    pub(super) async fn listen(&self, base_port: u16) -> anyhow::Result<Option<Listening>> {
        if self.no_provider {
            return Ok(None);
        }
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let (bound, moved) = match (self.provider_port, base_port.checked_add(PORT_OFFSET)) {
            (Some(port), _) => {
                let remedy = || {
                    format!(
                        "the mock provider cannot listen on port {port}; --provider-port 0 picks a free one"
                    )
                };
                (bind(port).await.with_context(remedy), None)
            }
            (None, Some(port)) if let Ok(listener) = bind(port).await => (Ok(listener), None),
            (None, _) => {
                let usual = u32::from(base_port) + u32::from(PORT_OFFSET);
                let remedy = "the mock provider finds no free port; --no-provider runs without it";
                let moved = format!("Port {usual} is not available, so it has taken a free one.\n");
                (bind(0).await.context(remedy), Some(moved))
            }
        };
        let listener = bound?;
        let address = listener.local_addr()?;
        Ok(Some(Listening {
            listener,
            address,
            moved,
        }))
    }
}

impl Listening {
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Describes the provider's address and limits, with commands to paste.
    pub(super) fn describe(&self) -> String {
        let (url, settings) = (format!("http://{}", self.address), Settings::default());
        let (requests, tokens) = (settings.requests_per_minute, settings.tokens_per_minute);
        let (moved, half) = (self.moved.as_deref().unwrap_or_default(), requests / 2);
        format!(
            r#"
A mock provider at {url} allows each model {requests} requests and {tokens} tokens per 1m.
{moved}It takes any key, and speaks the APIs of OpenAI, at {url}/v1, and of Anthropic. To halve its limit:

  curl {url}/mock -d '{{"requests_per_minute": {half}}}'
"#
        )
    }

    /// Serves until the future is dropped.
    pub(super) async fn serve(self) -> anyhow::Result<()> {
        let served = mock::serve(self.listener).await;
        served.context("the mock provider has stopped")
    }
}
