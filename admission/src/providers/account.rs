//! The provider's limits for one model: when a call fits them, and how they change with time and with the policy.

use super::backoff::Backoff;
use super::hold::Hold;
use super::limit::{Context, Followed, Interval, Origin, SECOND, start_cap};
use super::reporters::Reporters;
use super::setup::{Name, Setup};
use super::{AccountKey, Debit, scaled};
use crate::encoding::codec::canonical;
use crate::estimate::{Bounds, Charge};
use crate::invariant::{Checked, ensure};
use crate::limits::{
    PROBE_EVERY, PROVIDER_ACCOUNT_LIMITS_MAX, PROVIDER_ACCOUNT_MEMORY, PROVIDER_USUAL_PERIOD,
    REPORTERS_MAX, UNITS_MAX, UNRELEASED_MEMORY_MIN, UNSERVED_ACCOUNT_MEMORY, WINDOW_KNOB_MAX,
};
use crate::meters::{Dimensions, Start};
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{DimensionName, LimitName, Micros, Policy, ProviderLimit, Rejected};

/// What is known of the provider's limits for one model, and their use.
#[derive(Debug)]
pub(crate) struct ProviderAccountState {
    /// Marks the debits of grants. Unlike the key, it survives every policy, and is never used again.
    pub(super) id: u64,
    pub(super) key: AccountKey,
    pub(super) name: Name,
    /// At most [`PROVIDER_ACCOUNT_LIMITS_MAX`].
    pub(super) limits: Vec<Followed>,
    /// The id of the next limit.
    pub(super) limits_end: u64,
    pub(super) reporters: Reporters,
    pub(super) hold: Hold,
    pub(super) backoff: Backoff,
    /// The last start or response.
    pub(super) last_used: Time,
    pub(super) last_response: Option<Time>,
    /// True once the provider has served a call.
    pub(super) is_proven: bool,
    /// When a probe last showed that billing does not refuse this model.
    pub(super) paid_at: Option<Time>,
    /// When a call last had to wait for it, or was rejected instead.
    wanted_at: Time,
    advanced_at: Time,
}

canonical!(ProviderAccountState {
    id,
    key,
    name,
    limits,
    limits_end,
    reporters,
    hold,
    backoff,
    last_used,
    last_response,
    is_proven,
    paid_at,
    wanted_at,
    advanced_at
});

/// What delays a call most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The account's hold.
    Hold,
    /// The limit with this id.
    Limit(u64),
}

/// Questions.
impl ProviderAccountState {
    /// The first start of a charge behind the calls `ahead`, and what it waits for, if anything.
    pub(crate) fn earliest(
        &self,
        now: Time,
        policy: &Policy,
        charge: &Charge,
        ahead: &Sums,
    ) -> (Time, Option<Obstacle>) {
        let open = self.hold.earliest(now, ahead.count);
        let mut earliest = (open, (open > now).then_some(Obstacle::Hold));
        for limit in self.bounded() {
            let start = limit.meter.earliest(now, policy, charge, &ahead.units);
            if start > earliest.0 {
                earliest = (start, Some(Obstacle::Limit(limit.id)));
            }
        }
        earliest
    }

    /// The limits that something bounds.
    pub(super) fn bounded(&self) -> impl Iterator<Item = &Followed> {
        self.limits.iter().filter(|limit| !limit.is_open())
    }

    /// The limit that has last delayed a call.
    pub(super) fn binding(&self) -> Option<&Followed> {
        self.bounded().max_by_key(|limit| limit.binds_until)
    }

    /// The dominant share of a cost in the present caps.
    pub(crate) fn share(&self, units: &Units) -> Share {
        let shares = self.limits.iter().map(|it| it.meter.meters.share(units));
        shares.fold(Share::LEAST, Share::max)
    }

    /// Raises the lower bounds to the upper ones where the provider counts reservations.
    pub(crate) fn reserve(&self, bounds: &mut Bounds) {
        for limit in self.limits.iter().filter(|it| it.counts_reservations()) {
            if let Some(lower) = bounds.lower.get_mut(limit.index) {
                *lower = at(&bounds.upper, limit.index);
            }
        }
    }

