//! One limit and its use. Each kind has a file for its arithmetic, and `change.rs` carries use over to a new policy.

mod bucket;
mod change;
mod sliding;

use bucket::OnTheirWay;
use sliding::SlidingLog;
use weir_admission::{DimensionName, EnforcedBy, Kind, Limit, Policy, ProviderCounts};

/// A limit and its use.
#[derive(Clone)]
pub(super) struct Meter {
    pub(super) limit: Limit,
    pub(super) reply_window: u64,
    pub(super) margin: u64,
    spread: u64,
    drift: u64,
    /// No start counts from later than this.
    pub(super) last_date: u64,
    /// The latest start when it was retired, or that moment.
    pub(super) retired_at: u64,
    /// The cap is spent up to this time, in nanoseconds.
    pub(super) spent: i128,
    /// All starts in ascending order, each with the credit that it lacked to a full burst.
    deficits: Vec<(u64, i128)>,
    counter: Counter,
    /// The log of a provider that counts estimated costs when calls end, once there was one.
    by_ends: Option<SlidingLog>,
    /// When it was taken for used up.
    filled_at: Option<u64>,
}

/// What only one kind of limit keeps.
#[derive(Clone)]
enum Counter {
    Sliding(SlidingLog),
    Bucket(OnTheirWay),
}

/// What a limit counts of a call.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Counted {
    pub(super) paced: u64,
    /// Units and variance.
    pub(super) logged: (u64, u128),
    /// For a provider that counts estimated costs when calls end: the units at the start, and those at the end.
    pub(super) early: u64,
    pub(super) late: u64,
}

/// What an ask needs of a limit.
pub(super) struct Need {
    pub(super) cost: u64,
    pub(super) ahead: u64,
    pub(super) passing: u64,
    pub(super) room: u64,
    pub(super) lent: u64,
    pub(super) variance: u128,
    pub(super) sigmas_milli: u32,
    pub(super) newcomer: bool,
}

pub(super) fn ns(us: u64) -> i128 {
    i128::from(us) * 1_000
}

/// Microseconds, rounded up, at least 0.
fn us(ns: i128) -> u64 {
    let us = ns / 1_000 + i128::from(ns % 1_000 > 0);
    us.max(0) as u64
}

/// How a pacer behaves while other calls wait.
#[derive(Clone, Copy)]
pub(crate) struct Backlog {
    pub(crate) horizon: u64,
    /// True from the fifth rules on, which make up only for a round trip of a realistic length.
    pub(crate) bounds_round_trips: bool,
}

impl Meter {
    /// A limit with full credit and an empty log.
    pub(super) fn new(limit: &Limit, policy: &Policy) -> Meter {
        let part = limit.per / 600;
        let reply_window = policy.reply_window.unwrap_or(part.clamp(12_000, 250_000));
        let spread = policy.send_spread.unwrap_or(part.clamp(10_000, 100_000));
        // 200 ppm, rounded up.
        let (margin, drift) = match limit.enforced_by {
            EnforcedBy::Us => (0, 0),
            EnforcedBy::Provider => {
                let drift = (limit.per * 200).div_ceil(1_000_000);
                (reply_window + spread + drift, drift)
            }
        };
        let counter = match limit.kind {
            Kind::Sliding => Counter::Sliding(SlidingLog::new(limit.per + margin)),
            Kind::Bucket => Counter::Bucket(OnTheirWay::default()),
        };
        Meter {
            limit: limit.clone(),
            reply_window,
            margin,
            drift,
            spread: margin.saturating_sub(reply_window + drift),
            last_date: 0,
            retired_at: 0,
            filled_at: None,
            spent: -ns(31 * 24 * 3_600 * super::SECOND),
            deficits: Vec::new(),
            counter,
            by_ends: None,
        }
    }

    pub(super) fn reserves(&self) -> bool {
        self.limit.provider_counts == ProviderCounts::Reservation
    }

    pub(super) fn dimension(&self) -> &DimensionName {
        &self.limit.dimension
    }

    /// The period with margin; for a bucket, the period extended by clock drift.
    pub(super) fn period(&self) -> u64 {
        match self.limit.kind {
            Kind::Sliding => self.limit.per + self.margin,
            Kind::Bucket => self.limit.per + self.drift,
        }
    }

    /// Cap time in nanoseconds, rounded up.
    pub(super) fn cap_time(&self, units: u64) -> i128 {
        let cap = i128::from(self.limit.cap.max(1));
        (i128::from(units) * ns(self.period()) + cap - 1) / cap
    }

    /// Fraction of the cap, at most all of it, in nanoseconds of the period, rounded down.
    pub(super) fn share(&self, units: u64) -> i128 {
        match self.limit.cap {
            0 => 0,
            cap => i128::from(units.min(cap)) * ns(self.limit.per) / i128::from(cap),
        }
    }

    /// The largest cost that can ever be admitted.
    pub(super) fn largest(&self) -> u64 {
        let cap = u128::from(self.limit.cap);
        let depth = match (self.limit.kind, self.limit.burst) {
            (Kind::Sliding, _) | (Kind::Bucket, None) => cap,
            (Kind::Bucket, Some(burst)) => cap * u128::from(burst) / u128::from(self.limit.per),
        };
        depth.min(cap) as u64
    }

