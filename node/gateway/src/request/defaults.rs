//! The paths that each API has without an entry in `allow`, and the remedy for a base URL that just misses them.

use super::path::is_version;
use crate::config::{Api, Route, Upstream};
use crate::description::{Path, PathClass};
use http::Method;
use std::sync::Arc;

/// What a default path is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// A call of a model.
    Call,
    /// The list of models.
    Models,
    /// The description of this model.
    Model(String),
}

/// The entry of the API's description for the segments after a route's prefix.
pub(super) fn entry_of<'r>(
    route: &'r Route,
    method: &Method,
    rest: &[&str],
) -> Option<&'r Arc<Path>> {
    let path = match (route.api, without_start(route, rest)?) {
        (Api::Azure, ["deployments", _, end @ ..])
        | (Api::Gemini, ["publishers", _, end @ ..])
        | (_, end) => end,
    };
    route.description.path(method, path)
}

/// The use of the segments after a route's prefix; `None` if they are no default path.
pub(super) fn use_of(route: &Route, method: &Method, rest: &[&str]) -> Option<Use> {
    if let Some(entry) = entry_of(route, method, rest) {
        return match &entry.class {
            PathClass::Billed | PathClass::Free => Some(Use::Call),
            PathClass::State(kind) => route.seals(kind).then_some(Use::Call),
            PathClass::Listed => None,
        };
    }
    match (route.api, without_start(route, rest)?) {
        (Api::Http, _) => None,
        _ if method != Method::GET => None,
        (_, ["models"]) | (Api::Bedrock, ["foundation-models"]) => Some(Use::Models),
        (_, ["models", id @ ..]) | (Api::Bedrock, ["foundation-models", id @ ..]) => {
            Some(Use::Model(id.join("/")))
        }
        _ => None,
    }
}

/// The number of segments up to the end of Vertex AI's project and location, or 0 if the path names none.
pub(super) fn project_end(path: &[&str]) -> usize {
    let version = usize::from(path.first().is_some_and(|it| is_version(it)));
    match path.get(version..) {
        Some(["projects", _, "locations", _, ..]) => version + 4,
        Some(_) | None => 0,
    }
}

/// True if the upstream's URL ends in a project and a location of Vertex AI, which take the place of a caller's.
pub(super) fn has_project(upstream: &Upstream) -> bool {
    let mut names = upstream.url.path().trim_end_matches('/').rsplit('/');
    (names.nth(1), names.nth(1)) == (Some("locations"), Some("projects"))
}

/// Removes the segments that an SDK puts before every path, unless the prefix has taken them. `None` if a required one is missing.
fn without_start<'a, 's>(route: &Route, rest: &'a [&'s str]) -> Option<&'a [&'s str]> {
    // Otherwise the caller would choose who pays.
    if route.api == Api::Gemini
        && project_end(rest) > 0
        && route.upstreams.iter().all(|it| has_project(it))
    {
        return rest.get(project_end(rest)..);
    }
    let last = route.prefix.rsplit('/').next().unwrap_or_default();
    if is_version(last) {
        return Some(rest);
    }
    match (route.api, rest) {
        (Api::Anthropic, _) => rest.strip_prefix(&["v1"]),
        (Api::Gemini, [first, rest @ ..]) if is_version(first) => Some(rest),
        (Api::Azure, _) => {
            let rest =
                (rest.strip_prefix(&["openai"]).filter(|_| last != "openai")).unwrap_or(rest);
            Some(rest.strip_prefix(&["v1"]).unwrap_or(rest))
        }
        (Api::OpenAi | Api::Gemini | Api::Bedrock | Api::Http, _) => Some(rest),
    }
}

/// The route that a path was probably meant for, and the remedy, if the path only lacks or doubles parts of a prefix or a version.
pub(super) fn near_miss<'a>(
    routes: &'a [Arc<Route>],
    method: &Method,
    path: &[&str],
) -> Option<(&'a Route, String)> {
    let misses = routes.iter().rev().filter_map(|route| {
        let is_of_prefix = |name: &&&str| route.prefix.split('/').any(|it| it == **name);
        let is_of_base = |it: &&&str| is_of_prefix(it) || is_version(it) || **it == "openai";
        let (start, end) = path.split_at(path.iter().take_while(is_of_base).count());
        let remedy = remedy(route, method, start, end)?;
        let pairs = route.prefix.split('/').skip(1).zip(start);
        let leading = pairs.take_while(|(own, sent)| own == *sent).count();
        let shared = (leading, start.iter().filter(is_of_prefix).count());
        Some((shared, &**route, remedy))
    });
    let (_, route, remedy) = misses.max_by_key(|(shared, ..)| *shared)?;
    Some((route, remedy))
}

/// The base URL with which an SDK reaches the default path that ends in `end`. `start` is what it has sent before that.
fn remedy(route: &Route, method: &Method, start: &[&str], end: &[&str]) -> Option<String> {
    let (parent, last) = route.prefix.rsplit_once('/').unwrap_or_default();
    let lacks_version = route.api == Api::Anthropic && !is_version(last);
    let version = lacks_version.then_some("v1");
    let rest = Vec::from_iter(version.into_iter().chain(end.iter().copied()));
    use_of(route, method, &rest)?;
    // The official SDKs of these APIs add a segment themselves, which the caller's base URL then must not have.
    let adds = |name: &str| match route.api {
        Api::Anthropic | Api::Gemini => is_version(name),
        Api::Azure => name == "openai",
        Api::OpenAi | Api::Bedrock | Api::Http => false,
    };
    let has_added = start.last().is_some_and(|it| adds(it));
    let base = match (has_added, lacks_version) {
        (true, _) if adds(last) => parent.to_owned(),
        (false, true) => format!("{}/v1", route.prefix),
        _ => route.prefix.clone(),
    };
    Some(if base.is_empty() {
        "Set the base URL to the gateway's address, without a path".to_owned()
    } else {
        format!("Set the base URL to the gateway's address followed by {base}")
    })
}
