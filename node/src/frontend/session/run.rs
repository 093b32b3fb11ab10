//! The task that runs one session.

use super::outbox::Outbox;
use super::places::SessionPlace;
use super::read_throttle::Pause;
use super::{Context, codec};
use crate::access::Caller;
use crate::limits::{
    READ_PAUSE_REFUSALS_MIN, SESSION_ASKS_MAX, SESSION_HELLO_WITHIN, SESSION_IDLE_MAX,
    SESSION_READ_TIMEOUT,
};
use crate::request::Pipeline;
use crate::telemetry::metrics::OpenSession;
use crate::telemetry::spans;
use crate::telemetry::traceparent::TraceParent;
use futures::StreamExt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, interval_at, sleep_until, timeout};
use tonic::{Code, Status, Streaming};
use weir_admission::{RegionName, Violation};
use weir_net::listen::{BusyGuard, ConnectionHandle};
use weir_proto::convert::session::{LONG_MOVE_FEATURE, PROTOCOL_VERSION, check_frame, read_hello};
use weir_proto::error::{Reason, WireError};
use weir_proto::frame::{Answers, Encoded, Request};
use weir_proto::limits::{FRAME_BYTES_MAX, FRAME_OPERATIONS_MAX};
use weir_proto::v1 as wire;

/// The name by which log filters know this module.
const LOG: &str = "weir_node::service::session::run";

/// One client's stream, from its hello to its end.
pub(super) struct Session {
    context: Arc<Context>,
    outbox: Outbox,
    pipeline: Pipeline,
    /// The highest sequence number processed.
    last: u64,
    /// Set while reading is paused after refused asks.
    pause: Option<Pause>,
    /// The client's span in which it opened the session.
    parent: Option<TraceParent>,
    /// The connection, and a guard that marks it as busy.
    connection: Option<ConnectionHandle>,
    busy: Option<BusyGuard>,
    _open: OpenSession,
}

/// Why a session ends.
enum End {
    /// The client is gone.
    Gone,
    /// The client closed its side, and everything is answered.
    Done,
    Goodbye(wire::GoodbyeReason),
    /// The client violated the protocol or lost its access, or its connection failed.
    Refused(Status),
    /// The client did not read its answers. The outbox has already ended the stream.
    CutOff,
}

/// Ends the session because of a protocol violation.
fn refused(field: &str, rule: String) -> End {
    let error = WireError {
        violations: vec![Violation {
            field: field.to_owned(),
            description: rule.clone(),
        }],
        ..WireError::new(Reason::Malformed, format!("{field} {rule}"))
    };
    End::Refused(error.into())
}

impl Session {
    pub(super) fn new(
        context: Arc<Context>,
        caller: Caller,
        region: Option<RegionName>,
        outbox: Outbox,
        parent: Option<TraceParent>,
        connection: Option<ConnectionHandle>,
    ) -> Session {
        let pipeline = Pipeline::new(
            context.handler.clone(),
            caller,
            region,
            Arc::new(outbox.clone()),
        );
        let open = context.metrics.session();
        Session {
            context,
            outbox,
            pipeline,
            last: 0,
            pause: None,
            parent,
            busy: connection.as_ref().map(ConnectionHandle::busy),
            connection,
            _open: open,
        }
    }

    /// Runs the session and tells the client why it ended.
    pub(super) async fn run(mut self, mut incoming: Streaming<Message>, place: &SessionPlace) {
        let end = match self.handshake(&mut incoming, place).await {
            Ok(()) => self.serve(incoming, place).await,
            Err(end) => end,
        };
        match end {
            End::Gone => {}
            End::Done => self.outbox.end(Ok(())),
            End::Goodbye(reason) => self.outbox.goodbye(wire::Goodbye {
                reason: reason.into(),
                last_sequence: self.last,
            }),
            End::Refused(status) => {
                tracing::debug!(target: LOG, code = ?status.code(), why = status.message(), "session refused");
                self.outbox.end(Err(status));
            }
            End::CutOff => {
                self.context.metrics.session_cut_off();
                tracing::warn!(target: LOG, "closed a session because its client does not read the answers");
            }
        }
    }

