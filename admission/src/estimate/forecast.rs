//! What a call is taken to have used where its response does not tell, and what it is billed for then.
//!
//! A forecast has no margin and no reservation. Those protect caps, and nobody should pay for them.

use crate::encoding::codec::{canonical, canonical_newtype, canonical_tags};
use crate::limits::{PICO_PER_MICRO, UNITS_MAX};
use crate::{Amounts, Billing, CallOutcome, DimensionName, EstimateCause};

/// What one call is expected to use, in each dimension in which it may have a cost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast(pub Vec<Expected>);

/// What one call is expected to use in one dimension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The dimension.
    pub dimension: DimensionName,
    /// The call's lower bound.
    pub lower: u64,
    /// The lower bound plus what calls use above theirs on average, and at most the upper bound.
    pub estimate: u64,
    /// True if the call's upper bound is above its lower one.
    pub is_open: bool,
    /// True if an answer that is cut off is billed at least the estimate. Only rules before version 6 set this, once the
    /// estimate rests on the use of earlier calls.
    pub is_learned: bool,
    /// The call's upper bound; 0 if it is unknown, as before version 6.
    pub upper: u64,
}

canonical_newtype!(Forecast);
canonical!(Expected {
    dimension,
    lower,
    estimate,
    is_open,
    is_learned; V6: upper
});

/// What is known of how one call ended.
#[derive(Clone, Copy, Debug)]
pub struct KnownEnd<'a> {
    /// What became of the call.
    pub outcome: CallOutcome,
    /// The units that it is known to have used.
    pub actual: &'a Amounts,
    /// The price of that use, and what is missing from it.
    pub billing: Billing,
}

/// The amount that is booked for a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Booked {
    /// The price. It saturates at 18 million dollars.
    pub pico_usd: u64,
    /// Why the price is an estimate; `None` if it is settled.
    pub estimated: Option<EstimateCause>,
}

canonical!(Booked {
    pico_usd,
    estimated
});
canonical_tags!(EstimateCause, "the cause of an estimate" {
    NoUsage = 0, Partial = 1, NoResponse = 2, Expired = 3, Running = 4, Background = 5, DefaultPrice = 6
});

impl Booked {
    /// The price in micro-USD, rounded up, as budgets count it.
    pub fn micro_usd(self) -> u64 {
        self.pico_usd.div_ceil(PICO_PER_MICRO).min(UNITS_MAX)
    }
}

impl KnownEnd<'_> {
    /// False if the provider has refused the call or never seen it, and so bills nothing.
    pub fn is_billed(&self) -> bool {
        matches!(self.outcome, CallOutcome::Ok | CallOutcome::Failed)
    }
}

impl DimensionName {
    /// True if the dimension counts output, alone or with the input.
    pub(crate) fn counts_output(&self) -> bool {
        [Self::OUTPUT_TOKENS, Self::OUTPUT, Self::TOKENS].contains(&self.as_str())
    }

    /// True if the dimension counts tokens of any kind, which a refused call has not used.
    pub fn counts_tokens(&self) -> bool {
        let input = [
            Self::INPUT_TOKENS,
            Self::INPUT,
            Self::CACHE_READ,
            Self::CACHE_WRITE,
        ];
        self.counts_output() || input.contains(&self.as_str())
    }
}

impl Forecast {
    /// The forecast for one call of a prepaid grant, whose mean call has this one.
    pub fn for_call(&self, cost: &Amounts, cost_max: &Amounts) -> Forecast {
        let only_upper = cost_max.iter().filter(|(it, _)| cost.get(it).is_none());
        let lower_bounds = cost.iter().chain(only_upper.map(|(it, _)| (it, 0)));
        let each = lower_bounds.map(|(dimension, lower)| {
            let upper = cost_max.get(dimension).unwrap_or(0).max(lower);
            let mean = self.get(dimension);
            let above = mean.map_or(0, |it| it.estimate.saturating_sub(it.lower));
            Expected {
                dimension: dimension.clone(),
                lower,
                estimate: lower.saturating_add(above).min(upper),
                is_open: upper > lower,
                is_learned: mean.is_some_and(|it| it.is_learned),
                upper,
            }
        });
        Forecast(each.collect())
    }

    /// What is expected in one dimension; `None` if the call has no cost in it.
    pub fn get(&self, dimension: &DimensionName) -> Option<&Expected> {
        self.0.iter().find(|it| it.dimension == *dimension)
    }

