//! Carries use over to the limits of a new policy: no change of a policy may be a fresh cap.

use super::{Meter, Meters, NO_INDEX, Retired};
use crate::estimate::Cost;
use crate::limits::LIMITS_MAX;
use crate::types::time::Time;
use crate::types::units::DimensionSet;
use crate::{EnforcedBy, InitialUse, Kind, Limit, Micros, Policy, ProviderCounts, Rules};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The moment at which a policy is put.
#[derive(Clone, Copy)]
struct Change {
    now: Time,
    /// Now, or the latest start if that is still ahead.
    latest: Time,
    rules: Rules,
}

impl Meters {
    /// Puts the limits of a policy in force. Returns the indices whose dimensions it no longer names: they may be
    /// reused at once, so costs that are kept elsewhere have to be cleared in them.
    pub(crate) fn put(&mut self, now: Time, policy: &Policy, rules: Rules) -> DimensionSet {
        let freed = self.assign_indices(policy);
        let mut known = self.retire_in_force(now);
        known.append(&mut self.retired);
        let change = Change {
            now,
            latest: now.max(self.last_start),
            rules,
        };
        if rules.keeps_margins() {
            for old in &mut known {
                old.meter.take_aside(Time::MAX);
                old.change_margin(change, policy);
            }
        }
        let mut superseded = BTreeSet::new();
        let mut continued = BTreeSet::new();
        for limit in &policy.limits {
            let (indices, related) = related_to(limit, &known);
            let dimension_index = self.index_of(&limit.dimension).unwrap_or(NO_INDEX);
            let mut meter = Meter::new(limit.clone(), dimension_index, policy);
            let mut candidates = indices.iter().zip(&related);
            match candidates.find(|(index, old)| {
                meter.counts_like(&old.meter, rules) && continued.insert(**index)
            }) {
                Some((_, old)) => meter.continue_from(change, &old.meter),
                None => meter.inherit_all(change, &related),
            }
            if limit.initial_use == InitialUse::Full {
                let has_gap = related.iter().any(|old| self.missed_a_start(old));
                self.assume_used(change, &mut meter, if has_gap { &[] } else { &related });
                if has_gap {
                    // A later limit could not tell that these logs have gaps.
                    superseded.extend(indices);
                }
            }
            meter.expire(now);
            self.in_force.push(meter);
        }
        superseded.append(&mut continued);
        let known = known.into_iter().enumerate();
        let kept = known.filter(|(index, old)| !superseded.contains(index) && old.until > now);
        self.keep_counting(kept.map(|(_, old)| old));
        freed
    }

    /// Retires all limits.
    pub(crate) fn delete(&mut self, now: Time) {
        let retired = self.retire_in_force(now);
        self.keep_counting(retired.into_iter());
    }

    /// Gives each dimension of the policy an index, and returns those that were freed.
    fn assign_indices(&mut self, policy: &Policy) -> DimensionSet {
        let named: BTreeSet<_> = policy.limits.iter().map(|limit| &limit.dimension).collect();
        let mut freed = DimensionSet::default();
        for (index, dimension) in self.dimensions() {
            if !named.contains(dimension) {
                freed.insert(index);
            }
        }
        freed.clear(&mut self.dimensions);
        freed.clear(&mut self.largest);
        for dimension in named {
            if self.index_of(dimension).is_none()
                && let Some(free) = self.dimensions.iter_mut().find(|named| named.is_none())
            {
                *free = Some(dimension.clone());
            }
        }
        freed
    }

    fn retire_in_force(&mut self, now: Time) -> Vec<Retired> {
        // The latest start may be in the future.
        let latest = now.max(self.last_start);
        let retire = |meter: Meter| Retired {
            until: latest.max(meter.last_late).after(meter.period()),
            overhang: meter.last_late.since(latest),
            meter,
        };
        self.in_force.drain(..).map(retire).collect()
    }

    /// Adds retired limits, and keeps those that expire last.
    fn keep_counting(&mut self, retired: impl Iterator<Item = Retired>) {
        for mut old in retired {
            old.meter.dimension_index = self
                .index_of(&old.meter.limit.dimension)
                .unwrap_or(NO_INDEX);
            self.retired.push(old);
        }
        self.retired.sort_by_key(|old| Reverse(old.until));
        self.retired.truncate(LIMITS_MAX);
    }

