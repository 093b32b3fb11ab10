//! How long calls keep their slots.

use crate::Micros;
use crate::encoding::codec::canonical_newtype;

/// A new holding time has this part of the mean, 1/8: a tenant's calls change faster than the callers of a target.
const HOLDING_SAMPLES: u64 = 8;

/// The mean time for which calls keep their slots; 0 until one has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Holding(Micros);

canonical_newtype!(Holding);

impl Holding {
    /// The holding time of a single call, at least 1 µs, since 0 means unknown.
    pub(crate) fn of(time: Micros) -> Holding {
        Holding(time.max(1))
    }

    /// The mean, or what is assumed while that is `unknown`.
    pub(crate) fn or(self, unknown: Micros) -> Micros {
        if self.0 == 0 { unknown } else { self.0 }
    }

    pub(crate) fn learn(&mut self, call: Holding) {
        let kept = self.or(call.0).saturating_mul(HOLDING_SAMPLES - 1);
        self.0 = kept.saturating_add(call.0).div_ceil(HOLDING_SAMPLES);
    }
}
