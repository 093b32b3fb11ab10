//! Converts operations to client messages.

use std::collections::BTreeMap;
use weir_admission::{
    AdminOperation, Amounts, CallOutcome, GrantId, Operation, Report, ShardId, TargetName,
    WorkerOperation, shard_of,
};
use weir_proto::v1;
use weir_proto::v1::session_operation::Operation as Wire;

/// Number of shards of the simulated cluster.
pub const SHARDS: u32 = 3;

/// The message for an operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// A worker's request, in a session or as a unary call.
    Session(Wire),
    /// An operator's put.
    Put(v1::PutTargetRequest),
    /// An operator's delete.
    Delete(v1::DeleteTargetRequest),
    /// An operator's resume.
    Resume(v1::ResumeTargetRequest),
}

/// The request for an operation; `None` if clients cannot send it. Labels are omitted, because an operation only
/// has their digest.
pub fn request(operation: &Operation) -> Option<Request> {
    Some(match operation {
        Operation::Worker(WorkerOperation::Admit(admit)) => {
            Request::Session(Wire::Admit(v1::AdmitRequest {
                target: admit.target.to_string(),
                tenant: admit.tenant.to_string(),
                priority: admit.priority.to_string(),
                admission_id: text(&admit.admission_id)?,
                attempt: admit.attempt,
                ask: admit.ask,
                cost: amounts(&admit.cost),
                cost_max: amounts(&admit.cost_max),
                labels: BTreeMap::new(),
                deadline_us: admit.deadline.unwrap_or(0),
                dry_run: admit.dry_run,
                wake: admit.wake,
                answer_within_us: admit.answer_within,
            }))
        }
        Operation::Worker(WorkerOperation::Release(release)) => {
            let (outcome, retry_after_us) = outcome(release.outcome);
            Request::Session(Wire::Release(v1::ReleaseRequest {
                target: release.target.to_string(),
                grant: grant(release.grant, &release.target),
                actual: amounts(&release.actual),
                outcome: outcome.into(),
                retry_after_us,
                throttled_dimension: String::new(),
                sent_late_us: release.sent_late.unwrap_or(0),
            }))
        }
        Operation::Worker(WorkerOperation::Cancel(cancel)) => {
            Request::Session(Wire::Cancel(v1::CancelRequest {
                target: cancel.target.to_string(),
                tenant: cancel.tenant.to_string(),
                admission_id: text(&cancel.admission_id)?,
                attempt: cancel.attempt,
                ask: cancel.ask,
            }))
        }
        Operation::Worker(WorkerOperation::Extend(extend)) => {
            Request::Session(Wire::Extend(v1::ExtendRequest {
                target: extend.target.to_string(),
                grant: grant(extend.grant, &extend.target),
                sent_late_us: extend.sent_late.unwrap_or(0),
            }))
        }
        Operation::Worker(WorkerOperation::Report(report)) => {
            Request::Session(Wire::Report(ungated(report)?))
        }
        Operation::Admin(AdminOperation::PutPolicy(put)) => Request::Put(v1::PutTargetRequest {
            target: put.target.to_string(),
            policy: Some(weir_proto::convert::policy::write(&put.policy)),
            expected_version: put.expected_version,
        }),
        Operation::Admin(AdminOperation::DeletePolicy(delete)) => {
            Request::Delete(v1::DeleteTargetRequest {
                target: delete.target.to_string(),
                expected_version: delete.expected_version,
            })
        }
        Operation::Admin(AdminOperation::Resume(target)) => {
            Request::Resume(v1::ResumeTargetRequest {
                target: target.to_string(),
            })
        }
        Operation::Worker(WorkerOperation::Unwake(_)) | Operation::System(_) => {
            return None;
        }
    })
}

fn ungated(report: &Report) -> Option<v1::UngatedCall> {
    Some(v1::UngatedCall {
        target: report.target.to_string(),
        tenant: report.tenant.to_string(),
        priority: report.priority.to_string(),
        admission_id: text(&report.admission_id)?,
        attempt: report.attempt,
        actual: amounts(&report.actual),
        age_us: report.age,
    })
}

fn text(id: &[u8]) -> Option<String> {
    String::from_utf8(id.to_vec()).ok()
}

fn amounts(amounts: &Amounts) -> BTreeMap<String, u64> {
    let pairs = amounts.iter();
    pairs
        .map(|(name, units)| (name.to_string(), units))
        .collect()
}

fn grant(grant: GrantId, target: &TargetName) -> Option<v1::Grant> {
    let ShardId(shard) = shard_of(target, SHARDS);
    Some(v1::Grant {
        shard,
        index: grant.index,
        offset: grant.offset,
    })
}

fn outcome(outcome: CallOutcome) -> (v1::CallOutcome, u64) {
    match outcome {
        CallOutcome::Ok => (v1::CallOutcome::Ok, 0),
        CallOutcome::Throttled { retry_after } => (v1::CallOutcome::Throttled, retry_after),
        CallOutcome::Failed => (v1::CallOutcome::Failed, 0),
        CallOutcome::NotSent => (v1::CallOutcome::NotSent, 0),
    }
}
