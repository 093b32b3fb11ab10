//! The use of one limit in one account.
//!
//! A target may have a million accounts, so a counter is a few words. It is not paced and has no margin. All that is the
//! same for every account, and the account's cap, comes with each call in a [`Gauge`].

use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::limits::{REFUND_WAIT, RETRY_IN_MIN};
use crate::types::time::Time;
use crate::{Micros, ScopedKind};

/// Bins of a sliding counter in one period. A start counts for at most one bin too long.
const SLIDING_BINS: u64 = 16;
/// A call that waits for slots asks again after this part of the usual holding time at the soonest.
const SLOT_POLLS: u64 = 32;

/// What a counter is read against.
#[derive(Clone, Copy)]
pub(super) struct Gauge {
    pub(super) now: Time,
    pub(super) cap: u64,
    /// The period. For slots, how long calls usually keep theirs.
    pub(super) per: Micros,
    /// The depth of a bucket, as a part of the period.
    pub(super) depth: Micros,
    /// The number of the current fixed window.
    pub(super) window: u64,
    /// When that ends, if it is known.
    pub(super) end: Option<Time>,
    /// When it ends by the wall clock. What may arrive from then on counts in the next window too.
    pub(super) due: Option<Time>,
}

/// What a call needs of a counter, in units.
#[derive(Clone, Copy, Default)]
pub(super) struct Need {
    pub(super) cost: u64,
    pub(super) ahead: u64,
    /// Number of the calls ahead.
    pub(super) calls_ahead: u64,
}

/// A record of use, with one variant for each [`ScopedKind`].
#[derive(Clone, Debug)]
pub(super) enum Counter {
    /// The latest start and the units of each bin that still counts, oldest first.
    Sliding(Vec<(Time, u64)>),
    Bucket(Bucket),
    Fixed(Tally),
    /// The units that running calls have.
    Slots(u64),
}

/// A token bucket, as the time at which it is full again. That is exact: `full_at` and `rest / rate` microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bucket {
    full_at: Time,
    rest: u64,
    /// The cap when it was last charged. A new cap keeps what is owed, and refills from the next charge on.
    rate: u64,
    /// By how much `full_at` has been brought forward, in all.
    given_back: Micros,
}

/// The use of a fixed window.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    window: u64,
    used: u64,
    /// The part of it that may arrive after the reset, and so counts in the next window too.
    carried: u64,
    /// The part of it by which running calls were charged above their least cost, and which their releases may refund.
    refundable: u64,
}

/// Questions.
impl Counter {
    pub(super) fn empty(kind: ScopedKind) -> Counter {
        match kind {
            ScopedKind::Sliding => Counter::Sliding(Vec::new()),
            ScopedKind::Bucket => Counter::Bucket(Bucket::default()),
            ScopedKind::Fixed => Counter::Fixed(Tally::default()),
            ScopedKind::Slots => Counter::Slots(0),
        }
    }

    pub(super) fn kind(&self) -> ScopedKind {
        match self {
            Counter::Sliding(_) => ScopedKind::Sliding,
            Counter::Bucket(_) => ScopedKind::Bucket,
            Counter::Fixed(_) => ScopedKind::Fixed,
            Counter::Slots(_) => ScopedKind::Slots,
        }
    }

    /// Units that count against the cap now.
    pub(super) fn used(&self, gauge: &Gauge) -> u64 {
        match self {
            Counter::Sliding(bins) => {
                counting(bins, gauge).fold(0, |sum, (_, units)| sum.saturating_add(units))
            }
            Counter::Bucket(bucket) => divided_up(bucket.owed(gauge.now), gauge.per),
            Counter::Fixed(tally) => tally.within(gauge.window).used,
            Counter::Slots(held) => *held,
        }
    }

    /// When the present use has expired; `None` if that is unknown.
    pub(super) fn resets_at(&self, gauge: &Gauge) -> Option<Time> {
        match self {
            Counter::Sliding(bins) => Some(
                counting(bins, gauge)
                    .last()
                    .map_or(gauge.now, |(until, _)| until),
            ),
            Counter::Bucket(bucket) => Some(bucket.full_at.after(bucket.rest.min(1))),
            Counter::Fixed(_) => gauge.end,
            Counter::Slots(_) => None,
        }
    }

