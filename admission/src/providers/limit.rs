//! One limit of a provider account: its meter, and how its cap and its pace follow from the policy, the responses and
//! the search.

use super::backoff::Backoff;
use super::history::History;
use super::reported::{BucketWatch, Reported, outside_use};
use super::reporters::Reporters;
use super::scaled;
use super::search::{STEPS_PER_PERIOD, Search};
use super::setup::Setup;
use crate::encoding::codec::{canonical, canonical_tags};
use crate::invariant::{Checked, ensure};
use crate::limits::{
    PACED_PERIOD_MAX, PERIOD_MAX, PERIOD_MIN, QUICK_REQUESTS_PER_SECOND, SHARE_MAX,
    START_REQUESTS_PER_SECOND, START_UNITS_PER_SECOND, UNITS_MAX,
};
use crate::meters::{Dimensions, SharedMeter};
use crate::types::time::Time;
use crate::{
    Bound, DimensionName, InitialUse, Limit, Micros, Policy, ProviderCounts, ProviderLimit,
    ProviderWindow, Reading, Rules,
};

pub(super) const SECOND: Micros = 1_000_000;
/// Use is far below a cap if less than the cap divided by this number was served in the last period. A 429 is then
/// probably about something else, so it lowers the cap more cautiously.
const FAR_BELOW_PART: u64 = 4;
/// Use that stays below a cap by more than the cap divided by this number has not caused a 429. The search overshoots a
/// provider's limit by less.
const CLEARED_PART: u64 = 4;

/// One rate limit of a provider for one model, whose cap follows the provider's responses: its settings, its use, the
/// size that the provider reports, and the cap that was found by trial.
#[derive(Debug)]
pub(super) struct Followed {
    /// The limit's id. It is unique within the account, and a limit that is added later has a higher one.
    pub(super) id: u64,
    /// The limit's name, dimension and period, with any caps and other settings that the policy gives it.
    pub(super) known: ProviderLimit,
    pub(super) origin: Origin,
    /// The position of the limit's dimension (such as tokens) among the policy's dimensions, and so in each array of
    /// costs.
    pub(super) index: usize,
    /// How the provider counts this limit according to the last response that described it: its kind of window, and
    /// whether it counts what calls use or what they reserve.
    pub(super) read_as: (ProviderWindow, ProviderCounts),
    /// True if the limit's period is a guess: a response gave only the time until a reset, and the period is at least
    /// that long.
    pub(super) is_guessed: bool,
    pub(super) meter: SharedMeter,
    pub(super) history: History,
    pub(super) reported: Reported,
    pub(super) search: Search,
    /// True if the cap that was found by trial is below its [ceiling](Followed::ceiling), which the policy or the
    /// provider's reported limit sets, so that it may still rise.
    pub(super) is_below_ceiling: bool,
    /// The time until which this limit was last known to delay the next call longer than the account's other limits do.
    pub(super) binds_until: Time,
    pub(super) bucket: BucketWatch,
}

/// Why a provider account has a certain limit: the policy names it, every account gets it, or a response described it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The policy names the limit.
    Policy,
    /// Most providers have such a limit (requests or tokens per minute), so every account gets it. Its use has to be
    /// counted from the beginning, so that a later 429 can be turned into a cap.
    Usual,
    /// The limit is known only because a provider's response described it.
    Reading,
}

/// What a provider's limit needs to compute its cap and its pace: the policy's settings, the workers' latest responses,
/// and the slowdown for overload.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) setup: &'a Setup,
    pub(super) reporters: &'a Reporters,
    pub(super) backoff: &'a Backoff,
}

/// The time since a provider account was last brought up to date, with the facts that decide whether its caps may rise:
/// when calls waited, whether the provider is healthy, and whether it reports limits.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    pub(super) from: Time,
    pub(super) to: Time,
    /// When a call last had to wait for the account.
    pub(super) wanted_at: Time,
    /// True if the account is not down, paused (on hold) or slowed down for the provider's overload. Only then are its
    /// caps raised by trial.
    pub(super) is_healthy: bool,
    /// True if the provider's responses report the size of at least one of the account's limits.
    pub(super) has_reports: bool,
}

canonical!(Followed {
    id,
    known,
    origin,
    index,
    read_as,
    is_guessed,
    meter,
    history,
    reported,
    search,
    is_below_ceiling,
    binds_until; V5: bucket
});
canonical_tags!(Origin, "an origin of a limit" { Policy = 0, Usual = 1, Reading = 2 });
canonical_tags!(ProviderWindow, "a provider's window" { Sliding = 0, Bucket = 1, Fixed = 2 });
canonical_tags!(ProviderCounts, "what a provider counts" { Use = 0, Reservation = 1 });

