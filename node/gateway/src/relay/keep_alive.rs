//! Keeps a silent stream alive, so that no proxy between the gateway and its caller takes it for dead.

use crate::limits::{KEEP_ALIVE_EVERY, SILENCE_BEFORE_OUTPUT_MAX};
use bytes::Bytes;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// A comment of server-sent events. It has no empty line after it, since some SDKs would take that for an event without data.
const COMMENT: Bytes = Bytes::from_static(b":\n");

pub(super) struct KeepAlive {
    /// It rings at fixed intervals, so that a chunk need not move it.
    interval: Pin<Box<Sleep>>,
    /// The whole intervals since the last bytes, which is `None` until the first of them begins.
    silence: Option<Duration>,
    /// The silence from which on no comment is sent.
    silence_max: Duration,
    is_at_line_start: bool,
}

impl KeepAlive {
    /// Each comment also restarts the caller's own `timeout`. So they end once the rest of that is shorter than a proxy's.
    pub(super) fn new(timeout: Duration) -> KeepAlive {
        KeepAlive {
            interval: Box::pin(sleep(KEEP_ALIVE_EVERY)),
            silence: Some(Duration::ZERO),
            silence_max: timeout.saturating_sub(SILENCE_BEFORE_OUTPUT_MAX),
            is_at_line_start: true,
        }
    }

    /// Notes bytes that the caller gets.
    pub(super) fn note(&mut self, chunk: &[u8]) {
        (self.silence, self.is_at_line_start) = (None, chunk.ends_with(b"\n"));
    }

    /// A comment, once an interval has passed without any bytes.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Bytes> {
        loop {
            ready!(self.interval.as_mut().poll(cx));
            self.interval
                .as_mut()
                .reset(Instant::now() + KEEP_ALIVE_EVERY);
            let silence = self
                .silence
                .map_or(Duration::ZERO, |it| it + KEEP_ALIVE_EVERY);
            self.silence = Some(silence);
            if (KEEP_ALIVE_EVERY..=self.silence_max).contains(&silence) && self.is_at_line_start {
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
        for (chunk, timeout_s, after_s) in [
            (None, 600, Some(10)),
            (None, 25, None),
            (Some("data: a\n"), 600, Some(20)),
            (Some("data: a"), 600, None),
        ] {
            let (mut alive, began) = (
                KeepAlive::new(Duration::from_secs(timeout_s)),
                Instant::now(),
            );
            chunk.inspect(|it| alive.note(it.as_bytes()));
            let comment = timeout(KEEP_ALIVE_EVERY * 9, poll_fn(|cx| alive.poll(cx))).await;
            assert_eq!(comment.ok().map(|_| began.elapsed().as_secs()), after_s);
        }
    }
}
