//! What a policy would have done.

use crate::admin::planner::Planned;
use serde_json::{Value, json};
use weir_proto::v1 as wire;

/// The planned changes, each with the `replay` of its target; that is null for one that was not replayed.
pub fn what_if(planned: &[Planned], replays: &[Option<wire::ReplayResponse>]) -> Value {
    let mut plan = super::planned(planned);
    let targets = plan["targets"].as_array_mut().into_iter().flatten();
    for (target, replay) in targets.zip(replays) {
        target["replay"] = replay.as_ref().map(replay_json).into();
    }
    plan
}

fn replay_json(replay: &wire::ReplayResponse) -> Value {
    json!({
        "version": replay.version,
        "calls": replay.calls,
        "span_us": replay.span_us,
        "observed": replay.observed.as_ref().map(result_json),
        "current": replay.current.as_ref().map(result_json),
        "proposed": replay.proposed.as_ref().map(result_json),
        "notes": replay.notes,
    })
}

fn result_json(result: &wire::ReplayResult) -> Value {
    let limits = result.limits.iter().map(|it| {
        json!({ "name": it.name, "dimension": it.dimension, "cap": it.cap, "peak": it.peak, "held": it.held })
    });
    let upstreams = result.upstreams.iter().map(|it| {
        json!({
            "name": it.name,
            "admitted": it.admitted,
            "wait_p50_us": it.wait_p50_us,
            "wait_p95_us": it.wait_p95_us,
            "used": it.used,
        })
    });
    json!({
        "all": result.all.as_ref().map(calls_json),
        "priorities": Vec::from_iter(result.priorities.iter().map(calls_json)),
        "tenants": Vec::from_iter(result.tenants.iter().map(calls_json)),
        "limits": Vec::from_iter(limits),
        "used": result.used,
        "upstreams": Vec::from_iter(upstreams),
    })
}

fn calls_json(calls: &wire::ReplayedCalls) -> Value {
    json!({
        "name": calls.name,
        "calls": calls.calls,
        "admitted": calls.admitted,
        "rejected": calls.rejected,
        "given_up": calls.given_up,
        "waiting": calls.waiting,
        "deferred": calls.deferred,
        "wait_p50_us": calls.wait_p50_us,
        "wait_p95_us": calls.wait_p95_us,
        "limit": calls.limit,
    })
}
