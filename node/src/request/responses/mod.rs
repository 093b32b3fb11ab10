//! Turns the provider's response in a release into the numbers that the rules follow.
//!
//! Only the shard's leader is sure to know the policy and the call's label `provider`, and so the profile. It parses a
//! response just before the release is queued for the log. Followers apply the numbers, so they stay equal even if their
//! [`profiles`] differ. The texts go no further than that: not into the log, nor into spans, metrics or the node's own log.
//!
//! Few responses of prepaid calls reach a node. Their grant has the rules by which the client reads their usage instead.
//!
//! A node that passes a release on, as a branch or for a caller that cannot follow a hint, sends the response unparsed, with
//! the caller's address. It also parses it by what it knows, so that the release is complete as it is. A branch needs that
//! for the calls that it answers itself, and so does a leader whose program knows no responses.

mod profiles;

pub use self::profiles::LoadedProfiles;

use super::Answered;
use super::shards::Shards;
use super::submission::{Metadata, Submission};
use ring::digest::{Context, SHA256};
use std::net::IpAddr;
use weir_admission::{
    Amounts, DimensionName, GrantId, LabelValue, Operation, Policy, Principal, ProviderName,
    Release, Rules, State, TargetName, WorkerOperation,
};
use weir_proto::call::{Answer, Meaning, Unparsed, implied_response};
use weir_proto::v1::UsageRules;
use weir_provider::{Profile, Profiles, Raw};

/// What a node knows of a call's target, as far as its response is concerned.
pub(crate) struct Setting {
    /// The policy's, if it has one.
    provider: Option<ProviderName>,
    /// The call's label `provider`.
    label: Option<LabelValue>,
    dimensions: Vec<DimensionName>,
    /// True if its rules know that the use in a partial response is only a lower bound.
    knows_partial: bool,
}

impl Setting {
    /// For a call with this label `provider`. It reads all the policy's prices.
    pub(crate) fn of_policy(policy: &Policy, label: Option<&LabelValue>) -> Setting {
        Setting {
            provider: policy.provider.clone(),
            label: label.cloned(),
            dimensions: policy.dimensions().into_iter().collect(),
            knows_partial: policy.provider.is_some(),
        }
    }

    /// From this node's replica. Without one, the target is taken to have no provider, and the usual dimensions.
    pub(super) fn of_replica(shards: &Shards, release: &Release) -> Setting {
        Setting::of_grant(shards, &release.target, release.grant)
    }

