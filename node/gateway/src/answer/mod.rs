//! What of an upstream's answer reaches the caller: everything but the provider's account and the gateway's secrets.

mod account;
mod secret_hider;
mod usage_hider;

#[cfg(test)]
mod tests;

pub(crate) use account::{account_ids, without_account};
pub(crate) use secret_hider::SecretHider;
pub(crate) use usage_hider::{UsageHider, is_usage};

use crate::limits::SECRET_BYTES_MIN;
use crate::request::remove_hop_by_hop;
use bytes::Bytes;
use http::HeaderMap;
use memchr::memmem;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use std::borrow::Cow;

/// Headers that would send the caller to the upstream, or bind the gateway's host to the upstream's rules.
const NAMES: [&str; 8] = [
    "alt-svc",
    "refresh",
    "strict-transport-security",
    "report-to",
    "reporting-endpoints",
    "nel",
    "www-authenticate",
    "github-authentication-token-expiration",
];

/// Beginnings of names. An upstream's leave for web pages to read its answers must not hold for the gateway.
const STARTS: [&str; 10] = [
    "x-weir-",
    "access-control-",
    "anthropic-priority-",
    "anthropic-fast-",
    "x-codex-primary-",
    "x-codex-secondary-",
    "x-codex-credits-",
    "x-codex-plan-",
    "x-litellm-key-",
    "x-oauth-",
];

/// Parts of the names of headers about cookies, other addresses, limits and the account.
const PARTS: [&str; 13] = [
    "cookie",
    "location",
    "api-base",
    "ratelimit",
    "rate-limit",
    "call-limit",
    "quota",
    "organization",
    "project",
    "workspace",
    "account",
    "subscription",
    "billing",
];

/// Removes the headers of an upstream's answer that are not for the caller. Request ids, `Retry-After` and counts of tokens stay.
pub(crate) fn filter_headers(headers: &mut HeaderMap, secrets: &[Bytes]) {
    remove_hop_by_hop(headers);
    let spellings = spellings(secrets);
    let is_private = |name: &str, value: &[u8]| {
        NAMES.contains(&name)
            || STARTS.iter().any(|it| name.starts_with(it))
            || PARTS.iter().any(|it| name.contains(it))
            || spellings.iter().any(|it| memmem::find(value, it).is_some())
    };
    let private =
        (headers.iter()).filter(|(name, value)| is_private(name.as_str(), value.as_bytes()));
    for name in Vec::from_iter(private.map(|(name, _)| name.clone())) {
        headers.remove(name);
    }
}

/// A whole body with every secret replaced. It is copied only if it has one.
pub(crate) fn without_secrets(mut body: Bytes, secrets: &[Bytes]) -> Bytes {
    for secret in spellings(secrets) {
        let (mut clean, mut from) = (Vec::new(), 0);
        for at in memmem::find_iter(&body, &secret) {
            clean.extend_from_slice(body.get(from..at).unwrap_or_default());
            clean.extend_from_slice(b"***");
            from = at + secret.len();
        }
        if from > 0 {
            clean.extend_from_slice(body.get(from..).unwrap_or_default());
            body = clean.into();
        }
    }
    body
}

/// Each secret as it is, in a URL and in JSON. The longest come first, since one may contain another.
fn spellings(secrets: &[Bytes]) -> Vec<Cow<'_, [u8]>> {
    const IN_URL: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    let mut all = Vec::new();
    for secret in secrets.iter().filter(|it| it.len() >= SECRET_BYTES_MIN) {
        all.push(Cow::Borrowed(&secret[..]));
        if let Cow::Owned(in_url) = Cow::<str>::from(percent_encode(secret, IN_URL)) {
            let text = String::from_utf8_lossy(secret);
            let in_json = text.replace('\\', r"\\").replace('"', r#"\""#);
            // Some encoders escape signs of base64 too.
            let others = [("/", r"\/"), ("=", r"\u003d"), ("+", r"\u002B")];
            let others = others.map(|(sign, escape)| in_json.replace(sign, escape));
            let texts = [in_url, in_json].into_iter().chain(others);
            all.extend(texts.map(|it| Cow::Owned(it.into_bytes())));
        }
    }
    all.sort_unstable_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
    all.dedup();
    all
}
