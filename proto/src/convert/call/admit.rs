//! Conversion of asks.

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
use weir_admission::limits::{
    ACCOUNTS_MAX, ADMISSION_ID_BYTES_MAX, CALLER_DURATION_MAX, TICKETS_PER_TENANT_MAX,
};
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Deferred, DimensionName, Extent, Labels, LimitLeft, LimitName,
    Micros, Outcome, PriorityName, Rejected, ShardId, TargetName, TenantName, WorkerOutcome,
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

fn version_of(rejected: &Rejected) -> u64 {
    match rejected {
        Rejected::NeverFits { policy_version, .. } => *policy_version,
        Rejected::QueueFull { .. }
        | Rejected::QueueMax { .. }
        | Rejected::Shed
        | Rejected::AccountsFull { .. }
        | Rejected::ModelsFull { .. }
        | Rejected::Deadline { .. }
        | Rejected::IdConflict
        | Rejected::Stale => 0,
    }
}

fn rejection(reason: v1::RejectReason, message: &str) -> v1::Rejected {
    v1::Rejected {
        reason: reason.into(),
        message: message.to_owned(),
        ..v1::Rejected::default()
    }
}

fn queue_full(cause: v1::QueueFullCause, message: &str) -> v1::Rejected {
    v1::Rejected {
        cause: cause.into(),
        ..rejection(v1::RejectReason::QueueFull, message)
    }
}

fn table_full(room_in: Micros, cause: v1::QueueFullCause, message: &str) -> v1::Rejected {
    v1::Rejected {
        earliest_in_us: room_in,
        ..queue_full(cause, message)
    }
}

/// The message for a call whose cost is above the cap of a limit.
pub(super) fn never_fits(limit: &str, cap: u64, cost: u64, is_money: bool) -> String {
    let [cap, cost] = [cap, cost].map(|units| {
        if is_money {
            money::micro_usd(units)
        } else {
            units.to_string()
        }
    });
    format!("the cost of {cost} is above the cap of {cap} of limit {limit:?}")
}

/// What a refusal says of credit. It has to be true whether or not any is held, since only the tenant's bookings tell that.
const IS_CREDIT: &str = "is credit, which grows with a top-up, or when what is held for calls with an unknown end returns, within 48 hours";

/// A wait for people to read, rounded up.
fn wait_text(wait: Micros) -> String {
    let seconds = wait.div_ceil(1_000_000);
    let (minutes, hours) = (seconds.div_ceil(60), seconds.div_ceil(3_600));
    if seconds < 120 {
        format!("{seconds} s")
    } else if minutes < 120 {
        format!("{minutes} min")
    } else if hours < 48 {
        format!("{} h {} min", minutes / 60, minutes % 60)
    } else {
        format!("{} days {} h", hours / 24, hours % 24)
    }
}

fn queue_max(limit: Option<&LimitName>, own: Option<&Extent>, earliest_in: Micros) -> v1::Rejected {
    let own_limit = own.map(write_extent);
    let message = match limit {
        Some(limit) => {
            let whose = own.and_then(|extent| extent.each.as_ref());
            let whose = whose
                .map(|each| format!(" for this {each}"))
                .unwrap_or_default();
            // The limit need not be used up: all that the call may cost has to fit.
            let dimension = own.and_then(|extent| extent.dimension.as_ref());
            let lack = if dimension.is_some_and(|it| it.as_str() == DimensionName::MICRO_USD) {
                format!("less money left{whose} than the call may cost")
            } else {
                format!("too little room left{whose}")
            };
            let wait = wait_text(earliest_in);
            let reserves = reservation_text(own_limit.as_ref());
            match own {
                Some(own) if own.is_restored => format!(
                    "limit {limit:?} counts as used up because the cluster was restored from a backup; it opens in {wait}, or with a reset"
                ),
                Some(own) if own.is_credit && own.room_in <= Some(earliest_in) => {
                    format!("limit {limit:?} has {lack}; it {IS_CREDIT}{reserves}")
                }
                Some(_) | None => format!(
                    "limit {limit:?} has {lack}, and lets no more calls wait; the earliest start is in {wait}{reserves}"
                ),
            }
        }
        None => {
            "the call cannot start now, and the target's queue_max lets no more calls wait".into()
        }
    };
    v1::Rejected {
        limit: text_of(limit),
        own_limit,
        earliest_in_us: earliest_in,
        ..queue_full(v1::QueueFullCause::QueueMax, &message)
    }
}

