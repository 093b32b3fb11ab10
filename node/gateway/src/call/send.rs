//! One try of a call: sends it, and judges what comes back until that can be passed on.

use super::Answer;
use super::failover::{End, Outcome, Prospects};
use crate::answer::{account_ids, filter_headers, without_account, without_secrets};
use crate::config::{Api, Route};
use crate::limits::{ERROR_BYTES_MAX, ERROR_WITHIN, FIRST_EVENT_WITHIN, MOVE_WITHIN_MIN};
use crate::refusal::{Cause, Refusal};
use crate::relay::{Care, Content, Flight, Head, Job, Relay, Sending, Source, Start, Unanswered};
use crate::request::Prepared;
use crate::shared::Worker;
use crate::telemetry::Failure;
use crate::upstream::{Awaited, Symptom};
use bytes::Bytes;
use futures::future::OptionFuture;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use weir_client::provider::Verdict;
use weir_client::provider::watched::{Running, Watched};
use weir_client::{Guard, Handle};

/// What the caller gets if this try is the last, and whether a further one may help. An error has a symptom if it is to count
/// against its upstream once another has served the call.
pub(super) type Tried = (Answer, Outcome, Option<Symptom>);

/// Why a try has ended without a result, with the grant on which the call goes on.
pub(super) enum Untried {
    /// The grant was no longer current when the connection was there, so nothing was sent.
    Late(Guard),
    /// The call was taken from an upstream that gives no output. This grant is for another, and the call is to be sent at once.
    Withdrawn(Guard),
}

pub(super) struct Try<'a> {
    pub(super) worker: &'a Arc<Worker>,
    pub(super) route: &'a Route,
    /// How long the upstream may be silent.
    pub(super) silence: Duration,
    /// How long the first output may take, if that is bounded and the call can leave.
    pub(super) first_output_within: Option<Duration>,
    /// When the call came, and the silence after which its caller gives up.
    pub(super) began: Instant,
    pub(super) caller_timeout: Option<Duration>,
    pub(super) prepared: &'a Prepared,
    pub(super) prospects: Prospects,
    /// True if the ask has promised heartbeats.
    pub(super) sends_heartbeats: bool,
}

