//! Prepares the settings of a policy with a provider in the form in which provider accounts need them.

use super::AccountKey;
use crate::collections::hash::keyed;
use crate::encoding::codec::canonical;
use crate::lean::{IntoTree as _, LeanSort as _};
use crate::limits::{HOLD_MAX_DEFAULT, PROVIDER_KNOWN_LIMITS_MAX};
use crate::meters::Dimensions;
use crate::{
    Kind, LabelName, LabelValue, Labels, LimitName, Micros, Policy, ProviderLimit, ProviderName,
    ScopedKind,
};
use std::collections::BTreeMap;

/// The provider and the model whose limits a provider account follows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) provider: Option<LabelValue>,
    /// The model. If several models share their limits, it is the first of them in sorted order.
    pub(super) model: Option<LabelValue>,
}

canonical!(Name { provider, model });

/// The settings of a policy that its provider accounts need: the provider, the limits that it describes, which models
/// share limits, and the bounds for holds and slow responses.
#[derive(Debug)]
pub(super) struct Setup {
    secret: u128,
    /// The provider that the policy names. `None` if the policy says `any`, so that each call names its provider in a
    /// label.
    provider: Option<LabelValue>,
    /// What the policy says of the limits of all providers.
    described: Described,
    /// The policy's upstreams by name, each with what holds for it instead if it has limits of its own.
    upstreams: BTreeMap<LabelValue, Option<Described>>,
    /// The burst of each of the policy's limits, by name, as the time whose worth of units may start at once. A limit
    /// is missing if it has the default burst of a sliding limit.
    bursts: BTreeMap<LimitName, Micros>,
    /// The percentage of each limit that the provider reports which this target may use.
    pub(super) share: u64,
    pub(super) slow_after: Option<Micros>,
    pub(super) hold_max: Micros,
    /// A policy without limits that has only the reply window and the send spread (how late a call may be sent, and how
    /// its travel time varies). From these follows for how long beyond its period a limit counts a call.
    pub(super) margins: Policy,
    pub(super) dimensions: Dimensions,
}

/// What a policy says of one provider's limits.
#[derive(Debug)]
struct Described {
    /// For models that share limits, because a limit of the policy lists them in its `only`: maps each to the first
    /// model of its group. That model names the group's provider account.
    families: BTreeMap<LabelValue, LabelValue>,
    /// The provider's limits that the policy describes. If two have the same dimension and period, the settings of the
    /// earlier one apply, with the lower cap.
    known: Vec<ProviderLimit>,
}

impl Described {
    /// The limits of an upstream, which may be none, and after them those of the target. In each part, the limits for certain
    /// models come first.
    fn of(policy: &Policy, of_upstream: &[ProviderLimit]) -> Described {
        let mut known = of_upstream.to_vec();
        known.extend(policy.known_limits());
        let (first, rest) = known.split_at_mut(of_upstream.len());
        let (own, typed) = rest.split_at_mut(policy.provider_limits.len().min(rest.len()));
        for limits in [first, own, typed] {
            limits.lean_sort_by_key(|limit| limit.models().is_none());
        }
        let mut families = BTreeMap::new();
        for models in known.iter().filter_map(ProviderLimit::models) {
            let mut first = None;
            for model in models {
                let head = || first.get_or_insert_with(|| model.clone()).clone();
                families.entry(model.clone()).or_insert_with(head);
            }
        }
        Described { families, known }
    }
}

impl Setup {
    /// Extracts the provider's settings from a policy; `None` if it has no provider. `secret` keys the digests that
    /// identify accounts, and `reply_window` is how late after its start a call may be sent by default.
    pub(super) fn of(
        secret: u128,
        policy: &Policy,
        dimensions: &Dimensions,
        reply_window: Micros,
    ) -> Option<Setup> {
        let provider = policy.provider.as_ref()?.as_str();
        let upstreams = policy.upstreams.iter().map(|it| {
            let own = &it.provider_limits;
            (
                it.name.clone(),
                (!own.is_empty()).then(|| Described::of(policy, own)),
            )
        });
        let described = Described::of(policy, &[]);
        let limits = described.known.iter().chain(policy.followed_limits());
        let longest = limits.fold(HOLD_MAX_DEFAULT, |most, limit| most.max(limit.per));
        Some(Setup {
            secret,
            provider: LabelValue::new(provider)
                .ok()
                .filter(|_| provider != ProviderName::ANY),
            share: policy.share.into(),
            slow_after: policy.slow_after,
            hold_max: policy.hold_max.unwrap_or(longest),
            // Fix the reply window for all limits. A limit that a response adds later must allow for the window that
            // grants really have, however short its own period is.
            margins: Policy {
                reply_window: Some(reply_window),
                send_spread: policy.send_spread,
                ..Policy::default()
            },
            dimensions: dimensions.clone(),
            bursts: bursts(policy),
            described,
            upstreams: upstreams.into_tree(),
        })
    }

