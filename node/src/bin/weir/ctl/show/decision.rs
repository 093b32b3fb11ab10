//! Answers to `admit`, `release` and `cancel`.

use super::hold::how_to_end;
use super::{json_text, span, units};
use crate::ctl::Form;
use crate::shell::quoted;
use serde_json::{Value, json};
use weir_proto::v1 as wire;
use weir_proto::v1::admit_response::Decision;

/// A grant in the form that `release` accepts.
pub(super) fn grant_text(grant: &wire::Grant) -> String {
    format!("{}:{}:{}", grant.shard, grant.index, grant.offset)
}

/// Only the grant; empty if there is none.
pub(in crate::ctl) fn grant_only(answer: &wire::AdmitResponse) -> String {
    match &answer.decision {
        Some(Decision::Admitted(admitted)) => admitted
            .grant
            .as_ref()
            .map(|g| format!("{}\n", grant_text(g)))
            .unwrap_or_default(),
        Some(Decision::Deferred(_) | Decision::Rejected(_)) | None => String::new(),
    }
}

/// The answer to an ask, with the flags for asking again.
pub(in crate::ctl) fn decision(
    request: &wire::AdmitRequest,
    answer: &wire::AdmitResponse,
    form: Form,
) -> String {
    match form {
        Form::Table => text(request, answer),
        Form::Json => json_text(&json_of(request, answer)),
    }
}

fn text(request: &wire::AdmitRequest, answer: &wire::AdmitResponse) -> String {
    let mut lines = Vec::new();
    match &answer.decision {
        Some(Decision::Admitted(admitted)) => {
            lines.push(format!(
                "admitted     start in {}",
                span(admitted.start_in_us)
            ));
            let grant = admitted
                .grant
                .as_ref()
                .map_or("none (dry run)".into(), grant_text);
            lines.push(format!("grant        {grant}"));
            lines.push(format!("charged      {}", units(&admitted.charged)));
            let window = span(admitted.reply_window_us);
            lines.push(format!(
                "valid        if received within {window} of asking"
            ));
        }
        Some(Decision::Deferred(deferred)) => {
            lines.push(format!(
                "deferred     retry in {}",
                span(deferred.retry_in_us)
            ));
            lines.push(format!("earliest in  {}", span(deferred.earliest_in_us)));
            lines.push(format!("place        {} ahead", deferred.place));
            if deferred.limit.is_empty() {
                let advice = how_to_end(&request.target);
                lines.push(format!("held         after a Retry-After; {advice}"));
            } else {
                lines.push(format!("limit        {}", deferred.limit));
            }
            lines.extend(kept(request, deferred));
        }
        Some(Decision::Rejected(rejected)) => {
            lines.push(format!("rejected     {}", rejected.message));
            if rejected.reason() == wire::RejectReason::Deadline {
                lines.push(format!("earliest in  {}", span(rejected.earliest_in_us)));
            }
        }
        None => lines.push("no decision: the cluster is newer than this program".into()),
    }
    // A rejection for other reasons than the policy has no version.
    if answer.policy_version > 0 {
        lines.push(format!("policy       version {}", answer.policy_version));
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// What a deferred caller may come back to: nothing after a dry run.
fn kept(request: &wire::AdmitRequest, deferred: &wire::Deferred) -> Vec<String> {
    if request.dry_run {
        return vec!["place kept   none (dry run)".into()];
    }
    let next = request.ask.saturating_add(1);
    let (id, attempt) = (quoted(&request.admission_id), request.attempt);
    vec![
        format!("place kept   for {}", span(deferred.place_until_us)),
        format!("retry with   --id {id} --attempt {attempt} --ask {next}"),
    ]
}

fn json_of(request: &wire::AdmitRequest, answer: &wire::AdmitResponse) -> Value {
    let mut object = match &answer.decision {
        Some(Decision::Admitted(admitted)) => json!({
            "decision": "admitted",
            "start_in_us": admitted.start_in_us,
            "reply_window_us": admitted.reply_window_us,
            "grant": admitted.grant.as_ref().map(grant_text),
            "charged": admitted.charged,
        }),
        Some(Decision::Deferred(deferred)) => json!({
            "decision": "deferred",
            "retry_in_us": deferred.retry_in_us,
            "earliest_in_us": deferred.earliest_in_us,
            "place": deferred.place,
            "limit": deferred.limit,
            "place_until_us": deferred.place_until_us,
        }),
        Some(Decision::Rejected(rejected)) => json!({
            "decision": "rejected",
            "reason": rejected.reason().as_str_name(),
            "limit": rejected.limit,
            "cap": rejected.cap,
            "cost": rejected.cost,
            "earliest_in_us": rejected.earliest_in_us,
            "message": rejected.message,
        }),
        None => json!({ "decision": Value::Null }),
    };
    if let Value::Object(map) = &mut object {
        map.insert("policy_version".into(), answer.policy_version.into());
        map.insert("admission_id".into(), request.admission_id.clone().into());
        // A string, since JSON parsers that use doubles would round it.
        map.insert("attempt".into(), request.attempt.to_string().into());
        map.insert("ask".into(), request.ask.into());
    }
    object
}

/// The answer to a release.
pub(in crate::ctl) fn released(answer: &wire::ReleaseResponse, form: Form) -> String {
    let (word, sentence) = match answer.status() {
        wire::ReleaseStatus::Applied => ("applied", "released"),
        wire::ReleaseStatus::Already => ("already", "already released, nothing changed"),
        wire::ReleaseStatus::Expired => ("expired", "the grant had expired, its charge remains"),
        wire::ReleaseStatus::Unknown => {
            ("unknown", "unknown grant: mistyped, or ended too long ago")
        }
        wire::ReleaseStatus::Unspecified => ("unspecified", "the cluster returned no status"),
    };
    match form {
        Form::Table => format!("{sentence}\n"),
        Form::Json => json_text(&json!({ "status": word })),
    }
}

/// The answer to a cancel.
pub(in crate::ctl) fn cancelled(answer: &wire::CancelResponse, form: Form) -> String {
    let (word, sentence) = match answer.status() {
        wire::CancelStatus::PlaceDropped => ("place_dropped", "removed from the queue"),
        wire::CancelStatus::GrantRefunded => {
            ("grant_refunded", "grant returned and its charge refunded")
        }
        wire::CancelStatus::Nothing => ("nothing", "nothing to cancel for this attempt"),
        wire::CancelStatus::Stale => (
            "stale",
            "nothing cancelled: the caller has asked again since",
        ),
        wire::CancelStatus::Unspecified => ("unspecified", "the cluster returned no status"),
    };
    match form {
        Form::Table => format!("{sentence}\n"),
        Form::Json => json_text(&json!({ "status": word })),
    }
}
