//! How a new meter takes over the use of old ones, for each pair of their kinds. In doubt it counts too much.

use super::{Counter, Meter};
use crate::lean::LeanSort as _;
use crate::meters::change::Change;
use crate::types::time::Time;
use crate::{EnforcedBy, Limit, Micros, Policy, Rules};
use std::cmp::Reverse;

/// Whether a new meter can take over the use that an old one has counted.
impl Meter {
    /// True if the old record of use can be continued as it is.
    pub(in crate::meters) fn counts_like(&self, old: &Meter, rules: Rules) -> bool {
        let size = |meter: &Meter| (meter.limit().cap, meter.limit().burst);
        let is_alike = match (&self.counter, &old.counter) {
            (Counter::Sliding(_), Counter::Sliding(_)) => true,
            // A bucket's record is a time, which stands for other units in a bucket of another size.
            (Counter::Bucket(_), Counter::Bucket(_)) => {
                size(self) == size(old) || !rules.keeps_bucket_levels()
            }
            (Counter::Sliding(_), Counter::Bucket(_))
            | (Counter::Bucket(_), Counter::Sliding(_)) => false,
        };
        is_alike && self.period() == old.period()
    }

    /// True if this meter's limit is the old one in another size, and meters over other periods know less about its
    /// use.
    fn is_resized(&self, old: &Meter, rules: Rules) -> bool {
        match (&self.counter, &old.counter) {
            (Counter::Bucket(_), Counter::Bucket(_)) => {
                rules.keeps_bucket_levels() && self.limit().per == old.limit().per
            }
            (Counter::Sliding(_), Counter::Sliding(_) | Counter::Bucket(_))
            | (Counter::Bucket(_), Counter::Sliding(_)) => false,
        }
    }

    /// True if the old record says enough about the use that this meter counts.
    fn can_start_from(&self, old: &Meter) -> bool {
        match (&self.counter, &old.counter) {
            (Counter::Sliding(_), Counter::Sliding(_))
            | (Counter::Bucket(_), Counter::Sliding(_) | Counter::Bucket(_)) => true,
            // A bucket has no log.
            (Counter::Sliding(_), Counter::Bucket(_)) => false,
        }
    }
}