    /// The most tokens that the call may generate. `None` if its caller has said how many, and under rules that keep no upper bounds.
    pub fn output_max(&self) -> Option<u64> {
        let named = |names: &[&str]| {
            self.0
                .iter()
                .find(|it| names.contains(&it.dimension.as_str()) && it.upper > 0)
        };
        let span = |it: &Expected| it.upper.saturating_sub(it.lower);
        match named(&[DimensionName::OUTPUT_TOKENS, DimensionName::OUTPUT]) {
            Some(output) => output.is_open.then_some(output.upper),
            None => {
                let input =
                    named(&[DimensionName::INPUT_TOKENS, DimensionName::INPUT]).map_or(0, span);
                named(&[DimensionName::TOKENS]).map(|it| span(it).saturating_sub(input))
            }
        }
    }

    /// The units of a dimension that a call is billed for, and that the limits which we enforce count.
    pub fn own_use(&self, dimension: &DimensionName, end: &KnownEnd<'_>) -> u64 {
        if !end.is_billed() || end.billing.is_refused {
            return 0;
        }
        let (known, expected) = (end.actual.get(dimension), self.get(dimension));
        let estimate = expected.map_or(0, |it| it.estimate);
        if end.billing.is_whole || !dimension.counts_output() {
            return known.unwrap_or(estimate);
        }
        let arrived = end.billing.output.map(|output| {
            // The lower bound of all tokens is that of the input.
            let has_input = dimension.as_str() == DimensionName::TOKENS;
            let input = expected.filter(|_| has_input).map_or(0, |it| it.lower);
            input.saturating_add(output).min(UNITS_MAX)
        });
        let Some(arrived) = known.or(arrived) else {
            return estimate;
        };
        // A provider goes on for a while after its reader has left. Without a count of what has arrived, the number in an
        // early event says next to nothing.
        let is_partial = end.billing.estimated == Some(EstimateCause::Partial);
        let is_learned = expected.is_some_and(|it| it.is_learned);
        if is_partial && (is_learned || end.billing.output.is_none()) {
            arrived.max(estimate)
        } else {
            arrived
        }
    }

    /// Expects from now on what the call is billed for after this `end`.
    pub(crate) fn adopt(&mut self, end: &KnownEnd<'_>) {
        let uses = Vec::from_iter(self.0.iter().map(|it| self.own_use(&it.dimension, end)));
        for (expected, units) in self.0.iter_mut().zip(uses) {
            expected.estimate = units;
        }
    }

    /// What to book for a call that has these `plain` prices, in pico-USD for each unit.
    pub fn book<'a>(
        &self,
        plain: impl IntoIterator<Item = (&'a DimensionName, u64)>,
        end: &KnownEnd<'_>,
    ) -> Booked {
        let Billing {
            price,
            estimated,
            is_whole,
            ..
        } = end.billing;
        if !end.is_billed() {
            return Booked::default();
        }
        let (mut of_known, mut of_rest, mut lacks_use) = (0u64, 0u64, false);
        let (mut has_price, mut names_priced) = (false, false);
        for (dimension, price) in plain {
            let known = end.actual.get(dimension);
            has_price |= price > 0;
            names_priced |= price > 0 && (known.is_some() || self.get(dimension).is_some());
            of_known = of_known.saturating_add(price.saturating_mul(known.unwrap_or(0)));
            if !is_whole {
                let rest = (self.own_use(dimension, end)).saturating_sub(known.unwrap_or(0));
                of_rest = of_rest.saturating_add(price.saturating_mul(rest));
                lacks_use |= known.is_none() && price > 0 && self.get(dimension).is_some();
            }
        }
        // Nothing is known of a paid call that names no priced dimension, so its price of 0 is a guess.
        lacks_use |= !is_whole && has_price && !names_priced && price.unwrap_or(0) == 0;
        let lack = (lacks_use || of_rest > 0).then_some(match end.outcome {
            CallOutcome::Failed => EstimateCause::NoResponse,
            CallOutcome::Ok | CallOutcome::Throttled { .. } | CallOutcome::NotSent => {
                EstimateCause::NoUsage
            }
        });
        Booked {
            pico_usd: price.unwrap_or(of_known).saturating_add(of_rest),
            estimated: estimated.or(lack),
        }
    }
}
