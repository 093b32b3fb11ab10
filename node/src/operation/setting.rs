//! Chooses the profile for a provider's response, and completes a release or a report with what that profile reads from it.

use crate::shards::Shards;
use weir_admission::{
    Amounts, DimensionName, EnforcedBy, GrantId, LabelName, LabelValue, Policy, ProviderName,
    Release, Report, State, TargetName, Verdict,
};
use weir_proto::call::{Meaning, Unparsed};
use weir_proto::failover;
use weir_proto::v1::UsageRules;
use weir_provider::{Parsed, Profile, Profiles, Raw};

/// What a node knows of a call's target, as far as its response is concerned.
pub(crate) struct Setting {
    /// The policy's provider, if it has one.
    provider: Option<ProviderName>,
    /// The call's label `provider`.
    pub(super) label: Option<LabelValue>,
    /// The name of each of the policy's upstreams, with its profile if it names one.
    upstreams: Vec<(LabelValue, Option<ProviderName>)>,
    pub(super) dimensions: Vec<DimensionName>,
    /// True if the shard's rules know that the use in a partial response is only a lower bound.
    knows_partial: bool,
    /// What depends on a call's bill; `None` if the shard's rules know no bills, or this is not from a replica.
    pub(super) stake: Option<Stake>,
    /// The index of the last entry that the replica had applied.
    applied: u64,
}

/// What depends on the bill of a target's calls, so that a leader does no more work than that needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stake {
    /// Nothing but the names in a caller's `actual`.
    Names,
    /// Also the limits that we enforce, which count an estimate for a call that was not served with its usage.
    OwnLimits,
    /// Also a price.
    Prices,
}

impl Stake {
    fn of(policy: &Policy) -> Stake {
        let mut limits = policy.limits.iter();
        if policy.has_prices() {
            Stake::Prices
        } else if !policy.scoped_limits.is_empty()
            || limits.any(|it| it.enforced_by == EnforcedBy::Us)
        {
            Stake::OwnLimits
        } else {
            Stake::Names
        }
    }
}

fn upstreams_of(policy: &Policy) -> Vec<(LabelValue, Option<ProviderName>)> {
    let upstreams = policy.upstreams.iter();
    (upstreams.map(|it| (it.name.clone(), it.profile.clone()))).collect()
}

impl Setting {
    /// The setting under a policy, for a call with this label `provider`. This reads all the policy's prices.
    pub(crate) fn of_policy(policy: &Policy, label: Option<&LabelValue>) -> Setting {
        Setting {
            provider: policy.provider.clone(),
            label: label.cloned(),
            upstreams: upstreams_of(policy),
            dimensions: policy.dimensions().into_iter().collect(),
            knows_partial: policy.provider.is_some(),
            stake: None,
            applied: 0,
        }
    }

    /// The setting of a release, from this node's replica. Without one, the target is taken to have no provider, and
    /// the usual dimensions.
    pub(crate) fn of_replica(shards: &Shards, release: &Release) -> Setting {
        Setting::of_grant(shards, &release.target, release.grant)
    }

    /// Like `of_replica`, for a live grant.
    pub(crate) fn of_grant(shards: &Shards, target: &TargetName, grant: GrantId) -> Setting {
        Setting::look_up(shards, target, |state| {
            state.provider_of(target, grant).cloned()
        })
    }

    /// Like `of_replica`, for a reported call.
    pub(crate) fn of_report(shards: &Shards, report: &Report) -> Setting {
        let label = report.labels.named(LabelName::PROVIDER);
        Setting::look_up(shards, &report.target, |_| label.cloned())
    }

    /// Like `of_replica`, for any call of a target.
    pub(crate) fn of_target(shards: &Shards, target: &TargetName) -> Setting {
        Setting::look_up(shards, target, |_| None)
    }

    fn look_up(
        shards: &Shards,
        target: &TargetName,
        label: impl FnOnce(&State) -> Option<LabelValue>,
    ) -> Setting {
        let replica = shards.replica(shards.shard_of(target));
        let known = replica.and_then(|replica| {
            replica.peek_at(|applied, state| {
                let (policy, rules) = (state.policy(target)?, state.rules());
                Some(Setting {
                    provider: policy.provider.clone(),
                    label: label(state),
                    upstreams: upstreams_of(policy),
                    dimensions: state.dimensions(target).cloned().collect(),
                    knows_partial: rules.follows_providers(),
                    stake: rules.tells_estimates_apart().then(|| Stake::of(policy)),
                    applied,
                })
            })
        });
        known.unwrap_or_else(|| {
            let usual = DimensionName::OF_PROVIDERS.into_iter();
            Setting {
                provider: None,
                label: None,
                upstreams: Vec::new(),
                dimensions: usual.flat_map(DimensionName::new).collect(),
                knows_partial: false,
                stake: None,
                applied: 0,
            }
        })
    }

