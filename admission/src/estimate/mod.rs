//! Estimates costs between a lower and an upper bound, and how long calls keep their slots.
//!
//! A call has two estimates. Its *charge* is what calls use on average: it orders the queue and sets the
//! pace. But a limit's use is the real use of the calls that have ended plus a guess for
//! those that still run, and those are mostly the long ones, which cost more. So limits count a *running cost* instead,
//! which is learned with each call weighted by how long it ran.
//!
//! Neither is fit for a bill, since a limit may make them a reservation. Where a call's use never becomes known, it is billed
//! by its [`Forecast`], and `recount.rs` says which limits count that.
//!
//! A prepaid grant is charged both for each of its calls, and reports only sums of them (`prepaid.rs`).

mod forecast;
mod holding;
mod learned;
mod prepaid;
mod recount;

pub use forecast::{Booked, Expected, Forecast, KnownEnd};
pub(crate) use holding::Holding;
pub(crate) use prepaid::{Revision, Sums, Tab};
pub(crate) use recount::{BilledDimensions, Counting, Recount, Uses};

use crate::encoding::codec::{canonical, canonical_newtype};
use crate::limits::{DIMENSIONS_MAX, HUGE_PROMPT_PART, UNITS_MAX};
use crate::types::time::Time;
use crate::types::units::{DimensionSet, Known, Units, at};
use crate::{Micros, Rules};
use learned::Learned;

/// The least weight of a call, so that calls which end at once count alike.
const WEIGHT_MIN: Micros = 1_000;
/// The most: a call leaves a limit's log after a period, and providers count tokens by the minute.
const WEIGHT_MAX: Micros = 60_000_000;

/// Bounds of a call's cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

    /// This cost less `other`, but not below 0.
    pub(crate) fn minus(self, other: Cost) -> Cost {
        Cost {
            units: self.units.saturating_sub(other.units),
            variance: self.variance.saturating_sub(other.variance),
        }
    }

    /// The cost to assume between 0 and `span` when nothing is known: half of the span, give or take a quarter.
    fn guess(span: u64) -> Cost {
        let deviation = u128::from(span / 4);
        Cost {
            units: span / 2,
            variance: deviation.saturating_mul(deviation),
        }
    }
}

/// The units that one limit counts for one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counted {
    /// The units that set the pace: the charge, or the real use.
    pub(crate) paced: u64,
    /// The units that take room under the cap: the running cost, or the real use.
    pub(crate) cost: Cost,
    /// The units that every provider counts when the call arrives.
    pub(crate) at_start: u64,
    /// The units that a provider may count only when the call ends; 0 until then.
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

    /// True if a part of the cost is known only at the call's end.
    pub(crate) fn is_late(&self) -> bool {
        self.at_start != self.cost.units
    }
}

/// The learned use of a group of calls, such as a tenant's, and how many of them run now.
#[derive(Clone, Copy)]
pub(crate) struct Experience<'a> {
    pub(crate) usage: &'a Usage,
    pub(crate) running: u64,
}

/// The charge for a call, or for all calls of a prepaid grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Charge {
    pub(crate) units: Units,
    /// The estimated part, if any.
    pub(crate) uncertain: Option<Box<Uncertain>>,
    /// The number of prepaid calls; 0 for an ordinary one.
    pub(crate) calls: u32,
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

impl Uncertain {
    /// Stands for calls that are learned from in these `dimensions`, although their charges were no estimates in them.
    pub(crate) fn of_reserved(lower: Units, dimensions: DimensionSet) -> Uncertain {
        Uncertain {
            lower,
            dimensions,
            variance: [0; DIMENSIONS_MAX],
            running: Some(lower),
        }
    }
}

impl Charge {
    pub(crate) fn exact(units: Units) -> Charge {
        Charge {
            units,
            uncertain: None,
            calls: 0,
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
            if rules.bounds_variance() {
                *variance = learned::variance_max(span).min(*variance);
            }
            *units = units.saturating_add(above.units).min(largest);
            uncertain.dimensions.insert(index);
        }
        Charge {
            units,
            uncertain: Some(uncertain),
            calls: 0,
        }
    }

