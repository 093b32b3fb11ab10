//! The tables `[[route]]`.

use super::apis::{Apis, Permissions};
use super::keys::{advice, nearest};
use super::quote::quoted;
use super::reach::{warn_of_shadow, warn_of_unused};
use super::reader::{ConfigError, Table, Value};
use super::upstreams::Declared;
use super::{Allowed, Api, Route};
use crate::description::STARTS;
use crate::limits::ROUTE_LABELS_MAX;
use crate::upstream::Upstream;
use http::Method;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admission::LabelName;
use weir_admission::lean::LeanSort as _;

/// Paths that the gateway answers itself.
const PROBES: [&str; 2] = ["/livez", "/readyz"];

/// All routes, with the longest prefix first.
pub(super) fn read(
    top: &Table<'_>,
    declared: &[Declared<'_>],
) -> Result<Vec<Arc<Route>>, ConfigError> {
    let tables = top.or("route", Vec::new(), Value::tables)?;
    if tables.is_empty() {
        return Err(top.place_of("route").error(
            "the file has no [[route]], so the gateway would serve nothing; `weir gateway --print-default-config` prints an example",
        ));
    }
    let (mut routes, apis) = (Vec::<Arc<Route>>::new(), Apis::read(top)?);
    for table in &tables {
        let new = route(table, declared, &apis)?;
        if routes.iter().any(|it| it.prefix == new.prefix) {
            return Err(table.place_of("prefix").error(
                "another route has the same prefix; give each its own, or list all upstreams in one route",
            ));
        }
        routes.push(Arc::new(new));
    }
    for (table, route) in tables.iter().zip(&routes) {
        warn_of_shadow(table, route, &routes);
        warn_of_batches(table, route);
    }
    for upstream in declared {
        warn_of_unused(upstream, &routes);
    }
    routes.lean_sort_by_key(|it| std::cmp::Reverse(it.prefix.len()));
    Ok(routes)
}

/// The calls of OpenAI's batches are checked when their file is uploaded. A shared file may have come in any other way.
fn warn_of_batches(table: &Table<'_>, route: &Route) {
    let allows = |start: &str| route.allows_path(&Method::POST, &format!("{start}batches"));
    if matches!(route.api, Api::OpenAi | Api::Azure)
        && route.seals("previous_response_id")
        && !route.seals("file_id")
        && STARTS.into_iter().any(allows)
    {
        let warning = "files are shared, so a batch may run one whose calls were not checked, and read another tenant's responses; \
                       remove \"file_id\" and the paths of files from `allow`";
        table
            .source
            .warn(&table.place_of("allow"), warning.to_owned());
    }
}

fn route(table: &Table<'_>, declared: &[Declared<'_>], known: &Apis) -> Result<Route, ConfigError> {
    let apis = Api::ALL.map(|it| (it.as_str(), it));
    let hint = format!("to one of {}", Api::ALL.map(Api::as_str).join(", "));
    let api = table.required("api", &hint)?.choice(&apis)?;
    let target = table.required("target", "to a target of the cluster's policy")?;
    let listed = table.required("upstreams", "to a list of the names of upstreams")?;
    let prefix = table.or("prefix", "", prefix)?;
    let mut upstreams = Vec::new();
    for upstream in find_all(listed, declared)? {
        upstreams.push(Arc::new(upstream.for_route(api, prefix)?));
    }
    if upstreams.is_empty() {
        return Err(listed.error("must list the name of an [[upstream]] of this file"));
    }
    let Permissions {
        description,
        allow,
        denied_paths,
    } = known.permissions(table, api)?;
    if api == Api::Http && allow.is_empty() {
        return Err(table.place_of("allow").error(
            "must list the requests that may pass, since api = \"http\" has none by default; write for example [\"GET repos/*\"]",
        ));
    }
    let stateful = table.or("stateful", Vec::new(), |it| {
        stateful(it, &upstreams, declared)
    })?;
    let pin_responses = table.or("pin_responses", None, |it| {
        pin_responses(it, &allow).map(Some)
    })?;
    if matches!(api, Api::Anthropic | Api::Gemini | Api::Http) {
        table.warn_if_set("pin_responses", "this API has no calls to responses");
    }
    let labels = table.or("labels", BTreeMap::new(), |it| labels(it, api))?;
    let settable = table.or("caller_labels", Vec::new(), |it| caller_labels(it, &labels))?;
    let required = table.or("required_labels", Vec::new(), |it| {
        required_labels(it, &settable)
    })?;
    Ok(Route {
        prefix: prefix.to_owned(),
        api,
        target: target.name()?.to_owned(),
        stateful,
        pin_responses,
        upstreams,
        allow,
        denied_paths,
        description,
        secrets: known.secrets.clone(),
        caller_labels: settable,
        required_labels: required,
        read_to_end: table.or("read_to_end", None, |it| it.boolean().map(Some))?,
        labels,
    })
}