    /// What the response in a completed release means, and by its `unparsed` text whether the call should fail over.
    pub(crate) fn meaning_in(
        &self,
        release: &Release,
        unparsed: Option<&Unparsed>,
    ) -> Option<Meaning> {
        let mut meaning = super::meaning_in(release)?;
        let is_open = meaning.verdict != Verdict::Ok && !self.upstreams.is_empty();
        let failed = unparsed.filter(|_| is_open);
        meaning.fail_over = failed.map(|it| failover::follows(it.response()));
        Some(meaning)
    }

    /// The setting of the calls on a prepaid grant, from what the leader has sent with it. This needs no replica.
    pub(crate) fn of_prepaid(rules: &UsageRules) -> Setting {
        let dimensions = rules.dimensions.iter();
        Setting {
            provider: ProviderName::new(&rules.profile)
                .ok()
                .filter(|_| rules.follows_provider),
            label: None,
            upstreams: Vec::new(),
            dimensions: dimensions.flat_map(|it| DimensionName::new(it)).collect(),
            // The version of the rules that prepays knows them.
            knows_partial: true,
            stake: None,
            applied: 0,
        }
    }

    /// True if the shard's rules bill calls, and the target has a policy.
    pub(crate) fn bills(&self) -> bool {
        self.stake.is_some()
    }

    /// The index of the last entry that this setting knows of.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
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
        let mut upstreams = self.upstreams.iter();
        let upstream = upstreams.find(|(name, _)| self.label.as_ref() == Some(name));
        let own = upstream.and_then(|(_, profile)| profile.as_ref());
        match own.or(self.provider.as_ref()).map(ProviderName::as_str) {
            None => profiles.for_label(None),
            // The name of an upstream need not stand for a profile, so it is no misspelling of one.
            Some(ProviderName::ANY) if upstream.is_some() => {
                profiles.for_label(self.label.as_ref().map(LabelValue::as_str))
            }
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

    /// What the holder of a prepaid grant needs to read usage as [`Setting::parse`] does, and to bill its calls.
    pub(crate) fn usage_rules(
        &self,
        shards: &Shards,
        target: &TargetName,
        grant: GrantId,
    ) -> UsageRules {
        let profiles = shards.profiles().get();
        let profile = self.profile(shards, &profiles, target);
        UsageRules {
            profile: profile.name().to_owned(),
            // Not empty, or clients would go on with the tables that they had under this name.
            tables: profile.usage_tables().unwrap_or("null").to_owned(),
            full_tables: profile.full_usage_tables().unwrap_or("null").to_owned(),
            further_tables: profile.further_usage_tables().to_owned(),
            dimensions: self.dimensions.iter().map(ToString::to_string).collect(),
            follows_provider: self.provider.is_some(),
            billing: super::bill::rules_of(shards, target, grant),
        }
    }

    /// What the profile reads from a response. `allows_output` tells whether the call's cost had any output, if that is known.
    pub(crate) fn read(
        &self,
        shards: &Shards,
        target: &TargetName,
        unparsed: &Unparsed,
        allows_output: Option<bool>,
    ) -> Parsed {
        let profiles = shards.profiles().get();
        let response = unparsed.response();
        self.profile(shards, &profiles, target).parse(&Raw {
            status: response.status,
            // To the rules, 0 means that no headers came.
            headers_after_us: response.headers_after_us.max((response.status > 0).into()),
            headers: &response.headers,
            error: &response.error,
            usage: &response.usage,
            partial: response.partial,
            service_tier: &response.service_tier,
            output_bytes: response.output_bytes,
            is_background: response.background,
            is_flex: response.request.is_some_and(|it| it.flex),
            allows_output,
            verdict: unparsed.stated_verdict(),
        })
    }

    /// The use that a response tells, for a call that gets no bill.
    pub(crate) fn actual(&self, parsed: &Parsed) -> Amounts {
        if parsed.response.is_partial && !self.knows_partial {
            Amounts::default()
        } else {
            parsed.actual(&self.dimensions)
        }
    }

    /// Completes a release from its response, without billing it.
    pub(crate) fn parse(&self, shards: &Shards, release: &mut Release, unparsed: &Unparsed) {
        let parsed = self.read(shards, &release.target, unparsed, None);
        let actual = self.actual(&parsed);
        unparsed.complete(release, parsed.response, &actual);
        super::fault::mark(shards, release, unparsed);
    }

    /// Like [`Setting::parse`], for a reported call.
    pub(crate) fn parse_report(&self, shards: &Shards, report: &mut Report, unparsed: &Unparsed) {
        let parsed = self.read(shards, &report.target, unparsed, None);
        let actual = self.actual(&parsed);
        unparsed.complete_report(report, parsed.response, &actual);
    }
}
