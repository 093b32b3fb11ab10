//! What a caller asks of the gateway in headers.

use crate::limits::LABEL_BYTES_MAX;
use crate::refusal::{Refusal, quoted};
use http::{HeaderMap, HeaderName};
use percent_encoding::percent_decode;
use std::time::Duration;

/// What follows `x-weir-` in the headers that have a meaning.
const NAMES: [&str; 5] = ["tenant", "priority", "wait-ms", "session", "label-NAME"];

/// The headers in which SDKs tell their timeout, in seconds.
const TIMEOUTS: [&str; 3] = [
    "x-stainless-read-timeout",
    "x-stainless-timeout",
    "x-server-timeout",
];

/// A caller's wishes. Its key and the route decide whether they are granted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wishes {
    /// From `x-weir-tenant`.
    pub tenant: Option<String>,
    /// From `x-weir-priority`.
    pub priority: Option<String>,
    /// From `x-weir-label-NAME`, with the names in lower case. [`prepare`](super::prepare) checks them against the route.
    pub labels: Vec<(String, String)>,
    /// The least of `x-weir-wait-ms` and half of the SDK's timeout, which leaves the other half for the call.
    pub wait_max: Option<Duration>,
    /// The silence after which the SDK gives up.
    pub timeout: Option<Duration>,
}

/// Reads the wishes. A value is UTF-8, and may be percent-encoded.
///
/// # Errors
/// A header that begins with `x-weir-` has no meaning, has a wrong value, or has two values.
pub fn wishes_of(headers: &HeaderMap) -> Result<Wishes, Refusal> {
    let mut wishes = Wishes::default();
    for header in headers.keys() {
        let Some(name) = header.as_str().strip_prefix("x-weir-") else {
            continue;
        };
        match (name, name.strip_prefix("label-")) {
            ("tenant", _) => wishes.tenant = Some(text_of(headers, header)?),
            ("priority", _) => wishes.priority = Some(text_of(headers, header)?),
            ("wait-ms", _) => wishes.wait_max = Some(wait_of(&text_of(headers, header)?)?),
            ("session", _) => {}
            (_, Some(label)) => wishes
                .labels
                .push((label.to_owned(), text_of(headers, header)?)),
            (_, None) => return Err(unknown(name)),
        }
    }
    let timeouts = TIMEOUTS.iter().filter_map(|name| {
        // An SDK without a timeout sends 0 or a word.
        let seconds: f64 = headers.get(*name)?.to_str().ok()?.parse().ok()?;
        Duration::try_from_secs_f64(seconds)
            .ok()
            .filter(|it| !it.is_zero())
    });
    wishes.timeout = timeouts.min();
    let half = wishes.timeout.map(|it| it / 2);
    wishes.wait_max = half.into_iter().chain(wishes.wait_max).min();
    Ok(wishes)
}

fn text_of(headers: &HeaderMap, name: &HeaderName) -> Result<String, Refusal> {
    let wrong =
        |fault: &str| Refusal::malformed(format!("the header {} {fault}", quoted(name.as_str())));
    let mut values = headers
        .get_all(name)
        .iter()
        .map(|it| it.as_bytes().trim_ascii());
    let value = values.next().unwrap_or_default();
    if values.any(|it| it != value) {
        return Err(wrong("is there twice, with different values"));
    }
    let text = percent_decode(value).decode_utf8();
    let text = text.map_err(|_| wrong("is not UTF-8. Percent-encode it, as in m%C3%BCller"))?;
    if text.is_empty() || text.len() > LABEL_BYTES_MAX || text.contains(char::is_control) {
        return Err(wrong(&format!(
            "must have 1 to {LABEL_BYTES_MAX} bytes, and no control character"
        )));
    }
    Ok(text.into_owned())
}

fn wait_of(text: &str) -> Result<Duration, Refusal> {
    let seconds = text.parse::<f64>().ok().map(|ms| ms / 1e3);
    seconds.and_then(|it| Duration::try_from_secs_f64(it).ok()).ok_or_else(|| {
        Refusal::malformed(format!(
            "the header x-weir-wait-ms must be a number of milliseconds, such as 5000, and not {}",
            quoted(text)
        ))
    })
}

fn unknown(name: &str) -> Refusal {
    Refusal::malformed(format!(
        "the header {} has no meaning. The gateway reads x-weir-{}",
        quoted(&format!("x-weir-{name}")),
        NAMES.join(", x-weir-")
    ))
}
