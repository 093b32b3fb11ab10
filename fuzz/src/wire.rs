//! Converts operations to client messages.

use std::collections::BTreeMap;
use weir_admission::{
    AdjustTenant, AdminOperation, Amounts, CallOutcome, Clearing, EstimateCause, GrantId,
    LabelValue, Labels, Operation, Report, ShardId, TargetName, Transfer, UpdateTenant,
    WorkerOperation, shard_of,
};
use weir_proto::convert::accounts::write_row;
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
    /// An operator's update of a tenant.
    Update(v1::UpdateTenantRequest),
    /// An operator's take of the ledger.
    Take(v1::TakeLedgerRequest),
    /// An operator's adjustment.
    Adjust(v1::AdjustTenantRequest),
    /// An operator's deletion of a tenant.
    DeleteTenant(v1::DeleteTenantRequest),
    /// An operator's reset of a limit.
    Reset(v1::ResetLimitRequest),
}

/// The request for an operation; `None` if clients cannot send it.
pub fn request(operation: &Operation) -> Option<Request> {
    match operation {
        Operation::Worker(operation) => of_worker(operation).map(Request::Session),
        Operation::Admin(operation) => of_operator(operation),
        Operation::System(_) => None,
    }
}

fn of_worker(operation: &WorkerOperation) -> Option<Wire> {
    Some(match operation {
        WorkerOperation::Admit(admit) => Wire::Admit(v1::AdmitRequest {
            target: admit.target.to_string(),
            tenant: admit.tenant.to_string(),
            priority: admit.priority.to_string(),
            admission_id: text(&admit.admission_id)?,
            attempt: admit.attempt,
            ask: admit.ask,
            cost: amounts(&admit.cost),
            cost_max: amounts(&admit.cost_max),
            labels: labels(&admit.labels),
            deadline_us: admit.deadline.unwrap_or(0),
            dry_run: admit.dry_run,
            wake: admit.wake,
            answer_within_us: admit.answer_within,
            calls: admit.calls,
            with_remaining: false,
            upstreams: names(admit.routing.iter().flat_map(|it| &it.upstreams)),
            avoid: names(admit.routing.iter().flat_map(|it| &it.avoid)),
            affinity: admit.routing.as_ref().map_or(0, |it| it.affinity),
            sends_heartbeats: admit.asker.sends_heartbeats,
        }),
        WorkerOperation::Release(release) => {
            let (outcome, retry_after_us) = outcome(release.outcome);
            Wire::Release(v1::ReleaseRequest {
                target: release.target.to_string(),
                grant: grant(release.grant, &release.target),
                actual: amounts(&release.actual),
                outcome: outcome.into(),
                retry_after_us,
                throttled_dimension: String::new(),
                sent_late_us: release.sent_late.unwrap_or(0),
                // An operation has it only as parsed.
                response: None,
                prepaid: release
                    .prepaid
                    .as_deref()
                    .map(weir_proto::convert::prepaid::write),
                connection_failed: release.outcome == CallOutcome::NotSent
                    && release.response.as_ref().is_some_and(|it| it.is_fault),
            })
        }
        WorkerOperation::Cancel(cancel) => Wire::Cancel(v1::CancelRequest {
            target: cancel.target.to_string(),
            tenant: cancel.tenant.to_string(),
            admission_id: text(&cancel.admission_id)?,
            attempt: cancel.attempt,
            ask: cancel.ask,
        }),
        WorkerOperation::Extend(extend) => Wire::Extend(v1::ExtendRequest {
            target: extend.target.to_string(),
            grant: grant(extend.grant, &extend.target),
            sent_late_us: extend.sent_late.unwrap_or(0),
        }),
        WorkerOperation::Report(report) => Wire::Report(ungated(report)?),
        WorkerOperation::Unwake(_) => return None,
    })
}