    /// The same for a live grant.
    pub(super) fn of_grant(shards: &Shards, target: &TargetName, grant: GrantId) -> Setting {
        let replica = shards.replica(shards.shard_of(target));
        let known = replica.and_then(|replica| {
            replica.peek(|state| {
                Some(Setting {
                    provider: state.policy(target)?.provider.clone(),
                    label: state.provider_of(target, grant).cloned(),
                    dimensions: state.dimensions(target).cloned().collect(),
                    knows_partial: state.rules() >= Rules::V4,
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
    pub(super) fn usage_rules(&self, shards: &Shards, target: &TargetName) -> UsageRules {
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

/// Gives the releases of a submission the form in which they enter the log, and notes what their responses mean.
pub(super) fn prepare_for_log(shards: &Shards, submission: &mut Submission) {
    let (shard, address) = (submission.shard, submission.address);
    // The last target that was looked up, and whether it has a provider. Most releases of a frame share one.
    let mut last: Option<(TargetName, bool)> = None;
    let operations = submission.operations.iter_mut();
    for (operation, metadata) in operations.zip(&mut submission.metadata) {
        let Some(release) = release_of(operation) else {
            continue;
        };
        let is_read = if let Metadata::Unparsed(unparsed) = metadata {
            let setting = Setting::of_replica(shards, release);
            setting.parse(shards, release, unparsed);
            let is_partial = release.response.as_ref().is_some_and(|it| it.is_partial);
            setting.provider.is_some() || (is_partial && setting.knows_partial)
        } else {
            let known = last.take().filter(|(target, _)| *target == release.target);
            let (_, follows) = last.insert(known.unwrap_or_else(|| {
                let target = &release.target;
                let has =
                    |state: &State| state.policy(target).is_some_and(|it| it.provider.is_some());
                (
                    target.clone(),
                    shards.replica(shard).is_some_and(|it| it.peek(has)),
                )
            }));
            *follows
        };
        if let Some(response) = &release.response {
            let dimension = response.dimension.clone();
            *metadata = Metadata::Parsed(Box::new((Meaning::of(response), dimension)));
        } else if is_read {
            release.response = implied_response(release, metadata.throttled()).map(Box::new);
        }
        if !is_read {
            // No rule would read it.
            release.response = None;
        } else if let Some(response) = &mut release.response {
            response.reporter = reporter(&release.principal, address);
        }
    }
}

/// Lets only the first prepaid grant among answers that go out together have its profile's tables, which are far longer than
/// the rest of it. `told` has the names of the profiles so far.
pub(super) fn drop_repeated_tables(answer: &mut Answered, told: &mut Vec<String>) {
    if let Ok(Answer::Admit(decision)) = answer
        && let Some(rules) = &mut decision.usage_rules
    {
        if told.contains(&rules.profile) {
            rules.tables = String::new();
        } else {
            told.push(rules.profile.clone());
        }
    }
}

/// The release that an operation is, if it is one.
pub(crate) fn release_of(operation: &mut Operation) -> Option<&mut Release> {
    let Operation::Worker(WorkerOperation::Release(release)) = operation else {
        return None;
    };
    Some(release)
}

/// Stands for a worker. It is the same on every node and in every version, so a worker stays one reporter when the leader
/// changes. The port is left out, since each connection has another.
fn reporter(principal: &Principal, address: Option<IpAddr>) -> u64 {
    let octets = match address {
        Some(IpAddr::V4(address)) => address.to_ipv6_mapped().octets(),
        Some(IpAddr::V6(address)) => address.octets(),
        None => [0; 16],
    };
    let mut digest = Context::new(&SHA256);
    digest.update(&octets);
    digest.update(principal.as_str().as_bytes());
    let digest = digest.finish();
    let first = digest.as_ref().first_chunk();
    first.map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_admission::{AdmitOutcome, Rejected, ShardId};
    use weir_proto::call::Decision;

    #[test]
    fn only_the_first_answer_for_a_profile_has_its_tables() {
        let mut told = Vec::new();
        let tables = ["a", "b", "a"].map(|profile| {
            let outcome = AdmitOutcome::Rejected(Rejected::IdConflict);
            let mut decision = Decision::new(outcome, ShardId(0));
            decision.usage_rules = Some(Box::new(UsageRules {
                profile: profile.into(),
                tables: "{}".into(),
                ..UsageRules::default()
            }));
            let mut answer = Ok(Answer::Admit(decision));
            drop_repeated_tables(&mut answer, &mut told);
            let Ok(Answer::Admit(decision)) = answer else {
                panic!("{answer:?}")
            };
            decision.usage_rules.unwrap().tables
        });
        assert_eq!(tables, ["{}", "{}", ""]);
    }

    #[test]
    fn a_reporter_is_a_principal_at_an_address() {
        let of = |principal, address: &str| {
            reporter(&Principal::new(principal).unwrap(), address.parse().ok())
        };
        let all = [
            of("a", "10.0.0.1"),
            of("b", "10.0.0.1"),
            of("a", "10.0.0.2"),
            of("a", "::1"),
            of("a", ""),
        ];
        assert_eq!(std::collections::BTreeSet::from(all).len(), all.len());
        // A listener for both families shows IPv4 addresses in this form.
        assert_eq!(of("a", "::ffff:10.0.0.1"), all[0]);
    }
}
