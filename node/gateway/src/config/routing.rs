//! The upstreams of a target's policy, and where a route disagrees with them.
//!
//! The file has an upstream's URL and key, and the policy says which calls it gets. Only the name connects the two, and they are
//! changed at different times. So `--check` and a running gateway both compare them, with the same words.

use super::{Api, Route, Upstream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_admission::LabelValue;
use weir_admission::lean::{IntoTree as _, Tree as _};
use weir_admission::limits::UPSTREAMS_PER_ASK_MAX;
use weir_client::wire;
use weir_proto::spelling::composed;
use weir_provider::Profiles;
use weir_text::plural::quoted;

/// What a policy says of each of its upstreams, by name. Names are composed, because the two files may spell them differently.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PolicyUpstreams(BTreeMap<String, Entry>);

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    profile: Option<String>,
    spill_after_us: u64,
    /// Empty if it serves all.
    models: Vec<LabelValue>,
    /// The values that a call must have, by label or for `priority`.
    only: Vec<(String, Vec<LabelValue>)>,
}

/// The last two labels of a host's name, which tell one provider from another. Addresses and short names are of one's own.
fn domain(host: &str) -> Option<(&str, &str)> {
    let mut labels = host.rsplit('.');
    labels
        .next()
        .filter(|it| it.starts_with(char::is_alphabetic))
        .zip(labels.next())
}

impl PolicyUpstreams {
    pub(crate) fn of(policy: &wire::Policy) -> PolicyUpstreams {
        let entries = policy.upstreams.iter().map(|upstream| {
            let models = upstream
                .models
                .iter()
                .map(|it| LabelValue::new(&composed(it)));
            let only = upstream.only.iter().map(|(label, values)| {
                let values = values.names.iter().map(|it| LabelValue::new(&composed(it)));
                (
                    composed(label).into_owned(),
                    Vec::from_iter(values.flatten()),
                )
            });
            let entry = Entry {
                profile: upstream.profile.clone(),
                spill_after_us: upstream.spill_after_us,
                models: models.flatten().collect(),
                only: only.collect(),
            };
            (composed(&upstream.name).into_owned(), entry)
        });
        PolicyUpstreams(entries.into_tree())
    }

    fn entry(&self, upstream: &Upstream) -> Option<&Entry> {
        self.0.get(&*composed(&upstream.name))
    }

    pub(crate) fn has(&self, upstream: &Upstream) -> bool {
        self.entry(upstream).is_some()
    }

    /// True if nothing suggests that two upstreams treat a request for this model differently.
    pub(crate) fn are_twins(&self, one: &Upstream, other: &Upstream, model: Option<&str>) -> bool {
        let role = |upstream| {
            self.entry(upstream)
                .map(|it| (&it.profile, it.spill_after_us))
        };
        role(one) == role(other)
            && one.own_name(model) == other.own_name(model)
            && one.adaptation == other.adaptation
            && one.url.host().map(domain) == other.url.host().map(domain)
    }

    /// True if the route's calls are routed. One with none of the policy's upstreams goes on as before, so that giving a target
    /// upstreams does not stop its other routes.
    pub(crate) fn routes(&self, route: &Route) -> bool {
        route.upstreams.iter().any(|it| self.has(it))
    }

    /// True if the policy has the upstream, and does not give it this model.
    pub(crate) fn rules_out(&self, upstream: &Upstream, model: Option<&str>) -> bool {
        let both = self.entry(upstream).zip(model.map(composed));
        both.is_some_and(|(entry, model)| {
            !entry.models.is_empty() && !entry.models.iter().any(|it| it.matches(&model))
        })
    }

