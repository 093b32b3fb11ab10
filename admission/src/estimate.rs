//! Estimates costs between a lower and an upper bound, and how long calls keep their slots.
//!
//! A call has two estimates. Its *charge* is what calls use on average: it orders the queue, sets the pace, and is booked
//! if the real use never becomes known. But a limit's use is the real use of the calls that have ended plus a guess for
//! those that still run, and those are mostly the long ones, which cost more. So limits count a *running cost* instead,
//! which is learned with each call weighted by how long it ran.

use crate::encoding::codec::{canonical, canonical_newtype};
use crate::limits::{DIMENSIONS_MAX, UNITS_MAX};
use crate::types::time::Time;
use crate::types::units::{DimensionSet, Known, Units, at};
use crate::{Micros, Rules};

/// Number of samples after which the prior no longer counts.
const PRIOR_SAMPLES: u32 = 16;
/// A new sample's weight in the running mean and variance is at least one in this many.
const WINDOW_SAMPLES: u32 = 32;
/// With each sample, the earlier ones lose one part in this many of their weight in the running cost. A few long calls
/// decide it, so it needs far more samples than the mean.
const RUNNING_SAMPLES: u64 = 512;
/// The least weight of a call, so that calls which end at once count alike.
const WEIGHT_MIN: Micros = 1_000;
/// The most: a call leaves a limit's log after a period, and providers count tokens by the minute.
const WEIGHT_MAX: Micros = 60_000_000;
/// The first calls to end are the shortest. So a higher prior fades out only over this many samples per running call.
const SAMPLES_PER_RUNNING_CALL: u64 = 2;
/// The error of a learned mean is taken as this part of the deviation. It is the same for all running calls, so it does
/// not average out, and each of them carries its own margin for it.
const MEAN_ERROR_PART: u128 = 10;
/// The longest calls are missing from the samples while these are few beside the running calls, and a new target first
/// fills its cap just then. So the error grows by this many times the ratio of the two.
const UNSEEN_FACTOR: u128 = 16;
/// And by at most this many times itself.
const UNSEEN_MAX: u128 = 3;
/// Where long calls cost more, costs have a heavy tail, and their sum exceeds a margin more often than a normal one would.
/// To make up for it, the variance grows by this many times the square of what running calls cost more than others.
/// Measured on real traffic. Costs that do not follow durations keep their margin.
const TAIL_FACTOR: u128 = 8;
/// Fixed points of the weighted mean and variance, whose steps are far below one unit.
const MEAN_SCALE: i128 = 1 << 16;
const VARIANCE_SCALE: i128 = 1 << 8;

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

/// What a limit counts of one call, in its dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counted {
    /// What sets the pace: the charge, or the real use.
    pub(crate) paced: u64,
    /// What takes room under the cap: the running cost, or the real use.
    pub(crate) cost: Cost,
    /// What every provider counts when the call arrives.
    pub(crate) at_start: u64,
    /// What a provider may count only when the call ends; 0 until then.
    pub(crate) at_end: u64,
}

impl Counted {
    pub(crate) const NONE: Counted = Counted::exact(0);

    pub(crate) const fn exact(units: u64) -> Counted {
        Counted {
            paced: units,
            cost: Cost::exact(units),
            at_start: units,
            at_end: 0,
        }
    }

    /// True if a part of it is known only at the call's end.
    pub(crate) fn is_late(&self) -> bool {
        self.at_start != self.cost.units
    }
}

/// What some calls have used, and how many of them run now.
#[derive(Clone, Copy)]
pub(crate) struct Experience<'a> {
    pub(crate) usage: &'a Usage,
    pub(crate) running: u64,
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
    /// The running cost; `None` under rules that count the charge instead.
    running: Option<Units>,
}