impl Interval {
    /// The number of multiples of `every` that lie after `from` and up to `to`: how often a timer with that period
    /// would have fired in the interval.
    pub(super) fn ticks(&self, every: Micros) -> u64 {
        let number = |at: Time| at.since(Time::ZERO).checked_div(every).unwrap_or(0);
        number(self.to).saturating_sub(number(self.from))
    }
}

/// The cap with which a provider's limit begins, before responses raise or lower it: the policy's `start_cap`, or else
/// its `cap`, or else a cautious default.
pub(super) fn start_cap(known: &ProviderLimit) -> u64 {
    let typed = known.start_cap.or(known.cap);
    typed.unwrap_or_else(|| cautious_cap(known))
}

/// The cap with which one of the limits begins that every account has; `None` if it has none at first.
pub(super) fn usual_start_cap(known: &ProviderLimit, rules: Rules) -> Option<u64> {
    match (known.dimension.as_str(), rules.starts_quickly()) {
        (DimensionName::REQUESTS, true) => {
            Some(scaled(QUICK_REQUESTS_PER_SECOND, known.per, SECOND))
        }
        (DimensionName::REQUESTS | DimensionName::TOKENS, false) => Some(cautious_cap(known)),
        _ => None,
    }
}

/// A cap for the limit's period that is so low that nearly every provider allows it: [`START_REQUESTS_PER_SECOND`] for
/// requests, and [`START_UNITS_PER_SECOND`] for anything else.
fn cautious_cap(known: &ProviderLimit) -> u64 {
    let each_second = match known.dimension.as_str() {
        DimensionName::REQUESTS => START_REQUESTS_PER_SECOND,
        _ => START_UNITS_PER_SECOND,
    };
    scaled(each_second, known.per, SECOND)
}

/// Methods that read a limit.
impl Followed {
    /// The kind of window with which the provider counts this limit, by the policy or else by the last response. A
    /// bucket with a period above [`PACED_PERIOD_MAX`] is treated as a sliding window. Weir does not pace such a limit,
    /// so its own calls can drain the bucket, which must not be taken for use by others.
    pub(super) fn window(&self) -> ProviderWindow {
        match self.known.window.unwrap_or(self.read_as.0) {
            ProviderWindow::Bucket if self.known.per > PACED_PERIOD_MAX => ProviderWindow::Sliding,
            window @ (ProviderWindow::Sliding | ProviderWindow::Bucket | ProviderWindow::Fixed) => {
                window
            }
        }
    }

    pub(super) fn counts_reservations(&self) -> bool {
        self.known.provider_counts.unwrap_or(self.read_as.1) == ProviderCounts::Reservation
    }

    /// True if the limit is known only from responses: the policy does not name it, and it is not one of the per-minute
    /// limits that every provider account gets.
    pub(super) fn is_learned(&self) -> bool {
        self.origin == Origin::Reading
    }

    /// True while the limit has no cap at all, and so only counts use.
    pub(super) fn is_open(&self) -> bool {
        self.search.found >= UNITS_MAX
    }

    /// True if a 429 has lowered the cap before, and the last period's use stayed so far below it that a new 429 has
    /// another cause.
    pub(super) fn is_cleared(&self, now: Time) -> bool {
        let (per, found) = (self.known.per, self.search.found);
        let served = self.history.between(per, now.before(per), now);
        self.search.was_cut() && served < found.saturating_sub(found / CLEARED_PART)
    }

    /// True if the last period's use was more than nearly every provider allows, and so may have caused a 429.
    pub(super) fn is_suspect(&self, now: Time) -> bool {
        let per = self.known.per;
        self.history.between(per, now.before(per), now) > cautious_cap(&self.known)
    }

    fn floor(&self) -> u64 {
        let floor = self.known.min_cap.unwrap_or(1);
        floor.min(self.known.cap.unwrap_or(UNITS_MAX))
    }

    /// The largest cost that this limit can ever admit: the lower of the policy's cap and the reported limit, but at
    /// least `min_cap`. A call within that, but above the cap found so far, waits until nothing else counts in the
    /// limit.
    pub(super) fn largest_fitting(&self) -> u64 {
        let bounds = self.known.cap.into_iter().chain(self.reported.limit);
        bounds.fold(UNITS_MAX, u64::min).max(self.floor())
    }

