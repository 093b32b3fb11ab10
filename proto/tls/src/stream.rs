//! A connection that shakes hands on first use, and fails when it is no longer trusted.

use crate::Holder;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

trait Io: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Io for T {}

/// A connection after its handshake, if it has one.
pub struct Established {
    io: Pin<Box<dyn Io>>,
    end: BoxFuture<'static, ()>,
    pub(crate) claimed: Option<Holder>,
}

impl Established {
    /// A connection that lasts until either side closes it.
    pub fn new(io: impl AsyncRead + AsyncWrite + Send + 'static) -> Established {
        Established {
            io: Box::pin(io),
            end: std::future::pending().boxed(),
            claimed: None,
        }
    }

    /// Whom the certificate of a refused caller names, for the log. Nobody vouches for it.
    pub fn claimed(&self) -> Option<&Holder> {
        self.claimed.as_ref()
    }

    /// Makes the connection fail when `end` resolves, in place of an earlier condition.
    pub fn until(self, end: impl Future<Output = ()> + Send + 'static) -> Established {
        let end = end.boxed();
        Established { end, ..self }
    }
}

/// A connection for one task, whose handshake finds out a `T`. Since that runs in the first read or write, a listener
/// waits for no handshake, and counts and evicts the connection like any other.
pub struct Stream<T> {
    state: State<T>,
    found: Arc<OnceLock<T>>,
    is_write_vectored: bool,
}

enum State<T> {
    Handshake(BoxFuture<'static, io::Result<(Established, T)>>),
    Established(Established),
    Ended,
}

impl<T> Stream<T> {
    /// A stream whose connection is established already.
    pub fn new(connection: Established, found: T) -> Stream<T> {
        Stream {
            is_write_vectored: connection.io.is_write_vectored(),
            state: State::Established(connection),
            found: Arc::new(found.into()),
        }
    }

    /// A stream that is ready after `handshake`.
    pub fn after(
        handshake: impl Future<Output = io::Result<(Established, T)>> + Send + 'static,
    ) -> Stream<T> {
        Stream {
            state: State::Handshake(handshake.boxed()),
            found: Arc::default(),
            is_write_vectored: true,
        }
    }

    fn io(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut (dyn Io + 'static)>>> {
        if let State::Handshake(handshake) = &mut self.state {
            let result = ready!(handshake.poll_unpin(cx));
            self.state = State::Ended;
            let (connection, found) = result?;
            self.found.get_or_init(|| found);
            self.state = State::Established(connection);
        }
        Poll::Ready(match &mut self.state {
            State::Established(connection) => Ok(connection.io.as_mut()),
            State::Handshake(_) | State::Ended => Err(io::ErrorKind::ConnectionAborted.into()),
        })
    }
}

impl<T: Send + Sync + 'static> Connected for Stream<T> {
    /// Set before the first byte can be read.
    type ConnectInfo = Arc<OnceLock<T>>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.found.clone()
    }
}

impl<T> AsyncRead for Stream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.io(cx))?;
        // HTTP/2 always has a read pending, so writes need not look.
        if let State::Established(connection) = &mut self.state
            && connection.end.poll_unpin(cx).is_ready()
        {
            self.state = State::Ended;
        }
        ready!(self.io(cx))?.poll_read(cx, buffer)
    }
}

impl<T> AsyncWrite for Stream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.io(cx))?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.io(cx))?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.is_write_vectored
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.io(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.io(cx))?.poll_shutdown(cx)
    }
}
