//! Estimates costs: mean and variance of a tenant's recent calls above their lower bound, blended with a
//! prior until 16 calls were seen. The prior is the same for all tenants together, whose own prior is half the span,
//! with a quarter of it as deviation.
//!
//! Limits count a running cost instead: the same with each call weighted by its duration, and with margins.

use super::{Charge, Grant, QueueName, Record, SECOND, Target, Units, of};
use std::collections::BTreeMap;
use weir_admission::{Amounts, DimensionName, Estimate, Refusal, Rules};

#[derive(Clone, Copy, Default)]
pub(super) struct Learned {
    mean: i128,
    variance: i128,
    seen: i128,
    /// By duration: the mean in 1/65536, and the variance in 1/256.
    long_mean: i128,
    long_variance: i128,
    weights: i128,
    /// The mean of as many calls, whatever their durations, in 1/65536.
    even_mean: i128,
    ended: i128,
}

impl Learned {
    fn learn_running(&mut self, above: i128, even: i128, weight: i128) {
        self.ended += 1;
        self.even_mean += (even * 65_536 - self.even_mean) / self.ended.min(512);
        self.weights += weight - self.weights / 512;
        let before = above - self.long_mean / 65_536;
        self.long_mean += (above * 65_536 - self.long_mean) * weight / self.weights;
        let square = before * (above - self.long_mean / 65_536) * 256;
        self.long_variance += (square - self.long_variance) * weight / self.weights;
    }

    /// From a step with this many `calls` in its sums, of which some are `fresh`.
    pub(super) fn learn_sums(
        &mut self,
        (calls, above, span): (u32, i128, u64),
        (fresh, fresh_above): (u32, u64),
        ran: u64,
        is_last: bool,
    ) {
        let up = |value: i128, by: i128| (value + by - 1).div_euclid(by);
        let (calls, fresh) = (i128::from(calls), i128::from(fresh));
        let mean = up(above, calls);
        if fresh > 0 {
            self.learn_running(
                up(fresh_above.into(), fresh),
                mean.max(0),
                i128::from(ran) * fresh.min(1 << 20),
            );
        }
        if is_last || (fresh > 0 && self.seen < 16) {
            let distance = mean - self.mean;
            let times = if self.seen == 0 { 1 } else { calls.min(256) };
            let widest = mean * (up(span.into(), calls) - mean);
            let square = (times * distance * distance)
                .min(widest)
                .max(distance * distance);
            self.seen = (self.seen + 1).min(32);
            self.mean += up(distance.abs(), self.seen) * distance.signum();
            self.variance += (square - self.variance) / self.seen;
        }
    }

    pub(super) fn learn(&mut self, sample: i128, weight: i128) {
        let above = sample.clamp(0, 1 << 46);
        self.learn_running(above, above, weight);
        self.seen = (self.seen + 1).min(32);
        let distance = sample - self.mean;
        self.mean += distance / self.seen;
        self.variance += (distance * distance - self.variance) / self.seen;
    }

    fn mixed(&self, first: i128, learned: i128) -> i128 {
        let known = self.seen.min(16);
        (first * (16 - known) + learned * known) / 16
    }

    /// The span of a call whose upper bound is beyond the room: half as much for each call seen, or twice their mean.
    fn open(&self, room: u64) -> u64 {
        let open = (i128::from(room) >> self.seen).max(2 * self.mean);
        open.min(room.into()).max(2) as u64
    }

    /// The mean within a span for a tenant that has learned its `own`, if all tenants have learned this; `None` without a sample.
    pub(super) fn mean_with(&self, own: Learned, span: u64) -> Option<u64> {
        let of_all = self.mean.clamp(0, span.into()) as u64;
        (self.seen > 0).then(|| own.over(span, (of_all, 0)).0)
    }

    /// Mean and variance for a span.
    fn over(&self, span: u64, prior: (u64, u128)) -> (u64, u128) {
        let span = i128::from(span);
        let mean = self.mixed(prior.0.into(), self.mean).clamp(0, span);
        let variance = self.mixed(prior.1 as i128, self.variance).max(0);
        (mean as u64, variance as u128)
    }

    /// The same for one more of `calls` running calls.
    fn running(
        &self,
        span: u64,
        prior: (u64, u128),
        calls: i128,
        sigmas_milli: u32,
    ) -> (u64, u128) {
        let variance = self.variance.max(self.long_variance / 256).max(0);
        let error = variance.isqrt() * i128::from(sigmas_milli);
        let unseen = (error * 16 * calls / self.ended.max(self.seen).max(1)).min(3 * error);
        let error = (error + unseen) / 10_000;
        let mean = self.mean.max(self.long_mean / 65_536) + error;
        let needed = if i128::from(prior.0) > mean {
            (2 * calls).max(16)
        } else {
            16
        };
        let known = self.ended.max(self.seen).min(needed);
        let mixed = |first, learned| (first * (needed - known) + learned * known) / needed;
        let mean = mixed(i128::from(prior.0), mean).min(span.into());
        let excess = ((self.long_mean - self.even_mean) / 65_536).max(0);
        (
            mean as u64,
            mixed(prior.1 as i128, variance + 8 * excess * excess) as u128,
        )
    }
}

