//! The metrics that need the settlements of an entry, which its answers lack.

use crate::telemetry::metrics::{Measured, PrepaidMetrics};
use weir_admission::{
    AdmitOutcome, CallOutcome, GrantId, Operation, Outcome, WorkerOperation, WorkerOutcome,
};
use weir_raft::Committed;

/// Charge and reported use of the calls that an entry released. Only of successful calls: the use of failed ones says
/// nothing about the quality of the estimate. Nor does that of a prepaid grant, of whose calls only some start.
pub(super) fn measured(committed: &Committed) -> impl Iterator<Item = Measured<'_>> {
    let settled = committed.operations.iter().zip(&committed.settlements);
    let successful = settled.filter_map(|settled| match settled {
        (Operation::Worker(WorkerOperation::Release(release)), Some(settlement))
            if release.outcome == CallOutcome::Ok && settlement.prepaid.is_none() =>
        {
            Some((release, settlement))
        }
        _ => None,
    });
    successful.flat_map(|(release, settlement)| {
        settlement
            .charged
            .iter()
            .filter_map(|(dimension, charged)| {
                Some(Measured {
                    target: &release.target,
                    dimension,
                    charged: *charged,
                    used: release.actual.get(dimension)?,
                })
            })
    })
}

/// Counts the prepaid grants and steps of an entry.
pub(super) fn count_prepaid(metrics: &PrepaidMetrics, committed: &Committed) {
    let (index, decided) = (
        committed.index,
        committed.operations.iter().zip(&committed.outcomes),
    );
    for (offset, (operation, outcome)) in (0..).zip(decided) {
        match (operation.as_worker(), outcome) {
            (
                Some(WorkerOperation::Admit(ask)),
                Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(it))),
            ) if it.calls > 0 && it.grant == Some(GrantId { index, offset }) => {
                metrics.granted(&ask.target, it.calls);
            }
            (Some(WorkerOperation::Release(release)), _) => {
                if let Some(Some(settlement)) = committed.settlements.get(offset as usize)
                    && let Some(new) = settlement.prepaid
                {
                    metrics.stepped(release, &settlement.priority, new);
                }
            }
            _ => {}
        }
    }
}
