//! Distance between regions, made in the process: connections from one to another delay their bytes, and can be cut.

use bytes::{Bytes, BytesMut};
use hyper_util::rt::TokioIo;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::{Channel, Endpoint, Uri};
use weir_admission::lean::IntoTree as _;

/// A connection has at most this many pieces of this size under way in each direction: 16 MiB.
const PIECES_MAX: usize = 1024;
const PIECE_BYTES: usize = 16 * 1024;

/// The network between the regions of a [`Cluster`](super::Cluster). Cheap to clone. Only connections that it makes are
/// affected, which those of nodes with TLS are not.
#[derive(Clone, Debug)]
pub struct Network(watch::Sender<Map>);

#[derive(Debug, Default)]
struct Map {
    distances: BTreeMap<String, Duration>,
    /// The region of each address.
    places: BTreeMap<String, String>,
    cut_off: BTreeSet<String>,
}

impl Network {
    /// Regions with their distances; others have none. The round trip between two is the greater of their distances.
    pub fn new<'a>(distances: impl IntoIterator<Item = (&'a str, Duration)>) -> Network {
        let distances = distances
            .into_iter()
            .map(|(region, far)| (region.to_owned(), far));
        Network(watch::Sender::new(Map {
            distances: distances.into_tree(),
            ..Map::default()
        }))
    }

    /// Stops all bytes between a region and the others, as a link that loses every packet does.
    pub fn cut_off(&self, region: &str) {
        self.0
            .send_if_modified(|map| map.cut_off.insert(region.to_owned()));
    }

    /// Lets all bytes pass again.
    pub fn heal(&self) {
        self.0.send_modify(|map| map.cut_off.clear());
    }

    pub(super) fn place(&self, address: &str, region: &str) {
        self.0
            .send_modify(|map| drop(map.places.insert(address.to_owned(), region.to_owned())));
    }

    /// A channel from a region, for a node's or a client's connector.
    pub fn connect(&self, from: &str, endpoint: &Endpoint) -> Channel {
        let (network, from) = (self.clone(), from.to_owned());
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let address = uri.authority().map(ToString::to_string).unwrap_or_default();
            network.path(&from, &address).dial(address)
        }))
    }

    fn path(&self, from: &str, address: &str) -> Path {
        let map = self.0.borrow();
        let to = map.places.get(address).filter(|to| *to != from);
        let regions = to.map_or_else(Vec::new, |to| vec![from.to_owned(), to.clone()]);
        let distances = regions
            .iter()
            .filter_map(|region| map.distances.get(region));
        Path {
            round_trip: distances.copied().max().unwrap_or_default(),
            regions,
            network: self.clone(),
        }
    }
}

/// The way of one connection.
struct Path {
    network: Network,
    /// The regions at the connection's two ends; none if it stays within a region.
    regions: Vec<String>,
    round_trip: Duration,
}

impl Path {
    async fn passable(&self) {
        let is_whole = |map: &Map| !self.regions.iter().any(|it| map.cut_off.contains(it));
        // The wait cannot fail: the path holds a sender.
        let _ = self.network.0.subscribe().wait_for(is_whole).await;
    }

    #[expect(clippy::disallowed_methods, reason = "this is the host's network")]
    async fn dial(self, address: String) -> io::Result<TokioIo<DuplexStream>> {
        self.passable().await;
        sleep(self.round_trip).await;
        let far = TcpStream::connect(address).await?;
        far.set_nodelay(true)?;
        let (own, near) = tokio::io::duplex(PIECE_BYTES);
        tokio::spawn(async move {
            let (near, far) = (tokio::io::split(near), far.into_split());
            tokio::try_join!(self.carry(near.0, far.1), self.carry(far.0, near.1))
        });
        Ok(TokioIo::new(own))
    }

    async fn carry(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (sent, mut under_way) = mpsc::channel::<(Instant, Bytes)>(PIECES_MAX);
        let send = async move {
            let mut buffer = BytesMut::with_capacity(PIECE_BYTES);
            while let Ok(1..) = from.read_buf(&mut buffer).await {
                let piece = (
                    Instant::now() + self.round_trip / 2,
                    buffer.split().freeze(),
                );
                sent.send(piece).await.map_err(io::Error::other)?;
                buffer.reserve(PIECE_BYTES);
            }
            io::Result::Ok(())
        };
        let deliver = async {
            while let Some((arrives_at, piece)) = under_way.recv().await {
                // Even a timer that is due takes up to a millisecond.
                if Instant::now() < arrives_at {
                    sleep_until(arrives_at).await;
                }
                self.passable().await;
                to.write_all(&piece).await?;
            }
            to.shutdown().await
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}
