//! `/v1/check`, for proxies that ask with the headers of a request whether to pass it on.
//!
//! Such a proxy copies its user's headers, and may copy the method and the query. So nothing but the headers that begin with `Weir-`
//! is read here, and not `Authorization` either. A browser sends those to another origin only after a preflight, which is never
//! allowed. That is why this route, which requires one of them, can do without the check of `Origin`.

use super::shed::overloaded;
use super::{Api, Failure, Refusal, Request, Response};
use crate::access::Caller;
use crate::delegate::{DEFAULT_TENANT, DelegatedCall, Permit};
use crate::frontend::texts::{DEFAULT_DIMENSION, millis, shortened, units};
use crate::limits::{PROBLEM_HEADER_BYTES_MAX, SEND_WITHIN_DEFAULT};
use crate::overload::{Pause, PerPause};
use crate::telemetry::metrics::{Metrics, Protocol, ProxyOutcome};
use crate::telemetry::spans;
use crate::telemetry::traceparent::TraceParent;
use http::header::{AUTHORIZATION, CACHE_CONTROL};
use http::{HeaderMap, HeaderValue, StatusCode};
use std::collections::BTreeMap;
use tracing::Instrument;
use weir_admission::lean::Tree as _;
use weir_json::nearest;
use weir_proto::call::Release;
use weir_proto::error::Reason;

/// The path of this route.
pub(super) const PATH: &str = "/v1/check";

const TARGET: &str = "Weir-Target";
const TENANT: &str = "Weir-Tenant";
const PRIORITY: &str = "Weir-Priority";
const COST: &str = "Weir-Cost";
const LABELS: &str = "Weir-Labels";
const ID: &str = "Weir-Id";
const WAIT: &str = "Weir-Wait-Ms";
const SEND_WITHIN: &str = "Weir-Send-Within-Ms";
const CREDENTIAL: &str = "Weir-Authorization";
const REFUSE_WITH: &str = "Weir-Refuse-With";

/// The headers of a request, with their meanings. Only the first is required.
pub(super) const HEADERS: [(&str, &str); 10] = [
    (TARGET, "What is called."),
    (TENANT, "Who is charged; `default` if it is missing."),
    (PRIORITY, "One of the policy's priorities."),
    (
        COST,
        "Units, as in `requests=1, tokens=800`. A number alone counts requests, and the default is 1.",
    ),
    (LABELS, "Facts about the call, as in `model=gpt-5, key=k7`."),
    (
        ID,
        "A name with which a refused call keeps its place in the queue. Each request that is admitted is charged.",
    ),
    (
        WAIT,
        "How long the node may hold the request while the call waits, up to 120,000.",
    ),
    (
        SEND_WITHIN,
        "The time that the proxy needs from the answer until the call is sent; 50 if it is missing.",
    ),
    (
        CREDENTIAL,
        "The proxy's token, as `Bearer TOKEN`. `Authorization` is its user's, and is not read.",
    ),
    (
        REFUSE_WITH,
        "`403` gives every refusal that status, and puts the real one into `Weir-Status` and the body into `Weir-Problem`. `502` gives that status to `STOPPING` alone, for a proxy that knows only by the status when to ask another node.",
    ),
];

/// How a proxy needs to be told of a refusal, by its `Weir-Refuse-With`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RefusalForm {
    /// As in the rest of the HTTP API.
    Plain,
    /// With the status 403 and no body, for nginx.
    Forbidden,
    /// As `Plain`, but a node that stops answers 502. Traefik repeats a request only by its status, and must not repeat the 503
    /// of overload.
    BadGateway,
}

impl RefusalForm {
    fn read(headers: &HeaderMap) -> Result<RefusalForm, Failure> {
        match headers.get(REFUSE_WITH).map(HeaderValue::as_bytes) {
            None | Some(b"") => Ok(RefusalForm::Plain),
            Some(b"403") => Ok(RefusalForm::Forbidden),
            Some(b"502") => Ok(RefusalForm::BadGateway),
            Some(_) => Err(Failure::malformed(
                REFUSE_WITH,
                "must be 403, 502, or missing",
            )),
        }
    }

    fn answer(self, failure: Failure, metrics: &Metrics) -> Response {
        let is_stopping = failure.problem().reason == Reason::Stopping.as_str();
        let mut refusal = failure.written(metrics);
        match self {
            RefusalForm::Forbidden => return as_forbidden(refusal),
            RefusalForm::BadGateway if is_stopping => {
                *refusal.status_mut() = StatusCode::BAD_GATEWAY;
            }
            RefusalForm::BadGateway | RefusalForm::Plain => {}
        }
        refusal.map(Into::into)
    }
}