    /// The first time from now on at which a cost fits behind those ahead. For slots, and where a refund would do,
    /// a later time is a guess.
    pub(super) fn earliest(&self, gauge: &Gauge, need: Need) -> Time {
        let Gauge { now, cap, per, .. } = *gauge;
        let units = need.cost.saturating_add(need.ahead);
        let missing = || self.used(gauge).saturating_add(units).saturating_sub(cap);
        // Each full cap that is needed beyond the first takes a period.
        let periods = |units: u64| units.saturating_sub(1).checked_div(cap).unwrap_or(0);
        match self {
            Counter::Sliding(bins) => {
                let mut over = missing().saturating_sub(periods(units).saturating_mul(cap));
                let mut fits = now;
                for (until, units) in counting(bins, gauge) {
                    if over > 0 {
                        (fits, over) = (until, over.saturating_sub(units));
                    }
                }
                fits.after(periods(units).saturating_mul(per))
            }
            Counter::Bucket(bucket) => now.after(bucket.wait(gauge, need)),
            Counter::Fixed(_) | Counter::Slots(_) if missing() == 0 => now,
            Counter::Fixed(tally) => {
                let tally = tally.within(gauge.window);
                let later = periods(tally.carried.saturating_add(units));
                // Callers that all returned at the reset would only defer each other.
                let stagger = need.calls_ahead.saturating_mul(RETRY_IN_MIN);
                let reset = gauge
                    .end
                    .unwrap_or(now.after(per))
                    .after(later.saturating_mul(per))
                    .after(stagger);
                if missing() <= tally.refundable {
                    reset.min(now.after(REFUND_WAIT))
                } else {
                    reset
                }
            }
            Counter::Slots(_) => {
                // A slot becomes free every `per / cap`. Asking a little early loses less than leaving one idle.
                let quarters = missing().saturating_mul(4).saturating_sub(3);
                let wait = divided_up(product(quarters, per), cap.saturating_mul(4));
                now.after(wait.max(per / SLOT_POLLS).max(RETRY_IN_MIN))
            }
        }
    }
}

/// Changes of the use.
impl Counter {
    /// Charges a call that starts `at` that time, and may arrive until `latest`. Returns the mark by which
    /// [`Counter::correct`] finds the charge again.
    pub(super) fn charge(&mut self, gauge: &Gauge, (at, latest): (Time, Time), units: u64) -> u64 {
        match self {
            Counter::Sliding(bins) => {
                change_bin(bins, gauge, at, |used| used.saturating_add(units));
                0
            }
            Counter::Bucket(bucket) => {
                bucket.take(gauge, at.max(gauge.now), units);
                bucket.full_at.after(bucket.given_back).since(Time::ZERO)
            }
            Counter::Fixed(tally) => {
                let is_carried = gauge.due.is_some_and(|due| latest >= due);
                let mark = gauge
                    .window
                    .saturating_mul(2)
                    .saturating_add(u64::from(is_carried));
                tally.change(gauge, mark, |used| used.saturating_add(units));
                mark
            }
            Counter::Slots(held) => {
                *held = held.saturating_add(units);
                0
            }
        }
    }

    /// Changes what may be refunded of the charge with this mark, if that was made in the present fixed window.
    pub(super) fn change_refundable(&mut self, mark: u64, change: impl Fn(u64) -> u64) {
        if let Counter::Fixed(tally) = self
            && tally.window == mark / 2
        {
            tally.refundable = change(tally.refundable);
        }
    }

    /// Replaces the `old` units of a start by `new` ones, as far as that start still counts.
    pub(super) fn correct(&mut self, gauge: &Gauge, (at, mark): (Time, u64), old: u64, new: u64) {
        let replace = |used: u64| used.saturating_add(new).saturating_sub(old);
        match self {
            Counter::Sliding(bins) => change_bin(bins, gauge, at, replace),
            Counter::Bucket(bucket) if new >= old => {
                bucket.take(gauge, gauge.now, new.saturating_sub(old))
            }
            Counter::Bucket(bucket) => {
                // What it has lacked all the time since that start cannot have overflowed. That is at least what is
                // left of the call's own units, and what it lacked then, less all that has come back since.
                let refilled = product(gauge.now.since(at), bucket.rate);
                let own = product(old, gauge.per).saturating_sub(refilled);
                let full_at = Time::ZERO.after(mark).before(bucket.given_back);
                let lacked = product(full_at.since(gauge.now), bucket.rate).max(own);
                let refund = product(old.saturating_sub(new), gauge.per).min(lacked);
                bucket.owe(
                    gauge.now,
                    bucket.owed(gauge.now).saturating_sub(refund),
                    bucket.rate,
                );
            }
            Counter::Fixed(tally) => tally.change(gauge, mark, replace),
            Counter::Slots(held) => *held = replace(*held),
        }
    }
}

/// The bins that count now, each with the time until which it does.
fn counting(bins: &[(Time, u64)], gauge: &Gauge) -> impl Iterator<Item = (Time, u64)> {
    let bins = bins
        .iter()
        .map(|(latest, units)| (latest.after(gauge.per), *units));
    bins.filter(|(until, _)| *until > gauge.now)
}

