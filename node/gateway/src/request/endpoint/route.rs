//! Finds the route of a request, and refuses a path that the route does not allow.

use super::{Endpoint, is_listed};
use crate::config::{Allowed, Api, Route};
use crate::description::PathClass;
use crate::refusal::{Cause, Refusal, quoted};
use crate::request::defaults::{self, Use};
use crate::request::path::{self, Segment};
use http::header::{ACCESS_CONTROL_REQUEST_METHOD, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, Method};
use std::sync::Arc;

/// The route of a request and its endpoint there. `routes` has the longest prefix first.
///
/// # Errors
/// The request wants a tunnel or a WebSocket, is a preflight of CORS, or its path is unsafe, has no route or is not allowed. The error comes with the API
/// whose shape the caller most likely reads.
pub fn route_of<'a>(
    routes: &'a [Arc<Route>],
    parts: &Parts,
) -> Result<(&'a Arc<Route>, Endpoint), (Api, Refusal)> {
    let (method, raw) = (&parts.method, parts.uri.path());
    let found = routes
        .iter()
        .find_map(|it| Some((it, prefix_length(it, raw)?)));
    let api = found.map_or_else(|| guess_api(&parts.headers), |(route, _)| route.api);
    refuse_tunnel(parts).map_err(|it| (api, it))?;
    refuse_preflight(parts).map_err(|it| (api, it))?;
    let mut segments = path::segments(raw).map_err(|it| (api, it))?;
    let texts = path::texts(&segments);
    if let Some((route, length)) = found {
        refuse_denied(route, method, texts.get(length..).unwrap_or_default())
            .map_err(|it| (api, it))?;
    }
    let purpose =
        found.and_then(|(route, length)| purpose_of(route, parts, segments.get(length..)?));
    let (Some((route, length)), Some(purpose)) = (found, purpose) else {
        let call = quoted(&format!("{method} {raw}"));
        return Err(match (defaults::near_miss(routes, method, &texts), found) {
            (Some((meant, remedy)), _) if found.is_none() || api != Api::Http => {
                let message = format!("Weir has no route for {call}. {remedy}");
                (meant.api, Refusal::new(Cause::NoRoute, message))
            }
            (_, Some((route, length))) => (
                api,
                not_allowed(route, method, texts.get(length..).unwrap_or_default()),
            ),
            (_, None) => (api, no_route(routes, &call)),
        });
    };
    let entry = defaults::entry_of(route, method, texts.get(length..).unwrap_or_default()).cloned();
    let endpoint = Endpoint::new(api, parts, segments.split_off(length), purpose, entry);
    Ok((route, endpoint.map_err(|it| (api, it))?))
}

/// An entry of `deny` holds whatever stands before it in the path, such as a version or a deployment.
fn refuse_denied(route: &Route, method: &Method, rest: &[&str]) -> Result<(), Refusal> {
    let is_denied = |denied: &Allowed| {
        let path = rest.join("/");
        let starts = std::iter::once(0).chain(path.match_indices('/').map(|it| it.0 + 1));
        let mut ends = starts.filter_map(|at| path.get(at..));
        ends.any(|it| denied.is_path(method, it))
    };
    match route.denied_paths.iter().any(is_denied) {
        true => Err(Refusal::forbidden("the route's `deny` has this path")),
        false => Ok(()),
    }
}

/// The number of segments in the route's prefix, if the path begins with them.
fn prefix_length(route: &Route, path: &str) -> Option<usize> {
    let mut names = path.split('/').filter(|it| !it.is_empty());
    let mut wanted = route.prefix.split('/').filter(|it| !it.is_empty());
    wanted.try_fold(0, |length, name| {
        (names.next() == Some(name)).then_some(length + 1)
    })
}

fn guess_api(headers: &HeaderMap) -> Api {
    let signs = [
        ("anthropic-version", Api::Anthropic),
        ("x-goog-api-client", Api::Gemini),
        ("x-goog-api-key", Api::Gemini),
        ("amz-sdk-request", Api::Bedrock),
    ];
    let sign = signs
        .into_iter()
        .find(|(name, _)| headers.contains_key(*name));
    sign.map_or(Api::OpenAi, |(_, api)| api)
}

fn refuse_tunnel(parts: &Parts) -> Result<(), Refusal> {
    if parts.method == Method::CONNECT {
        let message = "the gateway is no forward proxy. Give its address as the base URL, and not in HTTPS_PROXY";
        return Err(Refusal::forbidden(message));
    }
    // Java's client offers `h2c` with every call, and goes on if the offer is ignored.
    let mut offers = parts.headers.get_all(UPGRADE).iter();
    if offers.any(|it| !it.as_bytes().eq_ignore_ascii_case(b"h2c")) {
        let message =
            "the gateway does not upgrade connections, as to WebSocket. Send the call over HTTP";
        return Err(Refusal::new(Cause::Upgrade, message));
    }
    Ok(())
}

/// No entry of `allow` could serve a preflight, since it has no key. That of an origin in `cors_origins` is answered instead.
fn refuse_preflight(parts: &Parts) -> Result<(), Refusal> {
    if parts.method == Method::OPTIONS && parts.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
    {
        return Err(Refusal::forbidden(
            "the gateway does not serve web pages of another origin (CORS). Call it from your server, which also keeps the key \
             out of the page. Or the gateway's operator can add the page's origin to `cors_origins`",
        ));
    }
    Ok(())
}

/// What the path is for; `None` if the route does not allow it. A list of models that `allow` names comes from the upstream.
fn purpose_of(route: &Route, parts: &Parts, rest: &[Segment]) -> Option<Use> {
    match defaults::use_of(route, &parts.method, &path::texts(rest)) {
        Some(Use::Call) => Some(Use::Call),
        Some(Use::Models | Use::Model(_)) | None if is_listed(route, parts, rest) => {
            Some(Use::Call)
        }
        other => other,
    }
}

fn not_allowed(route: &Route, method: &Method, rest: &[&str]) -> Refusal {
    let entry = quoted(&format!("{method} {}", rest.join("/")));
    let remedy = match defaults::entry_of(route, method, rest).map(|it| &it.class) {
        Some(PathClass::State(kind)) => route.seal_remedy(kind),
        _ if route.api == Api::Gemini && defaults::project_end(rest) > 0 => {
            "end the `url` of each upstream with its project and location, or "
        }
        // Google takes its key in another header there.
        _ if route.api == Api::Gemini && rest.contains(&"openai") => {
            "add an upstream whose URL ends in /v1beta/openai, with a route for the API openai, or "
        }
        Some(_) | None => "",
    };
    let prefix = if route.prefix.is_empty() {
        "/"
    } else {
        &route.prefix
    };
    Refusal::forbidden(format!(
        "the route {prefix} does not allow this path. The gateway's operator can {remedy}add {entry} to the route's `allow`"
    ))
}

fn no_route(routes: &[Arc<Route>], call: &str) -> Refusal {
    let prefixes = Vec::from_iter(routes.iter().map(|it| it.prefix.as_str())).join(", ");
    Refusal::new(
        Cause::NoRoute,
        format!("Weir has no route for {call}. Its routes begin with {prefixes}"),
    )
}
