//! Calls that started on the block and that the leader's logs do not cover yet.

use crate::limits::DEBTS_MAX;
use crate::types::time::Time;
use crate::{Amounts, DimensionName};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a start on the block within its branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Debt(u64);

/// All debts of a branch.
#[derive(Debug, Default)]
pub(super) struct Debts {
    made: u64,
    /// When each was made, and its cost. Oldest first.
    open: BTreeMap<Debt, (Time, Amounts)>,
    /// The sum of the costs of the open debts, without zeros.
    owed: BTreeMap<DimensionName, u64>,
    /// The debts that the leader has granted, by the starts of their grants. The leader has room for a call only from
    /// then on.
    granted: BTreeSet<(Time, Debt)>,
}

impl Debts {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn owed(&self, dimension: &DimensionName) -> u64 {
        self.owed.get(dimension).copied().unwrap_or(0)
    }

    /// Records a new debt. Returns `None` if there are [`DEBTS_MAX`] already.
    pub(super) fn add(&mut self, now: Time, cost: Amounts) -> Option<Debt> {
        if self.open.len() >= DEBTS_MAX {
            return None;
        }
        for (dimension, units) in cost.iter() {
            let owed = self.owed.entry(dimension.clone()).or_default();
            *owed = owed.saturating_add(units);
        }
        self.made = self.made.saturating_add(1);
        self.open.insert(Debt(self.made), (now, cost));
        Some(Debt(self.made))
    }

    pub(super) fn remove(&mut self, debt: Debt) {
        if let Some((_, cost)) = self.open.remove(&debt) {
            self.owed.retain(|dimension, owed| {
                *owed = owed.saturating_sub(cost.get(dimension).unwrap_or(0));
                *owed > 0
            });
        }
    }

    pub(super) fn repay_at(&mut self, debt: Debt, start: Time) {
        if self.open.contains_key(&debt) {
            self.granted.insert((start, debt));
        }
    }

    /// Removes the debts whose grants have started.
    pub(super) fn settle(&mut self, now: Time) {
        while let Some(&(start, debt)) = self.granted.first()
            && start <= now
        {
            self.granted.pop_first();
            self.remove(debt);
        }
    }

    /// Removes and returns the debts that were made no later than `made_by`.
    pub(super) fn expire(&mut self, made_by: Time) -> Vec<Debt> {
        let old = self
            .open
            .iter()
            .take_while(|(_, (made, _))| *made <= made_by);
        let old: Vec<Debt> = old.map(|(debt, _)| *debt).collect();
        old.iter().for_each(|debt| self.remove(*debt));
        old
    }
}
