//! Outgoing messages of a session: answers and wakes are buffered while the previous frame is being written, and then
//! sent together. The buffer is bounded: if the client reads too slowly, the session is closed.

use crate::limits::{SESSION_ANSWERS_MAX, SESSION_OUTGOING_BYTES_MAX, SESSION_READ_TIMEOUT};
use crate::wakes::Waker;
use futures::Stream;
use prost::Message as _;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;
use weir_proto::error::{Reason, WireError};
use weir_proto::frame::{Answers, Encoded, server_frame};
use weir_proto::v1::session_response::Message;
use weir_proto::v1::{Goodbye, ServerHello, SessionResponse, Wake};

/// Bytes of the field key and length that precede a wake in a frame.
const PREFIX_BYTES: usize = 4;

/// The writing end. Cheap to clone.
#[derive(Clone)]
pub(super) struct Outbox {
    shared: Arc<Shared>,
    /// Cancelled when the client is gone.
    gone: CancellationToken,
}

/// The reading end, which gRPC writes to the connection. Dropped when the client is gone.
pub(crate) struct Outgoing {
    shared: Arc<Shared>,
    _gone: DropGuard,
}

#[derive(Default)]
struct Shared(Mutex<Buffer>);

#[derive(Default)]
struct Buffer {
    hello: Option<ServerHello>,
    /// The answers of each frame.
    answers: VecDeque<Answers>,
    wakes: Vec<Wake>,
    bytes: usize,
    /// Since when messages, or the end of the stream, are waiting and none was read.
    unread_since: Option<Instant>,
    goodbye: Option<Goodbye>,
    /// The end of the stream, sent after the buffered messages. Nothing can be added after it is set.
    end: Option<Result<(), Status>>,
    reader: Option<std::task::Waker>,
}

/// Creates an outbox.
pub(super) fn outbox() -> (Outbox, Outgoing) {
    let shared = Arc::new(Shared::default());
    let gone = CancellationToken::new();
    let outgoing = Outgoing {
        shared: shared.clone(),
        _gone: gone.clone().drop_guard(),
    };
    (Outbox { shared, gone }, outgoing)
}

