//! Conversion of reports of ungated calls.

use super::release::{End, ending, write_outcome};
use crate::call::{self, Reported, Unparsed};
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, amounts, labels, outcome};
use crate::error::WireError;
use crate::limits::REPORT_CALLS_MAX;
use crate::v1;
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;
use weir_admission::{
    Billing, CallOutcome, EstimateCause, Outcome, Report, ReportOutcome, TargetName, WorkerOutcome,
    pool_of,
};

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
            outcome,
            response,
            cost,
            cost_max,
            running,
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
            outcome: ending(outcome),
            response: response.map(|it| Box::new(it.into())),
            cost,
            cost_max,
            running,
        }
    }
}

impl From<call::UngatedCall> for v1::UngatedCall {
    fn from(call: call::UngatedCall) -> v1::UngatedCall {
        v1::UngatedCall {
            target: call.target,
            tenant: call.tenant,
            priority: call.priority,
            admission_id: call.admission_id,
            attempt: call.attempt,
            actual: call.actual,
            age_us: call.age_us,
            labels: call.labels,
            outcome: write_outcome(call.outcome.map(|it| it.outcome(0))).into(),
            response: call.response.map(|it| (*it).into()),
            cost: call.cost,
            cost_max: call.cost_max,
            running: call.running,
        }
    }
}

/// Reads a report: one operation per call, all of one pool, so that they go to one shard. Responses are left out, and
/// if that alone tells the outcome, a call counts as failed.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(
    request: v1::ReportRequest,
    context: RequestContext<'_>,
) -> Result<Vec<Report>, Violations> {
    let calls = check(request.calls.into_iter().map(Into::into).collect(), context)?;
    Ok(calls.into_iter().map(|(report, _)| report).collect())
}

/// Like [`read`], for calls that came by any transport. Each comes with its response, if it has one and was sent.
///
/// # Errors
/// Every field that breaks a rule.
pub fn check(
    calls: Vec<call::UngatedCall>,
    context: RequestContext<'_>,
) -> Result<Vec<(Report, Option<Unparsed>)>, Violations> {
    let mut fields = Fields::new();
    let count = calls.len();
    if !(1..=REPORT_CALLS_MAX).contains(&count) {
        fields.refuse(
            "calls",
            &format!("must have 1 to {REPORT_CALLS_MAX} calls, has {count}"),
        );
        return fields.finish(None);
    }
    let mut reports: Vec<(Report, _)> = Vec::with_capacity(count);
    for (i, call) in calls.into_iter().enumerate() {
        fields.enter(format!("calls[{i}]."));
        let Some((report, unparsed)) = read_call(&mut fields, call, context) else {
            continue;
        };
        let pool = reports
            .first()
            .map_or(pool_of(&report.target), |(first, _)| pool_of(&first.target));
        if pool_of(&report.target) != pool {
            let rule = format!("must be of the pool of the calls before it, {pool:?}");
            fields.refuse("target", &rule);
        }
        reports.push((report, unparsed));
    }
    fields.finish(Some(reports))
}

/// Reads a single reported call.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_one(call: v1::UngatedCall, context: RequestContext<'_>) -> Result<Report, Violations> {
    Ok(check_one(call.into(), context)?.0)
}

pub(crate) fn check_one(
    call: call::UngatedCall,
    context: RequestContext<'_>,
) -> Result<(Report, Option<Unparsed>), Violations> {
    let mut fields = Fields::new();
    let report = read_call(&mut fields, call, context);
    fields.finish(report)
}

fn read_call(
    fields: &mut Fields<'_>,
    call: call::UngatedCall,
    context: RequestContext<'_>,
) -> Option<(Report, Option<Unparsed>)> {
    let target = fields.name("target", &call.target);
    let tenant = fields.name("tenant", &call.tenant);
    let priority = fields.name("priority", &call.priority);
    let admission_id = fields.admission_id(call.admission_id);
    let attempt = fields.attempt(call.attempt);
    let actual = amounts::read(fields, "actual", &call.actual);
    let age = fields.duration("age_us", call.age_us);
    let labels = labels::read(fields, &call.labels);
    let cost = amounts::read(fields, "cost", &call.cost);
    let (cost, cost_max) = cost.zip(amounts::read(fields, "cost_max", &call.cost_max))?;
    amounts::check_bounds(fields, &cost, &cost_max);
    let said = call.outcome.map(|it| it.outcome(0));
    if call.running && said.is_some_and(|it| it != CallOutcome::Ok) {
        fields.refuse(
            "outcome",
            "must be ok or left out while the call is running",
        );
    }
    let end = End {
        actual: actual?,
        outcome: said.or(call.running.then_some(CallOutcome::Ok)),
        retry_after: 0,
        dimension: None,
    };
    let unparsed = call.response.and_then(|it| end.unparsed(*it));
    let unsaid = match unparsed {
        Some(_) => CallOutcome::Failed,
        None => CallOutcome::Ok,
    };
    let report = Report {
        target: target?,
        tenant: tenant?,
        principal: context.principal.clone(),
        priority: priority?,
        admission_id: admission_id?,
        attempt,
        actual: end.actual,
        age,
        labels,
        outcome: end.outcome.unwrap_or(unsaid),
        cost,
        cost_max,
        billing: Billing {
            estimated: call.running.then_some(EstimateCause::Running),
            ..Billing::default()
        },
    };
    Some((report, unparsed))
}

/// The response to a report whose calls have these answers.
pub fn write_all(calls: &[Reported]) -> v1::ReportResponse {
    v1::ReportResponse {
        statuses: calls.iter().map(|it| write(it.outcome).into()).collect(),
        ignored: ignored_in(calls),
    }
}

/// The names that any of these calls had in vain, each once and in order.
pub fn ignored_in(calls: &[Reported]) -> Vec<String> {
    let names: BTreeSet<_> = calls.iter().flat_map(|it| &it.ignored).into_tree();
    names.into_iter().map(ToString::to_string).collect()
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
