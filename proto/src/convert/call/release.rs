//! Conversion of releases.

use crate::call::{self, Ending};
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, amounts, grant, outcome};
use crate::error::WireError;
use crate::name_cache::NameCache;
use crate::v1;
use weir_admission::{
    CallOutcome, DimensionName, Outcome, Release, ReleaseOutcome, Released, TargetName,
    WorkerOutcome,
};

impl From<v1::ReleaseRequest> for call::Release {
    #[inline]
    fn from(message: v1::ReleaseRequest) -> call::Release {
        // Every field is named, so that a new one cannot be forgotten.
        let v1::ReleaseRequest {
            target,
            grant,
            actual,
            outcome,
            retry_after_us,
            throttled_dimension,
            sent_late_us,
            response,
        } = message;
        call::Release {
            target,
            grant: grant.map(Into::into),
            actual,
            outcome: ending(outcome),
            retry_after_us,
            throttled_dimension,
            sent_late_us,
            response: response.map(|it| Box::new(it.into())),
        }
    }
}

impl From<v1::ProviderResponse> for call::ProviderResponse {
    fn from(message: v1::ProviderResponse) -> call::ProviderResponse {
        let v1::ProviderResponse {
            status,
            headers_after_us,
            headers,
            error,
            usage,
            partial,
        } = message;
        call::ProviderResponse {
            status,
            headers_after_us,
            headers,
            error,
            usage,
            partial,
        }
    }
}

fn ending(outcome: i32) -> Option<Ending> {
    match v1::CallOutcome::try_from(outcome).ok()? {
        v1::CallOutcome::Ok => Some(Ending::Ok),
        v1::CallOutcome::Throttled => Some(Ending::Throttled),
        v1::CallOutcome::Failed => Some(Ending::Failed),
        v1::CallOutcome::NotSent => Some(Ending::NotSent),
        v1::CallOutcome::Unspecified => None,
    }
}

/// Reads a release.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(
    request: v1::ReleaseRequest,
    context: RequestContext<'_>,
) -> Result<Release, Violations> {
    check(None, &request.into(), context)
}

pub(crate) fn check(
    names: Option<&mut NameCache>,
    request: &call::Release,
    context: RequestContext<'_>,
) -> Result<Release, Violations> {
    let mut fields = Fields::among(names);
    let target = fields.name("target", &request.target);
    let grant = grant::read(&mut fields, request.grant, target.as_ref(), context.shards);
    let actual = amounts::read(&mut fields, "actual", &request.actual);
    let outcome = read_outcome(&mut fields, request.outcome, request.retry_after_us);
    if !request.throttled_dimension.is_empty() {
        let field = "throttled_dimension";
        // Only the name is checked; no decision uses it.
        let _name: Option<DimensionName> = fields.name(field, &request.throttled_dimension);
        if !matches!(outcome, None | Some(CallOutcome::Throttled { .. })) {
            fields.refuse(
                field,
                "must be empty unless outcome is CALL_OUTCOME_THROTTLED",
            );
        }
    }
    let sent_late = fields.optional_duration("sent_late_us", request.sent_late_us);
    let release = || {
        Some(Release {
            target: target?,
            principal: context.principal.clone(),
            grant: grant?,
            actual: actual?,
            outcome: outcome?,
            sent_late,
            response: None,
        })
    };
    fields.finish(release())
}

fn read_outcome(
    fields: &mut Fields<'_>,
    ending: Option<Ending>,
    retry_after_us: u64,
) -> Option<CallOutcome> {
    let retry_after = fields.duration("retry_after_us", retry_after_us);
    let outcome = match ending {
        Some(Ending::Ok) => CallOutcome::Ok,
        Some(Ending::Throttled) => return Some(CallOutcome::Throttled { retry_after }),
        Some(Ending::Failed) => CallOutcome::Failed,
        Some(Ending::NotSent) => CallOutcome::NotSent,
        None => {
            fields.refuse("outcome", "must say how the call ended");
            return None;
        }
    };
    if retry_after > 0 {
        fields.refuse(
            "retry_after_us",
            "must be 0 unless outcome is CALL_OUTCOME_THROTTLED",
        );
    }
    Some(outcome)
}

/// The response to a release at `target`.
///
/// # Errors
/// The refusal, if the rules refused the operation.
pub fn answer(outcome: Outcome, target: &TargetName) -> Result<v1::ReleaseResponse, WireError> {
    let Outcome::Worker(WorkerOutcome::Release(settled)) = outcome else {
        return Err(outcome::error(outcome, target, "actual"));
    };
    Ok(write(settled))
}

/// The response that tells the outcome of a release.
pub fn write(settled: Released) -> v1::ReleaseResponse {
    let status = match settled.outcome {
        ReleaseOutcome::Applied => v1::ReleaseStatus::Applied,
        ReleaseOutcome::Already => v1::ReleaseStatus::Already,
        ReleaseOutcome::Expired => v1::ReleaseStatus::Expired,
        ReleaseOutcome::Unknown => v1::ReleaseStatus::Unknown,
    };
    v1::ReleaseResponse {
        status: status.into(),
        price_pico_usd: settled.price,
        retry_in_us: 0,
        verdict: 0,
    }
}
