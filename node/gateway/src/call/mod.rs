//! One call, from its head to the head of its answer.
//!
//! The steps come in the order of their costs, so that a stranger can cause only the cheapest: the route, shedding, the key,
//! `room` for the `body`, and the `inspection` of that. On its `course`, the call then waits in the `queue`, and `send` makes one try
//! of it. `judge` reads from an error whether that is the `fault` of its upstream, and `failover` decides where the call goes next.
//! `quota` tells the caller what is left, and `cors` lets web pages call.

mod body;
mod cors;
mod course;
mod failover;
mod fault;
mod inspection;
mod judge;
mod outline;
mod queue;
mod quota;
mod room;
mod send;

pub(crate) use self::outline::{Outline, Outlines};
pub(crate) use self::quota::Quotas;
pub(crate) use self::room::Room;

use self::body::RequestBody;
use self::cors::AllowedOrigin;
use self::queue::Admission;
use self::room::Held;
use crate::config::{Config, Route};
use crate::keys::{CallerKey, Digest};
use crate::limits::{BUSY_RETRY_AFTER, MODEL_LIST_BYTES_MAX, REFUSAL_LOOKUP_WITHIN};
use crate::refusal::{Cause, Refusal, header_text};
use crate::relay::{Content, Reply};
use crate::request::{self, Endpoint};
use crate::server::OpenRequest;
use crate::shared::Worker;
use crate::telemetry::Record;
use http::header::ORIGIN;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, Version};
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, timeout};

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
    let origin = AllowedOrigin::of(&config.cors_origins, &parts.headers);
    let (api, answer) = match request::route_of(&config.routes, &parts) {
        Ok((route, endpoint)) => {
            record.route = Some(route.clone());
            let mut exchange = Exchange {
                worker,
                config: &config,
                route,
                open: &mut open,
                record: &mut record,
                caller_timeout: None,
            };
            let mut answer = exchange.run(endpoint, parts, &mut body).await;
            if let (Err(refusal), Some(key), Some(tenant)) =
                (&mut answer, &record.key, &record.tenant)
                && matches!(refusal.cause, Cause::Spent(_))
            {
                Box::pin(quota::explain(
                    &worker.shared,
                    key,
                    (&route.target, tenant),
                    refusal,
                ))
                .await;
            }
            (route.api, answer)
        }
        // No route takes a preflight.
        Err((api, _))
            if origin.is_some()
                && let Some(allowed) = AllowedOrigin::preflight(&parts) =>
        {
            (api, Ok(allowed.map(Content::Whole)))
        }
        Err((api, refusal)) => {
            let answer = without_route(worker, (&mut open, &mut record), &parts, refusal);
            (api, Box::pin(answer).await)
        }
    };
    record.request_bytes = body.bytes;
    if !body.discard().await {
        open.note_unread_body();
    }
    let mut response = answer.unwrap_or_else(|refusal| {
        record.reason = refusal.cause.as_str();
        worker.shared.refusals.note(&record, &refusal);
        refusal.response(api).map(Content::Whole)
    });
    if version < Version::HTTP_11 && response.body().length().is_none() {
        open.note_unframed_answer();
    }
    record.answered(response.status());
    add_own_headers(response.headers_mut(), &record);
    if let Some(origin) = origin {
        origin.let_read(response.headers_mut());
    }
    response.map(|content| Reply::new(content, Some(record), open))
}

/// Answers a request that no route takes: with the quota if it asks for that, and otherwise with the `refusal`. The key is looked
/// up either way, so that an operator sees whose calls are refused.
async fn without_route(
    worker: &Worker,
    (open, record): (&mut OpenRequest, &mut Record),
    parts: &Parts,
    refusal: Refusal,
) -> Answer {
    if worker.sheds(record.began) {
        return Err(refusal);
    }
    let key = async {
        judge(
            worker,
            (open, record),
            Digest::of(request::key_of(parts)?.as_deref()),
            &parts.headers,
        )
        .await
    };
    if parts.method != Method::GET || parts.uri.path() != quota::PATH {
        let _only_recorded = timeout(REFUSAL_LOOKUP_WITHIN, key).await;
        return Err(refusal);
    }
    let (key, wishes, shared) = (
        key.await?,
        request::wishes_of(&parts.headers)?,
        &worker.shared,
    );
    Ok(quota::answer(shared, &shared.config(), &key, &wishes)
        .await?
        .map(Content::Whole))
}

