//! A provider's response, reduced to what concerns limits.

use super::finder::Finder;
use super::stream::Stream;
use super::{endpoint, redact};
use crate::clock::micros;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_proto::limits::{
    RESPONSE_HEADER_NAME_BYTES_MAX, RESPONSE_HEADER_VALUE_BYTES_MAX, RESPONSE_HEADERS_MAX,
    RESPONSE_NAME_BYTES_MAX,
};
use weir_proto::response::{CALLER_LEFT, counts_tokens, is_passed_on};
use weir_proto::v1;
use weir_usage::Tier;

/// Gathers what Weir needs of a response while it passes, in constant memory.
///
/// The body may be JSON, a sequence or an array of JSON objects, server-sent events, or AWS's binary event stream. Of each
/// object, the fields `usage`, `usageMetadata`, `usage_info`, `meta`, `amazon-bedrock-invocationMetrics` and `error` count, at
/// the top or one level down, and GraphQL's `errors` if they are about limits. The `usage` of a choice counts if there is no
/// other. Later values of usage replace earlier ones. The model, the service tier, the use of tools and the size of a stream's
/// output are noted too. Any other body is no error: the call is then billed at its estimate.
#[derive(Debug)]
pub struct Response {
    status: u16,
    headers_after: Duration,
    headers: BTreeMap<String, String>,
    /// The reader of the body; `None` if the body says nothing about this call.
    body: Option<Box<Stream>>,
    has_ended: bool,
    /// The service tier that a header names, which the body's replaces.
    tier_in_header: Option<String>,
    /// The service tier that the request's path implies, which replaces both.
    tier_of_path: Option<&'static str>,
    /// The service tier that the caller names, which replaces all others.
    tier: Option<String>,
    /// The region that the request's host implies.
    region: Option<&'static str>,
    /// True if the caller says that the call has started work that ends later, and so knows that it has to settle it again.
    pub(crate) is_background: bool,
    /// True if the request's path says so.
    starts_job: bool,
    request: Option<v1::SentRequest>,
    /// True if the caller says that its call has failed, whatever the provider did.
    pub(crate) has_failed: bool,
    /// True if the caller has given the call up.
    is_left: bool,
}