canonical!(Uncertain { lower, dimensions, variance; V4: running });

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
        of_all: Experience<'_>,
        of_tenant: Option<Experience<'_>>,
        (rules, sigmas_milli): (Rules, u32),
        largest: impl Fn(usize) -> u64,
    ) -> Charge {
        let mut units = bounds.lower;
        let mut uncertain = Box::new(Uncertain {
            lower: bounds.lower,
            dimensions: DimensionSet::default(),
            variance: [0; DIMENSIONS_MAX],
            running: rules.allows_for_late_costs().then_some(bounds.lower),
        });
        for (index, (units, variance)) in units.iter_mut().zip(&mut uncertain.variance).enumerate()
        {
            let span = at(&bounds.upper, index)
                .saturating_sub(*units)
                .min(UNITS_MAX);
            if span == 0 {
                continue;
            }
            let (learned, largest) = (of_all.usage.at(index), largest(index));
            let room = largest.saturating_sub(*units);
            let open = if span >= room && rules.guesses_within_caps() {
                learned.likely_span(room).min(span)
            } else {
                span
            };
            let prior = learned.over(span, Cost::guess(open));
            let above = of_tenant.map_or(prior, |it| it.usage.at(index).over(span, prior));
            *variance = above.variance;
            if let Some(running) = uncertain.running.as_mut().and_then(|it| it.get_mut(index)) {
                let refine = |prior, of: Experience<'_>| {
                    let learned = of.usage.at(index);
                    learned.while_running(span, prior, of.running, sigmas_milli)
                };
                let experiences = std::iter::once(of_all).chain(of_tenant);
                let cost = experiences.fold(Cost::guess(open), refine);
                *running = units.saturating_add(cost.units).min(largest);
                *variance = cost.variance;
            }
            *units = units.saturating_add(above.units).min(largest);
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

    /// What a limit of this dimension counts while the call runs.
    #[inline(always)]
    pub(crate) fn at(&self, index: usize) -> Counted {
        let mut counted = Counted::exact(at(&self.units, index));
        if let Some(part) = &self.uncertain {
            counted.cost.variance = part.variance.get(index).copied().unwrap_or(0);
            if let Some(running) = &part.running {
                counted.cost.units = at(running, index);
                counted.at_start = at(&part.lower, index);
            }
        }
        counted
    }

    /// What it counts once the call has ended, and has `used` these units.
    pub(crate) fn settled(&self, index: usize, used: u64) -> Counted {
        let mut counted = Counted::exact(used);
        if let Some(part) = &self.uncertain
            && part.running.is_some()
            && part.dimensions.contains(index)
        {
            counted.at_start = used.min(at(&part.lower, index));
            counted.at_end = used.saturating_sub(counted.at_start);
        }
        counted
    }

    /// Clears these dimensions. A running cost stays in the others, because their limits have counted it.
    pub(crate) fn clear_dimensions(&mut self, dimensions: DimensionSet) {
        dimensions.clear(&mut self.units);
        self.uncertain.take_if(|part| part.running.is_none());
        if let Some(part) = &mut self.uncertain {
            dimensions.clear(&mut part.lower);
            dimensions.clear(&mut part.variance);
            part.dimensions = part.dimensions.without(dimensions);
            if let Some(running) = &mut part.running {
                dimensions.clear(running);
            }
        }
    }
}

/// For how long a call has counted as running, in each dimension: its weight in the running cost.
#[derive(Clone, Copy)]
pub(crate) struct Weights([Micros; DIMENSIONS_MAX]);