impl Shared {
    fn buffer(&self) -> MutexGuard<'_, Buffer> {
        // A poisoned buffer is still consistent: no code that can panic runs under the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the buffer, unless the stream has ended, and wakes the reader.
    fn add(&self, add: impl FnOnce(&mut Buffer)) {
        let reader = {
            let mut buffer = self.buffer();
            if buffer.end.is_some() {
                return;
            }
            add(&mut buffer);
            if buffer.unread_since.is_none() && buffer.has_unread() {
                buffer.unread_since = Some(Instant::now());
            }
            buffer.reader.take()
        };
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Buffer {
    /// The next message, if there is one.
    fn next(&mut self) -> Option<Encoded<SessionResponse>> {
        let encoded = |message| {
            Encoded::of(&SessionResponse {
                message: Some(message),
            })
        };
        if let Some(hello) = self.hello.take() {
            return Some(encoded(Message::Hello(hello)));
        }
        if self.answers.is_empty() && self.wakes.is_empty() {
            return self.goodbye.take().map(Message::Goodbye).map(encoded);
        }
        let answers = self.answers.pop_front().unwrap_or_default();
        self.bytes = self.answers.iter().map(Answers::size).sum();
        Some(server_frame(&answers, &std::mem::take(&mut self.wakes)))
    }

    fn has_unread(&self) -> bool {
        let said = self.hello.is_some() || self.end.is_some();
        said || !self.answers.is_empty() || !self.wakes.is_empty()
    }

    fn cut_off(&mut self) {
        self.hello = None;
        self.answers.clear();
        self.wakes.clear();
        self.bytes = 0;
        self.unread_since = Some(Instant::now());
        let error = WireError::new(
            Reason::Overloaded,
            "the client does not read the session's answers",
        );
        self.end = Some(Err(error.into()));
    }
}

impl Outbox {
    /// Queues the first message.
    pub(super) fn hello(&self, hello: ServerHello) {
        self.shared.add(|buffer| buffer.hello = Some(hello));
    }

    /// Queues at most [`SESSION_ANSWERS_MAX`] answers. Returns false if the buffer is full, which closes the session.
    #[must_use]
    pub(super) fn answers(&self, answers: Answers) -> bool {
        let more = answers.size();
        let mut fits = true;
        self.shared.add(|buffer| {
            if buffer.bytes + more > SESSION_OUTGOING_BYTES_MAX {
                buffer.cut_off();
                fits = false;
                return;
            }
            buffer.bytes += more;
            match buffer.answers.back_mut() {
                Some(last) if last.count() + answers.count() <= SESSION_ANSWERS_MAX => {
                    last.append(&answers)
                }
                Some(_) | None => buffer.answers.push_back(answers),
            }
        });
        fits
    }

    /// Closes the session if its client has read nothing for too long. Returns true if it did.
    pub(super) fn close_if_unread(&self) -> bool {
        let mut cut_off = false;
        self.shared.add(|buffer| {
            let unread_since = buffer
                .unread_since
                .map_or(Duration::ZERO, |since| since.elapsed());
            if unread_since >= SESSION_READ_TIMEOUT {
                buffer.cut_off();
                cut_off = true;
            }
        });
        cut_off
    }

    /// Queues the last message and ends the stream after it.
    pub(super) fn goodbye(&self, goodbye: Goodbye) {
        self.shared.add(|buffer| {
            buffer.goodbye = Some(goodbye);
            buffer.end = Some(Ok(()));
        });
    }

    /// Ends the stream after the queued messages.
    pub(super) fn end(&self, end: Result<(), Status>) {
        self.shared.add(|buffer| buffer.end = Some(end));
    }

    /// Resolves when the client is gone.
    pub(super) async fn gone(&self) {
        self.gone.cancelled().await;
    }

    /// Waits until the client has read an ended stream, or is gone, and returns true. Returns false if it reads nothing
    /// for [`SESSION_READ_TIMEOUT`]; the buffer is then discarded.
    pub(super) async fn drained(&self) -> bool {
        loop {
            let since = self
                .shared
                .buffer()
                .unread_since
                .unwrap_or_else(Instant::now);
            let until = since + SESSION_READ_TIMEOUT;
            if timeout_at(until, self.gone()).await.is_ok() {
                return true;
            }
            let mut buffer = self.shared.buffer();
            if buffer.unread_since == Some(since) {
                buffer.cut_off();
                return false;
            }
        }
    }
}

impl Waker for Outbox {
    fn wake(&self, attempt: u64, spread: Duration) {
        let spread_us = u64::try_from(spread.as_micros()).unwrap_or(u64::MAX);
        let wake = Wake { attempt, spread_us };
        let bytes = wake.encoded_len() + PREFIX_BYTES;
        self.shared.add(|buffer| {
            // A wake is only a hint, so one that does not fit is dropped.
            if buffer.bytes + bytes <= SESSION_OUTGOING_BYTES_MAX {
                buffer.bytes += bytes;
                buffer.wakes.push(wake);
            }
        });
    }
}

impl Stream for Outgoing {
    type Item = Result<Encoded<SessionResponse>, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut buffer = self.shared.buffer();
        if let Some(message) = buffer.next() {
            buffer.unread_since = buffer.has_unread().then(Instant::now);
            return Poll::Ready(Some(Ok(message)));
        }
        match &mut buffer.end {
            Some(end) => {
                let end = std::mem::replace(end, Ok(()));
                Poll::Ready(end.err().map(Err))
            }
            None => {
                buffer.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, StreamExt};
    use weir_proto::v1::SessionAnswer;

    /// Queues answers one by one; true if all fit.
    fn queue(outbox: &Outbox, answers: impl IntoIterator<Item = SessionAnswer>) -> bool {
        answers.into_iter().all(|answer| {
            let mut one = Answers::default();
            one.push(&answer);
            outbox.answers(one)
        })
    }

    fn answer(sequence: u64, message_bytes: usize) -> SessionAnswer {
        let error = WireError::new(Reason::Internal, "x".repeat(message_bytes));
        SessionAnswer {
            sequence,
            answer: Some(weir_proto::v1::session_answer::Answer::Error(
                error.to_session(),
            )),
        }
    }

    fn next(outgoing: &mut Outgoing) -> Option<Option<Result<Message, Status>>> {
        let next = outgoing.next().now_or_never()?;
        Some(next.map(|it| {
            it.map(|response| {
                SessionResponse::decode(response.bytes())
                    .unwrap()
                    .message
                    .unwrap()
            })
        }))
    }

    fn sequences(message: Message) -> Vec<u64> {
        let Message::Frame(frame) = message else {
            panic!("no frame: {message:?}")
        };
        frame.answers.iter().map(|it| it.sequence).collect()
    }

    #[test]
    fn queued_messages_are_sent_together_and_in_order() {
        let (outbox, mut outgoing) = outbox();
        assert!(next(&mut outgoing).is_none());
        outbox.hello(ServerHello::default());
        assert!(queue(&outbox, [answer(1, 1), answer(2, 1)]));
        assert!(queue(&outbox, [answer(3, 1)]));
        outbox.wake(9, Duration::from_millis(2));
        outbox.goodbye(Goodbye::default());
        // Nothing is sent after a goodbye.
        assert!(queue(&outbox, [answer(4, 1)]));
        let hello = next(&mut outgoing).unwrap().unwrap().unwrap();
        assert!(matches!(hello, Message::Hello(_)));
        let frame = next(&mut outgoing).unwrap().unwrap().unwrap();
        let Message::Frame(sent) = &frame else {
            panic!("no frame: {frame:?}")
        };
        assert_eq!((sent.wakes[0].attempt, sent.wakes[0].spread_us), (9, 2_000));
        assert_eq!(sequences(frame), [1, 2, 3]);
        let goodbye = next(&mut outgoing).unwrap().unwrap().unwrap();
        assert!(matches!(goodbye, Message::Goodbye(_)));
        assert!(next(&mut outgoing).unwrap().is_none());
    }

    #[test]
    fn a_session_is_closed_if_too_many_answers_accumulate() {
        let (outbox, mut outgoing) = outbox();
        let large = SESSION_OUTGOING_BYTES_MAX / 8;
        let fitting = (1..).take_while(|n| queue(&outbox, [answer(*n, large)]));
        assert_eq!(fitting.count(), 7);
        let status = next(&mut outgoing).unwrap().unwrap().unwrap_err();
        let error = WireError::from_status(&status).unwrap();
        assert_eq!(error.reason, Reason::Overloaded);
        assert!(next(&mut outgoing).unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_is_closed_if_its_client_reads_nothing_for_too_long() {
        let (outbox, mut outgoing) = outbox();
        let almost = SESSION_READ_TIMEOUT - Duration::from_millis(1);
        tokio::time::advance(SESSION_READ_TIMEOUT * 2).await;
        assert!(!outbox.close_if_unread(), "there was nothing to read");
        assert!(queue(&outbox, [answer(1, 1)]));
        tokio::time::advance(almost).await;
        assert!(queue(&outbox, [answer(2, 1)]));
        assert!(!outbox.close_if_unread());
        next(&mut outgoing).unwrap().unwrap().unwrap();
        tokio::time::advance(almost).await;
        assert!(queue(&outbox, [answer(3, 1)]));
        assert!(!outbox.close_if_unread(), "everything was read in between");
        tokio::time::advance(SESSION_READ_TIMEOUT).await;
        assert!(outbox.close_if_unread());
        assert!(!outbox.close_if_unread(), "only once");
        let status = next(&mut outgoing).unwrap().unwrap().unwrap_err();
        let error = WireError::from_status(&status).unwrap();
        assert_eq!(error.reason, Reason::Overloaded);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_end_is_discarded_after_the_timeout() {
        let (outbox, mut outgoing) = outbox();
        let many = (1..=2 * SESSION_ANSWERS_MAX as u64).map(|n| answer(n, 1));
        assert!(queue(&outbox, many));
        outbox.end(Ok(()));
        let begun = Instant::now();
        let mut drained = Box::pin(outbox.drained());
        assert!(drained.as_mut().now_or_never().is_none());
        tokio::time::advance(SESSION_READ_TIMEOUT / 2).await;
        assert_eq!(
            sequences(next(&mut outgoing).unwrap().unwrap().unwrap()).len(),
            SESSION_ANSWERS_MAX
        );
        // Each message that is read restarts the timeout.
        assert!(!drained.await);
        assert_eq!(begun.elapsed(), SESSION_READ_TIMEOUT * 3 / 2);
        next(&mut outgoing).unwrap().unwrap().unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn an_end_that_was_read_causes_no_wait() {
        let (outbox, mut outgoing) = outbox();
        assert!(queue(&outbox, [answer(1, 1)]));
        outbox.end(Ok(()));
        let begun = Instant::now();
        while next(&mut outgoing).unwrap().is_some() {}
        drop(outgoing);
        assert!(outbox.drained().await);
        assert_eq!(begun.elapsed(), Duration::ZERO);
        let (outbox, outgoing) = super::outbox();
        outbox.end(Ok(()));
        // The client reads not even an empty end: whatever HTTP/2 buffers still counts.
        assert!(!outbox.drained().await);
        assert_eq!(begun.elapsed(), SESSION_READ_TIMEOUT);
        drop(outgoing);
    }

    #[test]
    fn reading_makes_room() {
        let (outbox, mut outgoing) = outbox();
        for round in 0..100 {
            let many = (1..=SESSION_ANSWERS_MAX as u64 + 1).map(|n| answer(n, 100));
            assert!(queue(&outbox, many), "round {round}");
            let first = next(&mut outgoing).unwrap().unwrap().unwrap();
            assert_eq!(sequences(first).len(), SESSION_ANSWERS_MAX);
            let second = next(&mut outgoing).unwrap().unwrap().unwrap();
            assert_eq!(sequences(second), [SESSION_ANSWERS_MAX as u64 + 1]);
        }
    }

    #[test]
    fn a_client_that_disconnects_is_noticed() {
        let (outbox, outgoing) = outbox();
        assert!(outbox.gone().now_or_never().is_none());
        drop(outgoing);
        assert!(outbox.gone().now_or_never().is_some());
    }
}
