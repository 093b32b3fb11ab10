//! Conversion of what a release says about the calls of a prepaid grant.

use crate::convert::amounts;
use crate::convert::fields::Fields;
use crate::{call, v1};
use weir_admission::PrepaidUse;

impl From<v1::PrepaidUse> for call::PrepaidUse {
    fn from(message: v1::PrepaidUse) -> call::PrepaidUse {
        // Every field is named, so that a new one cannot be forgotten.
        let v1::PrepaidUse {
            step,
            started,
            ended,
            running,
            throttled,
            failed,
            cost,
            cost_max,
            used,
            reported,
            refused,
            counted,
        } = message;
        call::PrepaidUse {
            step,
            started,
            ended,
            running,
            throttled,
            failed,
            cost,
            cost_max,
            used,
            reported,
            refused,
            counted,
        }
    }
}

/// Reads a step of a prepaid grant; `None` if a sum is invalid. Whatever breaks a rule is reported to `fields`.
pub(super) fn read(fields: &mut Fields<'_>, request: &call::PrepaidUse) -> Option<Box<PrepaidUse>> {
    let running = amounts::read(fields, "prepaid.running", &request.running);
    let cost = amounts::read(fields, "prepaid.cost", &request.cost);
    let cost_max = amounts::read(fields, "prepaid.cost_max", &request.cost_max);
    let used = amounts::read(fields, "prepaid.used", &request.used);
    let refused = amounts::read(fields, "prepaid.refused", &request.refused);
    let counted = amounts::read(fields, "prepaid.counted", &request.counted);
    let prepaid = PrepaidUse {
        step: request.step,
        started: request.started,
        ended: request.ended,
        running: running?,
        throttled: request.throttled,
        failed: request.failed,
        cost: cost?,
        cost_max: cost_max?,
        used: used?,
        reported: request.reported,
        refused: refused?,
        counted: counted?,
    };
    if let Some((field, rule)) = prepaid.violation() {
        fields.refuse(field, rule);
    }
    Some(Box::new(prepaid))
}

/// Converts a step of a prepaid grant into its message.
pub fn write(prepaid: &PrepaidUse) -> Box<v1::PrepaidUse> {
    Box::new(v1::PrepaidUse {
        step: prepaid.step,
        started: prepaid.started,
        ended: prepaid.ended,
        running: amounts::write(&prepaid.running),
        throttled: prepaid.throttled,
        failed: prepaid.failed,
        cost: amounts::write(&prepaid.cost),
        cost_max: amounts::write(&prepaid.cost_max),
        used: amounts::write(&prepaid.used),
        reported: prepaid.reported,
        refused: amounts::write(&prepaid.refused),
        counted: amounts::write(&prepaid.counted),
    })
}