    /// The highest value to which the cap may rise, and what sets it. That is the lower of the policy's cap and the
    /// target's `share` of the limit that the provider reports, but at least `min_cap`. With neither, it is
    /// [`UNITS_MAX`].
    pub(super) fn ceiling(&self, setup: &Setup) -> (u64, Bound) {
        let typed = self.known.cap.unwrap_or(UNITS_MAX);
        let share = |limit| scaled(limit, setup.share, SHARE_MAX.into());
        match self.reported.limit.map(share) {
            Some(reported) if reported < self.floor() => (self.floor(), Bound::Policy),
            Some(reported) if reported <= typed => (reported, Bound::Reported),
            Some(_) | None => (typed, Bound::Policy),
        }
    }

    /// Computes the limit's cap, which bounds the use in any window of one period, and its pace, which spaces the
    /// starts. Both are in units per period, and at least `min_cap` or 1. The third value says what sets the pace: the
    /// policy, the reported limit, the search by trial, use by others, or the backoff.
    pub(super) fn rates(&self, context: Context<'_>) -> (u64, u64, Bound) {
        let (found, (ceiling, bound)) = (self.search.found, self.ceiling(context.setup));
        let room = self.reported.room(self.window()).filter(|it| *it < found);
        let (pace, bound) = match room {
            Some(room) => (room, Bound::Outside),
            None if found < ceiling => (found, Bound::Search),
            None => (found, bound),
        };
        // For a bucket, outside use lowers only the pace and not the cap, because our earlier use says nothing about
        // what the bucket holds now.
        let cap = match self.window() {
            ProviderWindow::Bucket => found,
            ProviderWindow::Sliding | ProviderWindow::Fixed => pace,
        };
        let (pace, bound) = if context.backoff.is_off() || self.known.per > PACED_PERIOD_MAX {
            (pace, bound)
        } else {
            (context.backoff.apply(pace), Bound::Backoff)
        };
        (cap.max(self.floor()), pace.max(self.floor()), bound)
    }

    /// Builds a policy that has only this limit, with this `cap` and the real policy's margins. It serves only to set
    /// up the meter that counts the limit's use.
    fn meter_policy(&self, cap: u64, setup: &Setup) -> Policy {
        let ProviderLimit {
            name, dimension, ..
        } = self.known.clone();
        let limit = Limit {
            initial_use: InitialUse::Empty,
            burst: setup.burst_of(&name),
            ..Limit::new(name, dimension, cap, self.known.per)
        };
        Policy {
            limits: vec![limit],
            ..setup.margins.clone()
        }
    }

    pub(super) fn check(&self, dimensions: &Dimensions) -> Checked {
        let known = &self.known;
        let is_sound = dimensions.index_of(&known.dimension) == Some(self.index)
            && (PERIOD_MIN..=PERIOD_MAX).contains(&known.per)
            && (1..=known.cap.unwrap_or(UNITS_MAX)).contains(&self.search.found);
        ensure(is_sound, "a followed limit is in range")?;
        let (cap, pace) = self.meter.rates();
        ensure(
            (1..=known.cap.unwrap_or(UNITS_MAX)).contains(&cap) && (1..=cap).contains(&pace),
            "no response raises a cap above that of the policy",
        )
    }
}

/// Methods that create and change a limit.
impl Followed {
    /// Creates a limit with the settings `known` and no use, whose cap begins at `start` ([`UNITS_MAX`] for none). Its
    /// meter is not set up until [`Followed::follow_policy`] is called.
    pub(super) fn new(id: u64, known: ProviderLimit, origin: Origin, start: u64) -> Followed {
        Followed {
            id,
            known,
            origin,
            index: usize::MAX,
            read_as: (ProviderWindow::Sliding, ProviderCounts::Use),
            is_guessed: false,
            meter: SharedMeter::default(),
            history: History::default(),
            reported: Reported::default(),
            search: Search::from(start),
            is_below_ceiling: false,
            binds_until: Time::ZERO,
            bucket: BucketWatch::default(),
        }
    }

    /// Replaces the limit's settings by those of a new policy. The cap that was found by trial is reset to `start` if
    /// the policy sets another starting cap than before, or gives one to a limit that had no cap.
    pub(super) fn redefine(&mut self, known: ProviderLimit, origin: Origin, start: u64) {
        let was = (self.origin == Origin::Policy).then(|| start_cap(&self.known));
        let is_typed = known.start_cap.or(known.cap).is_some();
        if (is_typed && was != Some(start)) || (self.is_open() && start < UNITS_MAX) {
            self.search = Search::from(start);
        }
        (self.known, self.origin) = (known, origin);
    }

    /// Charges this limit with the use that the history of an `other` limit in the same dimension has recorded, at the
    /// times of those starts.
    pub(super) fn inherit(&mut self, now: Time, other: &Followed) {
        let per = self.known.per;
        for (start, units) in other.history.starts(other.known.per) {
            let start = start.min(now);
            self.meter.charge_ungated(now, start, &[units; _]);
            self.history.replace(now, per, start, 0, units);
        }
    }