/// Changes the units in the bin of a start, and drops the bins that no longer count.
fn change_bin(bins: &mut Vec<(Time, u64)>, gauge: &Gauge, at: Time, change: impl Fn(u64) -> u64) {
    let width = gauge.per.div_ceil(SLIDING_BINS);
    let number = |at: Time| at.since(Time::ZERO).checked_div(width);
    // A start that no longer counts may share its bin with later ones, whose units are not its own.
    if at.after(gauge.per) > gauge.now {
        let index = bins.partition_point(|(latest, _)| number(*latest) < number(at));
        match bins
            .get_mut(index)
            .filter(|(latest, _)| number(*latest) == number(at))
        {
            Some((latest, units)) => (*latest, *units) = (at.max(*latest), change(*units)),
            None => {
                bins.reserve_exact(1);
                bins.insert(index, (at, change(0)));
            }
        }
    }
    bins.retain(|(latest, units)| *units > 0 && latest.after(gauge.per) > gauge.now);
}

impl Bucket {
    /// What it lacks at a time, in units times the period.
    fn owed(&self, at: Time) -> u128 {
        if self.full_at < at {
            return 0;
        }
        product(self.full_at.since(at), self.rate).saturating_add(u128::from(self.rest))
    }

    /// The time until a cost fits behind those ahead.
    fn wait(&self, gauge: &Gauge, need: Need) -> Micros {
        let (owed, depth) = (self.owed(gauge.now), product(gauge.cap, gauge.depth));
        let missing = |units| {
            owed.saturating_add(product(units, gauge.per))
                .saturating_sub(depth)
        };
        let all = missing(need.cost.saturating_add(need.ahead));
        // Until the next charge it refills at the rate of the last, whatever the cap is now.
        let first = if self.rate == gauge.cap {
            0
        } else {
            missing(need.cost).min(owed)
        };
        divided_up(first, self.rate)
            .saturating_add(divided_up(all.saturating_sub(first), gauge.cap))
    }

    fn owe(&mut self, at: Time, owed: u128, rate: u64) {
        let rate = rate.max(1);
        let whole = owed.checked_div(rate.into()).unwrap_or(0);
        let rest = owed.saturating_sub(whole.saturating_mul(rate.into()));
        let full_at = at.after(narrow(whole));
        *self = Bucket {
            full_at,
            given_back: self.given_back.saturating_add(self.full_at.since(full_at)),
            rest: narrow(rest),
            rate,
        };
    }

    /// Takes units out. A debt of more than about two periods refills faster than the cap: one wrong number must not
    /// close an account for days.
    fn take(&mut self, gauge: &Gauge, at: Time, units: u64) {
        let owed = self.owed(at).saturating_add(product(units, gauge.per));
        // Granted calls alone are paid for within this time, also those that start later. The rate is rounded down to
        // take at least as long, or overdrawing would make room sooner than they allow.
        let span = gauge.per.saturating_add(gauge.depth);
        let least = narrow(owed.checked_div(span.into()).unwrap_or(0));
        self.owe(at, owed, gauge.cap.max(least));
    }
}

impl Tally {
    /// The same use as of a later window.
    fn within(self, window: u64) -> Tally {
        match window.saturating_sub(self.window) {
            0 => self,
            1 => Tally {
                window,
                used: self.carried,
                ..Tally::default()
            },
            2.. => Tally {
                window,
                ..Tally::default()
            },
        }
    }

    /// Changes the use of the windows that a `mark` stands for: twice the number of one, plus 1 for the next one too.
    fn change(&mut self, gauge: &Gauge, mark: u64, change: impl Fn(u64) -> u64) {
        *self = self.within(gauge.window);
        let (first, last) = (mark / 2, mark.div_ceil(2));
        if (first..=last).contains(&self.window) {
            self.used = change(self.used);
        }
        if last > self.window {
            self.carried = change(self.carried);
        }
    }
}

pub(super) fn product(one: u64, other: u64) -> u128 {
    u128::from(one).saturating_mul(other.into())
}

/// The quotient, rounded up. A divisor of 0 counts as 1.
pub(super) fn divided_up(value: u128, by: u64) -> u64 {
    // Fast path: 64-bit division is one instruction.
    match u64::try_from(value) {
        Ok(value) => value.div_ceil(by.max(1)),
        Err(_) => narrow(value.div_ceil(by.max(1).into())),
    }
}

fn narrow(value: u128) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

canonical!(Bucket {
    full_at,
    rest,
    rate,
    given_back
});
canonical!(Tally {
    window,
    used,
    carried,
    refundable
});

impl Canonical for Counter {
    fn put(&self, out: &mut Writer) {
        self.kind().put(out);
        match self {
            Counter::Sliding(bins) => bins.put(out),
            Counter::Bucket(bucket) => bucket.put(out),
            Counter::Fixed(tally) => tally.put(out),
            Counter::Slots(held) => held.put(out),
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match ScopedKind::take(from)? {
            ScopedKind::Sliding => Canonical::take(from).map(Counter::Sliding),
            ScopedKind::Bucket => Canonical::take(from).map(Counter::Bucket),
            ScopedKind::Fixed => Canonical::take(from).map(Counter::Fixed),
            ScopedKind::Slots => Canonical::take(from).map(Counter::Slots),
        }
    }
}
