//! The requests of a worker, one at a time and as they are answered, for tools that show them.

use super::leader_of;
use crate::clock::micros;
use crate::limits::{ANSWER_BYTES_MAX, SHOWN_WINDOW_MARGIN, SHOWN_WINDOW_ROUND_TRIPS};
use crate::lock::lock;
use crate::transport::failure::Failure;
use crate::transport::rpc::{Rpc, Unary};
use crate::{Channel, Client, Error, wire};
use std::sync::{Arc, Mutex};
use tokio::time::Instant;
use tonic::Request;
use weir_proto::region::{next_stride, spare_numbers};
use weir_proto::v1::admission_service_client::AdmissionServiceClient;

/// Each is routed like a worker's, and retried at other nodes for up to ten seconds. Nothing waits to be admitted, goes out
/// ungated, or is released on drop: workers use [`Client::admit_wait`].
impl Client {
    /// Sends an ask, and returns the decision. If the request names no reply window, one is chosen that suits the
    /// distance to the node.
    ///
    /// A try whose answer was lost is undone by the next, which has a higher number. Afterwards, also after an error,
    /// `request.ask` is the last number that was used.
    pub async fn send_admit(
        &self,
        request: &mut wire::AdmitRequest,
    ) -> Result<wire::AdmitResponse, Error> {
        let destination = leader_of(&request.target)?;
        let (ask, is_spent) = (request.clone(), false);
        let tries = SingleAsk(Arc::new(Mutex::new(Tries { ask, is_spent })));
        let answer = self.deliver(&destination, tries.clone()).await;
        request.ask = lock(&tries.0).ask.ask;
        answer
    }

    /// Sends a release. If an earlier try took effect and its answer was lost, the status is `ALREADY`.
    pub async fn send_release(
        &self,
        request: wire::ReleaseRequest,
    ) -> Result<wire::ReleaseResponse, Error> {
        self.deliver(&leader_of(&request.target)?, request).await
    }

    /// Sends a cancel. If an earlier try took effect and its answer was lost, the status is `NOTHING`.
    pub async fn send_cancel(
        &self,
        request: wire::CancelRequest,
    ) -> Result<wire::CancelResponse, Error> {
        self.deliver(&leader_of(&request.target)?, request).await
    }
}

/// An ask, whose number all its tries share.
#[derive(Clone)]
struct SingleAsk(Arc<Mutex<Tries>>);

struct Tries {
    ask: wire::AdmitRequest,
    /// True if a try with the ask's present number may have been decided.
    is_spent: bool,
}

impl Tries {
    /// The ask for a try that is about to be sent.
    fn spend(&mut self) -> wire::AdmitRequest {
        if std::mem::replace(&mut self.is_spent, true) {
            let last = self.ask.ask;
            let next = match spare_numbers(last) {
                Some(_) => next_stride(last),
                None => last.checked_add(1),
            };
            // A repeated number is charged once too, but its grant may be too old.
            self.ask.ask = next.unwrap_or(last);
        }
        self.ask.clone()
    }
}

impl Rpc for SingleAsk {
    type Answer = wire::AdmitResponse;
    const AT_BRANCH: bool = true;
    const IS_ASK: bool = true;

    async fn send(request: Request<Self>, channel: Channel) -> Unary<Self::Answer> {
        let (metadata, extensions, SingleAsk(tries)) = request.into_parts();
        let mut answer_within_us = lock(&tries).ask.answer_within_us;
        if answer_within_us == 0 {
            let begun = Instant::now();
            // A node that hangs or is down is thus never sent the ask.
            Rpc::send(Request::new(wire::RoutesRequest {}), channel.clone()).await?;
            let window = SHOWN_WINDOW_ROUND_TRIPS * begun.elapsed() + SHOWN_WINDOW_MARGIN;
            answer_within_us = micros(window);
        }
        let mut ask = lock(&tries).spend();
        ask.answer_within_us = answer_within_us;
        let answer = AdmissionServiceClient::new(channel)
            .max_decoding_message_size(ANSWER_BYTES_MAX)
            .admit(Request::from_parts(metadata, extensions, ask))
            .await;
        if let Err(status) = &answer {
            lock(&tries).is_spent = Failure::of(status).may_have_happened;
        }
        answer
    }
}
