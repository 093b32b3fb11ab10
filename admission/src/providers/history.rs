//! Records how many units the provider has served in one limit's dimension, by the start times of the calls.
//!
//! A reading gives the provider's count at a moment that may be a whole call's duration ago. To compare our own use
//! with it, the history reaches back two periods, twice as far as the limit's meter, and adds no margin.

use super::scaled;
use crate::Micros;
use crate::encoding::codec::canonical_newtype;
use crate::types::time::Time;
use std::collections::BTreeMap;

/// The number of time bins into which the record of served units divides one period of a limit.
const RESOLUTION: u64 = 256;

/// The units (such as tokens) that calls have used of one limit in its last two periods. The key is the number of the
/// time bin in which they started, counted from time 0 with [`RESOLUTION`] bins in a period.
#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<u64, u64>);

canonical_newtype!(History);

fn bin(at: Time, per: Micros) -> u64 {
    scaled(at.since(Time::ZERO), RESOLUTION, per)
}

impl History {
    /// The total units of the calls that started between `from` and `to`. Whole bins are summed, so it may include
    /// starts up to one bin earlier or later. `per` is the limit's period.
    pub(super) fn between(&self, per: Micros, from: Time, to: Time) -> u64 {
        let bins = self.0.range(bin(from.min(to), per)..=bin(to, per));
        bins.fold(0, |sum, (_, units)| sum.saturating_add(*units))
    }

    /// The units of all calls that start at `from` or later, and up to a bin earlier. `per` is the limit's period.
    pub(super) fn since(&self, per: Micros, from: Time) -> u64 {
        let bins = self.0.range(bin(from, per)..);
        bins.fold(0, |sum, (_, units)| sum.saturating_add(*units))
    }

    /// The units that a token bucket of this `size` would lack at `to`, if it lacked `lack` at `from` and only our calls
    /// have drawn on it since. It refills in one period, `per`. Whole bins count, so the result errs on the high side.
    pub(super) fn bucket_lack(
        &self,
        (size, per): (u64, Micros),
        (from, lack): (Time, u64),
        to: Time,
    ) -> u64 {
        let (first, last) = (bin(from.min(to), per), bin(to, per));
        // The sum is in units times `RESOLUTION`, so that a small bucket's refill in one bin is not rounded away.
        let fine = |units: u64| u128::from(units).saturating_mul(RESOLUTION.into());
        let (mut lack, mut previous) = (fine(lack), first);
        for (bin, units) in self.0.range(first..=last).chain([(&last, &0)]) {
            let refill = u128::from(bin.saturating_sub(previous)).saturating_mul(size.into());
            lack = lack.saturating_sub(refill).saturating_add(fine(*units));
            previous = *bin;
        }
        u64::try_from(lack.div_ceil(RESOLUTION.into())).unwrap_or(u64::MAX)
    }

    /// For each bin, the time at which it ends and its units. `per` is the limit's period.
    pub(super) fn starts(&self, per: Micros) -> impl Iterator<Item = (Time, u64)> {
        let end = move |bin: u64| scaled(bin.saturating_add(1), per, RESOLUTION);
        let bins = self.0.iter();
        bins.map(move |(bin, units)| (Time::ZERO.after(end(*bin)), *units))
    }

    /// Corrects the recorded use of a call that started at `start` from `old` units to `new` ones; `old` is 0 for a new
    /// call. If they differ, it also drops what is older than twice the limit's period `per`.
    pub(super) fn replace(&mut self, now: Time, per: Micros, start: Time, old: u64, new: u64) {
        if old == new {
            return;
        }
        let units = self.0.entry(bin(start, per)).or_default();
        *units = units.saturating_add(new).saturating_sub(old);
        let oldest = bin(now.before(per.saturating_mul(2)), per);
        while let Some(first) = self.0.first_entry().filter(|it| *it.key() < oldest) {
            first.remove();
        }
    }
}