    /// Waits for the client's hello and answers it.
    async fn handshake(
        &mut self,
        incoming: &mut Streaming<Message>,
        place: &SessionPlace,
    ) -> Result<(), End> {
        let closing = self.context.closing.clone();
        let first = tokio::select! {
            biased;
            () = self.outbox.gone() => return Err(End::Gone),
            () = closing.cancelled() => return Err(End::Goodbye(wire::GoodbyeReason::Stopping)),
            first = timeout(SESSION_HELLO_WITHIN, incoming.next()) => first,
        };
        let first = first.map_err(|_| {
            // The network or a pause of the client can cause this. For a malformed hello, a client would fail its calls.
            let within = SESSION_HELLO_WITHIN.as_secs();
            let message = format!("hello must arrive within {within} s; open another session");
            End::Refused(WireError::new(Reason::DeadlineExceeded, message).into())
        })?;
        let hello = match self.received(first)? {
            Some(Request::Hello(hello)) => hello,
            Some(Request::Frame(_)) | None => {
                return Err(refused("hello", "must be the first message".into()));
            }
        };
        let hello = read_hello(hello)
            .map_err(|violations| End::Refused(WireError::from(violations).into()))?;
        tracing::debug!(
            target: LOG,
            instance = hello.instance,
            name = hello.name,
            "session opened"
        );
        let identity = self.context.groups.identity();
        let move_after = place.move_after(hello.features.iter().any(|it| it == LONG_MOVE_FEATURE));
        self.outbox.hello(wire::ServerHello {
            cluster_id: identity.cluster_id.clone(),
            node_id: identity.node.0,
            protocol_version: PROTOCOL_VERSION,
            features: Vec::new(),
            principal: self.pipeline.caller().name().as_str().to_owned(),
            limits: Some(limits()),
            feature_level: self.context.groups.feature_level().0,
            move_after_us: u64::try_from(move_after.as_micros()).unwrap_or(u64::MAX),
        });
        Ok(())
    }

    async fn serve(&mut self, mut incoming: Streaming<Message>, place: &SessionPlace) -> End {
        // A token of its own, since each poll locks it.
        let (outbox, closing) = (self.outbox.clone(), self.context.closing.child_token());
        let mut gone = pin!(outbox.gone());
        let mut closing = pin!(closing.cancelled());
        let mut callers = pin!(self.context.access.follow(self.pipeline.caller()).fuse());
        let mut idle = pin!(tokio::time::sleep(SESSION_IDLE_MAX));
        let mut read_check =
            interval_at(Instant::now() + SESSION_READ_TIMEOUT, SESSION_READ_TIMEOUT);
        let mut last_received = Instant::now();
        // Set once nothing more is read: the result when everything is answered.
        let mut ending: Option<End> = None;
        loop {
            self.update_busy();
            if self.pipeline.is_empty()
                && let Some(end) = ending
            {
                return end;
            }
            let may_read = self.pipeline.has_room() && ending.is_none() && self.pause.is_none();
            let pause = self.pause.as_ref().map(|pause| pause.until);
            tokio::select! {
                biased;
                () = &mut gone => return End::Gone,
                _ = read_check.tick() => {
                    if self.outbox.close_if_unread() {
                        return End::CutOff;
                    }
                    // The client opens another session when it needs one, and gets an earlier place.
                    if ending.is_none() && place.is_outdated() {
                        ending = Some(End::Goodbye(wire::GoodbyeReason::Idle));
                    }
                }
                Some(answers) = self.pipeline.answers::<Answers>() => {
                    if !self.outbox.answers(answers) {
                        return End::CutOff;
                    }
                }
                () = &mut closing, if ending.is_none() => {
                    ending = Some(End::Goodbye(wire::GoodbyeReason::Stopping));
                }
                Some(caller) = callers.next(), if ending.is_none() => ending = self.reauthorize(caller).err(),
                () = sleep_until(pause.unwrap_or(last_received)), if pause.is_some() => self.pause = None,
                message = incoming.next(), if may_read => {
                    last_received = Instant::now();
                    match self.receive(message, last_received) {
                        Ok(()) => {}
                        Err(End::Done) => ending = Some(End::Done),
                        Err(end) => return end,
                    }
                }
                () = &mut idle, if ending.is_none() => {
                    if last_received.elapsed() >= SESSION_IDLE_MAX && self.is_idle() {
                        return End::Goodbye(wire::GoodbyeReason::Idle);
                    }
                    let left = SESSION_IDLE_MAX.saturating_sub(last_received.elapsed());
                    idle.as_mut().reset(Instant::now() + left.max(Duration::from_secs(1)));
                }
            }
        }
    }

