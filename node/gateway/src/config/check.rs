//! Compares the file with a running cluster.
//!
//! Whether a call would be refused is left to the cluster: it is asked to explain one, which changes nothing. So aliases, dates
//! and patterns in prices count exactly as they will for callers.

use super::{Api, Config, PolicyUpstreams, Route, Upstream};
use crate::call::Outline;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{IntoTree as _, Tree as _};
use weir_admission::{DimensionName, LabelName};
use weir_client::{Client, Error, wire};
use weir_provider::Profiles;
use weir_text::plural::quoted;

/// The feature level from which a cluster has the keys of callers.
const KEYS_LEVEL: u32 = 5;
/// The policy's `provider` with which each call's label names the profile.
const ANY: &str = "any";

/// How a file differs from its cluster. Each text has its remedy.
#[derive(Debug)]
pub struct Comparison {
    /// What keeps calls from going as the file says.
    pub disagreements: Vec<String>,
    /// What may be meant as it is.
    pub warnings: Vec<String>,
}

impl Config {
    /// Compares the file with the cluster. `client` has the gateway's own credentials.
    ///
    /// # Errors
    /// The cluster does not answer, or does not know the gateway's credential.
    pub async fn check(&self, client: &Client) -> Result<Comparison, Error> {
        let who = client.who_am_i().await?;
        let level = client.routes().await?.feature_level;
        let is_local = self.listen.ip().to_canonical().is_loopback();
        let mut findings = of_access(&who, level, is_local);
        let principal = who.principal.filter(|_| who.enabled).unwrap_or_default();
        let mut warnings = BTreeSet::new();
        for route in &self.routes {
            let target = &route.target;
            let found = match client.get_target(target).await {
                Ok(found) => {
                    let policy = found.policy.unwrap_or_default();
                    warnings.extend(PolicyUpstreams::of(&policy).unlisted(target, &self.routes));
                    warnings.extend(Outline::of(&policy).unnamed_members(route));
                    let mut found = of_policy(route, &policy);
                    found.extend(of_calls(client, route, &policy, &principal).await?);
                    found
                }
                Err(Error::TargetUnknown { .. }) => vec![
                    "does not exist; add it with `weir ctl apply`, or name one that `weir ctl targets` lists".to_owned(),
                ],
                Err(Error::Denied { message }) => vec![format!(
                    "is not open to the gateway ({message}); add it with `weir ctl access set {} --targets`",
                    principal.name
                )],
                Err(error) => return Err(error),
            };
            findings.extend(found.iter().map(|it| route.about_target(it)));
        }
        Ok(Comparison {
            disagreements: findings,
            warnings: Vec::from_iter(warnings),
        })
    }
}

/// What is wrong with a cluster at this feature level, and the remedy; `None` if the level will do.
pub(crate) fn of_level(level: u32) -> Option<String> {
    (level < KEYS_LEVEL).then(|| {
        format!(
            "the cluster is below feature level {KEYS_LEVEL}, so it has no keys for callers; upgrade all nodes, and run `weir ctl upgrade`"
        )
    })
}

/// What keeps the gateway from judging its callers' keys, or from asking for them.
pub(super) fn of_access(who: &wire::WhoAmIResponse, level: u32, is_local: bool) -> Vec<String> {
    let mut findings = Vec::from_iter(of_level(level));
    if !who.enabled && !is_local {
        findings.push(
            "access control is off, so a gateway that listens beyond loopback refuses all calls; give the gateway a principal with the role \
             client, and run `weir ctl access enable`"
                .to_owned(),
        );
    }
    let Some(principal) = &who.principal else {
        return findings;
    };
    let mut lacks = |problem: &str, flags: &str| {
        let name = &principal.name;
        findings.push(format!(
            "the gateway's principal {name:?} {problem}; give the gateway another, or run `weir ctl access set {name} {flags}`"
        ));
    };
    if !principal.roles().any(|it| it == wire::Role::Client) {
        lacks(
            "lacks the role client, so it cannot ask for calls",
            "--roles client",
        );
    }
    if !principal.bound_tenant.is_empty() {
        let problem = if principal.trusted {
            "is bound to a tenant, so all callers would count as that one"
        } else {
            "is confined to a tenant, so it may not look up callers' keys"
        };
        lacks(problem, "--tenants '*'");
    }
    findings
}

