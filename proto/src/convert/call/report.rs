//! Conversion of reports of ungated calls.

use crate::call;
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, amounts, labels, outcome};
use crate::error::WireError;
use crate::limits::REPORT_CALLS_MAX;
use crate::v1;
use weir_admission::{Outcome, Report, ReportOutcome, TargetName, WorkerOutcome, pool_of};

impl From<v1::UngatedCall> for call::UngatedCall {
    #[inline]
    fn from(message: v1::UngatedCall) -> call::UngatedCall {
        // Every field is named, so that a new one cannot be forgotten.
        let v1::UngatedCall {
            target,
            tenant,
            priority,
            admission_id,
            attempt,
            actual,
            age_us,
            labels,
        } = message;
        call::UngatedCall {
            target,
            tenant,
            priority,
            admission_id,
            attempt,
            actual,
            age_us,
            labels,
        }
    }
}

/// Reads a report: one operation per call, all of one pool, so that they go to one shard.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(
    request: v1::ReportRequest,
    context: RequestContext<'_>,
) -> Result<Vec<Report>, Violations> {
    check(request.calls.into_iter().map(Into::into).collect(), context)
}

/// Like [`read`], for calls that came by any transport.
///
/// # Errors
/// Every field that breaks a rule.
pub fn check(
    calls: Vec<call::UngatedCall>,
    context: RequestContext<'_>,
) -> Result<Vec<Report>, Violations> {
    let mut fields = Fields::new();
    let count = calls.len();
    if !(1..=REPORT_CALLS_MAX).contains(&count) {
        fields.refuse(
            "calls",
            &format!("must have 1 to {REPORT_CALLS_MAX} calls, has {count}"),
        );
        return fields.finish(None);
    }
    let mut reports: Vec<Report> = Vec::with_capacity(count);
    for (i, call) in calls.into_iter().enumerate() {
        fields.enter(format!("calls[{i}]."));
        let Some(report) = read_call(&mut fields, call, context) else {
            continue;
        };
        let pool = reports
            .first()
            .map_or(pool_of(&report.target), |first| pool_of(&first.target));
        if pool_of(&report.target) != pool {
            let rule = format!("must be of the pool of the calls before it, {pool:?}");
            fields.refuse("target", &rule);
        }
        reports.push(report);
    }
    fields.finish(Some(reports))
}

/// Reads a single reported call.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_one(call: v1::UngatedCall, context: RequestContext<'_>) -> Result<Report, Violations> {
    check_one(call.into(), context)
}

pub(crate) fn check_one(
    call: call::UngatedCall,
    context: RequestContext<'_>,
) -> Result<Report, Violations> {
    let mut fields = Fields::new();
    let report = read_call(&mut fields, call, context);
    fields.finish(report)
}

fn read_call(
    fields: &mut Fields<'_>,
    call: call::UngatedCall,
    context: RequestContext<'_>,
) -> Option<Report> {
    let target = fields.name("target", &call.target);
    let tenant = fields.name("tenant", &call.tenant);
    let priority = fields.name("priority", &call.priority);
    let admission_id = fields.admission_id(call.admission_id);
    let attempt = fields.attempt(call.attempt);
    let actual = amounts::read(fields, "actual", &call.actual);
    let age = fields.duration("age_us", call.age_us);
    let labels = labels::read(fields, &call.labels);
    Some(Report {
        target: target?,
        tenant: tenant?,
        principal: context.principal.clone(),
        priority: priority?,
        admission_id: admission_id?,
        attempt,
        actual: actual?,
        age,
        labels,
    })
}

/// The status of one reported call at `target`. A call that can no longer be charged is dropped and not an error,
/// so that the rest of the report is still charged.
///
/// # Errors
/// The outcome is not one of a report.
pub fn answer(outcome: Outcome, target: &TargetName) -> Result<v1::ReportStatus, WireError> {
    if let Outcome::Worker(WorkerOutcome::Report(charged)) = outcome {
        Ok(write(Some(charged)))
    } else if let Outcome::Refused(_) = outcome {
        Ok(write(None))
    } else {
        Err(outcome::error(outcome, target, "actual"))
    }
}

/// The status that tells how a reported call was charged, or that it was not.
pub fn write(charged: Option<ReportOutcome>) -> v1::ReportStatus {
    match charged {
        Some(ReportOutcome::Charged) => v1::ReportStatus::Charged,
        Some(ReportOutcome::Settled) => v1::ReportStatus::Settled,
        Some(ReportOutcome::Already) => v1::ReportStatus::Already,
        None => v1::ReportStatus::Dropped,
    }
}