impl Api {
    pub(super) async fn check(&self, request: Box<Request>) -> Response {
        // `call_of` refuses any other value.
        let form = RefusalForm::read(request.headers()).unwrap_or(RefusalForm::Plain);
        let span = spans::call("check", TraceParent::in_headers(request.headers()));
        let decided = self.decide_check(request).instrument(span).await;
        self.note_proxied(Protocol::Check, decided.as_ref().err());
        match (decided, form) {
            (Ok(permit), _) => passed(&permit),
            (Err(Refusal::Failed(failure)), _) => form.answer(failure, &self.metrics),
            (Err(Refusal::Shed(pause)), RefusalForm::Forbidden) => {
                static ANSWERS: PerPause<Response> = PerPause::new();
                let encode = |error| as_forbidden(Failure::from(error).written(&self.metrics));
                ANSWERS.get(pause, encode).clone()
            }
            (Err(Refusal::Shed(pause)), RefusalForm::Plain | RefusalForm::BadGateway) => {
                overloaded(pause)
            }
        }
    }

    /// Judges a check by the headers that name its call.
    fn screen_check(&self, caller: &Caller, headers: &HeaderMap) -> Result<(), Pause> {
        let text = |name: &str| {
            let value = headers.get(name).filter(|it| !it.is_empty())?;
            str::from_utf8(value.as_bytes()).ok()
        };
        let is_shedding = self.shards.overload().is_shedding();
        match is_shedding.then(|| text(TARGET)).flatten() {
            Some(target) => self.screen(caller, target, text(TENANT), text(ID)),
            None => Ok(()),
        }
    }

    async fn decide_check(&self, mut request: Box<Request>) -> Result<Permit, Refusal> {
        self.check_host(&request)?;
        let headers = request.headers_mut();
        match headers.get(CREDENTIAL).filter(|it| !it.is_empty()).cloned() {
            Some(credential) => headers.insert(AUTHORIZATION, credential),
            None => headers.remove(AUTHORIZATION),
        };
        let worker = self.worker(&request).await?;
        (self.screen_check(&worker.caller, request.headers())).map_err(Refusal::Shed)?;
        let (mut call, id) = call_of(request.headers())?;
        drop(request);
        self.delegate.name_proxied(&mut call, id);
        call.is_never_released = true;
        let target = call.target.clone();
        let tenant = worker.caller.tenant_for(call.tenant.clone());
        let admission = self.delegate.admit(&worker.caller, Box::new(call)).await;
        let admission = admission.map_err(Failure::from)?;
        let permit = admission.permit_for_proxy(&self.delegate, (&target, &tenant))?;
        if permit.admitted.extend_every_us > 0 {
            // A release would free its slots before the call has begun.
            let detail = format!(
                "a check never learns when a call ends, so each call to {target:?} has its slots for a whole ttl"
            );
            self.delegate.warn_of_proxy("slots", &detail);
        } else if !permit.is_ungated && !permit.is_prepaid {
            // Nobody else will. Its charge stays, and the cluster need not remember it for ten minutes.
            let grant = permit.grant.clone();
            (self.delegate).release_later(&worker.caller, grant, Release::default());
        }
        Ok(permit)
    }

    /// Counts the answer to a proxy, and logs a refusal that is not the work of a limit.
    pub(crate) fn note_proxied(&self, protocol: Protocol, refusal: Option<&Refusal>) {
        let problem = match refusal {
            None => None,
            Some(Refusal::Failed(failure)) => Some(failure.problem()),
            // Overload control has its own warning.
            Some(Refusal::Shed(_)) => {
                return (self.delegate).count_proxied(protocol, ProxyOutcome::Undecided);
            }
        };
        let outcome = match problem.map(|it| it.status) {
            None => ProxyOutcome::Admitted,
            Some(402 | 409 | 422 | 429) => ProxyOutcome::Limited,
            Some(..500) => ProxyOutcome::Invalid,
            Some(_) => ProxyOutcome::Undecided,
        };
        self.delegate.count_proxied(protocol, outcome);
        if let Some(problem) = problem.filter(|_| outcome != ProxyOutcome::Limited) {
            self.delegate.warn_of_proxy(problem.reason, &problem.detail);
        }
    }
}

fn passed(permit: &Permit) -> Response {
    let mut response = Response::default();
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if permit.is_ungated {
        headers.insert("weir-ungated", HeaderValue::from_static("true"));
    }
    let would_hold = HeaderValue::from_str(&permit.admitted.would_hold).ok();
    if let Some(limit) = would_hold.filter(|it| !it.is_empty()) {
        headers.insert("weir-would-hold", limit);
    }
    for (name, value) in permit.remaining_headers() {
        if let Ok(value) = HeaderValue::try_from(value) {
            headers.insert(name, value);
        }
    }
    response
}

