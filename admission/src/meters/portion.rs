//! How much of a limit one prepaid grant may take.
//!
//! Its calls start together and cannot be overtaken. So where others wait, it gets what the pace frees in one horizon,
//! which is how far ahead single calls are granted too. Where nobody does, it may also use saved credit, but only a part
//! of what is left, so that the next caller finds room. A quota has no pace worth the name, and only that part applies.

use crate::estimate::Charge;
use crate::limits::{PACED_PERIOD_MAX, PREPAID_LEFT_PART};
use crate::types::time::Time;
use crate::{Micros, ScopedKind};

/// The question to each limit of a prepaid ask.
#[derive(Clone, Copy)]
pub(crate) struct Sizing<'a> {
    pub(crate) now: Time,
    pub(crate) horizon: Micros,
    /// The charge of one of its calls.
    pub(crate) one: &'a Charge,
    /// True if the grant has to leave room for others in the limits that are paced.
    pub(crate) is_contended: bool,
}

impl Sizing<'_> {
    /// Marks the sizing as contended if `is_wanted`, which says that other calls wait.
    pub(crate) fn contended_if(mut self, is_wanted: bool) -> Self {
        self.is_contended |= is_wanted;
        self
    }
}

/// The capacity that a limit can give now, in units.
#[derive(Clone, Copy)]
pub(crate) struct Availability {
    pub(crate) kind: ScopedKind,
    pub(crate) per: Micros,
    /// The largest cost that the limit can ever admit.
    pub(crate) largest: u64,
    /// The part of `largest` that is not in use.
    pub(crate) left: u64,
    /// The units that the limit frees in one horizon at an even pace.
    pub(crate) slice: u64,
    /// The units that the limit's pacer has saved up; `u64::MAX` without a pacer.
    pub(crate) credit: u64,
}

impl Availability {
    /// The calls of this `cost` that one grant may have; `None` if they cost nothing.
    pub(crate) fn calls(self, cost: u64, is_contended: bool) -> Option<u64> {
        let slice = self.slice.min(self.largest / 2);
        let spare = (self.left / PREPAID_LEFT_PART).min(self.credit.max(slice));
        let units = if self.kind == ScopedKind::Fixed || self.per > PACED_PERIOD_MAX {
            spare
        } else if is_contended {
            slice
        } else if self.kind == ScopedKind::Sliding && (cost..slice).contains(&self.left) {
            // More may take most of a period to leave the log.
            self.left
        } else {
            spare.max(slice)
        };
        units.checked_div(cost)
    }
}

/// The units that a `time` frees at a `pace` for each `period`, rounded down.
pub(crate) fn freed_in(time: Micros, pace: u64, period: Micros) -> u64 {
    let units = u128::from(time)
        .saturating_mul(pace.into())
        .checked_div(period.into());
    u64::try_from(units.unwrap_or(0)).unwrap_or(u64::MAX)
}
