//! Long links on loopback. Each port of a node has a relay for each region, a fixed number of ports above it.

use super::plan::Region;
use hyper_util::rt::TokioIo;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::{Channel, Endpoint, Uri};

/// Tells `weir-under-test` the region whose relays it must use.
pub(super) const VARIABLE: &str = "WEIR_TEST_REGION";
/// Bytes of one read, and reads under way in one direction; then TCP pushes back.
const READ_BYTES: usize = 16 * 1024;
const READS_MAX: usize = 1_024;

/// How a node reaches its peers, if it was started [in a region](super::with_processes).
pub fn connector_from_env() -> Option<weir_raft::Connector> {
    let name = std::env::var(VARIABLE).ok()?;
    let from = Region::ALL
        .into_iter()
        .find(|region| region.name() == name)?;
    Some(Arc::new(move |endpoint, _| connect(from, &endpoint)))
}

/// Connects directly within a region, and through a relay otherwise.
pub(super) fn connect(from: Region, endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| async move {
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let node: std::net::SocketAddrV4 = authority.parse().map_err(io::Error::other)?;
        // A cluster's addresses end in the node's id.
        let [.., id] = node.ip().octets();
        let is_near = Region::of_node(id.into()) == from;
        let stream = TcpStream::connect(if is_near {
            node.into()
        } else {
            entrance(from, node.into())
        })
        .await?;
        stream.set_nodelay(true)?;
        io::Result::Ok(TokioIo::new(stream))
    }))
}

fn entrance(from: Region, node: SocketAddr) -> SocketAddr {
    SocketAddr::new(node.ip(), node.port() + 10 * (from as u16 + 1))
}

/// The way from a region to a port in another.
#[derive(Clone)]
pub(super) struct Relay {
    pub(super) from: Region,
    pub(super) to: Region,
    pub(super) node: SocketAddr,
    /// The region whose bytes are held back.
    pub(super) held: watch::Receiver<Option<Region>>,
}

impl Relay {
    /// Listens, and returns the task that serves.
    pub(super) async fn bind(self) -> io::Result<impl Future<Output = ()>> {
        let listener = TcpListener::bind(entrance(self.from, self.node)).await?;
        Ok(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(self.clone().join(near));
            }
        })
    }

    async fn join(self, mut near: TcpStream) -> anyhow::Result<()> {
        // TCP's handshake.
        sleep(2 * self.from.one_way(self.to)).await;
        let mut far = TcpStream::connect(self.node).await?;
        let (near, far) = (near.split(), far.split());
        tokio::try_join!(self.carry(near.0, far.1), self.carry(far.0, near.1))?;
        Ok(())
    }

    async fn carry(&self, mut source: ReadHalf<'_>, mut sink: WriteHalf<'_>) -> anyhow::Result<()> {
        sink.as_ref().set_nodelay(true)?;
        let (sender, mut under_way) = mpsc::channel(READS_MAX);
        let read = async move {
            let mut buffer = Vec::with_capacity(READ_BYTES);
            while source.read_buf(&mut buffer).await? > 0 {
                sender.send((Instant::now(), buffer.clone())).await?;
                buffer.clear();
            }
            anyhow::Ok(())
        };
        let write = async {
            let mut held = self.held.clone();
            while let Some((sent, bytes)) = under_way.recv().await {
                sleep_until(sent + self.from.one_way(self.to)).await;
                held.wait_for(|held| ![Some(self.from), Some(self.to)].contains(held))
                    .await?;
                sink.write_all(&bytes).await?;
            }
            Ok(sink.shutdown().await?)
        };
        tokio::try_join!(read, write).map(drop)
    }
}