/// nginx takes any other status for an error of its own, and reads no body. Without one it can use the connection again.
fn as_forbidden(refusal: http::Response<bytes::Bytes>) -> Response {
    let (mut head, body) = refusal.into_parts();
    let status = std::mem::replace(&mut head.status, StatusCode::FORBIDDEN);
    head.headers.insert("weir-status", status.as_u16().into());
    // JSON escapes all other characters that a header cannot have.
    let problem = String::from_utf8_lossy(body.trim_ascii()).replace('\x7f', "\\u007f");
    let problem = HeaderValue::from_str(&problem).ok();
    if let Some(problem) = problem.filter(|it| it.len() <= PROBLEM_HEADER_BYTES_MAX) {
        head.headers.insert("weir-problem", problem);
    }
    Response::from_parts(head, Default::default())
}

/// The call that the headers describe, and its id.
fn call_of(headers: &HeaderMap) -> Result<(DelegatedCall, Option<String>), Failure> {
    let values = values_of(headers)?;
    let text = |name| values.get(name).map(|it| it.to_string());
    let time = |name| {
        let read = values.get(name).map(|it| millis(it)).transpose();
        read.map_err(|rule| Failure::malformed(name, &rule))
    };
    RefusalForm::read(headers)?;
    let unnamed = || Failure::malformed(TARGET, "is required; have the proxy set this header");
    let labels = pairs(LABELS, values.get(LABELS).unwrap_or(&""))?.into_iter();
    let call = DelegatedCall {
        target: text(TARGET).ok_or_else(unnamed)?,
        tenant: text(TENANT).unwrap_or_else(|| DEFAULT_TENANT.into()),
        priority: text(PRIORITY).unwrap_or_default(),
        cost: cost_of(values.get(COST).unwrap_or(&"1"))?,
        labels: labels.map(|(name, it)| (name.into(), it.into())).collect(),
        wait: time(WAIT)?.unwrap_or_default(),
        send_within: time(SEND_WITHIN)?.unwrap_or(SEND_WITHIN_DEFAULT),
        ..DelegatedCall::default()
    };
    Ok((call, text(ID)))
}

/// The headers that begin with `Weir-` and are not empty, by the names of [`HEADERS`].
fn values_of(headers: &HeaderMap) -> Result<BTreeMap<&'static str, &str>, Failure> {
    let mut values = BTreeMap::new();
    for (name, value) in headers
        .iter()
        .filter(|it| it.0.as_str().starts_with("weir-"))
    {
        let mut known = HEADERS.iter().map(|it| it.0);
        let name = known
            .find(|it| name == it)
            .ok_or_else(|| unknown(name.as_str()))?;
        let value = str::from_utf8(value.as_bytes());
        let value = value.map_err(|_| Failure::malformed(name, "must be UTF-8"))?;
        if values.insert(name, value).is_some() {
            let rule =
                "is there twice; the proxy must replace its user's header, and not add to it";
            return Err(Failure::malformed(name, rule));
        }
    }
    values.retain(|_, value| !value.is_empty());
    Ok(values)
}

fn unknown(name: &str) -> Failure {
    let name = shortened(name);
    // All begin alike, which would make any two of them look similar.
    let ends = HEADERS.map(|it| it.0.trim_start_matches("Weir-").to_lowercase());
    let remedy = match nearest(
        name.trim_start_matches("weir-"),
        ends.iter().map(String::as_str),
    ) {
        Some(near) => format!("did you mean weir-{near}?"),
        None => format!("those are {}", HEADERS.map(|it| it.0).join(", ")),
    };
    Failure::malformed(name, &format!("is no header of a check; {remedy}"))
}

fn cost_of(text: &str) -> Result<BTreeMap<String, u64>, Failure> {
    let named = match text.contains('=') {
        true => pairs(COST, text)?,
        false => BTreeMap::of([(DEFAULT_DIMENSION, text)]),
    };
    let cost = named.into_iter().map(|(name, text)| {
        let refuse = |rule| Failure::malformed(COST, &format!("in {:?} {rule}", shortened(name)));
        Ok((name.to_owned(), units(text).map_err(refuse)?))
    });
    cost.collect()
}

