//! Conversion of asks.

use super::rejection::{version_of, write_rejected};
use super::routing;
use crate::call;
use crate::convert::admin::accounts::text_of;
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, amounts, grant, labels, outcome};
use crate::error::WireError;
use crate::money;
use crate::name_cache::NameCache;
use crate::v1;
use v1::admit_response::Decision;
use weir_admission::limits::{ADMISSION_ID_BYTES_MAX, CALLER_DURATION_MAX};
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Asker, Deferred, DimensionName, Extent, Labels, LimitLeft,
    Micros, Outcome, PriorityName, ShardId, TargetName, TenantName, WorkerOutcome,
};

impl From<v1::AdmitRequest> for call::Ask {
    #[inline]
    fn from(message: v1::AdmitRequest) -> call::Ask {
        // Every field is named, so that a new one cannot be forgotten.
        let v1::AdmitRequest {
            target,
            tenant,
            priority,
            admission_id,
            attempt,
            ask,
            cost,
            cost_max,
            labels,
            deadline_us,
            dry_run,
            wake,
            answer_within_us,
            calls,
            with_remaining,
            upstreams,
            avoid,
            affinity,
            sends_heartbeats,
        } = message;
        call::Ask {
            target,
            tenant,
            priority,
            admission_id,
            attempt,
            ask,
            cost,
            cost_max,
            labels,
            deadline_us,
            dry_run,
            wake,
            answer_within_us,
            calls,
            with_remaining,
            upstreams,
            avoid,
            affinity,
            sends_heartbeats,
        }
    }
}

/// Reads an ask.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(request: v1::AdmitRequest, context: RequestContext<'_>) -> Result<Admit, Violations> {
    check(None, &request.into(), context)
}

pub(crate) fn check(
    names: Option<&mut NameCache>,
    request: &call::Ask,
    context: RequestContext<'_>,
) -> Result<Admit, Violations> {
    let mut fields = Fields::among(names);
    let target = fields.name("target", &request.target);
    let tenant = fields.name("tenant", &request.tenant);
    let priority = fields.name("priority", &request.priority);
    fields.check_admission_id(&request.admission_id);
    let attempt = fields.attempt(request.attempt);
    let ask = fields.ask(request.ask);
    let costs = amounts::read_costs(&mut fields, &request.cost, &request.cost_max);
    let labels = labels::read(&mut fields, &request.labels);
    let lists = (&request.upstreams[..], &request.avoid[..], request.affinity);
    let routing = routing::read(&mut fields, lists, &labels);
    let deadline = fields.optional_duration("deadline_us", request.deadline_us);
    let answer_within = fields.duration("answer_within_us", request.answer_within_us);
    if request.wake && !context.wakes {
        fields.refuse("wake", "must be false outside of a session");
    } else if request.wake && request.dry_run {
        fields.refuse("wake", "must be false with dry_run");
    }
    let admit = || {
        let (cost, cost_max) = costs?;
        Some(Admit {
            target: target?,
            tenant: tenant?,
            principal: context.principal.clone(),
            priority: priority?,
            admission_id: request.admission_id.as_bytes().into(),
            attempt,
            ask,
            cost,
            cost_max,
            labels_digest: labels::digest(&request.labels),
            labels,
            deadline,
            dry_run: request.dry_run,
            wake: request.wake,
            answer_within,
            calls: request.calls,
            routing,
            asker: Asker {
                sends_heartbeats: request.sends_heartbeats,
                is_confined: false,
            },
        })
    };
    fields.finish(admit())
}

/// True if [`check`] would find nothing wrong with an ask whose texts and amounts are each valid.
#[inline]
pub(crate) fn is_valid(ask: &Admit, context: RequestContext<'_>) -> bool {
    let is_bound = |(dimension, most)| ask.cost.get(dimension).is_none_or(|least| least <= most);
    (1..=ADMISSION_ID_BYTES_MAX).contains(&ask.admission_id.len())
        && ask.attempt != 0
        && ask.ask != 0
        && !ask.cost.is_zero()
        && ask.cost_max.iter().all(is_bound)
        && ask.deadline.is_none_or(|us| us <= CALLER_DURATION_MAX)
        && ask.answer_within <= CALLER_DURATION_MAX
        && (!ask.wake || (context.wakes && !ask.dry_run))
}

/// The labels of an ask with their digest, if they are valid. `sorted` has each name once.
pub(crate) fn valid_labels(
    names: &mut NameCache,
    sorted: &[(&str, &str)],
) -> Option<(Labels, u64)> {
    let mut fields = Fields::among(Some(names));
    let valid = labels::read(&mut fields, sorted);
    fields.finish(Some((valid, labels::digest(sorted)))).ok()
}

/// Checks what all asks of a call have in common, as [`read`] would, and returns its target. For clients, which keep the
/// request and fill in the other fields themselves.
///
/// # Errors
/// Every name, cost, label or upstream that breaks a rule, and the id if it does.
pub fn check_call(
    names: &mut NameCache,
    call: &v1::AdmitRequest,
    admission_id: &str,
) -> Result<TargetName, Violations> {
    let mut fields = Fields::among(Some(names));
    let target = fields.name("target", &call.target);
    fields.name::<TenantName>("tenant", &call.tenant);
    // The node fills in one that is left out.
    if !call.priority.is_empty() {
        fields.name::<PriorityName>("priority", &call.priority);
    }
    fields.check_admission_id(admission_id);
    amounts::read_costs(&mut fields, &call.cost, &call.cost_max);
    let labels = if call.upstreams.is_empty() {
        labels::check(&mut fields, &call.labels);
        Labels::NONE
    } else {
        labels::read(&mut fields, &call.labels)
    };
    let lists = (&call.upstreams[..], &call.avoid[..], call.affinity);
    routing::read(&mut fields, lists, &labels);
    fields.finish(target)
}

