//! One request over a connection: in its session, or as a unary call.

use super::Connections;
use crate::Transport;
use crate::clock::Moment;
use crate::limits::RESUME_SPREAD;
use crate::lock::lock;
use crate::routing::leaders::Address;
use crate::transport::credentials::Channel;
use crate::transport::failure::Failure;
use crate::transport::rpc::{Ask, Rpc};
use crate::transport::session::{CallFailure, SessionCall, Straggler, Timed};
use crate::transport::shortage;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Request;
use tonic::codegen::Service as _;
use tonic::metadata::MetadataValue;
use weir_proto::FORWARD_HEADER;
use weir_proto::frame::{Answer, AskAnswer};

/// Stands for the session of an ask that is forwarded instead. Real sessions are numbered from 1.
const FORWARDING: u64 = u64::MAX;

/// One try of a request: where it goes, and when its time begins and ends.
#[derive(Clone, Copy)]
pub(crate) struct Try<'a> {
    pub(crate) node: &'a Address,
    pub(crate) sent_at: Instant,
    pub(crate) timeout: Duration,
}

impl Try<'_> {
    /// A try whose time begins now.
    pub(crate) fn at(node: &Address, timeout: Duration) -> Try<'_> {
        let sent_at = Instant::now();
        Try {
            node,
            sent_at,
            timeout,
        }
    }
}

/// The answer to a try, with the time at which it was handed to the transport.
type Answered<R> = Result<Timed<<R as Rpc>::Answer>, Failure>;

/// A request between [`Connections::begin`] and [`Connections::finish`].
pub(crate) enum Sending {
    InSession(SessionCall, Arc<Channel>),
    /// Nothing is sent yet.
    Unary(Arc<Channel>),
    Failed(Box<Failure>),
}

impl Sending {
    /// A handle for an answer that comes after the timeout. A unary call has none, since it is cancelled then.
    pub(crate) fn straggler(&self) -> Option<Straggler> {
        match self {
            Sending::InSession(call, _) => Some(call.straggler()),
            Sending::Unary(_) | Sending::Failed(_) => None,
        }
    }

    /// The answer to an ask, if a session brings it promptly. After `None`, [`Connections::finish`] has the rest.
    #[inline]
    pub(crate) fn poll_decision(&self, context: &Context<'_>) -> Poll<Option<Timed<AskAnswer>>> {
        let Sending::InSession(call, _) = self else {
            return Poll::Ready(None);
        };
        call.poll_decision(context)
            .map(|it| Timed::read::<Ask>(it?))
    }
}

impl<A> Timed<A> {
    /// Reads an answer as that to a request of the kind `R`; `None` if it answers another kind.
    #[inline]
    fn read<R: Rpc<Answer = A>>(Timed { handed_at, answer }: Timed<Answer>) -> Option<Timed<A>> {
        R::read(answer).map(|answer| Timed { handed_at, answer })
    }
}

impl Connections {
    /// Sends one request to one node, over its session if possible, and waits for the answer until the try's time is over.
    pub(crate) fn send<R: Rpc>(
        &self,
        at: Try<'_>,
        message: &R,
    ) -> impl Future<Output = Answered<R>> {
        self.finish(self.begin(at, message), at, message)
    }

    /// The part of [`Connections::send`] that needs no waiting.
    pub(crate) fn begin<R: Rpc>(&self, at: Try<'_>, message: &R) -> Sending {
        let mut open = lock(&self.open);
        let connection = match self.connection(&mut open, at.node, at.sent_at) {
            Ok(found) => found,
            Err(failure) => return Sending::Failed(Box::new(failure)),
        };
        let fits_session = R::IN_SESSIONS && !message.is_unary();
        let caller = if self.transport != Transport::Session || !fits_session {
            None
        } else if self.is_forwarded::<R>() {
            if let Some(attempt) = message.waiter() {
                self.wakes.set_session(attempt, FORWARDING);
            }
            None
        } else {
            Some(self.caller(connection, at.sent_at))
        };
        let channel = connection.channel.clone();
        drop(open);
        match caller.map(|it| it?.call(message, at.sent_at + at.timeout)) {
            Some(Ok(call)) => Sending::InSession(call, channel),
            None | Some(Err(CallFailure::Unimplemented)) => Sending::Unary(channel),
            Some(Err(CallFailure::Failed(failure))) => {
                Sending::Failed(Box::new(self.explain(failure, at.node, &channel)))
            }
        }
    }

