//! What a meter takes over from those of an earlier policy.

use super::{Counter, Meter, SlidingLog, ns};
use weir_admission::{EnforcedBy, Kind, Limit, Policy};

impl Meter {
    /// True if a new limit can go on with this one's use as it is. A bucket has to be of the same size.
    pub(crate) fn is_continued_by(&self, new: &Meter) -> bool {
        let same_size = (self.limit.cap, self.limit.burst) == (new.limit.cap, new.limit.burst);
        let fits = match new.limit.kind {
            Kind::Sliding => true,
            Kind::Bucket => same_size,
        };
        fits && self.limit.kind == new.limit.kind && self.period() == new.period()
    }

    /// True if a new limit is this bucket in another size.
    pub(crate) fn is_resized_to(&self, new: &Limit) -> bool {
        match new.kind {
            Kind::Sliding => false,
            Kind::Bucket => (self.limit.kind, self.limit.per) == (new.kind, new.per),
        }
    }

    /// True if a new limit can start with this one's record. A bucket has no log for a sliding limit.
    pub(crate) fn is_useful_to(&self, new: &Limit) -> bool {
        match (self.limit.kind, new.kind) {
            (Kind::Sliding, Kind::Sliding | Kind::Bucket) | (Kind::Bucket, Kind::Bucket) => true,
            (Kind::Bucket, Kind::Sliding) => false,
        }
    }

    /// Charges all that is still on its way, before the policy changes.
    pub(crate) fn close(&mut self) {
        match self.counter {
            Counter::Sliding(_) => {}
            Counter::Bucket(_) => self.arrive(u64::MAX),
        }
    }

    /// Takes over all use of a limit with the same kind and period. The new part of a raised sliding cap is credit.
    pub(crate) fn continue_from(&mut self, latest: u64, other: &Meter) {
        self.counter.clone_from(&other.counter);
        self.by_ends.clone_from(&other.by_ends);
        self.last_date = other.last_date;
        self.spent = other.spent;
        self.deficits.clone_from(&other.deficits);
        self.filled_at = other.filled_at;
        self.forgive(ns(latest.max(self.last_date) + self.period()));
        match self.counter {
            Counter::Sliding(_) => {
                self.spent -= self.cap_time(self.limit.cap.saturating_sub(other.limit.cap))
            }
            Counter::Bucket(_) => {}
        }
    }

    /// Takes over another limit's starts, later by what their margin was longer. Returns that.
    fn take_log(&mut self, latest: u64, other: &Meter) -> u64 {
        let delay = match self.limit.enforced_by {
            EnforcedBy::Us => 0,
            EnforcedBy::Provider => {
                other.reply_window.saturating_sub(self.reply_window)
                    + other.spread.saturating_sub(self.spread)
            }
        };
        let latest = latest.max(other.last_date);
        self.last_date = self.last_date.max(latest + delay);
        match (&self.counter, &other.counter) {
            (Counter::Sliding(_), Counter::Sliding(theirs)) => {
                self.counter = Counter::Sliding(theirs.with_period(self.period(), latest, delay));
                let by_ends = other
                    .by_ends
                    .as_ref()
                    .filter(|_| self.limit.enforced_by == EnforcedBy::Provider);
                self.by_ends = by_ends.map(|it| it.with_period(self.period(), latest, delay));
                self.filled_at = other.filled_at;
            }
            (Counter::Sliding(_), Counter::Bucket(_))
            | (Counter::Bucket(_), Counter::Sliding(_) | Counter::Bucket(_)) => {}
        }
        delay
    }

    /// The same limit and use with the margin of another policy, and how much longer that use counts.
    pub(crate) fn under(&self, policy: &Policy, latest: u64) -> (Meter, u64) {
        let Meter {
            reply_window,
            spread,
            margin,
            ..
        } = Meter::new(&self.limit, policy);
        let mut meter = Meter {
            reply_window,
            spread,
            margin,
            ..self.clone()
        };
        let delay = meter.take_log(latest, self);
        let longer = delay + meter.period() - self.period();
        (meter, longer)
    }

    /// Takes over the use that another limit of the dimension recorded.
    pub(crate) fn inherit(&mut self, now: u64, latest: u64, other: &Meter) {
        self.take_log(latest, other);
        match (self.limit.kind, other.limit.kind) {
            (Kind::Sliding, Kind::Sliding | Kind::Bucket) => self.take_debt(now, other),
            (Kind::Bucket, Kind::Sliding) => {
                self.take_debt(now, other);
                // What a log counts is missing in the bucket, however long ago it was, until that is empty.
                let missing = self.cap_time(other.used(now)).min(self.depth());
                self.spent = self.spent.max(ns(now) - self.depth() + missing);
            }
            (Kind::Bucket, Kind::Bucket) => {
                // The same units are missing in both buckets, until this one is empty.
                let theirs = (other.spent + other.depth() - ns(now)).max(0);
                let by_cap =
                    theirs * i128::from(other.limit.cap.max(1)) / i128::from(self.limit.cap.max(1));
                let missing = by_cap * i128::from(self.period()) / i128::from(other.period());
                let spent = (ns(now) - self.depth() + missing).min(ns(latest.max(other.last_date)));
                self.spent = self.spent.max(spent);
                self.deficits = vec![(latest, 0)];
            }
        }
    }

    fn take_debt(&mut self, now: u64, other: &Meter) {
        if other.spent > self.spent {
            self.spent = other.spent;
            self.deficits.clone_from(&other.deficits);
        }
        self.forgive(ns(now + self.period()));
    }

    /// Counts as used up just now.
    pub(crate) fn fill(&mut self, now: u64) {
        self.filled_at = Some(now);
        self.spent = self.spent.max(ns(now));
        self.refill(now);
    }

    /// What was taken for used up stays so under any cap.
    pub(crate) fn refill(&mut self, now: u64) {
        if let Some(at) = self.filled_at {
            let cap = self.limit.cap;
            for log in self.logs() {
                log.add(at, cap.saturating_sub(log.sum(now).0).into(), 0);
            }
        }
    }

    /// Counts a whole cap of a shorter limit just before what that one knows.
    pub(crate) fn lengthen(&mut self, now: u64, old: &Meter) {
        if old.limit.per < self.limit.per && now >= old.limit.per {
            for log in self.logs() {
                log.add(now - old.limit.per, old.limit.cap.into(), 0);
            }
        }
    }

    /// Where units count that may have started at an earlier time. To a bucket only its level matters.
    fn logs(&mut self) -> Vec<&mut SlidingLog> {
        match &mut self.counter {
            Counter::Sliding(log) => self.by_ends.iter_mut().chain([log]).collect(),
            Counter::Bucket(_) => Vec::new(),
        }
    }
}
