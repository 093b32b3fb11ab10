//! The upstreams that a call may go to, and its affinity among them.

use super::body::Facts;
use super::endpoint::{Endpoint, Work};
use super::models;
use crate::config::{Api, PolicyUpstreams, Route, Upstream};
use crate::description::PathClass;
use crate::refusal::{Cause, Refusal, quoted};
use http::{HeaderMap, HeaderValue};
use ring::digest::{Context, Digest, SHA256};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admission::limits::UPSTREAMS_PER_ASK_MAX;

/// The headers in which coding agents name their conversation: Claude Code, Codex in both its spellings, and OpenCode.
#[rustfmt::skip]
const SESSION_HEADERS: [&str; 6] = [
    "x-claude-code-session-id", "session-id", "session_id", "x-session-id", "x-session-affinity", "x-opencode-session",
];

/// What routing needs to know beside the request.
#[derive(Clone, Copy, Debug)]
pub struct Routing<'a> {
    pub(crate) tenant: &'a Arc<str>,
    pub(crate) priority: &'a str,
    pub(crate) policy: &'a PolicyUpstreams,
    /// False if the policy is known to have no prices.
    pub(crate) is_priced: bool,
    /// True if one of its limits counts money.
    pub(crate) has_budget: bool,
}

/// Where a call may go.
#[derive(Clone)]
pub(super) struct Choice {
    /// At least one, and no more unless the call is routed.
    pub(super) upstreams: Vec<Arc<Upstream>>,
    pub(super) first: Arc<Upstream>,
    /// True if the call's asks list the upstreams, and its grant names one.
    pub(super) is_routed: bool,
    /// True if the call goes to `first` although its route has others. It lists further ones only to look for its state.
    pub(super) is_pinned: bool,
    /// The upstream that has the tenant's files, if the call is pinned to another because this one lacks its model.
    pub(super) files_at: Option<Arc<Upstream>>,
}

impl Choice {
    /// # Errors
    /// No upstream has the call's model, or the policy lacks all that the call could go to.
    pub(super) fn of(
        route: &Route,
        endpoint: &Endpoint,
        facts: &Facts,
        labels: &BTreeMap<String, String>,
        routing: Option<Routing<'_>>,
    ) -> Result<Choice, Refusal> {
        let model = facts.model.as_deref();
        let routing = routing.filter(|it| it.policy.routes(route));
        let is_list = route.api != Api::Http && model.is_none() && endpoint.is_model_list();
        let pinned = routing.filter(|_| !is_list && is_pinned(route, endpoint, facts));
        let value_of = |label: &str| match label {
            "priority" => routing.map(|it| it.priority),
            "model" => model,
            _ => labels.get(label).map(String::as_str),
        };
        let admits =
            |upstream: &Upstream| routing.is_none_or(|it| it.policy.admits(upstream, &value_of));
        if let Some(upstream) = &facts.state_at {
            return Choice::with_state_at(route, upstream, model, routing);
        }
        let upstreams = match routing {
            Some(routing) if is_list => {
                listers(&candidates(route, facts, false, &admits, routing)?)
            }
            Some(routing) => candidates(route, facts, pinned.is_some(), &admits, routing)?,
            None if is_list => Vec::from_iter(listers(&route.upstreams).into_iter().take(1)),
            None => {
                let has_state = facts.uses_shared_state
                    || (endpoint.work == Work::Responses && route.pin_responses != Some(false));
                let named = route
                    .stateful
                    .first()
                    .filter(|it| has_state && route.serves(it, model));
                let usual = || route.upstream_for(model).map(|it| it.0);
                Vec::from_iter(named.or_else(usual).cloned())
            }
        };
        let first = upstreams.first().cloned();
        let first = first.ok_or_else(|| models::not_served(model.unwrap_or_default()))?;
        let files_at =
            pinned.and_then(|it| keepers(route, it.tenant).into_iter().find(|it| admits(it)));
        Ok(Choice {
            is_pinned: pinned.is_some() && route.upstreams.len() > 1,
            files_at: files_at.filter(|it| it.name != first.name).cloned(),
            first,
            upstreams,
            is_routed: routing.is_some(),
        })
    }