    /// The rest, with the same arguments.
    pub(crate) async fn finish<R: Rpc>(
        &self,
        sent: Sending,
        at: Try<'_>,
        message: &R,
    ) -> Answered<R> {
        let channel = match sent {
            Sending::Failed(failure) => return Err(*failure),
            Sending::Unary(channel) => channel,
            Sending::InSession(call, channel) => match call.reply(at.sent_at, at.timeout).await {
                Ok(timed) => return Timed::read::<R>(timed).ok_or_else(Failure::invalid_answer),
                Err(CallFailure::Failed(it)) => return Err(self.explain(it, at.node, &channel)),
                Err(CallFailure::Unimplemented) => channel,
            },
        };
        let is_forwarded = self.is_forwarded::<R>();
        // Boxed, or the future of every caller would have room for it, also in a session.
        let sent = Box::pin(send_unary(&channel, at, message, is_forwarded)).await;
        sent.map_err(|failure| self.explain(failure, at.node, &channel))
    }

    /// Turns forwarding on or off, and returns whether it was on.
    ///
    /// A forwarded ask gets no wake, so its call could sleep for a minute past its turn. When forwarding ends, such calls
    /// ask again in a session.
    pub(crate) fn set_forwarding(&self, forwards: bool) -> bool {
        // `begin` chooses and records a path under this lock, so no forwarded ask is missed.
        let open = lock(&self.open);
        let has_forwarded = self.forwards.swap(forwards, Ordering::Relaxed);
        drop(open);
        if has_forwarded && !forwards {
            self.wakes.session_ended(FORWARDING, RESUME_SPREAD);
        }
        has_forwarded
    }

    fn is_forwarded<R: Rpc>(&self) -> bool {
        R::AT_BRANCH && self.forwards.load(Ordering::Relaxed)
    }

    /// Tells a channel that has ended from a node that does not answer.
    ///
    /// Host names are resolved on a thread. If none can be started, tokio panics in the task that runs the channel,
    /// which then fails every request. It is replaced as soon as a thread can be started.
    fn explain(&self, failure: Failure, address: &Address, channel: &Arc<Channel>) -> Failure {
        if !failure.is_from_transport() || !has_ended(channel) || self.has_lost_runtime() {
            return failure;
        }
        if shortage::can_start_thread() {
            self.drop_if(address, |it| Arc::ptr_eq(&it.channel, channel));
        }
        Failure {
            may_have_happened: failure.may_have_happened,
            ..Failure::shortage("no thread could be started to resolve a host name")
        }
    }

    /// True if the runtime has shut down, which ends all channels too. It then cancels new tasks at once.
    fn has_lost_runtime(&self) -> bool {
        let task = self.runtime.spawn(std::future::pending::<()>());
        let is_cancelled = task.is_finished();
        task.abort();
        is_cancelled
    }
}

/// True if the channel will never take a request again. One that merely cannot connect stays ready.
fn has_ended(channel: &Channel) -> bool {
    let ready = channel
        .clone()
        .poll_ready(&mut Context::from_waker(Waker::noop()));
    matches!(ready, Poll::Ready(Err(_)))
}

/// Makes a unary call, and waits for the answer until the try's time is over.
async fn send_unary<R: Rpc>(
    channel: &Channel,
    at: Try<'_>,
    message: &R,
    forward: bool,
) -> Answered<R> {
    let until = at.sent_at + at.timeout;
    let handed_at = Moment::now();
    let left = until.saturating_duration_since(handed_at.instant());
    let mut request = Request::new(message.clone());
    if forward {
        let on = MetadataValue::from_static("1");
        request.metadata_mut().insert(FORWARD_HEADER, on);
    }
    // Lets the node drop the work when the caller has stopped waiting. In whole milliseconds the header repeats, and
    // HTTP/2 sends it as an index.
    let left_ms = u64::try_from(left.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
    request.set_timeout(Duration::from_millis(left_ms));
    match tokio::time::timeout_at(until, R::send(request, channel.clone())).await {
        Ok(Ok(response)) => Ok(Timed {
            handed_at,
            answer: response.into_inner(),
        }),
        Ok(Err(status)) => Err(Failure::of(&status)),
        Err(_) => Err(Failure::timed_out(at.timeout)),
    }
}
