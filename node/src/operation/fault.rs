//! Finds the failures of an upstream that the status of a response does not show, for its circuit breaker.

use crate::shards::Shards;
use weir_admission::{LabelName, LabelValue, Release, Verdict};
use weir_proto::call::Unparsed;
use weir_proto::response::ERROR_TYPE_HEADER;
use weir_proto::v1::ProviderResponse;
use weir_provider::Complaint;

/// Marks the response in a completed release as a fault if its upstream has broken it off, or is closed to its model.
pub(super) fn mark(shards: &Shards, release: &mut Release, unparsed: &Unparsed) {
    let (target, grant) = (&release.target, release.grant);
    let model = || {
        shards.replica(shards.shard_of(target))?.peek(|state| {
            let basis = state.pricing_basis(target, grant)?;
            basis.labels.named(LabelName::MODEL).cloned()
        })
    };
    let is_open =
        (release.response.as_ref()).is_some_and(|it| it.verdict == Verdict::Failed && !it.is_fault);
    if is_open
        && is_fault(unparsed.response(), model)
        && let Some(response) = &mut release.response
    {
        response.is_fault = true;
    }
}

/// Judges the response of a call that has failed. `model` finds the call's label, which locks the replica.
fn is_fault(response: &ProviderResponse, model: impl FnOnce() -> Option<LabelValue>) -> bool {
    match response.status {
        // A bare usage object has no time, and does not tell who has ended its stream.
        200..=299 => response.partial && response.error.is_empty() && response.headers_after_us > 0,
        400..=499 => {
            let kind = response.headers.get(ERROR_TYPE_HEADER).map(String::as_str);
            let complaint = Complaint::new(response.status, kind, response.error.as_bytes());
            let model = complaint.lacks_a_model().then(model).flatten();
            complaint.closes_upstream(model.as_ref().map(LabelValue::as_str))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_callers_own_mistake_is_no_fault() {
        #[rustfmt::skip]
        let rows = [
            ("DeploymentNotFound", "", None, true),
            ("model_not_found", "The model `m` does not exist.", Some("m"), true),
            ("model_not_found", "The model `typo` does not exist.", Some("m"), false),
            ("model_not_found", "The model `typo` does not exist.", None, false),
            ("invalid_request_error", "No such File object: file-1", Some("m"), false),
        ];
        for (code, message, model, expected) in rows {
            let response = ProviderResponse {
                status: 404,
                error: format!(r#"{{"error":{{"code":"{code}","message":"{message}"}}}}"#),
                ..ProviderResponse::default()
            };
            let label = || LabelValue::new(model?).ok();
            assert_eq!(is_fault(&response, label), expected, "{message} {model:?}");
        }
    }

    #[test]
    fn a_failed_success_is_a_fault_only_if_its_body_broke_off() {
        let rows = [
            (true, "", 1, true),
            (false, "", 1, false),
            (true, "{}", 1, false),
            (true, "", 0, false),
        ];
        for (row, (partial, error, headers_after_us, expected)) in rows.into_iter().enumerate() {
            let response = ProviderResponse {
                status: 200,
                partial,
                error: error.to_owned(),
                headers_after_us,
                ..ProviderResponse::default()
            };
            assert_eq!(is_fault(&response, || None), expected, "row {row}");
        }
    }
}
