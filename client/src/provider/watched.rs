//! A call that is under way, and a response's body that releases it. The middleware for `reqwest` and the gateway share them.

use super::Response;
use crate::{Guard, ResponseReceipt};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use weir_admission::DimensionName;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::UNITS_MAX;
use weir_proto::response::counts_tokens;
use weir_proto::v1::ProviderResponse;
use weir_usage::limits::BYTES_PER_TOKEN;

type Item<B> = Result<Frame<Bytes>, <B as Body>::Error>;

/// A call that may have been sent. Dropping it releases it with what is known of its response.
pub struct Running {
    call: Option<(Guard, Response)>,
    holds_slots: bool,
}

impl Running {
    /// Keeps the guard's grant alive until the call is released.
    pub fn new(guard: Guard) -> Running {
        Running::kept_by(guard, Guard::keep_alive)
    }

    /// Like [`Running::new`], for a call that has [promised heartbeats](crate::Call::sends_heartbeats).
    pub fn with_heartbeats(guard: Guard) -> Running {
        Running::kept_by(guard, Guard::keep_promise)
    }

    fn kept_by(mut guard: Guard, keep: fn(&mut Guard)) -> Running {
        let holds_slots = guard.has_heartbeats();
        keep(&mut guard);
        let call = Some((guard, Response::missing()));
        Running { call, holds_slots }
    }

    /// True if others may be waiting for the call to end.
    pub fn holds_slots(&self) -> bool {
        self.holds_slots
    }

    /// Checks the grant of a call that is about to be written. Returns its guard if that is no longer
    /// [current](Guard::is_current); what stays behind then counts as released.
    pub fn take_if_late(&mut self) -> Option<Guard> {
        let late = self.call.take_if(|(guard, _)| !guard.is_current());
        late.map(|(guard, _)| guard)
    }

    /// Refunds a call that was certainly not sent.
    pub async fn not_sent(mut self) {
        if let Some((guard, _)) = self.call.take() {
            // If the cluster refuses this, the charge stays, which is safe.
            let _refunded = guard.not_sent().await;
        }
    }

    /// Refunds a call that could not connect, which the circuit breaker of its upstream counts.
    pub async fn connection_failed(mut self) {
        if let Some((guard, _)) = self.call.take() {
            // As in `not_sent`.
            let _refunded = guard.connection_failed().await;
        }
    }

    /// The release of the call, which its first poll sends; `None` if it has been released. It gives `None` if the cluster
    /// refuses it, since the provider's answer matters more to the caller than that.
    pub fn release(&mut self) -> Option<impl Future<Output = Option<ResponseReceipt>> + use<>> {
        let (guard, response) = self.call.take()?;
        Some(async move { guard.settle_response(response, [("", 0); 0]).await.ok() })
    }

    /// Releases a call that its caller has left. Unless the provider has counted the input, that is billed as so many tokens.
    /// The booking is still marked as an estimate. If no answer has come yet, that counts against no upstream.
    pub fn abandon(&mut self, input_tokens: u64) {
        if let Some((guard, response)) = self.call.take() {
            guard.settle_response_later_with(response.left(), |response, guard| {
                let charged = guard.charged().get(DimensionName::TOKENS).copied();
                let used = use_of_abandoned(response, input_tokens, charged.unwrap_or(0));

                let used = used.into_iter().flatten();
                used.map(|(name, units)| (name.to_owned(), units))
                    .into_tree()
            });
        }
    }

    /// Has the call released like a proxy's error, whatever its response says. That costs nothing, but counts as a request, and
    /// for the circuit breaker of its upstream.
    pub fn blame_upstream(&mut self) {
        self.keep_only_status(502);
    }

    /// Has the call released with this status, and nothing else of its response.
    pub fn keep_only_status(&mut self, status: u16) {
        if let Some(response) = self.response_mut() {
            *response = Response::new("POST", status, [("", ""); 0], Duration::ZERO);
            response.end();
        }
    }

    /// Says that the upstream has broken its answer off, which counts for its circuit breaker. What has arrived is billed.
    pub fn broke_off(&mut self) {
        if let Some(response) = self.response_mut() {
            response.has_failed = true;
        }
    }