/// Bounds of a cost.
pub(super) struct Bounds {
    pub(super) lower: Units,
    pub(super) upper: Units,
}

impl Target {
    /// Units of the counted dimensions, including zeros. Fails for one that never was.
    pub(super) fn named(&self, amounts: &Amounts) -> Result<Units, Refusal> {
        let mut units = Units::new();
        for (dimension, number) in amounts.iter() {
            if !self.ever_counted.contains(dimension) {
                return Err(Refusal::DimensionUnknown(dimension.clone()));
            }
            if self.counted.contains(dimension) {
                units.insert(dimension.clone(), number);
            }
        }
        Ok(units)
    }

    pub(super) fn bounds(&self, cost: &Amounts, most: &Amounts) -> Result<Bounds, Refusal> {
        let lower = self.named(cost)?;
        let mut upper = lower.clone();
        let most = self.named(most)?;
        let fits = |(dimension, units): (&DimensionName, &u64)| *units >= of(&lower, dimension);
        super::rule(most.iter().all(fits), "cost_max", "must not be below cost")?;
        upper.extend(most);
        Ok(Bounds {
            lower: self.reserved(lower, &upper),
            upper: without_zeros(upper),
        })
    }

    /// Raises units to their reservation where a limit counts that.
    pub(super) fn reserved(&self, mut units: Units, reservation: &Units) -> Units {
        for meter in self.meters.iter().filter(|meter| meter.reserves()) {
            let units = units.entry(meter.dimension().clone()).or_default();
            *units = of(reservation, meter.dimension()).max(*units);
        }
        without_zeros(units)
    }

    pub(super) fn estimate(&self, queue: &QueueName, bounds: &Bounds) -> Charge {
        let reserve = self.policy().estimate == Estimate::Reserve;
        if reserve || bounds.lower == bounds.upper {
            return Charge::exact(bounds.upper.clone());
        }
        let mut units = bounds.lower.clone();
        let mut guessed = BTreeMap::new();
        let is_live = |record: &&Record| matches!(record, Record::Live(_));
        let of_target = self.grants.values().filter(is_live).count() as i128;
        let of_queue = self
            .queues
            .get(queue)
            .map_or(0, |queue| queue.grants as i128);
        let sigmas_milli = self.policy().estimate_sigmas_milli;
        for (dimension, most) in &bounds.upper {
            let least = of(&bounds.lower, dimension);
            if *most == least {
                continue;
            }
            let learned = self
                .queues
                .get(queue)
                .and_then(|queue| queue.learned.get(dimension));
            let span = most - least;
            let of_all = self.learned.get(dimension).copied().unwrap_or_default();

            // An estimate never exceeds what can be admitted.
            let limits = self.meters.iter().filter(|m| m.dimension() == dimension);
            let largest = limits.map(|meter| meter.largest()).min();
            let open = match largest.filter(|largest| most >= largest) {
                Some(largest) => span.min(of_all.open(largest.saturating_sub(least))),
                None => span,
            };
            let (first, learned) = (
                (open / 2, u128::from(open / 4).pow(2)),
                learned.copied().unwrap_or_default(),
            );
            let fitting = |above: u64| (least + above).min(largest.unwrap_or(u64::MAX));
            let (mean, _) = learned.over(span, of_all.over(span, first));
            units.insert(dimension.clone(), fitting(mean));
            let prior = of_all.running(span, first, of_target, sigmas_milli);
            let (mean, mut variance) = learned.running(span, prior, of_queue, sigmas_milli);
            if self.rules >= Rules::V6 {
                variance = variance.min(9 * u128::from(span).pow(2));
            }
            guessed.insert(dimension.clone(), (fitting(mean), variance));
        }
        Charge {
            units: without_zeros(units),
            guess: Some((bounds.lower.clone(), guessed)),
            calls: 0,
        }
    }

    pub(super) fn is_guess(&self, charge: &Charge) -> bool {
        let mut estimated = charge.guess.iter().flat_map(|(_, guessed)| guessed.keys());
        estimated.any(|dimension| self.learned.get(dimension).is_none_or(|it| it.seen < 16))
    }

    /// Learns from the actual use of estimated dimensions.
    pub(super) fn learn(&mut self, grant: &Grant, known: &Units) {
        let (Some(queue), Some((lower, guessed))) =
            (self.queues.get_mut(&grant.queue), &grant.charge.guess)
        else {
            return;
        };
        for dimension in guessed.keys() {
            if let Some(actual) = known.get(dimension) {
                let sample = i128::from(*actual) - i128::from(of(lower, dimension));
                let limits = self.meters.iter().filter(|m| m.dimension() == dimension);
                let period = limits.map(|meter| meter.limit.per).max();
                let ran = self.now.saturating_sub(grant.start);
                let weight = ran.min(period.unwrap_or(ran)).clamp(1_000, 60 * SECOND);
                for learned in [&mut queue.learned, &mut self.learned] {
                    learned
                        .entry(dimension.clone())
                        .or_default()
                        .learn(sample, weight.into());
                }
            }
        }
    }
}

pub(super) fn without_zeros(mut units: Units) -> Units {
    units.retain(|_, units| *units > 0);
    units
}
