//! Reads what the leader answers a node that has asked it on a worker's behalf.

use super::release::read_receipt;
use crate::call;
use crate::convert::amounts;
use crate::convert::fields::Fields;
use crate::error::WireError;
use crate::v1;
use v1::admit_response::Decision;
use v1::session_answer::Answer;
use weir_admission::{
    AdmitOutcome, Admitted, CancelOutcome, Deferred, DimensionName, ExtendOutcome, Extent, GrantId,
    LabelName, LimitName, Rejected, ReportOutcome, ShardId,
};

/// Reverses [`super::session::write_answer`] for an operation in `shard`, except for the number of a ticket, which is not
/// sent. `None` if the message is invalid or unknown to this version.
pub fn read_answer(
    message: v1::SessionAnswer,
    shard: ShardId,
) -> Option<Result<call::Answer, WireError>> {
    Some(Ok(match message.answer? {
        Answer::Admit(response) => call::Answer::Admit(read_admit(response, shard)?),
        Answer::Release(response) => call::Answer::Release(read_receipt(&response)?),
        Answer::Cancel(response) => call::Answer::Cancel(match response.status() {
            v1::CancelStatus::Unspecified => return None,
            v1::CancelStatus::PlaceDropped => CancelOutcome::PlaceDropped,
            v1::CancelStatus::GrantRefunded => CancelOutcome::GrantRefunded,
            v1::CancelStatus::Nothing => CancelOutcome::Nothing,
            v1::CancelStatus::Stale => CancelOutcome::Stale,
        }),
        Answer::Extend(response) => call::Answer::Extend(match response.status() {
            v1::ExtendStatus::Unspecified => return None,
            v1::ExtendStatus::Extended => ExtendOutcome::Extended {
                expires_in: response.expires_in_us,
            },
            v1::ExtendStatus::Ended => ExtendOutcome::Ended,
            v1::ExtendStatus::Unknown => ExtendOutcome::Unknown,
        }),
        Answer::Report(response) => call::Answer::Report(call::Reported {
            outcome: match response.statuses().next()? {
                v1::ReportStatus::Unspecified => return None,
                v1::ReportStatus::Charged => Some(ReportOutcome::Charged),
                v1::ReportStatus::Settled => Some(ReportOutcome::Settled),
                v1::ReportStatus::Already => Some(ReportOutcome::Already),
                v1::ReportStatus::Dropped => None,
            },
            ignored: Vec::from_iter(
                response
                    .ignored
                    .iter()
                    .flat_map(|it| DimensionName::new(it)),
            ),
        }),
        Answer::Error(error) => return WireError::from_session(error).map(Err),
    }))
}

fn read_admit(response: v1::AdmitResponse, shard: ShardId) -> Option<call::Decision> {
    let outcome = read_decision(&response)?;
    let (is_above_budget, suspended) = (is_above_budget(&response), read_suspended(&response));
    let (usage_rules, remaining) = match response.decision? {
        Decision::Admitted(admitted) => (admitted.usage_rules, admitted.remaining),
        Decision::Deferred(_) | Decision::Rejected(_) => (None, Vec::new()),
    };
    Some(call::Decision {
        outcome,
        shard,
        leader_within_us: response.home_within_us,
        usage_rules,
        is_above_budget,
        suspended,
        remaining,
    })
}

/// True if a response rejects a call that can never fit a limit on money.
fn is_above_budget(response: &v1::AdmitResponse) -> bool {
    let Some(Decision::Rejected(it)) = &response.decision else {
        return false;
    };
    // A leader of version 1.1 tells it only by these words, which can no longer change. One of 1.0 never speaks of dollars.
    let as_released = || it.message.starts_with("the cost of $");
    it.reason() == v1::RejectReason::NeverFits && it.money.unwrap_or_else(as_released)
}

