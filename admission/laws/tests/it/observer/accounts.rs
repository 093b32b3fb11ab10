//! Adds up what one account has used, and what its cap is.

use super::limits::{Change, Concerns, Holder};
use super::{Caller, Charge, Moment, Observer, Watched};
use crate::fleet::{WallClock, window_end};
use crate::units::{REQUESTS, SECOND};
use std::iter::Sum;
use weir_admission::{
    CalendarPeriod, EnforcedBy, Estimate, Micros, ProviderCounts, ScopedKind, WallTime,
};

/// The most by which a start counts longer than a period: for the reply window, the send spread and the clocks.
const MARGIN: Micros = 3 * SECOND / 2;
/// The longest margin of a scenario's policy, without the longer reply windows that callers ask for.
const POLICY_MARGIN_MAX: Micros = SECOND / 2;
/// More than any account of a scenario can use.
const UNKNOWN: i64 = 1 << 50;

/// The least and the most that an amount can be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) low: i64,
    pub(crate) high: i64,
}

impl Range {
    pub(crate) fn of(low: u64, high: u64) -> Range {
        let (low, high) = (low as i64, high as i64);
        Range { low, high }
    }

    pub(crate) fn contains(self, amount: i64) -> bool {
        (self.low..=self.high).contains(&amount)
    }
}

impl Sum for Range {
    fn sum<I: Iterator<Item = Range>>(ranges: I) -> Range {
        ranges.fold(Range::default(), |sum, it| Range {
            low: sum.low + it.low,
            high: sum.high + it.high,
        })
    }
}

/// The account in which one limit counts one caller, now.
pub(crate) struct Account<'a> {
    observer: &'a Observer,
    limit: &'a Watched,
    caller: &'a Caller,
    holder: Holder,
}

impl Observer {
    pub(crate) fn account<'a>(&'a self, limit: &'a Watched, caller: &'a Caller) -> Account<'a> {
        Account {
            observer: self,
            limit,
            caller,
            holder: limit.holder(&caller.tenant, &caller.labels),
        }
    }

    /// The cap that the policy gives an account, by its member, its tenant or the tenant's tier.
    pub(super) fn cap_by_policy(&self, limit: &Watched, (tenant, member): &Holder) -> u64 {
        let (Some(tenant), keys) = (tenant, &limit.keys) else {
            return limit.keys.cap;
        };
        let listed = self.policy.tiers.iter().find(|it| it.1.contains(tenant));
        let tier = self.tiers.get(tenant).or(listed.map(|(tier, _)| tier));
        let of_member = member.as_ref().and_then(|it| keys.caps.get(it));
        let named = of_member.or(keys.caps.get(tenant.as_str()));
        *(named.or(tier.and_then(|it| keys.tier_caps.get(it)))).unwrap_or(&keys.cap)
    }
}

