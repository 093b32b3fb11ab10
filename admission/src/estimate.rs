//! Estimates costs between a lower and an upper bound, and how long calls keep their slots.

use crate::encoding::codec::{canonical, canonical_newtype};
use crate::limits::{DIMENSIONS_MAX, UNITS_MAX};
use crate::types::units::{DimensionSet, Known, Units, at};
use crate::{Micros, Rules};

/// Number of samples after which the prior no longer counts.
const PRIOR_SAMPLES: u32 = 16;
/// A new sample's weight in the running mean and variance is at least one in this many.
const WINDOW_SAMPLES: u32 = 32;

/// Bounds of a call's cost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) lower: Units,
    pub(crate) upper: Units,
}

/// A cost in one dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) units: u64,
    /// 0 unless the units are an estimate.
    pub(crate) variance: u128,
}

impl Cost {
    pub(crate) const NONE: Cost = Cost::exact(0);

    pub(crate) const fn exact(units: u64) -> Cost {
        Cost { units, variance: 0 }
    }

    /// What is left without `other`, if anything.
    pub(crate) fn minus(self, other: Cost) -> Cost {
        Cost {
            units: self.units.saturating_sub(other.units),
            variance: self.variance.saturating_sub(other.variance),
        }
    }

    /// What is assumed of a cost between 0 and `span` that nothing is known of: half of it, give or take a quarter.
    fn guess(span: u64) -> Cost {
        let deviation = u128::from(span / 4);
        Cost {
            units: span / 2,
            variance: deviation.saturating_mul(deviation),
        }
    }
}

/// The charge for a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Charge {
    pub(crate) units: Units,
    /// The estimated part, if any.
    pub(crate) uncertain: Option<Box<Uncertain>>,
}

/// The estimated part of a charge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Uncertain {
    /// Lower bounds; learning measures actual use from here.
    lower: Units,
    /// The dimensions that are estimated.
    dimensions: DimensionSet,
    variance: [u128; DIMENSIONS_MAX],
}

canonical!(Uncertain {
    lower,
    dimensions,
    variance
});

impl Charge {
    pub(crate) fn exact(units: Units) -> Charge {
        Charge {
            units,
            uncertain: None,
        }
    }

    /// A charge within `bounds`, by what a tenant's calls have used, or at first by those of all tenants. It is at most
    /// what `largest` says can be admitted in a dimension, so that a high upper bound alone does not exclude a call.
    pub(crate) fn estimate(
        bounds: &Bounds,
        of_all: &Usage,
        of_tenant: Option<&Usage>,
        rules: Rules,
        largest: impl Fn(usize) -> u64,
    ) -> Charge {
        let mut units = bounds.lower;
        let mut uncertain = Box::new(Uncertain {
            lower: bounds.lower,
            dimensions: DimensionSet::default(),
            variance: [0; DIMENSIONS_MAX],
        });
        for (index, (units, variance)) in units.iter_mut().zip(&mut uncertain.variance).enumerate()
        {
            let span = at(&bounds.upper, index)
                .saturating_sub(*units)
                .min(UNITS_MAX);
            if span == 0 {
                continue;
            }
            let (learned, largest) = (of_all.at(index), largest(index));
            let room = largest.saturating_sub(*units);
            let open = if span >= room && rules.guesses_within_caps() {
                learned.likely_span(room).min(span)
            } else {
                span
            };
            let prior = learned.over(span, Cost::guess(open));
            let above = of_tenant.map_or(prior, |usage| usage.at(index).over(span, prior));
            *units = units.saturating_add(above.units).min(largest);
            *variance = above.variance;
            uncertain.dimensions.insert(index);
        }
        Charge {
            units,
            uncertain: Some(uncertain),
        }
    }

    /// What the call uses at least.
    pub(crate) fn certain(&self) -> &Units {
        self.uncertain
            .as_ref()
            .map_or(&self.units, |part| &part.lower)
    }

    pub(crate) fn at(&self, index: usize) -> Cost {
        let variance = self
            .uncertain
            .as_ref()
            .and_then(|part| part.variance.get(index));
        Cost {
            units: at(&self.units, index),
            variance: variance.copied().unwrap_or(0),
        }
    }
}

/// What calls have used above their lower bounds, by index. Empty until a call with an estimated cost is settled.
#[derive(Debug, Default)]
pub(crate) struct Usage(Vec<Learned>);

canonical_newtype!(Usage);

