//! Serves the files of the console.
//!
//! They are the same for everybody and tell nothing of the cluster, so they need no credential, and a link on another site may
//! lead to them. All that the page shows or changes goes through the other routes and their checks.

use super::{Failure, Request, Response, require, with_media_type};
use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, ETAG, IF_NONE_MATCH, REFERRER_POLICY,
};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::Full;
use weir_console::File;

/// The page may load and call only this node, and no other may frame it. With trusted types and no policy for them, the browser
/// refuses to turn any string into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// The file, or a 304 if the browser has it.
pub(super) fn serve(file: &File, request: &Request) -> Result<Response, Failure> {
    require(&Method::GET, request)?;
    let known = request.headers().get(IF_NONE_MATCH);
    // A proxy that compresses marks the tag as weak, in front of its quotes.
    let is_known = known.is_some_and(|it| it.to_str().is_ok_and(|it| it.contains(file.tag)));
    let mut response = with_media_type(Full::default(), file.media_type);
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        let length = file.bytes.len().into();
        response.headers_mut().insert(CONTENT_LENGTH, length);
        *response.body_mut() = Full::new(Bytes::from_static(file.bytes));
    }
    for (name, value) in [
        // The browser asks each time, so an upgrade leaves it with no old module.
        (CACHE_CONTROL, "no-cache"),
        (ETAG, file.tag),
        (CONTENT_SECURITY_POLICY, POLICY),
        // With `no-referrer`, some browsers would send `Origin: null` to this node too.
        (REFERRER_POLICY, "same-origin"),
        (
            HeaderName::from_static("cross-origin-resource-policy"),
            "same-origin",
        ),
    ] {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    Ok(response)
}