    /// The largest cost in a dimension that it can ever admit.
    pub(crate) fn largest_fitting(&self, index: usize) -> u64 {
        let limits = self.limits.iter().filter(|limit| limit.index == index);
        limits.fold(UNITS_MAX, |most, it| most.min(it.largest_fitting()))
    }

    /// The rejection of a call that is larger than a typed or a reported limit.
    pub(crate) fn never_fits(&self, bounds: &Bounds, policy_version: u64) -> Option<Rejected> {
        self.limits.iter().find_map(|limit| {
            let (cap, cost) = (limit.largest_fitting(), at(&bounds.lower, limit.index));
            (cost > cap).then(|| Rejected::NeverFits {
                limit: limit.known.name.clone(),
                cap,
                cost,
                policy_version,
            })
        })
    }

    /// True if this limit's cap is still rising fast, so that a wait for it will be far shorter than it seems.
    pub(crate) fn is_rising(&self, obstacle: Obstacle) -> bool {
        self.limits.iter().any(|limit| {
            obstacle == Obstacle::Limit(limit.id)
                && limit.search.is_in_slow_start()
                && limit.is_below_ceiling
                && (limit.reported.limit.is_some() || limit.known.per <= PROVIDER_USUAL_PERIOD)
        })
    }

    /// A time by which its use has expired in all limits that have a typed cap.
    pub(super) fn counts_until(&self) -> Time {
        let typed = self.limits.iter().filter(|it| it.known.cap.is_some());
        let periods = typed.map(|it| it.meter.meters.longest_period());
        let longest = periods.fold(PROVIDER_USUAL_PERIOD, Micros::max);
        self.last_used.after(longest).after(2 * WINDOW_KNOB_MAX)
    }

    /// True if it has no use and has been idle for long. One for a model that the provider has never served, such as
    /// a misspelt one, must not keep its place for a day.
    pub(super) fn is_forgettable(&self, now: Time) -> bool {
        let memory = match (self.is_proven, self.reporters.has_reports()) {
            (true, _) => PROVIDER_ACCOUNT_MEMORY,
            (false, false) => UNRELEASED_MEMORY_MIN,
            (false, true) => UNSERVED_ACCOUNT_MEMORY,
        };
        now.since(self.last_used) >= memory
            && self.hold.cause(now).is_none()
            && self.limits.iter().all(|it| it.meter.used(now) == 0)
    }

    pub(super) fn check(&self, dimensions: &Dimensions) -> Checked {
        let is_sound = self.limits.len() <= PROVIDER_ACCOUNT_LIMITS_MAX
            && self.reporters.len() <= REPORTERS_MAX
            && self.limits.is_sorted_by(|one, next| one.id < next.id)
            && self.limits.iter().all(|it| it.id < self.limits_end);
        ensure(is_sound, "a provider account is bounded and in order")?;
        self.limits.iter().try_for_each(|it| it.check(dimensions))
    }
}

/// Changes of the use.
impl ProviderAccountState {
    /// Charges a granted start. `is_wanted` if other calls wait for the account.
    pub(crate) fn charge(
        &mut self,
        now: Time,
        policy: &Policy,
        (start, charge): (Start, &Charge),
        is_wanted: bool,
    ) -> Debit {
        let binding = self.binding().map(|limit| limit.id);
        for limit in &mut self.limits {
            // One limit keeps the pace even. If all saved little credit, each call would wait for the one in which it
            // happens to be largest, and no cap would be used.
            let busy = (is_wanted && binding == Some(limit.id)).then_some(policy.horizon);
            limit.meter.charge(now, start, charge, busy);
            limit.meter.bound_debt(now);
            let (per, units) = (limit.known.per, charge.at(limit.index).cost.units);
            limit.history.replace(now, per, start.at, 0, units);
        }
        self.hold.started(start.at);
        // Prepaid calls count once a step says how many have started.
        self.backoff.started((charge.calls == 0).into());
        self.last_used = now;
        if is_wanted {
            self.note_binding(now, policy, charge);
        }
        Debit {
            account: self.id,
            limits_end: self.limits_end,
        }
    }