impl Response {
    /// Begins with the request's method, the status, all headers, and the time from sending until they came.
    ///
    /// The body of a successful `GET` is not read: the usage or the error in a stored answer is that of another call.
    pub fn new<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        method: &str,
        status: u16,
        headers: impl IntoIterator<Item = (N, V)>,
        headers_after: Duration,
    ) -> Response {
        let is_read = status >= 400 || !method.eq_ignore_ascii_case("GET");
        let (mut kept, mut lower) = (BTreeMap::new(), String::new());
        let mut tier_in_header = None;
        for (name, value) in headers {
            if let Ok(name) = str::from_utf8(name.as_ref())
                && name.len() <= RESPONSE_HEADER_NAME_BYTES_MAX
            {
                name.clone_into(&mut lower);
                lower.make_ascii_lowercase();
                if is_passed_on(&lower) {
                    keep(&mut kept, &lower, value.as_ref());
                } else if lower.ends_with("service-tier") {
                    tier_in_header = redact::cut_word(value.as_ref(), RESPONSE_NAME_BYTES_MAX);
                }
            }
        }
        Response {
            status,
            headers_after,
            headers: kept,
            body: is_read.then(|| Box::new(Stream::new(status))),
            has_ended: false,
            tier_in_header,
            tier_of_path: None,
            tier: None,
            region: None,
            is_background: false,
            starts_job: false,
            request: None,
            has_failed: false,
            is_left: false,
        }
    }

    /// Stands for a whole answer with this usage object as JSON, such as that of a batch which has ended. With an empty
    /// text, the use has to be given beside the response.
    pub fn of_usage(usage: &str) -> Response {
        let mut response = Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
        for piece in [r#"{"usage":"#, usage, "}"] {
            response.feed(piece.as_bytes());
        }
        response.end();
        response
    }

    /// Names the service tier that has served the call, such as `batch`, in place of what the response says. A policy's
    /// prices can depend on it. Settling refuses a name of more than 128 bytes.
    #[must_use]
    pub fn service_tier(mut self, tier: impl Into<String>) -> Response {
        self.tier = Some(tier.into());
        self
    }

    /// Says that the call has started work that ends later. It is booked at its estimate, which
    /// [`Client::settle_response`](crate::Client::settle_response) corrects within 48 hours. The batches and background
    /// responses of well-known providers are recognized without this.
    #[must_use]
    pub fn in_background(mut self) -> Response {
        self.is_background = true;
        self
    }

    /// Says that the call counts as failed although the provider has served it, as when its answer was of no use. It is billed
    /// for its usage all the same. Without [`Response::end`], this says that the upstream has broken the body off, which its circuit
    /// breaker counts.
    #[must_use]
    pub fn failed(mut self) -> Response {
        self.has_failed = true;
        self
    }

    /// True if the caller has added something that only a cluster at feature level 5 reads.
    pub(crate) fn needs_billing(&self) -> bool {
        self.tier.is_some() || self.is_background
    }

    /// Sets the request's path. The body of a success is not read if that path changes or cancels a stored answer. A call to the
    /// Decisions API gets the service tier `decisions`.
    #[must_use]
    pub fn at_path(mut self, path: &str) -> Response {
        if self.status < 400 && endpoint::is_about_stored_answer(path) {
            self.body = None;
        }
        self.starts_job |= self.body.is_some() && endpoint::starts_job(path);
        // The Decisions API has prices of its own.
        let decides = self.body.is_some() && path.trim_end_matches('/').ends_with("/decisions");
        self.tier_of_path = decides.then_some(Tier::DECISIONS);
        self
    }

    /// Like [`Response::at_path`], with the request's host, which has no port. A call to a regional endpoint of OpenAI or
    /// Vertex AI gets the prices for the region `regional`, or is booked as estimated if there are none.
    #[must_use]
    pub fn at_endpoint(self, host: &str, path: &str) -> Response {
        let mut response = self.at_path(path);
        let is_regional = response.body.is_some() && endpoint::is_regional(host, path);
        response.region = is_regional.then_some(Tier::REGIONAL);
        response
    }

    /// Says how many [answers](super::Estimate::answers) the request has asked for. A stream that is closed before all of them
    /// have stopped is billed as an estimate. Without this, only those count that have begun.
    #[must_use]
    pub fn with_answers(mut self, count: u64) -> Response {
        if let Some(body) = &mut self.body {
            body.finder.choices.expected = count;
        }
        self
    }

    /// Names an option of the request that may have a fee which no answer shows. No part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn with_extra(mut self, option: Option<&str>) -> Response {
        if let Some((body, option)) = self.body.as_mut().zip(option) {
            body.finder.usage.extras.add(option.as_bytes());
        }
        self
    }

    /// Adds what a gateway knows from the request. No part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn with_request(self, request: Option<v1::SentRequest>) -> Response {
        Response { request, ..self }
    }

    /// Says that the caller has given the call up. If no answer has come yet, that counts against no upstream. No part of the
    /// stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn left(mut self) -> Response {
        self.is_left = true;
        self
    }

    /// Stands for the response to a call that was sent, or may have been, and got none. The call is billed at its
    /// estimate.
    pub fn missing() -> Response {
        Response::new("", 0, [("", ""); 0], Duration::ZERO)
    }

    /// Takes the next bytes of the body, without content encoding. They may be cut anywhere.
    pub fn feed(&mut self, chunk: &[u8]) {
        if let Some(body) = &mut self.body {
            body.feed(chunk);
        }
    }

    /// Notes that the body was read to its end. Without this, the call is billed for what has arrived, as an estimate,
    /// unless the body is a stream that has had its last event, such as `[DONE]`.
    pub fn end(&mut self) {
        self.has_ended = true;
    }

    /// True once a stream has had its last event, at which SDKs stop reading. No part of the stable interface.
    #[doc(hidden)]
    pub fn has_last_event(&self) -> bool {
        self.finds(Finder::has_last_event)
    }

    /// True once the model has stopped, so that at most the usage is still to come. No part of the stable interface.
    #[doc(hidden)]
    pub fn has_all_output(&self) -> bool {
        self.has_last_event() || self.finds(Finder::has_all_output)
    }

    /// True once an error has begun in the body. No part of the stable interface.
    #[doc(hidden)]
    pub fn has_error(&self) -> bool {
        self.finds(Finder::has_begun_error)
    }

    fn finds(&self, test: fn(&Finder) -> bool) -> bool {
        self.body.as_ref().is_some_and(|it| test(&it.finder))
    }

    /// True if a routed call fails over after this response. Like a node, it reads only what is left of an error without the
    /// words that it repeats of the request. No part of the stable interface.
    #[doc(hidden)]
    pub fn is_refusal(&self) -> bool {
        let is_error = self.status >= 400 || self.has_error();
        self.body.as_ref().filter(|_| is_error).is_some_and(|it| {
            let mut found = it.clone().finish(self.has_ended);
            found.status = self.status.into();
            weir_proto::failover::follows(&found)
        })
    }

    /// False if the body so far shows that more must follow. `needs_last_event` says that its kind of stream has one.
    pub(super) fn may_end_here(&self, needs_last_event: bool) -> bool {
        (self.body.as_ref()).is_none_or(|it| it.may_end_here(needs_last_event))
    }
}

