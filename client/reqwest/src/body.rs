//! A response's body that releases its call when it ends.

use crate::limits::{ERROR_AHEAD_BYTES_MAX, ERROR_AHEAD_WITHIN};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use weir_client::provider::Response;
use weir_client::{Guard, ResponseReceipt};

type Item = reqwest::Result<Frame<Bytes>>;

/// A call that may have been sent. Dropping it releases it with what is known of its response.
pub(crate) struct Running(Option<(Guard, Response)>);

impl Running {
    pub(crate) fn new(mut guard: Guard) -> Running {
        guard.keep_alive();
        Running(Some((guard, Response::missing())))
    }

    pub(crate) async fn not_sent(mut self) {
        if let Some((guard, _)) = self.0.take() {
            // If the cluster refuses this, the charge stays, which is safe.
            let _refunded = guard.not_sent().await;
        }
    }

    /// `None` if the cluster refuses the release. The provider's answer matters more to the caller than that.
    async fn release(&mut self) -> Option<ResponseReceipt> {
        let (guard, response) = self.0.take()?;
        guard.settle_response(response, [("", 0); 0]).await.ok()
    }

    fn release_later(&mut self) {
        if let Some((guard, response)) = self.0.take() {
            guard.settle_response_later(response);
        }
    }

    fn response(&mut self) -> Option<&mut Response> {
        self.0.as_mut().map(|(_, response)| response)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.release_later();
    }
}

/// Passes on each frame of a body as it comes, after showing it to the call's response.
pub(crate) struct Watched {
    inner: reqwest::Body,
    running: Running,
    /// True if the client has left the body compressed, so that nothing can be read of it.
    is_encoded: bool,
    /// What was read ahead of an error.
    ahead: VecDeque<Item>,
    /// True once `inner` has nothing more to give.
    is_over: bool,
}

impl Watched {
    pub(crate) fn new(
        inner: reqwest::Body,
        mut running: Running,
        response: Response,
        is_encoded: bool,
    ) -> Watched {
        if let Some(missing) = running.response() {
            *missing = response;
        }
        let mut watched = Watched {
            inner,
            running,
            is_encoded,
            ahead: VecDeque::new(),
            is_over: false,
        };
        if watched.inner.is_end_stream() {
            watched.end();
        }
        watched
    }

    /// Releases the call if its body is over. Nobody polls an empty one.
    pub(crate) fn release_if_over(&mut self) {
        if self.is_over {
            self.running.release_later();
        }
    }

    /// Reads the body of an error and releases its call. `None` if the body is too long or slow for that: the call is then
    /// released like any other.
    pub(crate) async fn read_error(&mut self) -> Option<ResponseReceipt> {
        let read = async {
            let mut bytes = 0;
            while bytes <= ERROR_AHEAD_BYTES_MAX
                && let Some(item) = poll_fn(|cx| self.poll_inner(cx)).await
            {
                // Empty frames count too, so that their number is bounded.
                bytes += length_of(&item).max(1);
                self.ahead.push_back(item);
            }
        };
        let _maybe_slow = tokio::time::timeout(ERROR_AHEAD_WITHIN, read).await;
        if !self.is_over {
            return None;
        }
        self.running.release().await
    }

    fn poll_inner(&mut self, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let item = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        match &item {
            Some(Ok(frame)) => {
                let data = frame.data_ref().filter(|_| !self.is_encoded);
                if let (Some(data), Some(response)) = (data, self.running.response()) {
                    response.feed(data);
                }
                // A reader that knows the length does not ask again.
                if self.inner.is_end_stream() {
                    self.end();
                }
            }
            Some(Err(_)) => self.is_over = true,
            None => self.end(),
        }
        Poll::Ready(item)
    }

    fn end(&mut self) {
        self.is_over = true;
        if let Some(response) = self.running.response() {
            response.end();
        }
    }
}

fn length_of(item: &Item) -> usize {
    let data = item.as_ref().ok().and_then(Frame::data_ref);
    data.map_or(0, Bytes::len)
}

impl Body for Watched {
    type Data = Bytes;
    type Error = reqwest::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        if let Some(item) = self.ahead.pop_front() {
            return Poll::Ready(Some(item));
        }
        let item = ready!(self.poll_inner(cx));
        self.release_if_over();
        Poll::Ready(item)
    }

    fn is_end_stream(&self) -> bool {
        self.is_over && self.ahead.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        let ahead: u64 = self.ahead.iter().map(|it| length_of(it) as u64).sum();
        let (rest, mut hint) = (self.inner.size_hint(), SizeHint::new());
        hint.set_lower(rest.lower().saturating_add(ahead));
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper.saturating_add(ahead));
        }
        hint
    }
}
