//! Limits the number of open connections. At the limit, a new connection evicts an unused one, or is refused.
//!
//! Connections that have never made a call are evicted first, oldest first: each costs a file descriptor, and they
//! must not lock out callers. Every connection is safe for [`FIRST_CALL_GRACE`] while it makes its first call. If none
//! can be evicted, the new connection is closed at once, which keeps the system's accept queue short.
//!
//! The client port ([`Incoming::for_clients`]) differs in three ways:
//! - Connections are safe for longer ([`CLIENT_FIRST_CALL_GRACE`]): a client evicted before its call is read only reconnects.
//! - Refused clients get a GOAWAY, so that they can tell a full node from a dead one and back off.
//! - Idle callers can be evicted too, the longest idle first, after [`EVICT_IDLE_AFTER`]. A caller is busy while a call is
//!   unanswered or it waits for a wake. Clients keep their connections open, and an evicted one reconnects when it
//!   needs to.

use super::{LogThrottle, goaway};
use crate::limits::{
    CLIENT_FIRST_CALL_GRACE, EVICT_IDLE_AFTER, FIRST_CALL_GRACE, GOAWAYS_MAX, IDLE_SCAN_EVERY,
    PREFACE_BYTES, PREFACE_WITHIN, SESSIONS_PER_CONNECTION_MAX,
};
use crate::telemetry::metrics::{ClosedConnection, PortMetrics};
use futures::Stream;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::listen::incoming";

/// A stream of connections, at most so many at once, all of which end with one token.
///
/// The stream of the inner connections is handed in: a TCP listener in production, a simulated network in
/// tests.
pub struct Incoming<S, IO> {
    inner: S,
    limiter: Arc<ConnectionLimiter>,
    cut: CancellationToken,
    /// Accepted, and waiting for an eviction.
    waiting: Option<IO>,
    refusals: LogThrottle,
    /// Limits how many clients are sent a GOAWAY at once; `None` sends none.
    goaways: Option<Arc<Semaphore>>,
}

/// The open connections and their limit.
struct ConnectionLimiter {
    connections_max: usize,
    port_metrics: PortMetrics,
    born_at: Instant,
    /// How long a new connection is safe.
    grace: Duration,
    /// True if idle callers can be evicted.
    evicts_idle: bool,
    connections: Mutex<OpenConnections>,
}

#[derive(Default)]
struct OpenConnections {
    next: u64,
    open: usize,
    unused: BTreeMap<u64, UnusedConnection>,
    used: BTreeMap<u64, Arc<ConnectionState>>,
    /// Callers found idle by the last scan, the longest first.
    idle: VecDeque<u64>,
    scanned_at: Option<Instant>,
    /// Evicted, but not closed yet.
    evicting: BTreeSet<u64>,
    /// Woken when one closes.
    accept_waker: Option<Waker>,
}

struct UnusedConnection {
    token: CancellationToken,
    safe_until: Instant,
}

impl OpenConnections {
    /// Evicts one connection, if one can be.
    fn evict(&mut self, limiter: &ConnectionLimiter, now: Instant) -> bool {
        let oldest = self.unused.first_entry();
        if let Some(oldest) = oldest.filter(|oldest| oldest.get().safe_until <= now) {
            let (number, oldest) = oldest.remove_entry();
            oldest.token.cancel();
            self.evicting.insert(number);
            limiter.port_metrics.closed(ClosedConnection::Unused);
            return true;
        }
        let Some(state) = self.longest_idle(limiter, now) else {
            return false;
        };
        state.token.cancel();
        self.used.remove(&state.number);
        self.evicting.insert(state.number);
        limiter.port_metrics.closed(ClosedConnection::Idle);
        true
    }

    /// The longest-idle caller. Scans all callers only now and then: there are thousands of them.
    fn longest_idle(
        &mut self,
        limiter: &ConnectionLimiter,
        now: Instant,
    ) -> Option<Arc<ConnectionState>> {
        if !limiter.evicts_idle {
            return None;
        }
        let next = self.scanned_at.map(|at| at + IDLE_SCAN_EVERY);
        if self.idle.is_empty() && next.is_none_or(|next| next <= now) {
            self.scanned_at = Some(now);
            let idle = |state: &Arc<ConnectionState>| Some((state.idle_for(now)?, state.number));
            let mut idle: Vec<_> = self.used.values().filter_map(idle).collect();
            idle.retain(|(idle_for, _)| *idle_for >= EVICT_IDLE_AFTER);
            idle.sort_unstable_by_key(|(idle_for, _)| std::cmp::Reverse(*idle_for));
            self.idle = idle.into_iter().map(|(_, number)| number).collect();
        }
        while let Some(number) = self.idle.pop_front() {
            // It may have gone, or called again.
            let state = self.used.get(&number);
            let idle = |state: &&Arc<ConnectionState>| {
                state
                    .idle_for(now)
                    .is_some_and(|idle_for| idle_for >= EVICT_IDLE_AFTER)
            };
            if let Some(state) = state.filter(idle) {
                return Some(state.clone());
            }
        }
        None
    }
}

