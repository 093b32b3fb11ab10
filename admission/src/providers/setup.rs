//! What a policy with a provider says, in the form in which accounts need it.

use super::AccountKey;
use crate::collections::hash::keyed;
use crate::encoding::codec::canonical;
use crate::limits::{HOLD_MAX_DEFAULT, PROVIDER_KNOWN_LIMITS_MAX};
use crate::meters::Dimensions;
use crate::{
    Kind, LabelName, LabelValue, Labels, LimitName, Micros, Policy, ProviderLimit, ProviderName,
    ScopedKind,
};
use std::collections::BTreeMap;

/// Whose limits an account follows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) provider: Option<LabelValue>,
    /// Of models that share their limits, the first.
    pub(super) model: Option<LabelValue>,
}

canonical!(Name { provider, model });

/// The parts of a policy that concern its provider.
#[derive(Debug)]
pub(super) struct Setup {
    secret: u128,
    /// `None` if each call names its own.
    provider: Option<LabelValue>,
    /// For each model that a limit lists, the first of those that share their limits with it.
    families: BTreeMap<LabelValue, LabelValue>,
    /// What is known in advance. Of two limits with the same dimension and period, the earlier one says more.
    known: Vec<ProviderLimit>,
    /// The bursts of those with typed caps, where they are not the default of a sliding limit.
    bursts: BTreeMap<LimitName, Micros>,
    /// In percent.
    pub(super) share: u64,
    pub(super) slow_after: Option<Micros>,
    pub(super) hold_max: Micros,
    /// All that meters read of the policy, without limits.
    pub(super) margins: Policy,
    pub(super) dimensions: Dimensions,
}

impl Setup {
    /// `None` if the policy has no provider.
    pub(super) fn of(
        secret: u128,
        policy: &Policy,
        dimensions: &Dimensions,
        reply_window: Micros,
    ) -> Option<Setup> {
        let provider = policy.provider.as_ref()?.as_str();
        let mut known = policy.known_limits();
        let own = policy.provider_limits.len().min(known.len());
        let (own, typed) = known.split_at_mut(own);
        for limits in [own, typed] {
            limits.sort_by_key(|limit| limit.models().is_none());
        }
        let mut families = BTreeMap::new();
        for models in known.iter().filter_map(ProviderLimit::models) {
            let mut first = None;
            for model in models {
                let head = || first.get_or_insert_with(|| model.clone()).clone();
                families.entry(model.clone()).or_insert_with(head);
            }
        }
        let periods = known.iter().map(|limit| limit.per);
        Some(Setup {
            secret,
            provider: LabelValue::new(provider)
                .ok()
                .filter(|_| provider != ProviderName::ANY),
            share: policy.share.into(),
            slow_after: policy.slow_after,
            hold_max: policy
                .hold_max
                .unwrap_or(periods.fold(HOLD_MAX_DEFAULT, Micros::max)),
            // A limit that a response adds has to cover the window of the grants, however short its period.
            margins: Policy {
                reply_window: Some(reply_window),
                send_spread: policy.send_spread,
                ..Policy::default()
            },
            dimensions: dimensions.clone(),
            bursts: bursts(policy),
            families,
            known,
        })
    }

    /// The account of calls with these labels.
    pub(super) fn name_of(&self, labels: &Labels) -> Name {
        self.rename(Name {
            provider: labels.named(LabelName::PROVIDER).cloned(),
            model: labels.named(LabelName::MODEL).cloned(),
        })
    }

    /// The account that has this provider and model under this policy.
    pub(super) fn rename(&self, Name { provider, model }: Name) -> Name {
        let family = model.as_ref().and_then(|model| self.families.get(model));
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

    /// The burst of the limit with this name.
    pub(super) fn burst_of(&self, name: &LimitName) -> Option<Micros> {
        self.bursts.get(name).copied()
    }

    /// All models of an account.
    pub(super) fn models_of(&self, name: &Name) -> Vec<LabelValue> {
        let family = self.families.iter();
        let family = family.filter(|(_, first)| name.model.as_ref() == Some(*first));
        let others = family.skip(1).map(|(model, _)| model);
        name.model.iter().chain(others).cloned().collect()
    }

    /// What is known of an account's limits: one for each dimension and period, with the lowest cap of any.
    pub(super) fn known_of(&self, name: &Name) -> Vec<ProviderLimit> {
        let holds = |limit: &&ProviderLimit| {
            let model = name.model.as_ref();
            limit
                .models()
                .is_none_or(|models| model.is_some_and(|it| models.contains(it)))
        };
        let mut limits: Vec<ProviderLimit> = Vec::new();
        for limit in self.known.iter().filter(holds) {
            let is_same =
                |it: &&mut ProviderLimit| (&it.dimension, it.per) == (&limit.dimension, limit.per);
            match limits.iter_mut().find(is_same) {
                Some(first) => first.cap = first.cap.into_iter().chain(limit.cap).min(),
                None => limits.push(limit.clone()),
            }
        }
        // Only limits with typed caps are left out, and these hold by themselves.
        limits.truncate(PROVIDER_KNOWN_LIMITS_MAX);
        limits
    }
}

/// By the name of its limit, each burst that a policy names, and the depth of each bucket.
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
        .collect()
}
