//! The task of a session: frames out, answers in, and the alarm.

use super::queue::CallFailure;
use super::{Shared, wake_writer};
use crate::Channel;
use crate::clock::Moment;
use crate::limits::{ANSWER_BYTES_MAX, RESUME_SPREAD};
use crate::lock::lock;
use crate::transport::failure::Failure;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;
use tokio_stream::Stream;
use tonic::{Code, Status};
use weir_proto::frame::service::session_service_client::SessionServiceClient;
use weir_proto::frame::{Encoded, Response, unparsable};
use weir_proto::v1::session_request::Message;
use weir_proto::v1::{ClientHello, Goodbye, GoodbyeReason, SessionRequest};

/// Why a session ends that this client no longer needs.
const RETIRED: &str = "the session was retired";

/// Runs one session until it ends, and then fails the calls that are left in it.
pub(super) async fn run(watch: Watch, channel: Channel, hello: ClientHello) {
    let Watch(shared) = &watch;
    let outgoing = Outgoing {
        shared: shared.clone(),
        hello: Some(hello),
    };
    let ended = tokio::select! {
        biased;
        // First, so that a steady flow of answers cannot starve it.
        never = watch.ring_alarms() => match never {},
        ended = listen(shared, channel, outgoing) => Some(ended),
        () = shared.finished.notified() => None,
    };
    let mut queue = lock(&shared.queue);
    if queue.was_open() && ended.is_some() {
        lock(&shared.departure).ended(Instant::now());
    }
    let unsent = |status: &Status| CallFailure::Failed(Failure::of(status).unsent());
    match ended {
        Some(Ok(goodbye)) => queue.goodbye(goodbye.last_sequence, &failure_of(goodbye.reason())),
        Some(Err(status)) if status.code() == Code::Unimplemented => queue.end(
            CallFailure::Unimplemented,
            "the node does not support sessions",
        ),
        Some(Err(status)) => {
            let (code, message) = (status.code().description(), status.message());
            let described = format!("the session ended: {code}: {message}");
            queue.end(unsent(&status), &described);
        }
        None => queue.end(unsent(&Status::cancelled(RETIRED)), RETIRED),
    }
    wake_writer(queue);
    shared.wakes.session_ended(shared.id, RESUME_SPREAD);
}

/// The promise to ring the alarm. If the task is dropped with its runtime, the calls are told to time out by themselves.
pub(super) struct Watch(pub(super) Arc<Shared>);

impl Watch {
    async fn ring_alarms(&self) -> Infallible {
        let Watch(shared) = self;
        loop {
            let alarm_at = lock(&shared.queue).alarm_at();
            let moved = shared.alarm_moved.notified();
            let Some(at) = alarm_at else {
                moved.await;
                continue;
            };
            if tokio::time::timeout_at(at, moved).await.is_err() {
                lock(&shared.queue).ring();
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        lock(&self.0.queue).stop_watching(u64::MAX);
    }
}

/// The failure of an operation that the node did not accept.
fn failure_of(reason: GoodbyeReason) -> Failure {
    match reason {
        GoodbyeReason::Stopping => Failure::not_leader(None),
        GoodbyeReason::Idle | GoodbyeReason::Unspecified => Failure::not_accepted(),
    }
}

/// Reads the node's messages until its goodbye, or until the stream breaks.
async fn listen(shared: &Shared, channel: Channel, outgoing: Outgoing) -> Result<Goodbye, Status> {
    let mut client = SessionServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
    let mut incoming = client.session(outgoing).await?.into_inner();
    while let Some(message) = incoming.message().await? {
        match Response::read(&message).map_err(unparsable)? {
            Some(Response::Hello(hello)) => {
                lock(&shared.departure).opened(Duration::from_micros(hello.move_after_us));
                let mut queue = lock(&shared.queue);
                queue.opened(&hello.limits.unwrap_or_default(), Instant::now());
                wake_writer(queue);
                shared.wakes.session_opened(shared.id);
            }
            Some(Response::Frame(answers, wakes)) => {
                let mut queue = lock(&shared.queue);
                queue.answered(answers, Instant::now());
                // Answers make room for queued operations.
                wake_writer(queue);
                for wake in wakes {
                    let spread = Duration::from_micros(wake.spread_us);
                    shared.wakes.wake(wake.attempt, spread);
                }
            }
            Some(Response::Goodbye(goodbye)) => return Ok(goodbye),
            // Messages that this client does not know are skipped.
            None => {}
        }
    }
    Err(Status::unavailable("the node ended it"))
}

/// The request stream: a frame whenever gRPC can write one and operations are queued.
struct Outgoing {
    shared: Arc<Shared>,
    hello: Option<ClientHello>,
}

impl Stream for Outgoing {
    type Item = Encoded<SessionRequest>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(hello) = self.hello.take() {
            let message = Some(Message::Hello(hello));
            return Poll::Ready(Some(Encoded::of(&SessionRequest { message })));
        }
        let mut queue = lock(&self.shared.queue);
        if let Some(frame) = queue.next_frame(Moment::now()) {
            return Poll::Ready(Some(frame));
        }
        if queue.ended.is_some() {
            return Poll::Ready(None);
        }
        queue.writer = Some(context.waker().clone());
        Poll::Pending
    }
}