/// Reads `a=1, b=2`.
fn pairs<'a>(header: &str, text: &'a str) -> Result<BTreeMap<&'a str, &'a str>, Failure> {
    let mut pairs = BTreeMap::new();
    for pair in text.split(',').filter(|it| !it.trim().is_empty()) {
        let wrong = || Failure::malformed(header, "must have the form NAME=VALUE, NAME=VALUE");
        let (name, value) = pair.split_once('=').ok_or_else(wrong)?;
        if pairs.insert(name.trim(), value.trim()).is_some() {
            let rule = format!("has {:?} twice", shortened(name.trim()));
            return Err(Failure::malformed(header, &rule));
        }
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderName;
    use proptest::prelude::*;
    use std::time::Duration;

    fn read(lines: &[(&str, &[u8])]) -> Result<(DelegatedCall, Option<String>), String> {
        let headers = lines.iter().map(|(name, value)| {
            let name = HeaderName::try_from(*name).unwrap();
            (name, HeaderValue::from_bytes(value).unwrap())
        });
        call_of(&headers.collect()).map_err(|it| it.problem().detail.clone())
    }

    #[test]
    fn headers_describe_a_call() {
        let (call, id) = read(&[
            (TARGET, b"llm"),
            (TENANT, "zoë".as_bytes()),
            (PRIORITY, b""),
            (COST, b"requests=1 ,tokens = 1e3,"),
            (LABELS, b"model=a=b"),
            (ID, b"7"),
            (WAIT, b"1.5"),
            ("origin", b"https://example.com"),
        ])
        .unwrap();
        assert_eq!(
            [&*call.target, &*call.tenant, &*call.priority],
            ["llm", "zoë", ""]
        );
        assert_eq!(
            call.cost,
            [("requests".into(), 1), ("tokens".into(), 1000)].into()
        );
        assert_eq!(call.labels, [("model".into(), "a=b".into())].into());
        assert_eq!(
            (call.wait, id),
            (Duration::from_micros(1500), Some("7".into()))
        );
        let (call, _) = read(&[(TARGET, b"llm")]).unwrap();
        assert_eq!(
            (&*call.tenant, call.cost),
            ("default", [("requests".into(), 1)].into())
        );
    }

    #[test]
    fn a_mistake_names_its_header() {
        let cases: [(&str, &[u8], &str); 9] = [
            (TARGET, b"other", "Weir-Target is there twice"),
            (TENANT, b"\xff", "Weir-Tenant must be UTF-8"),
            (
                COST,
                b"-1",
                "Weir-Cost in \"requests\" must be a whole number",
            ),
            (
                COST,
                b"tokens=",
                "Weir-Cost in \"tokens\" must be a whole number",
            ),
            (
                COST,
                b"tokens=5, tokens=0",
                "Weir-Cost has \"tokens\" twice",
            ),
            (LABELS, b"model", "Weir-Labels must have the form"),
            (WAIT, b"2s", "Weir-Wait-Ms must be a number of milliseconds"),
            (REFUSE_WITH, b"200", "Weir-Refuse-With must be 403"),
            ("weir-tennant", b"a", "did you mean weir-tenant?"),
        ];
        for (name, value, expected) in cases {
            let detail = read(&[(TARGET, b"llm"), (name, value)]).unwrap_err();
            assert!(detail.contains(expected), "{detail}");
        }
        assert!(
            read(&[])
                .unwrap_err()
                .starts_with("Weir-Target is required")
        );
    }

    fn any_header() -> impl Strategy<Value = (String, Vec<u8>)> {
        let known = prop::sample::select(HEADERS.map(|it| it.0.to_owned()).to_vec());
        let name = prop_oneof![10 => known, 1 => "(weir-)?[a-z-]{1,200}"];
        let text = prop_oneof![
            "[0-9]{0,3}",
            "([ab]=[0-2],){1,3}",
            "[ab1=, .e-]{0,8}",
            "\\PC{0,300}"
        ];
        let bytes = prop::collection::vec(prop_oneof![0x20..0x7f_u8, 0x80..=0xff_u8], 0..100);
        (
            name,
            prop_oneof![5 => text.prop_map(String::into_bytes), 1 => bytes],
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn any_headers_are_read_as_they_stand_or_refused(more in prop::collection::vec(any_header(), 0..3)) {
            let mut lines = vec![(TARGET, &b"llm"[..]), (TENANT, &b"acme"[..])];
            lines.extend(more.iter().map(|(name, value)| (&**name, &**value)));
            match read(&lines) {
                Err(detail) => prop_assert!(detail.len() < 1024, "{detail}"),
                Ok((call, id)) => {
                    prop_assert_eq!([&*call.target, &*call.tenant], ["llm", "acme"]);
                    prop_assert!(!call.cost.is_empty());
                    for (name, value) in more.iter().filter(|it| !it.1.is_empty()) {
                        let text = String::from_utf8_lossy(value);
                        let parts = text.split(',').filter(|it| !it.trim().is_empty()).count();
                        let is_taken = match &**name {
                            PRIORITY => call.priority == text,
                            ID => id.as_deref() == Some(&*text),
                            COST => call.cost.len() == parts,
                            LABELS => call.labels.len() == parts,
                            WAIT => Ok(call.wait) == millis(&text),
                            SEND_WITHIN => Ok(call.send_within) == millis(&text),
                            REFUSE_WITH => text == "403" || text == "502",
                            CREDENTIAL => true,
                            other => !other.to_lowercase().starts_with("weir-"),
                        };
                        prop_assert!(is_taken, "{name}: {text} is not in {call:?}");
                    }
                }
            }
        }
    }
}
