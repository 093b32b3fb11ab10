//! What the client has to know of a request in order to send it. The workers' requests are declared here.
//!
//! Those of operators come from the table in `proto/src/operators.rs`.

use crate::Channel;
use crate::call::CheckedCall;
use crate::limits::ANSWER_BYTES_MAX;
use crate::transport::failure::Failure;
use crate::transport::retry::Purpose;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};
use weir_proto::error::{Reason, WireError};
use weir_proto::frame::{Answer, AskAnswer, AskNumbers, Operation, SessionMessage};
use weir_proto::v1::admission_service_client::AdmissionServiceClient;
use weir_proto::v1::{self, session_answer};

/// What a unary call returns.
pub(crate) type Unary<A> = Result<Response<A>, Status>;

/// The result of a try of the request `R`.
pub(crate) type Tried<R> = Result<<R as Rpc>::Answer, Failure>;

/// A request that knows its service, its method and its answer type.
pub(crate) trait Rpc: Clone + Send + Sync + 'static {
    /// The type of the answer.
    type Answer: Send + 'static;

    /// True if the request returns capacity or charges actual use, so that it is retried even without retry budget.
    const MUST_ARRIVE: bool = false;

    /// True if the request has to find the next leader at once, even in a crowd, because a grant expires without it.
    const IS_URGENT: bool = false;

    /// What overload does to the request's delivery.
    const PURPOSE: Purpose = Purpose::Delivery;

    /// Sends the request once, as a unary call.
    fn send(
        request: Request<Self>,
        channel: Channel,
    ) -> impl Future<Output = Unary<Self::Answer>> + Send;

    /// True if the request can be sent in a session.
    const IN_SESSIONS: bool = false;

    /// True if a branch serves the request, as it does all that workers send about their calls.
    const AT_BRANCH: bool = Self::IN_SESSIONS || Self::MUST_ARRIVE;

    /// True if the request is an ask that is delivered like other requests.
    const IS_ASK: bool = false;

    /// True if an answer proves that the shard can commit, which is what ends an outage.
    fn commits(&self) -> bool {
        true
    }

    /// True if this request stays out of sessions, although its kind can be sent in one.
    fn is_unary(&self) -> bool {
        false
    }

    /// Encodes the request for a session.
    fn write(&self, _: &mut Operation) {}

    /// The attempt that wants to be woken, if any.
    fn waiter(&self) -> Option<u64> {
        None
    }

    /// The answer, taken from a session answer.
    fn read(_: Answer) -> Option<Self::Answer> {
        None
    }
}

/// One ask of a call. In a session it is written straight from the call.
#[derive(Clone)]
pub(crate) struct Ask {
    pub(crate) call: Arc<CheckedCall>,
    pub(crate) numbers: AskNumbers,
}

impl Rpc for Ask {
    type Answer = AskAnswer;
    const IN_SESSIONS: bool = true;

    async fn send(mut request: Request<Self>, channel: Channel) -> Unary<AskAnswer> {
        let traceparent = &request.get_ref().call.handling.traceparent;
        if let Some(traceparent) = traceparent.as_deref().cloned() {
            request.metadata_mut().insert("traceparent", traceparent);
        }
        let request = request.map(|it| it.numbers.put_into(it.call.ask()));
        Rpc::send(request, channel).await
    }

    fn is_unary(&self) -> bool {
        self.call.handling.is_unary
    }

    fn write(&self, operation: &mut Operation) {
        self.call.write_ask(self.numbers, operation);
    }

    fn waiter(&self) -> Option<u64> {
        self.numbers.wake.then_some(self.numbers.attempt)
    }

    fn read(answer: Answer) -> Option<AskAnswer> {
        v1::AdmitRequest::read(answer)
    }
}

impl Rpc for v1::AdmitRequest {
    type Answer = AskAnswer;
    const IN_SESSIONS: bool = true;

    async fn send(mut request: Request<Self>, channel: Channel) -> Unary<AskAnswer> {
        // After a unary call there is no stream to send a wake on.
        request.get_mut().wake = false;
        let mut client =
            AdmissionServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        Ok(client.admit(request).await?.map(AskAnswer::from))
    }

    fn write(&self, operation: &mut Operation) {
        self.write_to(operation);
    }

    fn read(answer: Answer) -> Option<AskAnswer> {
        match answer {
            Answer::Ask(answer) => Some(answer),
            Answer::Other(_) => None,
        }
    }
}

/// Implements [`Rpc`] for requests of the schema, each by a method of a generated client.
macro_rules! rpc {
    ($($client:ident . $method:ident ( $request:ident ) -> $answer:ident
        $(, must arrive $must_arrive:literal)?
        $(, urgent $is_urgent:literal)?
        $(, purpose $purpose:ident)?
        $(, in sessions $kind:ident)?;)*) => {$(
        impl Rpc for v1::$request {
            type Answer = v1::$answer;
            $(const MUST_ARRIVE: bool = $must_arrive;)?
            $(const IS_URGENT: bool = $is_urgent;)?
            $(const PURPOSE: Purpose = Purpose::$purpose;)?

            async fn send(request: Request<Self>, channel: Channel) -> Unary<Self::Answer> {
                let mut client = $client::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
                client.$method(request).await
            }

            $(
                const IN_SESSIONS: bool = true;

                fn write(&self, operation: &mut Operation) {
                    self.write_to(operation);
                }

                fn read(answer: Answer) -> Option<Self::Answer> {
                    let Answer::Other(answer) = answer else { return None };
                    let session_answer::Answer::$kind(answer) = *answer? else { return None };
                    Some(answer)
                }
            )?
        }
    )*};
}

/// Turns `Unimplemented`, from an older program that lacks a service, into an error that says so. The refusal would
/// otherwise pass for a node that does not answer.
pub(crate) fn too_old(status: Status) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }
    let message = "a node's program is too old for this; upgrade every node first. Or an address is not a client port";
    WireError::new(Reason::RulesTooOld, message).to_status()
}

rpc! {
    AdmissionServiceClient.release(ReleaseRequest) -> ReleaseResponse, must arrive true, in sessions Release;
    AdmissionServiceClient.cancel(CancelRequest) -> CancelResponse, must arrive true, in sessions Cancel;
    AdmissionServiceClient.extend(ExtendRequest) -> ExtendResponse, urgent true, in sessions Extend;
    AdmissionServiceClient.report(ReportRequest) -> ReportResponse, must arrive true, purpose Report;
}
