//! Puts the scoped limits of a new policy in force, and carries the use of the old ones over, so that a policy change
//! gives nobody a fresh cap.
//!
//! A scope keeps its accounts if the new policy has the same scope, or one that overlaps it. Within a scope, a limit may
//! continue with the counters of an old one (`claims.rs`). Any other use that it inherits is copied, and counts as if it had
//! started at the time of the change.
//!
//! A quota inherits use (`successors.rs`) and tenants' own caps (`own_caps.rs`) from its
//! [predecessors](crate::Policy::inheritances), and `preview.rs` tells an operator beforehand whom that affects. A rate for
//! all tenants inherits from every limit that leaves and has counted its calls, whatever the names.

mod calendar;
mod claims;
mod own_caps;
mod preview;
mod successors;

use super::records::{Scope, Setup, Shape, Tracked, shared_account, with_limits};
use super::table::{Account, Holder};
use super::{Accounts, ReplyWindows};
use crate::lean::LeanSort as _;
use crate::limits::{HORIZON_MAX, SCOPED_LIMITS_MAX, SWEEP_PER_OPERATION_MAX, WINDOW_KNOB_MAX};
use crate::meters::{Dimensions, Traffic};
use crate::types::time::Time;
use crate::{Calendar, Kind, Micros, Policy, Rules, ScopedKind, ScopedLimit};
use claims::{Unclaimed, claim_all};
use std::cmp::Reverse;

/// In a policy change, the use that a new limit for all tenants inherits from one old scope that counted some of the
/// same calls. It comes from that scope's limit in the same dimension with the nearest period.
struct Overlap {
    scope: u64,
    used: u64,
    spent_until: Time,
}

impl Accounts {
    pub(crate) fn reply_windows(&self) -> Option<ReplyWindows> {
        self.reply_windows
    }

    /// Replaces the scoped limits of the `former` policy by those of `policy`, carries their use over, and drops all
    /// account queues. `dimensions` must already be those of the new policy, and `traffic` is the whole target's record
    /// of starts. `secret`, the key for hashing names, is used only if none is set yet. `calendar` is the shard's last
    /// one with its time, if that is recent.
    ///
    /// It takes time linear in the number of accounts if a limit with `each` changes its kind, its period or its scope.
    pub(crate) fn put(
        &mut self,
        now: Time,
        secret: u128,
        (former, policy): (&Policy, &Policy),
        dimensions: &Dimensions,
        traffic: &Traffic,
        calendar: Option<(Time, &Calendar)>,
    ) {
        self.setup.secret.get_or_insert(secret);
        self.setup.retired.retain(|(until, _)| *until > now);
        let overlapping = self.used_by_overlapping(now, policy);
        let mut inheritances = policy.inheritances(former, self.rules);
        let predecessors = if self.rules.inherits_from_predecessors() {
            self.pass_own_caps((former, policy), &inheritances);
            self.predecessors(&inheritances)
        } else {
            inheritances.fill(None);
            self.leaving_predecessors(policy)
        };
        let scopes = self.setup.put_scopes(policy);
        let in_force = self.setup.limits.drain(..).map(|limit| (None, limit));
        let retired = (self.setup.retired.drain(..)).map(|(until, it)| (Some(until), it));
        let mut old: Unclaimed = in_force.chain(retired).collect();
        let continued = claim_all(&mut old, (former, policy), &scopes, &inheritances);
        let succession = self.succession(now, predecessors, &scopes, (&old, &continued));
        let limits = policy.scoped_limits.iter().zip(&scopes);
        for (((limit, scope), found), overlapping) in limits.zip(continued).zip(overlapping) {
            let position = self.setup.limits.len();
            // All that a quota inherits is in the succession.
            let is_rate = inheritances.get(position).is_none_or(Option::is_none);
            let is_new = found.is_none();
            // A retired limit that comes back has missed the calls since its removal, so it inherits use like a new
            // one.
            let was_in_force = matches!(found, Some((None, _)));
            let new = || Tracked::new(self.setup.new_id(), *scope, limit);
            let mut tracked = found.map_or_else(new, |(_, tracked)| tracked);
            let shape = Shape::of(limit);
            let replaces =
                |old: &Tracked| is_rate && old.scope == *scope && shape.is_related_to(&old.shape);
            let replaced = old
                .iter()
                .filter(|(retired, old)| !was_in_force && retired.is_none() && replaces(old));
            let replaced: Vec<_> = replaced.map(|(_, old)| old).collect();
            let overlapping = || {
                overlapping
                    .iter()
                    .filter(|it| is_rate && it.scope != *scope)
            };
            let others = overlapping().map(|it| it.used).reduce(u64::saturating_add);
            // A limit assumes its `initial_use` only if no earlier limit tells what its calls have used.
            let is_unknown = is_new && replaced.is_empty() && others.is_none();
            let meter = with_limits(policy, vec![limit.as_limit()]);
            let lost = tracked.put_meter(now, &meter, dimensions, is_unknown.then_some(traffic));
            tracked.follow(limit, dimensions);
            tracked.open_billing_days(&self.setup.billing_days);
            // A retired limit has missed the calendars too. A reset that it learned of later would wipe out what it inherits.
            if let Some(calendar) = calendar.filter(|_| !is_new && !was_in_force)
                && self.rules.inherits_from_predecessors()
            {
                tracked.set_clocks(now, calendar, false);
            }
            let mut others = others.unwrap_or(0);
            if !is_new && !was_in_force && self.rules.undoes_rollbacks() {
                // Nothing tells which of the others' calls it had counted before it left, so the larger of the two counts stands.
                let own = tracked.used(now, self.table.get(shared_account(*scope)));
                others = others.saturating_sub(own);
            }
            let others = others.saturating_add(lost);
            self.inherit(now, (&mut tracked, limit.cap), &replaced, others);
            for other in overlapping() {
                self.keep_closed(now, &mut tracked, other.spent_until);
            }
            self.succeed(now, (&mut tracked, limit), &succession, (policy, position));
            self.setup.limits.push(tracked);
        }
        self.setup.retire(now, old);
        self.derive(policy, dimensions);
        self.providers.follow_policy(now, self.rules);
        self.queues.clear(policy, dimensions.width());
        self.begin_review(now, (former, policy));
    }

