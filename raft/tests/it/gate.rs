//! Real socket connections that can be partitioned. As in a real partition, nothing is closed: bytes are only
//! delayed.

use hyper_util::rt::TokioIo;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use weir_raft::{Connector, NodeId};

/// Partitions between pairs of nodes.
#[derive(Default)]
pub(crate) struct Gate {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Pairs of which the first cannot connect to the second.
    blocked: BTreeSet<(NodeId, NodeId)>,
    waiting: Vec<Waker>,
}

impl Gate {
    /// Partitions a node from each of the others, in both directions.
    pub(crate) fn isolate(&self, node: NodeId, others: impl IntoIterator<Item = NodeId>) {
        let mut inner = self.inner.lock().unwrap();
        for other in others.into_iter().filter(|other| *other != node) {
            inner.cut.insert((node, other));
            inner.cut.insert((other, node));
        }
    }

    /// Breaks the connections that one node opens to another, but not those that the other opens.
    pub(crate) fn block(&self, from: NodeId, to: NodeId) {
        self.inner.lock().unwrap().blocked.insert((from, to));
    }

    /// Ends all partitions and blocks.
    pub(crate) fn heal(&self) {
        let mut inner = self.inner.lock().unwrap();
        inner.cut.clear();
        inner.blocked.clear();
        inner.waiting.drain(..).for_each(Waker::wake);
    }

    fn poll_open(&self, from: NodeId, to: NodeId, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.inner.lock().unwrap();
        if inner.cut.contains(&(from, to)) {
            inner.waiting.push(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Connects `from` to other nodes. No partition holds a connection that is for any node.
    pub(crate) fn connector(self: &Arc<Self>, from: NodeId) -> Connector {
        let gate = Arc::clone(self);
        Arc::new(move |endpoint, to| {
            let (gate, to) = (Arc::clone(&gate), to.unwrap_or(from));
            endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: http::Uri| {
                let gate = Arc::clone(&gate);
                let address = uri.authority().unwrap().to_string();
                async move {
                    poll_fn(|cx| gate.poll_open(from, to, cx)).await;
                    let stream = TcpStream::connect(address).await?;
                    stream.set_nodelay(true)?;
                    Ok::<_, io::Error>(TokioIo::new(Gated {
                        stream,
                        gate,
                        from,
                        to,
                    }))
                }
            }))
        })
    }
}

/// A connection through the gate.
struct Gated {
    stream: TcpStream,
    gate: Arc<Gate>,
    from: NodeId,
    to: NodeId,
}

impl AsyncRead for Gated {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.gate.poll_open(self.to, self.from, cx) {
            Poll::Ready(()) => Pin::new(&mut self.stream).poll_read(cx, buf),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncWrite for Gated {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let pair = (self.from, self.to);
        if self.gate.inner.lock().unwrap().blocked.contains(&pair) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        match self.gate.poll_open(self.from, self.to, cx) {
            Poll::Ready(()) => Pin::new(&mut self.stream).poll_write(cx, bytes),
            Poll::Pending => Poll::Pending,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