    /// Adapts the limit to the dimensions and safety margins of a new policy, and recomputes its cap and its pace. Its
    /// use is kept.
    pub(super) fn follow_policy(&mut self, now: Time, context: Context<'_>) {
        let dimensions = &context.setup.dimensions;
        let index = dimensions.index_of(&self.known.dimension);
        self.index = index.unwrap_or(usize::MAX);
        let (cap, _) = self.meter.rates();
        let policy = self.meter_policy(cap.max(1), context.setup);
        self.meter.put_adjustable(now, &policy, dimensions);
        self.update(now, context);
    }

    /// Learns from the `reading` of a call that started at `start` whether others draw on this limit's bucket, and
    /// returns the limit's [outside use](outside_use) by that reading.
    pub(super) fn read_outside_use(&mut self, reading: &Reading, start: Time, rules: Rules) -> u64 {
        let (per, window) = (self.known.per, self.window());
        let is_watched = window == ProviderWindow::Bucket && rules.watches_bucket_levels();
        if is_watched {
            self.bucket.observe(reading, per, &self.history, start);
        }
        let is_unshared = is_watched && self.bucket.is_unshared(start);
        outside_use(reading, (per, window), &self.history, start, is_unshared)
    }

    /// Lowers the cap after a 429 that is blamed on this limit, and that the response's rate-limit headers do not
    /// explain. The cap normally falls to just below what was served in the last period. If use was far below the cap,
    /// it falls at most once in an eighth of a period, and the first time only by half if the provider reports the
    /// limit.
    pub(super) fn cut(&mut self, now: Time) {
        let per = self.known.per;
        let served = self.history.between(per, now.before(per), now);
        let is_far_below =
            self.reported.limit.is_some() && served < self.search.found / FAR_BELOW_PART;
        // While use is far below the cap, cut at most once in each step of the search. Otherwise each retry of one call
        // would halve the cap again.
        if served < self.search.found / FAR_BELOW_PART
            && self
                .search
                .was_cut_since(now.before(per / STEPS_PER_PERIOD))
        {
            return;
        }
        let lately = now.before(per.saturating_mul(2));
        if !(is_far_below && self.search.stumble(now, lately)) {
            self.search.cut(now, served, cautious_cap(&self.known));
        }
    }

    /// Applies the time in an interval: raises the cap by trial, and expires old use. In slow start the cap doubles
    /// each second if the provider reports this limit, or if it reports only others and calls wait for this one.
    /// Otherwise it rises in steps, while calls wait for it and the provider is healthy.
    pub(super) fn advance(&mut self, interval: Interval) {
        let has_bound =
            |within| interval.wanted_at.min(self.binds_until).after(within) > interval.to;
        // If the provider reports other limits but not this one, this one is probably far away, so its cap may rise
        // fast.
        let is_unreported = interval.has_reports && interval.is_healthy && !self.search.was_cut();
        if self.search.is_in_slow_start()
            && (self.reported.limit.is_some() || (is_unreported && has_bound(SECOND)))
        {
            let seconds = interval.ticks(SECOND);
            let times = self.reported.limit.map_or(seconds.min(1), |_| seconds);
            self.search.double(times);
        }
        let step = self.known.per / STEPS_PER_PERIOD;
        let steps = interval.ticks(step);
        if steps > 0 {
            self.reported.age(steps);
            if interval.is_healthy {
                self.search.step(steps, has_bound(step));
            }
        }
        self.meter.meters.expire(interval.to);
    }

    /// Recomputes the cap and the pace from the workers' latest responses, the cap that was found by trial and the
    /// slowdown for overload, and puts them into force. Returns true if either has changed.
    pub(super) fn update(&mut self, now: Time, context: Context<'_>) -> bool {
        let (per, reporters) = (self.known.per, context.reporters);
        let vote = reporters.vote(now, self.id, per);
        let several = reporters.with_headers() > 1;
        self.reported
            .follow(now, (per, self.window()), vote, several);
        let (ceiling, _) = self.ceiling(context.setup);
        self.search.found = self.search.found.min(ceiling).max(self.floor());
        self.is_below_ceiling = self.search.found < ceiling;
        let (cap, pace, _) = self.rates(context);
        self.meter.adjust(now, cap, pace)
    }

    /// After a restore from a backup, treats this limit as used up if it has a cap and its period is at most `per_max`.
    /// See [`State::assume_spent`](crate::State::assume_spent).
    pub(super) fn assume_spent(&mut self, now: Time, per_max: Micros) {
        if !self.is_open() {
            let SharedMeter { meters, traffic } = &mut self.meter;
            meters.assume_spent(now, per_max, traffic);
        }
    }
}
