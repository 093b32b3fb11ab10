//! What a policy says of one limit, and the arithmetic that is the same for every kind.

use crate::meters::margin::{Margin, Start};
use crate::types::time::Time;
use crate::types::units::Share;
use crate::{Limit, Micros, ProviderCounts};

/// A limit under a policy.
#[derive(Debug)]
pub(in crate::meters) struct Spec {
    pub(super) limit: Limit,
    pub(in crate::meters) margin: Margin,
    /// The time for which a start counts, and over which a pacer spreads the cap. Not stored.
    pub(super) period: Micros,
    /// The units that a pacer spreads over that time: the cap, unless the limit follows a provider that needs less.
    pub(super) pace: u64,
}

impl Spec {
    /// Cap time of `units` in nanoseconds, rounded up: their part of the pace times the period.
    pub(in crate::meters) fn cap_time(&self, units: u64) -> i128 {
        if units == 0 {
            return 0;
        }
        let (period, cap) = (self.period, self.pace.max(1));
        // Fast path: 64-bit division is one instruction.
        if let Some(time) = in_64_bits(units, period) {
            return i128::from(time.div_ceil(cap));
        }
        let time = u128::from(units)
            .saturating_mul(u128::from(period))
            .saturating_mul(1_000)
            .div_ceil(u128::from(cap));
        i128::try_from(time).unwrap_or(i128::MAX)
    }

    /// The fraction of the cap that `units` take, in nanoseconds of the period without margin. More than the cap
    /// counts as the cap: a wrongly reported cost must not put its priority last for days.
    pub(in crate::meters) fn share(&self, units: u64) -> Share {
        let units = units.min(self.limit.cap);
        if let Some(share) = in_64_bits(units, self.limit.per) {
            let share = share.checked_div(self.limit.cap).unwrap_or(0);
            return Share::from_nanos(share);
        }
        let share = u128::from(units)
            .saturating_mul(u128::from(self.limit.per))
            .saturating_mul(1_000)
            .checked_div(u128::from(self.limit.cap))
            .unwrap_or(0);
        Share::from_nanos(share)
    }

    /// The units that the limit counts for a call: those `used`, or at least those `reserved` if the provider counts
    /// reservations.
    pub(in crate::meters) fn counted(&self, used: u64, reserved: u64) -> u64 {
        match self.limit.provider_counts {
            ProviderCounts::Use => used,
            ProviderCounts::Reservation => used.max(reserved),
        }
    }

    /// The whole margin; 0 if we count starts ourselves.
    pub(in crate::meters) fn total_margin(&self) -> Micros {
        self.margin.total(self.limit.enforced_by)
    }

    /// The time from which a start counts.
    pub(super) fn date(&self, start: Start) -> Time {
        self.margin.date(start, self.limit.enforced_by)
    }

    /// One period after `from`, in a pacer's nanoseconds. No debt that a correction or an old limit leaves reaches
    /// further: one wrong number must not close a target for days.
    pub(super) fn debt_max(&self, from: Time) -> i128 {
        from.after(self.period).as_nanos()
    }
}

/// `units * period` in nanoseconds if it fits into 64 bits.
fn in_64_bits(units: u64, period: Micros) -> Option<u64> {
    units.checked_mul(period)?.checked_mul(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{PERIOD_MAX, UNITS_MAX};
    use crate::meters::meter::Meter;
    use crate::{DimensionName, EnforcedBy, LimitName, Policy};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_fast_path_divides_like_the_slow_one(
            units in (0..=UNITS_MAX, 0..47u32).prop_map(|(units, shift)| units >> shift),
            cap in (1..=UNITS_MAX, 0..46u32).prop_map(|(cap, shift)| (cap >> shift).max(1)),
            per in 1_000_000..=PERIOD_MAX,
        ) {
            let (name, dimension) = (LimitName::new("limit"), DimensionName::new("tokens"));
            let limit = Limit {
                enforced_by: EnforcedBy::Us,
                ..Limit::new(name.unwrap(), dimension.unwrap(), cap, per)
            };
            let spec = Meter::new(limit, 0, &Policy::default()).spec;
            let long = u128::from(units) * u128::from(per) * 1_000;
            prop_assert_eq!(spec.cap_time(units), long.div_ceil(u128::from(cap)) as i128);
            let fraction = u128::from(units.min(cap)) * u128::from(per) * 1_000 / u128::from(cap);
            let share = Share::from_nanos(fraction);
            prop_assert_eq!(spec.share(units), share);
        }
    }
}