    /// Has the call released as if its stream had begun with this `event`, which is an error. What a provider has announced before
    /// it failed without any output is then not billed.
    pub fn keep_only_error(&mut self, event: &[u8]) {
        if let Some(response) = self.response_mut() {
            *response = Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
            response.feed(event);
        }
    }

    /// Moves the call out, so that it can outlast its body. What stays behind counts as released.
    #[must_use]
    pub fn take(&mut self) -> Running {
        Running {
            call: self.call.take(),
            holds_slots: self.holds_slots,
        }
    }

    fn release_later(&mut self) {
        if let Some((guard, response)) = self.call.take() {
            guard.settle_response_later(response);
        }
    }

    /// What has been read of the response; `None` once the call is released.
    pub fn response(&self) -> Option<&Response> {
        self.call.as_ref().map(|(_, response)| response)
    }

    fn response_mut(&mut self) -> Option<&mut Response> {
        self.call.as_mut().map(|(_, response)| response)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.release_later();
    }
}

/// The use to state for an abandoned call; `None` if its response tells enough. The output is left to the cluster, which then
/// marks the booking as an estimate.
fn use_of_abandoned(
    response: &ProviderResponse,
    input: u64,
    charged_tokens: u64,
) -> Option<[(&'static str, u64); 2]> {
    let is_counted =
        !response.usage.is_empty() || response.headers.keys().any(|it| counts_tokens(it));
    let is_refused = response.status >= 300 || (response.status > 0 && !response.error.is_empty());
    if input == 0 || !response.partial || is_counted || is_refused {
        return None;
    }
    let tokens = match response.status {
        // The cluster raises a sum to its estimate only if a response has begun.
        0 => input.max(charged_tokens),
        _ => input.saturating_add(response.output_bytes.unwrap_or(0) / BYTES_PER_TOKEN),
    };
    Some([
        (DimensionName::INPUT_TOKENS, input.min(UNITS_MAX)),
        (DimensionName::TOKENS, tokens.min(UNITS_MAX)),
    ])
}

/// What shows that a body is whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// The protocol does, so that a body which breaks off ends with an error.
    Protocol,
    /// Only the content does, because the body ends with its connection.
    Content,
    /// Likewise, and if the content is a stream of events, it is of a kind that has a last one.
    LastEvent,
}

/// Passes on each frame of a body as it comes, after showing it to the call's response.
pub struct Watched<B: Body> {
    inner: B,
    running: Running,
    /// True if the body is still compressed, so that nothing can be read of it.
    is_encoded: bool,
    framing: Framing,
    /// What was read ahead.
    ahead: VecDeque<Item<B>>,
    /// True once `inner` has nothing more to give.
    is_over: bool,
    is_whole: bool,
}

// No field is ever pinned in place.
impl<B: Body> Unpin for Watched<B> {}

impl<B: Body<Data = Bytes> + Unpin> Watched<B> {
    /// Watches the body of a call, whose head has made `response`.
    pub fn new(
        inner: B,
        mut running: Running,
        response: Response,
        is_encoded: bool,
        framing: Framing,
    ) -> Watched<B> {
        if let Some(missing) = running.response_mut() {
            *missing = response;
        }
        let mut watched = Watched {
            inner,
            running,
            is_encoded,
            framing,
            ahead: VecDeque::new(),
            is_over: false,
            is_whole: false,
        };
        if watched.inner.is_end_stream() {
            watched.end();
        }
        watched
    }

    /// The call that the body belongs to.
    pub fn running(&mut self) -> &mut Running {
        &mut self.running
    }

    /// True once the body has been read to its end, and lacks nothing.
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Releases the call if its body is over. Nobody polls an empty one.
    pub fn release_if_over(&mut self) {
        if self.is_over {
            self.running.release_later();
        }
    }

    /// Reads the body of an error and releases its call. `None` if the body is longer than `bytes_max` or takes longer than
    /// `within`: the call is then released like any other.
    pub async fn read_error(
        &mut self,
        bytes_max: usize,
        within: Duration,
    ) -> Option<ResponseReceipt> {
        if !self.read_ahead(bytes_max, within).await {
            return None;
        }
        self.running.release()?.await
    }

    /// The bytes that have been read ahead.
    pub fn bytes_ahead(&self) -> Vec<u8> {
        let frames = self.ahead.iter().flatten();
        let chunks = frames.filter_map(|it| it.data_ref().map(|data| &**data));
        Vec::from_iter(chunks).concat()
    }