    /// Charges a huge prompt for its upper bound, or twice its lower bound if that is less. `input` and `sum` are the indices of the
    /// dimensions of input and of all tokens, and `cap` gives the present cap of a dimension.
    ///
    /// A prompt's bounds grow with its length, but estimates add to the lower bound what earlier calls have added to theirs. A huge
    /// prompt would count as about half its size, and take the turns and the room of other tenants. A far higher upper bound is not
    /// believed, since it may be that of a cached prefix, which can count for nothing.
    pub(crate) fn cover_huge_prompt(
        &mut self,
        bounds: &Bounds,
        (input, sum): (usize, Option<usize>),
        cap: impl Fn(usize) -> u64,
    ) {
        let lower = at(&bounds.lower, input);
        let prompt = at(&bounds.upper, input).min(lower.saturating_mul(2));
        let missing = prompt.saturating_sub(at(&self.units, input));
        let Some(part) = self.uncertain.as_mut().filter(|_| missing > 0) else {
            return;
        };
        for index in std::iter::once(input).chain(sum) {
            let cap = cap(index);
            if prompt <= cap / HUGE_PROMPT_PART || !part.dimensions.contains(index) {
                continue;
            }
            let most = at(&bounds.upper, index).min(cap);
            let estimates = std::iter::once(&mut self.units).chain(&mut part.running);
            for units in estimates.filter_map(|it| it.get_mut(index)) {
                *units = units.saturating_add(missing).min(most).max(*units);
            }
        }
    }

    /// The units that the call uses at least.
    pub(crate) fn certain(&self) -> &Units {
        self.uncertain
            .as_ref()
            .map_or(&self.units, |part| &part.lower)
    }

    /// The units that a limit counts while the call runs, in the dimension with this index.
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

    /// The units that a limit counts once the call has ended and has `used` this many, in the dimension with this
    /// index.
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
    /// The weights of a call that ran from `start` until `now`. `period` is the longest of a dimension's limits, if it
    /// has any.
    pub(crate) fn of(start: Time, now: Time, period: impl Fn(usize) -> Option<Micros>) -> Weights {
        let ran = now.since(start);
        Weights(std::array::from_fn(|index| {
            let counted = ran.min(period(index).unwrap_or(ran));
            counted.clamp(WEIGHT_MIN, WEIGHT_MAX)
        }))
    }
}

/// The learned use of calls above their lower bounds, by the index of the dimension. Empty until a call with an
/// estimated cost is settled.
#[derive(Debug, Default)]
pub(crate) struct Usage(Vec<Learned>);

canonical_newtype!(Usage);

impl Usage {
    fn at(&self, index: usize) -> Learned {
        self.0.get(index).copied().unwrap_or_default()
    }

    /// What calls use above their lower bounds on average, up to `span`: those of a tenant, or at first those of all tenants,
    /// whose use this is. `None` before any call has reported its use.
    pub(crate) fn mean_above(
        &self,
        of_tenant: Option<&Usage>,
        index: usize,
        span: u64,
    ) -> Option<u64> {
        let of_all = Cost::exact(self.at(index).mean(span)?);
        Some(
            of_tenant
                .map_or(of_all, |it| it.at(index).over(span, of_all))
                .units,
        )
    }

    /// True if these bounds leave a cost open that too few calls have reported.
    pub(crate) fn has_to_guess(&self, bounds: &Bounds) -> bool {
        let is_open = |index: &usize| at(&bounds.lower, *index) != at(&bounds.upper, *index);
        (0..DIMENSIONS_MAX)
            .filter(is_open)
            .any(|index| self.at(index).needs_prior())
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
                    learned.learn_running(above, at(&weights.0, index));
                }
            }
        }
    }

    pub(crate) fn forget(&mut self, dimensions: DimensionSet) {
        dimensions.clear(&mut self.0);
    }
}
