//! An in-memory network whose nodes can be up, hang, be cut off or be dead. With it a whole cluster runs on a
//! test's paused clock: timing is exact, and waiting costs nothing.

use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::{Endpoint, Uri};
use weir_client::Connector;

/// The state of one node's network link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// Everything passes.
    Up,
    /// The process is stopped: connections are accepted, but bytes wait until it runs again.
    Hung,
    /// Packets are dropped: no connection can be made, and open ones never recover.
    Dropped,
    /// The process is gone: connections are refused or broken.
    Dead,
    /// The process has no room for connections: new ones get a GOAWAY and are closed, open ones stay.
    Full,
    /// The client's own process cannot open a connection, and gets this error number. Open ones stay.
    Lacking(i32),
}

/// What a full node sends: empty settings, and GOAWAY with ENHANCE_YOUR_CALM.
const NO_ROOM: [u8; 26] = [
    0, 0, 0, 4, 0, 0, 0, 0, 0, //
    0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 11,
];

type Incoming = mpsc::Sender<io::Result<DuplexStream>>;

/// A node's link, and the queue of its incoming connections.
type Node = (watch::Sender<Link>, Incoming);

/// All nodes, by address.
#[derive(Clone, Default)]
pub(crate) struct Net {
    nodes: Arc<Mutex<BTreeMap<String, Node>>>,
    /// Connection attempts.
    connection_attempts: Arc<AtomicUsize>,
    round_trip: Arc<Mutex<Duration>>,
    /// Where the next connection to an address ends instead.
    misdirected: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Net {
    /// Registers a node. Returns the connections that are made to it.
    pub(crate) fn listen(&self, address: &str) -> mpsc::Receiver<io::Result<DuplexStream>> {
        let (incoming, accepted) = mpsc::channel(64);
        let link = watch::Sender::new(Link::Up);
        self.nodes
            .lock()
            .unwrap()
            .insert(address.to_owned(), (link, incoming));
        accepted
    }

    pub(crate) fn set(&self, address: &str, link: Link) {
        self.nodes.lock().unwrap()[address].0.send_replace(link);
    }

    pub(crate) fn set_all(&self, link: Link) {
        for (node, _) in self.nodes.lock().unwrap().values() {
            node.send_replace(link);
        }
    }

    /// Leads the next connection to an address to another, as a stale name does.
    pub(crate) fn misdirect_once(&self, address: &str, to: &str) {
        let mut misdirected = self.misdirected.lock().unwrap();
        misdirected.insert(address.to_owned(), to.to_owned());
    }

    /// Sets the distance to all nodes, for new connections.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        *self.round_trip.lock().unwrap() = round_trip;
    }

    /// A connector for clients of this network.
    pub(crate) fn connector(&self) -> Connector {
        let net = self.clone();
        Arc::new(move |endpoint: Endpoint| {
            let net = net.clone();
            endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
                let net = net.clone();
                async move { net.connect(&uri).await.map(TokioIo::new) }
            }))
        })
    }

    /// The number of connection attempts so far, to all nodes.
    pub(crate) fn connection_attempts(&self) -> usize {
        self.connection_attempts.load(Ordering::Relaxed)
    }

    async fn connect(&self, uri: &Uri) -> io::Result<DuplexStream> {
        self.connection_attempts.fetch_add(1, Ordering::Relaxed);
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        let instead = self.misdirected.lock().unwrap().remove(&address);
        let address = instead.unwrap_or(address);
        let node = self.nodes.lock().unwrap().get(&address).cloned();
        let Some((link, incoming)) = node else {
            return Err(refused());
        };
        let mut link = link.subscribe();
        let now = *link
            .wait_for(|link| *link != Link::Dropped)
            .await
            .map_err(|_| refused())?;
        if now == Link::Dead {
            return Err(refused());
        }
        if let Link::Lacking(errno) = now {
            return Err(io::Error::from_raw_os_error(errno));
        }
        let (ours, mut near) = tokio::io::duplex(64 * 1024);
        if now == Link::Full {
            tokio::spawn(async move {
                // A GOAWAY that arrives before the client's first request would look like a broken connection.
                sleep(Duration::from_millis(1)).await;
                near.write_all(&NO_ROOM).await?;
                near.shutdown().await?;
                near.read_to_end(&mut Vec::new()).await
            });
            return Ok(ours);
        }
        let (far, theirs) = tokio::io::duplex(64 * 1024);
        incoming.send(Ok(theirs)).await.map_err(|_| refused())?;
        tokio::spawn(relay(near, far, link));
        let round_trip = *self.round_trip.lock().unwrap();
        Ok(at_a_distance(ours, round_trip).await)
    }
}

/// The same connection from afar. TCP takes one round trip to open it.
async fn at_a_distance(far: DuplexStream, round_trip: Duration) -> DuplexStream {
    if round_trip.is_zero() {
        return far;
    }
    sleep(round_trip).await;
    let (ours, near) = tokio::io::duplex(64 * 1024);
    let (near_read, near_write) = tokio::io::split(near);
    let (far_read, far_write) = tokio::io::split(far);
    tokio::spawn(delay(near_read, far_write, round_trip / 2));
    tokio::spawn(delay(far_read, near_write, round_trip / 2));
    ours
}

async fn delay(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    by: Duration,
) -> io::Result<()> {
    let (sent, mut under_way) = mpsc::channel(1_024);
    tokio::spawn(async move {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let packet = (Instant::now() + by, buffer[..read].to_vec());
            let _ = sent.send(packet).await;
        }
    });
    while let Some((arrives_at, bytes)) = under_way.recv().await {
        sleep_until(arrives_at).await;
        to.write_all(&bytes).await?;
    }
    to.shutdown().await
}

fn refused() -> io::Error {
    io::Error::from(io::ErrorKind::ConnectionRefused)
}

/// Copies bytes both ways until one side closes or the node dies. Once packets were dropped, the connection
/// stays open and silent.
async fn relay(near: DuplexStream, far: DuplexStream, link: watch::Receiver<Link>) {
    let (near_read, near_write) = tokio::io::split(near);
    let (far_read, far_write) = tokio::io::split(far);
    let mut dying = link.clone();
    tokio::select! {
        () = carry(near_read, far_write, link.clone()) => {}
        () = carry(far_read, near_write, link) => {}
        _ = dying.wait_for(|link| *link == Link::Dead) => {}
    }
}

async fn carry(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    mut link: watch::Receiver<Link>,
) {
    let mut buffer = vec![0; 16 * 1024];
    let mut lost = false;
    while let Ok(read) = from.read(&mut buffer).await {
        if read == 0 {
            return;
        }
        lost |= *link.borrow() == Link::Dropped;
        if link.wait_for(|link| *link != Link::Hung).await.is_err() {
            return;
        }
        lost |= *link.borrow() == Link::Dropped;
        if !lost && to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}