/// Adds a header, unless it is beyond a bound: a part of a value could mean something else.
fn keep(headers: &mut BTreeMap<String, String>, name: &str, value: &[u8]) {
    let before = headers.get(name).map_or(0, |it| it.len() + 2);
    let Ok(value) = str::from_utf8(value.trim_ascii()) else {
        return;
    };
    if before + value.len() > RESPONSE_HEADER_VALUE_BYTES_MAX {
        return;
    }
    let value = redact::without_keys(value);
    if let Some(known) = headers.get_mut(name) {
        known.extend([", ", &value]);
    } else {
        headers.insert(name.to_owned(), value);
    }
    // The last by name goes, so that `date` and `retry-after` outlast those that begin with `x-`.
    if headers.len() > RESPONSE_HEADERS_MAX {
        headers.pop_last();
    }
}

/// The field `service_tier` of a response. A tier that leaves no room for the region stays as it is.
fn with_region(tier: Option<String>, region: Option<&str>) -> String {
    let name = tier.as_deref().unwrap_or("standard");
    let both = region.map(|region| format!("{name}+{region}"));
    let both = both.filter(|it| it.len() <= RESPONSE_NAME_BYTES_MAX);
    both.or(tier).unwrap_or_default()
}

/// Exactly what is sent to the cluster.
impl From<Response> for v1::ProviderResponse {
    fn from(mut response: Response) -> v1::ProviderResponse {
        if response.body.is_none() {
            // They are those of the call that has made the stored answer.
            response.headers.retain(|name, _| !counts_tokens(name));
        }
        let found = response.body.map(|it| it.finish(response.has_ended));
        let mut found = found.unwrap_or_default();
        if response.is_left && response.status == 0 {
            CALLER_LEFT.clone_into(&mut found.error);
        }
        let in_body = Some(found.service_tier).filter(|it| !it.is_empty());
        let tier = response.tier.or(response.tier_of_path.map(str::to_owned));
        let tier = tier.or(in_body).or(response.tier_in_header);
        let is_served = (200..300).contains(&response.status);
        let goes_on = found.background || response.is_background || response.starts_job;
        v1::ProviderResponse {
            status: response.status.into(),
            headers_after_us: micros(response.headers_after).min(CALLER_DURATION_MAX),
            headers: response.headers,
            partial: found.partial || response.status == 0,
            service_tier: with_region(tier, response.region),
            background: is_served && goes_on,
            request: response.request,
            ..found
        }
    }
}

/// What a provider did with a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The provider served the call.
    Ok,
    /// The call failed for a reason that has nothing to do with limits.
    Failed,
    /// A rate limit refused the call. Ask for a new grant and send it again.
    Throttled,
    /// The provider as a whole has too much to do.
    Overloaded,
    /// The provider's billing refused the call, or a quota for a day or longer did. Sending it again soon does not
    /// help.
    Exhausted,
    /// The call is larger than a limit. Sending it again never helps.
    TooLarge,
}

impl Verdict {
    /// The verdict's name: `ok`, `failed`, `throttled`, `overloaded`, `exhausted` or `too_large`.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Failed => "failed",
            Verdict::Throttled => "throttled",
            Verdict::Overloaded => "overloaded",
            Verdict::Exhausted => "exhausted",
            Verdict::TooLarge => "too_large",
        }
    }

    pub(crate) fn of(verdict: v1::Verdict) -> Option<Verdict> {
        match verdict {
            v1::Verdict::Unspecified => None,
            v1::Verdict::Ok => Some(Verdict::Ok),
            v1::Verdict::Failed => Some(Verdict::Failed),
            v1::Verdict::Throttled => Some(Verdict::Throttled),
            v1::Verdict::Overloaded => Some(Verdict::Overloaded),
            v1::Verdict::Exhausted => Some(Verdict::Exhausted),
            v1::Verdict::TooLarge => Some(Verdict::TooLarge),
        }
    }
}
