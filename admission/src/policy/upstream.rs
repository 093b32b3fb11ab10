//! The keys of an upstream, and the checks of a policy that has some.
//!
//! The rows have the parts that `keys.rs` describes.

use super::check::Report;
use super::table::KeyRange::{Map, Name, Tables, Time, UniqueName};
use super::table::keys;
use super::{PriceDetails, Prices, ProviderLimit, prices, provider};
use crate::limits::{AFFINITY_WAIT_DEFAULT, ROUTING_WAIT_MAX, SCOPED_LIMITS_MAX};
use crate::types::pattern::matches_any;
use crate::{LabelName, LabelValue, Labels, Micros, Policy, PriorityName, ProviderName};
use std::collections::{BTreeMap, BTreeSet};

keys! {
    /// One place with limits of its own that can serve a call, such as an API key, a deployment or a replica of a server.
    pub struct Upstream;

    required {
        /// The name by which calls list it. The calls that go there get it as their label `provider`.
        name: LabelValue {
            range: UniqueName { in_files: None },
            also: is_no_pattern,
        }
    }

    optional {
        /// The profile by which its responses are read, such as `azure`.
        profile: Option<ProviderName> {
            since: V5,
            range: Name,
            default: None => "the profile that the name stands for",
            also: is_one_profile,
        }
        /// The values of the label `model` that it serves. They match as the names in `prices` do.
        models: BTreeSet<LabelValue> {
            since: V5,
            range: Map("a list of names"),
            default: BTreeSet::new() => "all",
        }
        /// This upstream gets a call only if the call can start here this much sooner than at the preferred upstreams. With
        /// 1ms, it gets calls as soon as the upstreams
        /// without this key are full.
        spill_after: Micros {
            since: V5,
            range: Time(0..=ROUTING_WAIT_MAX),
            default: 0,
        }
        /// It serves only the calls with these values of one label, or of `priority`.
        only: BTreeMap<LabelName, BTreeSet<LabelValue>> {
            since: V5,
            range: Map("one label with a list of values"),
            default: BTreeMap::new() => "all calls",
            also: selects_calls,
        }
        /// What is known of its limits, each of which holds for each of its models. A policy file lists them as the
        /// upstream's `limit`.
        provider_limits: Vec<ProviderLimit> {
            since: V5,
            range: Tables { min: 0, max: SCOPED_LIMITS_MAX },
            default: Vec::new() => "those of the target",
        }
        /// What calls cost there, in the form of the target's `prices`. A call that matches no entry has the target's prices.
        prices: Prices {
            since: V5,
            range: Map("one label with up to 8192 values"),
            default: BTreeMap::new() => "the target's",
            also: prices::check_prices,
        }
        /// The same as the target's key of this name, for the upstream's own `prices`.
        price_details: BTreeMap<LabelValue, PriceDetails> {
            since: V5,
            range: Map("up to 16 extra prices and 16 rows for each entry"),
            default: BTreeMap::new() => "{}",
            also: prices::check_details,
        }
        /// The same as the target's key of this name, for the upstream's own `prices`.
        price_aliases: BTreeMap<LabelValue, LabelValue> {
            since: V5,
            range: Map("the name of an entry for each"),
            default: BTreeMap::new() => "{}",
            also: prices::check_aliases,
        }
    }
}

impl Upstream {
    /// True if it serves calls with this value of the label `model`. A call without the label, such as an upload, needs no
    /// certain model, and is served everywhere.
    pub fn serves_model(&self, model: Option<&LabelValue>) -> bool {
        self.models.is_empty() || model.is_none_or(|it| matches_any(&self.models, it.as_str()))
    }

    /// True if its `only` lets in a call with this priority and these labels.
    pub fn selects(&self, priority: &PriorityName, labels: &Labels) -> bool {
        self.only.iter().all(|(label, values)| {
            if label.as_str() == LabelName::PRIORITY {
                values.contains(priority.as_str())
            } else {
                (labels.get(label)).is_some_and(|it| matches_any(values, it.as_str()))
            }
        })
    }
}

impl Policy {
    /// The upstream with this name, if the policy has one.
    pub fn upstream(&self, name: &LabelValue) -> Option<&Upstream> {
        self.upstreams.iter().find(|it| it.name == *name)
    }

    /// The upstream that a call's label `provider` names, if any.
    #[inline]
    pub fn upstream_of(&self, labels: &Labels) -> Option<&Upstream> {
        if self.upstreams.is_empty() {
            return None;
        }
        self.upstream(labels.named(LabelName::PROVIDER)?)
    }

    /// The `provider_limits` of the target and of all its upstreams.
    pub fn followed_limits(&self) -> impl Iterator<Item = &ProviderLimit> {
        let of_upstreams = self.upstreams.iter().flat_map(|it| &it.provider_limits);
        self.provider_limits.iter().chain(of_upstreams)
    }
}

// The checks of one upstream. Each returns the rule that is broken.

fn is_no_pattern(upstream: &Upstream) -> Option<String> {
    let rule = "must not end in *, which would be a pattern in a limit's only";
    upstream.name.pattern_prefix().map(|_| rule.to_owned())
}

fn is_one_profile(upstream: &Upstream) -> Option<String> {
    let rule =
        "must name one profile, such as \"openai\"; \"any\" belongs in the target's provider";
    (upstream.profile.as_ref()?.as_str() == ProviderName::ANY).then(|| rule.to_owned())
}

fn selects_calls(upstream: &Upstream) -> Option<String> {
    let (label, values) = upstream.only.first_key_value()?;
    let rule = match label.as_str() {
        _ if upstream.only.len() > 1 => "must name one label",
        _ if values.is_empty() => "must list at least one value",
        LabelName::TENANT => "cannot select tenants; let their calls list other upstreams",
        LabelName::PROVIDER => "cannot select by provider, which is the upstream's own name",
        _ => return None,
    };
    Some(rule.to_owned())
}

/// Checks that the upstreams agree with the rest of the policy.
pub(super) fn check_together(policy: &Policy, report: &mut Report<'_>) {
    let follows_any = (policy.provider.as_ref()).is_some_and(|it| it.as_str() == ProviderName::ANY);
    if policy.upstreams.is_empty() {
        if policy.affinity_wait != AFFINITY_WAIT_DEFAULT {
            report.refuse("affinity_wait_us", "needs upstreams".into());
        }
    } else if !follows_any {
        let rule = "need provider = \"any\"; give each upstream its profile instead";
        report.refuse("upstreams", rule.into());
    }
    let is_priority = |value: &&LabelValue| {
        let mut priorities = policy.priorities.iter();
        priorities.any(|it| it.name.as_str() == value.as_str())
    };
    for (i, upstream) in policy.upstreams.iter().enumerate() {
        let path = format!("upstreams[{i}].");
        let own = (&upstream.provider_limits[..], &upstream.prices);
        provider::check_followed(policy, &path, own, report);
        let selectors = upstream.only.iter();
        let priorities = selectors.filter(|(label, _)| label.as_str() == LabelName::PRIORITY);
        if let Some(unknown) = priorities.flat_map(|it| it.1).find(|it| !is_priority(it)) {
            let rule = format!("names the priority {unknown:?}, which the target does not have");
            report.refuse(format_args!("{path}only"), rule);
        }
        if let Some((own, label)) = upstream.prices.keys().next().zip(policy.priced_label())
            && own != label
        {
            let rule = format!("must depend on {label:?}, as the target's other prices do");
            report.refuse(format_args!("{path}prices"), rule);
        }
    }
}
