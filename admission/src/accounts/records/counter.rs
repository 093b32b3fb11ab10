//! Counts the use of one limit in one account.
//!
//! A target may have a million accounts, so a counter takes only a few machine words. It is not paced and has no
//! margin. It stores neither the account's cap nor what is the same for all accounts, such as the period: each method
//! gets these in a [`Gauge`].

use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::limits::{REFUND_WAIT, RETRY_IN_MIN};
use crate::types::time::Time;
use crate::{Micros, ScopedKind};

/// The number of time bins into which a sliding window's counter divides its period. The calls of a bin expire
/// together, so a call counts for at most one bin longer than the period.
const SLIDING_BINS: u64 = 16;
/// A call that waits for a slot (a unit of a limit on running calls) is told to ask again no sooner than the usual
/// duration of a call divided by this number.
const SLOT_POLLS: u64 = 32;

/// The inputs that a [`Counter`] needs in order to be read or changed, and does not store: the current time, the
/// account's cap and the limit's settings.
#[derive(Clone, Copy)]
pub(crate) struct Gauge {
    pub(crate) now: Time,
    pub(crate) cap: u64,
    /// The units that adjustments have added to the cap in the current fixed window.
    pub(crate) added: i64,
    /// The limit's period. For a limit on running calls, the time for which a call usually keeps its slot.
    pub(crate) per: Micros,
    /// The depth of a token bucket, as the time in which the cap refills it. The bucket holds `cap * depth / per`
    /// units.
    pub(crate) depth: Micros,
    /// The sequence number of the current fixed window; 0 for other kinds of limits.
    pub(crate) window: u64,
    /// When the current fixed window resets. `None` if that is unknown, or the limit has no fixed window.
    pub(crate) end: Option<Time>,
    /// When the current fixed window should end by the wall clock, which may be before it really resets. A call that
    /// may reach the provider at or after this time counts in the next window too. `None` if unknown, or there is no
    /// window.
    pub(crate) due: Option<Time>,
    /// False for credit, for which waiting longer brings no further caps.
    pub(crate) renews: bool,
}

impl Gauge {
    /// The cap with its additions, but at least 0.
    pub(crate) fn raised_cap(&self) -> u64 {
        self.cap.saturating_add_signed(self.added)
    }
}

/// The units for which a call needs room under one limit: its own cost, and that of the calls that wait ahead of it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Need {
    /// The call's own cost, in units.
    pub(crate) cost: u64,
    /// The total cost, in units, of the calls that wait ahead of this one.
    pub(crate) ahead: u64,
    /// The number of calls that wait ahead of this one.
    pub(crate) calls_ahead: u64,
}

/// How much one account, such as a tenant's, has used of one limit. There is one variant for each [`ScopedKind`].
#[derive(Clone, Debug)]
pub(crate) enum Counter {
    /// A sliding window, divided into time bins. Each entry has the latest start of a call in one bin and the bin's
    /// total units, oldest bin first.
    Sliding(Vec<(Time, u64)>),
    Bucket(Bucket),
    Fixed(Tally),
    /// A limit on running calls: the number of its units, called slots, that calls hold now.
    Slots(u64),
}

/// A token bucket, stored as the time at which it will be full again. That time is exactly `full_at` plus `rest / rate`
/// microseconds, so rounding loses no units.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bucket {
    full_at: Time,
    rest: u64,
    /// The bucket's refill rate in units per period. Each charge sets it to the cap, or higher if the bucket is deep in
    /// debt. After a change of the cap, the missing units stay missing, and the new rate applies from the next charge
    /// on.
    rate: u64,
    /// The total time by which refunds and rate changes have ever moved `full_at`, when the bucket is full again,
    /// earlier. A later refund uses it to tell how much of its charge is still missing from the bucket.
    given_back: Micros,
}

/// How much one account has used of a fixed-window limit since the last reset.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// The sequence number of the fixed window whose use this tally holds.
    window: u64,
    used: u64,
    /// The part of the `used` units whose calls may reach the provider only after the window's reset, and which
    /// therefore counts in the next window too.
    carried: u64,
    /// The part of the `used` units that may still be refunded: what running calls were charged above their lowest
    /// possible cost.
    refundable: u64,
    /// With an overdraft, the largest part of `refundable` that one running call is known to have. That call may overdraw the
    /// limit, so this part keeps out no call that fits without it. It is 0 after the end of a call with such a part.
    overdraft: u64,
}

/// Methods that read a counter.
impl Counter {
    pub(crate) fn empty(kind: ScopedKind) -> Counter {
        match kind {
            ScopedKind::Sliding => Counter::Sliding(Vec::new()),
            ScopedKind::Bucket => Counter::Bucket(Bucket::default()),
            ScopedKind::Fixed => Counter::Fixed(Tally::default()),
            ScopedKind::Slots => Counter::Slots(0),
        }
    }