    /// False if the upstream's `only` keeps out a call. `value_of` gives the call's value of a label, or its `priority`.
    pub(crate) fn admits<'v>(
        &self,
        upstream: &Upstream,
        value_of: &dyn Fn(&str) -> Option<&'v str>,
    ) -> bool {
        let mut only = self.entry(upstream).into_iter().flat_map(|it| &it.only);
        only.all(|(label, values)| {
            let own = value_of(label).map(composed);
            own.is_some_and(|own| values.iter().any(|it| it.matches(&own)))
        })
    }

    /// Where the route disagrees with the policy, each with its remedy. The texts continue [`Route::about_target`].
    pub(crate) fn disagreements(&self, route: &Route) -> Vec<String> {
        if self.0.is_empty() {
            return unreachable_without_routing(route);
        }
        let known = quoted(self.0.keys().map(String::as_str));
        if !self.routes(route) {
            let own = quoted(route.upstreams.iter().map(|it| it.name.as_str()));
            return vec![format!(
                "has the upstreams {known}, and none of the route's, so its calls are not routed; add a [[target.upstream]] for \
                 {own} to the policy, or use the policy's names in the file"
            )];
        }
        let mut findings = Vec::new();
        for upstream in &route.upstreams {
            let name = &upstream.name;
            match self.entry(upstream) {
                Some(entry) => {
                    findings.extend(of_profile(upstream, entry));
                    findings.extend(self.of_models(route, upstream, entry));
                }
                None => findings.push(format!(
                    "has no upstream {name:?}, which therefore gets no calls; add a [[target.upstream]] with name = {name:?} to \
                     the policy, or give it one of the names {known} in the file"
                )),
            }
        }
        let models = route.models().map(Some).chain([None]);
        let most = models.map(|model| {
            let upstreams = route.upstreams.iter().filter(|it| self.has(it));
            let serves = |it: &&Arc<Upstream>| match model {
                Some(_) => route.serves(it, model) && !self.rules_out(it, model),
                None => it.models.is_none(),
            };
            upstreams.filter(serves).count()
        });
        if most.max() > Some(UPSTREAMS_PER_ASK_MAX) {
            findings.push(format!(
                "chooses among the first {UPSTREAMS_PER_ASK_MAX} upstreams of a model, and the route has more; give the others a \
                 route of their own, or list each upstream's models in the file"
            ));
        }
        findings
    }

    /// The models that only one of the two gives to an upstream.
    fn of_models(&self, route: &Route, upstream: &Upstream, entry: &Entry) -> Vec<String> {
        let (name, mut findings) = (&upstream.name, Vec::new());
        let Some(listed) = upstream.models.as_ref().filter(|_| route.api != Api::Http) else {
            return findings;
        };
        for model in listed.keys().map(String::as_str) {
            if self.rules_out(upstream, Some(model)) {
                findings.push(format!(
                    "does not give the model {model:?} to the upstream {name:?}; add it to that upstream's models in the policy, or \
                     remove it in the file"
                ));
            }
        }
        for wanted in entry.models.iter().filter(|_| route.upstreams.len() > 1) {
            if !listed.keys().any(|it| wanted.matches(&composed(it))) {
                findings.push(format!(
                    "gives the model {:?} to the upstream {name:?}, which lacks it in the file; add it to that upstream's models \
                     there, or remove it in the policy",
                    wanted.as_str()
                ));
            }
        }
        findings
    }

    /// The models that the policy names in full.
    pub(super) fn models(&self) -> impl Iterator<Item = &str> {
        let all = self.0.values().flat_map(|it| &it.models);
        all.filter(|it| it.pattern_prefix().is_none())
            .map(|it| it.as_str())
    }

    /// A warning of the policy's upstreams that none of a gateway's routes to that target lists. That need be no mistake, since
    /// other callers may reach them.
    pub(crate) fn unlisted(&self, target: &str, routes: &[Arc<Route>]) -> Option<String> {
        let routes = routes.iter().filter(|it| it.target == target);
        let listed = BTreeSet::of(
            routes
                .flat_map(|it| &it.upstreams)
                .map(|it| composed(&it.name)),
        );
        let unlisted = self.0.keys().filter(|it| !listed.contains(it.as_str()));
        let unlisted = Vec::from_iter(unlisted.map(String::as_str));
        (!unlisted.is_empty()).then(|| {
            format!(
                "the target {target:?} has upstreams that no route lists, so this gateway sends them nothing: {}; to use one, add \
                 an [[upstream]] of that name to the file, and list it in a route",
                quoted(unlisted.iter().copied())
            )
        })
    }
}

/// A routed call's label `provider` is its upstream's name, so only the policy can tell a node which profile the file has found.
fn of_profile(upstream: &Upstream, entry: &Entry) -> Option<String> {
    let (profiles, name) = (Profiles::built_in(), upstream.name.as_str());
    let needed = match profiles.find(&upstream.provider) {
        Some(profile) => profile.name(),
        None if upstream.provider != name => upstream.provider.as_str(),
        None => return None,
    };
    let used = match entry.profile.as_deref() {
        // A profile that is not built in is the operator's own choice.
        Some(stated) => profiles.get(stated)?.name(),
        None => profiles.for_label(Some(name)).name(),
    };
    (used != needed).then(|| {
        format!(
            "reads the answers of the upstream {name:?} with the profile {used:?}, but it needs {needed:?}; set profile = \
             {needed:?} for it in the policy, or provider = {used:?} in the file"
        )
    })
}

/// The upstreams and models from which an earlier upstream takes all calls, as long as the policy has no upstreams.
fn unreachable_without_routing(route: &Route) -> Vec<String> {
    let mut findings = Vec::new();
    let mut note = |problem: String, remedy: &str| {
        findings.push(format!(
            "has no upstreams, so {problem}; add a [[target.upstream]] for each of the route's to the policy, or {remedy}"
        ));
    };
    let is_at = |found: Option<&Arc<Upstream>>, it: &Arc<Upstream>| {
        found.is_some_and(|found| Arc::ptr_eq(found, it))
    };
    for upstream in &route.upstreams {
        let name = &upstream.name;
        let is_default = is_at(route.upstream_for(None).map(|it| it.0), upstream);
        if route
            .stateful
            .iter()
            .skip(1)
            .any(|it| Arc::ptr_eq(it, upstream))
        {
            note(
                format!("only the first of stateful gets calls with state, and not {name:?}"),
                "remove it from stateful",
            );
        }
        if route.api == Api::Http {
            if !is_default {
                note(
                    format!("{name:?} never gets a call"),
                    "give it a route of its own",
                );
            }
            continue;
        }
        if is_at(route.stateful.first(), upstream) {
            continue;
        }
        for model in upstream.models.iter().flat_map(BTreeMap::keys) {
            if !is_at(
                route.upstream_for(Some(model.as_str())).map(|it| it.0),
                upstream,
            ) {
                let problem = format!(
                    "{name:?} never gets the model {model:?}, which an earlier upstream lists too"
                );
                note(problem, "remove the model from one of the two");
            }
        }
        if upstream.models.is_none() && !is_default && !is_at(route.upstream_for_others(), upstream)
        {
            let problem =
                format!("{name:?} never gets a call, since an earlier upstream serves all models");
            note(problem, "give one of the two models");
        }
    }
    findings
}
