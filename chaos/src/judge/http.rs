//! Matches the requests of the HTTP API with the operations in the log.
//!
//! A node makes any number of operations of one such request, and numbers them itself. So an answer is not matched with one
//! operation by equality, as in `answers`. It needs an operation that says what the request said, with the outcome that the
//! answer tells, which was applied while the request was under way. The other checks then judge those operations like any.

use super::{Check, Findings, Run};
use crate::workload::http::{ADMIT, CANCEL, EXTEND, RELEASE, grant_in};
use crate::workload::record::{HttpExchange, HttpReply, Moment, micros};
use heck::ToSnakeCase;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, CallOutcome, ExtendOutcome, GrantId, Operation, Outcome,
    Rejected, WorkerOperation, WorkerOutcome,
};
use weir_proto::error::Reason;

/// Time from the end of the faults until every node has noticed it.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);

/// An operation on the target of the HTTP callers.
struct Logged<'a> {
    /// When it was first applied, in simulated time.
    at_us: u64,
    operation: &'a WorkerOperation,
    outcome: &'a WorkerOutcome,
}

/// The attempts that the callers have named, by the ids that they gave.
type Named<'a> = BTreeMap<&'a [u8], BTreeSet<&'a str>>;

pub(super) fn check(run: &Run<'_>, found: &mut Findings) {
    let (logged, tick_us) = (logged(run), micros(run.setting.tick));
    let mut named = Named::new();
    for HttpExchange { body, .. } in &run.record.http {
        if let (Some(id), Some(attempt)) = (body["id"].as_str(), body["attempt"].as_str()) {
            named.entry(id.as_bytes()).or_default().insert(attempt);
        }
    }
    for exchange in &run.record.http {
        let Some((answered, reply)) = &exchange.reply else {
            continue;
        };
        let under_way = exchange.sent.at_us.saturating_sub(tick_us)..=answered.at_us + tick_us;
        let mut meanwhile = logged.iter().filter(|it| under_way.contains(&it.at_us));
        let broken = if !reply.is_decided() || reply.is_ungated() {
            objection(run, exchange, *answered, reply)
        } else if names_ungated_grant(exchange) {
            // The node itself answers for it.
            None
        } else {
            let is_told = |it: &Logged<'_>| it.is_of(exchange, &named) && it.is_told_by(reply);
            (!meanwhile.any(is_told)).then_some(Check::AcknowledgedSurvives)
        };
        if let Some(check) = broken {
            let HttpExchange {
                sent, path, body, ..
            } = exchange;
            let what = format!("request {}, {path} {body}, got {reply}", sent.order);
            found.add(check, what);
        }
    }
    attempts(run, &logged, &named, found);
    ends(run, &logged, &named, found);
}

fn logged<'a>(run: &Run<'a>) -> Vec<Logged<'a>> {
    let (target, mut logged) = (run.targets.http.as_str(), Vec::new());
    let log = run.shards.get(&run.targets.shard_of(target));
    for (index, entry) in log.into_iter().flat_map(|log| log.batches()) {
        for (_, operation, outcome) in entry.decided(index) {
            if let (Operation::Worker(operation), Outcome::Worker(outcome)) = (operation, outcome)
                && operation.target().as_str() == target
            {
                logged.push(Logged {
                    at_us: entry.at_us,
                    operation,
                    outcome,
                });
            }
        }
    }
    logged
}

/// What is wrong with an answer that no entry of the log stands behind.
fn objection(
    run: &Run<'_>,
    exchange: &HttpExchange,
    answered: Moment,
    reply: &HttpReply,
) -> Option<Check> {
    let may_be_out = answered.at_us < micros(run.setting.faults.end + NOTICED_WITHIN);
    if reply.is_ungated() {
        let is_allowed = may_be_out && exchange.body["failover"] != true;
        return (!is_allowed).then_some(Check::OutageMode);
    }
    let is_allowed = match reply.status {
        503 | 504 => true,
        // A request may be held up after its connection was made, and in an outage a node's own replica tells unknown names.
        408 | 404 => may_be_out,
        // A node that belongs to no cluster yet lets calls through too, and signs their grants with a key of its own.
        400 => names_ungated_grant(exchange),
        _ => false,
    };
    (!is_allowed).then_some(Check::Expected)
}

fn names_ungated_grant(HttpExchange { body, .. }: &HttpExchange) -> bool {
    body.get("grant").is_some() && grant_in(body).is_none()
}

/// The log has only the calls that were made, each in no more attempts than its caller has named.
fn attempts(run: &Run<'_>, logged: &[Logged<'_>], named: &Named<'_>, found: &mut Findings) {
    let mut attempts = BTreeMap::<&[u8], BTreeSet<u64>>::new();
    for it in logged {
        if let WorkerOperation::Admit(ask) = it.operation {
            let of_call = attempts.entry(&*ask.admission_id).or_default();
            of_call.insert(ask.attempt);
        }
    }
    for (id, attempts) in &attempts {
        let (has, may_have) = (attempts.len(), named.get(id).map_or(1, BTreeSet::len));
        if has > may_have {
            let what = format!("{} has {has} attempts, of {may_have}", id.escape_ascii());
            found.add(Check::OneEffect, what);
        }
    }
    let unnamed = attempts
        .keys()
        .filter(|id| !named.contains_key(**id))
        .count();
    let is_unnamed = |it: &&HttpExchange| it.path == ADMIT && it.body["sequence"].is_null();
    let sent = run.record.http.iter().filter(is_unnamed).count();
    if unnamed > sent {
        let what = format!("the log has {unnamed} calls without an id, but {sent} were made");
        found.add(Check::NoPhantom, what);
    }
}