    /// Follows a `policy` that [only renames](Policy::only_renames) the limits of the `former` one. Use and queues stay as they are.
    pub(crate) fn rename(
        &mut self,
        now: Time,
        (former, policy): (&Policy, &Policy),
        dimensions: &Dimensions,
    ) {
        self.pass_own_caps((former, policy), &policy.inheritances(former, self.rules));
        for (tracked, limit) in self.setup.limits.iter_mut().zip(&policy.scoped_limits) {
            if let Some(shared) = &mut tracked.meter {
                shared.meters.rename([&limit.name]);
            }
        }
        self.derive(policy, dimensions);
        self.providers.follow_names();
        self.begin_review(now, (former, policy));
        // An operator's cap that was dormant may hold under the new name.
        self.queues.check_all(now);
    }

    /// For each of a new policy's `scoped_limits`, what each old scope that counted some of the same calls has used in
    /// its dimension. A limit's list is empty if its scope is already in force, if it has an `each`, or if it counts
    /// slots.
    fn used_by_overlapping(&self, now: Time, policy: &Policy) -> Vec<Vec<Overlap>> {
        let Setup { scopes, limits, .. } = &self.setup;
        let used = |limit: &ScopedLimit| {
            let is_known = scopes
                .iter()
                .any(|old| !old.limits.is_empty() && old.is_that_of(limit));
            if is_known || limit.each.is_some() || limit.kind == ScopedKind::Slots {
                return Vec::new();
            }
            let (new, shape) = (Scope::of(0, limit), Shape::of(limit));
            let used = scopes
                .iter()
                .filter(|old| old.shares_calls(&new, self.rules))
                .filter_map(|scope| {
                    let related = limits
                        .iter()
                        .filter(|old| old.scope == scope.id && old.shape.is_related_to(&shape));
                    let nearest = related.min_by_key(|old| old.shape.per.abs_diff(shape.per))?;
                    Some(Overlap {
                        scope: scope.id,
                        used: nearest.used(now, self.table.get(shared_account(scope.id))),
                        spent_until: nearest.spent_until,
                    })
                });
            used.collect()
        };
        policy.scoped_limits.iter().map(used).collect()
    }

    /// In a policy change, carries use over to the new limit `tracked` from the `replaced` limit with the nearest
    /// period, if any. In each account, what the old limit counts beyond the new one is charged as if it had started
    /// now. An account for all tenants is also charged `others`, the units that it inherits from elsewhere.
    fn inherit(
        &mut self,
        now: Time,
        (tracked, cap): (&mut Tracked, u64),
        replaced: &[&Tracked],
        others: u64,
    ) {
        let account = shared_account(tracked.scope);
        let holder = Holder::unnamed(account, cap);
        let Some(old) = replaced
            .iter()
            .min_by_key(|old| old.shape.per.abs_diff(tracked.shape.per))
        else {
            return self.table.assume(now, (tracked, holder), now, others);
        };
        tracked.roll(now);
        self.keep_closed(now, tracked, old.spent_until);
        let beyond = |account: Option<&Account>| {
            old.used(now, account)
                .saturating_sub(tracked.used(now, account))
        };
        if tracked.is_shared {
            let used = beyond(self.table.get(account)).saturating_add(others);
            return self.table.assume(now, (tracked, holder), now, used);
        }
        let gauge = tracked.gauge(now, cap);
        self.table.change_each(|account| {
            let used = beyond(Some(account));
            if used > 0
                && let Some(counter) = account.counter_mut(now, tracked)
            {
                counter.charge(&gauge, (now, now), used);
            }
        });
    }

