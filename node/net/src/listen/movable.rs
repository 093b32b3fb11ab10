//! A TCP connection that belongs to the thread which first uses it, and not to the one that has accepted it.

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::server::{Connected, TcpConnectInfo};

/// A socket reports to the runtime that it is registered with, which would have to pass on each event.
pub enum Movable {
    /// No runtime has polled it yet.
    Unregistered(std::net::TcpStream),
    /// It belongs to the runtime that polled it first.
    Registered(TcpStream),
    /// The socket could not be registered.
    Closed,
}

/// Like [`tcp`](super::tcp), for connections that other threads may serve. The listener too moves to the thread that first
/// polls the stream.
pub fn movable_tcp(listener: TcpListener) -> BoxStream<'static, io::Result<Movable>> {
    let unregister = |it: TcpStream| std::future::ready(it.into_std().map(Movable::Unregistered));
    let moved = async {
        let moved = listener.into_std().and_then(TcpListener::from_std);
        let failed = |error: &io::Error| tracing::error!(%error, "the listener for clients failed");
        moved.inspect_err(failed).map(super::tcp)
    };
    let connections = futures::stream::once(moved).try_flatten();
    connections.and_then(unregister).boxed()
}

impl Movable {
    fn registered(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if matches!(self, Movable::Unregistered(_))
            && let Movable::Unregistered(socket) = std::mem::replace(self, Movable::Closed)
        {
            *self = Movable::Registered(TcpStream::from_std(socket)?);
        }
        match self {
            Movable::Registered(socket) => Ok(Pin::new(socket)),
            Movable::Unregistered(_) | Movable::Closed => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

impl Connected for Movable {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        let (local_addr, remote_addr) = match self {
            Movable::Unregistered(socket) => (socket.local_addr().ok(), socket.peer_addr().ok()),
            Movable::Registered(socket) => return socket.connect_info(),
            Movable::Closed => (None, None),
        };
        TcpConnectInfo {
            local_addr,
            remote_addr,
        }
    }
}

impl AsyncRead for Movable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.registered()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Movable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.registered()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.registered()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registered()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registered()?.poll_shutdown(context)
    }
}
