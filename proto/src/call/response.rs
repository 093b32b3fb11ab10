//! A provider's response between the check of its release or report and the log, and what a caller's own words change in it.

use crate::response::{CALLER_LEFT, ERROR_TYPE_HEADER, refuses_key};
use crate::v1;
use std::fmt;
use std::mem::take;
use weir_admission::limits::DIMENSIONS_MAX;
use weir_admission::{
    Amounts, Billing, CallOutcome, DimensionName, Micros, Release, Report, Response, Verdict,
};

/// The statuses by which an upstream itself seems broken, with 0 for no answer. Other errors concern a key, a request or a limit.
const FAULT_STATUSES: [u32; 6] = [0, 500, 502, 503, 504, 524];

/// A provider's response that is yet to be parsed, with what its caller has said of the call itself.
#[derive(Clone, PartialEq)]
pub struct Unparsed {
    /// Within the bounds of [`v1::ProviderResponse::trim`].
    pub(crate) response: v1::ProviderResponse,
    /// The outcome that the caller has named, if any. It is never [`CallOutcome::NotSent`].
    pub(crate) outcome: Option<CallOutcome>,
    /// The Retry-After that the caller has named; 0 if it names none.
    pub(crate) retry_after: Micros,
    pub(crate) dimension: Option<DimensionName>,
    pub(crate) actual: Amounts,
}

impl Unparsed {
    /// The response, within its bounds.
    pub fn response(&self) -> &v1::ProviderResponse {
        &self.response
    }

    /// The use that the caller has stated itself.
    pub fn stated(&self) -> &Amounts {
        &self.actual
    }

    /// Sets the outcome, the use and the response of a release from what was `parsed` and the `actual` use that it tells.
    /// Whatever the caller has said wins. Nothing of an earlier call of this method remains. The response in the release of
    /// a prepaid grant is that of one call among many, so it leaves their use as it is.
    pub fn complete(&self, release: &mut Release, mut parsed: Response, actual: &Amounts) {
        let keeps_zeros = self.keeps_zeros(&parsed);
        self.overrule(&mut parsed);
        if release.prepaid.is_none() {
            parsed.counted = filled_up(&self.actual, &parsed.counted, keeps_zeros);
            release.actual = filled_up(&self.actual, actual, keeps_zeros);
        }
        // A 503 is read as an overload, but it is also what a proxy answers for a server that is gone.
        parsed.is_fault = matches!(parsed.verdict, Verdict::Failed | Verdict::Overloaded)
            && self.blames_upstream();
        release.outcome = parsed.outcome();
        release.response = Some(Box::new(parsed));
    }

    /// Like [`Unparsed::complete`], for a reported call. It keeps no response, whose readings would be stale.
    pub fn complete_report(&self, report: &mut Report, mut parsed: Response, actual: &Amounts) {
        report.actual = filled_up(&self.actual, actual, self.keeps_zeros(&parsed));
        self.overrule(&mut parsed);
        report.outcome = parsed.outcome();
    }

    /// True if the response of a failed call says that its upstream is broken or refuses the key.
    fn blames_upstream(&self) -> bool {
        let (status, error) = (self.response.status, self.response.error.as_str());
        let kind = self.response.headers.get(ERROR_TYPE_HEADER);
        let is_left = status == 0 && error == CALLER_LEFT;
        (FAULT_STATUSES.contains(&status) && !is_left)
            || refuses_key(status, kind.map_or("", String::as_str), error)
    }

    /// A refusal tells that nothing was used, which is wrong if the call was served after all.
    fn keeps_zeros(&self, parsed: &Response) -> bool {
        self.outcome != Some(CallOutcome::Ok) || parsed.verdict == Verdict::Ok
    }

    /// The plainest verdict for the outcome that the caller has named, if it has named one.
    pub fn stated_verdict(&self) -> Option<Verdict> {
        self.outcome.and_then(verdict_of)
    }

    fn overrule(&self, parsed: &mut Response) {
        if let Some(verdict) = self.stated_verdict()
            && verdict_of(parsed.outcome()) != Some(verdict)
        {
            parsed.verdict = verdict;
            if verdict != Verdict::Throttled {
                (parsed.wait, parsed.dimension) = (0, None);
            }
        }
        if parsed.verdict != Verdict::Ok {
            if self.retry_after > 0 {
                parsed.wait = self.retry_after;
            }
            parsed.dimension = self.dimension.clone().or(parsed.dimension.take());
        }
    }
}

/// Gives a report the form for rules before version 5, which read only its `actual`. Where that is unknown, the call is
/// charged its upper bound, and a call that was not sent is charged nothing.
pub fn restrict_report(report: &mut Report) {
    let (cost, cost_max) = (take(&mut report.cost), take(&mut report.cost_max));
    report.billing = Billing::default();
    if take(&mut report.outcome) == CallOutcome::NotSent {
        report.actual = Amounts::default();
    } else if !cost.is_empty() || !cost_max.is_empty() {
        report.actual = filled_up(&report.actual, &filled_up(&cost_max, &cost, true), true);
    }
}

/// Leaves out the texts, which must not reach a log.
impl fmt::Debug for Unparsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unparsed")
            .field("status", &self.response.status)
            .finish_non_exhaustive()
    }
}

/// The response that stands for a release without one, in which the provider named this `dimension`. It has no reporter yet.
/// `None` if the call was not sent.
pub fn implied_response(release: &Release, dimension: Option<&DimensionName>) -> Option<Response> {
    let wait = match release.outcome {
        CallOutcome::Throttled { retry_after } => retry_after,
        CallOutcome::Ok | CallOutcome::Failed | CallOutcome::NotSent => 0,
    };
    Some(Response {
        verdict: verdict_of(release.outcome)?,
        wait,
        dimension: dimension.cloned(),
        counted: release.actual.clone(),
        ..Response::default()
    })
}

/// The plainest verdict that leads to an outcome.
fn verdict_of(outcome: CallOutcome) -> Option<Verdict> {
    match outcome {
        CallOutcome::Ok => Some(Verdict::Ok),
        CallOutcome::Failed => Some(Verdict::Failed),
        CallOutcome::Throttled { .. } => Some(Verdict::Throttled),
        CallOutcome::NotSent => None,
    }
}

/// All of `first`, and as many further dimensions of `second` as fit.
fn filled_up(first: &Amounts, second: &Amounts, keeps_zeros: bool) -> Amounts {
    let further = second
        .iter()
        .filter(|(it, units)| first.get(it).is_none() && (keeps_zeros || *units > 0));
    let all = first.iter().chain(further).take(DIMENSIONS_MAX);
    let all = all.map(|(dimension, units)| (dimension.clone(), units));
    Amounts::new(all.collect()).unwrap_or_else(|_| first.clone())
}
