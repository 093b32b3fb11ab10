//! Paces one limit with the generic cell rate algorithm (GCRA).
//!
//! `spent_until` is the theoretical arrival time: each start moves it forward by the call's cap time. The
//! distance from it to now is credit, at most the limit's burst. If a call turns out cheaper, cap time is
//! refunded. A bucket refunds only as much as its credit had room for at every start since then: the rest would
//! have overflowed. A sliding limit refunds all, because its log bounds what starts. With estimated costs, most of its
//! cap would be lost otherwise.

use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::limits::{PACER_MARKS_MAX, PERIOD_MAX};
use crate::types::time::{Time, nanos};
use std::collections::VecDeque;

/// A start, and how far its credit was below the burst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    /// The time of the start, which is not before that of the previous mark.
    start: Time,
    /// Missing credit in nanoseconds of cap time; 0 if it was full.
    deficit: i128,
}

/// The cap time that a limit has spent.
///
/// Invariant: over the marks, `start` does not fall and `deficit` rises, so the first mark after a start has
/// the smallest deficit. A mark is dropped once a later one has no larger deficit. If there are too many, the
/// oldest two are merged in the direction of a smaller refund.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pacer {
    /// Theoretical arrival time, in nanoseconds of cluster time.
    spent_until: i128,
    marks: VecDeque<Mark>,
}

impl Pacer {
    /// A pacer with full credit, even at the beginning of cluster time.
    pub(super) fn new() -> Pacer {
        Pacer {
            spent_until: nanos(PERIOD_MAX).saturating_neg(),
            marks: VecDeque::new(),
        }
    }

    /// Restores a pacer; `None` if the marks break the invariant.
    fn restore(spent_until: i128, marks: VecDeque<Mark>) -> Option<Pacer> {
        let rising = marks.iter().zip(marks.iter().skip(1));
        let mut rising = rising.map(|(a, b)| a.start <= b.start && a.deficit < b.deficit);
        let sound = marks.len() <= PACER_MARKS_MAX && rising.all(|rising| rising);
        sound.then_some(Pacer { spent_until, marks })
    }

    /// The theoretical arrival time, in nanoseconds of cluster time.
    pub(super) fn spent_until(&self) -> i128 {
        self.spent_until
    }

    /// Changes the cap time that is spent, whatever the marks say.
    pub(super) fn correct(&mut self, change: i128) {
        self.spent_until = self.spent_until.saturating_add(change);
    }

    /// Turns what is owed at `now` from the time that it takes at an `old` pace into that at a `new` one.
    pub(super) fn rescale(&mut self, now: Time, old: u64, new: u64) {
        let owed = self.spent_until.saturating_sub(now.as_nanos()).max(0);
        let rescaled = owed.saturating_mul(old.into()).checked_div(new.into());
        self.correct(rescaled.unwrap_or(owed).saturating_sub(owed));
    }

    /// Spends cap time. `floor` is the value of `spent_until` at which the credit is full.
    pub(super) fn spend(&mut self, floor: i128, cap_time: i128) {
        self.spent_until = self.spent_until.max(floor).saturating_add(cap_time);
    }

    /// Spends cap time at a start of a bucket, and marks the room that its credit had.
    pub(super) fn spend_marked(&mut self, start: Time, floor: i128, cap_time: i128) {
        let deficit = self.spent_until.saturating_sub(floor).max(0);
        self.spend(floor, cap_time);
        let last = self.marks.back().map_or(Time::ZERO, |mark| mark.start);
        while self
            .marks
            .back()
            .is_some_and(|mark| mark.deficit >= deficit)
        {
            self.marks.pop_back();
        }
        let start = start.max(last);
        self.marks.push_back(Mark { start, deficit });
        if self.marks.len() > PACER_MARKS_MAX
            && let Some(first) = self.marks.pop_front()
            && let Some(second) = self.marks.front_mut()
        {
            second.deficit = first.deficit;
        }
    }

    /// Changes the cap time spent at an earlier start of a bucket.
    pub(super) fn correct_marked(&mut self, start: Time, change: i128) {
        if change >= 0 {
            // Later marks keep their deficits: they also stand for dropped earlier ones, which do not change.
            self.spent_until = self.spent_until.saturating_add(change);
            return;
        }
        let later = self.marks.partition_point(|mark| mark.start <= start);
        let Some(room) = self.marks.get(later).map(|mark| mark.deficit) else {
            self.spent_until = self.spent_until.saturating_add(change);
            return;
        };
        let back = change.saturating_neg().min(room);
        self.spent_until = self.spent_until.saturating_sub(back);
        for mark in self.marks.range_mut(later..) {
            mark.deficit = mark.deficit.saturating_sub(back);
        }
        let least = room.saturating_sub(back);
        let earlier = self.marks.iter().take(later);
        let kept = earlier.filter(|mark| mark.deficit < least).count();
        self.marks.drain(kept..later);
    }

    /// Forgives what was spent beyond `limit`. Corrections of earlier starts then refund nothing.
    pub(super) fn cap_debt(&mut self, limit: i128) {
        if self.spent_until <= limit {
            return;
        }
        self.spent_until = limit;
        if let Some(Mark { start, .. }) = self.marks.back().copied() {
            self.forbid_refunds(start);
        }
    }

    /// Adopts the other pacer's state if it has less credit, and forgives what is spent beyond `debt_max`.
    pub(super) fn inherit(&mut self, other: &Pacer, debt_max: i128) {
        if other.spent_until > self.spent_until {
            self.clone_from(other);
        }
        self.cap_debt(debt_max);
    }

    /// Lets no start before `latest` be refunded: what room the bucket had for it is unknown.
    pub(super) fn forbid_refunds(&mut self, latest: Time) {
        self.marks.clear();
        self.marks.push_back(Mark {
            start: latest,
            deficit: 0,
        });
    }

    /// Removes the credit from before `until`.
    pub(super) fn spend_until(&mut self, until: i128) {
        self.spent_until = self.spent_until.max(until);
    }
}

canonical!(Mark { start, deficit });

impl Canonical for Pacer {
    fn put(&self, out: &mut Writer) {
        self.spent_until.put(out);
        self.marks.put(out);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let spent_until = Canonical::take(from)?;
        let marks = Canonical::take(from)?;
        Pacer::restore(spent_until, marks).ok_or_else(|| from.expected("marks of a pacer"))
    }
}