/// The upstreams that a list names. One that the file lacks is left out with a warning, so that a table can be commented out
/// during an upstream's outage. A misspelt name is refused.
fn find_all<'d, 'a>(
    list: &Value<'_>,
    declared: &'d [Declared<'a>],
) -> Result<Vec<&'d Declared<'a>>, ConfigError> {
    let (items, mut found) = (list.list(), Vec::<&Declared<'_>>::new());
    let is_listed = |name: &str| items.iter().any(|it| it.text() == Ok(name));
    let names = || declared.iter().map(|it| it.name.as_str());
    for item in &items {
        let name = item.name()?;
        let missing = format!("no [[upstream]] is named {}", quoted(name));
        match declared.iter().find(|it| it.name == name) {
            Some(_) if found.iter().any(|it| it.name == name) => {
                return Err(item.error(format!("lists {} twice; remove one", quoted(name))));
            }
            Some(upstream) => found.push(upstream),
            None if declared.is_empty() => {
                return Err(item.error(format!("{missing}; add one with that name and a url")));
            }
            None if !names().any(is_listed)
                || nearest(name, names().filter(|it| !is_listed(it))).is_some() =>
            {
                let others = names().filter(|it| !is_listed(it));
                return Err(item.error(format!("{missing}; {}", advice(name, others))));
            }
            None => item.warn(format!(
                "{missing}, so the route does without it; add one, or remove the name"
            )),
        }
    }
    Ok(found)
}

/// Those of the list that the route has.
fn stateful(
    list: &Value<'_>,
    upstreams: &[Arc<Upstream>],
    declared: &[Declared<'_>],
) -> Result<Vec<Arc<Upstream>>, ConfigError> {
    let mut found: Vec<Arc<Upstream>> = Vec::new();
    for item in list.list() {
        let name = item.name()?;
        let names = || upstreams.iter().map(|it| it.name.as_str());
        let missing = format!("{} is none of the route's upstreams", quoted(name));
        match upstreams.iter().find(|it| it.name == name) {
            Some(_) if found.iter().any(|it| it.name == name) => {
                return Err(item.error(format!("lists {} twice; remove one", quoted(name))));
            }
            Some(upstream) => found.push(upstream.clone()),
            None if declared.iter().any(|it| it.name == name)
                || nearest(name, names()).is_some() =>
            {
                return Err(item.error(format!("{missing}; {}", advice(name, names()))));
            }
            None => item.warn(format!("{missing}, so it is passed over; add or remove it")),
        }
    }
    let models = |it: &Arc<Upstream>| {
        let listed = it.models.as_ref();
        listed.map(|it| Vec::from_iter(it.keys().cloned()))
    };
    let mut neighbours = found.iter().zip(found.iter().skip(1));
    if neighbours.any(|(one, next)| models(one) != models(next)) {
        list.warn(
            "has upstreams with different models, so some tenants cannot use their files and stored responses with every model; \
             list only upstreams that serve the same models",
        );
    }
    if list.list().is_empty() {
        list.warn(
            "is empty, so calls that depend on a provider's state go to the first upstream; remove it, and set pin_responses = \
             false if calls to responses may go anywhere",
        );
    }
    Ok(found)
}

/// A stored response could not be found again if the call that made it may go anywhere.
fn pin_responses(value: &Value<'_>, allow: &[Allowed]) -> Result<bool, ConfigError> {
    let is_pinned = value.boolean()?;
    let finds_stored = allow.iter().find_map(Allowed::finding_responses);
    match finds_stored.filter(|_| !is_pinned) {
        Some(entry) => Err(value.error(format!(
            "cannot be false while allow has {}, which needs the upstream of an earlier response; remove one of the two",
            quoted(entry)
        ))),
        None => Ok(is_pinned),
    }
}

fn prefix<'a>(value: &Value<'a>) -> Result<&'a str, ConfigError> {
    let prefix = value.text()?.trim_end_matches('/');
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-._~".contains(&it);
    let is_segment = |it: &str| !matches!(it, "" | "." | "..") && it.bytes().all(is_plain);
    let rest = prefix.strip_prefix('/');
    if !prefix.is_empty() && !rest.is_some_and(|it| it.split('/').all(is_segment)) {
        return Err(value.error(
            "must be a path such as \"/openai/v1\": it begins with a slash, and has letters, digits and -._~ between single slashes",
        ));
    }
    if PROBES.contains(&prefix) {
        return Err(value.error("is a path that the gateway answers itself; choose another"));
    }
    Ok(prefix)
}

