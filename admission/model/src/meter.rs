//! One limit and its use.

use std::collections::BTreeMap;
use weir_admission::{DimensionName, EnforcedBy, Kind, Limit, Policy, ProviderCounts};

/// Buckets per period. A start counts until its whole bucket is a period old.
const STEPS: u64 = 256;

/// Charged starts: bucket number, units and variance. Corrections are added as further entries.
#[derive(Clone)]
pub(super) struct Ledger {
    period: u64,
    entries: Vec<(u64, i128, i128)>,
}

impl Ledger {
    fn new(period: u64) -> Ledger {
        Ledger {
            period,
            entries: Vec::new(),
        }
    }

    fn step(&self) -> u64 {
        self.period.div_ceil(STEPS)
    }

    /// When a bucket stops counting.
    fn ends(&self, step: u64) -> u64 {
        (step + 1) * self.step() + self.period
    }

    pub(super) fn sweep(&mut self, now: u64) {
        let (width, period) = (self.step(), self.period);
        self.entries
            .retain(|(step, _, _)| (step + 1) * width + period > now);
    }

    fn sum(&self, now: u64) -> (u64, u128) {
        let counting = self.entries.iter().filter(|entry| self.ends(entry.0) > now);
        let (units, variance) =
            counting.fold((0, 0), |sum, entry| (sum.0 + entry.1, sum.1 + entry.2));
        (units as u64, variance as u128)
    }

    fn add(&mut self, start: u64, units: i128, variance: i128) {
        let step = start / self.step();
        self.entries.push((step, units, variance));
    }

    /// The first time at which at least `units` of the current units have expired.
    fn freed_at(&self, units: u64) -> Option<u64> {
        let mut ends: Vec<u64> = self
            .entries
            .iter()
            .map(|entry| self.ends(entry.0))
            .collect();
        ends.sort();
        let freed_by = |end: u64| -> i128 {
            let entries = self
                .entries
                .iter()
                .filter(|entry| self.ends(entry.0) <= end);
            entries.map(|entry| entry.1).sum()
        };
        ends.into_iter()
            .find(|end| freed_by(*end) >= i128::from(units))
    }

    /// Corrects the charge of a start. Units that are not in its bucket stay charged.
    fn correct(&mut self, now: u64, [start, moved]: [u64; 2], old: (u64, u128), new: (u64, u128)) {
        let step = start / self.step();
        if self.ends(step) <= now {
            return;
        }
        let there = self.entries.iter().filter(|entry| entry.0 == step);
        let (units, variance) = there.fold((0, 0), |sum, entry| (sum.0 + entry.1, sum.1 + entry.2));
        let replace = |found: i128, old: i128, new: i128| {
            let found = found.min(old);
            [-found, (new - (old - found)).max(0)]
        };
        let units = replace(units, i128::from(old.0), i128::from(new.0));
        let variance = replace(variance, old.1 as i128, new.1 as i128);
        self.add(start, units[0], variance[0]);
        self.add(moved, units[1], variance[1]);
        self.sweep(now);
    }

    /// The same starts under another period, each dated as late as possible.
    fn with_period(&self, period: u64, latest: u64, delay: u64) -> Ledger {
        let mut other = Ledger::new(period);
        for (step, units, variance) in &self.entries {
            let end = (step + 1) * self.step() - 1;
            other.add(end.min(latest) + delay, *units, *variance);
        }
        other
    }
}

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
    ledger: Option<Ledger>,
    /// Units that may reach a bucket until these times.
    on_their_way: BTreeMap<u64, u64>,
    /// When it was taken for used up.
    filled_at: Option<u64>,
}

