//! A provider's response, reduced to what concerns limits.

use super::stream::{Found, Stream};
use super::{endpoint, redact};
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_proto::limits::{
    RESPONSE_HEADER_NAME_BYTES_MAX, RESPONSE_HEADER_VALUE_BYTES_MAX, RESPONSE_HEADERS_MAX,
};
use weir_proto::response::is_passed_on;
use weir_proto::v1;

/// Gathers what Weir needs of a response while it passes, in constant memory.
///
/// The body may be JSON, a sequence or an array of JSON objects, or server-sent events. Of each object, the fields `usage`,
/// `usageMetadata` and `error` count, at the top or one level down, and GraphQL's `errors` if they are about
/// limits. Later numbers of usage replace earlier ones. Any other
/// body is no error: the call's estimate then stays.
#[derive(Debug)]
pub struct Response {
    status: u16,
    headers_after: Duration,
    headers: BTreeMap<String, String>,
    /// The reader of the body; `None` if the body says nothing about this call.
    body: Option<Box<Stream>>,
    has_ended: bool,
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
        for (name, value) in headers {
            if let Ok(name) = str::from_utf8(name.as_ref())
                && name.len() <= RESPONSE_HEADER_NAME_BYTES_MAX
            {
                name.clone_into(&mut lower);
                lower.make_ascii_lowercase();
                if is_passed_on(&lower) {
                    keep(&mut kept, &lower, value.as_ref());
                }
            }
        }
        Response {
            status,
            headers_after,
            headers: kept,
            body: is_read.then(|| Box::new(Stream::new(status))),
            has_ended: false,
        }
    }

    /// Sets the request's path. The body of a success is not read if that path changes or cancels a stored answer.
    #[must_use]
    pub fn at_path(mut self, path: &str) -> Response {
        if self.status < 400 && endpoint::is_about_stored_answer(path) {
            self.body = None;
        }
        self
    }

    /// Stands for the response to a call that was sent, or may have been, and got none. The call counts for at least
    /// its estimate.
    pub fn missing() -> Response {
        Response::new("", 0, [("", ""); 0], Duration::ZERO)
    }

    /// Takes the next bytes of the body, without content encoding. They may be cut anywhere.
    pub fn feed(&mut self, chunk: &[u8]) {
        if let Some(body) = &mut self.body {
            body.feed(chunk);
        }
    }

    /// Notes that the body was read to its end. Without this, the call counts for at least its estimate, unless the body
    /// is a stream that has had its last event, such as `[DONE]`.
    pub fn end(&mut self) {
        self.has_ended = true;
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

/// Exactly what is sent to the cluster.
impl From<Response> for v1::ProviderResponse {
    fn from(response: Response) -> v1::ProviderResponse {
        let found = response.body.map(|it| it.finish(response.has_ended));
        let Found {
            usage,
            error,
            is_partial,
        } = found.unwrap_or_default();
        let after_us = u64::try_from(response.headers_after.as_micros()).unwrap_or(u64::MAX);
        v1::ProviderResponse {
            status: response.status.into(),
            headers_after_us: after_us.min(CALLER_DURATION_MAX),
            headers: response.headers,
            error,
            usage,
            partial: is_partial || response.status == 0,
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
