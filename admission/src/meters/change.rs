//! Puts the limits of a new policy in force, and decides which old meters each of them learns its use from.

use super::dimensions::NO_INDEX;
use super::meter::Meter;
use super::set::Retired;
use super::{Dimensions, MeterSet, Pace, Passing, Spacing, Traffic};
use crate::lean::LeanSort as _;
use crate::limits::LIMITS_MAX;
use crate::types::time::Time;
use crate::{InitialUse, Limit, LimitName, Policy, ProviderCounts, Rules};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The moment at which a policy is put.
#[derive(Clone, Copy)]
pub(super) struct Change {
    pub(super) now: Time,
    /// Now, or the latest start if that is still ahead.
    pub(super) latest: Time,
    pub(super) rules: Rules,
}

impl MeterSet {
    /// The limits of a policy, without any use.
    pub(crate) fn unused(policy: &Policy) -> MeterSet {
        let mut dimensions = Dimensions::default();
        dimensions.assign(policy);
        let meter = |limit| unused_meter(limit, policy, &dimensions);
        MeterSet {
            in_force: policy.limits.iter().map(meter).collect(),
            retired: Vec::new(),
        }
    }

    /// Puts the limits of a policy in force. The `dimensions` are already those of this policy.
    pub(crate) fn put(
        &mut self,
        now: Time,
        policy: &Policy,
        dimensions: &Dimensions,
        traffic: &Traffic,
        rules: Rules,
    ) {
        let latest = now.max(traffic.last_start());
        let change = Change { now, latest, rules };
        let mut known = self.retire_in_force(latest);
        known.append(&mut self.retired);
        if rules.keeps_margins() {
            for old in &mut known {
                old.change_margin(change, policy);
            }
        }
        let mut superseded = BTreeSet::new();
        let mut continued = BTreeSet::new();
        for limit in &policy.limits {
            let (positions, related) = related_to(limit, &known);
            let records: Vec<&Meter> = related.iter().map(|old| &old.meter).collect();
            let mut meter = unused_meter(limit, policy, dimensions);
            let mut candidates = positions.iter().zip(&records);
            match candidates.find(|(position, old)| {
                meter.counts_like(old, rules) && continued.insert(**position)
            }) {
                Some((_, old)) => meter.continue_from(change, old),
                None => meter.inherit_all(change, &records),
            }
            if limit.initial_use == InitialUse::Full {
                let has_gap = related.iter().any(|old| old.missed_a_start(traffic));
                if traffic.has_started_within(now, meter.period()) {
                    meter.assume_used(change, if has_gap { &[] } else { &records });
                }
                if has_gap {
                    // A later limit could not tell that these logs have gaps.
                    superseded.extend(positions);
                }
            }
            meter.expire(now);
            self.in_force.push(meter);
        }
        superseded.append(&mut continued);
        let known = known.into_iter().enumerate();
        let kept =
            known.filter(|(position, old)| !superseded.contains(position) && old.until > now);
        self.keep_counting(kept.map(|(_, old)| old), dimensions);
    }

    /// Gives the limits in force these `names`, in their order.
    pub(crate) fn rename<'a>(&mut self, names: impl IntoIterator<Item = &'a LimitName>) {
        for (meter, name) in self.in_force.iter_mut().zip(names) {
            meter.rename(name);
        }
    }

    /// Counts as started now what the limit at this position of the policy lacks of this use.
    pub(crate) fn top_up(
        &mut self,
        now: Time,
        position: usize,
        used: u64,
        traffic: &Traffic,
        rules: Rules,
    ) {
        if let Some(meter) = self.in_force.get_mut(position) {
            let pace = Pace {
                largest: traffic.largest(),
                busy: None,
                rules,
                spacing: Spacing::of(rules),
                passing: Passing::Never,
            };
            meter.charge_ungated(now, now, used.saturating_sub(meter.used(now)), pace);
        }
    }

    /// Lets the limit at this position of the `policy` begin empty. What is lent of it stays so.
    pub(crate) fn forget_use(&mut self, position: usize, policy: &Policy) {
        if let Some(meter) = self.in_force.get_mut(position) {
            let lent = meter.lent;
            *meter = Meter::new(meter.limit().clone(), meter.dimension_index, policy);
            meter.lent = lent;
        }
    }

    /// Retires all limits.
    pub(crate) fn delete(&mut self, now: Time, dimensions: &Dimensions, traffic: &Traffic) {
        let retired = self.retire_in_force(now.max(traffic.last_start()));
        self.keep_counting(retired.into_iter(), dimensions);
    }

    /// `latest` is now, or the latest start if that is still ahead.
    fn retire_in_force(&mut self, latest: Time) -> Vec<Retired> {
        let retire = |meter: Meter| Retired {
            until: latest.max(meter.last_late()).after(meter.period()),
            overhang: meter.last_late().since(latest),
            meter,
        };
        self.in_force.drain(..).map(retire).collect()
    }

    /// Adds retired limits, and keeps those that expire last.
    fn keep_counting(&mut self, retired: impl Iterator<Item = Retired>, dimensions: &Dimensions) {
        for mut old in retired {
            old.meter.dimension_index = index_for(old.meter.limit(), dimensions);
            self.retired.push(old);
        }
        self.retired.lean_sort_by_key(|old| Reverse(old.until));
        self.retired.truncate(LIMITS_MAX);
    }
}

fn unused_meter(limit: &Limit, policy: &Policy, dimensions: &Dimensions) -> Meter {
    Meter::new(limit.clone(), index_for(limit, dimensions), policy)
}

fn index_for(limit: &Limit, dimensions: &Dimensions) -> usize {
    dimensions.index_of(&limit.dimension).unwrap_or(NO_INDEX)
}

/// The limits that know about a new one's use, with their positions: those of its dimension. A record of real use is
/// too low for a limit that counts reservations, and serves it only if there is no other.
fn related_to<'a>(limit: &Limit, known: &'a [Retired]) -> (Vec<usize>, Vec<&'a Retired>) {
    let reserves = |limit: &Limit| limit.provider_counts == ProviderCounts::Reservation;
    let related = known
        .iter()
        .enumerate()
        .filter(|(_, old)| old.meter.limit().dimension == limit.dimension);
    let choosy = reserves(limit) && related.clone().any(|(_, old)| reserves(old.meter.limit()));
    related
        .filter(|(_, old)| !choosy || reserves(old.meter.limit()))
        .unzip()
}

impl Retired {
    /// When the meter was retired, or the latest start if that was still ahead then.
    fn since(&self) -> Time {
        self.until.before(self.meter.period()).before(self.overhang)
    }

    /// True if calls have started while no limit named this one's dimension.
    fn missed_a_start(&self, traffic: &Traffic) -> bool {
        self.meter.dimension_index == NO_INDEX && traffic.last_start() > self.since()
    }

    /// Counts later starts with the margin of a new policy, and earlier ones at least as long as before.
    fn change_margin(&mut self, change: Change, policy: &Policy) {
        let since = self.since();
        if let Some(delay) = self.meter.change_margin(change, policy) {
            self.overhang = self.overhang.saturating_add(delay);
            self.until = since.after(self.overhang).after(self.meter.period());
        }
    }
}