/// What an ask needs of a limit.
pub(super) struct Need {
    pub(super) cost: u64,
    pub(super) ahead: u64,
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
        let ledger = match limit.kind {
            Kind::Sliding => Some(Ledger::new(limit.per + margin)),
            Kind::Bucket => None,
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
            on_their_way: BTreeMap::new(),
            spent: -ns(31 * 24 * 3_600 * super::SECOND),
            deficits: Vec::new(),
            ledger,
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

    /// A bucket's burst, reduced by the margin.
    fn depth(&self) -> i128 {
        let burst = self.limit.burst.unwrap_or(self.limit.per);
        ns(burst.saturating_sub(self.margin))
    }

    /// The largest credit at a start, in nanoseconds. `waiting` is the horizon if other calls wait.
    fn credit(&self, largest_call: u64, waiting: Option<u64>) -> i128 {
        if self.limit.kind == Kind::Bucket {
            return self.depth();
        }
        let budget = self.limit.per > 3_600 * super::SECOND;
        let credit = match self.limit.burst {
            Some(burst) => ns(burst),
            None if budget => ns(self.limit.per),
            None => {
                let call = 10 * self.cap_time(largest_call);
                ns(self.limit.per / 10).max(call).min(ns(self.limit.per))
            }
        };
        match waiting {
            Some(horizon) if !budget => credit.min(4 * ns(horizon)),
            Some(_) | None => credit,
        }
    }

    pub(super) fn earliest(&self, now: u64, need: &Need) -> u64 {
        if need.cost == 0 && need.variance == 0 {
            return now;
        }
        match &self.ledger {
            Some(ledger) => {
                let paced = us(self.spent + self.cap_time(need.ahead));
                let paced = if need.newcomer { now } else { paced };
                now.max(paced).max(self.logged(now, need, ledger))
            }
            None => {
                // What exceeds the bucket's depth has to flow in first.
                let cost = self.cap_time(need.cost);
                let coming: u64 = self.on_their_way.values().sum();
                if let Some((&first, _)) = self.on_their_way.first_key_value()
                    && self.cap_time(coming) + cost > self.depth()
                {
                    return self.swept(first).earliest(now.max(first), need);
                }
                let beyond = (cost - self.depth()).max(0);
                let start = self.spent + self.cap_time(need.ahead + coming) + cost + beyond;
                now.max(us(start))
            }
        }
    }

    /// The first time at which the log has room for the call and what is ahead of it.
    fn logged(&self, now: u64, need: &Need, ledger: &Ledger) -> u64 {
        let cap = self.limit.cap.max(1);
        if need.lent > 0 && need.lent + need.cost.max(1) > cap {
            // Loans come back within two extensions at best.
            return self
                .logged(now, &Need { lent: 0, ..*need }, ledger)
                .max(now + 2 * super::SECOND);
        }
        let cap = cap - need.lent;
        let (used, variance) = ledger.sum(now);
        let deviation = (variance + need.variance).isqrt();
        let margin = (deviation * u128::from(need.sigmas_milli)).div_ceil(1_000);
        let margin = margin.min(u128::from(cap / 4)) as u64;
        // The safety margin never excludes a call that fits without it.
        let cost = need.cost.min(cap - margin);
        let room = need.room.min(cap / 4).min(cap.saturating_sub(need.cost));
        let total = cost + need.ahead + room;
        // Each full cap before the last part takes a period.
        let rounds = total.saturating_sub(1) / cap;
        let part = (total - rounds * cap + margin).min(cap);
        let over = (used + part).saturating_sub(cap);
        let fits = match over {
            0 => now,
            over => ledger.freed_at(over).unwrap_or(now),
        };
        fits + rounds * self.period()
    }

    /// From when on a start counts for the period with margin.
    fn date(&self, start: u64, window: Option<u64>) -> u64 {
        let window = window.filter(|_| self.limit.enforced_by == EnforcedBy::Provider);
        (start + window.unwrap_or(self.reply_window)).saturating_sub(self.reply_window)
    }

    /// When a slow caller's call has reached a bucket at the latest, in steps of 4 ms.
    fn arrives_by(&self, start: u64, window: Option<u64>) -> Option<u64> {
        let date = self.date(start, window);
        (self.ledger.is_none() && date > start).then_some(date.next_multiple_of(4_000))
    }

    fn send(&mut self, until: u64, units: u64) {
        *self.on_their_way.entry(until).or_default() += units;
        self.on_their_way.retain(|_, units| *units > 0);
    }

    /// Charges the calls that have reached a bucket by `until`.
    pub(super) fn arrive(&mut self, until: u64) {
        let last_date = self.last_date;
        for (at, units) in self.on_their_way.clone().range(..=until) {
            self.on_their_way.remove(at);
            self.charge(*at, None, *units, 0, 0, None);
        }
        self.last_date = last_date;
    }

    fn swept(&self, now: u64) -> Meter {
        let mut later = self.clone();
        later.sweep(now);
        later
    }

    pub(super) fn charge(
        &mut self,
        start: u64,
        window: Option<u64>,
        units: u64,
        variance: u128,
        largest_call: u64,
        waiting: Option<u64>,
    ) {
        if units == 0 && variance == 0 {
            return;
        }
        let date = self.date(start, window);
        self.last_date = self.last_date.max(date);
        if let Some(until) = self.arrives_by(start, window) {
            return self.send(until, units);
        }
        let credit = self.credit(largest_call, waiting);
        let floor = match (self.limit.kind, waiting.map(|_| window.unwrap_or(0))) {
            (Kind::Bucket, _) => ns(start) - credit,
            (Kind::Sliding, None) => ns(start) - credit,
            (Kind::Sliding, Some(window)) => {
                let slow = credit.max(ns(2 * window) / 3) + self.cap_time(units);
                ns(start) - slow.min(ns(self.limit.burst.unwrap_or(u64::MAX)))
            }
        };
        let last = self.deficits.last().map_or(0, |(start, _)| *start);
        let deficit = (self.spent - floor).max(0);
        if self.ledger.is_none() {
            self.deficits.push((start.max(last), deficit));
        }
        self.spent = self.spent.max(floor) + self.cap_time(units);
        if let Some(ledger) = &mut self.ledger {
            ledger.add(date, i128::from(units), variance as i128);
        }
    }

    /// Corrects the cost of a start. A bucket refunds no credit that later starts had no room for.
    pub(super) fn correct(
        &mut self,
        now: u64,
        start: u64,
        windows: [Option<u64>; 2],
        old: (u64, u128),
        new: (u64, u128),
    ) {
        let dates = windows.map(|window| self.date(start, window));
        if let Some(ledger) = &mut self.ledger {
            ledger.correct(now, dates, old, new);
        }
        let before = self.spent;
        let mut change = self.cap_time(new.0) - self.cap_time(old.0);
        let [due, known] = windows.map(|window| self.arrives_by(start, window));
        if let Some(due) = due.filter(|due| *due > now) {
            let there = self.on_their_way.remove(&due).unwrap_or(0);
            let found = there.min(old.0);
            let units = (new.0 + found).saturating_sub(old.0);
            self.send(due, there - found);
            self.send(known.unwrap_or(start), units.min(old.0));
            change = self.cap_time(units.saturating_sub(old.0));
        } else if change < 0 && self.ledger.is_none() {
            let start = due.unwrap_or(start);
            let later = self.deficits.iter().filter(|mark| mark.0 > start);
            let room = later.map(|mark| mark.1).min();
            change = change.max(room.map_or(change, |room| -room));
            for mark in self.deficits.iter_mut().filter(|mark| mark.0 > start) {
                mark.1 += change;
            }
        }
        self.spent += change;
        self.arrive(now);
        if new.0 > old.0 {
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
        self.arrive(now);
        if let Some(ledger) = &mut self.ledger {
            ledger.sweep(now);
        }
    }

    /// Units that count now.
    pub(super) fn used(&self, now: u64) -> u64 {
        match &self.ledger {
            Some(ledger) => ledger.sum(now).0,
            None => {
                let current = self.swept(now);
                let taken = (current.spent - (ns(now) - self.depth())).max(0);
                let units = taken * i128::from(self.limit.cap) / ns(self.period());
                (units + i128::from(current.on_their_way.values().sum::<u64>()))
                    .min(i128::from(self.limit.cap)) as u64
            }
        }
    }

    /// Takes over all use of a limit with the same kind and period. The new part of a raised sliding cap is credit.
    pub(super) fn continue_from(&mut self, latest: u64, other: &Meter) {
        self.ledger.clone_from(&other.ledger);
        self.last_date = other.last_date;
        self.spent = other.spent;
        self.deficits.clone_from(&other.deficits);
        self.filled_at = other.filled_at;
        self.forgive(ns(latest.max(self.last_date) + self.period()));
        if self.ledger.is_some() {
            self.spent -= self.cap_time(self.limit.cap.saturating_sub(other.limit.cap));
        }
    }

    /// Takes over another limit's starts, later by what their margin was longer. Returns that.
    fn take_ledger(&mut self, latest: u64, other: &Meter) -> u64 {
        let delay = match self.limit.enforced_by {
            EnforcedBy::Us => 0,
            EnforcedBy::Provider => {
                other.reply_window.saturating_sub(self.reply_window)
                    + other.spread.saturating_sub(self.spread)
            }
        };
        let latest = latest.max(other.last_date);
        self.last_date = self.last_date.max(latest + delay);
        if let (Some(_), Some(theirs)) = (&self.ledger, &other.ledger) {
            self.ledger = Some(theirs.with_period(self.period(), latest, delay));
            self.filled_at = other.filled_at;
        }
        delay
    }

    /// The same limit and use with the margin of another policy, and how much longer that use counts.
    pub(super) fn under(&self, policy: &Policy, latest: u64) -> (Meter, u64) {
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
        let delay = meter.take_ledger(latest, self);
        let longer = delay + meter.period() - self.period();
        (meter, longer)
    }

    /// Takes over the use that another limit of the dimension recorded.
    pub(super) fn inherit(&mut self, now: u64, latest: u64, other: &Meter) {
        self.take_ledger(latest, other);
        if self.ledger.is_none() && other.ledger.is_none() {
            // The same units are missing in both buckets, until this one is empty.
            let theirs = (other.spent + other.depth() - ns(now)).max(0);
            let by_cap =
                theirs * i128::from(other.limit.cap.max(1)) / i128::from(self.limit.cap.max(1));
            let missing = by_cap * i128::from(self.period()) / i128::from(other.period());
            let spent = (ns(now) - self.depth() + missing).min(ns(latest.max(other.last_date)));
            self.spent = self.spent.max(spent);
            self.deficits = vec![(latest, 0)];
            return;
        }
        if other.spent > self.spent {
            self.spent = other.spent;
            self.deficits.clone_from(&other.deficits);
        }
        self.forgive(ns(now + self.period()));
        if self.ledger.is_none() && other.ledger.is_some() {
            // What a log counts is missing in the bucket, however long ago it was, until that is empty.
            let missing = self.cap_time(other.used(now)).min(self.depth());
            self.spent = self.spent.max(ns(now) - self.depth() + missing);
        }
    }

    /// Counts as used up just now.
    pub(super) fn fill(&mut self, now: u64) {
        self.filled_at = Some(now);
        self.spent = self.spent.max(ns(now));
        self.refill(now);
    }

    /// What was taken for used up stays so under any cap.
    pub(super) fn refill(&mut self, now: u64) {
        if let (Some(ledger), Some(at)) = (&mut self.ledger, self.filled_at) {
            let left = self.limit.cap.saturating_sub(ledger.sum(now).0);
            ledger.add(at, i128::from(left), 0);
        }
    }

    /// Counts a whole cap of a shorter limit just before what that one knows.
    pub(super) fn lengthen(&mut self, now: u64, old: &Meter) {
        if let Some(ledger) = &mut self.ledger
            && old.limit.per < self.limit.per
            && now >= old.limit.per
        {
            ledger.add(now - old.limit.per, i128::from(old.limit.cap), 0);
        }
    }
}