/// The valid key with this `digest`.
async fn judge(
    worker: &Worker,
    (open, record): (&mut OpenRequest, &mut Record),
    digest: Digest,
    headers: &HeaderMap,
) -> Result<Arc<CallerKey>, Refusal> {
    let (keys, is_suspect) = (&worker.shared.keys, open.has_shown_unknown_key());
    let key = keys.find(digest, is_suspect).await.inspect_err(|refusal| {
        if refusal.cause == Cause::KeyUnknown {
            open.note_unknown_key();
        }
    })?;
    record.key = Some(key.clone());
    key.check_expiry(SystemTime::now())?;
    if key.is_anonymous() && is_from_foreign_page(headers) {
        let message =
            "a web page needs a key from `weir ctl key create`, even while access control is off";
        return Err(Refusal::forbidden(message));
    }
    open.note_valid_key();
    Ok(key)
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
    /// The timeout that the caller's SDK has told.
    caller_timeout: Option<Duration>,
}

impl<'a> Exchange<'a> {
    async fn run(
        &mut self,
        endpoint: Endpoint,
        mut parts: Parts,
        body: &mut RequestBody,
    ) -> Answer {
        let (shared, bounds) = (&self.worker.shared, &self.config.bounds);
        if self.worker.sheds(self.record.began) {
            return Err(self.shed());
        }
        let digest = Digest::of(request::key_of(&parts)?.as_deref());
        let seen = (&mut *self.open, &mut *self.record);
        let key = judge(self.worker, seen, digest, &parts.headers).await?;
        let judged_at = Instant::now();
        // An upstream would judge the page again, by a list of its own.
        if AllowedOrigin::of(&self.config.cors_origins, &parts.headers).is_some() {
            parts.headers.remove(ORIGIN);
        }
        let wishes = request::wishes_of(&parts.headers)?;
        let identity = key.identity(&self.route.target, &wishes)?;
        self.caller_timeout = wishes.timeout;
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
        let changes_list = was_own_list
            && (self.route.models().next().is_some() || !request::permits(&key.models, "*"));
        let lister = changes_list.then(|| (key.clone(), !request::is_later_page(&parts.uri)));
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
            guards_credit: self.config.cluster.guards_credit,
        };
        let answer = self.wait_and_send(admission, place).await;
        match lister {
            Some(lister) => {
                Box::pin(with_own_models(self.worker, self.route, lister, answer)).await
            }
            None => answer,
        }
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
}

/// An upstream's list of models as far as the key permits them, and on its first page those that the route names. A list may have
/// megabytes, so another thread parses it.
async fn with_own_models(
    worker: &Worker,
    route: &Arc<Route>,
    (key, is_first_page): (Arc<CallerKey>, bool),
    answer: Answer,
) -> Answer {
    let served = answer.ok().filter(|it| it.status().is_success());
    let listed = match served.map(Response::into_body) {
        Some(Content::Relayed(mut relay)) => relay.whole(MODEL_LIST_BYTES_MAX).await,
        Some(Content::Whole(_) | Content::Broken) | None => None,
    };
    let (route, listed) = (route.clone(), listed.unwrap_or_default());
    let merge = move || {
        Ok(request::merged_models(
            &route,
            &key.models,
            &listed,
            is_first_page,
        ))
    };
    Ok(off_thread(worker, merge).await?.map(Content::Whole))
}

/// Does work on a large body where it delays no other call.
pub(crate) async fn off_thread<T: Send + 'static>(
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
