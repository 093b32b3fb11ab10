//! One call, from its head to the head of its answer.
//!
//! The steps come in the order of their costs, so that a stranger can cause only the cheapest: the route, shedding, the key,
//! `room` for the `body`, and the `inspection` of that. The call then waits in the `queue`, and `send` makes one try of it. Its
//! `tries` so far decide where the next may go. `judge` sends it to another upstream if an error may be the `fault` of this one.

mod body;
mod fault;
mod inspection;
mod judge;
mod outline;
mod queue;
mod room;
mod send;
mod tries;

pub(crate) use self::outline::{Outline, Outlines};
pub(crate) use self::room::Room;

use self::body::RequestBody;
use self::queue::{Admission, with_pin};
use self::room::{Held, Place};
use self::tries::{Retry, Tries};
use crate::config::{Config, Route, Upstream};
use crate::keys::{Digest, Key};
use crate::limits::{BUSY_RETRY_AFTER, MODEL_LIST_BYTES_MAX};
use crate::refusal::{Cause, Refusal, header_text};
use crate::relay::{Content, Reply};
use crate::request::{self, Endpoint, Prepared};
use crate::server::OpenRequest;
use crate::shared::Worker;
use crate::telemetry::Record;
use crate::upstream::{Awaited, Symptom};
use http::header::ORIGIN;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, Version};
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// The upstream's answer, or why there is none.
type Answer = Result<Response<Content>, Refusal>;

/// Answers a request that is no probe.
pub(crate) async fn answer(
    worker: &Arc<Worker>,
    mut open: OpenRequest,
    request: Request<Incoming>,
) -> Response<Reply> {
    let config = worker.shared.config();
    let (mut parts, body) = request.into_parts();
    let (mut body, version) = (RequestBody::new(body, &parts.headers), parts.version);
    let mut record = Record::new(worker.clone(), config.access_log, &mut parts.headers);
    let (api, answer) = match request::route_of(&config.routes, &parts) {
        Ok((route, endpoint)) => {
            record.route = Some(route.clone());
            let mut exchange = Exchange {
                worker,
                config: &config,
                route,
                open: &mut open,
                record: &mut record,
            };
            (route.api, exchange.run(endpoint, parts, &mut body).await)
        }
        Err((api, refusal)) => (api, Err(refusal)),
    };
    record.request_bytes = body.bytes;
    if !body.discard().await {
        open.note_unread_body();
    }
    let mut response = answer.unwrap_or_else(|refusal| {
        record.reason = refusal.cause.as_str();
        refusal.response(api).map(Content::Whole)
    });
    if version < Version::HTTP_11 && response.body().length().is_none() {
        open.note_unframed_answer();
    }
    record.answered(response.status());
    add_own_headers(response.headers_mut(), &record);
    response.map(|content| Reply::new(content, Some(record), open))
}

fn add_own_headers(headers: &mut HeaderMap, record: &Record) {
    let waited_ms = u64::try_from(record.waited().as_millis()).unwrap_or(u64::MAX);
    headers.insert("x-weir-waited-ms", waited_ms.into());
    if let Some(upstream) = &record.upstream {
        headers.insert("x-weir-upstream", header_text(&upstream.name));
    }
    if record.is_ungated {
        headers.insert("x-weir-ungated", HeaderValue::from_static("true"));
    }
}

/// A request that has a route.
struct Exchange<'a> {
    worker: &'a Arc<Worker>,
    config: &'a Config,
    route: &'a Arc<Route>,
    open: &'a mut OpenRequest,
    record: &'a mut Record,
}

