//! What one account keeps for one limit: its counter, and what operators and notices have added to that.

use crate::accounts::records::{AccountTerms, Counter, Cycle, Gauge, Mark, Tracked};
use crate::encoding::codec::canonical;
use crate::types::time::Time;

/// One account's counter of its use of one limit, with the limit's id and the counter's creation time.
#[derive(Debug)]
pub(in crate::accounts) struct Kept {
    /// The id of the limit that the counter belongs to.
    pub(in crate::accounts) limit: u64,
    /// When the counter was created, plus one microsecond for each reset by an operator. Each charge records this
    /// value. If it has changed since, the counter does not contain that charge, and a refund would free the use of
    /// other calls.
    pub(in crate::accounts) since: Time,
    pub(in crate::accounts) counter: Counter,
    /// `None` in most counters, which then take no memory for it.
    extra: Option<Box<Extra>>,
}

#[derive(Debug, Default)]
struct Extra {
    /// The number of the fixed window in which `added` and `marks` hold.
    window: u64,
    /// The units that adjustments have added to the account's cap.
    added: i64,
    marks: Vec<Mark>,
    cycle: Cycle,
    /// The limit's number of [resets](Tracked::resets) when the counter was last changed.
    resets: u32,
    /// For credit, the highest cap of the policy under which the counter was changed.
    began_with: u64,
}

canonical!(Kept {
    limit,
    since,
    counter; V5: extra
});
canonical!(Extra {
    window,
    added,
    marks,
    cycle,
    resets,
    began_with
});

/// Methods that read.
impl Kept {
    /// The limit's gauge for this account, with its billing day and its additions.
    pub(in crate::accounts) fn gauge(
        &self,
        now: Time,
        limit: &Tracked,
        terms: AccountTerms,
    ) -> Gauge {
        let Some(extra) = &self.extra else {
            return limit.gauge(now, terms.cap);
        };
        let least = if terms.keeps_start {
            extra.began_with
        } else {
            0
        };
        let mut gauge = limit.gauge_in(now, terms.cap.max(least), extra.cycle);
        if extra.window == gauge.window && !terms.is_suspended {
            gauge.added = extra.added;
        }
        gauge
    }

    /// False if the limit was reset for all accounts since the counter was last changed, so that it counts as empty.
    pub(in crate::accounts) fn is_current(&self, limit: &Tracked) -> bool {
        self.extra.as_ref().map_or(0, |it| it.resets) == limit.resets
    }

    /// The units that were added in the window in which the counter was last changed, which may be over.
    pub(in crate::accounts) fn last_added(&self) -> i64 {
        self.extra.as_ref().map_or(0, |it| it.added)
    }

    /// For credit, the units that no lower cap in the policy takes away.
    pub(in crate::accounts) fn began_with(&self) -> u64 {
        self.extra.as_ref().map_or(0, |it| it.began_with)
    }

    /// The marks that hold in the window of this `gauge`.
    pub(in crate::accounts) fn marks(&self, limit: &Tracked, gauge: &Gauge) -> &[Mark] {
        let extra = self.extra.as_ref();
        let extra = extra.filter(|it| it.window == gauge.window && it.resets == limit.resets);
        extra.map_or(&[], |it| &it.marks)
    }

    /// True if a notice was due when the counter was last changed.
    pub(super) fn has_due_mark(&self) -> bool {
        (self.extra.iter().flat_map(|it| &it.marks)).any(Mark::is_due)
    }

    /// False if an account without this counter would behave the same.
    pub(super) fn is_needed(&self, now: Time, limit: &Tracked) -> bool {
        let gauge = self.gauge(now, limit, AccountTerms::with_cap(0));
        (self.is_current(limit) && self.counter.used(&gauge) > 0)
            || gauge.added != 0
            || self.began_with() > 0
            || !self.marks(limit, &gauge).is_empty()
    }
}

/// Methods that change.
impl Kept {
    pub(super) fn new(now: Time, limit: &Tracked) -> Kept {
        Kept {
            limit: limit.id,
            since: now,
            counter: Counter::empty(limit.shape.kind),
            extra: None,
        }
    }

    /// Catches up with the limit's resets and the tenant's billing day. Call it before each change, which takes the gauge
    /// that it returns.
    pub(in crate::accounts) fn advance(
        &mut self,
        now: Time,
        limit: &Tracked,
        terms: AccountTerms,
    ) -> Gauge {
        let start = if terms.keeps_start { terms.cap } else { 0 };
        if self.extra.is_some() || limit.resets > 0 || terms.billing_day.is_some() || start > 0 {
            if !self.is_current(limit) {
                self.reset();
            }
            let extra = self.extra.get_or_insert_default();
            let window = limit.gauge_in(now, 0, extra.cycle).window;
            if extra.window != window {
                (extra.window, extra.added, extra.marks) = (window, 0, Vec::new());
            }
            extra.resets = limit.resets;
            extra.began_with = extra.began_with.max(start);
            extra.cycle = limit.cycle_from(now, terms.billing_day, window);
        }
        self.gauge(now, limit, terms)
    }

    /// Sets the use back to zero, and keeps what was added. Earlier charges can no longer be refunded.
    pub(super) fn reset(&mut self) {
        (self.since, self.counter) = (self.since.after(1), Counter::empty(self.counter.kind()));
        if let Some(extra) = &mut self.extra {
            extra.marks.clear();
        }
    }

    /// As [`Counter::correct`]. Credit loses nothing by a refund: what its use cannot give back is added to its cap.
    pub(in crate::accounts) fn correct(
        &mut self,
        gauge: &Gauge,
        charged: (Time, u64),
        old: u64,
        new: u64,
    ) {
        if !gauge.renews {
            let rest = old
                .saturating_sub(new)
                .saturating_sub(self.counter.used(gauge));
            if let Ok(rest @ 1..) = rest.try_into() {
                self.add(gauge, rest);
            }
        }
        self.counter.correct(gauge, charged, old, new);
    }

    /// Raises the cap by `units` until the window of this `gauge` ends.
    pub(in crate::accounts) fn add(&mut self, gauge: &Gauge, units: i64) {
        let extra = self.extra_in(gauge);
        extra.added = extra.added.saturating_add(units);
    }

    /// The marks of the window of this `gauge`.
    pub(in crate::accounts) fn marks_mut(&mut self, gauge: &Gauge) -> &mut Vec<Mark> {
        &mut self.extra_in(gauge).marks
    }

    fn extra_in(&mut self, gauge: &Gauge) -> &mut Extra {
        self.extra.get_or_insert_with(|| {
            Box::new(Extra {
                window: gauge.window,
                ..Extra::default()
            })
        })
    }
}