fn deadline(
    own: Option<&(LimitName, Extent)>,
    of_provider: Option<&LimitName>,
    earliest_in: Micros,
) -> v1::Rejected {
    let cause = own.and_then(|(limit, extent)| {
        if extent.is_restored {
            let why = "counts as used up because the cluster was restored from a backup";
            return Some(format!(": limit {limit:?} {why}"));
        }
        let lacks_credit = extent.is_credit && extent.room_in <= Some(earliest_in);
        lacks_credit.then(|| format!(": limit {limit:?} {IS_CREDIT}"))
    });
    let cause = cause.or_else(|| of_provider.map(|name| format!(", because of {name:?}")));
    let own_limit = own.map(|(_, extent)| write_extent(extent));
    let message = format!(
        "the earliest start is after the deadline{}{}",
        cause.unwrap_or_default(),
        reservation_text(own_limit.as_ref())
    );
    v1::Rejected {
        limit: text_of(own.map(|(limit, _)| limit).or(of_provider)),
        own_limit,
        earliest_in_us: earliest_in,
        ..rejection(v1::RejectReason::Deadline, &message)
    }
}

fn write_rejected(rejected: &Rejected, is_above_budget: bool) -> v1::Rejected {
    match rejected {
        Rejected::NeverFits {
            limit,
            cap,
            cost,
            policy_version: _,
        } => {
            let message = never_fits(limit.as_str(), *cap, *cost, is_above_budget);
            v1::Rejected {
                limit: limit.to_string(),
                cap: *cap,
                cost: *cost,
                ..rejection(v1::RejectReason::NeverFits, &message)
            }
        }
        Rejected::QueueFull { tenant: false } => rejection(
            v1::RejectReason::QueueFull,
            "too many calls wait at this target; ask again in some seconds, or start fewer calls at once",
        ),
        Rejected::QueueFull { tenant: true } => rejection(
            v1::RejectReason::TenantQueueFull,
            &format!(
                "too many calls of this tenant wait at this target, which holds {TICKETS_PER_TENANT_MAX} of each priority; \
                 ask again in some seconds, or start fewer calls at once"
            ),
        ),
        Rejected::QueueMax {
            limit,
            own_limit,
            earliest_in,
        } => queue_max(limit.as_ref(), own_limit.as_ref(), *earliest_in),
        Rejected::Shed => queue_full(
            v1::QueueFullCause::Shed,
            "the target's queue was full, and the call lost its place to a newer one",
        ),
        Rejected::AccountsFull { room_in } => table_full(
            *room_in,
            v1::QueueFullCause::AccountsFull,
            &format!(
                "the call needs a new account, and the target has all {ACCOUNTS_MAX} in use; ask again later, \
                 or spread the tenants over more targets"
            ),
        ),
        Rejected::ModelsFull { room_in } => table_full(
            *room_in,
            v1::QueueFullCause::ModelsFull,
            "the call is for a new model, and the target follows as many as it can; check the labels provider and model, \
             or use a second target",
        ),
        Rejected::Deadline {
            earliest_in,
            own_limit,
            of_provider,
        } => deadline(own_limit.as_ref(), of_provider.as_ref(), *earliest_in),
        Rejected::IdConflict => rejection(
            v1::RejectReason::IdConflict,
            "the admission id was used for another call: priority, costs or labels differ",
        ),
        Rejected::Stale => rejection(
            v1::RejectReason::Stale,
            "a newer ask or attempt was seen, or the same answer can no longer be used",
        ),
    }
}
