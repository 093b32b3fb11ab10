//! Cluster time and durations, in microseconds.

use crate::encoding::codec::canonical_newtype;

/// A duration in microseconds.
pub type Micros = u64;

/// Cluster time in microseconds. It never goes back and never runs faster than real time.
///
/// The leader writes it into each log entry. It is unrelated to wall-clock time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(u64);

impl Stamp {
    /// The beginning of cluster time.
    pub const ZERO: Stamp = Stamp(0);
    /// The latest stamp for which stamp arithmetic cannot overflow: 36 000 years.
    pub const MAX: Stamp = Stamp(1 << 60);

    /// A stamp from microseconds, clamped to [`Stamp::MAX`].
    pub const fn from_micros(us: u64) -> Stamp {
        if us > Stamp::MAX.0 {
            Stamp::MAX
        } else {
            Stamp(us)
        }
    }

    /// Microseconds since [`Stamp::ZERO`].
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// The stamp `us` later, clamped to [`Stamp::MAX`].
    pub const fn after(self, us: Micros) -> Stamp {
        Stamp::from_micros(self.0.saturating_add(us))
    }
}

/// A point in cluster time that the rules compute, such as a start or an expiry. Unlike a [`Stamp`], which is their
/// input, it may lie beyond [`Stamp::MAX`]. Its arithmetic saturates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time(u64);

canonical_newtype!(Time);

impl From<Stamp> for Time {
    fn from(stamp: Stamp) -> Time {
        Time(stamp.0)
    }
}

impl Time {
    pub(crate) const ZERO: Time = Time(0);
    pub(crate) const MAX: Time = Time(u64::MAX);

    /// Rounds up; [`Time::ZERO`] for times before cluster time began.
    pub(crate) fn from_nanos(ns: i128) -> Time {
        let ns = ns.max(0).unsigned_abs();
        // Fast path: 64-bit division is one instruction.
        if let Ok(ns) = u64::try_from(ns) {
            return Time(ns.div_ceil(1_000));
        }
        u64::try_from(ns.div_ceil(1_000)).map_or(Time::MAX, Time)
    }

    pub(crate) fn as_nanos(self) -> i128 {
        nanos(self.0)
    }

    pub(crate) fn after(self, us: Micros) -> Time {
        Time(self.0.saturating_add(us))
    }

    pub(crate) fn before(self, us: Micros) -> Time {
        Time(self.0.saturating_sub(us))
    }

    /// Like [`Time::before`], but `None` before cluster time began.
    pub(crate) fn checked_before(self, us: Micros) -> Option<Time> {
        self.0.checked_sub(us).map(Time)
    }

    /// The time that has passed since `earlier`; 0 if that is later.
    pub(crate) fn since(self, earlier: Time) -> Micros {
        self.0.saturating_sub(earlier.0)
    }
}

/// Microseconds as nanoseconds.
pub(crate) fn nanos(us: Micros) -> i128 {
    i128::from(us).saturating_mul(1_000)
}
