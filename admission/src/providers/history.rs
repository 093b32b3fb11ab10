//! What a provider has served of one limit's dimension, by the times of the starts.
//!
//! A reading tells the provider's count at a moment that may be a whole call ago. To compare the two, the history
//! reaches back twice as far as the limit's log, and has no margin.

use super::scaled;
use crate::Micros;
use crate::encoding::codec::canonical_newtype;
use crate::types::time::Time;
use std::collections::BTreeMap;

/// Bins in one period.
const RESOLUTION: u64 = 256;

/// Units by the number of their bin, for two periods.
#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<u64, u64>);

canonical_newtype!(History);

fn bin(at: Time, per: Micros) -> u64 {
    scaled(at.since(Time::ZERO), RESOLUTION, per)
}

impl History {
    /// The units that started `from` then `to` then, and up to a bin earlier and later.
    pub(super) fn between(&self, per: Micros, from: Time, to: Time) -> u64 {
        let bins = self.0.range(bin(from.min(to), per)..=bin(to, per));
        bins.fold(0, |sum, (_, units)| sum.saturating_add(*units))
    }

    /// The units of each bin, with the latest time at which they may have started.
    pub(super) fn starts(&self, per: Micros) -> impl Iterator<Item = (Time, u64)> {
        let end = move |bin: u64| scaled(bin.saturating_add(1), per, RESOLUTION);
        let bins = self.0.iter();
        bins.map(move |(bin, units)| (Time::ZERO.after(end(*bin)), *units))
    }

    /// Replaces the `old` units of a start by `new` ones.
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
