//! Reports how operations change earlier charges, for those who record use.

use super::Target;
use crate::grants::Grant;
use crate::ledger::Bill;
use crate::meters::Dimensions;
use crate::types::units::{Units, at};
use crate::{PrepaidCalls, PriorityName, Settlement, TenantName};

/// Where one operation leaves its settlement; `None` if nobody reads it. No decision depends on it.
pub(crate) type Journal<'a> = Option<&'a mut Option<Settlement>>;

impl Settlement {
    /// Adds the change that the same operation has made to another charge of the call.
    pub(super) fn include(&mut self, other: Settlement) {
        for (dimension, units) in other.change {
            match self.change.iter_mut().find(|it| it.0 == dimension) {
                Some((_, sum)) => *sum = sum.saturating_add(units),
                None => self.change.push((dimension, units)),
            }
        }
        self.change.retain(|(_, units)| *units != 0);
    }

    /// The settlement of one call that has a forecast.
    pub(super) fn of(
        dimensions: &Dimensions,
        (tenant, priority): (&TenantName, &PriorityName),
        bill: Option<&Bill>,
        charged: &Units,
        used: &Units,
    ) -> Settlement {
        let mut settlement = Settlement {
            tenant: tenant.clone(),
            priority: priority.clone(),
            priced: bill.and_then(Bill::value).cloned(),
            charged: Vec::new(),
            change: Vec::new(),
            prepaid: None,
            has_forecast: true,
        };
        let signed = |units| i64::try_from(units).unwrap_or(i64::MAX);
        for (index, dimension) in dimensions.iter() {
            let charged = at(charged, index);
            if charged > 0 {
                settlement.charged.push((dimension.clone(), charged));
            }
            let change = signed(at(used, index)).saturating_sub(signed(charged));
            if change != 0 {
                settlement.change.push((dimension.clone(), change));
            }
        }
        settlement
    }
}

impl Target {
    /// Records that the charge of a grant becomes `used`. Call it while the grant still counts in its tenant's queue.
    pub(super) fn record(&self, journal: Journal<'_>, grant: &Grant, used: &Units) {
        if let Some(settlement) = journal {
            *settlement = self.settlement(grant, &grant.charge.units, used);
        }
    }

    /// The settlement of a grant that was `charged` these units so far and has `used` those. It counts no prepaid
    /// calls.
    pub(super) fn settlement(
        &self,
        grant: &Grant,
        charged: &Units,
        used: &Units,
    ) -> Option<Settlement> {
        let queue = self.fair_queue.tenant(grant.queue)?;
        Some(Settlement {
            prepaid: (grant.charge.calls > 0).then(PrepaidCalls::default),
            has_forecast: grant.basis().is_some(),
            ..Settlement::of(
                &self.dimensions,
                (queue.tenant(), queue.priority()),
                grant.bill(),
                charged,
                used,
            )
        })
    }
}
