//! Turns the provider's response in a release into the numbers that the rules follow.
//!
//! Only the shard's leader is sure to know the policy and the call's label `provider`, and so the profile. It parses a
//! response just before the release is queued for the log. Followers apply the numbers, so they stay equal even if their
//! profiles differ. The texts go no further than that: not into the log, nor into spans, metrics or the node's own log.
//!
//! Few responses of prepaid calls reach a node. Their grant has the rules by which the client reads their usage instead.
//!
//! A node that passes a release on, as a branch or for a caller that cannot follow a hint, sends the response unparsed, with
//! the caller's address. It also parses it by what it knows, so that the release is complete as it is. A branch needs that
//! for the calls that it answers itself, and so does a leader whose program knows no responses.

use super::submission::{Metadata, Submission};
use crate::operation::{Answered, Setting, release_of};
use crate::shards::Shards;
use ring::digest::{Context, SHA256};
use std::net::IpAddr;
use weir_admission::{Principal, State, TargetName};
use weir_proto::call::{Answer, Meaning, implied_response};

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
            setting.has_provider() || (is_partial && setting.knows_partial())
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
    use weir_proto::v1::UsageRules;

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
