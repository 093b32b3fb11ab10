//! One provider account, which has the provider's limits for one model. It decides when a call fits those limits, and
//! adapts them as time passes and when the policy changes.

use super::backoff::Backoff;
use super::hold::Hold;
use super::limit::{Context, Followed, Interval, Origin, SECOND, start_cap, usual_start_cap};
use super::reporters::Reporters;
use super::setup::{Name, Setup};
use super::upstreams::Breaker;
use super::{AccountKey, Debit, scaled};
use crate::encoding::codec::canonical;
use crate::estimate::{Bounds, Charge, Counted};
use crate::invariant::{Checked, ensure};
use crate::limits::{
    PROBE_EVERY, PROVIDER_ACCOUNT_IDLE, PROVIDER_ACCOUNT_LIMITS_MAX, PROVIDER_ACCOUNT_MEMORY,
    PROVIDER_USUAL_PERIOD, REPORTERS_MAX, UNITS_MAX, UNRELEASED_MEMORY_MIN,
    UNSERVED_ACCOUNT_MEMORY, WINDOW_KNOB_MAX,
};
use crate::meters::{Dimensions, Passing, Spacing, Start};
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{
    DimensionName, LimitName, Micros, Policy, ProviderCounts, ProviderLimit, Rejected, Rules,
};

/// What a target knows of the provider's rate limits for one model: their caps and use, the workers' latest responses,
/// and any pause or slowdown that the provider has caused.
#[derive(Debug)]
pub(crate) struct ProviderAccountState {
    /// The provider account's id, by which a grant remembers where it was charged. Unlike the key, it stays the same
    /// under a new policy, and no later account gets it again.
    pub(super) id: u64,
    pub(super) key: AccountKey,
    pub(super) name: Name,
    /// The provider's limits for this model, in the order of their ids. There are at most
    /// [`PROVIDER_ACCOUNT_LIMITS_MAX`].
    pub(super) limits: Vec<Followed>,
    /// The id that the next limit added to this provider account gets. All its existing limits have lower ones.
    pub(super) limits_end: u64,
    pub(super) reporters: Reporters,
    pub(super) hold: Hold,
    pub(super) backoff: Backoff,
    /// When the account was last charged a call or got a response.
    pub(super) last_used: Time,
    pub(super) last_response: Option<Time>,
    /// True once the provider has answered a call for this model successfully, which shows that the model exists.
    pub(super) is_proven: bool,
    /// When a trial call (a probe) last succeeded while this model was paused for a billing error. For a while after
    /// that, billing errors of the provider's other models do not pause this one.
    pub(super) paid_at: Option<Time>,
    /// When a call last had to wait for this account, or was rejected in place of waiting.
    wanted_at: Time,
    advanced_at: Time,
    /// The digest of the only tenant that has used the account; `None` if there were several, or that is unknown.
    pub(super) sole_user: Option<u128>,
    /// The circuit breaker, which counts nothing unless the account is an upstream's.
    pub(super) breaker: Breaker,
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
    advanced_at; V5: sole_user, breaker
});

/// What delays a call longest in a provider account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The account is on hold, after a Retry-After, a spent quota or a billing error.
    Hold,
    /// The account's limit with this id has no room.
    Limit(u64),
}