    /// Follows a change of access.
    fn reauthorize(&mut self, caller: Result<Caller, WireError>) -> Result<(), End> {
        let caller = caller.inspect_err(|error| self.context.handler.count_refusal(error));
        self.pipeline
            .set_caller(caller.map_err(|error| End::Refused(error.into()))?);
        Ok(())
    }

    /// Marks the connection as idle while nothing is in flight and no call waits, so that it can be evicted.
    fn update_busy(&mut self) {
        if !self.pipeline.is_empty() || self.pipeline.has_waiters() {
            self.mark_busy();
        } else {
            self.busy = None;
        }
    }

    fn mark_busy(&mut self) {
        if self.busy.is_none() {
            self.busy = self.connection.as_ref().map(ConnectionHandle::busy);
        }
    }

    fn is_idle(&self) -> bool {
        self.pipeline.is_empty() && self.pipeline.waiters().count() == 0
    }

    /// Processes an incoming message.
    fn receive(&mut self, message: Incoming, arrived: Instant) -> Result<(), End> {
        let frame = match message {
            None => return Err(End::Done),
            Some(_) => match self.received(message)? {
                Some(Request::Frame(frame)) => frame,
                Some(Request::Hello(_)) => {
                    return Err(refused("hello", "must be sent once".into()));
                }
                None => {
                    return Err(refused(
                        "message",
                        "must be of a type that this node knows".into(),
                    ));
                }
            },
        };
        self.mark_busy();
        self.last = check_frame(&frame, self.last)
            .map_err(|violations| End::Refused(WireError::from(violations).into()))?;
        self.context.metrics.session_frame(frame.len());
        let receive = spans::frame(self.last, frame.len(), self.parent);
        let refusals = self.pipeline.submit::<Answers>(frame, arrived, &receive);
        if refusals.overloaded >= READ_PAUSE_REFUSALS_MIN {
            let now = Instant::now();
            self.pause = Some(self.context.read_throttle.pause(now, now - arrived));
        }
        if refusals.answers.count() == 0 || self.outbox.answers(refusals.answers) {
            Ok(())
        } else {
            Err(End::CutOff)
        }
    }

    /// The received message, or why the session ends.
    fn received(&self, message: Incoming) -> Result<Option<Request>, End> {
        match message {
            Some(Ok(message)) => codec::read(&self.pipeline, &message).map_err(End::Refused),
            // tonic's status for a message that is too large.
            Some(Err(status)) if status.code() == Code::OutOfRange => Err(refused(
                "frame",
                format!("must be at most {FRAME_BYTES_MAX} bytes"),
            )),
            Some(Err(status)) => Err(End::Refused(status)),
            None => Err(End::Gone),
        }
    }
}

type Message = Encoded<wire::SessionRequest>;
/// An item of the stream of messages.
type Incoming = Option<Result<Message, Status>>;

fn limits() -> wire::SessionLimits {
    let number = |bound: usize| u32::try_from(bound).unwrap_or(u32::MAX);
    wire::SessionLimits {
        frame_operations: number(FRAME_OPERATIONS_MAX),
        frame_bytes: number(FRAME_BYTES_MAX),
        operations_in_flight: number(SESSION_ASKS_MAX),
        idle_timeout_us: u64::try_from(SESSION_IDLE_MAX.as_micros()).unwrap_or(u64::MAX),
    }
}
