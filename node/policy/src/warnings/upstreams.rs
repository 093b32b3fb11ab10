//! What is probably a mistake in a policy with upstreams. Whether a `profile` exists is known only to the nodes.

use super::provider::{HOSTED_MODELS, misnamed, pinned};
use super::{names, prices, that_hold, with_names_of};
use crate::prices::{PriceList, Priced};
use crate::upstream::{about, priced_label, upstream_prices};
use crate::write::key;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::Tree as _;
use weir_admission::limits::AFFINITY_WAIT_DEFAULT;
use weir_admission::{LabelName, LabelValue};
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;
use weir_text::plural::quoted;

/// A sentence for each likely mistake. `dimensions` are those of the policy.
pub(super) fn of(policy: &wire::Policy, dimensions: &BTreeSet<&str>) -> Vec<String> {
    let mut warnings = without_effect(&policy.upstreams, policy.affinity_wait_us);
    warnings.extend(unserved_priorities(policy));
    let mut by_spelling = BTreeMap::new();
    for upstream in &policy.upstreams {
        let name = &upstream.name;
        let twin = by_spelling.insert(name.to_lowercase(), name);
        let mut own = Vec::from_iter(twin.filter(|it| *it != name).map(|twin| {
            format!("its name differs from {twin:?} only in case; if they share a quota, keep one of the two")
        }));
        own.extend(missing_profile(upstream));
        own.extend(models(upstream, policy));
        own.extend(limits(upstream));
        let priced = upstream_prices(upstream);
        own.extend(prices::of(&priced, dimensions));
        own.extend(names::of_policy(&priced));
        warnings.extend(own.iter().map(|it| about(upstream, it)));
    }
    warnings
}

/// A sentence for each mistake in the prices of upstreams that only people make, and for prices that no routed call can pay. A
/// table has many of the latter, so the policy must not have the entries of `prices_from` yet.
pub(super) fn of_typed_prices(policy: &wire::Policy) -> Vec<String> {
    let remedy = "no upstream serves this model, so calls for it that list upstreams are refused; add it to an upstream's \
                  models, or remove its prices";
    let mut warnings = Vec::from_iter(unserved_prices(policy, &policy.upstreams, remedy));
    for upstream in &policy.upstreams {
        let priced = upstream_prices(upstream);
        let remedy = "it does not serve this model; add it to its models, or remove these prices";
        let mut own = prices::of_typed(&priced);
        own.extend(unserved_prices(
            &priced,
            std::slice::from_ref(upstream),
            remedy,
        ));
        warnings.extend(own.iter().map(|it| about(upstream, it)));
    }
    warnings
}

/// A warning for each provider in a limit's `only` that is none of the policy's upstreams, if it has any.
pub(super) fn unknown_providers(limit: &wire::ScopedLimit, policy: &wire::Policy) -> Vec<String> {
    let known = || policy.upstreams.iter().map(|it| it.name.as_str());
    let listed = limit.only.get(LabelName::PROVIDER);
    let listed = listed.filter(|_| !policy.upstreams.is_empty()).into_iter();
    let unknown =
        (listed.flat_map(|it| &it.names)).filter(|it| !known().any(|name| selects(it, name)));
    Vec::from_iter(unknown.map(|provider| {
        format!(
            "provider {provider:?} is no upstream, so no routed call counts under that name; the upstreams are {}",
            quoted(known())
        )
    }))
}

fn without_effect(upstreams: &[wire::Upstream], affinity_wait_us: Option<u64>) -> Vec<String> {
    let waits = BTreeSet::of(upstreams.iter().map(|it| it.spill_after_us));
    let waits_for_home = affinity_wait_us.is_some_and(|it| it > AFFINITY_WAIT_DEFAULT);
    that_hold([
        (
            waits.len() == 1 && !waits.contains(&0),
            "spill_after has no effect, since no upstream has another; remove it from those that should get calls first",
        ),
        (
            upstreams.len() == 1 && waits_for_home,
            "affinity_wait has no effect with a single upstream",
        ),
    ])
}

fn unserved_priorities(policy: &wire::Policy) -> Vec<String> {
    let lets_in = |upstream: &wire::Upstream, priority: &str| {
        let listed = upstream.only.get(LabelName::PRIORITY);
        listed.is_none_or(|it| {
            it.names
                .iter()
                .any(|name| composed(name) == composed(priority))
        })
    };
    let upstreams = &policy.upstreams;
    let names = policy.priorities.iter().map(|it| it.name.as_str());
    let unserved =
        names.filter(|name| !upstreams.is_empty() && !upstreams.iter().any(|it| lets_in(it, name)));
    Vec::from_iter(unserved.map(|name| {
        format!("no upstream serves the priority {name:?}, so its routed calls are refused; add it to an upstream's only")
    }))
}

