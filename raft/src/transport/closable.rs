//! A stream that is read by one task and can be closed by another.
//!
//! The requests of a replication session are read by the connection's own task, which may continue briefly after
//! the session has ended here. openraft does not expect that: once it knows of the end it may purge entries that
//! the session was about to send, and a request built then would have a gap. So the session closes the request
//! stream before it reports its end. When [`StreamCloser`] is dropped, the source is dropped and nothing more is
//! read.

use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

struct Inner<S> {
    /// `None` once closed.
    source: Option<S>,
    /// Waiting for the next item.
    reader: Option<Waker>,
}

type Shared<S> = Arc<Mutex<Inner<S>>>;

fn lock<S>(shared: &Shared<S>) -> MutexGuard<'_, Inner<S>> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Closes the stream when dropped.
pub(super) struct StreamCloser {
    close: Option<Box<dyn FnOnce() + Send>>,
}

impl Drop for StreamCloser {
    fn drop(&mut self) {
        if let Some(close) = self.close.take() {
            close();
        }
    }
}

/// The readable end.
pub(super) struct ClosableStream<S> {
    shared: Shared<S>,
}

/// Makes a stream closable.
pub(super) fn closable<S>(source: S) -> (StreamCloser, ClosableStream<S>)
where
    S: Stream + Unpin + Send + 'static,
{
    let inner = Inner {
        source: Some(source),
        reader: None,
    };
    let shared = Arc::new(Mutex::new(inner));
    let closing = Arc::clone(&shared);
    let close = move || {
        // Waits for a read in progress.
        let (source, reader) = {
            let mut inner = lock(&closing);
            (inner.source.take(), inner.reader.take())
        };
        drop(source);
        if let Some(reader) = reader {
            reader.wake();
        }
    };
    (
        StreamCloser {
            close: Some(Box::new(close)),
        },
        ClosableStream { shared },
    )
}

impl<S: Stream + Unpin> Stream for ClosableStream<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut inner = lock(&self.shared);
        let Some(source) = &mut inner.source else {
            return Poll::Ready(None);
        };
        let item = source.poll_next_unpin(cx);
        inner.reader = item.is_pending().then(|| cx.waker().clone());
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::stream;

    #[test]
    fn items_pass_until_the_stream_is_closed() {
        let (closer, mut stream) = closable(stream::iter(1..10));
        assert_eq!(stream.next().now_or_never(), Some(Some(1)));
        assert_eq!(stream.next().now_or_never(), Some(Some(2)));
        drop(closer);
        assert_eq!(stream.next().now_or_never(), Some(None));
    }

    #[tokio::test]
    async fn closing_drops_the_source_and_wakes_the_reader() {
        let alive = Arc::new(());
        let held = Arc::clone(&alive);
        let source = stream::poll_fn(move |_| {
            let _held = &held;
            Poll::<Option<()>>::Pending
        });
        let (closer, mut stream) = closable(source);
        let reading = tokio::spawn(async move { stream.next().await });
        tokio::task::yield_now().await;
        assert_eq!(Arc::strong_count(&alive), 2);
        drop(closer);
        assert_eq!(Arc::strong_count(&alive), 1);
        assert_eq!(reading.await.unwrap(), None);
    }
}
