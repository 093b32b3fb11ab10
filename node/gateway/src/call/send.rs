//! One try of a call: sends it, and judges what comes back until that can be passed on.

use super::Answer;
use super::fault;
use super::tries::Retry;
use crate::answer::{account_ids, filter_headers, without_account, without_secrets};
use crate::config::Api;
use crate::limits::{
    ERROR_BYTES_MAX, ERROR_WITHIN, SENDS_MAX, STALE_WITHIN, UNREACHABLE_PAUSE_FIRST,
};
use crate::refusal::{Cause, Refusal};
use crate::relay::{Content, Flight, Head, Relay, Sending, Sent, Source, Start, Unanswered};
use crate::request::Prepared;
use crate::shared::Worker;
use crate::telemetry::Failure;
use crate::upstream::{Awaited, Symptom};
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use std::sync::Arc;
use std::time::Duration;
use weir_client::Guard;
use weir_client::provider::Verdict;
use weir_client::provider::watched::{Running, Watched};

/// What the caller gets if this try is the last, and whether a further one may help. An error has a symptom if it is to count
/// against its upstream once another has served the call.
pub(super) type Tried = (Answer, Retry, Option<Symptom>);

/// Why a try has ended without a result, with the grant on which the call goes on.
pub(super) enum Untried {
    /// The grant was no longer current when the connection was there, so nothing was sent.
    Late(Guard),
    /// The call was taken from an upstream that hangs. This grant is for another, and the call is to be sent at once.
    Withdrawn(Guard),
}

pub(super) struct Try<'a> {
    pub(super) worker: &'a Arc<Worker>,
    pub(super) api: Api,
    /// How long the upstream may be silent.
    pub(super) silence: Duration,
    pub(super) prepared: &'a Prepared,
    /// Among the sends that count toward [`SENDS_MAX`], from 1 on.
    pub(super) number: u32,
    /// True if the call has another upstream that it has not tried.
    pub(super) has_other: bool,
}