impl Weights {
    /// Of a call that ends `now`. `period` is the longest of a dimension's limits, if it has any.
    pub(crate) fn of(start: Time, now: Time, period: impl Fn(usize) -> Option<Micros>) -> Weights {
        let ran = now.since(start);
        Weights(std::array::from_fn(|index| {
            let counted = ran.min(period(index).unwrap_or(ran));
            counted.clamp(WEIGHT_MIN, WEIGHT_MAX)
        }))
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
    pub(crate) fn learn(&mut self, uncertain: &Uncertain, known: &Known, weights: &Weights) {
        if self.0.is_empty() {
            self.0 = vec![Learned::default(); DIMENSIONS_MAX];
        }
        let signed = |units| i64::try_from(units).unwrap_or(i64::MAX);
        for (index, (learned, actual)) in self.0.iter_mut().zip(known).enumerate() {
            if let Some(actual) = actual.filter(|_| uncertain.dimensions.contains(index)) {
                let lower = at(&uncertain.lower, index);
                learned.learn(signed(actual).saturating_sub(signed(lower)));
                if uncertain.running.is_some() {
                    let above = actual.saturating_sub(lower).min(UNITS_MAX);
                    learned.weighted.learn(above, at(&weights.0, index));
                }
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
    weighted: Weighted,
}

canonical!(Learned { mean, variance, samples; V4: weighted });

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
        let learned = (i128::from(self.mean), self.variance);
        let samples = (u64::from(self.samples), u64::from(PRIOR_SAMPLES));
        blend(span, prior, learned, samples)
    }

    /// The same for a call that has not ended, beside this many `running` ones. It is never below the plain mean, which
    /// follows a rise sooner.
    fn while_running(&self, span: u64, prior: Cost, running: u64, sigmas_milli: u32) -> Cost {
        let weighted = &self.weighted;
        let variance = self.variance.max(weighted.variance / VARIANCE_SCALE);
        let variance = u128::try_from(variance).unwrap_or(0);
        let samples = u64::from(self.samples.max(weighted.samples));
        let error = variance.isqrt().saturating_mul(u128::from(sigmas_milli));
        let unseen = error
            .saturating_mul(u128::from(running).saturating_mul(UNSEEN_FACTOR))
            .checked_div(u128::from(samples))
            .unwrap_or(0);
        let error = error.saturating_add(unseen.min(error.saturating_mul(UNSEEN_MAX)));
        let signed = |wide: u128| i128::try_from(wide).unwrap_or(i128::MAX);
        let mean = i128::from(self.mean)
            .max(i128::from(weighted.mean) / MEAN_SCALE)
            .saturating_add(signed(error / (MEAN_ERROR_PART * 1_000)));
        let mut needed = u64::from(PRIOR_SAMPLES);
        if i128::from(prior.units) > mean {
            needed = needed.max(running.saturating_mul(SAMPLES_PER_RUNNING_CALL));
        }
        let tail = weighted
            .excess()
            .saturating_pow(2)
            .saturating_mul(TAIL_FACTOR);
        let learned = (mean, signed(variance.saturating_add(tail)));
        blend(span, prior, learned, (samples, needed))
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

/// A cost up to `span` between a `prior` and what was learned, which alone counts once the `needed` samples are there.
fn blend(
    span: u64,
    prior: Cost,
    (mean, variance): (i128, i128),
    (samples, needed): (u64, u64),
) -> Cost {
    let known = i128::from(samples.min(needed));
    let unknown = i128::from(needed).saturating_sub(known);
    let mix = |prior: i128, learned: i128| {
        prior
            .saturating_mul(unknown)
            .saturating_add(learned.saturating_mul(known))
            .checked_div(i128::from(needed))
            .unwrap_or(0)
    };
    let mean = mix(i128::from(prior.units), mean);
    let variance = mix(
        i128::try_from(prior.variance).unwrap_or(i128::MAX),
        variance,
    );
    Cost {
        units: u64::try_from(mean).unwrap_or(0).min(span),
        variance: u128::try_from(variance).unwrap_or(0),
    }
}

/// Mean and variance of the same samples, each weighted by how long its call ran.
#[derive(Clone, Copy, Debug, Default)]
struct Weighted {
    /// Times [`MEAN_SCALE`].
    mean: i64,
    /// The same with equal weights.
    even_mean: i64,
    /// Times [`VARIANCE_SCALE`].
    variance: i128,
    /// What is left of the weights of all samples.
    weight: Micros,
    samples: u32,
}

canonical!(Weighted {
    mean,
    even_mean,
    variance,
    weight,
    samples
});

impl Weighted {
    /// How much more a running call costs than any call.
    fn excess(&self) -> u128 {
        let excess = i128::from(self.mean.saturating_sub(self.even_mean));
        u128::try_from(excess / MEAN_SCALE).unwrap_or(0)
    }

    fn learn(&mut self, sample: u64, weight: Micros) {
        self.samples = self.samples.saturating_add(1);
        let kept = self.weight.saturating_sub(self.weight / RUNNING_SAMPLES);
        self.weight = kept.saturating_add(weight);
        let total = i128::from(self.weight);
        let toward = |from: i128, to: i128| {
            let step = to.saturating_sub(from).saturating_mul(i128::from(weight));
            from.saturating_add(step.checked_div(total).unwrap_or(0))
        };
        let (sample, old) = (i128::from(sample), i128::from(self.mean));
        let new = toward(old, sample.saturating_mul(MEAN_SCALE));
        let distance = |mean: i128| sample.saturating_sub(mean / MEAN_SCALE);
        let squared = distance(old).saturating_mul(distance(new));
        self.variance = toward(self.variance, squared.saturating_mul(VARIANCE_SCALE));
        self.mean = i64::try_from(new).unwrap_or(i64::MAX);
        let even = i128::from(self.even_mean);
        let among = i128::from(u64::from(self.samples).min(RUNNING_SAMPLES));
        let step = sample.saturating_mul(MEAN_SCALE).saturating_sub(even);
        let even = even.saturating_add(step.checked_div(among).unwrap_or(0));
        self.even_mean = i64::try_from(even).unwrap_or(i64::MAX);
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
