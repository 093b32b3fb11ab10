//! Finds the bookings that no node has recorded, from the ranges in the answers of all nodes.

use super::range::{Range, Totals, UNMEASURED};
use super::{Amount, Day};
use crate::limits::SPEND_CORRECTED_DAYS;
use std::collections::BTreeMap;
use weir_admission::lean::LeanSort as _;
use weir_admission::planted::Bug;
use weir_proto::v1 as wire;

/// What the ledgers have booked, and the rows of the nodes lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The number of bookings. The amount can be 0 although some are missing.
    pub bookings: u64,
    /// Their calls, and their prices less the estimates that they have reversed.
    pub amount: Amount,
    /// Their prices alone, in pico-USD. Recorded corrections of them can take a row below 0 by this much at most.
    pub booked_pico_usd: i128,
}

impl Missing {
    /// The sum of the gaps that touch the days `from` to `to`, as far as any of the nodes keeps those. A gap counts whole, since
    /// nobody knows on which of its days each booking was made.
    pub fn of(answers: &[&wire::ExportSpendResponse], from: Day, to: Day) -> Missing {
        let (mut missing, from) = (Missing::default(), first_kept(answers, from));
        if from > to || Bug::LostSpendHidden.is_planted() {
            return missing;
        }
        let mut ledgers = BTreeMap::<_, Ledger>::new();
        for part in answers.iter().flat_map(|it| &it.ledgers) {
            let ledger = ledgers.entry((&part.target, part.began_us)).or_default();
            let ranges = part.ranges.iter().filter_map(Range::from_wire);
            ledger.ranges.extend(ranges);
            let present = part.present.as_ref().and_then(Range::from_wire);
            (ledger.present).extend(present.map(|it| (part.is_recording, it)));
        }
        let gaps = ledgers.into_values().flat_map(Ledger::gaps);
        gaps.filter(|it| it.touches(from, to))
            .for_each(|it| missing.add(&it));
        missing
    }

    fn add(&mut self, Gap { before, after, .. }: &Gap) {
        let money = |after: u128, before: u128| {
            i128::try_from(after.saturating_sub(before)).unwrap_or(i128::MAX)
        };
        let bookings = after.bookings.saturating_sub(before.bookings);
        self.bookings = self.bookings.saturating_add(bookings);
        let booked = money(after.booked, before.booked);
        self.booked_pico_usd = self.booked_pico_usd.saturating_add(booked);
        self.amount.add(Amount {
            pico_usd: booked - money(after.reversed, before.reversed),
            calls: i64::try_from(after.calls.saturating_sub(before.calls)).unwrap_or(i64::MAX),
        });
    }
}

/// The first of the days from `from` on that any of the nodes keeps. What is older than that has expired, and is not lost.
pub fn first_kept(answers: &[&wire::ExportSpendResponse], from: Day) -> Day {
    let kept = answers.iter().map(|it| it.first_kept_day);
    from.max(Day(kept.filter(|it| *it > 0).min().unwrap_or(0)))
}

/// True if a removed node may have had spend on the days `from` to `to` that [`Missing`] cannot count, since it is from before
/// feature level 5.
pub fn has_unmeasured_loss(answers: &[&wire::ExportSpendResponse], from: Day, to: Day) -> bool {
    let from = first_kept(answers, from);
    let ledgers = answers.iter().flat_map(|it| &it.ledgers);
    let losses = ledgers.filter(|it| it.began_us == UNMEASURED);
    let mut ranges = losses.flat_map(|it| &it.ranges);
    from <= to && ranges.any(|it| from <= Day(it.last_day))
}

/// True if a node knows of a ledger that numbers its bookings.
pub fn has_ledgers(answer: &wire::ExportSpendResponse) -> bool {
    answer.ledgers.iter().any(|it| it.began_us != UNMEASURED)
}

/// True if a node has recorded bookings on some of the days `from` to `to` that it no longer keeps.
pub fn has_forgotten(answer: &wire::ExportSpendResponse, from: Day, to: Day) -> bool {
    let last = to.min(Day(answer.first_kept_day.saturating_sub(1)));
    let ranges = answer.ledgers.iter().flat_map(|it| &it.ranges);
    let mut ranges = ranges.filter_map(Range::from_wire);
    from <= last
        && ranges.any(|it| it.before != it.after && it.first_day <= last && from <= it.last_day)
}

/// What all nodes know of one ledger.
#[derive(Default)]
struct Ledger {
    ranges: Vec<Range>,
    /// The totals in each replica, and whether its node may record the bookings that follow.
    present: Vec<(bool, Range)>,
}

/// Consecutive bookings that no node has.
struct Gap {
    before: Totals,
    after: Totals,
    /// Days on which the ledger had the totals `before` and `after`.
    days: [Day; 2],
}

impl Gap {
    fn touches(&self, from: Day, to: Day) -> bool {
        // Two nodes have dated the ends, and their clocks may differ.
        let [one, other] = self.days;
        let mut first = one.min(other);
        if self.after.reversed > self.before.reversed {
            first = Day(first.0.saturating_sub(SPEND_CORRECTED_DAYS));
        }
        first <= to && from <= one.max(other)
    }
}

impl Ledger {
    /// The totals up to which every booking was recorded, or lost, before its node answered. The nodes answer at different
    /// moments, so later ones may yet arrive. A replica that records nothing may lag far behind, and counts only if none records.
    fn horizon(&self) -> Option<Range> {
        let present = self.present.iter();
        let least = present.min_by_key(|(is_recording, it)| (!is_recording, it.after.bookings));
        least.map(|(_, it)| *it)
    }

    fn gaps(mut self) -> Vec<Gap> {
        let horizon = self.horizon();
        self.ranges.extend(horizon);
        let mut ranges = since_backups(self.ranges);
        ranges.lean_sort_by_key(|it| (it.before.bookings, it.first_day));
        let began = ranges.iter().map(|it| it.began_day).min();
        let (mut known, mut day) = (Totals::default(), began.unwrap_or(Day(0)));
        let mut gaps = Vec::new();
        for range in ranges {
            if horizon.is_some_and(|it| range.before.bookings > it.after.bookings) {
                break;
            }
            if range.before.bookings > known.bookings {
                gaps.push(Gap {
                    before: known,
                    after: range.before,
                    days: [day, range.first_day],
                });
            }
            if (range.after.bookings, range.last_day) > (known.bookings, day) {
                (known, day) = (range.after, range.last_day);
            }
        }
        gaps
    }
}

/// Cuts the ranges from before a restore where the restored ledger began. Their later numbers belong to other bookings now, and
/// would hide a gap among those.
fn since_backups(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.lean_sort_by_key(|it| it.restored_at_ms);
    let (mut kept, mut restored) = (Vec::new(), None::<Totals>);
    let eras = ranges.chunk_by(|one, next| one.restored_at_ms == next.restored_at_ms);
    for era in eras.rev() {
        for mut range in era.iter().copied() {
            match restored {
                Some(at) if range.before.bookings > at.bookings => continue,
                Some(at) if range.after.bookings > at.bookings => range.after = at,
                Some(_) | None => {}
            }
            kept.push(range);
        }
        let firsts = era.iter().map(|it| it.before).chain(restored);
        restored = firsts.min_by_key(|it| it.bookings);
    }
    kept
}
