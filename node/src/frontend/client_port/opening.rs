//! Tells the protocol of a connection by its first bytes.

use crate::overload::ReadGate;
use bytes::{Buf, BytesMut};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use weir_net::listen::Protocol;

/// Bytes of the first read: a whole request. hyper doubles its buffer for good if it gets the headers in two parts.
const FIRST_BYTES: usize = 4096;
/// Bytes that are read ahead at a time.
const STEP_BYTES: usize = 1024;

/// A connection whose protocol is known. What was read ahead, to find that out or later, is still to be read from it.
pub(super) struct Opened<IO> {
    io: IO,
    gate: ReadGate,
    protocol: Protocol,
    ahead: BytesMut,
}

impl<IO: AsyncRead + Unpin> Opened<IO> {
    /// Reads until the bytes are HTTP/2's preface, or cannot become it. Fails if the connection ends before.
    pub(super) async fn read(mut io: IO, gate: ReadGate) -> io::Result<Opened<IO>> {
        let mut ahead = BytesMut::with_capacity(FIRST_BYTES);
        let protocol = loop {
            if let Some(protocol) = Protocol::of(&ahead) {
                break protocol;
            }
            let mut read = pin!(io.read_buf(&mut ahead));
            if poll_fn(|context| gate.poll(context, |it| read.as_mut().poll(it))).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        };
        Ok(Opened {
            io,
            gate,
            protocol,
            ahead,
        })
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// True if the caller may have sent something that the node has had no time to read.
    pub(super) fn awaits_turn(&self) -> bool {
        self.gate.awaits_turn()
    }

    fn poll_socket(
        &mut self,
        context: &Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        (self.gate).poll(context, |it| Pin::new(&mut self.io).poll_read(it, buffer))
    }

    /// Ready if the connection ends or fails within the next `bytes_max` bytes, which it keeps for later reads.
    pub(super) fn poll_end(&mut self, context: &Context<'_>, bytes_max: usize) -> Poll<()> {
        let mut step = [0; STEP_BYTES];
        while self.ahead.len() < bytes_max {
            let mut step = ReadBuf::new(&mut step);
            let read = ready!(self.poll_socket(context, &mut step));
            if read.is_err() || step.filled().is_empty() {
                return Poll::Ready(());
            }
            self.ahead.extend_from_slice(step.filled());
        }
        Poll::Pending
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Opened<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.ahead.is_empty() {
            return self.poll_socket(context, buffer);
        }
        let bytes = self.ahead.len().min(buffer.remaining());
        self.ahead
            .copy_to_slice(buffer.initialize_unfilled_to(bytes));
        buffer.advance(bytes);
        if self.ahead.is_empty() {
            self.ahead = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Opened<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overload::Turns;

    #[tokio::test]
    async fn no_split_of_the_first_bytes_changes_the_protocol_or_loses_one() {
        let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nand frames";
        for (sent, protocol) in [
            (&http2[..], Protocol::Http2),
            (
                b"POST /v1/admit HTTP/1.1\r\nHost: weir\r\n\r\n",
                Protocol::Http1,
            ),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\rx", Protocol::Http1),
            (b"GET / HTTP/1.0\r\n\r\n", Protocol::Http1),
        ] {
            for at in 0..sent.len() {
                let (first, rest) = sent.split_at(at);
                let mut opened =
                    Opened::read(AsyncReadExt::chain(first, rest), Turns::default().gate())
                        .await
                        .unwrap();
                assert_eq!(opened.protocol(), protocol);
                let mut received = vec![opened.read_u8().await.unwrap()];
                opened.read_to_end(&mut received).await.unwrap();
                assert_eq!(received, sent);
            }
        }
        assert!(
            Opened::read(&b"PRI * HTTP"[..], Turns::default().gate())
                .await
                .is_err()
        );
    }
}