/// What becomes of a new connection.
enum PermitRequest {
    Granted(ConnectionHandle),
    /// Once an evicted connection has closed.
    Evicting,
    Full,
}

impl ConnectionLimiter {
    fn connections(&self) -> MutexGuard<'_, OpenConnections> {
        // Poisoned state is still whole: no code that can panic runs while it is held.
        self.connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn age_us(&self) -> u64 {
        let age = Instant::now().saturating_duration_since(self.born_at);
        u64::try_from(age.as_micros()).unwrap_or(u64::MAX)
    }

    fn request_permit(
        self: &Arc<Self>,
        cut: &CancellationToken,
        context: &Context<'_>,
    ) -> PermitRequest {
        let mut connections = self.connections();
        if connections.open < self.connections_max {
            let number = connections.next;
            connections.next += 1;
            connections.open += 1;
            let token = cut.child_token();
            let connection = UnusedConnection {
                token: token.clone(),
                safe_until: Instant::now() + self.grace,
            };
            connections.unused.insert(number, connection);
            return PermitRequest::Granted(ConnectionHandle(Arc::new(ConnectionState {
                limiter: self.clone(),
                number,
                token,
                has_called: AtomicBool::new(false),
                busy: AtomicU32::new(0),
                sessions: Arc::new(Semaphore::new(SESSIONS_PER_CONNECTION_MAX)),
                idle_since_us: AtomicU64::new(self.age_us()),
            })));
        }
        if connections.evicting.is_empty() && !connections.evict(self, Instant::now()) {
            return PermitRequest::Full;
        }
        connections.accept_waker = Some(context.waker().clone());
        PermitRequest::Evicting
    }
}

/// Handle to a connection. Cheap to clone.
#[derive(Clone)]
pub struct ConnectionHandle(Arc<ConnectionState>);

struct ConnectionState {
    limiter: Arc<ConnectionLimiter>,
    number: u64,
    /// Cancelled when the connection has to end.
    token: CancellationToken,
    has_called: AtomicBool,
    /// Its calls and sessions in progress.
    busy: AtomicU32,
    /// Room for further sessions.
    sessions: Arc<Semaphore>,
    /// Since when there is none, on the limiter's clock.
    idle_since_us: AtomicU64,
}

impl ConnectionState {
    /// How long it has been idle; `None` if it is busy.
    fn idle_for(&self, now: Instant) -> Option<Duration> {
        let is_idle = self.busy.load(Ordering::Acquire) == 0;
        let since = Duration::from_micros(self.idle_since_us.load(Ordering::Relaxed));
        is_idle.then(|| now.saturating_duration_since(self.limiter.born_at + since))
    }
}

/// Marks the connection as busy until dropped.
pub struct BusyGuard(ConnectionHandle);

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let state = &self.0.0;
        let now_us = state.limiter.age_us();
        // First, so that whoever sees it idle sees since when.
        state.idle_since_us.store(now_us, Ordering::Relaxed);
        state.busy.fetch_sub(1, Ordering::Release);
    }
}

impl ConnectionHandle {
    /// Records a call: it is no longer unused.
    pub fn note_call(&self) {
        let state = &self.0;
        if !state.has_called.swap(true, Ordering::Relaxed) {
            let mut connections = state.limiter.connections();
            // An evicted connection stays evicted.
            if connections.unused.remove(&state.number).is_some() {
                connections.used.insert(state.number, state.clone());
            }
        }
    }

    /// Marks it as busy.
    pub fn busy(&self) -> BusyGuard {
        self.0.busy.fetch_add(1, Ordering::Relaxed);
        BusyGuard(self.clone())
    }

    /// Counts a session until the permit is dropped; `None` if it has too many.
    pub fn session(&self) -> Option<OwnedSemaphorePermit> {
        self.0.sessions.clone().try_acquire_owned().ok()
    }

    /// Ends the connection.
    pub fn cut(&self) {
        self.0.token.cancel();
    }
}

