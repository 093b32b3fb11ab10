//! Chooses the profile for a provider's response, and completes a release with what that profile reads from it.

use crate::shards::Shards;
use weir_admission::{
    Amounts, DimensionName, GrantId, LabelValue, Policy, ProviderName, Release, TargetName,
};
use weir_proto::call::Unparsed;
use weir_proto::v1::UsageRules;
use weir_provider::{Profile, Profiles, Raw};

/// What a node knows of a call's target, as far as its response is concerned.
pub(crate) struct Setting {
    /// The policy's provider, if it has one.
    provider: Option<ProviderName>,
    /// The call's label `provider`.
    label: Option<LabelValue>,
    dimensions: Vec<DimensionName>,
    /// True if the shard's rules know that the use in a partial response is only a lower bound.
    knows_partial: bool,
}

impl Setting {
    /// The setting under a policy, for a call with this label `provider`. This reads all the policy's prices.
    pub(crate) fn of_policy(policy: &Policy, label: Option<&LabelValue>) -> Setting {
        Setting {
            provider: policy.provider.clone(),
            label: label.cloned(),
            dimensions: policy.dimensions().into_iter().collect(),
            knows_partial: policy.provider.is_some(),
        }
    }

    /// The setting of a release, from this node's replica. Without one, the target is taken to have no provider, and
    /// the usual dimensions.
    pub(crate) fn of_replica(shards: &Shards, release: &Release) -> Setting {
        Setting::of_grant(shards, &release.target, release.grant)
    }

    /// Like `of_replica`, for a live grant.
    pub(crate) fn of_grant(shards: &Shards, target: &TargetName, grant: GrantId) -> Setting {
        let replica = shards.replica(shards.shard_of(target));
        let known = replica.and_then(|replica| {
            replica.peek(|state| {
                Some(Setting {
                    provider: state.policy(target)?.provider.clone(),
                    label: state.provider_of(target, grant).cloned(),
                    dimensions: state.dimensions(target).cloned().collect(),
                    knows_partial: state.rules().follows_providers(),
                })
            })
        });
        known.unwrap_or_else(|| {
            let usual = DimensionName::OF_PROVIDERS.into_iter();
            Setting {
                provider: None,
                label: None,
                dimensions: usual.flat_map(DimensionName::new).collect(),
                knows_partial: false,
            }
        })
    }

    /// The setting of the calls on a prepaid grant, from what the leader has sent with it. This needs no replica.
    pub(crate) fn of_prepaid(rules: &UsageRules) -> Setting {
        let dimensions = rules.dimensions.iter();
        Setting {
            provider: ProviderName::new(&rules.profile)
                .ok()
                .filter(|_| rules.follows_provider),
            label: None,
            dimensions: dimensions.flat_map(|it| DimensionName::new(it)).collect(),
            // The version of the rules that prepays knows them.
            knows_partial: true,
        }
    }

    /// True if the target's policy has a provider.
    pub(crate) fn has_provider(&self) -> bool {
        self.provider.is_some()
    }

    /// True if the target's rules know that the use in a partial response is only a lower bound.
    pub(crate) fn knows_partial(&self) -> bool {
        self.knows_partial
    }

    fn profile<'a>(
        &self,
        shards: &Shards,
        profiles: &'a Profiles,
        target: &TargetName,
    ) -> &'a Profile {
        match self.provider.as_ref().map(ProviderName::as_str) {
            None => profiles.for_label(None),
            Some(ProviderName::ANY) => {
                let label = self.label.as_ref().map(LabelValue::as_str);
                let is_host = |label: &str| label.contains(['.', ':']) || label == "localhost";
                if let Some(name) = label.filter(|it| !is_host(it) && profiles.find(it).is_none()) {
                    shards.profiles().warn_of_missing(target, name);
                }
                profiles.for_label(label)
            }
            Some(name) => profiles.get(name).unwrap_or_else(|| {
                shards.profiles().warn_of_missing(target, name);
                profiles.for_label(None)
            }),
        }
    }

    /// What the holder of a prepaid grant needs to read usage as [`Setting::parse`] does.
    pub(crate) fn usage_rules(&self, shards: &Shards, target: &TargetName) -> UsageRules {
        let profiles = shards.profiles().get();
        let profile = self.profile(shards, &profiles, target);
        UsageRules {
            profile: profile.name().to_owned(),
            // Not empty, or clients would go on with the tables that they had under this name.
            tables: profile.usage_tables().unwrap_or("null").to_owned(),
            dimensions: self.dimensions.iter().map(ToString::to_string).collect(),
            follows_provider: self.provider.is_some(),
        }
    }

    /// Completes a release from its response.
    pub(crate) fn parse(&self, shards: &Shards, release: &mut Release, unparsed: &Unparsed) {
        let profiles = shards.profiles().get();
        let profile = self.profile(shards, &profiles, &release.target);
        let response = unparsed.response();
        let parsed = profile.parse(&Raw {
            status: response.status,
            // To the rules, 0 means that no headers came.
            headers_after_us: response.headers_after_us.max((response.status > 0).into()),
            headers: &response.headers,
            error: &response.error,
            usage: &response.usage,
            partial: response.partial,
        });
        let actual = if parsed.response.is_partial && !self.knows_partial {
            Amounts::default()
        } else {
            parsed.actual(&self.dimensions)
        };
        unparsed.complete(release, parsed.response, &actual);
    }
}