impl Account<'_> {
    /// The cap with its additions, less the use. It is negative in debt.
    pub(crate) fn balance(&self) -> Range {
        let (cap, used) = (self.cap(), self.used());
        Range {
            low: cap.low - used.high,
            high: cap.high - used.low,
        }
    }

    /// The cap with its additions.
    pub(crate) fn cap(&self) -> Range {
        let (limit, (tenant, member)) = (self.limit, &self.holder);
        let own = limit.own_caps.get(&(tenant.clone(), None));
        let may_inherit = limit.keys.kind == ScopedKind::Fixed || self.observer.has_own_caps;
        if own == Some(&0) || (limit.added_at.is_some() && may_inherit) || !self.knows_windows() {
            let (low, high) = (-UNKNOWN, UNKNOWN);
            return Range { low, high };
        }
        let has_exception = member
            .as_ref()
            .is_some_and(|it| limit.keys.caps.contains_key(it));
        let set = (limit.own_caps.get(&self.holder)).or(own.filter(|_| !has_exception));
        let by_policy = self.observer.cap_by_policy(limit, &self.holder);
        let mut cap = set.map_or(Range::of(by_policy, by_policy), |it| Range::of(*it, *it));
        let mut added = 0;
        for (at, change) in self.changes_since(&[Change::Deleted]) {
            match change {
                Change::Added(units) if self.window(at.time) == self.window(self.now()) => {
                    added += units;
                }
                Change::ChargedUnder(former) if set.is_none() => {
                    cap.low = cap.low.max(former as i64)
                }
                _ => {}
            }
        }
        if limit.keys.is_credit() && set.is_none() {
            cap.high = cap.high.max(limit.highest_former_cap as i64);
        }
        [
            cap,
            Range {
                low: added,
                high: added,
            },
        ]
        .into_iter()
        .sum()
    }

    /// The units that count against the cap.
    pub(crate) fn used(&self) -> Range {
        let reset = self.last(&[Change::Reset, Change::Deleted]);
        let mut used: Range = self.charges().map(|it| self.counted(it, reset)).sum();
        for (at, change) in self.changes_since(&[Change::Reset, Change::Deleted]) {
            if let Change::Transferred(units) = change
                && self.window(at.time) == self.window(self.now())
            {
                used.low += units;
                // Only credit gets back more than it has used.
                used.high += if self.limit.keys.is_credit() {
                    units
                } else {
                    units.max(0)
                };
            }
        }
        if self.limit.keys.kind == ScopedKind::Bucket {
            used = Range::of(0, self.level());
        }
        if self.now() < self.limit.unknown_until || !self.knows_windows() {
            // Refunds may still have taken it below 0.
            (used.low, used.high) = (used.low.min(0), UNKNOWN);
        }
        used
    }

    /// The most that a bucket with this cap can lack. Without any, a pacer has nothing to wait for either.
    pub(crate) fn level(&self) -> u64 {
        let (per, index) = (self.limit.keys.per.unwrap(), self.limit.index());
        let cap = self.cap().low.max(1) as u64;
        let margin = MARGIN * u64::from(self.limit.is_paced());
        // Calls that start within a policy's margin may arrive together, so a shallower bucket spaces them further apart.
        let is_spaced = margin > 0 && self.limit.keys.kind == ScopedKind::Bucket;
        let burst = (self.limit.keys.burst.filter(|_| is_spaced)).unwrap_or(POLICY_MARGIN_MAX);
        let spacing = POLICY_MARGIN_MAX.div_ceil(burst.max(1));
        // The whole cost may be taken at the start, and again when the use becomes known.
        let mut takes = Vec::from_iter(self.charges().flat_map(|it| {
            let times = [
                Some(it.start.max(it.charged_at.time)),
                it.ended.map(|(_, last)| last.time),
            ];
            times
                .into_iter()
                .flatten()
                .map(|at| (at + margin, it.most[index] * spacing))
        }));
        takes.sort_unstable();
        let take = |full_at: Micros, (at, units): (Micros, u64)| {
            full_at.max(at) + (units * per).div_ceil(cap)
        };
        let full_at = takes.into_iter().fold(0, take);
        (full_at.saturating_sub(self.now()) * cap).div_ceil(per)
    }

    fn now(&self) -> Micros {
        self.observer.now.time
    }

    fn charges(&self) -> impl Iterator<Item = &Charge> {
        let all = self.observer.charges.values();
        all.filter(|it| self.limit.counts_with(self.caller, &it.caller))
    }

    /// What the account counts of one charge, if it was last `reset` then.
    fn counted(&self, charge: &Charge, reset: Option<Moment>) -> Range {
        let (keys, index, now) = (&self.limit.keys, self.limit.index(), self.now());
        let (is_own, is_ours) = (keys.each.is_some(), keys.enforced_by == EnforcedBy::Us);
        let (is_certain, is_possible) = match keys.kind {
            ScopedKind::Slots => self.holds_slot(charge),
            ScopedKind::Fixed => {
                let margin = if is_ours { 0 } else { 2 * MARGIN };
                let first = self.window(charge.start.min(charge.charged_at.time));
                let last = self.window(charge.start + margin);
                let is_possible = last >= self.window(now.saturating_sub(margin));
                (first == self.window(now), is_possible)
            }
            ScopedKind::Sliding | ScopedKind::Bucket => {
                let per = keys.per.unwrap();
                // A provider may count the open part of a cost only when the call ends.
                let ended = charge.ended.map_or(now, |(_, last)| last.time);
                let latest = if is_own {
                    charge.start
                } else {
                    ended.max(charge.start) + MARGIN
                };
                (now < charge.start + per, now < latest + per + per / 16)
            }
        };
        let (mut used, most) = (charge.used[index], charge.most[index] as i64);
        let is_exact = is_ours && keys.is_quota() && keys.provider_counts == ProviderCounts::Use;
        if !is_exact || (charge.is_prepaid && !charge.is_settled) || keys.kind == ScopedKind::Slots
        {
            used.high = most;
        }
        // A reservation may outlast the estimate of a call that has expired.
        let may_reserve =
            keys.estimate == Some(Estimate::Reserve) || keys.overdraft || index == REQUESTS;
        if may_reserve && !charge.is_settled {
            used.high = most;
        }
        let began_after = |at: Moment| at < charge.charged_at && at.time <= charge.start;
        let is_seen = reset
            .into_iter()
            .chain(self.limit.added_at)
            .all(began_after);
        let is_forgotten = reset.is_some_and(|at| {
            let has_ended = charge.ended.is_some_and(|(_, last)| last < at);
            charge.charged_at < at && (has_ended || (is_own && keys.kind != ScopedKind::Slots))
        });
        // Shared limits do not believe all that a confined caller says.
        let is_believed = is_own || !charge.is_confined;
        Range {
            low: used.low * i64::from(is_certain && is_seen && is_believed),
            high: used.high * i64::from(is_possible && !is_forgotten),
        }
    }

    /// Whether a call certainly holds a slot, and whether it may. The shortest `ttl` of any limit is 10 s.
    fn holds_slot(&self, charge: &Charge) -> (bool, bool) {
        let Some(heard) = charge.last_heard.filter(|_| charge.ended.is_none()) else {
            return (false, false);
        };
        let changed = self.observer.last_put.max(heard);
        let lapses_at = changed + self.limit.keys.ttl.unwrap() + 2 * SECOND;
        (self.now() < heard + 10 * SECOND, self.now() < lapses_at)
    }

    /// The end of the fixed window around a time, which tells it from others.
    fn window(&self, time: Micros) -> WallTime {
        let (keys, wall) = (&self.limit.keys, WallClock::default().at(time));
        let Some(unit) = keys.calendar else {
            return keys.per.map_or(0, |per| (wall / per + 1) * per);
        };
        let (zone, starts) = (keys.zone.clone(), keys.starts.map(|it| it as u8));
        window_end(&CalendarPeriod { unit, zone, starts }, wall)
    }

    fn knows_windows(&self) -> bool {
        let resets = self.limit.keys.kind == ScopedKind::Fixed && !self.limit.keys.is_credit();
        !resets || !(self.observer.has_clock_jumped || self.last(&[Change::BillingDay]).is_some())
    }

    fn changes(&self) -> impl Iterator<Item = (Moment, Change)> {
        let events = self.limit.events.iter();
        let own = events.filter(|(_, concerns, _)| match concerns {
            Concerns::All => true,
            Concerns::Tenant(tenant) => self.holder.0.as_ref() == Some(tenant),
            Concerns::Account(holder) => *holder == self.holder,
        });
        own.map(|(at, _, change)| (*at, *change))
    }

    /// When the last of these `changes` was made.
    fn last(&self, changes: &[Change]) -> Option<Moment> {
        let found = self.changes().filter(|(_, it)| changes.contains(it));
        found.map(|(at, _)| at).last()
    }

    fn changes_since(&self, changes: &[Change]) -> impl Iterator<Item = (Moment, Change)> {
        let last = self.last(changes);
        self.changes().filter(move |(at, _)| Some(*at) > last)
    }
}