    /// Charges a call that started without a grant.
    pub(crate) fn charge_ungated(&mut self, now: Time, start: Time, units: &Units) {
        for limit in &mut self.limits {
            limit.meter.charge_ungated(now, start, units);
            let (per, units) = (limit.known.per, at(units, limit.index));
            limit.history.replace(now, per, start, 0, units);
        }
        self.last_used = now;
    }

    /// Notes which limit would keep a call like this from starting next. The calls ahead are left out: they may be
    /// waiting for something else, and would make a cap rise that nothing tests.
    pub(crate) fn note_binding(&mut self, now: Time, policy: &Policy, charge: &Charge) {
        self.wanted_at = now;
        let (until, obstacle) = self.earliest(now, policy, charge, &Sums::default());
        for limit in &mut self.limits {
            let binds = obstacle == Some(Obstacle::Limit(limit.id));
            limit.binds_until = if binds {
                until
            } else {
                limit.binds_until.min(now.before(1))
            };
        }
    }

    /// Ends its hold, and forgets the limits from responses that are used up: an operator who has paid for more knows
    /// better. True if there was any.
    pub(super) fn resume(&mut self, now: Time) -> bool {
        let before = self.limits.len();
        self.end_hold();
        self.limits
            .retain(|it| !it.is_learned() || it.binds_until <= now.after(PROBE_EVERY));
        self.limits.len() < before
    }

    /// Counts the use of an account whose models now share this one's limits.
    pub(super) fn absorb(&mut self, now: Time, other: &ProviderAccountState) {
        for limit in &mut self.limits {
            if let Some(same) = other
                .limits
                .iter()
                .find(|it| is_same(&it.known, &limit.known))
            {
                limit.inherit(now, same);
            }
        }
    }

    pub(super) fn end_hold(&mut self) {
        self.hold = Hold::default();
        self.reporters.forget_holds();
    }
}

/// Changes of the limits.
impl ProviderAccountState {
    pub(super) fn new(now: Time, id: u64, name: Name, setup: &Setup) -> ProviderAccountState {
        let mut account = ProviderAccountState {
            id,
            key: setup.key(&name),
            name,
            limits: Vec::new(),
            limits_end: 0,
            reporters: Reporters::default(),
            hold: Hold::default(),
            backoff: Backoff::off(now),
            last_used: now,
            last_response: None,
            is_proven: false,
            paid_at: None,
            wanted_at: Time::ZERO,
            advanced_at: now,
        };
        account.follow_policy(now, setup);
        account
    }

    /// Gives it the limits that a policy names and the usual ones. Each keeps its use and what was learned about it.
    pub(super) fn follow_policy(&mut self, now: Time, setup: &Setup) {
        let known = setup.known_of(&self.name);
        // Whoever names a rate knows which one binds. Otherwise requests and tokens begin cautiously.
        let names_a_rate = known.iter().any(|it| {
            it.per <= PROVIDER_USUAL_PERIOD
                && DimensionName::OF_PROVIDERS.contains(&it.dimension.as_str())
        });
        let is_cautious = |name: &str| {
            !names_a_rate && [DimensionName::REQUESTS, DimensionName::TOKENS].contains(&name)
        };
        let usual = DimensionName::OF_PROVIDERS.into_iter().filter_map(|name| {
            let limit = unnamed(DimensionName::new(name).ok()?, PROVIDER_USUAL_PERIOD)?;
            let start = is_cautious(name).then(|| start_cap(&limit));
            Some((limit, Origin::Usual, start.unwrap_or(UNITS_MAX)))
        });
        let named = known.iter();
        let named = named.map(|it| (it.clone(), Origin::Policy, start_cap(it)));
        let mut wanted: Vec<_> = named.collect();
        wanted.extend(usual.filter(|(it, ..)| known.iter().all(|other| !is_same(it, other))));
        self.limits.retain_mut(|limit| {
            let position = wanted.iter().position(|(it, ..)| is_same(it, &limit.known));
            match position.map(|position| wanted.remove(position)) {
                Some((known, origin, start)) => limit.redefine(known, origin, start),
                None if limit.origin == Origin::Policy => return false,
                None => {}
            }
            setup.dimensions.index_of(&limit.known.dimension).is_some()
        });
        for (known, origin, start) in wanted {
            let is_full = self.limits.len() >= PROVIDER_ACCOUNT_LIMITS_MAX;
            let learned = self.limits.iter().rposition(Followed::is_learned);
            if let Some(position) = learned.filter(|_| is_full) {
                self.limits.remove(position);
            }
            self.add_limit(now, setup, (known, origin), start);
        }
        self.each_limit(setup, |limit, context| limit.follow_policy(now, context));
    }

