//! Keeps the pages of other sites from calling a node through their visitor's browser.
//!
//! Such a page can send a request to any address that the browser reaches, with the browser's client certificate. The browser then
//! says where it comes from, which [`check_origin`] looks at. The page can also have its own name resolve to the node, and so
//! become the same origin. Then only the name in `Host` gives it away. That needs no check with TLS, since the node has no
//! certificate for the name, or with access control, since the page has no token.

use super::{Api, Failure, Request};
use http::StatusCode;
use http::header::{HOST, ORIGIN};
use std::net::IpAddr;
use weir_net::tls::Presented;

/// Endings of names that nobody can register.
const PRIVATE_ENDINGS: [&str; 4] = [".localhost", ".local", ".internal", ".svc"];

impl Api {
    /// Refuses a name that an outsider may control, unless a credential protects the node.
    pub(super) fn check_host(&self, request: &Request) -> Result<(), Failure> {
        let host = name_in(authority_of(request));
        if is_private(host)
            || request.extensions().get() != Some(&Presented::Plain)
            || self.config.hosts.iter().any(|it| matches(it, host))
            || self.shards.access().is_on()
            || (self.shards.members().values()).any(|it| matches(name_in(&it.client), host))
        {
            return Ok(());
        }
        Err(forbidden(format!(
            "this cluster is open, so it answers only to names that no other site can control; \
             add {host:?} to http.hosts in the configuration, or turn on TLS or access control"
        )))
    }
}

/// Refuses what a browser sends for a page of another origin.
pub(super) fn check_origin(request: &Request) -> Result<(), Failure> {
    let headers = request.headers();
    let is_own = |origin: &str| {
        let authority = origin.split_once("://").map(|it| it.1);
        authority.is_some_and(|it| it.eq_ignore_ascii_case(authority_of(request)))
    };
    let origin = headers.get(ORIGIN);
    let is_foreign = origin.is_some_and(|it| !it.to_str().is_ok_and(is_own));
    // The requests for images and scripts have no `Origin`.
    let site = headers.get("sec-fetch-site");
    if is_foreign || site.is_some_and(|it| it == "cross-site" || it == "same-site") {
        let detail = "a page from another origin may not call this node; call it from your server";
        return Err(forbidden(detail.into()));
    }
    Ok(())
}

fn forbidden(detail: String) -> Failure {
    Failure::new(StatusCode::FORBIDDEN, "FORBIDDEN", detail)
}

fn authority_of(request: &Request) -> &str {
    let header = || request.headers().get(HOST)?.to_str().ok();
    let authority = request.uri().authority().map(|it| it.as_str());
    authority.or_else(header).unwrap_or_default()
}

/// The host of `host:port`, without brackets or a final dot.
fn name_in(authority: &str) -> &str {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    host.unwrap_or_default().trim_end_matches('.')
}

fn is_private(host: &str) -> bool {
    !host.contains('.')
        || host.parse::<IpAddr>().is_ok()
        || PRIVATE_ENDINGS.iter().any(|it| ends_with(host, it))
}

fn matches(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(ending) => ends_with(host, ending),
        None => name_in(pattern).eq_ignore_ascii_case(host),
    }
}

fn ends_with(host: &str, ending: &str) -> bool {
    let end = host
        .len()
        .checked_sub(ending.len())
        .and_then(|it| host.get(it..));
    end.is_some_and(|it| it.eq_ignore_ascii_case(ending))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_nobody_can_register_are_private() {
        for own in [
            "weir",
            "localhost:7400",
            "10.0.0.1:1",
            "[::1]:1",
            "[::ffff:1.2.3.4]",
            "a.b.SVC.cluster.local.:1",
        ] {
            assert!(is_private(name_in(own)), "{own}");
        }
        for other in [
            "example.com",
            "localhost.example.com:7400",
            "127.0.0.1.example.com",
            "a.notlocal",
        ] {
            assert!(!is_private(name_in(other)), "{other}");
        }
        assert!(matches("*.example.com", "a.Example.com") && matches("*", "example.com"));
        assert!(!matches("*.example.com", "badexample.com"));
    }
}
