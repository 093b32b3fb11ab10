//! What the calls of one grant have used.

use super::key::Units;
use super::{Costs, PrepaidKey, Used};
use crate::Outcome;
use crate::limits::PREPAID_OTHER_DIMENSIONS_MAX;
use std::collections::BTreeMap;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::{DIMENSIONS_MAX, UNITS_MAX};
use weir_proto::v1::PrepaidUse;

#[derive(Default)]
pub(super) struct Sums {
    calls: u32,
    /// The costs of all calls that were granted, and what was charged for them.
    granted: Costs,
    charged: BTreeMap<String, u64>,
    left: Costs,
    started: u32,
    ended: u32,
    throttled: u32,
    failed: u32,
    /// Calls that were OK and have reported all their use.
    reported: u32,
    running: Costs,
    /// The use of the throttled calls. Whether it counts is for the policy to say, so it is in the total too.
    refused: BTreeMap<String, u64>,
    dimensions: [Ended; DIMENSIONS_MAX],
    /// Dimensions that calls have reported, although their key has none of that name.
    others: BTreeMap<String, Ended>,
    /// By dimension, two sums over the calls that a provider counts differently: what they add to the total, and what
    /// the provider counts instead.
    recounted: BTreeMap<String, (u64, u64)>,
    /// True if a dimension was left out for lack of room.
    has_overflowed: bool,
}

/// The ended calls in one dimension.
#[derive(Clone, Copy, Default)]
struct Ended {
    /// The calls that have reported their use, and its sum.
    reports: u32,
    reported: u64,
    /// `cost` and `cost_max` of the others.
    silent: (u64, u64),
    /// `cost`, `cost_max` and use of those that were OK and have reported.
    learned: (u64, u64, u64),
}

impl Ended {
    fn report(&mut self, units: u64, (cost, max): (u64, u64), is_learned: bool) {
        self.reports += 1;
        self.reported = self.reported.saturating_add(units);
        if is_learned {
            let (costs, maxes, all) = self.learned;
            self.learned = (costs + cost, maxes + max, all.saturating_add(units));
        }
    }
}

impl Sums {
    /// The sums of a new grant for `calls` calls that each cost `each`.
    pub(super) fn new(calls: u32, each: &Costs, charged: BTreeMap<String, u64>) -> Sums {
        let granted = each.map(|units| units.saturating_mul(calls.into()));
        Sums {
            calls,
            granted,
            charged,
            left: granted,
            ..Sums::default()
        }
    }

    pub(super) fn calls(&self) -> u64 {
        self.calls.into()
    }

    pub(super) fn started(&self) -> u64 {
        self.started.into()
    }

    pub(super) fn is_running(&self) -> bool {
        self.ended < self.started
    }

    /// How many calls like the granted ones still fit.
    pub(super) fn calls_left(&self) -> u64 {
        let dimensions = self.left.max.iter().zip(self.granted.max);
        let fitting = dimensions.filter_map(|(left, all)| left.checked_div(all / self.calls()));
        fitting.fold(self.calls() - self.started(), u64::min)
    }

    /// Starts a call with these costs if it fits, and says whether it did. No more calls start than were granted, even
    /// small ones: the policy may charge each in a dimension that the call does not name.
    pub(super) fn start(&mut self, costs: &Costs) -> bool {
        let fits = self.started < self.calls && costs.fits(&self.left);
        if fits {
            self.started += 1;
            self.left.update(costs, u64::wrapping_sub);
            self.running.update(costs, u64::wrapping_add);
        }
        fits
    }

    /// Adds a call that has ended to the sums. With `is_partial`, the call may have used more than it says.
    pub(super) fn end(
        &mut self,
        key: &PrepaidKey,
        costs: &Costs,
        outcome: &Outcome,
        used: &mut Used,
        is_partial: bool,
    ) {
        self.running.update(costs, u64::wrapping_sub);
        match outcome {
            Outcome::NotSent => {
                self.started -= 1;
                return self.left.update(costs, u64::wrapping_add);
            }
            Outcome::Ok => {}
            Outcome::Throttled { .. } => self.throttled += 1,
            Outcome::Failed => self.failed += 1,
        }
        self.ended += 1;
        if is_partial {
            used.keep_from(key, |name| self.part_of(key, name, 1, costs));
        }
        let is_learned = matches!(outcome, Outcome::Ok) && !is_partial;
        self.reported += u32::from(is_learned && used.known().any(|it| it.is_some()));
        let call = costs.pairs().zip(used.known());
        for (sum, ((cost, max), units)) in self.dimensions.iter_mut().zip(call) {
            match units {
                Some(units) => sum.report(units, (cost, max), is_learned),
                None => sum.silent = (sum.silent.0 + cost, sum.silent.1 + max),
            }
        }
        let is_refused = matches!(outcome, Outcome::Throttled { .. });
        if is_refused {
            self.refuse(key, costs, used);
        }
        self.recount(key, costs, used, is_refused);
        if let Some(further) = used.further.take() {
            self.add_others(further.others, is_learned);
        }
    }