    /// True if calls have started while no limit named this one's dimension.
    fn missed_a_start(&self, old: &Retired) -> bool {
        old.meter.dimension_index == NO_INDEX && self.last_start > old.since()
    }

    /// Counts as used what calls in a meter's period may have taken without being `recorded`.
    fn assume_used(&self, change: Change, meter: &mut Meter, recorded: &[&Retired]) {
        let Change { now, rules, .. } = change;
        if !self.served || self.last_start.after(meter.period()) <= now {
            return;
        }
        // A bucket has no log that a sliding limit could start with.
        let useful = |old: &&Meter| meter.is_bucket() || !old.is_bucket();
        let recorded = recorded.iter().map(|old| &old.meter).filter(useful);
        // A margin that was just raised does not make a log remember more.
        let span = |meter: &Meter| {
            if rules.counts_unlogged_use() {
                meter.limit.per
            } else {
                meter.period()
            }
        };
        let longest = recorded.max_by_key(|old| span(old));
        let Some(old) = longest.filter(|old| span(old).saturating_mul(2) >= span(meter)) else {
            meter.fill(now, now);
            meter.pacer.spend_until(now.as_nanos());
            meter.unknown_until = rules.counts_unlogged_use().then_some(now);
            return;
        };
        if rules.counts_unlogged_use()
            && old.limit.per < meter.limit.per
            && let (Some(window), Some(forgotten)) =
                (&mut meter.window, now.checked_before(span(old)))
        {
            // The old log lacks one of its periods at most, in which it let one cap through at most.
            window.add(forgotten, Cost::exact(old.limit.cap));
        }
        if let Some(unknown_until) = meter.unknown_until {
            meter.fill(now, unknown_until);
        }
    }
}

/// The limits that know about a new one's use, with their indices: those of its dimension. A record of real use is
/// too low for a limit that counts reservations, and serves it only if there is no other.
fn related_to<'a>(limit: &Limit, known: &'a [Retired]) -> (Vec<usize>, Vec<&'a Retired>) {
    let reserves = |limit: &Limit| limit.provider_counts == ProviderCounts::Reservation;
    let related = known
        .iter()
        .enumerate()
        .filter(|(_, old)| old.meter.limit.dimension == limit.dimension);
    let choosy = reserves(limit) && related.clone().any(|(_, old)| reserves(&old.meter.limit));
    related
        .filter(|(_, old)| !choosy || reserves(&old.meter.limit))
        .unzip()
}

/// Orders logs by how well they serve a new limit. The best is the shortest that covers its period, because a longer
/// one is coarser, or else the longest.
fn fitness(old: &Limit, new: &Limit) -> impl Ord + use<> {
    (old.per >= new.per, Reverse(old.per.abs_diff(new.per)))
}

impl Retired {
    /// When it was retired, or the latest start if that was still ahead then.
    fn since(&self) -> Time {
        self.until.before(self.meter.period()).before(self.overhang)
    }

    /// Counts later starts with the margin of a new policy, and earlier ones at least as long as before.
    fn change_margin(&mut self, change: Change, policy: &Policy) {
        let mut meter = Meter::new(self.meter.limit.clone(), self.meter.dimension_index, policy);
        if meter.margin == self.meter.margin {
            return;
        }
        meter.pacer.clone_from(&self.meter.pacer);
        let (since, delay) = (self.since(), meter.inherit_log(change, &self.meter));
        self.overhang = self.overhang.saturating_add(delay);
        self.until = since.after(self.overhang).after(meter.period());
        self.meter = meter;
    }
}

impl Meter {
    fn is_bucket(&self) -> bool {
        self.limit.kind == Kind::Bucket
    }

    /// True if the other's record of use can be continued as it is. A bucket's is a time, which stands for other units
    /// in a bucket of another size.
    fn counts_like(&self, other: &Meter, rules: Rules) -> bool {
        let size = |meter: &Meter| (meter.limit.cap, meter.limit.burst);
        let is_resized =
            rules.keeps_bucket_levels() && self.is_bucket() && size(self) != size(other);
        self.limit.kind == other.limit.kind && self.period() == other.period() && !is_resized
    }