/// Use that old meters have recorded.
impl Meter {
    /// Continues a meter that [counts like](Meter::counts_like) this.
    pub(in crate::meters) fn continue_from(&mut self, change: Change, old: &Meter) {
        (self.last_late, self.unknown_until) = (old.last_late, old.unknown_until);
        self.counter.clone_from(&old.counter);
        let debt_max = if change.rules.bounds_returning_debt() {
            // While it was retired, it was charged whatever higher caps let through.
            self.spec.debt_max(change.latest.max(self.last_late))
        } else {
            i128::MAX
        };
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                sliding.pacer.cap_debt(debt_max);
                sliding.credit_raise(&self.spec, old.limit().cap);
            }
            Counter::Bucket(bucket) => bucket.pacer.cap_debt(debt_max),
        }
    }

    /// Takes over the use that the other limits of its dimension have recorded: the largest debt of any, and the log
    /// that serves it best.
    pub(in crate::meters) fn inherit_all(&mut self, change: Change, related: &[&Meter]) {
        let mut related = related.to_vec();
        let is_resized = |old: &&Meter| self.is_resized(old, change.rules);
        if related.iter().any(is_resized) {
            related.retain(is_resized);
        }
        related.lean_sort_by_key(|old| fitness(old.limit(), self.limit()));
        for old in related {
            self.inherit_debt(change, old);
            self.inherit_log(change, old);
        }
    }

    /// Takes over the time up to which the old limit has spent its cap.
    fn inherit_debt(&mut self, Change { now, latest, rules }: Change, old: &Meter) {
        // What is owed to a limit with a long period must not delay calls for longer than this one's.
        let debt_max = self.spec.debt_max(now);
        match (&mut self.counter, &old.counter) {
            (Counter::Sliding(mine), Counter::Sliding(theirs)) => {
                mine.pacer.inherit(&theirs.pacer, debt_max)
            }
            (Counter::Sliding(mine), Counter::Bucket(theirs)) => {
                mine.pacer.inherit(&theirs.pacer, debt_max)
            }
            (Counter::Bucket(mine), Counter::Sliding(theirs)) => {
                mine.pacer.inherit(&theirs.pacer, debt_max);
                mine.lack(&self.spec, now, theirs.used(now));
            }
            (Counter::Bucket(mine), Counter::Bucket(theirs)) if rules.keeps_bucket_levels() => {
                mine.inherit_level(
                    &self.spec,
                    now,
                    (theirs, &old.spec),
                    latest.max(old.last_late),
                );
                mine.pacer.forbid_refunds(latest);
            }
            (Counter::Bucket(mine), Counter::Bucket(theirs)) => {
                mine.pacer.inherit(&theirs.pacer, debt_max)
            }
        }
    }

    /// Replaces this meter's log by the old meter's, if both have one. Returns how much later the starts count from, so
    /// that they keep their margin.
    fn inherit_log(&mut self, change: Change, old: &Meter) -> Micros {
        let has_margin = self.limit().enforced_by == EnforcedBy::Provider;
        let delay = if has_margin && change.rules.keeps_margins() {
            self.spec.margin.shortfall(old.spec.margin)
        } else {
            0
        };
        let latest = change.latest.max(old.last_late);
        match (&mut self.counter, &old.counter) {
            (Counter::Sliding(mine), Counter::Sliding(theirs)) => {
                let period = self.spec.period;
                mine.window = theirs.window.with_period(period, latest, delay);
                let by_ends = theirs.by_ends.as_deref().filter(|_| has_margin);
                mine.by_ends = by_ends.map(|log| Box::new(log.with_period(period, latest, delay)));
                self.unknown_until = old.unknown_until;
            }
            (Counter::Sliding(_), Counter::Bucket(_))
            | (Counter::Bucket(_), Counter::Sliding(_) | Counter::Bucket(_)) => {}
        }
        if latest.after(delay) > change.latest {
            self.last_late = self.last_late.max(latest.after(delay));
        }
        delay
    }

    /// Goes on with the margin of a new policy. Returns how much later its starts now count from; `None` if the margin
    /// is the same.
    pub(in crate::meters) fn change_margin(
        &mut self,
        change: Change,
        policy: &Policy,
    ) -> Option<Micros> {
        match &mut self.counter {
            Counter::Sliding(_) => {}
            // The units set aside are dated by the old margin, and a successor sees only the level.
            Counter::Bucket(bucket) => bucket.take_aside(&self.spec, Time::MAX),
        }
        let mut changed = Meter::new(self.limit().clone(), self.dimension_index, policy);
        if changed.spec.margin == self.spec.margin {
            return None;
        }
        changed.counter.clone_from(&self.counter);
        let delay = changed.inherit_log(change, self);
        *self = changed;
        Some(delay)
    }
}

/// Use that nobody has recorded.
impl Meter {
    /// Counts as used what calls in its period may have taken without being `recorded`.
    pub(in crate::meters) fn assume_used(
        &mut self,
        Change { now, rules, .. }: Change,
        recorded: &[&Meter],
    ) {
        // A margin that was just raised does not make a log remember more.
        let span = |meter: &Meter| {
            if rules.counts_unlogged_use() {
                meter.limit().per
            } else {
                meter.period()
            }
        };
        let useful = recorded.iter().filter(|old| self.can_start_from(old));
        let longest = useful.max_by_key(|old| span(old));
        let Some(old) = longest.filter(|old| span(old).saturating_mul(2) >= span(self)) else {
            return self.assume_used_up(now, rules);
        };
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                if rules.counts_unlogged_use()
                    && old.limit().per < self.spec.limit.per
                    && let Some(forgotten) = now.checked_before(span(old))
                {
                    // The old log lacks one of its periods at most, in which it let one cap through at most.
                    sliding.log(forgotten, old.limit().cap);
                }
                if let Some(unknown_until) = self.unknown_until {
                    sliding.fill(&self.spec, now, unknown_until);
                }
            }
            // The level that it has inherited is all that matters of the past.
            Counter::Bucket(_) => {}
        }
    }

    /// Counts all that is left of the cap as used just now.
    fn assume_used_up(&mut self, now: Time, rules: Rules) {
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                sliding.fill(&self.spec, now, now);
                sliding.pacer.spend_until(now.as_nanos());
            }
            Counter::Bucket(bucket) => bucket.pacer.spend_until(now.as_nanos()),
        }
        self.unknown_until = rules.counts_unlogged_use().then_some(now);
    }
}

/// Orders logs by how well they serve a new limit. The best is the shortest that covers its period, because a longer
/// one is coarser, or else the longest.
fn fitness(old: &Limit, new: &Limit) -> impl Ord + use<> {
    (old.per >= new.per, Reverse(old.per.abs_diff(new.per)))
}