    /// The units that a prepaid grant may take for calls of this `cost`.
    pub(super) fn portion(
        &self,
        now: u64,
        (horizon, lent): (u64, u64),
        cost: u64,
        is_contended: bool,
    ) -> u64 {
        let freed = |time: u64| {
            (u128::from(time) * u128::from(self.limit.cap) / u128::from(self.period())) as u64
        };
        let slice = freed(horizon).min(self.largest() / 2);
        let left = self.largest().saturating_sub(self.used(now) + lent);
        let is_sliding = self.limit.kind == Kind::Sliding;
        let saved = ((ns(now) - self.spent) / 1_000)
            .clamp(0, self.limit.burst.unwrap_or(self.limit.per).into());
        let mut spare = left / 16;
        if is_sliding {
            spare = spare.min(freed(saved as u64).max(slice));
        }
        match () {
            () if self.limit.per > 3_600 * super::SECOND => spare,
            () if is_contended => slice,
            () if is_sliding && cost <= left && left < slice => left,
            () => spare.max(slice),
        }
    }

    /// True if branches get blocks of it.
    pub(super) fn lends(&self) -> bool {
        match self.limit.kind {
            Kind::Sliding => true,
            Kind::Bucket => false,
        }
    }

    pub(super) fn earliest(&self, now: u64, need: &Need) -> u64 {
        if need.cost == 0 && need.variance == 0 {
            return now;
        }
        match &self.counter {
            Counter::Sliding(log) => self.earliest_sliding(now, need, log),
            Counter::Bucket(coming) => self.earliest_bucket(now, need, coming),
        }
    }

    /// From when on a start counts for the period with margin.
    fn date(&self, start: u64, window: Option<u64>) -> u64 {
        let window = window.filter(|_| self.limit.enforced_by == EnforcedBy::Provider);
        (start + window.unwrap_or(self.reply_window)).saturating_sub(self.reply_window)
    }

    pub(super) fn charge(
        &mut self,
        start: u64,
        window: Option<u64>,
        counted: Counted,
        largest_call: u64,
        waiting: Option<Backlog>,
    ) {
        let (units, variance) = counted.logged;
        if units == 0 && variance == 0 {
            return;
        }
        let date = self.date(start, window);
        self.last_date = self.last_date.max(date);
        let credit = self.credit(window, counted.paced, largest_call, waiting);
        if let Some(log) = self.by_ends_for(counted) {
            log.add(date, counted.early.into(), 0);
        }
        match &mut self.counter {
            Counter::Sliding(log) => {
                log.add(date, i128::from(units), variance as i128);
                self.spent = self.spent.max(ns(start) - credit) + self.cap_time(counted.paced);
            }
            Counter::Bucket(_) => self.charge_bucket(start, window, units),
        }
    }

    /// True if it counts what a call is billed for, which is nothing after a 429.
    pub(super) fn follows_bill(&self) -> bool {
        let (dimension, is_ours) = (self.dimension(), self.limit.enforced_by == EnforcedBy::Us);
        dimension.as_str() == "micro_usd" || (is_ours && crate::billed::is_tokens(dimension))
    }

    /// The log by ends. It begins with the first call that the two would count differently.
    fn by_ends_for(&mut self, counted: Counted) -> Option<&mut SlidingLog> {
        if let (Counter::Sliding(log), None) = (&self.counter, &self.by_ends)
            && counted.early != counted.logged.0
            && self.limit.enforced_by == EnforcedBy::Provider
        {
            self.by_ends = Some(log.clone());
        }
        self.by_ends.as_mut()
    }

    /// Corrects the cost of a start, and its reply window from the first of `windows` to the second.
    pub(super) fn correct(
        &mut self,
        now: u64,
        start: u64,
        windows: [Option<u64>; 2],
        old: Counted,
        new: Counted,
    ) {
        let dates = windows.map(|window| self.date(start, window));
        // A heartbeat that corrects nothing does not begin the log by ends.
        if (dates[0], old) == (dates[1], new) {
            return;
        }
        let before = self.spent;
        if let Some(log) = self.by_ends_for(new) {
            log.correct(now, dates, (old.early, 0), (new.early, 0));
            log.add(now.max(dates[1]), new.late.into(), 0);
        }
        let grew = match &mut self.counter {
            Counter::Sliding(log) => {
                log.correct(now, dates, old.logged, new.logged);
                self.spent += self.cap_time(new.paced) - self.cap_time(old.paced);
                new.paced > old.paced
            }
            Counter::Bucket(_) => {
                self.correct_bucket(now, start, windows, old.logged.0, new.logged.0);
                new.logged.0 > old.logged.0
            }
        };
        if grew {
            self.forgive(before.max(ns(now + self.period())));
        }
    }

    /// Nothing is owed beyond `most`.
    pub(super) fn forgive(&mut self, most: i128) {
        if self.spent > most {
            self.spent = most;
            let last = self.deficits.last().map_or(0, |(start, _)| *start);
            self.deficits.push((last, 0));
        }
    }

    pub(super) fn sweep(&mut self, now: u64) {
        if let Some(log) = &mut self.by_ends {
            log.sweep(now);
        }
        match &mut self.counter {
            Counter::Sliding(log) => log.sweep(now),
            Counter::Bucket(_) => self.arrive(now),
        }
    }

    /// Units that count now.
    pub(super) fn used(&self, now: u64) -> u64 {
        match &self.counter {
            Counter::Sliding(log) => {
                let logs = self.by_ends.iter().chain([log]);
                logs.map(|it| it.sum(now).0).max().unwrap_or(0)
            }
            Counter::Bucket(_) => self.bucket_used(now),
        }
    }
}