    /// The choice of a call that refers to the tenant's state at this upstream.
    fn with_state_at(
        route: &Route,
        upstream: &Arc<Upstream>,
        model: Option<&str>,
        routing: Option<Routing<'_>>,
    ) -> Result<Choice, Refusal> {
        if !route.serves(upstream, model)
            || routing.is_some_and(|it| it.policy.rules_out(upstream, model))
        {
            return Err(Refusal::malformed(format!(
                "the call refers to state at the upstream {:?}, which does not serve its model. Use the model with which that was \
                 made, or send its content",
                upstream.name
            )));
        }
        if routing.is_some_and(|it| !it.policy.has(upstream)) {
            return Err(lacking(route, upstream));
        }
        Ok(Choice {
            upstreams: vec![upstream.clone()],
            first: upstream.clone(),
            is_routed: routing.is_some(),
            is_pinned: route.upstreams.len() > 1,
            files_at: None,
        })
    }
}

/// The upstreams to ask for the list of models. One that has `models` would also list those which the route does not send to it.
fn listers(upstreams: &[Arc<Upstream>]) -> Vec<Arc<Upstream>> {
    let has_open = upstreams.iter().any(|it| it.models.is_none());
    let fitting = upstreams
        .iter()
        .filter(|it| !has_open || it.models.is_none());
    fitting.cloned().collect()
}

/// True if a routed call uses shared state at the provider, or makes some that no seal will lead a later call to.
fn is_pinned(route: &Route, endpoint: &Endpoint, facts: &Facts) -> bool {
    if route.api == Api::Http {
        return !route.stateful.is_empty();
    }
    let makes_state = match endpoint.work {
        Work::Responses => route.pin_responses.unwrap_or_else(|| {
            let is_shared = route
                .allow
                .iter()
                .any(|it| it.finding_responses().is_some());
            let is_stored = facts.is_false("store") != Some(true);
            route.allows_field("container") || (is_stored && (is_shared || route.secrets.is_none()))
        }),
        Work::Chat => route.allows_field("audio"),
        Work::Messages => route.allows_field("container") || route.allows_field("thread"),
        Work::Other => {
            let is_stored =
                endpoint.ends_with("interactions") && !route.seals("previous_interaction_id");
            let class = endpoint.entry.as_ref().map(|it| &it.class);
            is_stored || !matches!(class, Some(PathClass::Billed | PathClass::Free))
        }
        Work::Completions | Work::GenerateContent | Work::Converse | Work::Invoke | Work::Reads => {
            false
        }
    };
    let is_free = (endpoint.entry.as_ref()).is_some_and(|it| it.class == PathClass::Free);
    makes_state || facts.uses_shared_state || (facts.model.is_none() && !is_free)
}

/// The upstreams that keep state, with the tenant's own first. By rendezvous hashing, the order of `stateful` does not matter, and
/// a change moves only the tenants that it has to.
fn keepers<'r>(route: &'r Route, tenant: &str) -> Vec<&'r Arc<Upstream>> {
    if route.stateful.is_empty() {
        return Vec::from_iter(route.upstreams.first());
    }
    let mut keepers = Vec::from_iter(&route.stateful);
    keepers.sort_by_cached_key(|it| {
        let rank = digest([tenant.as_bytes(), it.name.as_bytes()]);
        Reverse(rank.as_ref().to_vec())
    });
    keepers
}