/// Methods that read an account.
impl ProviderAccountState {
    /// The earliest time at which this provider account lets a call with this charge start, behind the waiting calls
    /// whose number and units `ahead` sums up. With it comes the hold or limit that delays the call longest, if any
    /// does.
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
            let start = (limit.meter).earliest(now, policy, charge, &ahead.units, Spacing::Refill);
            if start > earliest.0 {
                earliest = (start, Some(Obstacle::Limit(limit.id)));
            }
        }
        earliest
    }

    /// The limits that have a cap. The others only count use, until a response gives them a cap.
    pub(super) fn bounded(&self) -> impl Iterator<Item = &Followed> {
        self.limits.iter().filter(|limit| !limit.is_open())
    }

    /// The limit that most recently made the next call wait longest, among the limits that have a cap. If none has
    /// delayed a call yet, it is the last of them. `None` only if no limit has a cap.
    pub(super) fn binding(&self) -> Option<&Followed> {
        self.bounded().max_by_key(|limit| limit.binds_until)
    }

    /// The size of a call for fair queueing (its dominant share): the longest time that any of the account's limits, at
    /// its present cap, takes to allow these units.
    pub(crate) fn share(&self, units: &Units) -> Share {
        let shares = self.limits.iter().map(|it| it.meter.meters.share(units));
        shares.fold(Share::LEAST, Share::max)
    }

    /// Raises a call's lower cost bound to its upper bound in each dimension in which the provider counts what calls
    /// reserve and not what they use.
    pub(crate) fn reserve(&self, bounds: &mut Bounds) {
        for limit in self.limits.iter().filter(|it| it.counts_reservations()) {
            if let Some(lower) = bounds.lower.get_mut(limit.index) {
                *lower = at(&bounds.upper, limit.index);
            }
        }
    }

    /// True if a limit in the dimension at `index` passes a `test` of what the policy says of it, whatever responses have
    /// said: whether it has a cap, and what the provider counts.
    pub(crate) fn has_limit(
        &self,
        index: usize,
        test: impl Fn(bool, ProviderCounts) -> bool,
    ) -> bool {
        let mut limits = self.limits.iter().filter(|limit| limit.index == index);
        limits.any(|Followed { known, .. }| {
            let counts = known.provider_counts.unwrap_or(ProviderCounts::Use);
            test(known.cap.is_some(), counts)
        })
    }

    /// The largest cost that the account can ever admit in the dimension (such as tokens) at this `index` of the
    /// policy's dimensions. It is [`UNITS_MAX`] if neither the policy nor the provider gives a cap for it.
    pub(crate) fn largest_fitting(&self, index: usize) -> u64 {
        let limits = self.limits.iter().filter(|limit| limit.index == index);
        limits.fold(UNITS_MAX, |most, it| most.min(it.largest_fitting()))
    }

    /// Like [`Self::largest_fitting`], but by the present caps, which may have been found by trial.
    pub(crate) fn present_cap(&self, index: usize) -> u64 {
        let meters = self.limits.iter().map(|it| &it.meter.meters);
        meters.fold(UNITS_MAX, |most, it| most.min(it.largest_fitting(index)))
    }

    /// Returns a rejection if a call's lowest cost exceeds a cap that the policy sets or the provider reports. A cap
    /// that was only found by trial rejects nothing. `policy_version` is just copied into the rejection.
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

    /// True if the obstacle is a limit whose cap is still being raised fast (slow start), so that the real wait will be
    /// far shorter than the computed one. A limit over more than a minute counts only if the provider reports its size.
    pub(crate) fn is_rising(&self, obstacle: Obstacle) -> bool {
        self.limits.iter().any(|limit| {
            obstacle == Obstacle::Limit(limit.id)
                && limit.search.is_in_slow_start()
                && limit.is_below_ceiling
                && (limit.reported.limit.is_some() || limit.known.per <= PROVIDER_USUAL_PERIOD)
        })
    }

    /// A time by which the account's past calls no longer count in any limit whose cap the policy sets: its last use,
    /// plus the longest such period (at least a minute), plus the largest safety margin.
    pub(super) fn counts_until(&self) -> Time {
        let typed = self.limits.iter().filter(|it| it.known.cap.is_some());
        let periods = typed.map(|it| it.meter.meters.longest_period());
        let longest = periods.fold(PROVIDER_USUAL_PERIOD, Micros::max);
        self.last_used.after(longest).after(2 * WINDOW_KNOB_MAX)
    }

    /// True if the account can be removed: it has no use and no hold, and has been idle for long enough. That is a day
    /// if the provider has ever served the model. Otherwise it is ten minutes, or one once any call has reported its
    /// end, so that a misspelt model does not occupy one of the target's few accounts for a day.
    pub(super) fn is_forgettable(&self, now: Time) -> bool {
        self.is_idle_for(now, self.memory())
    }

    /// True if a full table may remove the account for another. Only one tenant then loses what was learned.
    pub(super) fn is_evictable(&self, now: Time) -> bool {
        self.sole_user.is_some() && self.is_idle_for(now, PROVIDER_ACCOUNT_IDLE)
    }

    /// The time until the account can be evicted or forgotten, unless it is used again.
    pub(super) fn removable_in(&self, now: Time) -> Micros {
        let idle = self
            .sole_user
            .map_or(self.memory(), |_| PROVIDER_ACCOUNT_IDLE);
        let unused = self
            .limits
            .iter()
            .flat_map(|it| it.meter.meters.unused_at(now));
        let at = unused.fold(self.last_used.after(idle), Time::max);
        at.since(now).max(self.hold.left(now))
    }

    fn memory(&self) -> Micros {
        match (self.is_proven, self.reporters.has_reports()) {
            (true, _) => PROVIDER_ACCOUNT_MEMORY,
            (false, false) => UNRELEASED_MEMORY_MIN,
            (false, true) => UNSERVED_ACCOUNT_MEMORY,
        }
    }

    fn is_idle_for(&self, now: Time, time: Micros) -> bool {
        now.since(self.last_used) >= time
            && self.hold.cause(now).is_none()
            && self.limits.iter().all(|it| it.meter.used(now) == 0)
    }

    pub(super) fn check(&self, dimensions: &Dimensions) -> Checked {
        let is_sound = self.limits.len() <= PROVIDER_ACCOUNT_LIMITS_MAX
            && self.reporters.len() <= REPORTERS_MAX
            && self.breaker.is_bounded()
            && self.limits.is_sorted_by(|one, next| one.id < next.id)
            && self.limits.iter().all(|it| it.id < self.limits_end);
        ensure(is_sound, "a provider account is bounded and in order")?;
        self.limits.iter().try_for_each(|it| it.check(dimensions))
    }
}

