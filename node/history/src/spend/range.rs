//! Which of a ledger's bookings a node has recorded.
//!
//! A ledger numbers its bookings and keeps running totals. So two numbers tell what a node has, and the difference of two
//! totals tells what lies between the ranges of all nodes.

use super::Day;
use crate::limits::SPEND_CORRECTED_DAYS;
use std::collections::BTreeMap;
use weir_admission::{Booking, LedgerTotals, Micros, TargetName};
use weir_proto::v1 as wire;

/// The beginning of the ledger that stands for lost spend of unknown size. No real ledger begins at the end of time.
pub(crate) const UNMEASURED: Micros = Micros::MAX;

/// One ledger. A target that is deleted and created again has another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LedgerId {
    pub(crate) target: TargetName,
    /// See [`LedgerTotals::began`].
    pub(crate) began: Micros,
}

impl LedgerId {
    /// The ledger that begins at [`UNMEASURED`]. Its target means nothing.
    pub(crate) fn unmeasured() -> Option<LedgerId> {
        Some(LedgerId {
            target: TargetName::new("unmeasured").ok()?,
            began: UNMEASURED,
        })
    }
}

/// The numbers of [`LedgerTotals`] that grow. Money is in pico-USD.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) bookings: u64,
    pub(crate) calls: u64,
    pub(crate) booked: u128,
    pub(crate) reversed: u128,
}

impl Totals {
    pub(crate) fn of(totals: &LedgerTotals) -> Totals {
        Totals {
            bookings: totals.bookings,
            calls: totals.calls,
            booked: totals.booked,
            reversed: totals.reversed,
        }
    }

    /// The totals that a ledger had before a booking.
    pub(crate) fn before(booking: &Booking) -> Totals {
        let after = &booking.totals;
        Totals {
            bookings: after.bookings.saturating_sub(1),
            calls: after.calls.saturating_sub(booking.calls.into()),
            booked: after.booked.saturating_sub(booking.booked.into()),
            reversed: after.reversed.saturating_sub(booking.reversed.into()),
        }
    }

    fn to_wire(self) -> wire::LedgerTotals {
        wire::LedgerTotals {
            bookings: self.bookings,
            calls: self.calls,
            booked_pico_usd: self.booked.to_string(),
            reversed_pico_usd: self.reversed.to_string(),
        }
    }

    fn from_wire(totals: &wire::LedgerTotals) -> Option<Totals> {
        Some(Totals {
            bookings: totals.bookings,
            calls: totals.calls,
            booked: totals.booked_pico_usd.parse().ok()?,
            reversed: totals.reversed_pico_usd.parse().ok()?,
        })
    }
}

/// Consecutive bookings that a node has recorded. An empty range tells only when the ledger had these totals, which dates the
/// gaps beside it, and keeps a gap known after its target is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    /// When the cluster was last restored, in milliseconds since 1970. A restored ledger uses the numbers after its backup again.
    pub(crate) restored_at_ms: u64,
    pub(crate) before: Totals,
    pub(crate) after: Totals,
    /// A day on which the ledger had the totals `before`.
    pub(crate) first_day: Day,
    /// A day on which the ledger had the totals `after`.
    pub(crate) last_day: Day,
    /// The day of the ledger's first booking, or an earlier one.
    pub(crate) began_day: Day,
}

impl Range {
    /// The only range of [`LedgerId::unmeasured`]: spend of any day up to `last_day` may be lost. It is empty, so it makes no gap.
    pub(crate) fn unmeasured_until(last_day: Day) -> Range {
        Range {
            restored_at_ms: 0,
            before: Totals::default(),
            after: Totals::default(),
            first_day: Day(0),
            last_day,
            began_day: Day(0),
        }
    }

    /// Extends this range by one that begins in it or at its end. Returns false, and changes nothing, for any other.
    pub(crate) fn join(&mut self, next: &Range) -> bool {
        let is_joined = self.restored_at_ms == next.restored_at_ms
            && (self.before.bookings..=self.after.bookings).contains(&next.before.bookings);
        if is_joined {
            if next.before.bookings == self.before.bookings {
                self.first_day = self.first_day.min(next.first_day);
            }
            if (next.after.bookings, next.last_day) > (self.after.bookings, self.last_day) {
                (self.after, self.last_day) = (next.after, next.last_day);
            }
            self.began_day = self.began_day.min(next.began_day);
        }
        is_joined
    }

    pub(crate) fn to_wire(self) -> wire::BookingRange {
        wire::BookingRange {
            before: Some(self.before.to_wire()),
            after: Some(self.after.to_wire()),
            first_day: self.first_day.0,
            last_day: self.last_day.0,
            began_day: self.began_day.0,
            restored_at_ms: self.restored_at_ms,
        }
    }

    /// `None` if a total is missing or no number.
    pub(crate) fn from_wire(range: &wire::BookingRange) -> Option<Range> {
        Some(Range {
            restored_at_ms: range.restored_at_ms,
            before: Totals::from_wire(range.before.as_ref()?)?,
            after: Totals::from_wire(range.after.as_ref()?)?,
            first_day: Day(range.first_day),
            last_day: Day(range.last_day),
            began_day: Day(range.began_day),
        })
    }
}

/// The ranges of some ledgers, each in the order in which they were added.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranges(BTreeMap<LedgerId, Vec<Range>>);

impl Ranges {
    pub(crate) fn add(&mut self, ledger: LedgerId, range: Range) {
        let ranges = self.0.entry(ledger).or_default();
        if !ranges.last_mut().is_some_and(|last| last.join(&range)) {
            ranges.push(range);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&LedgerId, &Range)> {
        (self.0.iter()).flat_map(|(ledger, ranges)| ranges.iter().map(move |it| (ledger, it)))
    }

    /// The ranges that a reader of these days needs: those that can touch them, and the nearest on either side.
    pub(crate) fn to_wire(&self, from: Day, to: Day) -> Vec<wire::RecordedLedger> {
        let to = Day(to.0.saturating_add(SPEND_CORRECTED_DAYS));
        let ledger = |(ledger, ranges): (&LedgerId, &Vec<Range>)| {
            let is_needed = |(place, range): &(usize, &Range)| {
                let neighbour = |place: Option<usize>| {
                    let neighbour = ranges.get(place?);
                    neighbour.filter(|it| it.restored_at_ms == range.restored_at_ms)
                };
                neighbour(place.checked_add(1)).is_none_or(|it| it.last_day >= from)
                    && neighbour(place.checked_sub(1)).is_none_or(|it| it.first_day <= to)
            };
            let needed = ranges.iter().enumerate().filter(is_needed);
            wire::RecordedLedger {
                target: ledger.target.to_string(),
                began_us: ledger.began,
                ranges: needed.map(|(_, it)| it.to_wire()).collect(),
                ..Default::default()
            }
        };
        self.0.iter().map(ledger).collect()
    }
}
