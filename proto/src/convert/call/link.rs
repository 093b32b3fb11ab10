//! Conversion of what a home answers its branches.

use crate::convert::amounts;
use crate::convert::fields::Fields;
use crate::v1;
use v1::admit_response::Decision;
use weir_admission::{AdmitOutcome, Admitted, Deferred, GrantId, LimitName, Rejected};

/// Reverses [`super::admit::answer`], except for the number of a ticket, which is not sent. `None` if the decision is
/// invalid or unknown to this version.
pub fn read_decision(response: &v1::AdmitResponse) -> Option<AdmitOutcome> {
    let policy_version = response.policy_version;
    Some(match response.decision.as_ref()? {
        Decision::Admitted(admitted) => AdmitOutcome::Admitted(Admitted {
            grant: (admitted.grant)
                .map(|v1::Grant { index, offset, .. }| GrantId { index, offset }),
            start_in: admitted.start_in_us,
            reply_window: admitted.reply_window_us,
            confirm_after: admitted.confirm_after_us,
            charged: amounts::read(&mut Fields::new(), "charged", &admitted.charged)?,
            policy_version,
        }),
        Decision::Deferred(deferred) => AdmitOutcome::Deferred(Deferred {
            retry_in: deferred.retry_in_us,
            earliest_in: deferred.earliest_in_us,
            place: deferred.place,
            limit: LimitName::new(&deferred.limit).ok(),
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
            v1::RejectReason::QueueFull => Rejected::QueueFull { tenant: false },
            v1::RejectReason::TenantQueueFull => Rejected::QueueFull { tenant: true },
            v1::RejectReason::Deadline => Rejected::Deadline {
                earliest_in: rejected.earliest_in_us,
            },
            v1::RejectReason::IdConflict => Rejected::IdConflict,
            v1::RejectReason::Stale => Rejected::Stale,
        }),
    })
}