    pub(super) fn has_upstreams(&self) -> bool {
        !self.upstreams.is_empty()
    }

    /// True if this value of the label `provider` names an upstream.
    #[inline]
    pub(super) fn is_upstream(&self, provider: Option<&LabelValue>) -> bool {
        provider.is_some_and(|it| self.upstreams.contains_key(it))
    }

    #[inline]
    fn described(&self, provider: Option<&LabelValue>) -> &Described {
        let own = provider.and_then(|it| self.upstreams.get(it)?.as_ref());
        own.unwrap_or(&self.described)
    }

    /// The name of the provider account that counts calls with these labels.
    pub(super) fn name_of(&self, labels: &Labels) -> Name {
        self.rename(Name {
            provider: labels.named(LabelName::PROVIDER).cloned(),
            model: labels.named(LabelName::MODEL).cloned(),
        })
    }

    /// Maps a provider and a model to the name of their account under this policy. If the policy names a provider, that
    /// replaces the given one. A model that shares its limits is replaced by the first of its group.
    pub(super) fn rename(&self, Name { provider, model }: Name) -> Name {
        let families = &self.described(provider.as_ref()).families;
        let family = model.as_ref().and_then(|model| families.get(model));
        Name {
            provider: self.provider.clone().or(provider),
            model: family.cloned().or(model),
        }
    }

    pub(super) fn key(&self, name: &Name) -> AccountKey {
        let parts = [&name.provider, &name.model];
        let parts = parts.map(|part| part.as_ref().map_or("", LabelValue::as_str).as_bytes());
        keyed(self.secret, b'p', parts)
    }

    /// The burst of the policy's limit with this name, as the time whose worth of units may start at once. `None` if it
    /// has the default, or the policy has no such limit.
    pub(super) fn burst_of(&self, name: &LimitName) -> Option<Micros> {
        self.bursts.get(name).copied()
    }

    /// All models whose calls the provider account with this name counts: its own, then those that share its limits. It
    /// is empty for the account of calls that name no model.
    pub(super) fn models_of(&self, name: &Name) -> Vec<LabelValue> {
        let family = self.described(name.provider.as_ref()).families.iter();
        let family = family.filter(|(_, first)| name.model.as_ref() == Some(*first));
        let others = family.skip(1).map(|(model, _)| model);
        name.model.iter().chain(others).cloned().collect()
    }

    /// The policy's limits that apply to the model of the account with this name: one for each dimension and period,
    /// and at most [`PROVIDER_KNOWN_LIMITS_MAX`]. Several with the same dimension and period become one with the lowest
    /// cap.
    pub(super) fn known_of(&self, name: &Name) -> Vec<ProviderLimit> {
        let holds = |limit: &&ProviderLimit| {
            let model = name.model.as_ref();
            limit
                .models()
                .is_none_or(|models| model.is_some_and(|it| models.contains(it)))
        };
        let mut limits: Vec<ProviderLimit> = Vec::new();
        let described = self.described(name.provider.as_ref());
        for limit in described.known.iter().filter(holds) {
            let is_same =
                |it: &&mut ProviderLimit| (&it.dimension, it.per) == (&limit.dimension, limit.per);
            match limits.iter_mut().find(is_same) {
                Some(first) => first.cap = first.cap.into_iter().chain(limit.cap).min(),
                None => limits.push(limit.clone()),
            }
        }
        // Truncating is safe: it drops only ordinary limits of the policy, which come last and are enforced by their
        // own meters anyway.
        limits.truncate(PROVIDER_KNOWN_LIMITS_MAX);
        limits
    }
}

/// Collects the burst of each of the policy's limits by name, as the time whose worth of units may start at once. A
/// bucket that sets none gets its whole period, and other limits that set none are left out.
fn bursts(policy: &Policy) -> BTreeMap<LimitName, Micros> {
    let plain = policy.limits.iter().map(|it| {
        let depth = (it.kind == Kind::Bucket).then_some(it.per);
        (&it.name, it.burst.or(depth))
    });
    let scoped = policy.scoped_limits.iter().map(|it| {
        let depth = it.per.filter(|_| it.kind == ScopedKind::Bucket);
        (&it.name, it.burst.or(depth))
    });
    let all = plain.chain(scoped);
    all.filter_map(|(name, burst)| Some((name.clone(), burst?)))
        .into_tree()
}