/// Where a policy would read an upstream's answers wrongly, or does not know the upstream, or gives it no calls.
pub(super) fn of_policy(route: &Route, policy: &wire::Policy) -> Vec<String> {
    let (profiles, upstreams) = (Profiles::built_in(), PolicyUpstreams::of(policy));
    let mut findings = upstreams.disagreements(route);
    if upstreams.routes(route) {
        return findings;
    }
    let scoped = policy.scoped_limits.iter().map(|it| &it.only);
    let named = scoped.filter_map(|only| only.get(LabelName::PROVIDER));
    let named = BTreeSet::of(named.flat_map(|it| &it.names).map(String::as_str));
    for upstream in &route.upstreams {
        let (name, label) = (&upstream.name, upstream.provider.as_str());
        if let Some(fixed) = policy.provider.as_deref().filter(|it| *it != ANY)
            && let (Some(_), Some(own)) = (profiles.get(fixed), profiles.find(label))
            && own.name() != fixed
        {
            findings.push(format!(
                "reads all answers with the profile {fixed:?}, but the upstream {name:?} needs {:?}; set provider = \"any\" in its policy",
                own.name()
            ));
        }
        if name != label && named.contains(name.as_str()) && !named.contains(label) {
            findings.push(format!(
                "has a limit only for the provider {name:?}, but that upstream's calls have the label {label:?}; write this in the \
                 limit's `only`"
            ));
        }
        let has_limits = policy.provider.is_some()
            || !policy.limits.is_empty()
            || (policy.scoped_limits.iter()).any(|it| !it.only.contains_key(LabelName::PROVIDER));
        let fits =
            |it: &&str| (it.strip_suffix('*')).map_or(*it == label, |it| label.starts_with(it));
        if !has_limits && !named.iter().any(fits) {
            findings.push(format!(
                "has no limit for the upstream {name:?}, only for the providers {}; add one for {label:?}",
                quoted(named.iter().copied())
            ));
        }
    }
    findings
}

/// The calls of a route that the cluster would refuse as malformed.
async fn of_calls(
    client: &Client,
    route: &Route,
    policy: &wire::Policy,
    principal: &wire::Principal,
) -> Result<Vec<String>, Error> {
    let (mut findings, counted) = (Vec::new(), Outline::of(policy));
    let needed = match route.api {
        Api::Http => &[DimensionName::REQUESTS][..],
        Api::OpenAi | Api::Azure | Api::Anthropic | Api::Gemini | Api::Bedrock => {
            &DimensionName::OF_PROVIDERS[..]
        }
    };
    let known = Vec::from_iter(needed.iter().copied().filter(|it| counted.counts(it)));
    if known.is_empty() {
        findings.push(format!(
            "counts none of {}, so it refuses this route's calls; set provider = \"any\" in its policy, or add a limit for one",
            quoted(needed.iter().copied())
        ));
        return Ok(findings);
    }
    let mut priorities = policy.priorities.iter().map(|it| &it.name);
    let may_name =
        |it: &&String| principal.priorities.is_empty() || principal.priorities.contains(it);
    let tenant = principal.tenants.first().map(|it| it.trim_end_matches('*'));
    let request = wire::ExplainRequest {
        target: route.target.clone(),
        tenant: tenant
            .filter(|it| !it.is_empty())
            .unwrap_or("anonymous")
            .to_owned(),
        priority: priorities.find(may_name).cloned().unwrap_or_default(),
        cost: known.into_iter().map(|it| (it.to_owned(), 1)).into_tree(),
        ..wire::ExplainRequest::default()
    };
    for (what, labels) in priced_calls(route, policy) {
        let labels = labels.into_iter().collect();
        let request = wire::ExplainRequest {
            labels,
            ..request.clone()
        };
        match client.explain(request).await {
            Ok(_) => {}
            Err(Error::Invalid { message } | Error::Denied { message }) => {
                findings.push(format!("refuses calls to {what}: {message}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(findings)
}

/// A description and the labels of one call for each value of the priced label that the file tells, at each upstream that it
/// may go to. A call with an upstream's name as its label `provider` has that upstream's prices.
pub(super) fn priced_calls(
    route: &Route,
    policy: &wire::Policy,
) -> Vec<(String, BTreeMap<String, String>)> {
    let of_upstreams = policy.upstreams.iter().flat_map(|it| it.prices.keys());
    let Some(priced) = policy.prices.keys().chain(of_upstreams).next() else {
        return Vec::new();
    };
    let upstreams = PolicyUpstreams::of(policy);
    let is_routed = upstreams.routes(route);
    let usable = route
        .upstreams
        .iter()
        .filter(|it| !is_routed || upstreams.has(it));
    let call = |upstream: &Upstream, model: Option<&str>| {
        let mut labels = route.labels.clone();
        let provider = if is_routed {
            &upstream.name
        } else {
            &upstream.provider
        };
        labels.insert(LabelName::PROVIDER.to_owned(), provider.clone());
        labels.extend(model.map(|it| (LabelName::MODEL.to_owned(), it.to_owned())));
        let model = model
            .map(|it| format!("the model {it:?} at "))
            .unwrap_or_default();
        (format!("{model}the upstream {:?}", upstream.name), labels)
    };
    let is_by_model = priced == LabelName::MODEL && route.api != Api::Http;
    if is_by_model && is_routed {
        let models = BTreeSet::of(route.models().chain(upstreams.models()));
        let pairs = usable.flat_map(|upstream| models.iter().map(move |it| (upstream, Some(*it))));
        let served = pairs
            .filter(|(it, model)| route.serves(it, *model) && !upstreams.rules_out(it, *model));
        served.map(|(it, model)| call(it, model)).collect()
    } else if is_by_model {
        let of_model = |model| Some(call(route.upstream_for(Some(model))?.0, Some(model)));
        route.models().filter_map(of_model).collect()
    } else if route.caller_labels.contains(priced) {
        Vec::new()
    } else {
        usable.map(|it| call(it, None)).collect()
    }
}
