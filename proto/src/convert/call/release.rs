//! Conversion of releases.

use super::prepaid;
use crate::call::{self, Ending, Ignored, Meaning, Receipt, Unparsed};
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, amounts, grant, outcome};
use crate::error::WireError;
use crate::name_cache::NameCache;
use crate::v1;
use weir_admission::{
    Amounts, Billing, CallOutcome, DimensionName, EstimateCause, Micros, Outcome, Release,
    ReleaseOutcome, Response, TargetName, Verdict, WorkerOutcome,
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
            prepaid,
            connection_failed,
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
            prepaid: prepaid.map(|it| Box::new((*it).into())),
            connection_failed,
        }
    }
}

/// Converts between the two forms of a response, which have the same fields.
macro_rules! same_response {
    ($($from:ident => $to:ident),+) => {$(
        impl From<$from::ProviderResponse> for $to::ProviderResponse {
            fn from(response: $from::ProviderResponse) -> $to::ProviderResponse {
                let $from::ProviderResponse {
                    status, headers_after_us, headers, error, usage, partial, model, service_tier, output_bytes, background, request,
                } = response;
                $to::ProviderResponse {
                    status, headers_after_us, headers, error, usage, partial, model, service_tier, output_bytes, background, request,
                }
            }
        }
    )+};
}

same_response!(v1 => call, call => v1);

pub(super) fn ending(outcome: i32) -> Option<Ending> {
    match v1::CallOutcome::try_from(outcome).ok()? {
        v1::CallOutcome::Ok => Some(Ending::Ok),
        v1::CallOutcome::Throttled => Some(Ending::Throttled),
        v1::CallOutcome::Failed => Some(Ending::Failed),
        v1::CallOutcome::NotSent => Some(Ending::NotSent),
        v1::CallOutcome::Unspecified => None,
    }
}

impl Ending {
    /// The outcome of a call that has ended like this. Only a throttled one keeps `retry_after`.
    pub(super) fn outcome(self, retry_after: Micros) -> CallOutcome {
        match self {
            Ending::Ok => CallOutcome::Ok,
            Ending::Throttled => CallOutcome::Throttled { retry_after },
            Ending::Failed => CallOutcome::Failed,
            Ending::NotSent => CallOutcome::NotSent,
        }
    }
}

/// Reads a release, without its response. If that alone tells the outcome, the call counts as failed.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(
    request: v1::ReleaseRequest,
    context: RequestContext<'_>,
) -> Result<Release, Violations> {
    Ok(check(None, request.into(), context)?.0)
}

pub(crate) fn check(
    names: Option<&mut NameCache>,
    request: call::Release,
    context: RequestContext<'_>,
) -> Result<(Release, Option<Unparsed>), Violations> {
    let mut fields = Fields::among(names);
    let target = fields.name("target", &request.target);
    let grant = grant::read(&mut fields, request.grant, target.as_ref(), context.shards);
    let end = read_end(&mut fields, &request);
    let sent_late = fields.optional_duration("sent_late_us", request.sent_late_us);
    let prepaid = (request.prepaid.as_deref()).and_then(|it| prepaid::read(&mut fields, it));
    let unsaid = match &prepaid {
        Some(prepaid) if prepaid.started == 0 => CallOutcome::NotSent,
        Some(_) if request.response.is_none() => CallOutcome::Ok,
        Some(_) | None => CallOutcome::Failed,
    };
    let release = || {
        let end = end?;
        let unparsed = request.response.and_then(|it| end.unparsed(*it));
        let release = Release {
            target: target?,
            principal: context.principal.clone(),
            grant: grant?,
            actual: end.actual,
            outcome: end.outcome.unwrap_or(unsaid),
            sent_late,
            response: request.connection_failed.then(failed_connection),
            prepaid,
            billing: Billing::default(),
        };
        Some((release, unparsed))
    };
    fields.finish(release())
}

/// The response that stands for a connection which could not be made. It has no reporter yet.
fn failed_connection() -> Box<Response> {
    Box::new(Response {
        verdict: Verdict::Failed,
        is_fault: true,
        ..Response::default()
    })
}