impl Usage {
    fn at(&self, index: usize) -> Learned {
        self.0.get(index).copied().unwrap_or_default()
    }

    /// True if these bounds leave a cost open that too few calls have reported.
    pub(crate) fn has_to_guess(&self, bounds: &Bounds) -> bool {
        let is_open = |index: &usize| at(&bounds.lower, *index) != at(&bounds.upper, *index);
        (0..DIMENSIONS_MAX)
            .filter(is_open)
            .any(|index| self.at(index).samples < PRIOR_SAMPLES)
    }

    /// Learns from the actual use, in dimensions that were estimated.
    pub(crate) fn learn(&mut self, uncertain: &Uncertain, known: &Known) {
        if self.0.is_empty() {
            self.0 = vec![Learned::default(); DIMENSIONS_MAX];
        }
        let signed = |units| i64::try_from(units).unwrap_or(i64::MAX);
        for (index, (learned, actual)) in self.0.iter_mut().zip(known).enumerate() {
            if let Some(actual) = actual.filter(|_| uncertain.dimensions.contains(index)) {
                learned.learn(signed(actual).saturating_sub(signed(at(&uncertain.lower, index))));
            }
        }
    }

    pub(crate) fn forget(&mut self, dimensions: DimensionSet) {
        dimensions.clear(&mut self.0);
    }
}

/// Running mean and variance of (actual - lower bound) in one dimension.
#[derive(Clone, Copy, Debug, Default)]
struct Learned {
    mean: i64,
    variance: i128,
    samples: u32,
}

canonical!(Learned {
    mean,
    variance,
    samples
});

impl Learned {
    /// The span to guess from if only the `room` under a limit bounds a cost. It halves with each sample, so the calls
    /// that run at once double, but it stays twice their mean. The guess from it is at least one unit.
    fn likely_span(&self, room: u64) -> u64 {
        let halved = room.checked_shr(self.samples).unwrap_or(0);
        let seen = u64::try_from(self.mean).unwrap_or(0).saturating_mul(2);
        halved.max(seen).min(room).max(2)
    }

    /// The cost to expect between 0 and `span`. The prior fades out with the number of samples.
    fn over(&self, span: u64, prior: Cost) -> Cost {
        let known = i128::from(self.samples.min(PRIOR_SAMPLES));
        let unknown = i128::from(PRIOR_SAMPLES).saturating_sub(known);
        let blend = |prior: i128, learned: i128| {
            prior
                .saturating_mul(unknown)
                .saturating_add(learned.saturating_mul(known))
                .checked_div(i128::from(PRIOR_SAMPLES))
                .unwrap_or(0)
        };
        let mean = blend(i128::from(prior.units), i128::from(self.mean));
        let variance = blend(
            i128::try_from(prior.variance).unwrap_or(i128::MAX),
            self.variance,
        );
        Cost {
            units: u64::try_from(mean).unwrap_or(0).min(span),
            variance: u128::try_from(variance).unwrap_or(0),
        }
    }

    fn learn(&mut self, sample: i64) {
        self.samples = self.samples.saturating_add(1).min(WINDOW_SAMPLES);
        let weight = i64::from(self.samples);
        let distance = sample.saturating_sub(self.mean);
        self.mean = self
            .mean
            .saturating_add(distance.checked_div(weight).unwrap_or(0));
        let squared = i128::from(distance).saturating_mul(i128::from(distance));
        let step = squared
            .saturating_sub(self.variance)
            .checked_div(i128::from(weight));
        self.variance = self.variance.saturating_add(step.unwrap_or(0));
    }
}

/// A new holding time has this part of the mean, 1/8: a tenant's calls change faster than the callers of a target.
const HOLDING_SAMPLES: u64 = 8;

/// The mean time for which calls keep their slots; 0 until one has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Holding(Micros);

canonical_newtype!(Holding);

impl Holding {
    /// That of one call.
    pub(crate) fn of(time: Micros) -> Holding {
        Holding(time.max(1))
    }

    /// The mean, or what is assumed while that is `unknown`.
    pub(crate) fn or(self, unknown: Micros) -> Micros {
        if self.0 == 0 { unknown } else { self.0 }
    }

    pub(crate) fn learn(&mut self, call: Holding) {
        let kept = self.or(call.0).saturating_mul(HOLDING_SAMPLES - 1);
        self.0 = kept.saturating_add(call.0).div_ceil(HOLDING_SAMPLES);
    }
}