/// Methods that change an account's use.
impl ProviderAccountState {
    /// Charges a granted call to all limits of the account. `is_wanted` is true if other calls wait for the account,
    /// which keeps the pace even and lets the cap that delays them rise. Returns the record by which the charge is
    /// later corrected or refunded.
    pub(crate) fn charge(
        &mut self,
        now: Time,
        policy: &Policy,
        (start, charge): (Start, &Charge),
        (is_wanted, rules): (bool, Rules),
    ) -> Debit {
        let passing = Passing::of(rules, policy, self.sole_user.is_none());
        let binding = self.binding().map(|limit| limit.id);
        for limit in &mut self.limits {
            // Only the binding limit is told that calls wait, which makes it save little credit and keeps the pace
            // even. If all limits did so, each call would wait for the one in which it happens to be largest, and no
            // cap would be fully used.
            let busy = (is_wanted && binding == Some(limit.id)).then_some(policy.horizon);
            (limit.meter).charge(now, start, charge, busy, (Spacing::Refill, passing));
            limit.meter.bound_debt(now);
            let (per, units) = (limit.known.per, charge.at(limit.index).cost.units);
            limit.history.replace(now, per, start.at, 0, units);
        }
        self.hold.started(start.at);
        // The backoff counts the calls of a prepaid grant only later, when a step reports how many have started.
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

    /// Charges a call that was sent at `start` without a grant to all limits of the account.
    pub(crate) fn charge_ungated(&mut self, now: Time, start: Time, units: &Units) {
        for limit in &mut self.limits {
            limit.meter.charge_ungated(now, start, units);
            let (per, units) = (limit.known.per, at(units, limit.index));
            limit.history.replace(now, per, start, 0, units);
        }
        self.last_used = now;
    }

    /// Reverses [`ProviderAccountState::charge_ungated`].
    pub(crate) fn refund_ungated(&mut self, now: Time, at_time: Time, units: &Units) {
        let start = Start {
            at: at_time,
            within: None,
        };
        for limit in self
            .limits
            .iter_mut()
            .filter(|it| now.since(at_time) < it.known.per)
        {
            let (per, units) = (limit.known.per, at(units, limit.index));
            let refund = |_: &_, _| Some((Counted::exact(units), Counted::NONE));
            limit.meter.meters.revise(now, (start, None), refund);
            limit.history.replace(now, per, at_time, units, 0);
        }
    }

    /// Records that a call waits for the account, and which limit would delay a call with this charge longest. Only
    /// such a limit has its cap raised by trial. Calls ahead in the queue are left out, because they may be waiting for
    /// something else, and would make a cap rise that no call tests.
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

    /// Ends the account's hold (a pause that the provider caused) on an operator's request. Also forgets each limit
    /// that is known only from responses and delays the next call by more than [`PROBE_EVERY`], since the operator may
    /// have paid for more, and closes the circuit breaker. Returns true if a limit was forgotten or the account was down.
    pub(super) fn resume(&mut self, now: Time) -> bool {
        let before = self.limits.len();
        self.end_hold();
        self.limits
            .retain(|it| !it.is_learned() || it.binds_until <= now.after(PROBE_EVERY));
        self.breaker.close() || self.limits.len() < before
    }

    /// Adds the use of the `other` account to this one, when a new policy makes their models share limits. Limits are
    /// matched by dimension and period.
    pub(super) fn absorb(&mut self, now: Time, other: &ProviderAccountState) {
        self.sole_user.take_if(|it| Some(*it) != other.sole_user);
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

/// Methods that create an account and change its limits.
impl ProviderAccountState {
    pub(super) fn new(
        now: Time,
        id: u64,
        name: Name,
        setup: &Setup,
        rules: Rules,
    ) -> ProviderAccountState {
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
            sole_user: None,
            breaker: Breaker::default(),
        };
        account.follow_policy(now, setup, rules);
        account
    }

    /// Gives the account the limits that a new policy names, and the usual per-minute limits that most providers have.
    /// A limit that it already has keeps its use and what was learned about it. Limits that only the old policy named
    /// are dropped, and so are those whose dimension is gone.
    pub(super) fn follow_policy(&mut self, now: Time, setup: &Setup, rules: Rules) {
        if !setup.is_upstream(self.name.provider.as_ref()) {
            self.breaker = Breaker::default();
        }
        let known = setup.known_of(&self.name);
        // If the policy names a limit of a minute or less, its author knows which limit binds, so the usual limits
        // begin without a cap.
        let names_a_rate = known.iter().any(|it| {
            it.per <= PROVIDER_USUAL_PERIOD
                && DimensionName::OF_PROVIDERS.contains(&it.dimension.as_str())
        });
        let usual = DimensionName::OF_PROVIDERS.into_iter().filter_map(|name| {
            let limit = unnamed(DimensionName::new(name).ok()?, PROVIDER_USUAL_PERIOD)?;
            let start = usual_start_cap(&limit, rules).filter(|_| !names_a_rate);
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

    /// Gives the account's limits the names that they have in the policy.
    pub(super) fn follow_names(&mut self, setup: &Setup) {
        for known in setup.known_of(&self.name) {
            if let Some(limit) = (self.limits.iter_mut()).find(|it| is_same(&it.known, &known)) {
                limit.meter.meters.rename([&known.name]);
                limit.known = known;
            }
        }
    }

    /// Adds a limit with the settings `known`, whose cap begins at `start` and then follows the responses. It inherits
    /// the recent use of the account's limit with the longest period in the same dimension, if there is one.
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

    /// Applies the time up to `now`: raises caps that are found by trial, adjusts the slowdown for overload, and drops
    /// old responses and the limits that only they named. `is_wanted` is true if calls wait for the account. Returns
    /// true if a cap or a pace has changed, a limit was dropped, or the account has gone down.
    pub(super) fn advance(
        &mut self,
        now: Time,
        is_wanted: bool,
        setup: &Setup,
        rules: Rules,
    ) -> bool {
        let interval = Interval {
            from: std::mem::replace(&mut self.advanced_at, now),
            to: now,
            wanted_at: if is_wanted { now } else { self.wanted_at },
            is_healthy: self.hold.cause(now).is_none()
                && self.backoff.is_off()
                && self.breaker.is_up(),
            has_reports: self.limits.iter().any(|it| it.reported.limit.is_some()),
        };
        for limit in &mut self.limits {
            limit.advance(interval);
            if rules.keeps_caps_while_idle() {
                limit.search.found = limit.search.found.min(limit.ceiling(setup).0);
            }
        }
        if interval.ticks(SECOND) > 0 {
            let several = self.reporters.len() > 1;
            self.backoff.end_round(now, setup.slow_after, several);
        }
        self.reporters.expire(now);
        let has_gone_down = self.breaker.advance(now);
        let changed = self.update(now, setup);
        let (before, reporters) = (self.limits.len(), &self.reporters);
        self.limits.retain(|limit| {
            let is_read = reporters.readings(limit.id).next().is_some();
            !limit.is_learned() || limit.reported.limit.is_some() || is_read
        });
        changed || has_gone_down || self.limits.len() < before
    }

    /// Recomputes the cap and the pace (the rate at which starts are spaced) of every limit from the latest responses.
    /// Returns true if any has changed.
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

/// Creates default settings for a provider's limit that the policy does not name. It is called `provider:tokens`, say,
/// for a period of a minute, and `provider:requests/1d` for another period. `None` if no valid name results.
pub(super) fn unnamed(dimension: DimensionName, per: Micros) -> Option<ProviderLimit> {
    let seconds = per / SECOND;
    let mut units = [(86_400, 'd'), (3_600, 'h'), (60, 'm'), (1, 's')].into_iter();
    let (length, unit) = units.find(|(it, _)| seconds.is_multiple_of(*it))?;
    let name = match per {
        PROVIDER_USUAL_PERIOD => format!("provider:{dimension}"),
        _ => format!("provider:{dimension}/{}{unit}", scaled(seconds, 1, length)),
    };
    // The name is invalid only if a long dimension makes it too long. Then use the dimension alone.
    let name = LimitName::new(&name).or_else(|_| LimitName::new(dimension.as_str()));
    Some(ProviderLimit::new(name.ok()?, dimension, per))
}
