//! A caller's socket, with or without TLS, which tells its connection's [`Watch`] how reading and writing go.

use super::watch::Watch;
use crate::upstream;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};
use weir_net::listen::Movable;

trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

enum Stream {
    Plain(Movable),
    /// The handshake runs on first use, and so on the thread that serves the connection.
    Handshake(Box<Accept<Movable>>),
    Tls(Box<TlsStream<Movable>>),
    /// One on another network than the machine's.
    Hosted(Box<dyn upstream::Stream>),
    Failed,
}

pub(super) struct Socket {
    stream: Stream,
    pub(super) watch: Arc<Watch>,
}

impl Socket {
    pub(super) fn new(tcp: Movable, tls: Option<TlsAcceptor>) -> Socket {
        let stream = match tls {
            Some(acceptor) => Stream::Handshake(Box::new(acceptor.accept(tcp))),
            None => Stream::Plain(tcp),
        };
        Socket {
            stream,
            watch: Arc::default(),
        }
    }

    pub(super) fn hosted(stream: Box<dyn upstream::Stream>) -> Socket {
        Socket {
            stream: Stream::Hosted(stream),
            watch: Arc::default(),
        }
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut dyn Io>>> {
        if let Stream::Handshake(handshake) = &mut self.stream {
            let shaken = ready!(Pin::new(&mut **handshake).poll(cx));
            self.stream = Stream::Failed;
            self.stream = Stream::Tls(Box::new(shaken?));
        }
        Poll::Ready(self.open().ok_or(io::ErrorKind::NotConnected.into()))
    }

    /// `None` unless the handshake has succeeded, or there is none.
    fn open(&mut self) -> Option<Pin<&mut dyn Io>> {
        match &mut self.stream {
            Stream::Plain(tcp) => Some(Pin::new(tcp)),
            Stream::Tls(tls) => Some(Pin::new(&mut **tls)),
            Stream::Hosted(stream) => Some(Pin::new(stream)),
            Stream::Handshake(_) | Stream::Failed => None,
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let tcp = match &self.stream {
            Stream::Plain(tcp) => tcp,
            Stream::Tls(tls) => tls.get_ref().0,
            Stream::Handshake(_) | Stream::Hosted(_) | Stream::Failed => return,
        };
        if let (Movable::Registered(tcp), true) = (tcp, self.watch.must_reset.load(Relaxed)) {
            // It fails only if the caller is gone.
            let _maybe_gone = tcp.set_zero_linger();
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(self.poll_open(cx))?.poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.watch.note_read();
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.poll_open(cx))?.poll_write(cx, bytes);
        self.watch.note_write(written.is_pending());
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.poll_open(cx))?.poll_write_vectored(cx, slices);
        self.watch.note_write(written.is_pending());
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = (self.open()).map_or(Poll::Ready(Ok(())), |it| it.poll_flush(cx));
        self.watch.note_flush(flushed.is_pending());
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        (self.open()).map_or(Poll::Ready(Ok(())), |it| it.poll_shutdown(cx))
    }
}