/// The warning about a name such as `azure-east`, which tells people its provider, but stands for no profile.
fn missing_profile(upstream: &wire::Upstream) -> Option<String> {
    let name = upstream.name.to_lowercase();
    // A profile may list a host.
    let may_stand_for_one = name.contains(['.', ':']) || HOSTED_MODELS.contains(&name.as_str());
    let mut words = name.split(|it: char| !it.is_alphabetic());
    let meant = words.find(|it| HOSTED_MODELS.contains(it))?;
    (upstream.profile.is_none() && !may_stand_for_one).then(|| {
        format!(
            "its responses are read by the profile \"http\", unless the nodes have one of this very name; add profile = {meant:?}"
        )
    })
}

/// What keeps an upstream from getting the calls for the models that it is meant to serve.
fn models(upstream: &wire::Upstream, policy: &wire::Policy) -> Vec<String> {
    let label = priced_label(policy);
    if let Some(label) = label.filter(|_| policy.prices.is_empty() && upstream.prices.is_empty()) {
        return vec![format!(
            "it gets no calls, since other upstreams have prices, but neither it nor the target has; add some, or \
             prices.{}.\"*\" = {{}} if it is free",
            key(label)
        )];
    }
    let is_by_model = label.is_some_and(|it| it == LabelName::MODEL) && !upstream.models.is_empty();
    let priced = is_by_model.then(|| names::priced_at(policy, std::slice::from_ref(upstream)));
    let of_models = upstream.models.iter().filter_map(|model| {
        let joined = (model.contains(',')).then(|| {
            format!("{model:?} in models is one name; for several, write a list such as [\"large\", \"small\"]")
        });
        (joined.or_else(|| names::inner_star("models", model)))
            .or_else(|| names::unpriced(LabelName::MODEL, model, priced.as_ref()?))
    });
    let selected = upstream.only.values().flat_map(|it| &it.names);
    Vec::from_iter(of_models.chain(selected.filter_map(|it| names::inner_star("only", it))))
}

fn limits(upstream: &wire::Upstream) -> Vec<String> {
    let mut warnings = Vec::new();
    for limit in &upstream.provider_limits {
        // Whether a model has a price is said of the upstream's models.
        let mut own = names::of_limit(&with_names_of(limit), true, &wire::Policy::default());
        own.extend(misnamed(&limit.dimension).into_iter().chain(pinned(limit)));
        let selected = limit.only.get(LabelName::MODEL).into_iter();
        let unserved = (selected.flat_map(|it| &it.names)).filter(|it| !serves(upstream, it));
        own.extend(unserved.map(|model| {
            format!("the upstream does not serve {model:?}; add it to its models, or remove it from only")
        }));
        warnings.extend(own.iter().map(|it| format!("limit {:?}: {it}", limit.name)));
    }
    warnings
}

/// One warning, with the `remedy`, for all entries in the prices of a policy that none of these `upstreams` serves under any name.
fn unserved_prices(
    priced: &wire::Policy,
    upstreams: &[wire::Upstream],
    remedy: &str,
) -> Option<String> {
    if upstreams.is_empty() || !priced.prices.contains_key(LabelName::MODEL) {
        return None;
    }
    let list = PriceList::of(priced);
    let mut unserved = BTreeSet::of(list.entries().map(|(name, _)| name));
    for (name, meaning) in list.names() {
        if upstreams.iter().any(|it| serves(it, name)) {
            unserved.remove(match meaning {
                Priced::Entry(_) => name,
                Priced::Alias(entry) => entry,
            });
        }
    }
    Some(prices::about(unserved.first()?, remedy, unserved.len()))
}

/// True if an upstream serves some model that a name or a pattern stands for.
fn serves(upstream: &wire::Upstream, name: &str) -> bool {
    let allows = |listed: &[String]| {
        listed.is_empty()
            || listed
                .iter()
                .any(|it| selects(it, name) || selects(name, it))
    };
    let selected = upstream.only.get(LabelName::MODEL);
    allows(&upstream.models) && selected.is_none_or(|it| allows(&it.names))
}

/// True if a name or a pattern of a policy matches a value, however the letters of either are composed.
fn selects(name: &str, value: &str) -> bool {
    LabelValue::new(&composed(name)).is_ok_and(|it| it.matches(&composed(value)))
}