impl Try<'_> {
    /// Sends the call, if its grant is still current when it has a connection.
    pub(super) async fn send(
        &self,
        guard: Guard,
        awaited: Option<Awaited>,
    ) -> Result<Tried, Untried> {
        let sent = self.start(guard, awaited).await.map_err(Untried::Late)?;
        Ok(self.finish(sent).await)
    }

    /// Sends the call to an upstream that may hang. It is withdrawn only if a grant for another comes before the answer, so a call
    /// that has nowhere else to go loses nothing.
    pub(super) async fn probe(
        &self,
        guard: Guard,
        awaited: Option<Awaited>,
        elsewhere: impl Future<Output = Guard>,
    ) -> Result<Tried, Untried> {
        let mut sending = self.start(guard, awaited);
        let first = tokio::select! {
            biased;
            sent = &mut sending => Ok(sent),
            other = elsewhere => Err(other),
        };
        match first {
            Ok(sent) => Ok(self.finish(sent.map_err(Untried::Late)?).await),
            Err(other) => {
                self.note_failure(Failure::Silent, "it hangs, so the call goes to another");
                if let Some(running) = sending.withdraw() {
                    self.release_unserved(running);
                }
                Err(Untried::Withdrawn(other))
            }
        }
    }

    fn start(&self, guard: Guard, awaited: Option<Awaited>) -> Sending {
        if guard.is_ungated() {
            self.worker.shared.metrics.ungated.inc();
        }
        let flight = Flight::new(self.worker.clone(), self.api, self.prepared, self.silence);
        let request = self.prepared.request();
        Sending::new(flight, Running::new(guard), request, awaited)
    }

    async fn finish(&self, (flight, running, sent): (Flight, Running, Sent)) -> Tried {
        let metrics = &self.worker.shared.metrics;
        let response = match sent {
            Ok(response) => response,
            Err(why) => return self.unanswered(running, &why, flight.elapsed()).await,
        };
        metrics.observe_upstream(&self.prepared.upstream.name, flight.elapsed());
        let (head, body) = flight.watch(running, response);
        if !head.parts.status.is_success() {
            return self.refused(head, body).await;
        }
        let (mut parts, is_encoded) = (head.parts, head.is_encoded);
        let secrets = self.prepared.upstream.secrets();
        // A plain API may repeat the request's headers, and with them the key.
        if is_encoded && self.api == Api::Http && !secrets.is_empty() {
            return (Err(self.unreadable(parts.status)), Retry::Never, None);
        }
        if is_encoded && let Some(missed) = self.worker.shared.warnings.due("encoding") {
            let upstream = &self.prepared.upstream.name;
            tracing::warn!(
                upstream,
                missed,
                "an answer has an unknown Content-Encoding, so its call is billed at its estimate"
            );
        }
        filter_headers(&mut parts.headers, &secrets);
        self.remove_length(&mut parts.headers);
        let hides_usage = self.prepared.hides_usage && !is_encoded;
        let needs_output = self.api != Api::Http
            && !is_encoded
            && parts.status == StatusCode::OK
            && self.prepared.generates();
        let relay = Relay::new(
            flight,
            body,
            &parts.headers,
            hides_usage,
            needs_output,
            &secrets,
        );
        let mut relay = Box::new(relay);
        let is_stream = self.prepared.dialect().is_some();
        let may_move = self.api != Api::Http
            && !is_encoded
            && self.prepared.upstreams().len() > 1
            && self.prepared.method() == Method::POST;
        let start = match may_move {
            true => Box::pin(relay.start(is_stream)).await,
            false => Start::Served,
        };
        let (retry, symptom) = match start {
            Start::Served => (Retry::Needless, None),
            Start::Broken => (Retry::Elsewhere, None),
            Start::Failed(error) => Box::pin(self.failed_early(*error)).await,
        };
        if let Some(conversation) = self
            .prepared
            .conversation
            .filter(|_| retry == Retry::Needless)
        {
            (self.worker.shared.owners).note(conversation, &self.prepared.upstream.name);
        }
        (
            Ok(Response::from_parts(parts, Content::Relayed(relay))),
            retry,
            symptom,
        )
    }

    /// The server states the length of what it really sends.
    fn remove_length(&self, headers: &mut HeaderMap) {
        if self.prepared.method() != Method::HEAD {
            headers.remove(CONTENT_LENGTH);
        }
    }

    pub(super) fn doubled(&self, first: Duration) -> Duration {
        first * (1 << self.number.saturating_sub(1))
    }

    /// True if a request that the upstream may have worked on can be sent again. A plain API may act on it twice, whereas a model's
    /// only answers twice.
    pub(super) fn may_repeat(&self) -> bool {
        (self.api != Api::Http || self.prepared.method().is_idempotent()) && self.number < SENDS_MAX
    }

    /// True if the call may be taken from an upstream that seems to hang. That one may only be slow, so a send has to be left for
    /// coming back to it if the other fails.
    pub(super) fn may_withdraw(&self) -> bool {
        self.has_other && self.may_repeat() && self.number + 1 < SENDS_MAX
    }

    async fn unanswered(&self, mut running: Running, why: &Unanswered, after: Duration) -> Tried {
        let name = &self.prepared.upstream.name;
        let closed = "closed the connection without an answer";
        let (what, retry) = match why {
            Unanswered::Unsendable(_) | Unanswered::NotSent(_) => (
                "cannot be reached",
                Retry::Unreached(self.doubled(UNREACHABLE_PAUSE_FIRST)),
            ),
            Unanswered::Broken(_) if !self.may_repeat() => (closed, Retry::Never),
            Unanswered::Broken(_) if after < STALE_WITHIN => (closed, Retry::After(Duration::ZERO)),
            Unanswered::Broken(_) if self.has_other => (closed, Retry::Elsewhere),
            Unanswered::Broken(_) => (closed, Retry::Never),
            // The upstream may still be working on the call, and bills it.
            Unanswered::Silent => ("did not answer in time", Retry::Never),
        };
        let (cause, failure, error) = match why {
            Unanswered::Unsendable(error)
            | Unanswered::NotSent(error)
            | Unanswered::Broken(error) => (
                Cause::UpstreamUnreachable,
                Failure::Unreachable,
                error.as_str(),
            ),
            Unanswered::Silent => (
                Cause::UpstreamSilent,
                Failure::Silent,
                "limits.upstream_silence is over",
            ),
        };
        // Servers close idle connections all the time, which is no failure unless it repeats.
        if retry != Retry::After(Duration::ZERO) || self.number > 1 {
            self.note_failure(failure, error);
        }
        // So of all the tries of a call, at most the last is billed without an answer.
        match why {
            Unanswered::NotSent(_) if self.prepared.is_routed() => {
                running.connection_failed().await
            }
            Unanswered::Unsendable(_) | Unanswered::NotSent(_) => running.not_sent().await,
            Unanswered::Broken(_) if retry != Retry::Never => self.release_unserved(running),
            Unanswered::Broken(_) | Unanswered::Silent => {
                Flight::release(self.worker, &mut running)
            }
        }
        (
            Err(Refusal::new(cause, format!("the upstream {name:?} {what}"))),
            retry,
            None,
        )
    }

    /// Releases a try whose connection was closed, and that is to be repeated. It may have arrived, so it is released like a
    /// proxy's error, which costs nothing but counts as a request.
    fn release_unserved(&self, mut running: Running) {
        running.blame_upstream();
        Flight::release(self.worker, &mut running);
    }

    /// Reads an answer that is no success to its end, since all of it decides what the caller may see, and whether to try again.
    async fn refused(&self, head: Head, mut body: Watched<Source>) -> Tried {
        let Head {
            mut parts,
            is_encoded,
        } = head;
        let is_over = body.read_ahead(ERROR_BYTES_MAX, ERROR_WITHIN).await;
        let text = (body.is_whole() && !is_encoded).then(|| Bytes::from(body.bytes_ahead()));
        let (name, status) = (&self.prepared.upstream.name, parts.status);
        let error = text.as_deref().unwrap_or_default();
        let fault = self.fault_of(status, &parts.headers, error);
        let symptom = self.symptom_of(status, &parts.headers, error);
        self.blame_if_known(body.running(), fault, symptom);
        let release = is_over.then(|| body.running().release()).flatten();
        let receipt = match release {
            Some(release) => release.await,
            None => None,
        };
        if status.is_server_error() {
            (self.worker.shared.metrics).count_failure(name, Failure::Error);
        }
        let retry = self.retry_after(status, receipt, fault);
        let symptom = symptom.filter(|_| receipt.is_some_and(|it| it.verdict == Verdict::Failed));
        if !matches!(retry, Retry::After(_)) && fault::refuses_key(status, &parts.headers, error) {
            self.note_failure(
                Failure::Key,
                &format!("it answers {status} to the gateway's key; replace that key"),
            );
            let message = format!(
                "the upstream {name:?} refuses the gateway's own key. Your key is not at fault; the gateway's operator has to correct this"
            );
            return (
                Err(Refusal::new(Cause::UpstreamRefusedKey, message)),
                Retry::Elsewhere,
                None,
            );
        }
        // A plain API's 402 may be about the caller's own payment.
        let spent = receipt.filter(|it| it.verdict == Verdict::Exhausted && self.api != Api::Http);
        if let Some(spent) = spent {
            return (Err(Refusal::of_account(name, spent.retry_in)), retry, None);
        }
        let text = text.map(|it| self.cleaned(it, &parts));
        if let Some(keeper) = self
            .prepared
            .files_at()
            .filter(|_| retry == Retry::Disowned)
        {
            return (Err(self.state_out_of_reach(keeper)), retry, None);
        }
        filter_headers(&mut parts.headers, &self.prepared.upstream.secrets());
        self.remove_length(&mut parts.headers);
        let text = text.unwrap_or_else(|| {
            parts.headers.remove(CONTENT_ENCODING);
            (parts.headers).insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            self.unreadable(status).response(self.api).into_body()
        });
        (
            Ok(Response::from_parts(parts, Content::Whole(text))),
            retry,
            symptom,
        )
    }

    /// For a call whose model is not served by the `keeper` of its tenant's state.
    fn state_out_of_reach(&self, keeper: &str) -> Refusal {
        let name = &self.prepared.upstream.name;
        Refusal::malformed(format!(
            "the upstream {name:?} does not know the file, response or reasoning to which the call refers. This tenant's are kept \
             at {keeper:?}, which does not serve the call's model. Use the model with which they were made, or send their \
             content. Or the gateway's operator can list only upstreams with all models in the route's `stateful`"
        ))
    }

    /// The body of an error without the gateway's secrets, and without the ids of the provider's account.
    fn cleaned(&self, error: Bytes, head: &http::response::Parts) -> Bytes {
        let upstream = &self.prepared.upstream;
        let error = without_secrets(error, &upstream.secrets());
        // The ids in a plain API's other errors may be the caller's own data.
        if self.api == Api::Http && !matches!(head.status.as_u16(), 402 | 429) {
            return error;
        }
        let ids = [account_ids(&head.headers), account_ids(&upstream.headers)].concat();
        without_account(&without_secrets(error, &ids))
    }

    /// Stands for a body that cannot be searched for secrets.
    fn unreadable(&self, status: StatusCode) -> Refusal {
        let name = &self.prepared.upstream.name;
        let message = format!(
            "the upstream {name:?} answered {status} with a body that is too long, incomplete or in an unknown encoding"
        );
        Refusal::new(Cause::UpstreamUnreachable, message)
    }

    fn note_failure(&self, failure: Failure, error: &str) {
        let (shared, upstream) = (&self.worker.shared, &self.prepared.upstream.name);
        shared.metrics.count_failure(upstream, failure);
        if let Some(missed) = shared.warnings.due(failure.as_str()) {
            tracing::warn!(upstream, error, missed, "a call to an upstream has failed");
        }
    }
}