/// The response to an ask for `target`, decided by `shard`.
///
/// # Errors
/// The refusal, if the rules refused the operation.
pub fn answer(
    outcome: Outcome,
    target: &TargetName,
    shard: ShardId,
) -> Result<v1::AdmitResponse, WireError> {
    let Outcome::Worker(WorkerOutcome::Admit(decided)) = outcome else {
        return Err(outcome::error(outcome, target, "cost"));
    };
    Ok(write(call::Decision::new(decided, shard)))
}

/// The response that tells a decision.
pub fn write(decided: call::Decision) -> v1::AdmitResponse {
    let shard = decided.shard;
    let (decision, policy_version) = match decided.outcome {
        AdmitOutcome::Admitted(admitted) => {
            let version = admitted.policy_version;
            let admitted = write_admitted(&admitted, shard, decided.usage_rules, decided.remaining);
            (Decision::Admitted(admitted), version)
        }
        AdmitOutcome::Deferred(deferred) => {
            let version = deferred.policy_version;
            (Decision::Deferred(write_deferred(&deferred)), version)
        }
        AdmitOutcome::Rejected(rejected) => {
            let version = version_of(&rejected);
            let mut rejected = write_rejected(&rejected, decided.is_above_budget);
            if let Some(extent) = decided.suspended {
                rejected.own_limit = Some(write_extent(&extent));
                rejected.earliest_in_us = extent.room_in.unwrap_or(0);
            }
            let own_limit = rejected.own_limit.as_ref();
            rejected.spent = own_limit.map(|it| is_spent(it, rejected.earliest_in_us));
            (Decision::Rejected(rejected), version)
        }
    };
    v1::AdmitResponse {
        policy_version,
        decision: Some(decision),
        home_within_us: decided.leader_within_us,
    }
}

fn write_admitted(
    admitted: &Admitted,
    shard: ShardId,
    usage_rules: Option<Box<v1::UsageRules>>,
    remaining: Vec<v1::Remaining>,
) -> v1::Admitted {
    v1::Admitted {
        start_in_us: admitted.start_in,
        reply_window_us: admitted.reply_window,
        grant: admitted.grant.map(|id| grant::write(id, shard)),
        charged: amounts::write(&admitted.charged),
        confirm_after_us: admitted.confirm_after,
        extend_every_us: admitted.extend_every,
        would_hold: text_of(admitted.would_hold.as_ref()),
        calls: admitted.calls,
        validity_us: admitted.validity,
        usage_rules,
        expires_in_us: admitted.expires_in,
        remaining,
        upstream: text_of(admitted.upstream.as_ref()),
    }
}

/// What an admission tells of one of its caller's limits.
pub fn write_remaining(left: &LimitLeft) -> v1::Remaining {
    v1::Remaining {
        limit: left.name.to_string(),
        dimension: left.dimension.to_string(),
        cap: left.cap,
        remaining: left.remaining,
        resets_in_us: left.resets_in,
    }
}

fn write_deferred(deferred: &Deferred) -> v1::Deferred {
    v1::Deferred {
        retry_in_us: deferred.retry_in,
        earliest_in_us: deferred.earliest_in,
        place: deferred.place,
        limit: text_of(deferred.limit.as_ref()),
        place_until_us: deferred.place_until,
        own_limit: deferred.own_limit.as_ref().map(write_extent),
    }
}

pub(in crate::convert) fn write_extent(extent: &Extent) -> v1::Extent {
    v1::Extent {
        room_in_us: extent.room_in,
        dimension: text_of(extent.dimension.as_ref()),
        each: text_of(extent.each.as_ref()),
        only: text_of(extent.only.as_ref()),
        reservation: extent.reservation,
        refuse_with: extent.refuse_with,
        credit: extent.is_credit,
        restored: extent.is_restored,
    }
}

/// False if only the reservations of other calls keep a call out of a limit that we enforce. The earliest start counts on
/// the refunds of running calls, and the time until there is room does not. If there is room now, waiting calls are in the way.
pub fn is_spent(own_limit: &v1::Extent, earliest_in_us: Micros) -> bool {
    (own_limit.room_in_us).is_none_or(|it| it > 0 && earliest_in_us >= it)
}

/// The end of a refusal's message, which names what the call would reserve; empty if it reserves nothing.
pub fn reservation_text(own_limit: Option<&v1::Extent>) -> String {
    let amount = own_limit.and_then(|it| {
        let units = it.reservation?;
        Some(if it.dimension == DimensionName::MICRO_USD {
            money::micro_usd(units)
        } else {
            format!("{units} {}", it.dimension)
        })
    });
    let text = |amount| {
        format!("; the call reserves {amount}, which a lower cost_max or reserve_max can reduce")
    };
    amount.map(text).unwrap_or_default()
}