/// What a caller says of the end of its call.
pub(super) struct End {
    pub(super) actual: Amounts,
    /// The call's outcome; `None` if the caller leaves that to the response.
    pub(super) outcome: Option<CallOutcome>,
    pub(super) retry_after: Micros,
    pub(super) dimension: Option<DimensionName>,
}

impl End {
    /// The response, trimmed to its bounds for parsing; `None` if the call was not sent, which wins over any response.
    pub(super) fn unparsed(&self, response: call::ProviderResponse) -> Option<Unparsed> {
        let mut response = v1::ProviderResponse::from(response);
        response.trim();
        (self.outcome != Some(CallOutcome::NotSent)).then(|| Unparsed {
            response,
            outcome: self.outcome,
            retry_after: self.retry_after,
            dimension: self.dimension.clone(),
            actual: self.actual.clone(),
        })
    }
}

fn read_end(fields: &mut Fields<'_>, request: &call::Release) -> Option<End> {
    let actual = amounts::read(fields, "actual", &request.actual);
    let retry_after = fields.duration("retry_after_us", request.retry_after_us);
    let outcome = request.outcome.map(|it| it.outcome(retry_after));
    if outcome.is_none() && request.response.is_none() && request.prepaid.is_none() {
        fields.refuse("outcome", "must say how the call ended");
    }
    if request.connection_failed
        && (outcome != Some(CallOutcome::NotSent) || request.prepaid.is_some())
    {
        let rule = "must be false with prepaid, and unless outcome is CALL_OUTCOME_NOT_SENT";
        fields.refuse("connection_failed", rule);
    }
    let may_be_throttled = matches!(outcome, None | Some(CallOutcome::Throttled { .. }));
    if retry_after > 0 && !may_be_throttled {
        let rule = "must be 0 unless outcome is CALL_OUTCOME_THROTTLED";
        fields.refuse("retry_after_us", rule);
    }
    let mut dimension = None;
    if !request.throttled_dimension.is_empty() {
        let field = "throttled_dimension";
        dimension = fields.name(field, &request.throttled_dimension);
        if !may_be_throttled {
            let rule = "must be empty unless outcome is CALL_OUTCOME_THROTTLED";
            fields.refuse(field, rule);
        }
    }
    Some(End {
        actual: actual?,
        outcome,
        retry_after,
        dimension,
    })
}

/// The form in which a node passes a response on to another: a release without its target, grant and time.
pub fn write_unparsed(unparsed: &Unparsed) -> v1::ReleaseRequest {
    let outcome = write_outcome(unparsed.outcome);
    let dimension = unparsed.dimension.as_ref().map(ToString::to_string);
    v1::ReleaseRequest {
        actual: amounts::write(&unparsed.actual),
        outcome: outcome.into(),
        retry_after_us: unparsed.retry_after,
        throttled_dimension: dimension.unwrap_or_default(),
        response: Some(unparsed.response.clone()),
        ..v1::ReleaseRequest::default()
    }
}

pub(super) fn write_outcome(outcome: Option<CallOutcome>) -> v1::CallOutcome {
    match outcome {
        None => v1::CallOutcome::Unspecified,
        Some(CallOutcome::Ok) => v1::CallOutcome::Ok,
        Some(CallOutcome::Throttled { .. }) => v1::CallOutcome::Throttled,
        Some(CallOutcome::Failed) => v1::CallOutcome::Failed,
        Some(CallOutcome::NotSent) => v1::CallOutcome::NotSent,
    }
}

/// Reverses [`write_unparsed`]. `None` if the message has no response or is invalid.
pub fn read_unparsed(message: v1::ReleaseRequest) -> Option<Unparsed> {
    let (request, mut fields) = (call::Release::from(message), Fields::new());
    let end = read_end(&mut fields, &request);
    fields.finish(end).ok()?.unparsed(*request.response?)
}

/// The response to a release at `target`.
///
/// # Errors
/// The refusal, if the rules refused the operation.
pub fn answer(outcome: Outcome, target: &TargetName) -> Result<v1::ReleaseResponse, WireError> {
    let Outcome::Worker(WorkerOutcome::Release(settled)) = outcome else {
        return Err(outcome::error(outcome, target, "actual"));
    };
    Ok(write(settled.into()))
}