impl<'a> Exchange<'a> {
    async fn run(&mut self, endpoint: Endpoint, parts: Parts, body: &mut RequestBody) -> Answer {
        let (shared, bounds) = (&self.worker.shared, &self.config.bounds);
        if self.worker.sheds(self.record.began) {
            return Err(self.shed());
        }
        let digest = Digest::of(request::key_of(&parts)?.as_deref());
        let key = self.judge(digest, &parts.headers).await?;
        let judged_at = Instant::now();
        let wishes = request::wishes_of(&parts.headers)?;
        let identity = key.identity(&self.route.target, &wishes)?;
        self.record.tenant = Some(identity.tenant.clone());
        let was_own_list = endpoint.lists_models();
        let endpoint = endpoint.for_key(self.route, &key.models);
        if endpoint.lists_models() {
            if request::names_none(self.route, &endpoint, &key.models)
                && let Some(missed) = shared.warnings.due("no_models")
            {
                tracing::warn!(route = self.route.prefix, missed, "{}", request::EMPTY_LIST);
            }
            let listed = request::models_response(self.route, &endpoint, &key.models)?;
            return Ok(listed.map(Content::Whole));
        }
        let adds_names = was_own_list
            && self.route.models().next().is_some()
            && !request::is_later_page(&parts.uri);
        let most = Held::most(bounds, shared.connections_max);
        let mut place =
            (shared.room).enter(identity.tenant.clone(), body.claimed(bounds)?, most)?;
        let body = body.read(bounds, &mut place).await?;
        self.record.request_bytes = body.len();

        let caller = (key, identity.tenant.clone(), identity.priority.clone());
        let (prepared, outline, place) =
            self.prepare(caller, (endpoint, parts, body), place).await?;
        let call = outline.call(
            &self.route.target,
            &identity,
            self.record.traceparent.as_deref(),
        );
        self.record.model.clone_from(&prepared.model);
        let wait_max = (self.config.wait_max).min(wishes.wait_max.unwrap_or(Duration::MAX));
        let admission = Admission {
            worker: self.worker,
            route: self.route,
            outline,
            call,
            prepared,
            deadline: Instant::now() + wait_max,
            digest,
            identity,
            judged_at,
        };
        let answer = self.wait_and_send(admission, place).await;
        if adds_names {
            return Box::pin(with_named_models(self.worker, self.route, answer)).await;
        }
        answer
    }

    fn shed(&self) -> Refusal {
        let shared = &self.worker.shared;
        shared.metrics.shed.inc();
        if let Some(missed) = shared.warnings.due("shed") {
            tracing::warn!(
                missed,
                "the gateway is short of processor time and refuses new calls; add processors or gateways"
            );
        }
        Refusal::new(Cause::Overloaded, "the gateway is overloaded").retry_after(BUSY_RETRY_AFTER)
    }

    async fn judge(&mut self, digest: Digest, headers: &HeaderMap) -> Result<Arc<Key>, Refusal> {
        let (keys, is_suspect) = (&self.worker.shared.keys, self.open.has_shown_unknown_key());
        let key = keys.find(digest, is_suspect).await.inspect_err(|refusal| {
            if refusal.cause == Cause::KeyUnknown {
                self.open.note_unknown_key();
            }
        })?;
        self.record.key = Some(key.clone());
        key.check_expiry(SystemTime::now())?;
        if key.is_anonymous() && is_from_foreign_page(headers) {
            let message = "a web page needs a key from `weir ctl key create`, even while access control is off";
            return Err(Refusal::forbidden(message));
        }
        self.open.note_valid_key();
        Ok(key)
    }