    pub(crate) fn kind(&self) -> ScopedKind {
        match self {
            Counter::Sliding(_) => ScopedKind::Sliding,
            Counter::Bucket(_) => ScopedKind::Bucket,
            Counter::Fixed(_) => ScopedKind::Fixed,
            Counter::Slots(_) => ScopedKind::Slots,
        }
    }

    /// The units that count against the cap at `gauge.now`.
    pub(crate) fn used(&self, gauge: &Gauge) -> u64 {
        match self {
            Counter::Sliding(bins) => {
                counting(bins, gauge).fold(0, |sum, (_, units)| sum.saturating_add(units))
            }
            Counter::Bucket(bucket) => divided_up(bucket.owed(gauge.now), gauge.per),
            Counter::Fixed(tally) => tally.within(gauge.window).used,
            Counter::Slots(held) => *held,
        }
    }

    /// The part of the use that running calls may get refunded. Only a fixed window knows it.
    pub(crate) fn refundable(&self, gauge: &Gauge) -> u64 {
        match self {
            Counter::Fixed(tally) => tally.within(gauge.window).refundable,
            Counter::Sliding(_) | Counter::Bucket(_) | Counter::Slots(_) => 0,
        }
    }

    /// True if a call and those ahead of it fit wholly, unless the one call that may overdraw the limit does so.
    pub(crate) fn fits_beside_overdraft(&self, gauge: &Gauge, need: Need) -> bool {
        let Counter::Fixed(tally) = self else {
            return false;
        };
        let tally = tally.within(gauge.window);
        let others = tally.used.saturating_sub(tally.overdraft);
        others.saturating_add(need.cost).saturating_add(need.ahead) <= gauge.raised_cap()
    }

    /// When all use that the counter has now will have expired; for a fixed window, its next reset. `None` for a limit
    /// on running calls, and for a fixed window whose end is unknown.
    pub(crate) fn resets_at(&self, gauge: &Gauge) -> Option<Time> {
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

    /// The earliest time, from `gauge.now` on, at which the counter has room for a call and the calls ahead of it. If
    /// the room depends on running calls, which may free a slot or get a refund, it is only an estimate of when to ask
    /// again.
    pub(crate) fn earliest(&self, gauge: &Gauge, need: Need) -> Time {
        let Gauge { now, cap, per, .. } = *gauge;
        let units = need.cost.saturating_add(need.ahead);
        let missing =
            || (self.used(gauge).saturating_add(units)).saturating_sub(gauge.raised_cap());
        // If more than one cap of units is needed, each further cap adds a whole period to the wait.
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
                let later = if gauge.renews { later } else { 0 };
                // Spread out the waiting callers. If all came back exactly at the reset, they would only defer each
                // other.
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
                // On average a slot becomes free every `per / cap`. The caller comes back three quarters of that early,
                // because an early ask costs less than an idle slot.
                let quarters = missing().saturating_mul(4).saturating_sub(3);
                let wait = divided_up(product(quarters, per), cap.saturating_mul(4));
                now.after(wait.max(per / SLOT_POLLS).max(RETRY_IN_MIN))
            }
        }
    }
}