/// Counts against the port's limit until it is dropped.
struct ConnectionPermit(ConnectionHandle);

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let ConnectionState {
            limiter, number, ..
        } = &*self.0.0;
        limiter.port_metrics.gone();
        let waker = {
            let mut connections = limiter.connections();
            connections.open -= 1;
            connections.unused.remove(number);
            connections.used.remove(number);
            connections.evicting.remove(number);
            connections.accept_waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<S, IO> Incoming<S, IO> {
    /// Limits `inner` to `connections_max` open connections, counted by `port_metrics`. Cancelling `cut` fails all of
    /// them, as if the process had died.
    pub fn new(
        inner: S,
        connections_max: usize,
        port_metrics: PortMetrics,
        cut: CancellationToken,
    ) -> Incoming<S, IO> {
        Incoming {
            inner,
            limiter: Arc::new(ConnectionLimiter {
                connections_max,
                port_metrics,
                born_at: Instant::now(),
                grace: FIRST_CALL_GRACE,
                evicts_idle: false,
                connections: Mutex::default(),
            }),
            cut,
            waiting: None,
            refusals: LogThrottle::default(),
            goaways: None,
        }
    }
}

impl<S, IO> Incoming<S, IO> {
    /// Gives new connections longer, refuses with a GOAWAY, and evicts idle callers too. Call it before the first connection.
    pub fn for_clients(mut self) -> Incoming<S, IO> {
        if let Some(limiter) = Arc::get_mut(&mut self.limiter) {
            limiter.grace = CLIENT_FIRST_CALL_GRACE;
            limiter.evicts_idle = true;
        }
        self.goaways = Some(Arc::new(Semaphore::new(GOAWAYS_MAX)));
        self
    }

    fn accept(&self, io: IO, handle: ConnectionHandle) -> Connection<IO> {
        self.limiter.port_metrics.opened();
        Connection {
            io,
            cut: Box::pin(handle.0.token.clone().cancelled_owned()),
            preface: Some(Preface {
                bytes: PREFACE_BYTES,
                too_late: Box::pin(tokio::time::sleep(PREFACE_WITHIN)),
            }),
            permit: ConnectionPermit(handle),
        }
    }

    fn refuse(&mut self, io: IO)
    where
        IO: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let goaways = self.goaways.clone();
        if let Some(permit) = goaways.and_then(|it| it.try_acquire_owned().ok()) {
            tokio::spawn(async move {
                goaway::tell_no_room(io).await;
                drop(permit);
            });
        }
        self.limiter.port_metrics.closed(ClosedConnection::Full);
        if let Some(missed) = self.refusals.due() {
            let connections_max = self.limiter.connections_max;
            tracing::warn!(
                target: LOG,
                connections_max,
                missed,
                "too many connections, one was closed at once"
            );
        }
    }
}

impl<S, IO> Stream for Incoming<S, IO>
where
    S: Stream<Item = io::Result<IO>> + Unpin,
    IO: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    type Item = io::Result<Connection<IO>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let io = match self.waiting.take() {
                Some(io) => io,
                None => match std::task::ready!(Pin::new(&mut self.inner).poll_next(context)) {
                    None => return Poll::Ready(None),
                    Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                    Some(Ok(io)) => io,
                },
            };
            match self.limiter.request_permit(&self.cut, context) {
                PermitRequest::Granted(handle) => {
                    return Poll::Ready(Some(Ok(self.accept(io, handle))));
                }
                PermitRequest::Evicting => {
                    self.waiting = Some(io);
                    return Poll::Pending;
                }
                PermitRequest::Full => self.refuse(io),
            }
        }
    }
}

/// One connection.
pub struct Connection<IO> {
    io: IO,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    /// What is still to be heard before this counts as a connection of our protocols.
    preface: Option<Preface>,
    /// The last field: dropped when the socket is closed.
    permit: ConnectionPermit,
}

struct Preface {
    bytes: usize,
    too_late: Pin<Box<Sleep>>,
}

impl<IO> Connection<IO> {
    fn check_cut(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.cut.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }

    fn check_preface(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let preface = self.preface.as_mut();
        let too_late =
            preface.is_some_and(|preface| preface.too_late.as_mut().poll(context).is_ready());
        if too_late {
            self.preface = None;
            let port_metrics = &self.permit.0.0.limiter.port_metrics;
            port_metrics.closed(ClosedConnection::Silent);
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    fn heard(&mut self, bytes: usize) {
        if let Some(preface) = &mut self.preface {
            preface.bytes = preface.bytes.saturating_sub(bytes);
            if preface.bytes == 0 {
                self.preface = None;
            }
        }
    }
}

impl<IO: Connected> Connected for Connection<IO> {
    type ConnectInfo = (ConnectionHandle, IO::ConnectInfo);

    fn connect_info(&self) -> Self::ConnectInfo {
        (self.permit.0.clone(), self.io.connect_info())
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Connection<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_cut(context)?;
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(context, buffer);
        self.heard(buffer.filled().len().saturating_sub(before));
        // After the read: what came while this process stood still came in time.
        self.check_preface(context)?;
        read
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Connection<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_cut(context)?;
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_cut(context)?;
        Pin::new(&mut self.io).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_cut(context)?;
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