/// The response that tells the outcome of a release.
pub fn write(receipt: Receipt) -> v1::ReleaseResponse {
    let status = match receipt.outcome {
        ReleaseOutcome::Applied => v1::ReleaseStatus::Applied,
        ReleaseOutcome::Already => v1::ReleaseStatus::Already,
        ReleaseOutcome::Expired => v1::ReleaseStatus::Expired,
        ReleaseOutcome::Unknown => v1::ReleaseStatus::Unknown,
    };
    let verdict = match receipt.meaning.map(|it| it.verdict) {
        None => v1::Verdict::Unspecified,
        Some(Verdict::Ok) => v1::Verdict::Ok,
        Some(Verdict::Failed) => v1::Verdict::Failed,
        Some(Verdict::Throttled) => v1::Verdict::Throttled,
        Some(Verdict::Overloaded) => v1::Verdict::Overloaded,
        Some(Verdict::Exhausted | Verdict::Unpaid) => v1::Verdict::Exhausted,
        Some(Verdict::TooLarge) => v1::Verdict::TooLarge,
    };
    v1::ReleaseResponse {
        status: status.into(),
        price_pico_usd: receipt.price,
        verdict: verdict.into(),
        retry_in_us: receipt.meaning.map_or(0, |it| it.retry_in),
        estimated: write_cause(receipt.estimated).into(),
        ignored: receipt.ignored.0,
        fail_over: receipt.meaning.and_then(|it| it.fail_over),
    }
}

/// Each cause of an estimate with its value on the wire.
const CAUSES: [(EstimateCause, v1::EstimateCause); EstimateCause::ALL.len()] = [
    (EstimateCause::NoUsage, v1::EstimateCause::NoUsage),
    (EstimateCause::Partial, v1::EstimateCause::Partial),
    (EstimateCause::NoResponse, v1::EstimateCause::NoResponse),
    (EstimateCause::Expired, v1::EstimateCause::Expired),
    (EstimateCause::Running, v1::EstimateCause::Running),
    (EstimateCause::Background, v1::EstimateCause::Background),
    (EstimateCause::DefaultPrice, v1::EstimateCause::DefaultPrice),
];

/// The value on the wire for the cause of an estimate, or for none.
pub fn write_cause(cause: Option<EstimateCause>) -> v1::EstimateCause {
    let pair = cause.and_then(|cause| CAUSES.iter().find(|(it, _)| *it == cause));
    pair.map_or(v1::EstimateCause::Unspecified, |(_, wire)| *wire)
}

/// Reverses [`write_cause`].
pub fn read_cause(wire: v1::EstimateCause) -> Option<EstimateCause> {
    let pair = CAUSES.iter().find(|(_, it)| *it == wire);
    pair.map(|(cause, _)| *cause)
}

/// Reverses [`write`]. `None` for a status that this version does not know.
pub(super) fn read_receipt(response: &v1::ReleaseResponse) -> Option<Receipt> {
    let outcome = match response.status() {
        v1::ReleaseStatus::Unspecified => return None,
        v1::ReleaseStatus::Applied => ReleaseOutcome::Applied,
        v1::ReleaseStatus::Already => ReleaseOutcome::Already,
        v1::ReleaseStatus::Expired => ReleaseOutcome::Expired,
        v1::ReleaseStatus::Unknown => ReleaseOutcome::Unknown,
    };
    let verdict = match response.verdict() {
        v1::Verdict::Unspecified => None,
        v1::Verdict::Ok => Some(Verdict::Ok),
        v1::Verdict::Failed => Some(Verdict::Failed),
        v1::Verdict::Throttled => Some(Verdict::Throttled),
        v1::Verdict::Overloaded => Some(Verdict::Overloaded),
        v1::Verdict::Exhausted => Some(Verdict::Exhausted),
        v1::Verdict::TooLarge => Some(Verdict::TooLarge),
    };
    Some(Receipt {
        outcome,
        price: response.price_pico_usd,
        meaning: verdict.map(|verdict| Meaning {
            verdict,
            retry_in: response.retry_in_us,
            fail_over: response.fail_over,
        }),
        estimated: read_cause(response.estimated()),
        ignored: Ignored(response.ignored),
    })
}