    /// Marks a new limit as used up `until` the time to which a restore from a backup had so marked the limit that it
    /// replaces. The mark lasts at most one of the new limit's periods beyond the last time that a granted call can be
    /// sent.
    fn keep_closed(&self, now: Time, tracked: &mut Tracked, until: Time) {
        let at_most = self.latest_start(now).after(tracked.shape.longest_period());
        if until.min(at_most) > tracked.spent_until {
            tracked.close_until(until.min(at_most));
        }
    }

    /// An upper bound on when any call that has been granted by `now` can be sent: its start may lie [`HORIZON_MAX`]
    /// ahead, and it may be sent the longest reply window after that.
    fn latest_start(&self, now: Time) -> Time {
        now.after(HORIZON_MAX)
            .after(self.reply_windows.map_or(WINDOW_KNOB_MAX, |it| it.longest))
    }

    /// The use that `policy.scoped_limits[position]`, a limit for all tenants, hands over to an unscoped limit that
    /// replaces it. It is at least the cap while the limit counts as used up after a restore from a backup. `None` if
    /// there is no such limit.
    pub(crate) fn handed_over(&self, now: Time, policy: &Policy, position: usize) -> Option<u64> {
        let is_closed = self.setup.limits.get(position)?.spent_until > now;
        let cap = policy.scoped_limits.get(position)?.cap;
        let used = self.shared_use(now, position)?;
        Some(if is_closed { used.max(cap) } else { used })
    }

    /// The units that count now in `policy.scoped_limits[position]`, which must be a limit for all tenants together.
    /// `None` if there is no such limit.
    fn shared_use(&self, now: Time, position: usize) -> Option<u64> {
        let tracked = self.setup.limits.get(position)?;
        Some(tracked.used(now, self.table.get(shared_account(tracked.scope))))
    }

    /// Raises the use of `policy.scoped_limits[position]`, a limit for all tenants together, to at least `used`. The
    /// missing units count as if they had started now.
    pub(crate) fn top_up(&mut self, now: Time, policy: &Policy, position: usize, used: u64) {
        let lacking = used.saturating_sub(self.shared_use(now, position).unwrap_or(0));
        if let Some((tracked, limit)) = self
            .setup
            .limits
            .get_mut(position)
            .zip(policy.scoped_limits.get(position))
        {
            let holder = Holder::unnamed(shared_account(tracked.scope), limit.cap);
            self.table.assume(now, (tracked, holder), now, lacking);
        }
    }

    /// Removes all scoped limits and drops all account queues, because the target is deleted. The limits' use is kept
    /// until it expires, in case the target returns. The tiers and caps set for tenants stay while the target is
    /// remembered.
    pub(crate) fn delete(&mut self, now: Time, dimensions: &Dimensions, traffic: &Traffic) {
        if let Some(secret) = self.setup.secret {
            // The former policy can be empty here. Its names only match old limits to new ones, and there are no new
            // ones.
            let none = Policy::default();
            self.put(now, secret, (&none, &none), dimensions, traffic, None);
        }
    }

    /// Checks up to [`SWEEP_PER_OPERATION_MAX`] accounts whose periodic check is due, and removes those without use.
    /// Returns true if it got through all that were due, and false if it stopped at that bound.
    pub(crate) fn sweep(&mut self, now: Time) -> bool {
        (0..SWEEP_PER_OPERATION_MAX).any(|_| !self.table.sweep_next(now, &self.setup))
    }

    /// After a restore from a backup, treats every limit with a period of at most `per_max` as used up, as
    /// [`State::assume_spent`](crate::State::assume_spent) describes. The lost cluster may have used accounts that the
    /// backup does not have, so a limit with counters is marked as used up for all accounts at once.
    /// Credit stays open, since no reset would ever open it again.
    pub(crate) fn assume_spent(&mut self, now: Time, per_max: Micros) {
        self.providers.assume_spent(now, per_max);
        let latest = self.latest_start(now);
        for tracked in self
            .setup
            .limits
            .iter_mut()
            .filter(|it| it.shape.per <= per_max && !it.shape.is_credit())
        {
            match &mut tracked.meter {
                Some(shared) => shared
                    .meters
                    .assume_spent(now, per_max, &mut shared.traffic),
                None => tracked.close_until(latest.after(tracked.shape.longest_period())),
            }
        }
    }
}