/// Methods that change a counter.
impl Counter {
    /// Charges `units` for a call that starts at `at` and may reach the provider as late as `latest`. A fixed window
    /// counts it in the next window too if `latest >= gauge.due`. Returns a mark to pass to [`Counter::correct`].
    pub(crate) fn charge(&mut self, gauge: &Gauge, (at, latest): (Time, Time), units: u64) -> u64 {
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

    /// Applies `change` to a fixed window's sum of the units that running calls may get refunded. `mark` is what
    /// [`Counter::charge`] returned. Does nothing if that charge was made in another window, or for other kinds of
    /// counters.
    pub(crate) fn change_refundable(&mut self, mark: u64, change: impl Fn(u64) -> u64) {
        if let Counter::Fixed(tally) = self
            && tally.window == mark / 2
        {
            tally.refundable = change(tally.refundable);
        }
    }

    /// Like [`Counter::change_refundable`], for the part of the call that may overdraw the limit. Returns whether that has changed.
    pub(crate) fn change_overdraft(&mut self, mark: u64, change: impl Fn(u64) -> u64) -> bool {
        match self {
            Counter::Fixed(tally) if tally.window == mark / 2 => {
                let new = change(tally.overdraft);
                std::mem::replace(&mut tally.overdraft, new) != new
            }
            Counter::Fixed(_) | Counter::Sliding(_) | Counter::Bucket(_) | Counter::Slots(_) => {
                false
            }
        }
    }

    /// Replaces the `old` units of a charge by `new` ones, as far as the charge still counts. `at` is the call's start,
    /// and `mark` is what [`Counter::charge`] returned.
    pub(crate) fn correct(&mut self, gauge: &Gauge, (at, mark): (Time, u64), old: u64, new: u64) {
        let replace = |used: u64| used.saturating_add(new).saturating_sub(old);
        match self {
            Counter::Sliding(bins) => change_bin(bins, gauge, at, replace),
            Counter::Bucket(bucket) if new >= old => {
                bucket.take(gauge, gauge.now, new.saturating_sub(old))
            }
            Counter::Bucket(bucket) => {
                // Refund only units that the bucket has lacked ever since the call's start. Others would have
                // overflowed if the call had never been charged. That amount is at least the call's own units less the
                // refill since, and at least what the bucket lacked after the charge, less all refills and refunds
                // since.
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

/// The time bins of a sliding counter that have not expired at `gauge.now`. It takes each bin as its latest start and
/// its units, and yields it as its time of expiry and its units.
fn counting(bins: &[(Time, u64)], gauge: &Gauge) -> impl Iterator<Item = (Time, u64)> {
    let bins = bins
        .iter()
        .map(|(latest, units)| (latest.after(gauge.per), *units));
    bins.filter(|(until, _)| *until > gauge.now)
}

/// Applies `change` to the units in a sliding counter's time bin for a call that starts `at`, and creates the bin if
/// needed. A start that has expired changes nothing. Then drops the bins that are empty or have expired.
fn change_bin(bins: &mut Vec<(Time, u64)>, gauge: &Gauge, at: Time, change: impl Fn(u64) -> u64) {
    let width = gauge.per.div_ceil(SLIDING_BINS);
    let number = |at: Time| at.since(Time::ZERO).checked_div(width);
    // Skip a start that has expired. Its bin may live on for later starts, whose units must not be changed in its
    // place.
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
    /// How much the bucket lacks of being full at this time, in units multiplied by the period in microseconds.
    fn owed(&self, at: Time) -> u128 {
        if self.full_at < at {
            return 0;
        }
        product(self.full_at.since(at), self.rate).saturating_add(u128::from(self.rest))
    }

    /// The time until the bucket has enough units for a call and the calls ahead of it.
    fn wait(&self, gauge: &Gauge, need: Need) -> Micros {
        let (owed, depth) = (self.owed(gauge.now), product(gauge.cap, gauge.depth));
        let missing = |units| {
            owed.saturating_add(product(units, gauge.per))
                .saturating_sub(depth)
        };
        let all = missing(need.cost.saturating_add(need.ahead));
        // Until the next charge, the bucket refills at the rate of the last charge, even if the cap has changed since.
        let first = if self.rate == gauge.cap {
            0
        } else {
            missing(need.cost).min(owed)
        };
        divided_up(first, self.rate)
            .saturating_add(divided_up(all.saturating_sub(first), gauge.cap))
    }

    /// Sets the bucket to lack `owed` of being full at the time `at`, in units multiplied by the period in
    /// microseconds, and to refill at `rate` units a period, or at least 1.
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

    /// Takes `units` out of the bucket at the time `at`, which may leave it in debt. If refilling would take longer
    /// than a period plus the bucket's depth, the rate is raised above the cap: one wrong cost must not close an
    /// account for days.
    fn take(&mut self, gauge: &Gauge, at: Time, units: u64) {
        let owed = self.owed(at).saturating_add(product(units, gauge.per));
        // The debt of granted calls is always repaid within `span`, even for those that start later, so only an
        // overdraft raises the rate. The rate is rounded down so that an overdraft takes at least as long to repay.
        // Otherwise it would make room sooner than the granted calls allow.
        let span = gauge.per.saturating_add(gauge.depth);
        let least = narrow(owed.checked_div(span.into()).unwrap_or(0));
        self.owe(at, owed, gauge.cap.max(least));
    }
}

impl Tally {
    /// This use as it stands in the fixed window with the sequence number `window`, which is its own or a later one.
    /// The next window begins with the `carried` units, which count in both, and any later one begins empty.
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

    /// Advances to the current fixed window, and applies `change` to its use and to the use carried into the next, as
    /// far as a charge counts in them. The charge's `mark` is twice the number of its window, plus 1 if it counts in
    /// the next too.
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

pub(crate) fn product(one: u64, other: u64) -> u128 {
    u128::from(one).saturating_mul(other.into())
}

/// Divides `value` by `by`, rounds up, and saturates at `u64::MAX`. A divisor of 0 counts as 1.
pub(crate) fn divided_up(value: u128, by: u64) -> u64 {
    // Divide in 64 bits where the value fits, because that is one instruction and 128-bit division is slow.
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
    refundable; V6: overdraft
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
