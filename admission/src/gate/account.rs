//! Reports how an operation would change earlier charges, for those who record use.

use super::Target;
use crate::units::{Known, at};
use crate::{CallOutcome, GrantId, Settlement};

impl Target {
    /// The change that a release would make; `None` unless the grant is live.
    pub(crate) fn settlement(
        &self,
        id: GrantId,
        known: &Known,
        outcome: CallOutcome,
    ) -> Option<Settlement> {
        let grant = self.grants.live(id)?;
        let queue = self.lines.queue(grant.queue)?;
        let used = self.used(grant, known, outcome).unwrap_or_default();
        let mut settlement = Settlement {
            tenant: queue.tenant().clone(),
            priority: queue.priority().clone(),
            charged: Vec::new(),
            change: Vec::new(),
        };
        let signed = |units| i64::try_from(units).unwrap_or(i64::MAX);
        for (slot, dimension) in self.meters.dimensions() {
            let charged = at(&grant.charge.units, slot);
            if charged > 0 {
                settlement.charged.push((dimension.clone(), charged));
            }
            let change = signed(at(&used, slot)).saturating_sub(signed(charged));
            if change != 0 {
                settlement.change.push((dimension.clone(), change));
            }
        }
        Some(settlement)
    }
}