    /// Continues a meter that [counts like](Meter::counts_like) this. What a raise adds to a sliding cap is credit.
    /// Whoever raises it expects calls to start at once.
    fn continue_from(&mut self, change: Change, other: &Meter) {
        (self.last_late, self.unknown_until) = (other.last_late, other.unknown_until);
        self.window.clone_from(&other.window);
        self.pacer.clone_from(&other.pacer);
        if change.rules.bounds_returning_debt() {
            // While it was retired, it was charged whatever higher caps let through.
            let latest = change.latest.max(self.last_late);
            self.pacer.cap_debt(latest.after(self.period()).as_nanos());
        }
        if !self.is_bucket() {
            let added = self.limit.cap.saturating_sub(other.limit.cap);
            self.pacer.correct(self.cap_time(added).saturating_neg());
        }
    }

    /// Takes over the use that the other limits of its dimension have recorded.
    fn inherit_all(&mut self, change: Change, related: &[&Retired]) {
        let mut related: Vec<&Meter> = related.iter().map(|old| &old.meter).collect();
        let is_resized =
            |old: &&Meter| self.is_bucket() && old.is_bucket() && old.limit.per == self.limit.per;
        if change.rules.keeps_bucket_levels() && related.iter().any(is_resized) {
            // Limits over other periods know less about this bucket.
            related.retain(is_resized);
        }
        related.sort_by_key(|old| fitness(&old.limit, &self.limit));
        for old in related {
            if change.rules.keeps_bucket_levels() && self.is_bucket() && old.is_bucket() {
                self.inherit_level(change, old);
            } else {
                self.inherit_debt(change, old);
            }
            self.inherit_log(change, old);
        }
    }

    /// Takes as many units out of this bucket as the other lacks, until it is empty.
    fn inherit_level(&mut self, change: Change, other: &Meter) {
        let full = |meter: &Meter| change.now.as_nanos().saturating_sub(meter.burst(0, None));
        let scaled = |ns: i128, by: u64, over: u64| {
            let ns = ns.saturating_mul(i128::from(by.max(1)));
            ns.checked_div(i128::from(over)).unwrap_or(ns)
        };
        let lacking = other.pacer.spent_until().saturating_sub(full(other)).max(0);
        let lacking = scaled(
            scaled(lacking, other.limit.cap, self.limit.cap),
            self.period(),
            other.period(),
        );
        let empty = change.latest.max(other.last_late).as_nanos();
        self.pacer
            .spend_until(full(self).saturating_add(lacking).min(empty));
        self.pacer.forbid_refunds(change.latest);
    }

    /// Takes over the time up to which the other limit has spent its cap.
    fn inherit_debt(&mut self, Change { now, .. }: Change, other: &Meter) {
        self.pacer.inherit(&other.pacer);
        // What is owed to a limit with a long period must not delay calls for longer than this one's.
        self.pacer.cap_debt(now.after(self.period()).as_nanos());
        if let (None, Some(theirs)) = (&self.window, &other.window) {
            // The bucket lacks what the log holds, as if it had been taken just now. It cannot be more than empty.
            let left = self
                .burst(0, None)
                .saturating_sub(self.cap_time(theirs.units_at(now)));
            self.pacer
                .spend_until(now.as_nanos().saturating_sub(left.max(0)));
        }
    }

    /// Replaces its log by the other's, if both have one. Returns how much later the starts count from, so that they
    /// keep their margin.
    fn inherit_log(&mut self, change: Change, other: &Meter) -> Micros {
        let has_margin =
            change.rules.keeps_margins() && self.limit.enforced_by == EnforcedBy::Provider;
        let delay = if has_margin {
            self.margin.shortfall(other.margin)
        } else {
            0
        };
        let latest = change.latest.max(other.last_late);
        if let (Some(mine), Some(theirs)) = (&mut self.window, &other.window) {
            *mine = theirs.with_period(mine.period(), latest, delay);
            self.unknown_until = other.unknown_until;
        }
        if latest.after(delay) > change.latest {
            self.last_late = self.last_late.max(latest.after(delay));
        }
        delay
    }

    /// Logs what is left of the cap as used `at` that time.
    fn fill(&mut self, now: Time, at: Time) {
        if let Some(window) = &mut self.window {
            let unused = self.limit.cap.saturating_sub(window.units_at(now));
            window.add(at, Cost::exact(unused));
        }
    }
}
