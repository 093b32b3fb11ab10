//! Refuses operations that are malformed, whatever the state.

use crate::SECOND;
use weir_admission::{Admit, PrepaidUse, Refusal};

pub(super) fn rule(holds: bool, field: &'static str, rule: &'static str) -> Result<(), Refusal> {
    if holds {
        Ok(())
    } else {
        Err(Refusal::Malformed { field, rule })
    }
}

pub(super) fn well_named(id: &[u8]) -> Result<(), Refusal> {
    let fits = !id.is_empty() && id.len() <= 128;
    rule(fits, "admission_id", "must be 1 to 128 bytes")
}

pub(super) fn well_counted(told: &PrepaidUse) -> Result<(), Refusal> {
    rule(told.step >= 1, "prepaid.step", "must be at least 1")?;
    rule(
        told.ended <= told.started,
        "prepaid.ended",
        "must be at most started",
    )?;
    let known = [told.throttled, told.failed, told.reported].map(u64::from);
    let at_least = "must be at least the sum of throttled, failed and reported";
    rule(
        known.iter().sum::<u64>() <= told.ended.into(),
        "prepaid.ended",
        at_least,
    )?;
    let runs = told.ended < told.started || told.running.is_zero();
    rule(
        runs,
        "prepaid.running",
        "must be empty once all calls have ended",
    )?;
    let has_calls = told.throttled > 0 || told.refused.is_zero();
    let empty = "must be empty without throttled calls";
    rule(has_calls, "prepaid.refused", empty)
}

pub(super) fn well_formed(admit: &Admit) -> Result<(), Refusal> {
    well_named(&admit.admission_id)?;
    rule(admit.ask >= 1, "ask", "must be at least 1")?;
    let costs = admit.cost.iter().any(|(_, units)| units > 0);
    rule(costs, "cost", "must have a unit in at least one dimension")?;
    let month = 31 * 24 * 3_600 * SECOND;
    let soon = admit.deadline.is_none_or(|deadline| deadline <= month);
    rule(soon, "deadline_us", "must be at most 31 days")
}