    fn add_others(&mut self, others: BTreeMap<String, u64>, is_learned: bool) {
        for (name, units) in others {
            let is_known = self.others.contains_key(&name) || self.charged.contains_key(&name);
            if is_known || self.others.len() < PREPAID_OTHER_DIMENSIONS_MAX {
                let sum = self.others.entry(name).or_default();
                sum.report(units, (0, 0), is_learned);
            } else {
                self.has_overflowed = true;
            }
        }
    }

    /// Notes the use of a throttled call, which is its part of the charge where it has reported none.
    fn refuse(&mut self, key: &PrepaidKey, costs: &Costs, used: &mut Used) {
        for (name, part) in self.charge_of(key, 1, costs) {
            if used.get(key, &name).is_none() {
                used.set(key, &name, part);
            }
        }
        for (name, units) in used.to_map(key) {
            let has_room = self.refused.len() < DIMENSIONS_MAX + PREPAID_OTHER_DIMENSIONS_MAX;
            if has_room || self.refused.contains_key(&name) {
                let sum = self.refused.entry(name).or_default();
                *sum = sum.saturating_add(units);
            }
        }
    }

    /// Notes where the provider counts a call differently than its use.
    fn recount(&mut self, key: &PrepaidKey, costs: &Costs, used: &Used, is_refused: bool) {
        for (name, counted) in used.further.iter().flat_map(|it| &it.counted) {
            let part = self.part_of(key, name, 1, costs);
            let (own, counted) = (used.get(key, name).unwrap_or(part), counted.unwrap_or(part));
            // The cluster may take the refused part off this count, so that part has to be in it.
            let counted = counted.max(if is_refused { own } else { 0 });
            // A policy has no more dimensions than this.
            let has_room =
                self.recounted.len() < DIMENSIONS_MAX || self.recounted.contains_key(name);
            if own != counted && has_room {
                let sums = self.recounted.entry(name.clone()).or_default();
                *sums = (sums.0.saturating_add(own), sums.1.saturating_add(counted));
            }
        }
    }

    /// The part of the charge that belongs to `calls` calls with these costs together.
    pub(super) fn charge_of(
        &self,
        key: &PrepaidKey,
        calls: u32,
        costs: &Costs,
    ) -> BTreeMap<String, u64> {
        let part = |name: &String| (name.clone(), self.part_of(key, name, calls, costs));
        self.charged.keys().map(part).into_tree()
    }

    /// The part of the charge in the dimension `name` that belongs to `calls` calls with these costs together.
    fn part_of(&self, key: &PrepaidKey, name: &str, calls: u32, costs: &Costs) -> u64 {
        let index = key.index_of(name);
        let costs = (at(&costs.cost, index), at(&costs.max, index));
        self.part(name, index, calls, costs)
    }

    /// The cluster's estimate lies at some point between `cost` and `cost_max`, and each call is put at the same point
    /// between its own. So the parts of calls that fit the grant never exceed its charge.
    fn part(&self, name: &str, index: Option<usize>, calls: u32, (cost, max): (u64, u64)) -> u64 {
        let charged = self.charged.get(name).copied().unwrap_or(0);
        let (all_cost, all_max) = (at(&self.granted.cost, index), at(&self.granted.max, index));
        if all_max == 0 {
            scaled(charged, calls.into(), self.calls())
        } else if charged >= all_max {
            scaled(charged, max, all_max)
        } else if charged <= all_cost {
            scaled(charged, cost, all_cost)
        } else {
            cost + scaled(charged - all_cost, max - cost, all_max - all_cost)
        }
    }

