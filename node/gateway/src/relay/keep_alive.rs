//! Keeps a silent stream alive, so that no proxy between the gateway and its caller takes it for dead.

use crate::limits::KEEP_ALIVE_EVERY;
use bytes::Bytes;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, Sleep, sleep};

/// A comment of server-sent events. It has no empty line after it, since some SDKs would take that for an event without data.
const COMMENT: Bytes = Bytes::from_static(b":\n");

pub(super) struct KeepAlive {
    /// It rings at fixed intervals, so that a chunk need not move it.
    interval: Pin<Box<Sleep>>,
    has_passed: bool,
    is_at_line_start: bool,
}

impl KeepAlive {
    pub(super) fn new() -> KeepAlive {
        KeepAlive {
            interval: Box::pin(sleep(KEEP_ALIVE_EVERY)),
            has_passed: false,
            is_at_line_start: true,
        }
    }

    /// Notes bytes that the caller gets.
    pub(super) fn note(&mut self, chunk: &[u8]) {
        (self.has_passed, self.is_at_line_start) = (true, chunk.ends_with(b"\n"));
    }

    /// A comment, once an interval has passed without any bytes.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Bytes> {
        loop {
            ready!(self.interval.as_mut().poll(cx));
            self.interval
                .as_mut()
                .reset(Instant::now() + KEEP_ALIVE_EVERY);
            if !std::mem::take(&mut self.has_passed) && self.is_at_line_start {
                return Poll::Ready(COMMENT);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_comment_comes_after_a_whole_interval_of_silence_and_never_within_a_line() {
        for (chunk, after_s) in [
            (None, Some(10)),
            (Some("data: a\n"), Some(20)),
            (Some("data: a"), None),
        ] {
            let (mut alive, began) = (KeepAlive::new(), Instant::now());
            chunk.inspect(|it| alive.note(it.as_bytes()));
            let comment = timeout(KEEP_ALIVE_EVERY * 9, poll_fn(|cx| alive.poll(cx))).await;
            assert_eq!(comment.ok().map(|_| began.elapsed().as_secs()), after_s);
        }
    }
}