    /// Like [`Watched::read_error`], without the release. True if the body is over.
    pub async fn read_ahead(&mut self, bytes_max: usize, within: Duration) -> bool {
        let read = async {
            let mut bytes = 0;
            while bytes <= bytes_max
                && let Some(item) = poll_fn(|cx| self.poll_inner(cx)).await
            {
                // Empty frames count too, so that their number is bounded.
                bytes += length_of(&item).max(1);
                self.ahead.push_back(item);
            }
        };
        let _maybe_slow = tokio::time::timeout(within, read).await;
        self.is_over
    }

    /// Like [`Body::poll_frame`], but leaves it to the reader to release the call.
    pub fn poll_unreleased(&mut self, cx: &mut Context<'_>) -> Poll<Option<Item<B>>> {
        match self.ahead.pop_front() {
            Some(item) => Poll::Ready(Some(item)),
            None => self.poll_inner(cx),
        }
    }

    fn poll_inner(&mut self, cx: &mut Context<'_>) -> Poll<Option<Item<B>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let item = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        match &item {
            Some(Ok(frame)) => {
                let data = frame.data_ref().filter(|_| !self.is_encoded);
                if let (Some(data), Some(response)) = (data, self.running.response_mut()) {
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
        (self.is_over, self.is_whole) = (true, true);
        let Some(response) = self.running.response_mut() else {
            return;
        };
        self.is_whole = self.framing == Framing::Protocol
            || response.may_end_here(self.framing == Framing::LastEvent);
        if self.is_whole {
            response.end();
        }
    }
}

fn length_of<E>(item: &Result<Frame<Bytes>, E>) -> usize {
    let data = item.as_ref().ok().and_then(Frame::data_ref);
    data.map_or(0, Bytes::len)
}

impl<B: Body<Data = Bytes> + Unpin> Body for Watched<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item<B>>> {
        let item = ready!(self.poll_unreleased(cx));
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

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "data: {\"choices\":[{\"delta\":{\"content\":\"12345678\"}}]}\n\n";
    const STOP: &str = "data: {\"choices\":[{\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n";
    const START: &str =
        "data: {\"type\":\"message_start\",\"message\":{\"usage\":{\"input_tokens\":9}}}\n\n";

    fn after(status: u16, pieces: &[&str]) -> Response {
        let mut response = Response::new("POST", status, [("", ""); 0], Duration::ZERO);
        pieces.iter().for_each(|it| response.feed(it.as_bytes()));
        response
    }

    #[test]
    fn only_an_input_that_nobody_has_counted_is_stated() {
        let rows = [
            (after(200, &[TEXT]), Some([100, 102])),
            (after(200, &[]), Some([100, 100])),
            (Response::missing(), Some([100, 150])),
            (after(200, &[START]), None),
            (after(200, &[TEXT, STOP, "data: [DONE]\n\n"]), None),
            (after(429, &["{"]), None),
        ];
        for (row, (response, expected)) in rows.into_iter().enumerate() {
            let used = use_of_abandoned(&response.into(), 100, 150);
            assert_eq!(used.map(|it| it.map(|it| it.1)), expected, "row {row}");
        }
    }

    #[test]
    fn the_content_tells_where_a_body_may_end() {
        let error = "data: {\"error\":{\"message\":\"busy\"}}\n\n";
        let rows: [(&[&str], [bool; 2]); 8] = [
            (&[TEXT], [true, false]),
            (&[TEXT, STOP, "data: [DONE]\n\n"], [true, true]),
            (&[TEXT, error], [true, true]),
            (&[START], [false, false]),
            (&["{\"a\":[1"], [false, false]),
            (&["[{\"a\":1}"], [false, false]),
            (&["{\"a\":[1]}"], [true, true]),
            (&["plain words"], [true, true]),
        ];
        for (pieces, expected) in rows {
            let may_end = [false, true].map(|it| after(200, pieces).may_end_here(it));
            assert_eq!(may_end, expected, "{pieces:?}");
        }
        assert!(!after(200, &[TEXT]).has_all_output());
        assert!(after(200, &[TEXT, STOP]).has_all_output());
        assert!(!after(200, &[TEXT, STOP]).has_last_event());
    }
}