    /// The total of all ended calls. Charged dimensions come first, if there are more than a release can have.
    fn actual(&mut self, key: &PrepaidKey) -> BTreeMap<String, u64> {
        let reported = key.names().chain(self.others.keys().map(String::as_str));
        let uncharged = reported.filter(|it| !self.charged.contains_key(*it));
        let total = |name: &str| {
            let index = key.index_of(name);
            let sum = index.map_or_else(|| self.others.get(name), |it| self.dimensions.get(it));
            let sum = sum.copied().unwrap_or_default();
            let silent = self.part(name, index, self.ended - sum.reports, sum.silent);
            let total = sum.reported.saturating_add(silent).min(UNITS_MAX);
            // In a missing dimension, the calls would keep their part of the charge.
            (sum.reports > 0 || self.charged.contains_key(name)).then(|| (name.to_owned(), total))
        };
        let names = self.charged.keys().map(String::as_str).chain(uncharged);
        let totals: Vec<_> = names.filter_map(total).collect();
        self.has_overflowed |= totals.len() > DIMENSIONS_MAX;
        totals.into_iter().take(DIMENSIONS_MAX).into_tree()
    }

    /// The `actual` and `prepaid` of a release.
    pub(super) fn report(
        &mut self,
        key: &PrepaidKey,
        step: u32,
    ) -> (BTreeMap<String, u64>, PrepaidUse) {
        let actual = self.actual(key);
        let mut report = PrepaidUse {
            step,
            started: self.started,
            ended: self.ended,
            throttled: self.throttled,
            failed: self.failed,
            ..PrepaidUse::default()
        };
        if self.is_running() {
            report.running = self.charge_of(key, self.started - self.ended, &self.running);
        }
        self.add_learned(key, &mut report);
        for (name, total) in actual.iter().filter(|_| self.throttled > 0) {
            let rest = total.saturating_sub(report.used.get(name).copied().unwrap_or(0));
            let refused = self.refused.get(name).copied().unwrap_or(0);
            report.refused.insert(name.clone(), refused.min(rest));
        }
        for (name, (own, counted)) in &self.recounted {
            let others = actual
                .get(name)
                .map_or(0, |total| total.saturating_sub(*own));
            let counted = others.saturating_add(*counted).min(UNITS_MAX);
            report.counted.insert(name.clone(), counted);
        }
        if self.has_overflowed && !self.is_running() {
            tracing::warn!(
                target_name = key.target(),
                "the calls of a prepaid grant reported more than {DIMENSIONS_MAX} dimensions together, and the last were not \
                 counted; report the same dimensions for all of them"
            );
        }
        (actual, report)
    }

    /// Adds the sums from which estimates learn, and whose price the ledger books as settled.
    fn add_learned(&self, key: &PrepaidKey, report: &mut PrepaidUse) {
        for ((name, is_bounded), sum) in key.names().zip(key.bounded()).zip(&self.dimensions) {
            let (cost, max, used) = sum.learned;
            if max > 0 {
                let bound = is_bounded.then(|| (name.to_owned(), max.min(UNITS_MAX)));
                report.cost_max.extend(bound);
                report.cost.insert(name.to_owned(), cost.min(UNITS_MAX));
            }
            if max > 0 || used > 0 {
                report.used.insert(name.to_owned(), used.min(UNITS_MAX));
            }
        }
        let others = self.others.iter().filter(|(_, sum)| sum.learned.2 > 0);
        let others = others.map(|(name, sum)| (name.clone(), sum.learned.2.min(UNITS_MAX)));
        let room = DIMENSIONS_MAX.saturating_sub(report.used.len());
        report.used.extend(others.take(room));
        if !report.cost.is_empty() {
            report.reported = self.reported;
        }
    }
}

fn at(units: &Units, index: Option<usize>) -> u64 {
    index.and_then(|it| units.get(it)).copied().unwrap_or(0)
}

/// `units * part / whole`, rounded down.
fn scaled(units: u64, part: u64, whole: u64) -> u64 {
    let scaled = (u128::from(units) * u128::from(part)).checked_div(whole.into());
    u64::try_from(scaled.unwrap_or(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_proto::v1::AdmitRequest;

    #[test]
    fn a_call_is_charged_at_the_same_point_between_its_bounds_as_its_grant() {
        let call = |cost, max| AdmitRequest {
            cost: [("tokens".into(), cost)].into(),
            cost_max: [("tokens".into(), max)].into(),
            ..AdmitRequest::default()
        };
        let key = PrepaidKey::new("", &call(1, 1));
        let costs = |cost, max| key.costs_of("", &call(cost, max)).unwrap();
        for (charge, part) in [
            (500, 5),
            (1_000, 10),
            (1_500, 20),
            (3_000, 50),
            (6_000, 100),
        ] {
            let charged = [("tokens".into(), charge), ("requests".into(), 10)];
            let sums = Sums::new(10, &costs(100, 300), charged.into());
            let parts = sums.charge_of(&key, 1, &costs(10, 50));
            assert_eq!((parts["tokens"], parts["requests"]), (part, 1), "{charge}");
        }
    }
}
