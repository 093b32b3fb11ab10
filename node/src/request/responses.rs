//! Turns the end of a call, in a release or a report, into the numbers that the rules follow: its use and its price.
//!
//! Only the shard's leader is sure to know the policy and the call's labels, and so the profile and the prices. It parses a
//! response just before the operation is queued for the log. Followers apply the numbers, so they stay equal even if their
//! profiles differ. The texts go no further than that: not into the log, nor into spans, metrics or the node's own log.
//!
//! Few responses of prepaid calls reach a node. Their grant has the rules by which the client reads and bills them instead.
//!
//! A node that passes an operation on, as a branch or for a caller that cannot follow a hint, sends the response unparsed, with
//! the caller's address. It also parses it by what it knows, so that the operation is complete as it is. A branch needs that
//! for the calls that it answers itself, and so does a leader whose program is older.
//!
//! Since every operation passes here, this is also where the leader marks those of a confined principal.

use super::Handler;
use super::claims::{Claims, Subject};
use super::submission::{Findings, Metadata, Submission};
use crate::access::Isolation;
use crate::limits::SESSION_BILLING_BYTES_MAX;
use crate::operation::{Answered, IgnoredNames, Setting};
use crate::shards::Shards;
use crate::shards::error::not_leader;
use prost::Message;
use ring::digest::{Context, SHA256};
use std::net::IpAddr;
use weir_admission::{
    CallOutcome, Operation, Principal, Release, Report, ShardId, State, TargetName, WorkerOperation,
};
use weir_proto::call::{Answer, Unparsed, implied_response, restrict_report};
use weir_proto::error::WireError;

/// Gives the releases and reports of a submission the form in which they enter the log, and notes what to tell their callers.
///
/// # Errors
/// `NOT_LEADER` if this node may lack a grant or a policy, and would have to guess a price.
pub(super) fn prepare_for_log(
    handler: &Handler,
    isolation: &Isolation,
    submission: &mut Submission,
) -> Result<(), WireError> {
    let mut preparer = Preparer {
        shards: &handler.shards,
        claims: &handler.claims,
        isolation,
        shard: submission.shard,
        address: submission.address,
        last: None,
        is_up_to_date: false,
    };
    let operations = submission.operations.iter_mut();
    for (operation, metadata) in operations.zip(&mut submission.metadata) {
        if let Operation::Worker(WorkerOperation::Release(release)) = operation {
            preparer.release(release, metadata)?;
        } else if let Operation::Worker(WorkerOperation::Report(report)) = operation {
            preparer.report(report, metadata)?;
        } else if let Operation::Worker(WorkerOperation::Admit(ask)) = operation
            && isolation.confines(&ask.principal)
        {
            // The holder of a prepaid grant bills its calls itself. This ask gets an ordinary one, and its sender asks singly.
            (ask.calls, ask.asker.is_confined) = (0, true);
        }
    }
    Ok(())
}

/// Prepares the operations of one submission.
struct Preparer<'a> {
    shards: &'a Shards,
    claims: &'a Claims,
    isolation: &'a Isolation,
    shard: ShardId,
    /// The address of their worker.
    address: Option<IpAddr>,
    /// The last target that was looked up. Most operations of a frame share one.
    last: Option<(TargetName, Setting)>,
    /// True once the replica is known to be good enough for any operation.
    is_up_to_date: bool,
}

