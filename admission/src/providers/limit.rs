//! One of the provider's limits: its meter, and the cap and pace that follow from what is known.

use super::backoff::Backoff;
use super::history::History;
use super::reported::Reported;
use super::reporters::Reporters;
use super::scaled;
use super::search::{STEPS_PER_PERIOD, Search};
use super::setup::Setup;
use crate::encoding::codec::{canonical, canonical_tags};
use crate::invariant::{Checked, ensure};
use crate::limits::{
    PACED_PERIOD_MAX, PERIOD_MAX, PERIOD_MIN, SHARE_MAX, START_REQUESTS_PER_SECOND,
    START_UNITS_PER_SECOND, UNITS_MAX,
};
use crate::meters::{Dimensions, SharedMeter};
use crate::types::time::Time;
use crate::{
    Bound, DimensionName, InitialUse, Limit, Micros, Policy, ProviderCounts, ProviderLimit,
    ProviderWindow,
};

pub(super) const SECOND: Micros = 1_000_000;
/// A single 429 is taken for an accident if less than this part of a reported limit is used.
const FAR_BELOW_PART: u64 = 4;

/// A limit that follows the provider.
#[derive(Debug)]
pub(super) struct Followed {
    /// Unique within its account, and higher for each later limit.
    pub(super) id: u64,
    /// Its name, dimension and period, and what else the policy says.
    pub(super) known: ProviderLimit,
    pub(super) origin: Origin,
    /// Index of its dimension in costs.
    pub(super) index: usize,
    /// How the provider counts by the last reading.
    pub(super) read_as: (ProviderWindow, ProviderCounts),
    /// True if a reading has given it its period only by a reset.
    pub(super) is_guessed: bool,
    pub(super) meter: SharedMeter,
    pub(super) history: History,
    pub(super) reported: Reported,
    pub(super) search: Search,
    /// True if the search may go on.
    pub(super) is_below_ceiling: bool,
    /// Until when it was last known to delay the next call more than the account's other limits.
    pub(super) binds_until: Time,
}

/// Why an account has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The policy names it.
    Policy,
    /// Most providers have it, and it has to be counted before a 429 can name it.
    Usual,
    /// A reading was about it.
    Reading,
}

/// What the rest of its account says about a limit.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) setup: &'a Setup,
    pub(super) reporters: &'a Reporters,
    pub(super) backoff: &'a Backoff,
}

/// The time that has passed since an account last advanced, and what it was like.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    pub(super) from: Time,
    pub(super) to: Time,
    /// When a call last had to wait for the account.
    pub(super) wanted_at: Time,
    /// True if it is neither held nor backing off.
    pub(super) is_healthy: bool,
    /// True if the provider reports any limit of the account.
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
    binds_until
});
canonical_tags!(Origin, "an origin of a limit" { Policy = 0, Usual = 1, Reading = 2 });
canonical_tags!(ProviderWindow, "a provider's window" { Sliding = 0, Bucket = 1, Fixed = 2 });
canonical_tags!(ProviderCounts, "what a provider counts" { Use = 0, Reservation = 1 });

impl Interval {
    /// How many multiples of a time lie in it.
    pub(super) fn ticks(&self, every: Micros) -> u64 {
        let number = |at: Time| at.since(Time::ZERO).checked_div(every).unwrap_or(0);
        number(self.to).saturating_sub(number(self.from))
    }
}

/// The cap at which the search for a limit begins.
pub(super) fn start_cap(known: &ProviderLimit) -> u64 {
    let typed = known.start_cap.or(known.cap);
    typed.unwrap_or_else(|| cautious_cap(known))
}

/// A cap that nearly every provider allows.
fn cautious_cap(known: &ProviderLimit) -> u64 {
    let each_second = match known.dimension.as_str() {
        DimensionName::REQUESTS => START_REQUESTS_PER_SECOND,
        _ => START_UNITS_PER_SECOND,
    };
    scaled(each_second, known.per, SECOND)
}

/// Questions.
impl Followed {
    /// How the provider counts. The pace of a budget is not even, so our own calls drain its bucket as they fill a log.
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

    /// True if only responses have named it.
    pub(super) fn is_learned(&self) -> bool {
        self.origin == Origin::Reading
    }

