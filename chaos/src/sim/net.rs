//! gRPC and HTTP over turmoil's TCP.

use super::process::PEER_PORT;
use super::{Hardware, names};
use futures::StreamExt;
use futures::stream::BoxStream;
use hyper_util::rt::TokioIo;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::Uri;
use tonic::transport::server::{Connected, TcpConnectInfo};
use turmoil::net::{TcpListener, TcpStream};
use weir_raft::Connector;
use weir_raft::host::{SchedulerWait, Threads, Work};

/// The bytes that a throttled machine takes from turmoil at a time.
const SEGMENT_BYTES: usize = 4096;

/// Connects from any host of a turmoil simulation: for [`weir_client::Options::connector`].
pub fn connector() -> weir_client::Connector {
    let connector = connector_on(Arc::new(Hardware::new(0)));
    Arc::new(move |endpoint| connector(endpoint, None))
}

/// Opens a plain connection to `host:port` from a host of callers.
pub(crate) async fn connect(address: &str) -> io::Result<TcpStream> {
    let uri = format!("http://{address}").parse::<Uri>();
    let socket = dial(uri.map_err(io::Error::other)?, Arc::new(Hardware::new(0))).await?;
    Ok(socket.into_inner().stream)
}

/// Connects from a node.
pub(super) fn connector_on(hardware: Arc<Hardware>) -> Connector {
    Arc::new(move |endpoint, _| {
        let hardware = Arc::clone(&hardware);
        let dial = tower::service_fn(move |uri| dial(uri, Arc::clone(&hardware)));
        endpoint.connect_with_connector_lazy(dial)
    })
}

async fn dial(uri: Uri, hardware: Arc<Hardware>) -> io::Result<TokioIo<Socket>> {
    let address = uri.host().zip(uri.port_u16());
    let (host, port) =
        address.ok_or_else(|| io::Error::other(format!("{uri} is not host:port")))?;
    let (host, is_stale) = names::resolve(host);
    let peer = turmoil::lookup(host);
    hardware.note_sent(peer);
    let stream = TcpStream::connect((peer, port)).await?;
    if is_stale {
        names::note_misled();
    }
    Ok(TokioIo::new(Socket::new(stream, peer, hardware)))
}

/// The connections that arrive at a port of the current host.
pub(super) async fn listen(
    port: u16,
    hardware: Arc<Hardware>,
) -> io::Result<BoxStream<'static, io::Result<Socket>>> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    let accepted = futures::stream::unfold(listener, |listener| async {
        Some((listener.accept().await, listener))
    });
    let sockets = accepted.map(move |accepted| {
        let (stream, peer) = accepted?;
        Ok(Socket {
            is_to_peer_port: port == PEER_PORT,
            ..Socket::new(stream, peer.ip(), Arc::clone(&hardware))
        })
    });
    Ok(sockets.boxed())
}

/// A connection that is as slow as its machine.
pub(super) struct Socket {
    stream: TcpStream,
    peer: IpAddr,
    hardware: Arc<Hardware>,
    /// True if this machine has accepted it at its peer port.
    is_to_peer_port: bool,
    /// What has arrived at a throttled machine, and waits for its processor.
    unread: Vec<u8>,
    reading: SchedulerWait,
    writing: SchedulerWait,
}

impl Socket {
    fn new(stream: TcpStream, peer: IpAddr, hardware: Arc<Hardware>) -> Socket {
        let threads = Threads::Simulated(hardware.clone());
        Socket {
            stream,
            peer,
            hardware,
            is_to_peer_port: false,
            unread: Vec::new(),
            reading: threads.scheduler_wait(),
            writing: threads.scheduler_wait(),
        }
    }

    /// Reads on a throttled machine. As with a real socket, only bytes that have arrived cause a step, and that step gets all
    /// that have arrived by its turn.
    fn poll_read_throttled(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.pass_firewall()?;
        let mut segment = [0; SEGMENT_BYTES];
        loop {
            let mut arrived = ReadBuf::new(&mut segment);
            let polled = Pin::new(&mut self.stream).poll_read(cx, &mut arrived);
            match (arrived.filled(), self.unread.is_empty()) {
                ([], true) => return polled,
                // turmoil repeats an end or an error at the next read.
                ([], false) => break,
                (bytes, _) => self.unread.extend_from_slice(bytes),
            }
        }
        ready!(self.reading.poll(Work::Step, cx));
        let bytes = self.unread.len().min(buffer.remaining());
        buffer.put_slice(self.unread.drain(..bytes).as_slice());
        self.hardware.charge_for(bytes);
        Poll::Ready(Ok(()))
    }

    fn pass_firewall(&self) -> io::Result<()> {
        if self.is_to_peer_port && self.hardware.turns_peer_away() {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }
}

impl Connected for Socket {
    type ConnectInfo = TcpConnectInfo;

    /// A node tells reporters apart by their addresses.
    fn connect_info(&self) -> TcpConnectInfo {
        TcpConnectInfo {
            local_addr: None,
            remote_addr: Some((self.peer, 0).into()),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.hardware.is_throttled() || !self.unread.is_empty() {
            return self.poll_read_throttled(cx, buffer);
        }
        ready!(self.reading.poll(Work::Step, cx));
        self.pass_firewall()?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.hardware.is_throttled() {
            // A write is part of the step that has made its bytes.
            self.hardware.charge_for(bytes.len());
        } else {
            ready!(self.writing.poll(Work::Step, cx));
        }
        self.pass_firewall()?;
        self.hardware.note_sent(self.peer);
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
