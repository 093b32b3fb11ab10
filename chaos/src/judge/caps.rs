//! No window holds more than the cap, and no bucket runs short.
//!
//! Calls that were sent without a grant are left out. Where a cap changes, a window is measured against the cap under which
//! the last of its calls was granted: that decision counted all the others.

use super::ledger::{Charge, Ledgers};
use super::logs::Position;
use super::sends::grant_of;
use super::{Check, Findings, Run};
use weir_admission::{Kind, Limit};

/// A granted call under one limit.
struct Counted {
    /// When it reaches the provider.
    earliest_us: u64,
    latest_us: u64,
    units: u64,
    /// Its grant, and the cap at that time.
    granted: (Position, u64),
}

pub(super) fn check(run: &Run<'_>, ledgers: &Ledgers<'_>, found: &mut Findings) {
    for (target, ledger) in ledgers {
        for (number, limit) in ledger.policy.limits.iter().enumerate() {
            let cap = |charge: &Charge<'_>| charge.policy.limits.get(number).map_or(0, |it| it.cap);
            let grants = ledger.charges.iter().filter(|(_, it)| it.permits_a_call());
            let charges = grants.map(|(grant, charge)| Counted {
                earliest_us: charge.start_us,
                latest_us: charge.arrived_by_us(),
                units: charge.units(limit),
                granted: (*grant, cap(charge)),
            });
            let sends = run
                .record
                .history
                .arrivals()
                .filter(|(call, _)| call.target == *target);
            let arrivals = sends.filter_map(|(call, sent)| {
                let (grant, charge) = grant_of(ledger, call, sent)?;
                Some(Counted {
                    earliest_us: sent.at_us,
                    latest_us: sent.at_us,
                    units: *sent.costs.get(limit.dimension.as_str())?,
                    granted: (grant, cap(charge)),
                })
            });
            for (check, calls) in [
                (Check::CapByCharges, charges.collect()),
                (Check::CapByArrivals, arrivals.collect()),
            ] {
                if let Some(what) = excess(calls, limit) {
                    found.add(check, format!("{target}: {what}"));
                }
            }
        }
    }
}

/// The first run of calls that is too dense if its first call arrives as late, and its last as early as it can.
fn excess(mut calls: Vec<Counted>, limit: &Limit) -> Option<String> {
    calls.sort_by_key(|call| call.earliest_us);
    for from_us in calls.iter().map(|call| call.latest_us) {
        let (mut units, mut last) = (0, None);
        for call in calls.iter().filter(|call| call.latest_us >= from_us) {
            units += call.units;
            last = last.max(Some(call.granted));
            let (grant, cap) = last?;
            let span_us = call.earliest_us.saturating_sub(from_us);
            let allowed = match limit.kind {
                Kind::Sliding if span_us >= limit.per => break,
                Kind::Sliding => cap,
                Kind::Bucket => {
                    cap.saturating_mul(span_us + limit.burst.unwrap_or(limit.per)) / limit.per
                }
            };
            if units > allowed {
                let (dimension, index) = (&limit.dimension, grant.index);
                return Some(format!(
                    "{units} {dimension} within {span_us} us, of {allowed} allowed; the last grant is of entry {index}"
                ));
            }
        }
    }
    None
}
