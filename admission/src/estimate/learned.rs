//! The statistics of one dimension: what calls use on average, and what those use that still run.

use super::{Cost, Sums};
use crate::Micros;
use crate::encoding::codec::canonical;
use crate::limits::{PREPAID_CALLS_MAX, UNITS_MAX};

/// Number of samples after which the prior no longer counts.
const PRIOR_SAMPLES: u32 = 16;
/// A new sample's weight in the running mean and variance is at least one in this many.
const WINDOW_SAMPLES: u32 = 32;
/// With each sample, the earlier ones lose one part in this many of their weight in the running cost. A few long calls
/// decide it, so it needs far more samples than the mean.
const RUNNING_SAMPLES: u64 = 512;
/// The first calls to end are the shortest. So a higher prior fades out only over this many samples per running call.
const SAMPLES_PER_RUNNING_CALL: u64 = 2;
/// The error of a learned mean is taken as this part of the deviation. It is the same for all running calls, so it does
/// not average out, and each of them carries its own margin for it.
const MEAN_ERROR_PART: u128 = 10;
/// The longest calls are missing from the samples while these are few beside the running calls, and a new target first
/// fills its cap just then. So the error grows by this many times the ratio of the two.
const UNSEEN_FACTOR: u128 = 16;
/// The most that [`UNSEEN_FACTOR`] adds to the error of the mean, as a multiple of that error.
const UNSEEN_MAX: u128 = 3;
/// Where long calls cost more, costs have a heavy tail, and their sum exceeds a margin more often than a normal one would.
/// To make up for it, the variance grows by this many times the square of what running calls cost more than others.
/// Measured on real traffic. Costs that do not follow durations keep their margin.
const TAIL_FACTOR: u128 = 8;

/// The most variance, with its tail, that calls of this `span` could have taught.
pub(super) fn variance_max(span: u64) -> u128 {
    u128::from(span)
        .saturating_pow(2)
        .saturating_mul(TAIL_FACTOR + 1)
}
/// The mean of many calls strays far less than one of them, so its squared distance counts once for each, up to this many.
/// Beyond that, rounding would pass for variance, and the margin for the error of the mean covers what is missed.
const VARIANCE_CALLS_MAX: u64 = 256;
/// Fixed points of the weighted mean and variance, whose steps are far below one unit.
const MEAN_SCALE: i128 = 1 << 16;
const VARIANCE_SCALE: i128 = 1 << 8;

/// Running mean and variance of (actual - lower bound) in one dimension.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Learned {
    mean: i64,
    variance: i128,
    samples: u32,
    weighted: Weighted,
}

canonical!(Learned { mean, variance, samples; V4: weighted });

impl Learned {
    /// True while the samples are too few to count alone.
    pub(super) fn needs_prior(&self) -> bool {
        self.samples < PRIOR_SAMPLES
    }

    /// The mean of the samples, between 0 and `span`; `None` without any.
    pub(super) fn mean(&self, span: u64) -> Option<u64> {
        (self.samples > 0).then(|| u64::try_from(self.mean).unwrap_or(0).min(span))
    }

    /// The span to guess from if only the `room` under a limit bounds a cost. It halves with each sample, so the calls
    /// that run at once double, but it stays twice their mean. The guess from it is at least one unit.
    pub(super) fn likely_span(&self, room: u64) -> u64 {
        let halved = room.checked_shr(self.samples).unwrap_or(0);
        let seen = u64::try_from(self.mean).unwrap_or(0).saturating_mul(2);
        halved.max(seen).min(room).max(2)
    }

    /// The cost to expect between 0 and `span`. The prior fades out with the number of samples.
    pub(super) fn over(&self, span: u64, prior: Cost) -> Cost {
        let learned = (i128::from(self.mean), self.variance);
        let samples = (u64::from(self.samples), u64::from(PRIOR_SAMPLES));
        blend(span, prior, learned, samples)
    }

    /// The cost to expect between 0 and `span` of a call that has not ended, beside this many `running` ones. It is
    /// never below the plain mean, which follows a rise sooner.
    pub(super) fn while_running(
        &self,
        span: u64,
        prior: Cost,
        running: u64,
        sigmas_milli: u32,
    ) -> Cost {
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

    /// Adds a sample to the running cost. Its `weight` is how long its call ran.
    pub(super) fn learn_running(&mut self, sample: u64, weight: Micros) {
        self.weighted.learn((sample, sample), weight);
    }

    /// Adds a sample to the charge.
    pub(super) fn learn(&mut self, sample: i64) {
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

    /// Learns from a step of a prepaid grant, whose new calls have each counted as running for `ran`.
    ///
    /// Later steps have only the few long calls. So they weigh by their calls in the running cost, and the charge learns
    /// from a grant once, when it is over, unless it is short of samples.
    pub(super) fn learn_sums(&mut self, sums: Sums, ran: Micros, is_last: bool) {
        let mean = divided_up(sums.above.into(), sums.calls);
        if sums.new_calls > 0 {
            let new = sums.new_above.div_ceil(sums.new_calls).min(UNITS_MAX);
            let even = u64::try_from(mean).unwrap_or(0);
            let weight = ran.saturating_mul(sums.new_calls.min(PREPAID_CALLS_MAX.into()));
            self.weighted.learn((new, even), weight);
        }
        if is_last || (sums.new_calls > 0 && self.needs_prior()) {
            self.learn_mean(mean, sums.calls, divided_up(sums.span.into(), sums.calls));
        }
    }

    /// Adds the `mean` of some `calls` to the charge, as one sample.
    fn learn_mean(&mut self, mean: i128, calls: u64, span: i128) {
        let distance = mean.saturating_sub(self.mean.into());
        let squared = distance.saturating_mul(distance);
        // The first distance is that from nothing.
        let times = if self.samples == 0 {
            1
        } else {
            calls.min(VARIANCE_CALLS_MAX)
        };
        // No costs within a span vary more than this around their mean, however that has moved.
        let most = mean.saturating_mul(span.saturating_sub(mean));
        let squared = squared.saturating_mul(times.into()).min(most).max(squared);
        self.samples = self.samples.saturating_add(1).min(WINDOW_SAMPLES);
        // Rounded away from 0: means have too little noise to move it the last units.
        let step = divided_up(distance.saturating_abs(), self.samples.into());
        let step = i64::try_from(step.saturating_mul(distance.signum())).unwrap_or(0);
        self.mean = self.mean.saturating_add(step);
        let step = squared
            .saturating_sub(self.variance)
            .checked_div(self.samples.into());
        self.variance = self.variance.saturating_add(step.unwrap_or(0));
    }
}

/// The quotient, rounded towards the higher number; 0 without a divisor.
fn divided_up(value: i128, by: u64) -> i128 {
    let negated = value.saturating_neg().checked_div_euclid(by.into());
    negated.unwrap_or(0).saturating_neg()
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
    /// The mean with equal weights.
    even_mean: i64,
    /// Times [`VARIANCE_SCALE`].
    variance: i128,
    /// The sum of the samples' weights, in which older samples count less and less.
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

    /// The two samples differ only for a step of a prepaid grant: `unweighted` is the mean of all its ended calls.
    fn learn(&mut self, (sample, unweighted): (u64, u64), weight: Micros) {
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
        let step = i128::from(unweighted)
            .saturating_mul(MEAN_SCALE)
            .saturating_sub(even);
        let even = even.saturating_add(step.checked_div(among).unwrap_or(0));
        self.even_mean = i64::try_from(even).unwrap_or(i64::MAX);
    }
}