impl Shape {
    /// An upper bound on the length of one period. A calendar period gets an eighth more than its usual length, which
    /// covers months of 31 days, and days on which the clocks go back.
    fn longest_period(&self) -> Micros {
        let more = self.calendar.as_ref().map_or(0, |_| self.per / 8);
        self.per.saturating_add(more)
    }

    /// True if a limit of one shape can inherit use from a limit of the other in a policy change: both count the same
    /// dimension, and neither is a limit on running calls.
    fn is_related_to(&self, other: &Shape) -> bool {
        self.dimension == other.dimension && ![self.kind, other.kind].contains(&ScopedKind::Slots)
    }
}

impl Tracked {
    /// Sets up this limit's shared meter, if it has one, from a `policy` that has only this limit. `traffic`, if given,
    /// is the whole target's record of starts, and is used in place of the meter's own.
    ///
    /// Returns the units of use that were lost because a bucket became a sliding window, and otherwise 0. A bucket has
    /// no log of starts to hand over.
    fn put_meter(
        &mut self,
        now: Time,
        policy: &Policy,
        dimensions: &Dimensions,
        traffic: Option<&Traffic>,
    ) -> u64 {
        let was_bucket = self.shape.kind == ScopedKind::Bucket;
        let before = self.used(now, None);
        if let Some(shared) = &mut self.meter {
            let traffic = traffic.unwrap_or(&shared.traffic);
            shared
                .meters
                .put(now, policy, dimensions, traffic, Rules::V4);
        }
        let needs_log = was_bucket && policy.limits.iter().any(|it| it.kind == Kind::Sliding);
        if needs_log {
            before.saturating_sub(self.used(now, None))
        } else {
            0
        }
    }
}

impl Setup {
    fn new_id(&mut self) -> u64 {
        self.next_id = self.next_id.saturating_add(1);
        self.next_id
    }

    /// Builds the scopes (`each` and `only`) of a new policy. Each keeps the id, and so the accounts, of an equal old
    /// scope, or of an overlapping one that leaves the policy. Returns the scope id of each of `policy.scoped_limits`.
    fn put_scopes(&mut self, policy: &Policy) -> Vec<u64> {
        let mut old = std::mem::take(&mut self.scopes);
        let is_kept = |scope: &Scope| {
            policy
                .scoped_limits
                .iter()
                .any(|limit| scope.is_that_of(limit))
        };
        let mut ids = Vec::new();
        for (position, limit) in policy.scoped_limits.iter().enumerate() {
            if !self.scopes.iter().any(|scope| scope.is_that_of(limit)) {
                let new = Scope::of(0, limit);
                let same = old.iter().position(|scope| scope.is_that_of(limit));
                let similar = || {
                    old.iter()
                        .position(|scope| !is_kept(scope) && scope.overlaps(&new))
                };
                let id = same.or_else(similar).map(|index| old.remove(index).id);
                let id = id.unwrap_or_else(|| self.new_id());
                self.scopes.push(Scope { id, ..new });
            }
            if let Some(scope) = self.scopes.iter_mut().find(|scope| scope.is_that_of(limit)) {
                scope.limits.push(position);
                ids.push(scope.id);
            }
        }
        self.scopes.lean_sort_by_key(Scope::breadth);
        self.scopes.extend(old.into_iter().map(|scope| Scope {
            limits: Vec::new(),
            ..scope
        }));
        ids
    }

    /// Keeps the `old` limits, which a policy change has removed, until their use has expired, in case a later policy
    /// brings them back. At most [`SCOPED_LIMITS_MAX`] stay, those that expire last. Then drops the scopes that no
    /// limit has.
    fn retire(&mut self, now: Time, old: Unclaimed) {
        // Keep a retired limit for twice its period, which covers margins, use that is carried over a reset, and months
        // of 31 days.
        let until = |limit: &Tracked| {
            now.after(limit.shape.per.saturating_mul(2))
                .after(WINDOW_KNOB_MAX)
        };
        self.retired = old
            .into_iter()
            // An operator has agreed to drop such credit, so it must not come back.
            .filter(|(_, limit)| !limit.shape.is_credit())
            .map(|(known, limit)| (known.unwrap_or_else(|| until(&limit)), limit))
            .collect();
        self.retired.lean_sort_by_key(|(until, _)| Reverse(*until));
        self.retired.truncate(SCOPED_LIMITS_MAX);
        self.scopes.retain(|scope| {
            !scope.limits.is_empty() || self.retired.iter().any(|(_, it)| it.scope == scope.id)
        });
    }
}