impl Try<'_> {
    /// Sends the call, if its grant is still current when it has a connection. It is withdrawn only if a grant for `elsewhere`
    /// comes before any output, so a call that has nowhere else to go loses nothing.
    pub(super) async fn send(
        &self,
        guard: Guard,
        awaited: Option<Awaited>,
        mut elsewhere: impl Future<Output = Guard> + Unpin,
    ) -> Result<Tried, Untried> {
        if guard.is_ungated() {
            self.worker.shared.metrics.ungated.inc();
        }
        let handle = self
            .prepared
            .starts_job()
            .then(|| guard.handle().map(Box::new))
            .flatten();
        let mut sending = Sending::new(
            self.flight(),
            if self.sends_heartbeats {
                Running::with_heartbeats(guard)
            } else {
                Running::new(guard)
            },
            self.prepared.request(),
            awaited,
        );
        let first = tokio::select! {
            biased;
            sent = &mut sending => Ok(sent),
            other = &mut elsewhere => Err(other),
        };
        let (flight, running, sent) = match first {
            Ok(sent) => sent.map_err(Untried::Late)?,
            Err(other) => return Err(self.withdraw(sending.withdraw(), other)),
        };
        let waited = flight.elapsed();
        if matches!(sent, Err(Unanswered::Silent))
            && let Some(other) = Box::pin(self.after_silence(&mut elsewhere)).await
        {
            return Err(self.withdraw(Some(running), other));
        }
        // An ask for another upstream holds a place in the queue, so it ends as soon as it cannot help.
        let is_success = sent.as_ref().is_ok_and(|it| it.status().is_success());
        let elsewhere = (is_success && self.first_output_within.is_some()).then_some(elsewhere);
        let response = match sent {
            Ok(response) => response,
            Err(why) => return Ok(self.unanswered(running, &why, waited).await),
        };
        (self.worker.shared.metrics).observe_upstream(&self.prepared.upstream.name, waited);
        let (head, mut body) = flight.watch(running, response);
        if !is_success {
            return Ok(self.refused(head, body).await);
        }
        if let Some(handle) = handle {
            Box::pin(self.job(*handle).follow(&mut body)).await;
        }
        self.succeeded((flight, head, body), elsewhere).await
    }

    fn job(&self, handle: Handle) -> Job {
        Job {
            flight: self.flight(),
            request: self.prepared.request().map(drop),
            target: self.route.target.clone(),
            handle,
        }
    }

    fn flight(&self) -> Flight {
        Flight::new(
            self.worker.clone(),
            self.route.api,
            self.prepared,
            self.silence,
        )
    }

    fn withdraw(&self, running: Option<Running>, other: Guard) -> Untried {
        self.note_failure(
            Failure::Silent,
            "it gives no output, so the call goes to another",
        );
        if let Some(running) = running {
            self.release_unserved(running);
        }
        Untried::Withdrawn(other)
    }

    /// Reads a success up to its first output, if the call could still go elsewhere.
    async fn succeeded(
        &self,
        (flight, head, body): (Flight, Head, Watched<Source>),
        mut elsewhere: Option<impl Future<Output = Guard> + Unpin>,
    ) -> Result<Tried, Untried> {
        let (
            Head {
                mut parts,
                is_encoded,
            },
            prepared,
        ) = (head, self.prepared);
        let (secrets, is_for_model) = (prepared.upstream.secrets(), self.route.api != Api::Http);
        // A plain API may repeat the request's headers, and with them the key.
        if is_encoded && !is_for_model && !secrets.is_empty() {
            return Ok((Err(self.unreadable(parts.status)), Outcome::Final, None));
        }
        if is_encoded && let Some(missed) = self.worker.shared.warnings.due("encoding") {
            tracing::warn!(
                upstream = prepared.upstream.name,
                missed,
                "an answer has an unknown Content-Encoding, so its call is billed at its estimate"
            );
        }
        filter_headers(&mut parts.headers, &secrets);
        self.remove_length(&mut parts.headers);
        let is_read = is_for_model && !is_encoded;
        let care = Care {
            hides_usage: prepared.hides_usage && is_read,
            needs_output: is_read && parts.status == StatusCode::OK && prepared.generates(),
            keeps_alive_for: (is_read && self.route.description.keeps_alive)
                .then(|| self.caller_timeout.unwrap_or(Duration::MAX)),
            sealer: prepared.answer_sealer().filter(|_| is_read),
        };
        let timeout_left = (self.first_output_within).map(|it| it.saturating_sub(flight.elapsed()));
        let mut relay = Box::new(Relay::new(flight, body, &mut parts.headers, care, &secrets));
        let mut start = Start::Served;
        if is_read && prepared.upstreams().len() > 1 && prepared.method() == Method::POST {
            // The caller of a whole answer expects to hear nothing until that is complete.
            let hold_max = prepared.is_stream.then(|| self.hold_max(timeout_left));
            let first = tokio::select! {
                biased;
                start = Box::pin(relay.start(hold_max)) => Ok(start),
                Some(other) = OptionFuture::from(elsewhere.as_mut()) => Err(other),
            };
            start = first.map_err(|other| self.withdraw(relay.withdraw(), other))?;
        }
        let elsewhere = elsewhere.filter(|_| matches!(start, Start::Silent(_)));
        let (outcome, symptom) = match start {
            Start::Served => (Outcome::Served, None),
            Start::Broken => (End::Void.outcome(self.prospects), None),
            Start::Silent(mut running) => {
                if let Some(elsewhere) = elsewhere
                    && let Some(other) = Box::pin(self.after_silence(elsewhere)).await
                {
                    self.release_unserved(*running);
                    return Err(Untried::Withdrawn(other));
                }
                Flight::release(self.worker, &mut running);
                match self.prospects.has_other {
                    true => (End::Silent.outcome(self.prospects), None),
                    false => (Outcome::Served, None),
                }
            }
            Start::Failed(error) => Box::pin(self.failed_early(*error)).await,
        };
        let is_served = outcome == Outcome::Served;
        if let Some(conversation) = prepared.conversation.filter(|_| is_served) {
            (self.worker.shared.owners).note(conversation, &prepared.upstream.name);
        }
        Ok((
            Ok(Response::from_parts(parts, Content::Relayed(relay))),
            outcome,
            symptom,
        ))
    }

    /// How long a stream may be held back from now. Its caller has to hear of it well before its own timeout.
    fn hold_max(&self, timeout_left: Option<Duration>) -> Duration {
        let most = FIRST_EVENT_WITHIN + timeout_left.unwrap_or_default();
        let left = |timeout: Duration| (timeout - timeout / 4).saturating_sub(self.began.elapsed());
        self.caller_timeout.map_or(most, |it| left(it).min(most))
    }

    /// The server states the length of what it really sends.
    fn remove_length(&self, headers: &mut HeaderMap) {
        if self.prepared.method() != Method::HEAD {
            headers.remove(CONTENT_LENGTH);
        }
    }

    /// True if the call may be taken from an upstream that gives no output.
    pub(super) fn may_withdraw(&self) -> bool {
        self.prospects.has_other && self.prospects.is_repeatable
    }

    /// The last part of the silence, in which the call already looks for another upstream.
    fn head_start(&self) -> Duration {
        self.silence / 20
    }

    /// The grant for `elsewhere`, if it comes within the rest of [`MOVE_WITHIN_MIN`] and well before the caller's timeout.
    /// The try is billed only if none does.
    async fn after_silence(&self, elsewhere: impl Future<Output = Guard>) -> Option<Guard> {
        let rest = MOVE_WITHIN_MIN.checked_sub(self.head_start());
        let rest = rest.filter(|_| self.may_withdraw())?;
        let granted = self.worker.closing.run_until_cancelled(elsewhere);
        timeout(rest.min(self.hold_max(None)), granted).await.ok()?
    }

    /// The time without output after which the call looks for another upstream; `None` if it cannot leave.
    pub(super) fn patience(&self) -> Option<Duration> {
        let before_silence = self.silence - self.head_start();
        let within = (self.first_output_within).map_or(before_silence, |it| it.min(before_silence));
        self.may_withdraw().then_some(within)
    }

    async fn unanswered(&self, mut running: Running, why: &Unanswered, after: Duration) -> Tried {
        let name = &self.prepared.upstream.name;
        let (what, end) = match why {
            Unanswered::Unsendable(_) | Unanswered::NotSent(_) => {
                ("cannot be reached", End::NotSent)
            }
            Unanswered::Broken(_) => (
                "closed the connection without an answer",
                End::Closed(after),
            ),
            Unanswered::Silent => ("did not answer in time", End::Silent),
        };
        let outcome = end.outcome(self.prospects);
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
        if outcome != Outcome::Interrupted {
            self.note_failure(failure, error);
        }
        // A model that was silent has worked on the call. Had another upstream had room in time, the call would have left it.
        let is_repeated = outcome == Outcome::Interrupted || self.may_withdraw();
        match why {
            Unanswered::NotSent(_) if self.prepared.is_routed() => {
                running.connection_failed().await
            }
            Unanswered::Unsendable(_) | Unanswered::NotSent(_) => running.not_sent().await,
            Unanswered::Broken(_) if is_repeated => self.release_unserved(running),
            Unanswered::Broken(_) | Unanswered::Silent => {
                Flight::release(self.worker, &mut running)
            }
        }
        (
            Err(Refusal::new(cause, format!("the upstream {name:?} {what}"))),
            outcome,
            None,
        )
    }

    /// Releases a try that has no answer, and that is to be repeated. It may have arrived, so it is released like a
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
        self.withhold_quotation(status, error, body.running());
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
        let known = self.error_of((status, &parts.headers, error), receipt, fault);
        let outcome = End::Error(known).outcome(self.prospects);
        let symptom = symptom.filter(|_| receipt.is_some_and(|it| it.verdict == Verdict::Failed));
        if known.refuses_key {
            self.prepared.upstream.note_refused_key();
        }
        if outcome == Outcome::Failed && known.refuses_key {
            return (Err(self.refused_key(status)), outcome, None);
        }
        // A plain API's 402 may be about the caller's own payment.
        let spent =
            receipt.filter(|it| it.verdict == Verdict::Exhausted && self.route.api != Api::Http);
        if let Some(spent) = spent {
            return (
                Err(Refusal::of_account(name, spent.retry_in)),
                outcome,
                None,
            );
        }
        let text = text.map(|it| self.cleaned(it, &parts));
        if let Some(keeper) = self
            .prepared
            .files_at()
            .filter(|_| outcome == Outcome::Disowned)
        {
            return (Err(self.state_out_of_reach(keeper)), outcome, None);
        }
        filter_headers(&mut parts.headers, &self.prepared.upstream.secrets());
        self.remove_length(&mut parts.headers);
        let text = text.unwrap_or_else(|| {
            parts.headers.remove(CONTENT_ENCODING);
            (parts.headers).insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            self.unreadable(status).response(self.route.api).into_body()
        });
        (
            Ok(Response::from_parts(parts, Content::Whole(text))),
            outcome,
            symptom,
        )
    }

    /// For a call whose upstream answers with this `status` to the gateway's own key.
    fn refused_key(&self, status: http::StatusCode) -> Refusal {
        let name = &self.prepared.upstream.name;
        self.note_failure(
            Failure::Key,
            &format!("it answers {status} to the gateway's key; replace that key"),
        );
        let message = format!(
            "the upstream {name:?} refuses the gateway's own key. Your key is not at fault; the gateway's operator has to correct this"
        );
        Refusal::new(Cause::UpstreamRefusedKey, message)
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
        if self.route.api == Api::Http && !matches!(head.status.as_u16(), 402 | 429) {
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
