//! The headers that an upstream gets. They pass unless the API's description names them, so that new features of providers work.

use super::{key, models};
use crate::config::{Api, Route};
use crate::description::Header;
use crate::refusal::Refusal;
use http::header::{ACCEPT_ENCODING, CONNECTION};
use http::{HeaderMap, HeaderName, HeaderValue};

const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The formats in which the gateway can read a usage.
const FORMATS: [&str; 4] = [
    "*/*",
    "application/json",
    "text/event-stream",
    "application/vnd.amazon.eventstream",
];

/// What decides about a request's headers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms<'a> {
    pub(super) route: &'a Route,
    /// True if the method can give a model work.
    pub(super) sends: bool,
    /// True if the answer is text with a usage, and never a sound or a file.
    pub(super) answers_in_text: bool,
}

/// Removes the headers that concern only one connection.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let lists = headers
        .get_all(CONNECTION)
        .iter()
        .map(HeaderValue::as_bytes);
    let names = lists.flat_map(|it| it.split(|byte| *byte == b','));
    for name in Vec::from_iter(names.filter_map(|it| HeaderName::from_bytes(it.trim_ascii()).ok()))
    {
        headers.remove(name);
    }
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
}

/// The caller's headers as the upstream gets them.
pub(super) fn forwarded(
    mut headers: HeaderMap,
    terms: Terms<'_>,
    permits_model: &dyn Fn(&str) -> bool,
) -> Result<HeaderMap, Refusal> {
    remove_hop_by_hop(&mut headers);
    let mut removed = Vec::new();
    for (name, value) in &headers {
        // Some servers make no difference between the two signs.
        let dashed = name
            .as_str()
            .contains('_')
            .then(|| name.as_str().replace('_', "-"));
        let plain = dashed.as_deref().unwrap_or(name.as_str());
        let is_removed = match terms.route.description.header(plain) {
            Some(Header::Model) => {
                models::check(&String::from_utf8_lossy(value.as_bytes()), permits_model)?;
                false
            }
            Some(Header::Payer) => !terms.route.allows_field(plain),
            Some(Header::Removed) => true,
            None => key::HEADERS.contains(&plain) || hides_usage(plain, value, terms),
        };
        if is_removed {
            removed.push(name.clone());
        }
    }
    for name in removed {
        headers.remove(name);
    }
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    Ok(headers)
}

fn hides_usage(name: &str, value: &HeaderValue, terms: Terms<'_>) -> bool {
    let is_read =
        |range: &str| FORMATS.contains(&range.split(';').next().unwrap_or_default().trim());
    terms.route.api != Api::Http
        && match name {
            "range" | "if-range" => terms.sends,
            "accept" | "x-amzn-bedrock-accept" => {
                terms.answers_in_text && !value.to_str().is_ok_and(|it| it.split(',').all(is_read))
            }
            _ => false,
        }
}