fn labels(value: &Value<'_>, api: Api) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut labels = BTreeMap::new();
    for (name, item) in value.entries()? {
        let from = match item.check_name(name)? {
            LabelName::TENANT | LabelName::PRIORITY | LabelName::GATEWAY_KEY => "the caller's key",
            LabelName::PROVIDER => "the upstream, which has a key of that name",
            LabelName::MODEL | LabelName::GENERATES if api != Api::Http => "the request",
            _ => {
                labels.insert(name.to_owned(), item.name()?.to_owned());
                continue;
            }
        };
        return Err(item.error(format!("comes from {from}; remove it here")));
    }
    if labels.len() > ROUTE_LABELS_MAX {
        return Err(value.error(format!(
            "may have {ROUTE_LABELS_MAX} labels at most; remove some"
        )));
    }
    Ok(labels)
}

/// The names of the labels that callers may set. They are parts of the names of headers, which have no case.
fn caller_labels(
    value: &Value<'_>,
    fixed: &BTreeMap<String, String>,
) -> Result<Vec<String>, ConfigError> {
    const OWN: [&str; 6] = [
        LabelName::TENANT,
        LabelName::PRIORITY,
        LabelName::PROVIDER,
        LabelName::MODEL,
        LabelName::GENERATES,
        LabelName::GATEWAY_KEY,
    ];
    let mut names: Vec<String> = Vec::new();
    for item in value.list() {
        let name = item.name()?;
        let others = fixed.keys().chain(&names).map(String::as_str);
        if others.chain(OWN).any(|it| it.eq_ignore_ascii_case(name)) {
            return Err(item.error(format!(
                "calls have the label {} already; remove it here",
                quoted(name)
            )));
        }
        if http::HeaderName::try_from(name).is_err() {
            return Err(
                item.error("must fit into the name of a header; use letters, digits, - and _")
            );
        }
        names.push(name.to_owned());
    }
    if fixed.len() + names.len() > ROUTE_LABELS_MAX {
        return Err(value.error(format!(
            "may have {ROUTE_LABELS_MAX} names at most, together with labels; remove some"
        )));
    }
    Ok(names)
}

/// The names of the labels that callers must set, each as `settable` spells it.
fn required_labels(value: &Value<'_>, settable: &[String]) -> Result<Vec<String>, ConfigError> {
    let mut names = Vec::new();
    for item in value.list() {
        let name = item.name()?;
        let Some(listed) = settable.iter().find(|it| it.eq_ignore_ascii_case(name)) else {
            return Err(item.error(format!(
                "callers may not set the label {}; add it to caller_labels too",
                quoted(name)
            )));
        };
        names.push(listed.clone());
    }
    Ok(names)
}
