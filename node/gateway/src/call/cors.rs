//! What lets the web pages of `cors_origins` call the gateway (CORS).
//!
//! That changes nothing about who needs a key. No answer allows cookies, since the gateway reads none.

use crate::limits::PREFLIGHT_KEPT_FOR;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};

/// The origin of a page that may call the gateway.
pub(super) struct AllowedOrigin(HeaderValue);

impl AllowedOrigin {
    /// The origin of a request, if it has one that is `listed`.
    pub(super) fn of(listed: &[String], headers: &HeaderMap) -> Option<AllowedOrigin> {
        let origin = headers.get(ORIGIN)?;
        let is_allowed = listed.iter().any(|it| it == "*" || origin == it);
        is_allowed.then(|| AllowedOrigin(origin.clone()))
    }

    /// The answer if the request is a preflight. It allows whatever is asked, since the call itself is checked.
    pub(super) fn preflight(parts: &Parts) -> Option<Response<bytes::Bytes>> {
        let asked = parts.headers.get(ACCESS_CONTROL_REQUEST_METHOD);
        let method = asked.filter(|_| parts.method == Method::OPTIONS)?;
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, method.clone());
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_KEPT_FOR.as_secs().into());
        for names in parts.headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        Some(response)
    }

    /// Lets the page read an answer with all its headers, of which SDKs need `Retry-After`.
    pub(super) fn let_read(self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.0);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        headers.append(VARY, HeaderValue::from_static("origin"));
    }
}