    /// True while nothing bounds it.
    pub(super) fn is_open(&self) -> bool {
        self.search.found >= UNITS_MAX
    }

    fn floor(&self) -> u64 {
        let floor = self.known.min_cap.unwrap_or(1);
        floor.min(self.known.cap.unwrap_or(UNITS_MAX))
    }

    /// The largest cost that it can ever admit. A larger one than the cap in force only waits for an empty log.
    pub(super) fn largest_fitting(&self) -> u64 {
        let bounds = self.known.cap.into_iter().chain(self.reported.limit);
        bounds.fold(UNITS_MAX, u64::min).max(self.floor())
    }

    /// The highest cap that the search may find, and what says so.
    pub(super) fn ceiling(&self, setup: &Setup) -> (u64, Bound) {
        let typed = self.known.cap.unwrap_or(UNITS_MAX);
        let share = |limit| scaled(limit, setup.share, SHARE_MAX.into());
        match self.reported.limit.map(share) {
            Some(reported) if reported < self.floor() => (self.floor(), Bound::Policy),
            Some(reported) if reported <= typed => (reported, Bound::Reported),
            Some(_) | None => (typed, Bound::Policy),
        }
    }

    /// The cap of its log, its pace, and what sets the latter.
    pub(super) fn rates(&self, context: Context<'_>) -> (u64, u64, Bound) {
        let (found, (ceiling, bound)) = (self.search.found, self.ceiling(context.setup));
        let room = self.reported.room(self.window()).filter(|it| *it < found);
        let (pace, bound) = match room {
            Some(room) => (room, Bound::Outside),
            None if found < ceiling => (found, Bound::Search),
            None => (found, bound),
        };
        // Earlier use says nothing about what a bucket holds now, so there only the pace falls.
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

    /// The policy of its meter.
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

/// Changes.
impl Followed {
    /// A limit without use, whose search begins at `start`.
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
        }
    }

    /// Takes what a new policy says. If that changes where the search begins, it begins anew.
    pub(super) fn redefine(&mut self, known: ProviderLimit, origin: Origin, start: u64) {
        let was = (self.origin == Origin::Policy).then(|| start_cap(&self.known));
        let is_typed = known.start_cap.or(known.cap).is_some();
        if (is_typed && was != Some(start)) || (self.is_open() && start < UNITS_MAX) {
            self.search = Search::from(start);
        }
        (self.known, self.origin) = (known, origin);
    }

    /// Counts what another limit of its dimension has served within this one's period.
    pub(super) fn inherit(&mut self, now: Time, other: &Followed) {
        let per = self.known.per;
        for (start, units) in other.history.starts(other.known.per) {
            let start = start.min(now);
            self.meter.charge_ungated(now, start, &[units; _]);
            self.history.replace(now, per, start, 0, units);
        }
    }

    /// Gives its meter the dimensions and margins of the policy, and keeps its use.
    pub(super) fn follow_policy(&mut self, now: Time, context: Context<'_>) {
        let dimensions = &context.setup.dimensions;
        let index = dimensions.index_of(&self.known.dimension);
        self.index = index.unwrap_or(usize::MAX);
        let (cap, _) = self.meter.rates();
        let policy = self.meter_policy(cap.max(1), context.setup);
        self.meter.put_adjustable(now, &policy, dimensions);
        self.update(now, context);
    }

    /// Lowers the cap after a 429 that no reading explains.
    pub(super) fn cut(&mut self, now: Time) {
        let per = self.known.per;
        let served = self.history.between(per, now.before(per), now);
        let is_far_below =
            self.reported.limit.is_some() && served < self.search.found / FAR_BELOW_PART;
        // The retries of one call must not count as so many proofs.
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

    /// Lets time pass for the search.
    pub(super) fn advance(&mut self, interval: Interval) {
        let has_bound =
            |within| interval.wanted_at.min(self.binds_until).after(within) > interval.to;
        // A provider that reports limits would name this one too, if it were near.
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

    /// Sets its meter by what is known now. True if that has changed it.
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

    /// See [`State::assume_spent`](crate::State::assume_spent).
    pub(super) fn assume_spent(&mut self, now: Time, per_max: Micros) {
        if !self.is_open() {
            let SharedMeter { meters, traffic } = &mut self.meter;
            meters.assume_spent(now, per_max, traffic);
        }
    }
}
