//! The log has what the providers have answered, and the workers were told the same.

use super::register::{Charge, Registers};
use super::{Check, Findings, Run};
use crate::workload::record::{Responded, micros};
use crate::workload::targets::TOKENS;
use weir_admission::{DimensionName, Verdict};
use weir_client::limits::RETRY_MAX;
use weir_client::provider::Verdict as Told;

pub(super) fn check(run: &Run<'_>, registers: &Registers<'_>, found: &mut Findings) {
    let Some((register, dimension)) = registers
        .get(run.targets.followed.as_str())
        .zip(DimensionName::new(TOKENS).ok())
    else {
        return;
    };
    for responded in &run.record.responses {
        let Responded {
            admission,
            meant,
            tokens,
            told,
        } = responded;
        let call = register.admissions.get(admission.as_bytes());
        let grants = call.into_iter().flat_map(|it| &it.grants);
        let charges = grants.filter_map(|(grant, _)| register.charges.get(grant));
        let mut answered = charges.filter(|it| it.response.is_some());
        let charge = answered.next_back();
        let logged = charge
            .and_then(|it| it.response)
            .map(|it| (as_told(it.verdict), it.counted.get(&dimension)));
        // A release may be lost in an outage, and then no node has told a verdict.
        let is_true = match logged {
            Some((verdict, counted)) => {
                // A 429 that was kept through an outage goes without its error, so that it starts no hold.
                let is_aged = (*meant, *told, verdict) == (Told::Exhausted, None, Told::Throttled)
                    && charge.is_some_and(may_have_been_kept);
                (verdict == *meant || is_aged)
                    && told.is_none_or(|it| it == *meant)
                    && counted.unwrap_or(0) == *tokens
            }
            None => told.is_none(),
        };
        if !is_true {
            let what = format!("{responded:?}, but the log has {logged:?}");
            found.add(Check::ResponsesTrue, what);
        }
    }
}

/// True if a grant's release came so long after it that the client may have kept it.
fn may_have_been_kept(charge: &Charge<'_>) -> bool {
    let signs_us: &[u64] = &charge.signs_of_life_us;
    (signs_us.first().zip(signs_us.last()))
        .is_some_and(|(granted_us, released_us)| granted_us + micros(RETRY_MAX) <= *released_us)
}

fn as_told(verdict: Verdict) -> Told {
    match verdict {
        Verdict::Ok => Told::Ok,
        Verdict::Failed => Told::Failed,
        Verdict::Throttled => Told::Throttled,
        Verdict::Overloaded => Told::Overloaded,
        Verdict::Exhausted | Verdict::Unpaid => Told::Exhausted,
        Verdict::TooLarge => Told::TooLarge,
    }
}
