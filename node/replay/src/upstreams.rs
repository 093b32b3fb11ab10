//! Lets recorded calls reach the upstreams that a proposed policy adds.
//!
//! A caller lists only the upstreams that it can reach, so no recorded call lists a deployment that does not exist yet. A replay
//! takes the callers to learn of it together with the policy.

use crate::record::event::{Caller, Ending};
use std::borrow::Cow;
use std::collections::BTreeSet;
use weir_admission::lean::{IntoTree as _, Tree as _};
use weir_admission::limits::{ROUTED_LABELS_MAX, UPSTREAMS_PER_ASK_MAX};
use weir_admission::{Admit, LabelName, LabelValue, Labels, Policy, Routing, Upstream};

/// How the upstreams of a replayed policy differ from those of the policy in force.
pub(crate) struct UpstreamChange<'a> {
    present: &'a Policy,
    replayed: &'a Policy,
    /// The upstreams that only the replayed policy has.
    pub(crate) added: Vec<&'a Upstream>,
    /// The upstreams whose own prices differ between the two.
    repriced: BTreeSet<&'a LabelValue>,
}

impl<'a> UpstreamChange<'a> {
    pub(crate) fn between(present: &'a Policy, replayed: &'a Policy) -> UpstreamChange<'a> {
        let is_added = |it: &&Upstream| present.upstream(&it.name).is_none();
        let all = present.upstreams.iter().chain(&replayed.upstreams);
        let repriced = all.map(|it| &it.name).filter(|name| {
            let [old, new] = [present, replayed].map(|policy| {
                let upstream = policy.upstream(name).filter(|it| !it.prices.is_empty());
                upstream.map(|it| (&it.prices, &it.price_details, &it.price_aliases))
            });
            old != new
        });
        UpstreamChange {
            present,
            replayed,
            added: replayed.upstreams.iter().filter(is_added).collect(),
            repriced: repriced.into_tree(),
        }
    }

    /// True if the replayed policy has the target's first upstreams, so that no recorded call is routed.
    pub(crate) fn begins_routing(&self) -> bool {
        self.present.upstreams.is_empty() && !self.added.is_empty()
    }

    /// Adds the new upstreams to the list of a routed ask, unless that pins its call to one of several.
    pub(crate) fn extend(&self, ask: &mut Admit) {
        let Some(routing) = ask.routing.as_ref().filter(|_| !self.added.is_empty()) else {
            return;
        };
        let mut others = self.present.upstreams.iter();
        let is_pinned = routing.upstreams.len() == 1
            && others.any(|it| !routing.upstreams.contains(&it.name) && serves(it, ask));
        let added = self.added.iter().filter(|it| serves(it, ask));
        let added = Vec::from_iter(added.map(|it| it.name.clone()));
        if let Some(routing) = ask
            .routing
            .as_mut()
            .filter(|_| !is_pinned && !added.is_empty())
        {
            // Names that neither policy has must not take the room of the new ones.
            let policies = [self.present, self.replayed];
            (routing.upstreams)
                .retain(|name| policies.iter().any(|it| it.upstream(name).is_some()));
            for name in added {
                if routing.upstreams.len() < UPSTREAMS_PER_ASK_MAX {
                    routing.upstreams.insert(name);
                }
            }
        }
    }

    /// Makes an ask list the upstreams that serve it, in the place of its label `provider`, if it can be routed.
    pub(crate) fn route(&self, ask: &mut Admit) {
        if !self.begins_routing() || ask.routing.is_some() || ask.calls > 0 {
            return;
        }
        let serving = self.added.iter().filter(|it| serves(it, ask));
        let upstreams = serving
            .take(UPSTREAMS_PER_ASK_MAX)
            .map(|it| it.name.clone());
        let upstreams = BTreeSet::of(upstreams);
        let labels = ask.labels.as_slice().iter();
        let labels = labels.filter(|(name, _)| name.as_str() != LabelName::PROVIDER);
        let labels = Vec::from_iter(labels.cloned());
        if !upstreams.is_empty() && labels.len() <= ROUTED_LABELS_MAX {
            ask.labels = Labels::new(labels).unwrap_or_default();
            ask.routing = Some(Box::new(Routing {
                upstreams,
                ..Routing::default()
            }));
        }
    }

    /// The ending of a call that was charged as `recorded`, and is now charged as `replayed`. It loses its price if the two
    /// have different ones, and then gets the plain prices.
    pub(crate) fn ending<'e>(
        &self,
        ending: &'e Ending,
        recorded: &Caller,
        replayed: &Caller,
    ) -> Cow<'e, Ending> {
        let [old, new] = [recorded, replayed].map(|it| it.labels.named(LabelName::PROVIDER));
        let has_own = |policy: &Policy, caller: &Caller| {
            (policy.priced_label()).is_some_and(|it| it.as_str() == LabelName::PROVIDER)
                || (policy.upstream_of(&caller.labels)).is_some_and(|it| !it.prices.is_empty())
        };
        let is_repriced = new.is_some_and(|it| self.repriced.contains(it))
            || (old != new
                && (has_own(self.present, recorded) || has_own(self.replayed, replayed)));
        let mut ending = Cow::Borrowed(ending);
        if is_repriced {
            ending.to_mut().billing.price = None;
        }
        ending
    }
}

fn serves(upstream: &Upstream, ask: &Admit) -> bool {
    upstream.serves_model(ask.labels.named(LabelName::MODEL))
        && upstream.selects(&ask.priority, &ask.labels)
}