/// The upstreams of a routed call. It is empty if the file gives the model to none. `admits` says whether an upstream's `only`
/// lets the call in.
fn candidates(
    route: &Route,
    facts: &Facts,
    is_pinned: bool,
    admits: &dyn Fn(&Upstream) -> bool,
    Routing { tenant, policy, .. }: Routing<'_>,
) -> Result<Vec<Arc<Upstream>>, Refusal> {
    let model = facts.model.as_deref();
    let serves = |it: &&Arc<Upstream>| route.serves(it, model) && !policy.rules_out(it, model);
    let mut serving = Vec::from_iter(route.upstreams.iter().filter(serves));
    if is_pinned {
        // If none admits the call, the cluster's refusal says why.
        if serving.iter().any(|it| policy.has(it) && admits(it)) {
            serving.retain(|it| admits(it));
        }
        let fitting = serving.clone();
        let fits = |it: &&Arc<Upstream>| fitting.iter().any(|other| other.name == it.name);
        let mut named = keepers(route, tenant).into_iter().filter(fits);
        let own = named.next();
        let usual = route.upstream_for(model).map(|it| it.0).filter(fits);
        serving = Vec::from_iter(own.or(usual).or(serving.first().copied()));
        // The state may have been made with a model that the tenant's upstream lacks, or under another list.
        let is_about_stored = model.is_none() && route.api != Api::Http;
        if (facts.uses_shared_state || facts.is_signed || is_about_stored)
            && own.is_some_and(|it| policy.has(it))
        {
            serving.extend(named);
        }
    }
    let known = serving.iter().copied().filter(|it| policy.has(it));
    let known = Vec::from_iter(known.take(UPSTREAMS_PER_ASK_MAX).cloned());
    let target = quoted(&route.target);
    match serving.first() {
        Some(upstream) if known.is_empty() => Err(lacking(route, upstream)),
        None if route.upstream_for(model).is_some() => {
            let message = format!(
                "the policy of the target {target} gives the model {} to no upstream of this route. The gateway's operator can add \
                 it to the `models` of a [[target.upstream]]",
                quoted(model.unwrap_or_default())
            );
            Err(Refusal::new(Cause::NoRoute, message))
        }
        Some(_) | None => Ok(known),
    }
}

fn lacking(route: &Route, upstream: &Upstream) -> Refusal {
    let (name, target) = (quoted(&upstream.name), quoted(&route.target));
    let message = format!(
        "the call needs the upstream {name}, which the policy of the target {target} lacks. Your key is not at fault; the \
         gateway's operator has to add a [[target.upstream]] with name = {name}"
    );
    Refusal::new(Cause::Misconfigured, message)
}

/// A digest of the call's conversation, if that can be told. It has the tenant in it, so that no caller can aim at another's cache.
pub(super) fn affinity(
    tenant: &str,
    work: Work,
    headers: &HeaderMap,
    facts: &Facts,
    body: &[u8],
) -> Option<Digest> {
    let (opening, mut parts) = (&facts.opening, vec![tenant.as_bytes()]);
    match session(headers, facts, body) {
        Some(name) => parts.push(name),
        // Only a model that answers keeps its prompt.
        None if matches!(work, Work::Reads | Work::Other) || opening.texts.is_empty() => {
            return None;
        }
        None => parts.extend(opening.texts.iter().filter_map(|it| body.get(it.clone()))),
    }
    Some(digest(parts))
}

/// The caller's own name for the call's conversation.
fn session<'a>(headers: &'a HeaderMap, facts: &Facts, body: &'a [u8]) -> Option<&'a [u8]> {
    let header = |name: &str| -> Option<&'a [u8]> {
        let value = headers.get(name).map(HeaderValue::as_bytes);
        value.filter(|it| !it.is_empty())
    };
    header("x-weir-session")
        .or_else(|| body.get(facts.opening.cache_key.clone()?))
        .or_else(|| SESSION_HEADERS.into_iter().find_map(header))
        .or_else(|| body.get(facts.opening.session.clone()?))
}

/// A number for one conversation with one model. An `affinity` may stand for several, as for all conversations of one session.
pub(super) fn conversation(
    affinity: &Digest,
    route: &Route,
    headers: &HeaderMap,
    facts: &Facts,
    body: &[u8],
) -> u64 {
    let model = facts.model.as_deref().unwrap_or_default();
    let mut parts: Vec<&[u8]> = vec![affinity.as_ref(), route.prefix.as_bytes(), model.as_bytes()];
    // Otherwise the affinity has these texts in it.
    if session(headers, facts, body).is_some() {
        let texts = facts.opening.texts.iter();
        parts.extend(texts.filter_map(|it| body.get(it.clone())));
    }
    let whole = digest(parts);
    let start = whole.as_ref().first_chunk::<8>();
    start.map_or(0, |it| u64::from_be_bytes(*it))
}

/// It must be the same in all gateways and all their versions, or tenants would lose their state.
fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    context.finish()
}