fn read_suspended(response: &v1::AdmitResponse) -> Option<Box<Extent>> {
    let Some(Decision::Rejected(it)) = &response.decision else {
        return None;
    };
    let never_fits = it.reason() == v1::RejectReason::NeverFits;
    let extent = it.own_limit.as_ref().filter(|_| never_fits)?;
    Some(Box::new(read_extent(extent)))
}

fn read_decision(response: &v1::AdmitResponse) -> Option<AdmitOutcome> {
    let policy_version = response.policy_version;
    Some(match response.decision.as_ref()? {
        Decision::Admitted(admitted) => AdmitOutcome::Admitted(Admitted {
            grant: (admitted.grant)
                .map(|v1::Grant { index, offset, .. }| GrantId { index, offset }),
            start_in: admitted.start_in_us,
            reply_window: admitted.reply_window_us,
            confirm_after: admitted.confirm_after_us,
            extend_every: admitted.extend_every_us,
            would_hold: LimitName::new(&admitted.would_hold).ok(),
            charged: amounts::read(&mut Fields::new(), "charged", &admitted.charged)?,
            calls: admitted.calls,
            validity: admitted.validity_us,
            expires_in: admitted.expires_in_us,
            upstream: weir_admission::LabelValue::new(&admitted.upstream).ok(),
            policy_version,
        }),
        Decision::Deferred(deferred) => AdmitOutcome::Deferred(Deferred {
            retry_in: deferred.retry_in_us,
            earliest_in: deferred.earliest_in_us,
            place: deferred.place,
            limit: LimitName::new(&deferred.limit).ok(),
            own_limit: deferred.own_limit.as_ref().map(read_extent),
            place_until: deferred.place_until_us,
            ticket: None,
            policy_version,
        }),
        Decision::Rejected(rejected) => AdmitOutcome::Rejected(match rejected.reason() {
            v1::RejectReason::Unspecified => return None,
            v1::RejectReason::NeverFits => Rejected::NeverFits {
                limit: LimitName::new(&rejected.limit).ok()?,
                cap: rejected.cap,
                cost: rejected.cost,
                policy_version,
            },
            v1::RejectReason::QueueFull => read_queue_full(rejected),
            v1::RejectReason::TenantQueueFull => Rejected::QueueFull { tenant: true },
            v1::RejectReason::Deadline => Rejected::Deadline {
                of_provider: LimitName::new(&rejected.limit)
                    .ok()
                    .filter(|_| rejected.own_limit.is_none()),
                own_limit: LimitName::new(&rejected.limit)
                    .ok()
                    .zip(rejected.own_limit.as_ref().map(read_extent)),
                earliest_in: rejected.earliest_in_us,
            },
            v1::RejectReason::IdConflict => Rejected::IdConflict,
            v1::RejectReason::Stale => Rejected::Stale,
        }),
    })
}

/// A cause that is unknown here is passed on as the plain reason.
fn read_queue_full(rejected: &v1::Rejected) -> Rejected {
    match rejected.cause() {
        v1::QueueFullCause::Unspecified => Rejected::QueueFull { tenant: false },
        v1::QueueFullCause::QueueMax => Rejected::QueueMax {
            limit: LimitName::new(&rejected.limit).ok(),
            own_limit: rejected.own_limit.as_ref().map(read_extent),
            earliest_in: rejected.earliest_in_us,
        },
        v1::QueueFullCause::Shed => Rejected::Shed,
        v1::QueueFullCause::AccountsFull => Rejected::AccountsFull {
            room_in: rejected.earliest_in_us,
        },
        v1::QueueFullCause::ModelsFull => Rejected::ModelsFull {
            room_in: rejected.earliest_in_us,
        },
    }
}

fn read_extent(extent: &v1::Extent) -> Extent {
    Extent {
        room_in: extent.room_in_us,
        dimension: DimensionName::new(&extent.dimension).ok(),
        each: LabelName::new(&extent.each).ok(),
        only: LabelName::new(&extent.only).ok(),
        reservation: extent.reservation,
        refuse_with: extent.refuse_with,
        is_credit: extent.credit,
        is_restored: extent.restored,
    }
}