fn of_operator(operation: &AdminOperation) -> Option<Request> {
    Some(match operation {
        AdminOperation::PutPolicy(put) => Request::Put(v1::PutTargetRequest {
            target: put.target.to_string(),
            policy: Some(weir_proto::convert::policy::write(&put.policy)),
            expected_version: put.expected_version,
            drop_credit: put.drop_credit,
        }),
        AdminOperation::DeletePolicy(delete) => Request::Delete(v1::DeleteTargetRequest {
            target: delete.target.to_string(),
            expected_version: delete.expected_version,
            drop_credit: delete.drop_credit,
        }),
        AdminOperation::Resume(target) => Request::Resume(v1::ResumeTargetRequest {
            target: target.to_string(),
        }),
        AdminOperation::UpdateTenant(update) => Request::Update(update_of(update)),
        AdminOperation::TakeLedger(take) => Request::Take(v1::TakeLedgerRequest {
            target: take.target.to_string(),
            number: take.number,
            rows: take.rows.iter().map(write_row).collect(),
        }),
        AdminOperation::AdjustTenant(adjust) => Request::Adjust(adjustment_of(adjust)),
        AdminOperation::WalkTenant(walk) => {
            // The node itself makes all other steps.
            let (Some(Clearing::Delete { drop_credit }), 0) = (&walk.clearing, walk.from) else {
                return None;
            };
            Request::DeleteTenant(v1::DeleteTenantRequest {
                target: walk.target.to_string(),
                tenant: walk.tenant.to_string(),
                drop_credit: *drop_credit,
            })
        }
        AdminOperation::ResetLimit(reset) => Request::Reset(v1::ResetLimitRequest {
            target: reset.target.to_string(),
            limit: reset.limit.to_string(),
        }),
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
        labels: labels(&report.labels),
        outcome: outcome(report.outcome).0.into(),
        // An operation has it only as priced.
        response: None,
        cost: amounts(&report.cost),
        cost_max: amounts(&report.cost_max),
        running: report.billing.estimated == Some(EstimateCause::Running),
    })
}

/// Labels as messages have them.
pub fn labels(labels: &Labels) -> BTreeMap<String, String> {
    let pairs = labels.as_slice().iter();
    pairs
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

fn update_of(update: &UpdateTenant) -> v1::UpdateTenantRequest {
    let set = (update.caps.iter()).filter_map(|(limit, cap)| Some((limit.to_string(), (*cap)?)));
    let removed = update.caps.iter().filter(|(_, cap)| cap.is_none());
    let value_caps = update
        .value_caps
        .iter()
        .map(|((limit, value), cap)| v1::ValueCap {
            limit: limit.to_string(),
            value: value.to_string(),
            cap: *cap,
        });
    v1::UpdateTenantRequest {
        target: update.target.to_string(),
        tenant: update.tenant.to_string(),
        tier: (update.tier.as_ref())
            .map(|tier| tier.as_ref().map(ToString::to_string).unwrap_or_default()),
        caps: set.collect(),
        remove_caps: removed.map(|(limit, _)| limit.to_string()).collect(),
        reset: update.reset.iter().map(ToString::to_string).collect(),
        reset_all: update.reset_all,
        labels: labels(&update.labels),
        expect_budgets: Vec::new(),
        billing_day: update.billing_day.map(|day| day.map_or(0, u32::from)),
        value_caps: value_caps.collect(),
        all_values: false,
    }
}

fn adjustment_of(adjust: &AdjustTenant) -> v1::AdjustTenantRequest {
    let (charge, refund) = match adjust.transfer {
        None => (0, 0),
        Some(Transfer::Charge(units)) => (units, 0),
        Some(Transfer::Refund(units)) => (0, units),
    };
    let add = adjust.add.iter();
    v1::AdjustTenantRequest {
        target: adjust.target.to_string(),
        tenant: adjust.tenant.to_string(),
        id: adjust.id.to_string(),
        add: add
            .map(|(limit, units)| (limit.to_string(), *units))
            .collect(),
        charge,
        refund,
        labels: labels(&adjust.labels),
        expect_budgets: Vec::new(),
    }
}

fn names<'a>(names: impl Iterator<Item = &'a LabelValue>) -> Vec<String> {
    names.map(ToString::to_string).collect()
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
