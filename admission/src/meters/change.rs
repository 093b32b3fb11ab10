//! Carries use over to the limits of a new policy: no change of a policy may be a fresh cap.

use super::{Meter, Meters, NO_SLOT, Retired};
use crate::estimate::Cost;
use crate::limits::LIMITS_MAX;
use crate::time::Time;
use crate::units::Slots;
use crate::{EnforcedBy, InitialUse, Limit, Micros, Policy, Rules};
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
    /// Puts the limits of a policy in force. Returns the slots whose dimensions it no longer names: they may be reused
    /// at once, so costs that are kept elsewhere have to be cleared in them.
    pub(crate) fn put(&mut self, now: Time, policy: &Policy, rules: Rules) -> Slots {
        let freed = self.assign_slots(policy);
        let mut known = self.retire_in_force(now);
        known.append(&mut self.retired);
        let change = Change {
            now,
            latest: now.max(self.last_start),
            rules,
        };
        if rules >= Rules::V2 {
            known
                .iter_mut()
                .for_each(|old| old.change_guard(change, policy));
        }
        let mut superseded = BTreeSet::new();
        let mut continued = BTreeSet::new();
        for limit in &policy.limits {
            let related = known.iter().enumerate();
            let related = related.filter(|(_, old)| old.meter.limit.dimension == limit.dimension);
            let (indices, related): (Vec<usize>, Vec<&Retired>) = related.unzip();
            let slot = self.slot_of(&limit.dimension).unwrap_or(NO_SLOT);
            let mut meter = Meter::new(limit.clone(), slot, policy);
            let mut candidates = indices.iter().zip(&related);
            match candidates
                .find(|(index, old)| meter.counts_like(&old.meter) && continued.insert(**index))
            {
                Some((_, old)) => meter.continue_from(&old.meter),
                None => meter.inherit_all(change, &related),
            }
            if limit.initial_use == InitialUse::Full {
                let has_gap = related.iter().any(|old| self.missed_a_start(old));
                self.assume_used(now, &mut meter, if has_gap { &[] } else { &related });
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

    /// Gives each dimension of the policy a slot, and returns those that were freed.
    fn assign_slots(&mut self, policy: &Policy) -> Slots {
        let named: BTreeSet<_> = policy.limits.iter().map(|limit| &limit.dimension).collect();
        let mut freed = Slots::default();
        for (slot, dimension) in self.dimensions() {
            if !named.contains(dimension) {
                freed.insert(slot);
            }
        }
        freed.clear(&mut self.slots);
        freed.clear(&mut self.largest);
        for dimension in named {
            if self.slot_of(dimension).is_none()
                && let Some(free) = self.slots.iter_mut().find(|slot| slot.is_none())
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
            old.meter.slot = self.slot_of(&old.meter.limit.dimension).unwrap_or(NO_SLOT);
            self.retired.push(old);
        }
        self.retired.sort_by_key(|old| Reverse(old.until));
        self.retired.truncate(LIMITS_MAX);
    }

    /// True if calls have started while no limit named this one's dimension.
    fn missed_a_start(&self, old: &Retired) -> bool {
        old.meter.slot == NO_SLOT && self.last_start > old.since()
    }

    /// Counts a meter as used up if there were calls in its period that no limit has `recorded`.
    fn assume_used(&self, now: Time, meter: &mut Meter, recorded: &[&Retired]) {
        if !self.served || self.last_start.after(meter.period()) <= now {
            return;
        }
        // A bucket has no log that a sliding limit could start with.
        let useful = |old: &&Meter| old.window.is_some() || meter.window.is_none();
        let recorded = recorded.iter().map(|old| &old.meter).filter(useful);
        let longest = recorded.max_by_key(|old| old.period());
        // A slightly longer period, as after a change of the guard, starts with what is known.
        if longest.is_none_or(|old| old.period().saturating_mul(2) < meter.period()) {
            meter.fill(now);
        }
    }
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

    /// Counts later starts with the guard of a new policy, and earlier ones at least as long as before.
    fn change_guard(&mut self, change: Change, policy: &Policy) {
        let mut meter = Meter::new(self.meter.limit.clone(), self.meter.slot, policy);
        if meter.guard == self.meter.guard {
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
    /// True if the other's record of use can be continued as it is.
    fn counts_like(&self, other: &Meter) -> bool {
        self.limit.kind == other.limit.kind && self.period() == other.period()
    }

    /// Continues a meter that [counts like](Meter::counts_like) this. What a raise adds to a sliding cap is credit.
    fn continue_from(&mut self, other: &Meter) {
        self.last_late = other.last_late;
        self.window.clone_from(&other.window);
        self.pacer.clone_from(&other.pacer);
        if self.window.is_some() {
            let added = self.limit.cap.saturating_sub(other.limit.cap);
            self.pacer.correct(self.cap_time(added).saturating_neg());
        }
    }

    /// Takes over the use that the other limits of its dimension have recorded.
    fn inherit_all(&mut self, change: Change, related: &[&Retired]) {
        let mut related: Vec<&Meter> = related.iter().map(|old| &old.meter).collect();
        related.sort_by_key(|old| fitness(&old.limit, &self.limit));
        for old in related {
            self.inherit_debt(change, old);
            self.inherit_log(change, old);
        }
    }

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
    /// keep their guard.
    fn inherit_log(&mut self, change: Change, other: &Meter) -> Micros {
        let guarded = change.rules >= Rules::V2 && self.limit.enforced_by == EnforcedBy::Provider;
        let delay = if guarded {
            self.guard.shortfall(other.guard)
        } else {
            0
        };
        let latest = change.latest.max(other.last_late);
        if let (Some(mine), Some(theirs)) = (&mut self.window, &other.window) {
            *mine = theirs.with_period(mine.period(), latest, delay);
        }
        if latest.after(delay) > change.latest {
            self.last_late = self.last_late.max(latest.after(delay));
        }
        delay
    }

    /// Assumes that the whole cap was used just now.
    fn fill(&mut self, now: Time) {
        if let Some(window) = &mut self.window {
            let unused = self.limit.cap.saturating_sub(window.units_at(now));
            window.add(now, Cost::exact(unused));
        }
        self.pacer.spend_until(now.as_nanos());
    }
}
