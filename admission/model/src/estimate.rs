//! Estimates costs: mean and variance of a tenant's recent calls above their lower bound, blended with a
//! prior until 16 calls were seen. The prior is the same for all tenants together, whose own prior is half the span,
//! with a quarter of it as deviation.

use super::{Charge, QueueName, Target, Units, of};
use std::collections::BTreeMap;
use weir_admission::{Amounts, DimensionName, Estimate, Refusal};

#[derive(Clone, Copy, Default)]
pub(super) struct Learned {
    mean: i128,
    variance: i128,
    seen: i128,
}

impl Learned {
    fn learn(&mut self, sample: i128) {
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

    /// Mean and variance for a span.
    fn over(&self, span: u64, prior: (u64, u128)) -> (u64, u128) {
        let span = i128::from(span);
        let mean = self.mixed(prior.0.into(), self.mean).clamp(0, span);
        let variance = self.mixed(prior.1 as i128, self.variance).max(0);
        (mean as u64, variance as u128)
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
        let mut variances = BTreeMap::new();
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
            let prior = of_all.over(span, (open / 2, u128::from(open / 4).pow(2)));
            let (mean, variance) = learned.copied().unwrap_or_default().over(span, prior);
            units.insert(
                dimension.clone(),
                (least + mean).min(largest.unwrap_or(u64::MAX)),
            );
            variances.insert(dimension.clone(), variance);
        }
        Charge {
            units: without_zeros(units),
            guess: Some((bounds.lower.clone(), variances)),
        }
    }

    pub(super) fn is_guess(&self, charge: &Charge) -> bool {
        let mut estimated = charge
            .guess
            .iter()
            .flat_map(|(_, variances)| variances.keys());
        estimated.any(|dimension| self.learned.get(dimension).is_none_or(|it| it.seen < 16))
    }

    /// Learns from the actual use of estimated dimensions.
    pub(super) fn learn(&mut self, name: &QueueName, charge: &Charge, known: &Units) {
        let (Some(queue), Some((lower, variances))) = (self.queues.get_mut(name), &charge.guess)
        else {
            return;
        };
        for dimension in variances.keys() {
            if let Some(actual) = known.get(dimension) {
                let sample = i128::from(*actual) - i128::from(of(lower, dimension));
                for learned in [&mut queue.learned, &mut self.learned] {
                    learned.entry(dimension.clone()).or_default().learn(sample);
                }
            }
        }
    }
}

pub(super) fn without_zeros(mut units: Units) -> Units {
    units.retain(|_, units| *units > 0);
    units
}