    /// Makes the call's tries. Its body is needed no longer than that.
    async fn wait_and_send(&mut self, mut admission: Admission<'_>, mut place: Place) -> Answer {
        let (mut guard, mut tries) = admission.first(self.record).await?;
        // The most telling failure of an upstream that could have served the call.
        let mut earlier: Option<(Arc<Upstream>, Answer, Retry)> = None;
        let mut symptoms: Vec<(Arc<Upstream>, Symptom)> = Vec::new();
        let mut was_late = false;
        loop {
            let upstream = admission.prepared.upstream.clone();
            place.set_waiting(false);
            self.record.tries += 1;
            self.record.is_ungated = guard.is_ungated();
            self.record.upstream = Some(upstream.clone());
            let awaited = admission.note_send();
            let one_try = self.one_try(&admission.prepared, &tries);
            let probe_ends_at = awaited.as_ref().and_then(Awaited::probe_ends_at);
            let tried = match probe_ends_at.filter(|_| one_try.may_withdraw()) {
                None => one_try.send(guard, awaited).await,
                Some(ends_at) => {
                    // The search for another upstream makes the request anew, while this one may still be answered.
                    let prepared = Box::new(admission.prepared.clone());
                    let probe = self.one_try(&prepared, &tries);
                    let elsewhere = Box::pin(admission.instead_of_probe(&tries, ends_at));
                    Box::pin(probe.probe(guard, awaited, elsewhere)).await
                }
            };
            let (answer, retry, symptom) = match tried {
                Ok(tried) => tried,
                Err(send::Untried::Late(late)) => {
                    self.record.tries -= 1;
                    let is_first = !std::mem::replace(&mut was_late, true);
                    place.set_waiting(true);
                    let renewed = Box::pin(admission.renew(late, is_first, self.record)).await;
                    guard = renewed.map_err(|it| with_pin(it, &tries))?;
                    continue;
                }
                Err(send::Untried::Withdrawn(other)) => {
                    // The upstream may only be slow, so the call comes back if the other fails it.
                    tries.fail(&upstream.name, Retry::After(Duration::ZERO), Instant::now());
                    guard = other;
                    continue;
                }
            };
            if retry == Retry::Needless {
                for (_, symptom) in symptoms.iter().filter(|it| it.0.name != upstream.name) {
                    self.worker.shared.evidence.confirm(*symptom);
                }
            }
            if matches!(retry, Retry::Needless | Retry::Never) {
                return answer.map_err(|it| with_pin(it, &tries));
            }
            symptoms.extend(symptom.map(|it| (upstream.clone(), it)));
            tries.fail(&upstream.name, retry, Instant::now());
            let better =
                (earlier.take()).filter(|it| it.0.name != upstream.name && it.2.outranks(retry));
            let (upstream, answer, retry) = better.unwrap_or((upstream, answer, retry));
            // An error of the wrong upstream would tell the caller that its request is at fault.
            let misleads = matches!(retry, Retry::Unfit | Retry::Disowned);
            self.record.upstream = Some(upstream.clone());
            place.set_waiting(true);
            let next = match tries.are_used_up() {
                true => Ok(None),
                false => admission.next(&tries, misleads, self.record).await,
            };
            guard = match next.map_err(|it| with_pin(it, &tries))? {
                Some(guard) => guard,
                None => return answer.map_err(|it| with_pin(it, &tries)),
            };
            earlier = (!misleads).then_some((upstream, answer, retry));
        }
    }

    fn one_try<'p>(&self, prepared: &'p Prepared, tries: &Tries) -> send::Try<'p>
    where
        'a: 'p,
    {
        send::Try {
            worker: self.worker,
            api: self.route.api,
            silence: self.config.bounds.upstream_silence,
            prepared,
            number: tries.number(),
            has_other: tries.has_untried_beside(&prepared.upstream.name),
        }
    }
}

/// An upstream's list of models together with those that the route names. A list may have megabytes, so another thread parses it.
async fn with_named_models(worker: &Worker, route: &Arc<Route>, answer: Answer) -> Answer {
    let served = answer.ok().filter(|it| it.status().is_success());
    let listed = match served.map(Response::into_body) {
        Some(Content::Relayed(mut relay)) => relay.whole(MODEL_LIST_BYTES_MAX).await,
        Some(Content::Whole(_) | Content::Broken) | None => None,
    };
    let (route, listed) = (route.clone(), listed.unwrap_or_default());
    let merge = move || Ok(request::merged_models(&route, &listed));
    Ok(off_thread(worker, merge).await?.map(Content::Whole))
}

/// Does work on a large body where it delays no other call.
async fn off_thread<T: Send + 'static>(
    worker: &Worker,
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let turn = worker.shared.inspections.clone().acquire_owned().await;
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    let failed = |_| {
        Refusal::new(
            Cause::Internal,
            "the gateway has failed to inspect the request",
        )
    };
    done.await.map_err(failed)?
}

/// True if a browser says that a page from elsewhere has made the request. Any page that is open on this machine can reach loopback.
fn is_from_foreign_page(headers: &HeaderMap) -> bool {
    headers.get_all(ORIGIN).iter().any(|origin| {
        let origin = Uri::try_from(origin.as_bytes()).unwrap_or_default();
        match origin.scheme_str() {
            Some("http" | "https") => {
                !matches!(origin.host(), Some("localhost" | "127.0.0.1" | "[::1]"))
            }
            // Desktop programs and extensions have schemes of their own.
            Some(_) => false,
            None => true,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_other_hosts_are_foreign() {
        assert!(!is_from_foreign_page(&HeaderMap::new()));
        for (origin, expected) in [
            ("https://example.com", true),
            ("http://localhost.example.com:7600", true),
            ("null", true),
            ("", true),
            ("http://localhost:3000", false),
            ("http://[::1]:3000", false),
            ("vscode-file://vscode-app", false),
        ] {
            let headers = HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
            assert_eq!(is_from_foreign_page(&headers), expected, "{origin}");
        }
    }
}
