//! A connection that knows what it is waiting for, and for how long it may.

use crate::frontend::client_port::Opened;
use crate::limits::{
    HTTP_HEAD_WITHIN, HTTP_IDLE_MAX, HTTP_READ_AHEAD_BYTES_MAX, PIECE_READ_TIMEOUT,
    RESPONSE_READ_TIMEOUT,
};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// A connection, with or without TLS.
pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Why a connection serves no more requests.
pub(super) enum End {
    /// The caller has hung up or does not read, or the connection was evicted.
    Gone,
    /// The connection was idle, or either side has said that it is to be closed.
    Closed,
    SlowHead,
    Unreadable(hyper::Error),
}

/// Shared by hyper, the body of a request and the loop that drives both, all in one task.
pub(super) struct Socket<IO>(Arc<Mutex<State<IO>>>);

struct State<IO> {
    io: Opened<IO>,
    phase: Phase,
    /// True if hyper's last read found nothing, so that it will see the end of the connection itself.
    is_reading: bool,
    has_unread_body: bool,
}

/// What a connection waits for.
#[derive(Clone, Copy)]
enum Phase {
    /// A request.
    Idle { since: Instant },
    /// The rest of a request's headers.
    Head { since: Instant },
    /// The answer, for as long as the request's own bounds allow.
    Serving,
    /// The caller, to read the answer.
    Answering {
        since: Instant,
        moved_at: Instant,
        is_taken: bool,
    },
    /// The end of the connection, with which hyper is done.
    Parting,
}

impl<IO> Clone for Socket<IO> {
    fn clone(&self) -> Socket<IO> {
        Socket(self.0.clone())
    }
}

impl<IO: Io> Socket<IO> {
    pub(super) fn new(io: Opened<IO>) -> Socket<IO> {
        let since = Instant::now();
        Socket(Arc::new(Mutex::new(State {
            io,
            phase: Phase::Head { since },
            is_reading: false,
            has_unread_body: false,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State<IO>> {
        // A panic ends the only task that uses it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a request is being served.
    pub(super) fn begin(&self, has_body: bool) {
        let mut state = self.state();
        (state.phase, state.has_unread_body) = (Phase::Serving, has_body);
    }

    pub(super) fn note_body_read(&self) {
        self.state().has_unread_body = false;
    }

    /// Notes that hyper has taken all of the answer, so that its next flush ends it.
    pub(super) fn note_answer_taken(&self) {
        if let Phase::Answering { is_taken, .. } = &mut self.state().phase {
            *is_taken = true;
        }
    }

    /// Notes that the request's answer is ready. Returns true if the request's body was read to the end.
    pub(super) fn answer(&self) -> bool {
        let (mut state, now) = (self.state(), Instant::now());
        state.phase = Phase::Answering {
            since: now,
            moved_at: now,
            is_taken: false,
        };
        !state.has_unread_body
    }

    /// Takes the connection back from hyper.
    pub(super) fn part(&self) {
        self.state().phase = Phase::Parting;
    }

    /// Ready when the caller has hung up or has taken too long. Call it whenever hyper has nothing to do.
    pub(super) fn poll_end(&self, context: &mut Context<'_>, timer: Pin<&mut Sleep>) -> Poll<End> {
        let mut state = self.state();
        let (deadline, end) = match state.phase {
            Phase::Idle { .. } | Phase::Head { .. } if state.io.awaits_turn() => {
                return Poll::Pending;
            }
            Phase::Idle { since } => (since + HTTP_IDLE_MAX, End::Closed),
            Phase::Head { since } => (since + HTTP_HEAD_WITHIN, End::SlowHead),
            Phase::Answering {
                since, moved_at, ..
            } => {
                let stalled_at = moved_at + PIECE_READ_TIMEOUT;
                (stalled_at.min(since + RESPONSE_READ_TIMEOUT), End::Gone)
            }
            Phase::Serving if !state.is_reading => {
                ready!(state.io.poll_end(context, HTTP_READ_AHEAD_BYTES_MAX));
                return Poll::Ready(End::Gone);
            }
            Phase::Serving | Phase::Parting => return Poll::Pending,
        };
        poll_deadline(context, timer, deadline).map(|()| end)
    }
}

/// Most deadlines are replaced by later ones long before they pass, so the timer is moved only if it would be late or has rung.
fn poll_deadline(
    context: &mut Context<'_>,
    mut timer: Pin<&mut Sleep>,
    deadline: Instant,
) -> Poll<()> {
    if timer.deadline() < deadline {
        ready!(timer.as_mut().poll(context));
    }
    if timer.deadline() != deadline {
        timer.as_mut().reset(deadline);
    }
    timer.poll(context)
}

impl<IO: Io> AsyncRead for Socket<IO> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut state, before) = (self.state(), buffer.filled().len());
        let read = Pin::new(&mut state.io).poll_read(context, buffer);
        state.is_reading = read.is_pending();
        // Some callers send an empty line after a body (RFC 9112, 2.2).
        let mut received = buffer.filled().iter().skip(before);
        if matches!(state.phase, Phase::Idle { .. }) && received.any(|it| !b"\r\n".contains(it)) {
            let since = Instant::now();
            state.phase = Phase::Head { since };
        }
        read
    }
}

impl<IO: Io> AsyncWrite for Socket<IO> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.state();
        if let Phase::Idle { .. } | Phase::Head { .. } = state.phase {
            // With no request to answer, this is hyper's bare refusal of one that it cannot read. A problem takes its place.
            return Poll::Ready(Ok(slices.iter().map(|it| it.len()).sum()));
        }
        let written = ready!(Pin::new(&mut state.io).poll_write_vectored(context, slices));
        if let Phase::Answering { moved_at, .. } = &mut state.phase {
            *moved_at = Instant::now();
        }
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.state().io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state();
        ready!(Pin::new(&mut state.io).poll_flush(context))?;
        if let Phase::Answering {
            moved_at,
            is_taken: true,
            ..
        } = state.phase
        {
            state.phase = Phase::Idle { since: moved_at };
        }
        Poll::Ready(Ok(()))
    }

    /// Does nothing for hyper, since there may be more to say.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state();
        if let Phase::Parting = state.phase {
            return Pin::new(&mut state.io).poll_shutdown(context);
        }
        Poll::Ready(Ok(()))
    }
}