    /// Adds a limit whose search begins at `start`. It counts what a limit of its dimension knows of its period.
    pub(super) fn add_limit(
        &mut self,
        now: Time,
        setup: &Setup,
        (known, origin): (ProviderLimit, Origin),
        start: u64,
    ) {
        let mut limit = Followed::new(self.limits_end, known, origin, start);
        limit.follow_policy(now, self.context(setup));
        let related = self.limits.iter().filter(|it| it.index == limit.index);
        if let Some(related) = related.max_by_key(|it| it.known.per) {
            limit.inherit(now, related);
        }
        self.limits_end = self.limits_end.saturating_add(1);
        self.limits.push(limit);
    }

    /// Lets the time up to `now` pass. True if a cap or a pace has changed.
    pub(super) fn advance(&mut self, now: Time, is_wanted: bool, setup: &Setup) -> bool {
        let interval = Interval {
            from: std::mem::replace(&mut self.advanced_at, now),
            to: now,
            wanted_at: if is_wanted { now } else { self.wanted_at },
            is_healthy: self.hold.cause(now).is_none() && self.backoff.is_off(),
            has_reports: self.limits.iter().any(|it| it.reported.limit.is_some()),
        };
        self.limits.iter_mut().for_each(|it| it.advance(interval));
        if interval.ticks(SECOND) > 0 {
            let several = self.reporters.len() > 1;
            self.backoff.end_round(now, setup.slow_after, several);
        }
        self.reporters.expire(now);
        let changed = self.update(now, setup);
        let (before, reporters) = (self.limits.len(), &self.reporters);
        self.limits.retain(|limit| {
            let is_read = reporters.readings(limit.id).next().is_some();
            !limit.is_learned() || limit.reported.limit.is_some() || is_read
        });
        changed || self.limits.len() < before
    }

    /// Sets all meters by what is known now. True if that has changed any.
    pub(super) fn update(&mut self, now: Time, setup: &Setup) -> bool {
        let mut changed = false;
        self.each_limit(setup, |it, context| changed |= it.update(now, context));
        changed
    }

    pub(super) fn context<'a>(&'a self, setup: &'a Setup) -> Context<'a> {
        Context {
            setup,
            reporters: &self.reporters,
            backoff: &self.backoff,
        }
    }

    fn each_limit(&mut self, setup: &Setup, mut step: impl FnMut(&mut Followed, Context<'_>)) {
        let mut limits = std::mem::take(&mut self.limits);
        for limit in &mut limits {
            step(limit, self.context(setup));
        }
        self.limits = limits;
    }
}

fn is_same(one: &ProviderLimit, other: &ProviderLimit) -> bool {
    (&one.dimension, one.per) == (&other.dimension, other.per)
}

/// A limit that the policy does not name: `provider:tokens`, or with another period `provider:requests/1d`.
pub(super) fn unnamed(dimension: DimensionName, per: Micros) -> Option<ProviderLimit> {
    let seconds = per / SECOND;
    let mut units = [(86_400, 'd'), (3_600, 'h'), (60, 'm'), (1, 's')].into_iter();
    let (length, unit) = units.find(|(it, _)| seconds.is_multiple_of(*it))?;
    let name = match per {
        PROVIDER_USUAL_PERIOD => format!("provider:{dimension}"),
        _ => format!("provider:{dimension}/{}{unit}", scaled(seconds, 1, length)),
    };
    // Only the dimension's name can be too long.
    let name = LimitName::new(&name).or_else(|_| LimitName::new(dimension.as_str()));
    Some(ProviderLimit::new(name.ok()?, dimension, per))
}