impl Preparer<'_> {
    fn release(&mut self, release: &mut Release, metadata: &mut Metadata) -> Result<(), WireError> {
        if self.setting(&release.target).applied() < release.grant.index {
            self.require_up_to_date()?;
        }
        let is_confined = self.isolation.confines(&release.principal);
        // A confined principal must not confirm its own claims from a second address.
        let (shards, address) = (self.shards, self.address.filter(|_| !is_confined));
        let setting = self.setting(&release.target);
        let unparsed = unparsed_of(metadata);
        let ignored = setting.end_release(shards, release, unparsed, is_confined);
        let is_partial = release.response.as_ref().is_some_and(|it| it.is_partial);
        let is_read = setting.has_provider() || (is_partial && setting.knows_partial());
        if let Some(response) = &release.response {
            *metadata = Metadata::Parsed(Box::new(Findings {
                meaning: setting.meaning_in(release, unparsed),
                throttled: response.dimension.clone(),
                ignored,
            }));
        } else {
            if is_read {
                release.response = implied_response(release, metadata.throttled()).map(Box::new);
            }
            note_ignored(metadata, ignored);
        }
        if !is_read {
            // No rule would read it.
            release.response = None;
        } else if let Some(response) = &mut release.response {
            response.reporter = reporter(&release.principal, address);
        }
        release.billing.is_confined = is_confined;
        let subject = |release: &Release| {
            let subject = |state: &State| Subject::of(state, &release.target, release.grant);
            let subject = shards.replica(self.shard).map(|it| it.peek(subject));
            subject.unwrap_or_default()
        };
        // This comes first, so that an error of one tenant confirms no claim of a principal either.
        if !is_confined && self.isolation.has_keys() && Claims::are_about_billing(release) {
            self.claims.weigh_billing(release, &subject(release));
        }
        if (is_confined || self.isolation.confines_any()) && Claims::are_in(release) {
            self.claims.weigh(release, &subject(release), is_confined);
        }
        Ok(())
    }

    fn report(&mut self, report: &mut Report, metadata: &mut Metadata) -> Result<(), WireError> {
        self.require_up_to_date()?;
        let (shards, is_confined) = (self.shards, self.isolation.confines(&report.principal));
        let setting = self.setting(&report.target);
        let ignored = setting.end_report(shards, report, unparsed_of(metadata));
        report.billing.is_confined = is_confined;
        if is_confined && let CallOutcome::Throttled { retry_after } = &mut report.outcome {
            // A report may settle a grant, and must not be a way around the filter for waits.
            *retry_after = 0;
        }
        if !setting.bills() {
            restrict_report(report);
        }
        *metadata = Metadata::Nothing;
        note_ignored(metadata, ignored);
        Ok(())
    }

    fn setting(&mut self, target: &TargetName) -> &mut Setting {
        self.last.take_if(|(last, _)| last != target);
        let look_up = || (target.clone(), Setting::of_target(self.shards, target));
        &mut self.last.get_or_insert_with(look_up).1
    }

    /// The batcher of a new leader would wait until that has caught up, and then propose what was prepared before.
    fn require_up_to_date(&mut self) -> Result<(), WireError> {
        let groups = self.shards.groups();
        if self.is_up_to_date || !groups.feature_level().rules().tells_estimates_apart() {
            return Ok(());
        }
        let group = groups.group(self.shard);
        if !group.is_some_and(|it| it.leads_up_to_date()) {
            let leader = group.and_then(|it| it.route().leader);
            let other = leader.filter(|it| *it != self.shards.identity().node);
            return Err(not_leader(other, self.shards));
        }
        (self.is_up_to_date, self.last) = (true, None);
        Ok(())
    }
}

fn unparsed_of(metadata: &Metadata) -> Option<&Unparsed> {
    let Metadata::Unparsed(unparsed) = metadata else {
        return None;
    };
    Some(unparsed)
}

fn note_ignored(metadata: &mut Metadata, ignored: IgnoredNames) {
    if !ignored.names.is_empty() {
        *metadata = Metadata::Parsed(Box::new(Findings {
            meaning: None,
            throttled: metadata.throttled().cloned(),
            ignored,
        }));
    }
}

/// What the prepaid grants among answers that go out together have told so far.
#[derive(Default)]
pub(super) struct Told {
    profiles: Vec<String>,
    billing_bytes: usize,
}

impl Told {
    /// Lets only the first grant of a profile have its tables, which are far longer than the rest of it, and keeps the prices of
    /// all within [`SESSION_BILLING_BYTES_MAX`].
    pub(super) fn shorten(&mut self, answer: &mut Answered) {
        if let Ok(Answer::Admit(decision)) = answer
            && let Some(rules) = &mut decision.usage_rules
        {
            if self.profiles.contains(&rules.profile) {
                (rules.tables, rules.full_tables, rules.further_tables) = Default::default();
            } else {
                self.profiles.push(rules.profile.clone());
            }
            self.billing_bytes += rules.billing.as_ref().map_or(0, Message::encoded_len);
            if self.billing_bytes > SESSION_BILLING_BYTES_MAX {
                rules.billing = None;
            }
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
        let mut told = Told::default();
        let tables = ["a", "b", "a"].map(|profile| {
            let outcome = AdmitOutcome::Rejected(Rejected::IdConflict);
            let mut decision = Decision::new(outcome, ShardId(0));
            decision.usage_rules = Some(Box::new(UsageRules {
                profile: profile.into(),
                tables: "{}".into(),
                full_tables: "[]".into(),
                ..UsageRules::default()
            }));
            let mut answer = Ok(Answer::Admit(decision));
            told.shorten(&mut answer);
            let Ok(Answer::Admit(decision)) = answer else {
                panic!("{answer:?}")
            };
            let rules = decision.usage_rules.unwrap();
            rules.tables + &rules.full_tables
        });
        assert_eq!(tables, ["{}[]", "{}[]", ""]);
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