/// No release or extension is in the log more often than a request for it may have had an effect.
fn ends(run: &Run<'_>, logged: &[Logged<'_>], named: &Named<'_>, found: &mut Findings) {
    let is_end = |it: &&Logged<'_>| {
        matches!(
            it.operation,
            WorkerOperation::Release(_) | WorkerOperation::Extend(_)
        )
    };
    let is_refused = |it: &HttpExchange| {
        let reason = (it.reply.as_ref()).and_then(|(_, reply)| Reason::from_name(reply.reason()));
        reason.is_some_and(|reason| !reason.may_have_happened())
    };
    let mut unclaimed = Vec::from_iter(&run.record.http);
    unclaimed.retain(|it| [RELEASE, EXTEND].contains(&it.path));
    // So that one of them is claimed only if no other request is left.
    unclaimed.sort_by_key(|it| is_refused(it));
    for end in logged.iter().filter(is_end) {
        let claimed = unclaimed.iter().position(|it| end.is_of(it, named));
        let check = match claimed.map(|at| unclaimed.remove(at)) {
            Some(exchange) if is_refused(exchange) => Check::RefusedNeverHappens,
            Some(_) => continue,
            None => Check::NoPhantom,
        };
        found.add(check, format!("over HTTP: {:?}", end.operation));
    }
}

impl Logged<'_> {
    /// True if the operation says what the request said.
    fn is_of(&self, HttpExchange { path, body, .. }: &HttpExchange, named: &Named<'_>) -> bool {
        // The node draws the id of a call that has none.
        let has_id = |id: &[u8]| match body["id"].as_str() {
            Some(given) => given.as_bytes() == id,
            None => !named.contains_key(id),
        };
        match self.operation {
            WorkerOperation::Admit(ask) => {
                *path == ADMIT && has_id(&ask.admission_id) && has_terms(ask, body)
            }
            WorkerOperation::Release(release) => {
                let is_returned = release.outcome == CallOutcome::NotSent;
                *path == RELEASE
                    && is_returned == (body["outcome"] == "not_sent")
                    && are_units(&release.actual, &body["actual"])
                    && has_grant(body, release.grant)
            }
            WorkerOperation::Extend(extend) => *path == EXTEND && has_grant(body, extend.grant),
            WorkerOperation::Cancel(cancel) => *path == CANCEL && has_id(&cancel.admission_id),
            WorkerOperation::Unwake(_) | WorkerOperation::Report(_) => false,
        }
    }

    /// True if the answer tells the outcome.
    fn is_told_by(&self, reply: &HttpReply) -> bool {
        let body = &reply.body;
        let has_status = |name: String| body["status"] == name.to_snake_case();
        match self.outcome {
            WorkerOutcome::Admit(AdmitOutcome::Admitted(it)) => {
                it.grant.is_some_and(|grant| has_grant(body, grant))
                    && are_units(&it.charged, &body["charged"])
                    && micros(reply.time("send_within_ms")) <= it.reply_window
            }
            WorkerOutcome::Admit(AdmitOutcome::Deferred(it)) => {
                reply.reason() == "DEFERRED"
                    && body["place"] == it.place
                    && micros(reply.time("retry_in_ms")) == it.retry_in
            }
            WorkerOutcome::Admit(AdmitOutcome::Rejected(it)) => matches!(
                (it, reply.reason()),
                (Rejected::Stale, "STALE") | (Rejected::NeverFits { .. }, "NEVER_FITS")
            ),
            WorkerOutcome::Release(it) => has_status(format!("{:?}", it.outcome)),
            WorkerOutcome::Cancel(it) => has_status(format!("{it:?}")),
            WorkerOutcome::Extend(ExtendOutcome::Extended { .. }) => body["status"] == "extended",
            WorkerOutcome::Extend(it) => has_status(format!("{it:?}")),
            WorkerOutcome::Report(_) | WorkerOutcome::Unwoken => false,
        }
    }
}

fn has_terms(ask: &Admit, request: &Value) -> bool {
    !ask.dry_run
        && request["tenant"] == ask.tenant.as_str()
        && request["priority"] == ask.priority.as_str()
        && are_units(&ask.cost, &request["cost"])
        && are_units(&ask.cost_max, &request["cost_max"])
}

fn has_grant(message: &Value, grant: GrantId) -> bool {
    grant_in(message).is_some_and(|(_, index, offset)| grant == GrantId { index, offset })
}

fn are_units(amounts: &Amounts, object: &Value) -> bool {
    let mut each = amounts.iter();
    object
        .as_object()
        .is_some_and(|it| it.len() == amounts.len())
        && each.all(|(dimension, units)| object[dimension.as_str()] == units)
}
